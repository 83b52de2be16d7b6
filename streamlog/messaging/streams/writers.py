"""Appends entries to streams, in batches that all connections of a node share.

As in `streamlog.messaging.outlets`, a stream has one batch under way, which is repeated until it gets
a definite answer. The leader answers a repetition with the offset and time of the stored batch, so
the ids are right after a failover too. All trims that a batch's entries ask for become one.

Invariant: the producer id is not that of the outlets, whose batches would otherwise fence these.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.cluster.cluster import Cluster
from streamlog.messaging.outlets import BATCH_BYTES, BATCH_RECORDS, Epochs
from streamlog.messaging.streams.entries import EntryId
from streamlog.messaging.streams.stream import Bounds, Stream, Trim
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.leader_service_pb2 import AppendRequest, AppendResponse
from streamlog.v1.record_pb2 import Record

Added = EntryId | StreamlogError


@dataclass(slots=True)
class Addition:
    """An entry that waits to be stored."""

    record: Record
    size_bytes: int
    trim: Trim | None
    create: Callable[[], Awaitable[object]] | None
    """Creates the stream again if it has been deleted meanwhile."""
    done: Callable[[Added], None]
    is_joined: bool = False
    """Whether it must be in the same batch as the entry before it."""

    def __len__(self) -> int:
        return self.size_bytes


class Writers:
    """Runs one task for each stream that has waiting entries. Callers bound their number."""

    def __init__(
        self, cluster: Cluster, access: TopicAccess, clock: Clock, tasks: TaskOwner
    ) -> None:
        self._access, self._clock, self._tasks = access, clock, tasks
        self._epochs = Epochs(cluster)
        self._waiting: dict[str, deque[Addition]] = {}

    def add(self, stream: Stream, addition: Addition) -> None:
        """Store an entry after all earlier ones of its stream, and then call its `done`."""
        if (waiting := self._waiting.get(stream.topic.name)) is None:
            waiting = self._waiting[stream.topic.name] = deque()
            self._tasks.start(self._write(stream, waiting), "add to a stream")
        waiting.append(addition)

    async def _write(self, stream: Stream, waiting: deque[Addition]) -> None:
        while waiting:
            if topic := self._access.view.topic(stream.topic.name):
                stream = Stream(topic, self._access)
            batch, size_bytes = list[Addition](), 0
            while waiting and (
                (len(batch) < BATCH_RECORDS and size_bytes < BATCH_BYTES) or waiting[0].is_joined
            ):
                batch.append(waiting.popleft())
                size_bytes += batch[-1].size_bytes
            try:
                results = await self._store(stream, batch)
            except StreamlogError as error:
                if error.reason is Reason.UNKNOWN_TOPIC:
                    waiting.extendleft(reversed(await _after_deletion(batch, error)))
                    continue
                results = [error] * len(batch)
            for addition, result in zip(batch, results, strict=True):
                addition.done(result)
        del self._waiting[stream.topic.name]

    async def _store(self, stream: Stream, batch: list[Addition]) -> list[Added]:
        producer_id, epoch = await self._epochs.next()
        request = partial(AppendRequest, producer_id=producer_id, epoch=epoch)
        stored = await self.append(stream, batch, lambda each: request(records={"records": each}))
        return await finish(stream, batch, stored)

    async def append(
        self,
        stream: Stream,
        batch: Sequence[Addition],
        request: Callable[[list[Record]], AppendRequest],
    ) -> AppendResponse:
        """Store one batch, however long that takes. Raises StreamlogError."""
        records, now_ms = [each.record for each in batch], self._clock.wall_ms()
        for record in records:
            record.timestamp_delta_ms = now_ms

        async def attempt() -> AppendResponse:
            stored = await self._access.send(stream.partition, request(records))
            if not stored.HasField("base_offset"):
                raise unavailable("the partition's leader is changing")
            return stored

        return await stream.retrying(attempt, None)


async def finish(stream: Stream, batch: Sequence[Addition], stored: AppendResponse) -> list[Added]:
    """Carry out the trims of a batch that counts, and return the result for each of its entries."""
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
    """Return the trims that may remove something, each with the end of the last entry that asks."""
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
