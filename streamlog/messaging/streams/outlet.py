"""Appends entries to a stream, and carries out the trims that they ask for.

The leader answers a repeated batch with the offset and time of the stored one, so the ids are right
after a failover too. All trims that a batch's entries ask for become one.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from replication.ports import Clock
from streamlog.messaging.outlets import Epochs, Outlet, Refusals, Sending
from streamlog.messaging.streams.entries import EntryId
from streamlog.messaging.streams.stream import Bounds, Stream, Trim
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.queues.v1.leader_service_pb2 import AppendRequest, AppendResponse
from streamlog.v1.record_pb2 import Record

Added = EntryId | StreamlogError


@dataclass(slots=True)
class Addition:
    """An entry that XADD has accepted, and that waits to be stored."""

    record: Record
    size_bytes: int
    trim: Trim | None
    create: Callable[[], Awaitable[object]] | None
    """A function that creates the stream again if it has been deleted meanwhile."""
    done: Callable[[Added], None]

    def __len__(self) -> int:
        return self.size_bytes


class StreamOutlet(Outlet[Addition]):
    """The writer for one Redis stream.

    It must not share its epochs with a `TopicOutlet`, whose batches would fence its own.
    """

    def __init__(self, stream: Stream, sending: Sending, epochs: Epochs, clock: Clock) -> None:
        super().__init__(sending)
        self._stream, self._epochs, self._clock = stream, epochs, clock

    def add(self, *additions: Addition) -> None:
        """Store entries in one batch after all earlier ones, and then call the `done` of each."""
        self.put(additions, lambda _: None)

    async def _store(self, records: list[Addition]) -> Refusals:
        while records:
            stream = self._stream = self._stream.latest()
            try:
                producer_id, epoch = await self._epochs.next()
                request = AppendRequest(producer_id=producer_id, epoch=epoch)
                request.records.records.extend(stamped(records, self._clock))
                results = await finish(stream, records, await stream.append(request))
            except StreamlogError as error:
                if error.reason is Reason.UNKNOWN_TOPIC:
                    records = await _after_deletion(records, error)
                    continue
                results = [error] * len(records)
            for addition, result in zip(records, results, strict=True):
                addition.done(result)
            break
        return {}


def stamped(batch: Sequence[Addition], clock: Clock) -> list[Record]:
    """Give the records of a batch the present time, and return them."""
    records, now_ms = [each.record for each in batch], clock.wall_ms()
    for record in records:
        record.timestamp_delta_ms = now_ms
    return records


async def finish(stream: Stream, batch: Sequence[Addition], stored: AppendResponse) -> list[Added]:
    """Apply the trims of a committed batch, and return the id or the error for each of its entries."""
    time_ms, base = stream.id_of(stored.base_offset, stored.timestamp_ms)
    ids = [EntryId(time_ms, base + index) for index in range(len(batch))]
    try:
        if trims := _due_trims(batch, stored):
            await retrying(partial(_trim, stream, trims), None)
    except StreamlogError as error:
        if error.reason is not Reason.UNKNOWN_TOPIC:
            why = f"the entry was added, but the stream was not trimmed: {error.message}"
            failure = StreamlogError(error.reason, why)
            return [failure if each.trim else at for each, at in zip(batch, ids, strict=True)]
    return list(ids)


async def _after_deletion(batch: list[Addition], error: StreamlogError) -> list[Addition]:
    """Create the stream again, at most once for each entry, and return the entries to repeat."""
    repeated = []
    for addition in batch:
        create, addition.create = addition.create, None
        if create is None:
            addition.done(error)
            continue
        try:
            await create()
            repeated.append(addition)
        except StreamlogError as refusal:
            addition.done(refusal)
    return repeated


def _due_trims(batch: Sequence[Addition], stored: AppendResponse) -> dict[Trim, int]:
    """Return the trims that may remove something, each with the end of the last entry that has it."""
    ends = {each.trim: end for end, each in enumerate(batch, stored.base_offset + 1) if each.trim}
    return {trim: end for trim, end in ends.items() if trim.may_remove(Bounds(stored.start, end))}


async def _trim(stream: Stream, trims: dict[Trim, int]) -> None:
    left = bounds = await stream.bounds()
    for trim, end in reversed(
        trims.items()
    ):  # The last one usually leaves the others nothing to do.
        if trim.may_remove(seen := left._replace(end=min(end, left.end))):
            left = left._replace(start=await stream.trim_point(trim, seen))
    if left.start > bounds.start:
        await stream.remove_below(left.start)
