"""Answers the requests of members that use Kafka's classic group protocol.

A request keeps its member's session alive for as long as it waits. Answers come from the committed
state. The functions raise the same errors as `GroupCoordinator`.
"""

from __future__ import annotations

from dataclasses import replace
from typing import cast

from consumer_groups.commands import ClassicCommit, ClassicJoin, ClassicSync
from consumer_groups.coordinator import classic
from consumer_groups.coordinator.classic import ClassicPhase, classic_phase
from consumer_groups.coordinator.classic_checks import require_classic_member
from consumer_groups.coordinator.state import Group
from consumer_groups.responses import MemberNotifications
from consumer_groups.types import NO_MEMBER, ClassicCaller, MemberId
from streamlog.groups.coordinator import GroupCoordinator


async def join(coordinator: GroupCoordinator, command: ClassicJoin) -> tuple[Group, MemberId]:
    """Handle Kafka's JoinGroup: wait until a generation that includes the member has begun.

    Return the group, and the id of the static member that this one replaced, or NO_MEMBER.
    """
    caller = ClassicCaller(command.group, command.member.member_id, command.member.instance_id)
    _renew_session(coordinator, caller)
    removed_member_ids = cast("MemberNotifications", await coordinator.execute(command)).removed
    coordinator.refresh_topics_if_changed(command.group, command.catalog)
    while True:
        member = require_classic_member(coordinator.state, caller)
        group = coordinator.state.groups[command.group]
        if classic_phase(group) is not ClassicPhase.JOINING:
            return group, removed_member_ids[0] if removed_member_ids else NO_MEMBER
        if member.awaited:  # Its generation ended before it was notified.
            await coordinator.execute(replace(command, is_new=False))
        else:
            await _wait_for_group_change(coordinator, caller, group)


async def sync(coordinator: GroupCoordinator, command: ClassicSync) -> Group:
    """Handle Kafka's SyncGroup: wait until the group's leader has sent assignments. Return the group."""
    caller = command.caller
    _renew_session(coordinator, caller)
    await coordinator.execute(command)
    while (
        classic_phase(group := classic.check_heartbeat(coordinator.state, caller))
        is ClassicPhase.SYNCING
    ):
        await _wait_for_group_change(coordinator, caller, group)
    return group


async def heartbeat(coordinator: GroupCoordinator, caller: ClassicCaller) -> None:
    """Handle Kafka's Heartbeat: renew the member's session. Raises if the member must join again."""
    _renew_session(coordinator, caller)
    await coordinator.read(lambda state: classic.check_heartbeat(state, caller))


async def commit(coordinator: GroupCoordinator, command: ClassicCommit) -> None:
    """Handle a classic member's OffsetCommit, and return once the offsets are replicated."""
    _renew_session(coordinator, command.caller)
    await coordinator.leader_state().commits.add(command)


async def _wait_for_group_change(
    coordinator: GroupCoordinator, caller: ClassicCaller, group: Group
) -> None:
    session_timeout_ms = group.members[caller.member_id].info.session_timeout_ms
    await coordinator.leader_state().classic_waiters.wait_for_change(
        caller.group, session_timeout_ms / 3
    )
    _renew_session(coordinator, caller)


def _renew_session(coordinator: GroupCoordinator, caller: ClassicCaller) -> None:
    coordinator.leader_state().record_kafka_member_contact(caller.group, caller.member_id)
