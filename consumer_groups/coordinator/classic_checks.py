"""Validates the JoinGroup and other requests of members that use Kafka's classic group protocol."""

from __future__ import annotations

from collections.abc import Iterable

from consumer_groups.commands import ClassicJoin
from consumer_groups.coordinator.checks import (
    check_group_name,
    check_range,
    check_room_for_member,
    check_session_timeout,
)
from consumer_groups.coordinator.draft import require_member
from consumer_groups.coordinator.state import CoordinatorState, Group, Member
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import (
    CLASSIC_BYTES_MAX,
    CLASSIC_BYTES_PER_GROUP_MAX,
    NAME_CHARACTERS_MAX,
    PROTOCOLS_PER_MEMBER_MAX,
    available_to_user,
)
from consumer_groups.types import NO_EPOCH, NO_MEMBER, ClassicCaller


def check_join(state: CoordinatorState, command: ClassicJoin) -> Member | None:
    """Validate a classic JoinGroup request, and return the existing member that it is for, or None.

    For a static member that has restarted, that is the earlier member with the same instance id. Raises
    INVALID_GROUP_NAME, INVALID_REQUEST, INCONSISTENT_GROUP_PROTOCOL, GROUP_FULL and the errors of
    `require_classic_member`.
    """
    member_info = command.member
    group = state.groups.get(command.group)
    _check_join_request(command)
    if command.is_new:
        existing_member = (
            group.members.get(group.instances.get(member_info.instance_id, NO_MEMBER))
            if group
            else None
        )
    else:
        existing_member = require_classic_member(
            state, ClassicCaller(command.group, member_info.member_id, member_info.instance_id)
        )
        if existing_member.info.instance_id != member_info.instance_id:
            raise GroupError(
                GroupErrorReason.INVALID_REQUEST,
                f"{member_info.member_id} must keep its instance id",
            )
    if group is not None and group.members:
        _check_protocols(group, command, existing_member)
        if existing_member is None:
            check_room_for_member(group)
    return existing_member


def _check_join_request(command: ClassicJoin) -> None:
    check_group_name(command.group)
    check_session_timeout(command.member)
    if not command.protocol_type or not command.protocols:
        raise _inconsistent_protocol_error("a member must name a protocol type and a protocol")
    check_range("number of protocols", len(command.protocols), 1, PROTOCOLS_PER_MEMBER_MAX)
    for name in (command.member.instance_id, command.protocol_type, *command.protocols):
        if len(name) > NAME_CHARACTERS_MAX or not name.isprintable():
            raise GroupError(
                GroupErrorReason.INVALID_REQUEST,
                f"instance id or protocol {name[:NAME_CHARACTERS_MAX]!a} is not printable text of"
                f" at most {NAME_CHARACTERS_MAX} characters",
            )


def _check_protocols(group: Group, command: ClassicJoin, existing_member: Member | None) -> None:
    if command.protocol_type != group.protocol_type:
        member_kind_text = repr(group.protocol_type) if group.protocol_type else "native or KIP-848"
        raise _inconsistent_protocol_error(
            f"group {group.name} has {member_kind_text} members, which a classic {command.protocol_type!r}"
            " member cannot join: stop them first, or use another group"
        )
    other_members = [member for member in group.members.values() if member is not existing_member]
    if other_members and set(shared_protocols := common_protocols(other_members)).isdisjoint(
        command.protocols
    ):
        raise _inconsistent_protocol_error(
            f"the member offers {[*command.protocols]}, and must offer one of {shared_protocols} as all"
            f" others of group {group.name} do (partition.assignment.strategy)"
        )


def common_protocols(members: Iterable[Member]) -> list[str]:
    """Return the protocols that all the members offer. There must be at least one member."""
    first_protocol_list, *other_protocol_lists = dict.fromkeys(
        member.protocols for member in members
    )
    return [
        protocol
        for protocol in first_protocol_list
        if all(protocol in protocol_list for protocol_list in other_protocol_lists)
    ]


def check_classic_metadata_size(state: CoordinatorState, group: Group) -> None:
    """Raise GROUP_FULL if the metadata and assignments in the updated `group` are too large."""
    previous_group = state.groups.get(group.name)
    size_bytes = group.classic_bytes
    creator_bytes = state.usage_of(group.creator).classic_bytes
    available_bytes = available_to_user(CLASSIC_BYTES_MAX, state.classic_bytes, creator_bytes)
    max_bytes = min(
        CLASSIC_BYTES_PER_GROUP_MAX,
        (previous_group.classic_bytes if previous_group else 0) + available_bytes,
    )
    if size_bytes > max_bytes:
        raise GroupError(
            GroupErrorReason.GROUP_FULL,
            f"group {group.name} would have {size_bytes} bytes of metadata and assignments, and its"
            f" coordinator has room for {max_bytes}: use fewer members, topics or assignors",
            {"value": str(size_bytes), "maximum": str(max_bytes)},
        )


def require_classic_member(state: CoordinatorState, caller: ClassicCaller) -> Member:
    """Return the group member that sent a request of Kafka's classic protocol.

    Raises UNKNOWN_MEMBER, or INSTANCE_ID_IN_USE if another member has taken over its instance id.
    """
    member_id = caller.member_id
    group = state.groups.get(caller.group)
    if caller.instance_id and group is not None:
        member_id = group.instances.get(caller.instance_id, NO_MEMBER)
        if member_id not in (NO_MEMBER, caller.member_id):
            raise GroupError(
                GroupErrorReason.INSTANCE_ID_IN_USE,
                f"member {member_id} has taken instance id {caller.instance_id} of group"
                f" {group.name}: instance ids must differ",
            )
    return require_member(state, caller.group, member_id, classic=True)


def require_current_generation(state: CoordinatorState, caller: ClassicCaller) -> Group:
    """Return the caller's group, provided that the caller is in its current generation.

    Raises STALE_MEMBER_EPOCH and the errors of `require_classic_member`.
    """
    generation = require_classic_member(state, caller).epoch
    if caller.generation != generation or generation == NO_EPOCH:
        raise GroupError(
            GroupErrorReason.STALE_MEMBER_EPOCH,
            f"{caller.generation} is not the generation of group {caller.group}: join again",
        )
    return state.groups[caller.group]


def rebalancing_error(group: Group) -> GroupError:
    """Return the REBALANCE_IN_PROGRESS error, which makes a member join again."""
    return GroupError(
        GroupErrorReason.REBALANCE_IN_PROGRESS, f"group {group.name} is rebalancing: join again"
    )


def _inconsistent_protocol_error(message: str) -> GroupError:
    return GroupError(GroupErrorReason.INCONSISTENT_GROUP_PROTOCOL, message)
