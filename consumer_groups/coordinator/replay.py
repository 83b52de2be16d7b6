"""Applies records to the coordinator's state.

Invariant: replay is total. Any record that a decision has ever produced can be applied to any
state. A record about an unknown group or member changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import assert_never

from consumer_groups.coordinator.state import (
    CoordinatorState,
    Group,
    Member,
    Rebalance,
    UsageOfGroupCreator,
    add_usage,
)
from consumer_groups.limits import RECENT_REBALANCES_MAX
from consumer_groups.records import (
    AssignmentsSent,
    EpochBumped,
    GenerationBegan,
    GroupCreated,
    GroupDeleted,
    MemberJoined,
    MemberPolled,
    MemberRemoved,
    MembersReconciled,
    OffsetsCommitted,
    OffsetsForgotten,
    OffsetsStaged,
    PartitionsFenced,
    ProtocolsOffered,
    RebalanceBegan,
    Record,
    StagedOffsets,
    StagingEnded,
    TargetAssigned,
    TopicsResolved,
)
from consumer_groups.types import (
    NO_MEMBER,
    ClassicAssignment,
    Commit,
    Epoch,
    GroupName,
    MemberId,
    PartitionNumber,
    TopicId,
    TopicPartition,
)


def replay(state: CoordinatorState, record: Record) -> CoordinatorState:
    """Return the coordinator's state after applying one record of its log."""
    group = state.groups.get(record.group)
    match record:
        case GroupCreated() if group is None:
            usage_by_creator = add_usage(
                state.usage_by_creator, record.creator, UsageOfGroupCreator(groups=1)
            )
            return replace(
                state, groups=state.groups.put(new_group(record)), usage_by_creator=usage_by_creator
            )
        case GroupDeleted():
            if group is None:
                return state
            usage_delta = UsageOfGroupCreator(-1, -group.commit_count, -group.classic_bytes)
            return CoordinatorState(
                state.groups.without(record.group),
                Epoch(max(state.epoch_floor, group.epoch)),
                state.commit_count - group.commit_count,
                state.classic_bytes - group.classic_bytes,
                add_usage(state.usage_by_creator, group.creator, usage_delta),
            )
        case _:
            if group is None:
                return state
            return _with_group_replaced(state, group, apply_to_group(group, record))


def replay_all(state: CoordinatorState, records: Iterable[Record]) -> CoordinatorState:
    """Return the coordinator's state after applying all these records of its log.

    For consecutive offset commits, each group's offsets are copied only once.
    """
    commit_records_by_group: dict[GroupName, list[OffsetsCommitted]] = {}
    for record in records:
        if isinstance(record, OffsetsCommitted):
            commit_records_by_group.setdefault(record.group, []).append(record)
        else:
            state = replay(_apply_commits_to_groups(state, commit_records_by_group), record)
            commit_records_by_group = {}
    return _apply_commits_to_groups(state, commit_records_by_group)


def _apply_commits_to_groups(
    state: CoordinatorState, commit_records_by_group: dict[GroupName, list[OffsetsCommitted]]
) -> CoordinatorState:
    for group_name, records in commit_records_by_group.items():
        if (group := state.groups.get(group_name)) is not None:
            state = _with_group_replaced(state, group, _apply_commits(group, records))
    return state


def _with_group_replaced(
    state: CoordinatorState, old_group: Group, updated_group: Group
) -> CoordinatorState:
    commit_count_delta = updated_group.commit_count - old_group.commit_count
    delta_bytes = 0
    if updated_group.members is not old_group.members:
        delta_bytes = updated_group.classic_bytes - old_group.classic_bytes
    usage_by_creator = state.usage_by_creator
    if commit_count_delta or delta_bytes:
        usage_by_creator = add_usage(
            usage_by_creator,
            updated_group.creator,
            UsageOfGroupCreator(0, commit_count_delta, delta_bytes),
        )
    return CoordinatorState(
        state.groups.put(updated_group),
        state.epoch_floor,
        state.commit_count + commit_count_delta,
        state.classic_bytes + delta_bytes,
        usage_by_creator,
    )


def new_group(record: GroupCreated) -> Group:
    """Return the new group that a GroupCreated record describes."""
    return Group(
        record.group,
        record.epoch,
        record.epoch,
        empty_since_ms=record.at_ms,
        younger_from=record.younger_from,
        creator=record.creator,
    )


def apply_to_group(group: Group, record: Record) -> Group:
    """Return the group after applying a record to it."""
    match record:
        case OffsetsCommitted():
            return _apply_commits(group, [record])
        case OffsetsStaged():
            other_staged_offsets = _staged_by_other_producers(group, record.staged.producer_id)
            return replace(group, staged=(*other_staged_offsets, record.staged))
        case StagingEnded():
            return replace(group, staged=_staged_by_other_producers(group, record.producer_id))
        case MemberJoined():
            return _apply_member_joined(group, record)
        case MemberPolled():
            return _apply_member_polled(group, record)
        case MemberRemoved():
            return _without_member(group, record.member_id, record.at_ms)
        case EpochBumped():
            rebalance = Rebalance(
                record.epoch, record.cause, record.at_ms, record.member_id, record.detail
            )
            recent_rebalances = (*group.rebalances, rebalance)[-RECENT_REBALANCES_MAX:]
            return replace(group, epoch=record.epoch, rebalances=recent_rebalances)
        case TopicsResolved():
            return replace(
                group,
                catalog_version=max(group.catalog_version, record.catalog_version),
                topics={view.topic_id: view for view in record.topics},
                patterns={
                    pattern_match.pattern: pattern_match.topic_ids
                    for pattern_match in record.patterns
                },
            )
        case TargetAssigned():
            return _apply_target_assigned(group, record)
        case MembersReconciled():
            return _apply_members_reconciled(group, record)
        case PartitionsFenced():
            return _apply_partitions_fenced(group, record.partitions)
        case OffsetsForgotten():
            return _apply_offsets_forgotten(group, record)
        case RebalanceBegan() | ProtocolsOffered() | GenerationBegan() | AssignmentsSent():
            return _apply_classic_record(group, record)
        case GroupCreated():
            return replace(group, younger_from=group.younger_from or record.younger_from)
        case GroupDeleted():
            return group
        case _:
            assert_never(record)


def _staged_by_other_producers(group: Group, producer_id: int) -> tuple[StagedOffsets, ...]:
    return tuple(
        staged_offsets
        for staged_offsets in group.staged
        if staged_offsets.producer_id != producer_id
    )


def _apply_classic_record(
    group: Group, record: RebalanceBegan | ProtocolsOffered | GenerationBegan | AssignmentsSent
) -> Group:
    members = dict(group.members)
    match record:
        case RebalanceBegan():
            group = replace(group, protocol_type=record.protocol_type, leader=NO_MEMBER)
            members = {
                member_id: replace(member, awaited=True) for member_id, member in members.items()
            }
        case ProtocolsOffered():
            if member := members.get(record.member_id):
                members[record.member_id] = replace(
                    member, protocols=record.protocols, metadata=record.metadata, awaited=False
                )
        case GenerationBegan():
            group = replace(group, assignor=record.protocol, leader=record.leader)
            for member_id, group_member in group.members.items():
                members[member_id] = replace(
                    group_member, epoch=group.epoch, awaited=member_id == record.leader
                )
        case AssignmentsSent():
            assignments_by_member = {
                assignment.member_id: assignment for assignment in record.assignments
            }
            for member_id, group_member in group.members.items():
                _, assignment_bytes, assigned_partitions = assignments_by_member.get(
                    member_id, ClassicAssignment(member_id)
                )
                members[member_id] = replace(
                    group_member,
                    assignment=assignment_bytes,
                    assigned=assigned_partitions,
                    awaited=False,
                )
    return replace(group, members=members)


def _apply_member_joined(group: Group, record: MemberJoined) -> Group:
    member_info = record.member
    existing_member = group.members.get(member_info.member_id)
    if not group.members:
        group = replace(group, protocol_type="")
    elif group.protocol_type and record.replaces:
        existing_member = group.members.get(record.replaces)
        if group.leader == record.replaces:
            group = replace(group, leader=member_info.member_id)
    target: tuple[TopicPartition, ...] = ()
    if record.replaces and record.replaces in group.members:
        target = group.members[record.replaces].target
        group = _without_member(group, record.replaces, record.joined_at_ms)
    if existing_member is not None:
        member = replace(existing_member, info=member_info)
    else:
        member = Member(member_info, record.joined_epoch, record.joined_at_ms, target=target)
    instances = group.instances
    if member_info.instance_id:
        instances = {**instances, member_info.instance_id: member_info.member_id}
    target_owners = group.wanted_by
    if target:
        target_owners = {**target_owners, **dict.fromkeys(target, member_info.member_id)}
    return replace(
        group,
        members={**group.members, member_info.member_id: member},
        instances=instances,
        wanted_by=target_owners,
        empty_since_ms=0,
    )


def _apply_member_polled(group: Group, record: MemberPolled) -> Group:
    member = group.members.get(record.member_id)
    epoch = record.poller.epoch
    if member is None:
        return group
    members = {**group.members, record.member_id: replace(member, poller=record.poller)}
    return replace(group, members=members, epoch=epoch, target_epoch=epoch)


def _without_member(group: Group, member_id: MemberId, at_ms: int) -> Group:
    member = group.members.get(member_id)
    if member is None:
        return group
    members = {
        other_id: other_member
        for other_id, other_member in group.members.items()
        if other_id != member_id
    }
    owners = dict(group.owners)
    target_owners = dict(group.wanted_by)
    for partition in (*member.owned, *member.revoking):
        owners.pop(partition, None)
    for partition in member.target:
        if target_owners.get(partition) == member_id:
            del target_owners[partition]
    instances = group.instances
    if instances.get(member.info.instance_id) == member_id:
        instances = {
            instance_id: instance_member_id
            for instance_id, instance_member_id in instances.items()
            if instance_member_id != member_id
        }
    return replace(
        group,
        members=members,
        instances=instances,
        owners=owners,
        wanted_by=target_owners,
        empty_since_ms=0 if members else at_ms,
    )


def _apply_target_assigned(group: Group, record: TargetAssigned) -> Group:
    members = dict(group.members)
    target_owners = dict(group.wanted_by)
    for change in record.changes:
        for partition in members[change.member_id].target if change.member_id in members else ():
            if target_owners.get(partition) == change.member_id:
                del target_owners[partition]
    for change in record.changes:
        member = members.get(change.member_id)
        if member is not None:
            members[change.member_id] = replace(member, target=change.partitions)
            target_owners.update(dict.fromkeys(change.partitions, change.member_id))
    return replace(
        group,
        target_epoch=record.epoch,
        assignor=record.assignor,
        members=members,
        wanted_by=target_owners,
    )


def _apply_members_reconciled(group: Group, record: MembersReconciled) -> Group:
    members = dict(group.members)
    owners = dict(group.owners)
    for change in record.changes:
        member = members.get(change.member_id)
        if member is None:
            continue
        owned_partitions = dict(member.owned)
        revoking_partitions = dict(member.revoking)
        for partition in change.revoking:
            if partition in owned_partitions:
                revoking_partitions[partition] = owned_partitions.pop(partition)
        for partition in change.released:
            if partition in revoking_partitions:
                del revoking_partitions[partition]
                owners.pop(partition, None)
        for partition in change.granted:
            owned_partitions[partition] = change.epoch
            owners[partition] = change.member_id
        members[change.member_id] = replace(
            member, epoch=change.epoch, owned=owned_partitions, revoking=revoking_partitions
        )
    return replace(group, members=members, owners=owners)


def _apply_partitions_fenced(group: Group, partitions: tuple[TopicPartition, ...]) -> Group:
    members = dict(group.members)
    owners = dict(group.owners)
    fenced_by_member: dict[MemberId, dict[TopicPartition, None]] = {}
    for partition in partitions:
        owner = owners.pop(partition, None)
        if owner is not None and owner in members:
            fenced_by_member.setdefault(owner, {})[partition] = None
    for member_id, fenced_partitions in fenced_by_member.items():
        member = members[member_id]
        members[member_id] = replace(
            member,
            owned={
                partition: epoch
                for partition, epoch in member.owned.items()
                if partition not in fenced_partitions
            },
            revoking={
                partition: epoch
                for partition, epoch in member.revoking.items()
                if partition not in fenced_partitions
            },
        )
    return replace(group, members=members, owners=owners)


def _apply_commits(group: Group, records: Iterable[OffsetsCommitted]) -> Group:
    updated_commits: dict[TopicId, dict[PartitionNumber, Commit]] = {}
    commit_count = group.commit_count
    catalog_version = group.catalog_version
    for record in records:
        catalog_version = max(catalog_version, record.catalog_version)
        for (topic_id, partition_number), offset, leader_term, metadata in record.offsets:
            commits = updated_commits.get(topic_id)
            if commits is None:
                commits = updated_commits[topic_id] = dict(group.commits.get(topic_id, {}))
            commit_count += partition_number not in commits
            commits[partition_number] = Commit(offset, leader_term, metadata, record.at_ms)
    return replace(
        group,
        commits={**group.commits, **updated_commits},
        commit_count=commit_count,
        catalog_version=catalog_version,
    )


def _apply_offsets_forgotten(group: Group, record: OffsetsForgotten) -> Group:
    commits = dict(group.commits)
    updated_commits: dict[TopicId, dict[PartitionNumber, Commit]] = {}
    commit_count = group.commit_count
    for topic_id, partition_number in record.partitions:
        if topic_id not in updated_commits:
            updated_commits[topic_id] = dict(commits.get(topic_id, {}))
        commit_count -= updated_commits[topic_id].pop(partition_number, None) is not None
    for topic_id, remaining_commits in updated_commits.items():
        if remaining_commits:
            commits[topic_id] = remaining_commits
        else:
            commits.pop(topic_id, None)
    return replace(group, commits=commits, commit_count=commit_count)
