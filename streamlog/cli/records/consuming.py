"""Printing what a consumer is handed, and reading partitions from where to where."""

from __future__ import annotations

import asyncio
import select
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import typer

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
"""How often somebody who waits for new records looks for new partitions."""
"""Partitions that an error names."""


class Consumption(ABC):
    """One reading of topics."""

    def __init__(self, consumer: Consumer) -> None:
        self._consumer = consumer
        self._all_printed = True
        """Nothing was handed out and not written."""

    @abstractmethod
    async def _at_end(self) -> bool:
        """Whether nothing more is to be printed. Raises ClientError."""

    def _wanted(self, _pair: TopicPartition, records: list[ConsumerRecord]) -> list[ConsumerRecord]:
        """Those of a partition's records that are to be printed."""
        return records

    async def print(self, printer: Printer, count: int | None) -> int:
        """Print until the end, or so many records; returns their number.

        Raises BrokenPipeError when nobody reads the output, ClientError.
        """
        printed, out = 0, sys.stdout.buffer
        while (count is None or printed < count) and not await self._at_end():
            most = RECORDS_AT_ONCE if count is None else min(count - printed, RECORDS_AT_ONCE)
            polled = await self._consumer.getmany(max_records=most, timeout_ms=POLL_MS)
            if not polled and nobody_reads():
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
    """Reads partitions of topics from a place to another one, or for ever.

    Invariant: with an end, no record at or behind it is printed, and reading stops when every
    partition has reached its own.
    """

    def __init__(
        self, consumer: Consumer, admin: Admin, target: Target, choices: Sequence[TopicChoice]
    ) -> None:
        """Of topics that are chosen whole, partitions that are added meanwhile are read, too."""
        super().__init__(consumer)
        self._admin, self._target, self._choices = admin, target, choices
        self._reading: BoundedReading | None = None
        """Of a reading that has an end."""
        self._looked_s = asyncio.get_running_loop().time()
        """When it looked for new partitions."""

    async def begin(self, wanted: Range) -> None:
        """Place the consumer.

        Raises CommandFailed (no such partition, no such offset), ClientError.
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
        """The place in each partition, or its start or end where it lies outside."""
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
            # The consumer itself would hear of them within a minute.
            pairs = await pairs_of(self._admin, self._choices)
        except ClientError as error:
            if not error.retriable:
                raise
            return  # the next time
        if len(pairs) > len(self._consumer.assignment):
            self._consumer.assign(pairs, start="earliest")


def tell_reset(reset: PositionReset) -> None:
    """Records were deleted before they could be printed."""
    typer.echo(
        f"note: {reset.topic}/{reset.partition} now begins at offset {reset.to_offset}; "
        f"the records from offset {reset.from_offset} up to there were deleted before "
        "they could be read",
        err=True,
    )


def nobody_reads() -> bool:
    """Whether the pipe that standard output goes to was closed at its other end."""
    poll = select.poll()
    poll.register(sys.stdout.fileno(), 0)
    return any(event & select.POLLERR for _, event in poll.poll(0))
