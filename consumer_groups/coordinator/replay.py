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
            holdings = add_usage(
                state.usage_by_creator, record.creator, UsageOfGroupCreator(groups=1)
            )
            return replace(
                state, groups=state.groups.put(new_group(record)), usage_by_creator=holdings
            )
        case GroupDeleted():
            if group is None:
                return state
            freed = UsageOfGroupCreator(-1, -group.commit_count, -group.classic_bytes)
            return CoordinatorState(
                state.groups.without(record.group),
                Epoch(max(state.epoch_floor, group.epoch)),
                state.commit_count - group.commit_count,
                state.classic_bytes - group.classic_bytes,
                add_usage(state.usage_by_creator, group.creator, freed),
            )
        case _:
            if group is None:
                return state
            return _with_group_replaced(state, group, apply_to_group(group, record))


def replay_all(state: CoordinatorState, records: Iterable[Record]) -> CoordinatorState:
    """Return the coordinator's state after applying all these records of its log.

    For consecutive offset commits, each group's offsets are copied only once.
    """
    commits: dict[GroupName, list[OffsetsCommitted]] = {}
    for record in records:
        if isinstance(record, OffsetsCommitted):
            commits.setdefault(record.group, []).append(record)
        else:
            state = replay(_apply_commits_to_groups(state, commits), record)
            commits = {}
    return _apply_commits_to_groups(state, commits)


def _apply_commits_to_groups(
    state: CoordinatorState, commits: dict[GroupName, list[OffsetsCommitted]]
) -> CoordinatorState:
    for name, records in commits.items():
        if (group := state.groups.get(name)) is not None:
            state = _with_group_replaced(state, group, _apply_commits(group, records))
    return state


def _with_group_replaced(state: CoordinatorState, before: Group, after: Group) -> CoordinatorState:
    more_commits = after.commit_count - before.commit_count
    more_bytes = 0
    if after.members is not before.members:
        more_bytes = after.classic_bytes - before.classic_bytes
    holdings = state.usage_by_creator
    if more_commits or more_bytes:
        holdings = add_usage(
            holdings, after.creator, UsageOfGroupCreator(0, more_commits, more_bytes)
        )
    return CoordinatorState(
        state.groups.put(after),
        state.epoch_floor,
        state.commit_count + more_commits,
        state.classic_bytes + more_bytes,
        holdings,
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
            others = _staged_by_other_producers(group, record.staged.producer_id)
            return replace(group, staged=(*others, record.staged))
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
            newest = (*group.rebalances, rebalance)[-RECENT_REBALANCES_MAX:]
            return replace(group, epoch=record.epoch, rebalances=newest)
        case TopicsResolved():
            return replace(
                group,
                catalog_version=max(group.catalog_version, record.catalog_version),
                topics={view.topic_id: view for view in record.topics},
                patterns={found.pattern: found.topic_ids for found in record.patterns},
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
    return tuple(each for each in group.staged if each.producer_id != producer_id)


def _apply_classic_record(
    group: Group, record: RebalanceBegan | ProtocolsOffered | GenerationBegan | AssignmentsSent
) -> Group:
    members = dict(group.members)
    match record:
        case RebalanceBegan():
            group = replace(group, protocol_type=record.protocol_type, leader=NO_MEMBER)
            members = {key: replace(each, awaited=True) for key, each in members.items()}
        case ProtocolsOffered():
            if member := members.get(record.member_id):
                members[record.member_id] = replace(
                    member, protocols=record.protocols, metadata=record.metadata, awaited=False
                )
        case GenerationBegan():
            group = replace(group, assignor=record.protocol, leader=record.leader)
            for key, each in group.members.items():
                members[key] = replace(each, epoch=group.epoch, awaited=key == record.leader)
        case AssignmentsSent():
            sent = {each.member_id: each for each in record.assignments}
            for key, each in group.members.items():
                _, data, assigned = sent.get(key, ClassicAssignment(key))
                members[key] = replace(each, assignment=data, assigned=assigned, awaited=False)
    return replace(group, members=members)


def _apply_member_joined(group: Group, record: MemberJoined) -> Group:
    info = record.member
    known = group.members.get(info.member_id)
    if not group.members:
        group = replace(group, protocol_type="")
    elif group.protocol_type and record.replaces:
        known = group.members.get(record.replaces)
        if group.leader == record.replaces:
            group = replace(group, leader=info.member_id)
    target: tuple[TopicPartition, ...] = ()
    if record.replaces and record.replaces in group.members:
        target = group.members[record.replaces].target
        group = _without_member(group, record.replaces, record.joined_at_ms)
    if known is not None:
        member = replace(known, info=info)
    else:
        member = Member(info, record.joined_epoch, record.joined_at_ms, target=target)
    instances = group.instances
    if info.instance_id:
        instances = {**instances, info.instance_id: info.member_id}
    wanted_by = group.wanted_by
    if target:
        wanted_by = {**wanted_by, **dict.fromkeys(target, info.member_id)}
    return replace(
        group,
        members={**group.members, info.member_id: member},
        instances=instances,
        wanted_by=wanted_by,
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
    members = {key: each for key, each in group.members.items() if key != member_id}
    owners = dict(group.owners)
    wanted_by = dict(group.wanted_by)
    for partition in (*member.owned, *member.revoking):
        owners.pop(partition, None)
    for partition in member.target:
        if wanted_by.get(partition) == member_id:
            del wanted_by[partition]
    instances = group.instances
    if instances.get(member.info.instance_id) == member_id:
        instances = {key: each for key, each in instances.items() if each != member_id}
    return replace(
        group,
        members=members,
        instances=instances,
        owners=owners,
        wanted_by=wanted_by,
        empty_since_ms=0 if members else at_ms,
    )


def _apply_target_assigned(group: Group, record: TargetAssigned) -> Group:
    members = dict(group.members)
    wanted_by = dict(group.wanted_by)
    for change in record.changes:
        for partition in members[change.member_id].target if change.member_id in members else ():
            if wanted_by.get(partition) == change.member_id:
                del wanted_by[partition]
    for change in record.changes:
        member = members.get(change.member_id)
        if member is not None:
            members[change.member_id] = replace(member, target=change.partitions)
            wanted_by.update(dict.fromkeys(change.partitions, change.member_id))
    return replace(
        group,
        target_epoch=record.epoch,
        assignor=record.assignor,
        members=members,
        wanted_by=wanted_by,
    )


def _apply_members_reconciled(group: Group, record: MembersReconciled) -> Group:
    members = dict(group.members)
    owners = dict(group.owners)
    for change in record.changes:
        member = members.get(change.member_id)
        if member is None:
            continue
        owned = dict(member.owned)
        revoking = dict(member.revoking)
        for partition in change.revoking:
            if partition in owned:
                revoking[partition] = owned.pop(partition)
        for partition in change.released:
            if partition in revoking:
                del revoking[partition]
                owners.pop(partition, None)
        for partition in change.granted:
            owned[partition] = change.epoch
            owners[partition] = change.member_id
        members[change.member_id] = replace(
            member, epoch=change.epoch, owned=owned, revoking=revoking
        )
    return replace(group, members=members, owners=owners)


def _apply_partitions_fenced(group: Group, partitions: tuple[TopicPartition, ...]) -> Group:
    members = dict(group.members)
    owners = dict(group.owners)
    lost: dict[MemberId, dict[TopicPartition, None]] = {}
    for partition in partitions:
        owner = owners.pop(partition, None)
        if owner is not None and owner in members:
            lost.setdefault(owner, {})[partition] = None
    for member_id, gone in lost.items():
        member = members[member_id]
        members[member_id] = replace(
            member,
            owned={p: epoch for p, epoch in member.owned.items() if p not in gone},
            revoking={p: epoch for p, epoch in member.revoking.items() if p not in gone},
        )
    return replace(group, members=members, owners=owners)


def _apply_commits(group: Group, records: Iterable[OffsetsCommitted]) -> Group:
    touched: dict[TopicId, dict[PartitionNumber, Commit]] = {}
    count = group.commit_count
    version = group.catalog_version
    for record in records:
        version = max(version, record.catalog_version)
        for (topic_id, number), offset, leader_term, metadata in record.offsets:
            commits = touched.get(topic_id)
            if commits is None:
                commits = touched[topic_id] = dict(group.commits.get(topic_id, {}))
            count += number not in commits
            commits[number] = Commit(offset, leader_term, metadata, record.at_ms)
    return replace(
        group, commits={**group.commits, **touched}, commit_count=count, catalog_version=version
    )


def _apply_offsets_forgotten(group: Group, record: OffsetsForgotten) -> Group:
    commits = dict(group.commits)
    touched: dict[TopicId, dict[PartitionNumber, Commit]] = {}
    count = group.commit_count
    for topic_id, number in record.partitions:
        if topic_id not in touched:
            touched[topic_id] = dict(commits.get(topic_id, {}))
        count -= touched[topic_id].pop(number, None) is not None
    for topic_id, left in touched.items():
        if left:
            commits[topic_id] = left
        else:
            commits.pop(topic_id, None)
    return replace(group, commits=commits, commit_count=count)
