"""Serves MULTI, EXEC and DISCARD, with which many clients wrap their pipelines.

Nothing runs before EXEC, and nothing runs at all if a command could not be queued. Consecutive XADDs,
pushes and XACKs are committed together or not at all, and a PUBLISH among them follows their commit.
Any other command runs between two such commits. Unlike in Redis, other clients' commands may run
meanwhile.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import groupby
from typing import Final

from streamlog.protocols.redis.commands import RedisCommand, RedisCommandContext
from streamlog.protocols.redis.resp import (
    ARGUMENT_OVERHEAD_BYTES,
    NO_REPLY,
    OK,
    RedisError,
    Reply,
    status_reply,
)

NEVER_QUEUED_COMMANDS: Final = frozenset({"multi", "exec", "discard", "quit", "reset"})
COMMAND_OVERHEAD_BYTES: Final = 200
"""Each queued command counts as this much memory, besides its arguments."""
PUBLISH: Final = "publish"
_QUEUED: Final = status_reply("QUEUED")

QueuedCommand = tuple[str, list[bytes]]
"""The name and the arguments of a command."""


class MultiCommandQueue:
    """The commands that a connection has queued since MULTI."""

    def __init__(self, client: RedisCommandContext) -> None:
        self._client = client
        self._held_bytes = 0
        self.commands: list[QueuedCommand] = []
        self.is_open = self.has_failed = False

    def add(self, name: str, arguments: list[bytes]) -> Reply:
        """Queue a command. Raises RedisError and MemoryExceeded."""
        if "no_multi" in self._client.commands[name].flags:
            raise RedisError("ERR Command not allowed inside a transaction")
        if not self.has_failed:
            size = (
                COMMAND_OVERHEAD_BYTES
                + ARGUMENT_OVERHEAD_BYTES * len(arguments)
                + sum(map(len, arguments))
            )
            self._client.held_memory.reserve(size)
            self._held_bytes += size
            self.commands.append((name, arguments))
        return _QUEUED

    def close(self) -> None:
        """Drop the queued commands, and leave the MULTI state."""
        self._client.held_memory.release(self._held_bytes)
        self.commands = []
        self._held_bytes = 0
        self.is_open = self.has_failed = False


def group_into_atomic_steps(
    commands: list[QueuedCommand], commands_by_name: Mapping[str, RedisCommand]
) -> list[list[QueuedCommand]]:
    """Group the commands of a MULTI into steps that run one after another.

    Two or more consecutive transactional writes form one step, together with any PUBLISH among them,
    and are committed as one transaction. Every other command is a step of its own.
    """
    steps: list[list[QueuedCommand]] = []
    for can_share_step, group in groupby(
        commands,
        lambda command: command[0] == PUBLISH or commands_by_name[command[0]].is_transactional,
    ):
        adjacent_commands = list(group)
        is_one_transaction = (
            can_share_step and sum(name != PUBLISH for name, _ in adjacent_commands) > 1
        )
        steps += (
            [adjacent_commands]
            if is_one_transaction
            else [[command] for command in adjacent_commands]
        )
    return steps


async def _handle_multi(client: RedisCommandContext, _: list[bytes]) -> Reply:
    if (multi_queue := client.get_or_create_state(MultiCommandQueue)).is_open:
        raise RedisError("ERR MULTI calls can not be nested")
    multi_queue.is_open = True
    multi_queue.has_failed = False
    return OK


async def _handle_exec(client: RedisCommandContext, _: list[bytes]) -> Reply:
    if not (multi_queue := client.get_or_create_state(MultiCommandQueue)).is_open:
        raise RedisError("ERR EXEC without MULTI")
    try:
        if multi_queue.has_failed:
            raise RedisError("EXECABORT Transaction discarded because of previous errors.")
        await client.run_queued_commands(multi_queue.commands)
    finally:
        multi_queue.close()
    return NO_REPLY


async def _handle_discard(client: RedisCommandContext, _: list[bytes]) -> Reply:
    if not (multi_queue := client.get_or_create_state(MultiCommandQueue)).is_open:
        raise RedisError("ERR DISCARD without MULTI")
    multi_queue.close()
    return OK


COMMANDS: Final = {
    "multi": RedisCommand(_handle_multi, 1),
    "exec": RedisCommand(_handle_exec, 1),
    "discard": RedisCommand(_handle_discard, 1),
}
