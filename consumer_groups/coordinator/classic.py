"""Kafka's classic group protocol: all members join, and their leader computes the assignment.

The coordinator only passes the assignment on to the members.

| from | to | when |
|---|---|---|
| any | JOINING | a member is added or removed, or changes what it offers; or the leader of a STABLE group joins again |
| JOINING | SYNCING | all members have joined, so a generation begins with the oldest member as its leader |
| SYNCING | STABLE | the leader has sent the assignments |

A static member that returns to a STABLE group with the same topics and protocol names replaces its
predecessor without a rebalance (KIP-345).

Joins are stored as records too, so a new coordinator can continue in any phase. The generation id
is the group epoch at which the generation began, and is also the epoch of its members. Classic
members have no target and no grants.

Invariant: a JOINING group awaits at least one member, and a SYNCING group awaits its leader.
Invariant: at least one protocol is offered by all members.
"""

from __future__ import annotations

from collections import Counter
from enum import Enum

from consumer_groups.commands import ClassicJoin, ClassicLeave, ClassicSync
from consumer_groups.coordinator.classic_checks import (
    check_classic_metadata_size,
    check_join,
    common_protocols,
    rebalancing_error,
    require_classic_member,
    require_current_generation,
)
from consumer_groups.coordinator.draft import GroupDecisionDraft
from consumer_groups.coordinator.state import CoordinatorState, Group, Member
from consumer_groups.coordinator.topics import drop_unsubscribed_topics, resolve_subscriptions
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.records import (
    AssignmentsSent,
    Cause,
    GenerationBegan,
    MemberJoined,
    MemberRemoved,
    ProtocolsOffered,
    RebalanceBegan,
    Record,
)
from consumer_groups.responses import MemberNotifications
from consumer_groups.types import NO_MEMBER, ClassicCaller, Epoch, MemberInfo


class ClassicPhase(Enum):
    """The rebalance state of a group that uses Kafka's classic protocol.

    It is derived, not stored. The values are Kafka's names.
    """

    EMPTY = "Empty"
    JOINING = "PreparingRebalance"
    SYNCING = "CompletingRebalance"
    STABLE = "Stable"


def classic_phase(group: Group) -> ClassicPhase:
    """Return the phase of a classic group."""
    if (leader := group.members.get(group.leader)) is None:
        return ClassicPhase.JOINING if group.members else ClassicPhase.EMPTY
    return ClassicPhase.SYNCING if leader.awaited else ClassicPhase.STABLE


def decide_join(
    state: CoordinatorState, command: ClassicJoin
) -> tuple[list[Record], MemberNotifications]:
    """Return the records and notifications for a JoinGroup request of Kafka's classic protocol.

    The request may start a rebalance, or complete one and begin a new generation. Raises the errors of
    `check_join`, `check_classic_metadata_size` and `resolve_subscriptions`.
    """
    group_name = command.group
    member_info = command.member
    now_ms = command.now_ms
    existing_member = check_join(state, command)
    draft = GroupDecisionDraft.for_new_or_existing_group(
        state, group_name, now_ms, command.catalog, command.user
    )
    phase = classic_phase(draft.group)
    cause = _rebalance_cause(draft.group, command, existing_member)
    if existing_member is None:
        joined_epoch = Epoch(draft.group.epoch + (phase is not ClassicPhase.JOINING))
        draft.emit(MemberJoined(group_name, member_info, joined_epoch, now_ms))
    elif existing_member.info != member_info:
        replaced_id = existing_member.info.member_id if command.is_new else NO_MEMBER
        draft.emit(
            MemberJoined(group_name, member_info, existing_member.joined_epoch, now_ms, replaced_id)
        )
    if existing_member is None or existing_member.info.subscription != member_info.subscription:
        resolve_subscriptions(draft, command.catalog)
    if cause is not None:
        draft.bump_epoch(
            cause, now_ms, member_info.member_id, command.reason or member_info.client_id
        )
        draft.emit(RebalanceBegan(group_name, command.protocol_type))
    if command.is_new or classic_phase(draft.group) is ClassicPhase.JOINING:
        draft.emit(
            ProtocolsOffered(group_name, member_info.member_id, command.protocols, command.metadata)
        )
        check_classic_metadata_size(state, draft.group)
    _begin_generation_if_ready(draft)
    return draft.records, MemberNotifications(
        group_name, draft.group.epoch, removed=tuple(draft.removed_members)
    )


def _rebalance_cause(
    group: Group, command: ClassicJoin, existing_member: Member | None
) -> Cause | None:
    """Return the cause of the rebalance that this join starts, or None if it starts none."""
    phase = classic_phase(group)
    if phase is ClassicPhase.JOINING:
        return None
    if existing_member is None:
        return Cause.MEMBER_JOINED
    if (existing_member.info.subscription, existing_member.protocols) != (
        command.member.subscription,
        command.protocols,
    ):
        return Cause.SUBSCRIPTION_CHANGED
    if command.is_new:
        # While SYNCING, the leader's assignment still uses the predecessor's member id.
        return Cause.MEMBER_RETURNED if phase is ClassicPhase.SYNCING else None
    if existing_member.metadata != command.metadata:
        return Cause.SUBSCRIPTION_CHANGED
    is_stable_leader = (
        phase is ClassicPhase.STABLE and group.leader == existing_member.info.member_id
    )
    return Cause.TOPICS_CHANGED if is_stable_leader else None


def _begin_generation_if_ready(draft: GroupDecisionDraft) -> None:
    """Begin the group's next generation, if every member has rejoined during the rebalance.

    The group's protocol is elected: each member votes for the first of its protocols that all support.
    """
    group = draft.group
    if classic_phase(group) is not ClassicPhase.JOINING:
        return
    if any(member.awaited for member in group.members.values()):
        return
    members = group.members_in_join_order()
    shared_protocols = common_protocols(members)
    votes = Counter(
        next(protocol for protocol in member.protocols if protocol in shared_protocols)
        for member in members
    )
    ((protocol, _),) = votes.most_common(1)
    draft.emit(GenerationBegan(group.name, protocol, members[0].info.member_id))


def decide_sync(
    state: CoordinatorState, command: ClassicSync
) -> tuple[list[Record], MemberNotifications]:
    """Return the records and response for a SyncGroup request of Kafka's classic protocol.

    The request of the group's leader stores the members' assignments. Raises INCONSISTENT_GROUP_PROTOCOL
    and the errors of `check_heartbeat` and `check_classic_metadata_size`.
    """
    group = check_heartbeat(state, command.caller)
    for claimed_protocol, group_protocol in (
        (command.protocol_type, group.protocol_type),
        (command.protocol, group.assignor),
    ):
        if claimed_protocol and claimed_protocol != group_protocol:
            raise GroupError(
                GroupErrorReason.INCONSISTENT_GROUP_PROTOCOL,
                f"group {group.name} has the protocol {group_protocol!a}, not {claimed_protocol[:249]!a}",
            )
    draft = GroupDecisionDraft(group)
    if group.members[command.caller.member_id].awaited:
        assignments_by_member = {
            assignment.member_id: assignment
            for assignment in command.assignments
            if assignment.member_id in group.members
        }
        draft.emit(AssignmentsSent(group.name, tuple(assignments_by_member.values())))
        check_classic_metadata_size(state, draft.group)
    return draft.records, MemberNotifications(group.name, group.epoch)


def check_heartbeat(state: CoordinatorState, caller: ClassicCaller) -> Group:
    """Validate a classic member's heartbeat, and return its group.

    Raises REBALANCE_IN_PROGRESS if the member must join again, and the errors of `require_current_generation`.
    """
    group = require_current_generation(state, caller)
    if classic_phase(group) is ClassicPhase.JOINING:
        raise rebalancing_error(group)
    return group


def decide_leave(
    state: CoordinatorState, command: ClassicLeave
) -> tuple[list[Record], MemberNotifications]:
    """Return the records and notifications for a LeaveGroup request of Kafka's classic protocol.

    Raises the errors of `require_classic_member`.
    """
    caller = command.caller
    if not caller.member_id and (group := state.groups.get(caller.group)):
        caller = caller._replace(member_id=group.instances.get(caller.instance_id, NO_MEMBER))
    member_info = require_classic_member(state, caller).info
    draft = GroupDecisionDraft.for_existing_group(state, caller.group)
    remove_member(draft, member_info, Cause.MEMBER_LEFT, command.now_ms)
    return draft.records, draft.notifications()


def remove_member(
    draft: GroupDecisionDraft, member_info: MemberInfo, cause: Cause, now_ms: int
) -> None:
    """Remove a classic member. Start a rebalance, or let the running one continue without the member."""
    group = draft.group
    if classic_phase(group) is not ClassicPhase.JOINING:
        draft.emit(RebalanceBegan(group.name, group.protocol_type))
    draft.emit(MemberRemoved(group.name, member_info.member_id, now_ms))
    draft.bump_epoch(
        cause, now_ms, member_info.member_id, member_info.instance_id or member_info.client_id
    )
    drop_unsubscribed_topics(draft)
    _begin_generation_if_ready(draft)
