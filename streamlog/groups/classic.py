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
from consumer_groups.coordinator.classic_checks import classic_member
from consumer_groups.coordinator.state import Group
from consumer_groups.responses import Changed
from consumer_groups.types import NOBODY, ClassicCaller, MemberId
from streamlog.groups.coordinator import GroupCoordinator


async def join(at: GroupCoordinator, command: ClassicJoin) -> tuple[Group, MemberId]:
    """Wait for a generation that includes the member. Return the group and the replaced member."""
    caller = ClassicCaller(command.group, command.member.member_id, command.member.instance_id)
    _heard(at, caller)
    removed = cast("Changed", await at.execute(command)).removed
    at.refresh_if_changed(command.group, command.catalog)
    while True:
        member, group = classic_member(at.state, caller), at.state.groups[command.group]
        if classic_phase(group) is not ClassicPhase.JOINING:
            return group, removed[0] if removed else NOBODY
        if member.awaited:  # Its generation ended before it was notified.
            await at.execute(replace(command, is_new=False))
        else:
            await _wait(at, caller, group)


async def sync(at: GroupCoordinator, command: ClassicSync) -> Group:
    """Wait for the assignments of the member's generation, and return the group."""
    caller = command.caller
    _heard(at, caller)
    await at.execute(command)
    while classic_phase(group := classic.heartbeat(at.state, caller)) is ClassicPhase.SYNCING:
        await _wait(at, caller, group)
    return group


async def heartbeat(at: GroupCoordinator, caller: ClassicCaller) -> None:
    """Renew the member's session. Raises if the member must join again."""
    _heard(at, caller)
    await at.read(lambda state: classic.heartbeat(state, caller))


async def commit(at: GroupCoordinator, command: ClassicCommit) -> None:
    """Store the offsets, and return once they are committed."""
    _heard(at, command.caller)
    await at.leading().commits.add(command)


async def _wait(at: GroupCoordinator, caller: ClassicCaller, group: Group) -> None:
    session_ms = group.members[caller.member_id].info.session_timeout_ms
    await at.leading().classic.changed(caller.group, session_ms / 3)
    _heard(at, caller)


def _heard(at: GroupCoordinator, caller: ClassicCaller) -> None:
    at.leading().polled(caller.group, caller.member_id)
