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
    check_bytes,
    check_join,
    classic_member,
    common_protocols,
    in_generation,
    rebalancing,
)
from consumer_groups.coordinator.draft import Draft
from consumer_groups.coordinator.state import CoordinatorState, Group, Member
from consumer_groups.coordinator.topics import narrow, resolve
from consumer_groups.errors import GroupError, Reason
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
from consumer_groups.responses import Changed
from consumer_groups.types import NOBODY, ClassicCaller, Epoch, MemberInfo


class ClassicPhase(Enum):
    """The state of a classic group. It is derived, not stored. The values are Kafka's names."""

    EMPTY = "Empty"
    JOINING = "PreparingRebalance"
    SYNCING = "CompletingRebalance"
    STABLE = "Stable"


def classic_phase(group: Group) -> ClassicPhase:
    """Return the phase of a classic group."""
    if (leader := group.members.get(group.leader)) is None:
        return ClassicPhase.JOINING if group.members else ClassicPhase.EMPTY
    return ClassicPhase.SYNCING if leader.awaited else ClassicPhase.STABLE


def join(state: CoordinatorState, command: ClassicJoin) -> tuple[list[Record], Changed]:
    """Decide a classic member's JoinGroup request, which may start a rebalance or a generation.

    Raises the errors of `check_join`, `check_bytes` and `resolve`.
    """
    name, info, now_ms = command.group, command.member, command.now_ms
    known = check_join(state, command)
    draft = Draft.of_any(state, name, now_ms, command.catalog, command.user)
    phase, cause = classic_phase(draft.group), _cause(draft.group, command, known)
    if known is None:
        place = Epoch(draft.group.epoch + (phase is not ClassicPhase.JOINING))
        draft.emit(MemberJoined(name, info, place, now_ms))
    elif known.info != info:
        replaces = known.info.member_id if command.is_new else NOBODY
        draft.emit(MemberJoined(name, info, known.joined_epoch, now_ms, replaces))
    if known is None or known.info.subscription != info.subscription:
        resolve(draft, command.catalog)
    if cause is not None:
        draft.bump(cause, now_ms, info.member_id, command.reason or info.client_id)
        draft.emit(RebalanceBegan(name, command.protocol_type))
    if command.is_new or classic_phase(draft.group) is ClassicPhase.JOINING:
        draft.emit(ProtocolsOffered(name, info.member_id, command.protocols, command.metadata))
        check_bytes(state, draft.group)
    _begin_generation(draft)
    return draft.records, Changed(name, draft.group.epoch, removed=tuple(draft.removed))


def _cause(group: Group, command: ClassicJoin, known: Member | None) -> Cause | None:
    """Return the cause of the rebalance that this join starts, or None if it starts none."""
    phase = classic_phase(group)
    if phase is ClassicPhase.JOINING:
        return None
    if known is None:
        return Cause.MEMBER_JOINED
    if (known.info.subscription, known.protocols) != (
        command.member.subscription,
        command.protocols,
    ):
        return Cause.SUBSCRIPTION_CHANGED
    if command.is_new:
        # While SYNCING, the leader's assignment still uses the predecessor's member id.
        return Cause.MEMBER_RETURNED if phase is ClassicPhase.SYNCING else None
    if known.metadata != command.metadata:
        return Cause.SUBSCRIPTION_CHANGED
    leads = phase is ClassicPhase.STABLE and group.leader == known.info.member_id
    return Cause.TOPICS_CHANGED if leads else None


def _begin_generation(draft: Draft) -> None:
    """Begin a generation if all members have joined.

    Each member votes for the first of its protocols that all members offer.
    """
    group = draft.group
    if classic_phase(group) is not ClassicPhase.JOINING:
        return
    if any(member.awaited for member in group.members.values()):
        return
    members = group.in_order()
    common = common_protocols(members)
    votes = Counter(next(p for p in member.protocols if p in common) for member in members)
    ((protocol, _),) = votes.most_common(1)
    draft.emit(GenerationBegan(group.name, protocol, members[0].info.member_id))


def sync(state: CoordinatorState, command: ClassicSync) -> tuple[list[Record], Changed]:
    """Decide a classic member's SyncGroup request. The group leader's request stores the assignments.

    Raises INCONSISTENT_GROUP_PROTOCOL and the errors of `heartbeat` and `check_bytes`.
    """
    group = heartbeat(state, command.caller)
    for said, known in (
        (command.protocol_type, group.protocol_type),
        (command.protocol, group.assignor),
    ):
        if said and said != known:
            raise GroupError(
                Reason.INCONSISTENT_GROUP_PROTOCOL,
                f"group {group.name} has the protocol {known!a}, not {said[:249]!a}",
            )
    draft = Draft(group)
    if group.members[command.caller.member_id].awaited:
        sent = {a.member_id: a for a in command.assignments if a.member_id in group.members}
        draft.emit(AssignmentsSent(group.name, tuple(sent.values())))
        check_bytes(state, draft.group)
    return draft.records, Changed(group.name, group.epoch)


def heartbeat(state: CoordinatorState, caller: ClassicCaller) -> Group:
    """Validate a classic member's heartbeat, and return its group.

    Raises REBALANCE_IN_PROGRESS if the member must join again, and the errors of `in_generation`.
    """
    group = in_generation(state, caller)
    if classic_phase(group) is ClassicPhase.JOINING:
        raise rebalancing(group)
    return group


def leave(state: CoordinatorState, command: ClassicLeave) -> tuple[list[Record], Changed]:
    """Decide a classic member's LeaveGroup request. Raises the errors of `classic_member`."""
    caller = command.caller
    if not caller.member_id and (group := state.groups.get(caller.group)):
        caller = caller._replace(member_id=group.instances.get(caller.instance_id, NOBODY))
    info = classic_member(state, caller).info
    draft = Draft.of_existing(state, caller.group)
    remove(draft, info, Cause.MEMBER_LEFT, command.now_ms)
    return draft.records, draft.changed()


def remove(draft: Draft, info: MemberInfo, cause: Cause, now_ms: int) -> None:
    """Remove a classic member. Start a rebalance, or let the running one continue without the member."""
    group = draft.group
    if classic_phase(group) is not ClassicPhase.JOINING:
        draft.emit(RebalanceBegan(group.name, group.protocol_type))
    draft.emit(MemberRemoved(group.name, info.member_id, now_ms))
    draft.bump(cause, now_ms, info.member_id, info.instance_id or info.client_id)
    narrow(draft)
    _begin_generation(draft)
