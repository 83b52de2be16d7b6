"""Collects the log records that one command produces for a consumer group, and the resulting group.

Handling a command is a sequence of steps. For example, it removes a member, bumps the epoch,
computes a new target, and lets `reconcile` work out the grants and revocations. Each step sees the
group as the earlier steps left it, because records are applied by the same code that replays them.

Reconciliation is incremental. It examines a member only if its target changed, a partition that it
waits for became free, it lost a partition, or it joined. No other member can be affected.
"""

from __future__ import annotations

from collections.abc import Iterable

from consumer_groups.assignors import ASSIGNORS, DEFAULT_ASSIGNOR, Subscriber, elected_assignor
from consumer_groups.coordinator.replay import apply_to_group, new_group
from consumer_groups.coordinator.state import CoordinatorState, Group, Member
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import (
    DETAIL_CHARACTERS_MAX,
    GROUPS_MAX,
    MEMBER_ID_CHARACTERS_MAX,
    NAME_CHARACTERS_MAX,
    available_to_user,
    describe_user_share,
)
from consumer_groups.records import (
    Cause,
    EpochBumped,
    GroupCreated,
    MemberJoined,
    MemberReconciled,
    MemberRemoved,
    MembersReconciled,
    MemberTarget,
    PartitionsFenced,
    Record,
    TargetAssigned,
)
from consumer_groups.responses import MemberAssignment, MemberNotifications, PartitionGrant
from consumer_groups.types import (
    NO_EPOCH,
    NO_MEMBER,
    Epoch,
    GroupName,
    MemberId,
    Subscription,
    TopicCatalog,
    TopicId,
    TopicPartition,
)


class GroupDecisionDraft:
    """Collects the log records that one command produces for a consumer group.

    `group` always shows the group as it will be once those records are applied.
    """

    def __init__(self, group: Group) -> None:
        self.group = group
        self.records: list[Record] = []
        self.removed_members: dict[MemberId, None] = {}
        self._reassigned_members: dict[MemberId, None] = {}
        """The members whose assignment this decision has changed."""
        self._members_to_reconcile: dict[MemberId, None] = {}
        """The members that may have a partition to be granted or revoked."""
        self._fenced_members: dict[MemberId, None] = {}
        """The members whose partitions were taken away at once, without being asked to release them.

        That happens when offsets are reset or a topic is deleted.
        """
        self._freed_partitions: list[TopicPartition] = []

    @classmethod
    def for_existing_group(cls, state: CoordinatorState, name: GroupName) -> GroupDecisionDraft:
        """Start collecting records for a group that must exist. Raises UNKNOWN_GROUP."""
        return cls(require_group(state, name))

    @classmethod
    def for_new_or_existing_group(
        cls, state: CoordinatorState, name: GroupName, now_ms: int, catalog: TopicCatalog, user: str
    ) -> GroupDecisionDraft:
        """Start collecting records for a group, and create the group for `user` if it does not exist.

        Raises TOO_MANY_GROUPS.
        """
        group = state.groups.get(name)
        if group is not None:
            return cls(group)
        user_group_count = state.usage_of(user).groups
        if not available_to_user(GROUPS_MAX, len(state.groups), user_group_count):
            raise GroupError(
                GroupErrorReason.TOO_MANY_GROUPS,
                f"group {name} cannot be created: this coordinator has {len(state.groups)} of"
                f" at most {GROUPS_MAX}{describe_user_share(user, user_group_count)}",
                {"groups": str(len(state.groups)), "maximum": str(GROUPS_MAX)},
            )
        record = GroupCreated(name, state.epoch_floor, now_ms, catalog.next_serial, user)
        draft = cls(new_group(record))
        draft.records.append(record)
        return draft

    def emit(self, record: Record) -> None:
        """Append a log record to the draft, and apply it to the draft's copy of the group.

        Also note the members whose partitions may change, for `reconcile`.
        """
        group = self.group
        match record:
            case MemberJoined():
                self._members_to_reconcile[record.member.member_id] = None
                self._note_member_removed(record.replaces)
            case MemberRemoved():
                self._note_member_removed(record.member_id)
            case PartitionsFenced():
                for partition in record.partitions:
                    if partition in group.owners:
                        self._fenced_members[group.owners[partition]] = None
                self._freed_partitions += record.partitions
            case TargetAssigned():
                self._members_to_reconcile.update(
                    dict.fromkeys(change.member_id for change in record.changes)
                )
            case MembersReconciled():
                for change in record.changes:
                    self._reassigned_members[change.member_id] = None
                    self._freed_partitions += change.released
            case _:
                pass
        self.group = apply_to_group(group, record)
        self.records.append(record)

    def _note_member_removed(self, member_id: MemberId) -> None:
        member = self.group.members.get(member_id)
        if member is not None:
            self.removed_members[member_id] = None
            self._freed_partitions += (*member.owned, *member.revoking)

    def bump_epoch(
        self, cause: Cause, at_ms: int, member_id: MemberId = NO_MEMBER, detail: str = ""
    ) -> None:
        """Advance the group epoch by one."""
        epoch = Epoch(self.group.epoch + 1)
        detail = detail[:DETAIL_CHARACTERS_MAX]
        self.emit(EpochBumped(self.group.name, epoch, cause, at_ms, member_id, detail))

    def compute_target_assignment(self) -> None:
        """Run the group's assignor, and record the result as the new target assignment."""
        group = self.group
        members = group.members_in_join_order()
        assignor_name = elected_assignor(member.info.assignor for member in members)
        target_assignment = ASSIGNORS[assignor_name].assign(
            resolve_subscribers(group, members),
            {topic_id: topic.partition_count for topic_id, topic in group.topics.items()},
            {member.info.member_id: member.target for member in members},
        )
        self.emit(
            TargetAssigned(
                group.name,
                group.epoch,
                assignor_name if members else DEFAULT_ASSIGNOR,
                tuple(
                    MemberTarget(member_id, partitions)
                    for member_id, partitions in target_assignment.items()
                    if partitions != group.members[member_id].target
                ),
            )
        )

    def keep_target_assignment(self) -> None:
        """Keep the target assignment as it is, and advance its epoch to the group epoch."""
        group = self.group
        self.emit(TargetAssigned(group.name, group.epoch, group.assignor, ()))

    def mark_for_reconcile(self, member_id: MemberId) -> None:
        """Make the next `reconcile` check whether this member must gain or release partitions."""
        self._members_to_reconcile[member_id] = None

    def reconcile(self) -> None:
        """Move members towards the target assignment, by revoking and granting partitions.

        A member gets the unowned partitions of its target only once it has nothing left to release.
        """
        group = self.group
        for partition in self._freed_partitions:
            target_member_id = group.wanted_by.get(partition)
            if target_member_id is not None:
                self._members_to_reconcile[target_member_id] = None
        self._members_to_reconcile.update(self._fenced_members)
        changes = [
            change
            for member_id in self._members_to_reconcile
            if (member := group.members.get(member_id)) is not None
            and (change := self._next_member_change(group, member)) is not None
        ]
        if changes:
            self.emit(MembersReconciled(group.name, tuple(changes)))

    def _next_member_change(self, group: Group, member: Member) -> MemberReconciled | None:
        """Return the partitions to revoke from or grant to the member now, or None for no change."""
        member_id = member.info.member_id
        partitions_to_revoke = [
            partition for partition in member.owned if group.wanted_by.get(partition) != member_id
        ]
        if partitions_to_revoke:
            return MemberReconciled(
                member_id, member.epoch, revoking=tuple(sorted(partitions_to_revoke))
            )
        if member.revoking:
            return None
        grantable_partitions = tuple(
            partition for partition in member.target if partition not in group.owners
        )
        if grantable_partitions or member.epoch == NO_EPOCH or member_id in self._fenced_members:
            return MemberReconciled(member_id, group.target_epoch, granted=grantable_partitions)
        return None

    def notifications(self, excluded_member: MemberId = NO_MEMBER) -> MemberNotifications:
        """Return the changed assignments to push to members, and the members that were removed.

        `excluded_member` is left out, because it gets its assignment in the command's response.
        """
        members_to_notify = {**self._reassigned_members, **self._fenced_members}
        return MemberNotifications(
            self.group.name,
            self.group.epoch,
            tuple(
                assignment_of(self.group, member_id)
                for member_id in sorted(members_to_notify)
                if member_id != excluded_member and member_id in self.group.members
            ),
            tuple(sorted(self.removed_members)),
        )


def resolve_subscribers(group: Group, members: Iterable[Member]) -> list[Subscriber]:
    """Return each member with the ids of the existing topics that it subscribes to."""
    topic_ids_by_name = {topic.name: topic_id for topic_id, topic in group.topics.items()}
    topics_by_subscription: dict[Subscription, tuple[TopicId, ...]] = {}
    subscribers = []
    for member in members:
        subscription = member.info.subscription
        topics = topics_by_subscription.get(subscription)
        if topics is None:
            topic_ids = dict.fromkeys(
                topic_ids_by_name[name] for name in subscription.topics if name in topic_ids_by_name
            )
            if subscription.pattern:
                matching_topic_ids = group.patterns.get(subscription.pattern, ())
                topic_ids.update(
                    dict.fromkeys(
                        topic_id for topic_id in matching_topic_ids if topic_id in group.topics
                    )
                )
            topics = topics_by_subscription[subscription] = tuple(sorted(topic_ids))
        subscribers.append(Subscriber(member.info.member_id, topics))
    return subscribers


def assignment_of(group: Group, member_id: MemberId) -> MemberAssignment:
    """Return a member's complete current assignment."""
    member = group.members[member_id]
    return MemberAssignment(
        group.name,
        member_id,
        member.epoch,
        group.epoch,
        tuple(
            PartitionGrant(
                partition,
                epoch,
                commit := group.resumable_commit_of(partition),
                group.is_reset_to_start(partition)
                or (commit is None and group.is_newer_than_group(partition)),
            )
            for partition, epoch in sorted(member.owned.items())
        ),
        tuple(sorted(member.revoking)),
    )


def require_group(state: CoordinatorState, name: GroupName) -> Group:
    """Return the named group. Raises UNKNOWN_GROUP."""
    group = state.groups.get(name)
    if group is None:
        quoted_name = ascii(name[:NAME_CHARACTERS_MAX])
        raise GroupError(
            GroupErrorReason.UNKNOWN_GROUP,
            f"group {quoted_name} is unknown: it has neither members nor committed offsets",
            {"group": quoted_name},
        )
    return group


def require_member(
    state: CoordinatorState, group_name: GroupName, member_id: MemberId, *, classic: bool = False
) -> Member:
    """Return a member of the named group, or raise UNKNOWN_MEMBER.

    `classic` says whether the member must use Kafka's classic protocol. A member that uses the other
    protocol, or an unknown group, raises the same error.
    """
    group = state.groups.get(group_name)
    member = group.members.get(member_id) if group is not None else None
    if member is None or bool(member.protocols) != classic:
        quoted_member_id = ascii(member_id[:MEMBER_ID_CHARACTERS_MAX])
        quoted_group_name = ascii(group_name[:NAME_CHARACTERS_MAX])
        raise GroupError(
            GroupErrorReason.UNKNOWN_MEMBER,
            f"{quoted_member_id} is not a member of group {quoted_group_name}: it left, expired or was replaced, and must"
            " join again",
            {"group": quoted_group_name, "member_id": quoted_member_id},
        )
    return member


def check_member_epoch(group_name: GroupName, member: Member, claimed_epoch: Epoch) -> None:
    """Raise STALE_MEMBER_EPOCH if the member claims a higher epoch than it was ever given."""
    highest_epoch = max(member.epoch, (member.poller or member).epoch)
    if claimed_epoch > highest_epoch:
        raise GroupError(
            GroupErrorReason.STALE_MEMBER_EPOCH,
            f"epoch {claimed_epoch} of member {member.info.member_id} of group {group_name} is out of range:"
            f" its epoch is {highest_epoch}",
            {"epoch": str(claimed_epoch), "maximum": str(highest_epoch)},
        )
