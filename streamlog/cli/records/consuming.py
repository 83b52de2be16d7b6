"""Prints the records that a consumer returns, and reads ranges of partitions."""

from __future__ import annotations

import asyncio
import select
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from streamlog.cli.output import note
from streamlog.cli.places import Bounds, bounds_of, offsets_at, pairs_of
from streamlog.model.places import Place, Range, TopicChoice, clipped, refuse_outside

if TYPE_CHECKING:
    from streamlog.cli.records.printer import Printer
    from streamlog.cli.target import Target
    from streamlog.client import Admin, Consumer, ConsumerRecord, PositionReset, TopicPartition
    from streamlog.client.consume.last_records import BoundedReading

POLL_MS: Final = 500
RECORDS_AT_ONCE: Final = 5_000
GROWTH_CHECK_S: Final = 3.0
"""How often an unbounded read checks for new partitions."""


class Consumption(ABC):
    """The loop that polls a consumer and prints its records. Subclasses decide when it ends."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._all_printed = True
        """Whether every record that the consumer returned has been written."""

    @abstractmethod
    async def _at_end(self) -> bool:
        """Return whether there is nothing more to print. Raises ClientError."""

    def _wanted(self, _pair: TopicPartition, records: list[ConsumerRecord]) -> list[ConsumerRecord]:
        """Return the records of a partition that should be printed."""
        return records

    async def print(self, printer: Printer, count: int | None) -> int:
        """Print records until the end or until `count` is reached, and return their number.

        Raises BrokenPipeError if the output is closed, or ClientError.
        """
        printed, out = 0, sys.stdout.buffer
        while (count is None or printed < count) and not await self._at_end():
            most = RECORDS_AT_ONCE if count is None else min(count - printed, RECORDS_AT_ONCE)
            polled = await self._consumer.getmany(max_records=most, timeout_ms=POLL_MS)
            if not polled and output_is_closed():
                raise BrokenPipeError
            self._all_printed = False
            for pair, handed_out in polled.items():
                records = self._wanted(pair, handed_out)
                out.write(b"".join(map(printer, records)))
                printed += len(records)
            out.flush()
            self._all_printed = True
        return printed


class RangeConsumption(Consumption):
    """Reads partitions from a start position to an optional end position.

    Invariant: no record at or after the end is printed, and reading stops when every partition has
    reached its end.
    """

    def __init__(
        self, consumer: Consumer, admin: Admin, target: Target, choices: Sequence[TopicChoice]
    ) -> None:
        """Read `choices`. An unbounded read of a whole topic includes partitions added later."""
        super().__init__(consumer)
        self._admin, self._target, self._choices = admin, target, choices
        self._reading: BoundedReading | None = None
        """The state of a read that has an end, or None for an unbounded read."""
        self._looked_s = asyncio.get_running_loop().time()
        """When the last check for new partitions happened."""

    async def begin(self, wanted: Range) -> None:
        """Assign the partitions and seek to the start of the range.

        Raises CommandFailed if a partition or offset does not exist, or ClientError.
        """
        bounds = await bounds_of(self._admin, await pairs_of(self._admin, self._choices))
        refuse_outside(wanted.start, bounds)
        starts = await self._offsets(wanted.start, bounds)
        if wanted.until is not None:
            from streamlog.client.consume.last_records import BoundedReading

            self._reading = BoundedReading(
                self._consumer, await self._offsets(wanted.until, bounds)
            )
        self._consumer.assign(list(starts))
        for pair, offset in starts.items():
            await self._consumer.seek(pair, offset)

    async def _offsets(self, place: Place, bounds: Bounds) -> dict[TopicPartition, int]:
        """Resolve a position in each partition, clamped to the partition's start and end."""
        from streamlog.client import TopicPartition

        found = await offsets_at(self._admin, self._target, place, bounds)
        return {TopicPartition(*pair): clipped(at, bounds[pair]) for pair, at in found.items()}

    def _wanted(self, pair: TopicPartition, records: list[ConsumerRecord]) -> list[ConsumerRecord]:
        return records if self._reading is None else self._reading.within(pair, records)

    async def _at_end(self) -> bool:
        if self._reading is not None:
            return await self._reading.is_read()
        now_s = asyncio.get_running_loop().time()
        if now_s - self._looked_s > GROWTH_CHECK_S:
            await self._take_new_partitions()
            self._looked_s = now_s
        return False

    async def _take_new_partitions(self) -> None:
        """Read partitions that were added, from their beginning. Raises ClientError."""
        from streamlog.client import ClientError

        try:
            # The consumer itself could take up to a minute to notice them.
            pairs = await pairs_of(self._admin, self._choices)
        except ClientError as error:
            if not error.retriable:
                raise
            return  # The next check tries again.
        if len(pairs) > len(self._consumer.assignment):
            self._consumer.assign(pairs, start="earliest")


def note_reset(reset: PositionReset) -> None:
    """Report that records were deleted before they could be printed."""
    note(
        f"{reset.topic}/{reset.partition} now begins at offset {reset.to_offset}; "
        f"the records from offset {reset.from_offset} up to there were deleted before "
        "they could be read"
    )


def output_is_closed() -> bool:
    """Return whether the reader of standard output has closed the pipe."""
    poll = select.poll()
    poll.register(sys.stdout.fileno(), 0)
    return any(event & select.POLLERR for _, event in poll.poll(0))
