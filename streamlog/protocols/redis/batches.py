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

from streamlog.protocols.redis.commands import Client, Command
from streamlog.protocols.redis.resp import ARGUMENT_BYTES, NO_REPLY, OK, RedisError, Reply, status

NOT_QUEUED: Final = frozenset({"multi", "exec", "discard", "quit", "reset"})
COMMAND_BYTES: Final = 200
"""Each queued command counts as this much memory, besides its arguments."""
PUBLISH: Final = "publish"
_QUEUED: Final = status("QUEUED")

Queued = tuple[str, list[bytes]]
"""The name and the arguments of a command."""


class Batch:
    """The commands that a connection has queued since MULTI."""

    def __init__(self, client: Client) -> None:
        self._client, self._size = client, 0
        self.commands: list[Queued] = []
        self.is_open = self.has_failed = False

    def add(self, name: str, arguments: list[bytes]) -> Reply:
        """Queue a command. Raises RedisError and MemoryExceeded."""
        if "no_multi" in self._client.commands[name].flags:
            raise RedisError("ERR Command not allowed inside a transaction")
        if not self.has_failed:
            size = COMMAND_BYTES + ARGUMENT_BYTES * len(arguments) + sum(map(len, arguments))
            self._client.holding.take(size)
            self._size += size
            self.commands.append((name, arguments))
        return _QUEUED

    def close(self) -> None:
        """Drop the queued commands, and leave the MULTI state."""
        self._client.holding.give(self._size)
        self.commands, self._size = [], 0
        self.is_open = self.has_failed = False


def steps_of(commands: list[Queued], table: Mapping[str, Command]) -> list[list[Queued]]:
    """Divide commands into steps. A step with several commands is committed as one transaction."""
    steps: list[list[Queued]] = []
    for joins, group in groupby(
        commands, lambda c: c[0] == PUBLISH or table[c[0]].is_transactional
    ):
        run = list(group)
        is_shared = joins and sum(name != PUBLISH for name, _ in run) > 1
        steps += [run] if is_shared else [[each] for each in run]
    return steps


async def _multi(client: Client, _: list[bytes]) -> Reply:
    if (batch := client.state(Batch)).is_open:
        raise RedisError("ERR MULTI calls can not be nested")
    batch.is_open, batch.has_failed = True, False
    return OK


async def _exec(client: Client, _: list[bytes]) -> Reply:
    if not (batch := client.state(Batch)).is_open:
        raise RedisError("ERR EXEC without MULTI")
    try:
        if batch.has_failed:
            raise RedisError("EXECABORT Transaction discarded because of previous errors.")
        await client.run_batch(batch.commands)
    finally:
        batch.close()
    return NO_REPLY


async def _discard(client: Client, _: list[bytes]) -> Reply:
    if not (batch := client.state(Batch)).is_open:
        raise RedisError("ERR DISCARD without MULTI")
    batch.close()
    return OK


COMMANDS: Final = {
    "multi": Command(_multi, 1),
    "exec": Command(_exec, 1),
    "discard": Command(_discard, 1),
}
