"""Reads as a member of a consumer group, and commits exactly what was printed.

A batch is committed after it has been written and flushed. The consumer commits it on the next
poll, and the command commits the last batch when it ends, even after Ctrl-C. If a write fails, the
batch is not committed, so another member or the next run prints it again.
"""

from __future__ import annotations

import asyncio
import sys
import time
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from streamlog.cli.output import note, partitions_text
from streamlog.cli.records.consuming import Consumption
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.places import Range

if TYPE_CHECKING:
    from streamlog.cli.records.printer import Printer
    from streamlog.client import Consumer, TopicPartition
    from streamlog.client.consume.starting import Policy

NOTHING_ASSIGNED_S: Final = 10.0
"""With `--exit`, a member stops if it is assigned no partitions for this long."""
COMMIT_TIMEOUT_S: Final = 5.0
"""How long the final commit may take."""


def first_position(wanted: Range) -> Policy:
    """Return where to start in partitions that have no committed offset.

    Raises CommandFailed for a position that a consumer group cannot use.
    """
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
    """Reads and prints records as a member of a consumer group.

    Invariant: a record that was not printed is never committed.
    """

    def __init__(self, consumer: Consumer, *, exit_at_end: bool) -> None:
        super().__init__(consumer)
        self._exit_at_end = exit_at_end
        self._ends: dict[TopicPartition, int] = {}
        """The end offset of each partition at the time when it was assigned to this member."""
        self._idle_since_s: float | None = None

    async def print(self, printer: Printer, count: int | None) -> int:
        """Print records like the base class, and then commit them."""
        try:
            return await super().print(printer, count)
        finally:
            if self._all_printed:
                await self._commit()

    async def _commit(self) -> None:
        """Commit the last printed records, so that the next run does not print them again."""
        from streamlog.client import ClientError

        try:
            async with asyncio.timeout(COMMIT_TIMEOUT_S):
                await self._consumer.commit()
        except (ClientError, TimeoutError) as error:
            why = f"not within {COMMIT_TIMEOUT_S:.0f} s" if not str(error) else str(error)
            note(f"the last records were not committed, and will be printed again: {why}")

    async def _at_end(self) -> bool:
        """Return whether `exit_at_end` is set and each partition has reached its recorded end."""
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
        """Return the member's position, or -1 if the partition has been revoked."""
        try:
            return await self._consumer.position(pair)
        except ValueError:
            return -1


def note_assignment(what: str, pairs: list[TopicPartition]) -> None:
    """Report a change of assignment on a terminal, to explain the pause during a rebalance."""
    if pairs and sys.stderr.isatty():
        note(f"this member {what} {partitions_text(sorted(pairs))}")
