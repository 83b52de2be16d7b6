"""Resolves a queue's dead letters, which means that it redrives or purges them.

A redrive copies nothing, so other readers of the source topic do not see it. Instead, the queue
opens a message that points to the dead letter's own offset.

Invariant: the change that opens such a message also marks its offset as resolved, and a resolved
offset is never opened again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from streamlog.model import offset_ranges
from streamlog.model.dead_letter import PREFIX, Origin, origin_of
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import RESOLVE_LETTERS_MAX
from streamlog.queues.core.definition import check_range
from streamlog.queues.core.dispatcher import Dispatcher, Now
from streamlog.queues.core.state import Message, Resolved
from streamlog.queues.rows import message_of, priority_of
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1 import queue_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

RANGES_MAX: Final = 10_000
"""The most ranges of resolved offsets that one queue stores."""
LOADS_MAX: Final = 16
"""The most reads of the dead-letter topic for one call. Further dead letters wait for the next call."""


class Redrive:
    """Redrives or purges the dead letters of one queue. The caller must commit before it responds."""

    def __init__(
        self, dispatcher: Dispatcher, topic_access: TopicAccess, now: Callable[[], Now]
    ) -> None:
        self._queue, self._topic_access, self._now = dispatcher, topic_access, now

    def follow_topics(self) -> None:
        """Forget the resolved offsets that a topic's deletion or recovery has made invalid."""
        for at in list(self._queue.resolved):
            if self._topic_access.is_deleted(at[0]):
                self._queue.resolve(at, Resolved())
            self.follow_recovery(at)

    def follow_recovery(self, at: PartitionId) -> None:
        """Mark the offsets that a forced recovery reuses as unresolved."""
        queue, recoveries = self._queue, self._topic_access.recoveries.get(at, ())
        if at not in queue.resolved:
            return
        bounds, epoch = queue.resolved[at]
        if epoch > len(recoveries):
            self._topic_access.evict(at)
        elif epoch < len(recoveries):
            kept = offset_ranges.below(bounds, recoveries[epoch])
            queue.resolve(at, Resolved(tuple(kept), len(recoveries)))
            queue.counted["deleted"] += queue.rewind(at, recoveries[epoch])

    async def describe(self) -> pb.ResolvedDeadLetters:
        """Return the resolved offsets of the dead-letter topic. Raises StreamlogError."""
        if not (name := self._queue.config.dead_letter_topic):
            return pb.ResolvedDeadLetters()
        if (topic := self._topic_access.view.topic(name)) is None:
            raise StreamlogError(Reason.UNKNOWN_TOPIC, f"dead.letter.topic {name!r} does not exist")
        told = pb.ResolvedDeadLetters(topic=name, topic_id=topic.topic_id)
        for at in ((topic.topic_id, number) for number in range(len(topic.partitions))):
            if at in self._queue.resolved:
                await self._topic_access.end(at)  # This detects a forced recovery.
            told.partitions.add(bounds=self._queue.resolved.get(at, Resolved()).bounds)
        return told

    async def resolve(self, request: pb.ResolveDeadLettersRequest) -> pb.ResolveDeadLettersResponse:
        """Redrive or purge as many of the dead letters as fit. A refused request changes nothing."""
        queue, at = self._queue, self._partition_of(request)
        start, messages = await self._read(at, request)
        bounds = list(queue.resolved.get(at, Resolved()).bounds)
        room = 2 * RANGES_MAX - sum(len(r.bounds) for p, r in queue.resolved.items() if p != at)
        offset_ranges.add(bounds, 0, start)
        response, now = pb.ResolveDeadLettersResponse(), self._now()
        for letter, message in zip(request.letters, messages, strict=False):
            first, end = letter.offset - letter.others_before, letter.offset + 1
            if message is not None and not offset_ranges.has(bounds, letter.offset):
                is_apart = first and not offset_ranges.has(bounds, first - 1)
                if is_apart and len(bounds) >= room:
                    refusal = self._too_scattered()
                    break
                if request.redrive:
                    if queue.open.is_full(message):
                        refusal = self._full()
                        break
                    queue.admit(message, now)
                    queue.counted["redriven"] += 1
                offset_ranges.add(bounds, first, end)
                response.resolved += 1
            response.taken += 1
        if not response.taken:
            raise refusal
        queue.resolve(at, Resolved(tuple(bounds), len(self._topic_access.recoveries.get(at, ()))))
        return response

    def _partition_of(self, request: pb.ResolveDeadLettersRequest) -> PartitionId:
        check_range("the number of letters", len(request.letters), 1, RESOLVE_LETTERS_MAX)
        topic = self._topic_access.view.topic(self._queue.config.dead_letter_topic)
        if topic is None or (topic.name, topic.topic_id) != (request.topic, request.topic_id):
            raise _invalid(
                f"topic {request.topic[:255]!r} with id {request.topic_id} is not the"
                f" dead.letter.topic of queue {request.queue}; list its dead letters again"
            )
        check_range("partition", request.partition, 0, len(topic.partitions) - 1)
        return topic.topic_id, request.partition

    async def _read(
        self, at: PartitionId, request: pb.ResolveDeadLettersRequest
    ) -> tuple[int, list[Message | None]]:
        """Return the log's start and messages for the first letters, with None for deleted ones."""
        end = await self._topic_access.end(at)
        for letter in request.letters:
            check_range("offset", letter.offset, 0, end - 1)
            check_range("others_before", letter.others_before, 0, letter.offset)
        messages: list[Message | None] = []
        start = loads = 0
        for offset in (each.offset for each in request.letters):
            if not loads or (offset >= start and not self._topic_access.cached(at, offset)):
                if (loads := loads + 1) > LOADS_MAX:
                    break
                start, _ = await self._topic_access.load(at, offset)
            messages.append(self._message(at, offset, request) if offset >= start else None)
        return start, messages

    def _message(
        self, at: PartitionId, offset: int, request: pb.ResolveDeadLettersRequest
    ) -> Message | None:
        batch, place = self._topic_access.cached(at, offset), f"{at[1]}/{offset} of {request.topic}"
        records = batch.records if batch else ()
        if batch and not records and not batch.header.control:
            return None  # The dead letter has become a hole.
        record = records[offset - batch.header.base_offset] if batch and records else Record()
        if batch is None or (origin := _origin(record, request.queue)) is None:
            raise _invalid(f"{place} is not a dead letter of queue {request.queue}")
        # The queue's workers were checked only for permission to read the bound topics.
        if request.redrive and origin.topic not in self._queue.topics:
            raise _invalid(
                f"{place} came from topic {origin.topic!r}, which queue {request.queue} does not"
                " read; bind that again, or purge its dead letters"
            )
        return message_of(at, offset, origin.timestamp_ms, record, priority_of(record))

    def _full(self) -> StreamlogError:
        why = (
            f"queue {self._queue.head.name} has no room (max.open is {self._queue.config.max_open});"
            " let workers take messages, then redrive the rest"
        )
        return StreamlogError(Reason.OVERLOADED, why, retry_after_ms=200)

    def _too_scattered(self) -> StreamlogError:
        return _invalid(
            f"the resolved dead letters of queue {self._queue.head.name} lie in {RANGES_MAX}"
            " separate ranges, which is the limit; redrive or purge the oldest without a filter"
        )


def as_delivered(
    queue: Dispatcher, topic: str, message: Message, record: Record
) -> tuple[str, int, int, Record]:
    """Return the topic, partition, offset and record that a worker sees.

    For a redriven message, these are the values of the original record.
    """
    resolved = queue.resolved.get(message.partition_id)
    is_resolved = resolved is not None and offset_ranges.has(resolved.bounds, message.offset)
    if not is_resolved or (origin := _origin(record, queue.head.name)) is None:
        return topic, message.partition, message.offset, record
    original = Record(
        key=record.key if record.HasField("key") else None,
        value=record.value if record.HasField("value") else None,
        headers=[each for each in record.headers if not each.name.startswith(PREFIX)],
    )
    return origin.topic, origin.partition, origin.offset, original


def _origin(record: Record, queue: str) -> Origin | None:
    return origin_of(((each.name, each.value) for each in record.headers), queue)


def _invalid(why: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, why)
