"""Reading as a member of a consumer group: what was printed is committed, and nothing else.

A batch is committed once it was written and flushed: by the consumer itself when the next one is
asked for, and at the end, also after Ctrl-C. Who can not write commits nothing of it; somebody else,
or the next one, prints it again.
"""

from __future__ import annotations

import asyncio
import sys
import time
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from streamlog.cli.output import echo, partitions_text
from streamlog.cli.records.consuming import Consumption
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.places import Range

if TYPE_CHECKING:
    from streamlog.cli.records.printer import Printer
    from streamlog.client import Consumer, TopicPartition
    from streamlog.client.consume.starting import Policy

NOTHING_ASSIGNED_S: Final = 10.0
"""A member that shall stop at the end, and is given nothing for so long, has nothing to read."""
COMMIT_TIMEOUT_S: Final = 5.0
"""At the end: how long the last commit may take."""


def first_position(wanted: Range) -> Policy:
    """Where partitions without a committed offset of the group are begun. Raises CommandFailed for
    places that are not for groups."""
    place, now_ms = wanted.start, time.time_ns() // 1_000_000
    if wanted.until is None:
        match place.kind:
            case "start":
                return "earliest"
            case "end":
                return "latest"
            case "time" if place.number <= now_ms:
                return timedelta(milliseconds=now_ms - place.number)
            case _:
                pass
    raise CommandFailed(
        "with --group, --from applies only to partitions without a committed offset, and "
        "must be start, end or a past time such as -1h; use 'streamlog group reset' to "
        "move a group",
        EXIT_USAGE,
    )


class GroupConsumption(Consumption):
    """One membership.

    Invariant: what is handed out and not printed is never committed.
    """

    def __init__(self, consumer: Consumer, *, exit_at_end: bool) -> None:
        super().__init__(consumer)
        self._exit_at_end = exit_at_end
        self._ends: dict[TopicPartition, int] = {}
        """Of the partitions that this member was given, as they were then."""
        self._idle_since_s: float | None = None

    async def print(self, printer: Printer, count: int | None) -> int:
        """Also commits what was printed."""
        try:
            return await super().print(printer, count)
        finally:
            if self._all_printed:
                await self._commit()

    async def _commit(self) -> None:
        """Commit what was printed last; without it that is printed again the next time."""
        from streamlog.client import ClientError

        try:
            async with asyncio.timeout(COMMIT_TIMEOUT_S):
                await self._consumer.commit()
        except (ClientError, TimeoutError) as error:
            why = f"not within {COMMIT_TIMEOUT_S:.0f} s" if not str(error) else str(error)
            echo(
                f"note: the last records were not committed, and will be printed again: {why}",
                err=True,
            )

    async def _at_end(self) -> bool:
        """With `exit_at_end`: whether this member has read what there was when it was given its
        partitions."""
        if not self._exit_at_end:
            return False
        member = self._consumer.membership
        now_s = asyncio.get_running_loop().time()
        if member.phase != "stable" or not member.assigned:
            if self._idle_since_s is None:
                self._idle_since_s = now_s
            return member.phase == "stable" and now_s - self._idle_since_s >= NOTHING_ASSIGNED_S
        self._idle_since_s = None
        new = [pair for pair in member.assigned if pair not in self._ends]
        if new:
            self._ends |= await self._consumer.end_offsets(new)
        for pair in member.assigned:
            if await self._position(pair) < self._ends[pair]:
                return False
        return True

    async def _position(self, pair: TopicPartition) -> int:
        """Where this member is; before everything in one that was taken away meanwhile."""
        try:
            return await self._consumer.position(pair)
        except ValueError:
            return -1


def tell_partitions(what: str, pairs: list[TopicPartition]) -> None:
    """Tell somebody at a terminal what this member does with partitions: nothing moves while the
    group settles."""
    if pairs and sys.stderr.isatty():
        echo(f"note: this member {what} {partitions_text(sorted(pairs))}", err=True)
