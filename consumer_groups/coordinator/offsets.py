"""Decides the commands that commit, reset, delete and expire offsets, and that delete groups."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from consumer_groups.commands import (
    BatchedCommits,
    ClassicCommit,
    CommitOffsets,
    DeleteGroup,
    DeleteOffsets,
    ExpireOffsets,
    NonMemberCommit,
    OffsetToCommit,
    ResetOffsets,
)
from consumer_groups.coordinator.checks import (
    check_group_name,
    check_partitions,
    check_partitions_exist,
    format_partitions,
    validate_and_sort_offsets,
)
from consumer_groups.coordinator.classic import ClassicPhase, classic_phase
from consumer_groups.coordinator.classic_checks import rebalancing_error, require_current_generation
from consumer_groups.coordinator.draft import (
    GroupDecisionDraft,
    check_member_epoch,
    require_group,
    require_member,
)
from consumer_groups.coordinator.replay import replay_all
from consumer_groups.coordinator.state import CoordinatorState, Group, Member
from consumer_groups.coordinator.topics import apply_catalog, check_catalog_not_stale
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import COMMITTED_OFFSETS_MAX, available_to_user, describe_user_share
from consumer_groups.records import (
    Cause,
    Forgotten,
    GroupDeleted,
    OffsetsCommitted,
    OffsetsForgotten,
    PartitionsFenced,
    Record,
)
from consumer_groups.responses import (
    BatchedCommitsResult,
    MemberNotifications,
    OffsetsRemoved,
    OffsetsStored,
)
from consumer_groups.types import NO_EPOCH, Epoch, GroupName, PartitionNumber, TopicPartition


def decide_commit(
    state: CoordinatorState, command: CommitOffsets
) -> tuple[list[OffsetsCommitted], OffsetsStored]:
    """Validate a member's offset commit, and return the record that stores it and the response.

    The member must own each partition, even if it is being revoked, and must have got it no later than
    the epoch that the commit names.

    Raises UNKNOWN_MEMBER, STALE_MEMBER_EPOCH (with the affected partitions), UNKNOWN_TOPIC,
    OFFSET_OUT_OF_RANGE, METADATA_TOO_LARGE, INVALID_REQUEST or TOO_MANY_*.
    """
    offsets = validate_and_sort_offsets(command.offsets)
    member = require_member(state, command.group, command.member_id)
    group = state.groups[command.group]
    check_member_epoch(command.group, member, command.member_epoch)
    fenced_partitions = tuple(
        partition
        for partition, *_ in offsets
        if not _may_commit(member, partition, command.member_epoch)
    )
    if fenced_partitions:
        raise _fenced_commit_error(group, command, fenced_partitions)
    check_committed_offset_limit(state, group, offsets)
    record = OffsetsCommitted(command.group, command.now_ms, offsets)
    return [record], OffsetsStored(command.group, len(offsets))


def _may_commit(member: Member, partition: TopicPartition, commit_epoch: Epoch) -> bool:
    grant_epoch = member.owned.get(partition)
    if grant_epoch is None:
        grant_epoch = member.revoking.get(partition)
    if member.poller is not None and grant_epoch is not None:
        # After a reset, the member reads under its old grant until the partition is offered again.
        return grant_epoch <= member.poller.since.get(partition, NO_EPOCH) <= commit_epoch
    return grant_epoch is not None and grant_epoch <= commit_epoch


def _fenced_commit_error(
    group: Group, command: CommitOffsets, partitions: tuple[TopicPartition, ...]
) -> GroupError:
    unknown_partitions = tuple(
        partition for partition in partitions if partition.topic_id not in group.topics
    )
    if unknown_partitions:
        return GroupError(
            GroupErrorReason.UNKNOWN_TOPIC,
            f"group {group.name} does not read {format_partitions(unknown_partitions)}: the topic was deleted, or"
            " nobody subscribes to it",
            {"member_id": command.member_id, "epoch": str(command.member_epoch)},
            unknown_partitions,
        )
    return GroupError(
        GroupErrorReason.STALE_MEMBER_EPOCH,
        f"member {command.member_id} of group {group.name} does not own {format_partitions(partitions)} at"
        f" epoch {command.member_epoch}: nothing was committed",
        {"member_id": command.member_id, "epoch": str(command.member_epoch)},
        partitions,
    )


def decide_classic_commit(
    state: CoordinatorState, command: ClassicCommit
) -> tuple[list[OffsetsCommitted], OffsetsStored]:
    """Validate an offset commit of Kafka's classic protocol, and return its records and response.

    A commit is accepted while members are rejoining, because they then commit the partitions that they
    release. Raises REBALANCE_IN_PROGRESS, the errors of `require_current_generation`, and those of
    `decide_non_member_commit` for invalid offsets.
    """
    offsets = validate_and_sort_offsets(command.offsets)
    group = require_current_generation(state, command.caller)
    if classic_phase(group) is ClassicPhase.SYNCING:
        raise rebalancing_error(group)
    check_catalog_not_stale(group, command.catalog)
    check_partitions_exist([partition for partition, *_ in offsets], command.catalog)
    check_committed_offset_limit(state, group, offsets)
    record = OffsetsCommitted(group.name, command.now_ms, offsets, command.catalog.version)
    return [record], OffsetsStored(group.name, len(offsets))


def decide_batched_commits(
    state: CoordinatorState, command: BatchedCommits
) -> tuple[list[OffsetsCommitted], BatchedCommitsResult]:
    """Accept or refuse each offset commit of a batch, and return one merged record per group.

    The outcomes are the same as if the commits were handled one by one. An accepted commit affects the
    next one only through COMMITTED_OFFSETS_MAX, so the state is updated between them only near that
    limit. All offsets of a group get the time of its last commit.
    """
    is_near_limit = (
        state.commit_count + sum([len(commit.offsets) for commit in command.commits])
        > COMMITTED_OFFSETS_MAX
    )
    records_by_group: dict[GroupName, list[OffsetsCommitted]] = {}
    refusals: list[GroupError | None] = []
    offset_count = 0
    for commit in command.commits:
        try:
            if isinstance(commit, CommitOffsets):
                records, commit_result = decide_commit(state, commit)
            else:
                has_current_catalog = commit.catalog is command.catalog
                refreshed_commit = (
                    commit if has_current_catalog else replace(commit, catalog=command.catalog)
                )
                records, commit_result = decide_classic_commit(state, refreshed_commit)
        except GroupError as refusal:
            refusals.append(refusal)
            continue
        refusals.append(None)
        records_by_group.setdefault(commit_result.group, []).extend(records)
        offset_count += commit_result.count
        if is_near_limit:
            state = replay_all(state, records)
    merged_records = [_merge_commit_records(records) for records in records_by_group.values()]
    return merged_records, BatchedCommitsResult(
        tuple(refusals),
        refusals.count(None) - len(merged_records),
        offset_count - sum(len(record.offsets) for record in merged_records),
    )


def _merge_commit_records(records: list[OffsetsCommitted]) -> OffsetsCommitted:
    """Merge several OffsetsCommitted records of one group, keeping each partition's last offset."""
    if len(records) == 1:
        return records[0]
    latest_offsets = {offset.partition: offset for record in records for offset in record.offsets}
    return replace(records[-1], offsets=tuple(sorted(latest_offsets.values())))


def decide_non_member_commit(
    state: CoordinatorState, command: NonMemberCommit
) -> tuple[list[Record], OffsetsStored]:
    """Validate an offset commit from outside the group, and return its records and response.

    The group must have no members. Raises GROUP_NOT_EMPTY, UNKNOWN_TOPIC, UNKNOWN_PARTITION,
    STALE_CATALOG, INVALID_GROUP_NAME, and the errors of `decide_commit` for invalid offsets.
    """
    check_group_name(command.group)
    offsets = validate_and_sort_offsets(command.offsets)
    draft = GroupDecisionDraft.for_new_or_existing_group(
        state, command.group, command.now_ms, command.catalog, command.user
    )
    _check_no_members(draft.group)
    check_catalog_not_stale(draft.group, command.catalog)
    check_partitions_exist([partition for partition, *_ in offsets], command.catalog)
    check_committed_offset_limit(state, draft.group, offsets)
    draft.emit(OffsetsCommitted(command.group, command.now_ms, offsets, command.catalog.version))
    return draft.records, OffsetsStored(command.group, len(offsets))


def decide_offset_reset(
    state: CoordinatorState, command: ResetOffsets
) -> tuple[list[Record], MemberNotifications]:
    """Return the records and response for an operator's reset of a group's committed offsets.

    A member that owns an affected partition loses it at once, and regains it under a new epoch at the
    new offset. It regains it immediately, or once it has acknowledged its other revocations. Its commits
    that are in flight are refused because of their epoch. Kafka's classic protocol cannot do that, so a
    group with classic members raises GROUP_NOT_EMPTY.

    Raises UNKNOWN_GROUP, UNKNOWN_TOPIC, UNKNOWN_PARTITION, STALE_CATALOG, and the errors of
    `decide_commit` for invalid offsets.
    """
    offsets = validate_and_sort_offsets(command.offsets)
    partitions = [partition for partition, *_ in offsets]
    draft = GroupDecisionDraft.for_existing_group(state, command.group)
    if draft.group.protocol_type:
        _check_no_members(draft.group)
    _check_no_transactional_offsets(draft.group, partitions)
    check_catalog_not_stale(draft.group, command.catalog)
    check_partitions_exist(partitions, command.catalog)
    check_committed_offset_limit(state, draft.group, offsets)
    topics_changed = bool(draft.group.members) and apply_catalog(draft, command.catalog)
    fenced_partitions = tuple(
        partition for partition in partitions if partition in draft.group.owners
    )
    if fenced_partitions:
        draft.emit(PartitionsFenced(command.group, fenced_partitions))
    catalog_version = 0 if draft.group.members else command.catalog.version
    draft.emit(OffsetsCommitted(command.group, command.now_ms, offsets, catalog_version))
    if fenced_partitions or topics_changed:
        detail = f"{len(partitions)} partitions"
        draft.bump_epoch(Cause.OFFSETS_RESET, command.now_ms, detail=detail)
        if topics_changed:
            draft.compute_target_assignment()
        else:
            draft.keep_target_assignment()
        draft.reconcile()
    return draft.records, draft.notifications()


def decide_delete_offsets(
    state: CoordinatorState, command: DeleteOffsets
) -> tuple[list[Record], OffsetsRemoved]:
    """Return the records and response for deleting a group's committed offsets of some partitions.

    Raises UNKNOWN_GROUP, GROUP_SUBSCRIBED, INVALID_REQUEST or TOO_MANY_PARTITIONS. Raises GROUP_NOT_EMPTY
    if the topics of some classic member are unknown.
    """
    partitions = sorted(command.partitions)
    check_partitions(partitions)
    draft = GroupDecisionDraft.for_existing_group(state, command.group)
    group = draft.group
    if group.protocol_type and not all(
        member.info.subscription.topics for member in group.members.values()
    ):
        _check_no_members(group)
    _check_no_transactional_offsets(group, partitions)
    partitions_in_use = tuple(
        partition
        for partition in partitions
        if partition.topic_id in group.topics or partition in group.owners
    )
    if partitions_in_use:
        raise GroupError(
            GroupErrorReason.GROUP_SUBSCRIBED,
            f"members of group {group.name} subscribe to {format_partitions(partitions_in_use)}: reset the offsets,"
            " or stop the members",
            {"members": str(len(group.members))},
            partitions_in_use,
        )
    committed_partitions = tuple(
        partition for partition in partitions if group.commit_of(partition) is not None
    )
    if committed_partitions:
        draft.emit(OffsetsForgotten(group.name, committed_partitions, Forgotten.DELETED))
    return draft.records, OffsetsRemoved(group.name, len(committed_partitions))


def decide_expire_offsets(
    state: CoordinatorState, command: ExpireOffsets
) -> tuple[list[Record], OffsetsRemoved]:
    """Delete an empty group's expired offsets, and the group if none is left. Raises UNKNOWN_GROUP."""
    draft = GroupDecisionDraft.for_existing_group(state, command.group)
    group = draft.group
    cutoff_ms = command.now_ms - command.retention_ms
    if group.members or group.staged or group.empty_since_ms > cutoff_ms:
        return [], OffsetsRemoved(group.name, 0)
    expired_partitions = tuple(
        TopicPartition(topic_id, PartitionNumber(partition_number))
        for topic_id in sorted(group.commits)
        for partition_number, commit in sorted(group.commits[topic_id].items())
        if commit.committed_at_ms <= cutoff_ms
    )
    if len(expired_partitions) == group.commit_count:
        draft.emit(GroupDeleted(group.name))
        return draft.records, OffsetsRemoved(
            group.name, len(expired_partitions), group_deleted=True
        )
    if expired_partitions:
        draft.emit(OffsetsForgotten(group.name, expired_partitions, Forgotten.EXPIRED))
    return draft.records, OffsetsRemoved(group.name, len(expired_partitions))


def decide_delete_group(
    state: CoordinatorState, command: DeleteGroup
) -> tuple[list[Record], OffsetsRemoved]:
    """Return the records and response for deleting a group. Raises UNKNOWN_GROUP or GROUP_NOT_EMPTY."""
    group = require_group(state, command.group)
    _check_no_members(group)
    _check_no_transactional_offsets(group, group.partitions_in_open_transactions())
    response = OffsetsRemoved(group.name, group.commit_count, group_deleted=True)
    return [GroupDeleted(group.name)], response


def _check_no_members(group: Group) -> None:
    if group.members:
        raise GroupError(
            GroupErrorReason.GROUP_NOT_EMPTY,
            f"group {group.name} has {len(group.members)} members, but must be empty",
            {"value": str(len(group.members)), "maximum": "0"},
        )


def _check_no_transactional_offsets(group: Group, partitions: Iterable[TopicPartition]) -> None:
    """Raise GROUP_NOT_EMPTY if an open transaction has pending offsets for one of these partitions.

    Its commit could undo the reset or deletion that an operator is asking for.
    """
    if staged_partitions := tuple(
        sorted(group.partitions_in_open_transactions().intersection(partitions))
    ):
        raise GroupError(
            GroupErrorReason.GROUP_NOT_EMPTY,
            f"an open transaction has offsets of group {group.name}: stop its producer and wait"
            " until it has ended, or find it with 'streamlog transaction list' and abort it",
            partitions=staged_partitions,
        )


def check_committed_offset_limit(
    state: CoordinatorState, group: Group, offsets: Sequence[OffsetToCommit]
) -> None:
    """Raise TOO_MANY_COMMITS if committing these offsets would exceed the coordinator's limit.

    Only partitions that have no committed offset yet count.
    """
    if state.commit_count + len(offsets) <= COMMITTED_OFFSETS_MAX:
        return
    new_offset_count = sum(group.commit_of(partition) is None for partition, *_ in offsets)
    creator_commit_count = state.usage_of(group.creator).commit_count
    if new_offset_count > (
        available_count := available_to_user(
            COMMITTED_OFFSETS_MAX, state.commit_count, creator_commit_count
        )
    ):
        raise GroupError(
            GroupErrorReason.TOO_MANY_COMMITS,
            f"{new_offset_count} new offsets are too many: this coordinator has {state.commit_count} of at"
            f" most {COMMITTED_OFFSETS_MAX}{describe_user_share(group.creator, creator_commit_count)}",
            {"value": str(new_offset_count), "maximum": str(available_count)},
        )
