"""Read-only queries on the coordinator's state, for heartbeats, operators and the caller's timers.

The caller must run them on the committed state, and only while its leadership is confirmed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import Enum

from consumer_groups.coordinator.draft import (
    assignment_of,
    check_member_epoch,
    require_group,
    require_member,
)
from consumer_groups.coordinator.state import CoordinatorState, Group, Member, Rebalance
from consumer_groups.patterns import compile_pattern
from consumer_groups.responses import MemberAssignment
from consumer_groups.types import (
    Commit,
    Epoch,
    GroupName,
    MemberId,
    MemberInfo,
    TopicCatalog,
    TopicPartition,
    TopicView,
)


class MemberPhase(Enum):
    """How far a member is in a rebalance: stable, releasing partitions, or waiting for some.

    It is derived, not stored. The values are the numbers of the protobuf enum.
    """

    STABLE = 1
    """The member owns exactly the partitions that the target assignment gives it."""
    REVOKING = 2
    """The member must release partitions before it gets others.

    In Kafka's classic protocol, it means that the rebalance waits for this member's request.
    """
    WAITING = 3
    """Other members have yet to release partitions of this member's target."""


class GroupPhase(Enum):
    """The state of a group. It is derived, not stored. The values match the protobuf enum."""

    EMPTY = 1
    STABLE = 2
    RECONCILING = 3


@dataclass(frozen=True, slots=True)
class HeartbeatResult:
    """The response to a heartbeat."""

    member_epoch: Epoch
    is_up_to_date: bool
    """Whether the member is up to date. If it is not, the caller must push its assignment."""


@dataclass(frozen=True, slots=True)
class MemberDescription:
    """The details of a member that are shown to operators."""

    info: MemberInfo
    phase: MemberPhase
    epoch: Epoch
    joined_at_ms: int
    assigned: tuple[TopicPartition, ...]
    revoking: tuple[TopicPartition, ...]
    target: tuple[TopicPartition, ...]
    missing_topics: tuple[str, ...]
    """The subscribed topic names for which no topic exists."""


@dataclass(frozen=True, slots=True)
class GroupDetails:
    """The details of a group that are shown to operators.

    The caller adds the lag, because only it knows the ends of the logs.
    """

    name: GroupName
    phase: GroupPhase
    epoch: Epoch
    assignor: str
    members: tuple[MemberDescription, ...]
    """The members, in the order in which they joined."""
    topics: tuple[TopicView, ...]
    commits: tuple[tuple[TopicPartition, Commit], ...]
    unowned: tuple[TopicPartition, ...]
    """The subscribed partitions that have no owner."""
    rebalances: tuple[Rebalance, ...]
    """The recent rebalances, oldest first."""
    empty_since_ms: int
    protocol_type: str = ""


@dataclass(frozen=True, slots=True)
class GroupListing:
    """The summary of a group in a list of groups."""

    name: GroupName
    phase: GroupPhase
    members: int
    epoch: Epoch
    assignor: str
    commits: int
    protocol_type: str = ""


def check_heartbeat(
    state: CoordinatorState,
    group_name: GroupName,
    member_id: MemberId,
    member_epoch: Epoch,
    assigned_count: int,
) -> HeartbeatResult:
    """Check that a heartbeat's sender is still a member, and whether it has its latest assignment.

    `assigned_count` is the number of partitions in the last assignment that the member saw. Within one
    epoch, a member with nothing to release can only gain partitions. The epoch and the count together
    therefore identify the assignment.

    Raises UNKNOWN_MEMBER or STALE_MEMBER_EPOCH.
    """
    member = require_member(state, group_name, member_id)
    check_member_epoch(group_name, member, member_epoch)
    has_seen_assignment = member_epoch == member.epoch and assigned_count == len(member.owned)
    return HeartbeatResult(member.epoch, has_seen_assignment and not member.revoking)


def current_assignment(
    state: CoordinatorState, group_name: GroupName, member_id: MemberId
) -> MemberAssignment:
    """Return the member's current assignment. Raises UNKNOWN_MEMBER."""
    require_member(state, group_name, member_id)
    return assignment_of(state.groups[group_name], member_id)


def committed_offsets(
    state: CoordinatorState, name: GroupName, partitions: Iterable[TopicPartition] | None = None
) -> dict[TopicPartition, Commit]:
    """Return the committed offsets of these partitions, or of all partitions if None is given.

    Partitions without a committed offset are left out. Raises UNKNOWN_GROUP.
    """
    group = require_group(state, name)
    if partitions is None:
        return dict(_iterate_commits(group))
    return {
        partition: commit
        for partition in partitions
        if (commit := group.resumable_commit_of(partition)) is not None
    }


def partitions_to_read_from_start(
    state: CoordinatorState,
    name: GroupName,
    partitions: Iterable[TopicPartition],
    catalog: TopicCatalog,
) -> tuple[TopicPartition, ...]:
    """Return the given partitions that any reader in the group must read from their start.

    These are the partitions that were reset to their start, and the partitions that have no committed
    offset and were created after the group. A partition that the catalog does not know yet counts as
    created after the group. Raises UNKNOWN_GROUP.
    """
    group = require_group(state, name)
    first_newer_serial = group.younger_from
    return tuple(
        partition
        for partition in partitions
        if group.is_reset_to_start(partition)
        or (
            first_newer_serial
            and group.resumable_commit_of(partition) is None
            and partition.partition
            >= catalog.count_partitions_before(partition.topic_id, first_newer_serial)
        )
    )


def member_phase(member: Member) -> MemberPhase:
    """Return whether a member is stable, must release partitions, or waits for partitions."""
    if member.revoking or member.awaited:
        return MemberPhase.REVOKING
    return MemberPhase.STABLE if member.is_stable else MemberPhase.WAITING


def group_phase(group: Group) -> GroupPhase:
    """Return the phase of a group."""
    if not group.members:
        return GroupPhase.EMPTY
    is_stable = all(member.is_stable for member in group.members.values())
    return GroupPhase.STABLE if is_stable else GroupPhase.RECONCILING


def unowned_partitions(group: Group) -> tuple[TopicPartition, ...]:
    """Return the partitions of the group's topics that no member owns at the moment.

    Operators are warned if one stays unowned for longer than the rebalance timeouts allow. The result is
    empty for a group of Kafka's classic protocol, whose own assignor may leave out any partition.
    """
    if group.protocol_type:
        return ()
    owned_count = sum(partition.topic_id in group.topics for partition in group.owners)
    if owned_count == sum(topic.partition_count for topic in group.topics.values()):
        return ()
    return tuple(
        partition
        for topic_id in sorted(group.topics)
        for partition in group.topics[topic_id].partitions()
        if partition not in group.owners
    )


def list_groups(state: CoordinatorState) -> tuple[GroupListing, ...]:
    """Return a summary of every group, sorted by name."""
    return tuple(
        GroupListing(
            name,
            group_phase(group),
            len(group.members),
            group.epoch,
            group.assignor,
            group.commit_count,
            group.protocol_type,
        )
        for name, group in sorted(state.groups.items())
    )


def describe_group(state: CoordinatorState, name: GroupName) -> GroupDetails:
    """Return the details of a group. Raises UNKNOWN_GROUP."""
    group = require_group(state, name)
    topic_names = {view.name for view in group.topics.values()}
    return GroupDetails(
        name,
        group_phase(group),
        group.epoch,
        group.assignor,
        tuple(
            MemberDescription(
                member.info,
                member_phase(member),
                member.epoch,
                member.joined_at_ms,
                tuple(sorted(member.owned))
                or tuple(
                    partition for partition in member.assigned if partition.topic_id in group.topics
                ),
                tuple(sorted(member.revoking)),
                member.target,
                tuple(
                    topic_name
                    for topic_name in member.info.subscription.topics
                    if topic_name not in topic_names
                ),
            )
            for member in group.members_in_join_order()
        ),
        tuple(group.topics[topic_id] for topic_id in sorted(group.topics)),
        tuple(_iterate_commits(group)),
        unowned_partitions(group),
        group.rebalances,
        group.empty_since_ms,
        group.protocol_type,
    )


def groups_to_refresh(
    state: CoordinatorState, new_catalog: TopicCatalog, old_catalog: TopicCatalog | None = None
) -> tuple[GroupName, ...]:
    """Return the sorted names of the groups that a change of the cluster's topics may affect.

    Each needs a TopicsChanged command. Only the topics that differ between `old_catalog` and `new_catalog` are
    examined. A new coordinator leader omits `old_catalog`, so that all topics are examined. The result may
    include unaffected groups, but never omits an affected one.
    """
    old_topics_by_name = old_catalog.by_name if old_catalog is not None else {}
    subscriptions = dict.fromkeys(
        member.info.subscription
        for group in state.groups.values()
        for member in group.members.values()
    )
    patterns = {
        subscription.pattern: None for subscription in subscriptions if subscription.pattern
    }
    subscribed_names = (name for subscription in subscriptions for name in subscription.topics)
    changed_names = {
        name: None
        for name in (
            {**new_catalog.by_name, **old_topics_by_name} if patterns else subscribed_names
        )
        if (new_topic := new_catalog.by_name.get(name))
        is not (old_topic := old_topics_by_name.get(name))
        and new_topic != old_topic
    }
    has_match_by_pattern = {
        pattern: _pattern_matches_any(pattern, changed_names) for pattern in patterns
    }
    return tuple(
        sorted(
            name
            for name, group in state.groups.items()
            if _is_affected_by_topic_change(group, new_catalog, changed_names, has_match_by_pattern)
        )
    )


def _pattern_matches_any(pattern_text: str, topic_names: Iterable[str]) -> bool:
    pattern = compile_pattern(pattern_text)
    return any(pattern.matches(name) for name in topic_names)


def _is_affected_by_topic_change(
    group: Group,
    new_catalog: TopicCatalog,
    changed_names: dict[str, None],
    has_match_by_pattern: dict[str, bool],
) -> bool:
    if new_catalog.next_serial and not group.younger_from:
        return True
    if any(topic_id not in new_catalog.by_id for topic_id in (*group.commits, *group.topics)):
        return True
    subscriptions = dict.fromkeys(member.info.subscription for member in group.members.values())
    return any(
        (subscription.pattern and has_match_by_pattern[subscription.pattern])
        or any(name in changed_names for name in subscription.topics)
        for subscription in subscriptions
    )


def _iterate_commits(group: Group) -> Iterator[tuple[TopicPartition, Commit]]:
    for topic_id in sorted(group.commits):
        for partition_number, commit in sorted(group.commits[topic_id].items()):
            if not commit.negative_offset:
                yield TopicPartition(topic_id, partition_number), commit
