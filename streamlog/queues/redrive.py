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
from streamlog.model.dead_letter import (
    DLQ_HEADER_PREFIX,
    DeadLetterOrigin,
    parse_dead_letter_origin,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import RESOLVE_DEAD_LETTERS_MAX
from streamlog.queues.core.definition import check_range
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher
from streamlog.queues.core.state import MessageRange, ResolvedOffsets
from streamlog.queues.rows import message_from_record, priority_of
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1 import queue_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

RANGES_MAX: Final = 10_000
"""The most separate offset ranges in which one queue records its redriven or purged dead letters."""
LOADS_MAX: Final = 16
"""The most reads of the dead-letter topic for one call. Further dead letters wait for the next call."""


class DeadLetterResolver:
    """Redrives or purges the dead letters of one queue. The caller must commit before it responds."""

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        topic_access: TopicAccess,
        now: Callable[[], ClockReading],
    ) -> None:
        self._dispatcher = dispatcher
        self._topic_access = topic_access
        self._now = now

    def forget_invalid_offsets(self) -> None:
        """Forget which dead letters were redriven or purged, where their offsets are no longer valid.

        That happens when the dead-letter topic is deleted, or a forced recovery truncates it.
        """
        for partition_id in list(self._dispatcher.resolved):
            if self._topic_access.is_deleted(partition_id[0]):
                self._dispatcher.set_resolved_dead_letters(partition_id, ResolvedOffsets())
            self.on_forced_recovery(partition_id)

    def on_forced_recovery(self, partition_id: PartitionId) -> None:
        """Forget the redrives and purges at the offsets that a forced recovery has cut off and reuses."""
        queue = self._dispatcher
        cut_offsets = self._topic_access.recovery_cut_offsets.get(partition_id, ())
        if partition_id not in queue.resolved:
            return
        bounds, epoch = queue.resolved[partition_id]
        if epoch > len(cut_offsets):
            self._topic_access.evict(partition_id)
        elif epoch < len(cut_offsets):
            surviving_bounds = offset_ranges.below(bounds, cut_offsets[epoch])
            queue.set_resolved_dead_letters(
                partition_id, ResolvedOffsets(tuple(surviving_bounds), len(cut_offsets))
            )
            queue.uncommitted_counter_deltas["deleted"] += queue.truncate_partition(
                partition_id, cut_offsets[epoch]
            )

    async def describe(self) -> pb.ResolvedDeadLetters:
        """Return the offsets of the redriven or purged dead letters. Raises StreamlogError."""
        if not (topic_name := self._dispatcher.config.dead_letter_topic):
            return pb.ResolvedDeadLetters()
        if (topic := self._topic_access.view.topic(topic_name)) is None:
            raise StreamlogError(
                Reason.UNKNOWN_TOPIC, f"dead.letter.topic {topic_name!r} does not exist"
            )
        response = pb.ResolvedDeadLetters(topic=topic_name, topic_id=topic.topic_id)
        for partition_id in (
            (topic.topic_id, partition_index) for partition_index in range(len(topic.partitions))
        ):
            if partition_id in self._dispatcher.resolved:
                await self._topic_access.end_offset(partition_id)  # This detects a forced recovery.
            response.partitions.add(
                bounds=self._dispatcher.resolved.get(partition_id, ResolvedOffsets()).bounds
            )
        return response

    async def resolve(self, request: pb.ResolveDeadLettersRequest) -> pb.ResolveDeadLettersResponse:
        """Redrive or purge the requested dead letters, as many as the queue's limits allow.

        A request that is refused changes nothing.
        """
        queue = self._dispatcher
        partition_id = self._partition_of(request)
        start_offset, messages = await self._read_dead_letters(partition_id, request)
        bounds = list(queue.resolved.get(partition_id, ResolvedOffsets()).bounds)
        bound_count_limit = 2 * RANGES_MAX - sum(
            len(resolved_offsets.bounds)
            for other_partition_id, resolved_offsets in queue.resolved.items()
            if other_partition_id != partition_id
        )
        offset_ranges.add(bounds, 0, start_offset)
        response = pb.ResolveDeadLettersResponse()
        now = self._now()
        for dead_letter, message in zip(request.letters, messages, strict=False):
            first_offset = dead_letter.offset - dead_letter.others_before
            end_offset = dead_letter.offset + 1
            if message is not None and not offset_ranges.contains(bounds, dead_letter.offset):
                starts_new_range = first_offset and not offset_ranges.contains(
                    bounds, first_offset - 1
                )
                if starts_new_range and len(bounds) >= bound_count_limit:
                    refusal = self._too_many_ranges_error()
                    break
                if request.redrive:
                    if queue.open_messages.is_full(message):
                        refusal = self._queue_full_error()
                        break
                    queue.admit(message, now)
                    queue.uncommitted_counter_deltas["redriven"] += 1
                offset_ranges.add(bounds, first_offset, end_offset)
                response.resolved += 1
            response.taken += 1
        if not response.taken:
            raise refusal
        queue.set_resolved_dead_letters(
            partition_id,
            ResolvedOffsets(
                tuple(bounds), len(self._topic_access.recovery_cut_offsets.get(partition_id, ()))
            ),
        )
        return response

    def _partition_of(self, request: pb.ResolveDeadLettersRequest) -> PartitionId:
        check_range("the number of letters", len(request.letters), 1, RESOLVE_DEAD_LETTERS_MAX)
        topic = self._topic_access.view.topic(self._dispatcher.config.dead_letter_topic)
        if topic is None or (topic.name, topic.topic_id) != (request.topic, request.topic_id):
            raise _invalid_request_error(
                f"topic {request.topic[:255]!r} with id {request.topic_id} is not the"
                f" dead.letter.topic of queue {request.queue}; list its dead letters again"
            )
        check_range("partition", request.partition, 0, len(topic.partitions) - 1)
        return topic.topic_id, request.partition

    async def _read_dead_letters(
        self, partition_id: PartitionId, request: pb.ResolveDeadLettersRequest
    ) -> tuple[int, list[MessageRange | None]]:
        """Read the first dead letters that a request names, and describe each as a queue message.

        Return the partition's start offset and those messages, with None for each deleted dead letter.
        """
        end_offset = await self._topic_access.end_offset(partition_id)
        for letter in request.letters:
            check_range("offset", letter.offset, 0, end_offset - 1)
            check_range("others_before", letter.others_before, 0, letter.offset)
        messages: list[MessageRange | None] = []
        start_offset = load_count = 0
        for offset in (letter.offset for letter in request.letters):
            if not load_count or (
                offset >= start_offset and not self._topic_access.cached_batch(partition_id, offset)
            ):
                if (load_count := load_count + 1) > LOADS_MAX:
                    break
                start_offset, _ = await self._topic_access.load(partition_id, offset)
            messages.append(
                self._message_for_letter(partition_id, offset, request)
                if offset >= start_offset
                else None
            )
        return start_offset, messages

    def _message_for_letter(
        self, partition_id: PartitionId, offset: int, request: pb.ResolveDeadLettersRequest
    ) -> MessageRange | None:
        batch = self._topic_access.cached_batch(partition_id, offset)
        record_label = f"{partition_id[1]}/{offset} of {request.topic}"
        records = batch.records if batch else ()
        if batch and not records and not batch.header.control:
            return None  # The dead letter has become a hole.
        record = records[offset - batch.header.base_offset] if batch and records else Record()
        if batch is None or (origin := _dead_letter_origin(record, request.queue)) is None:
            raise _invalid_request_error(
                f"{record_label} is not a dead letter of queue {request.queue}"
            )
        # The queue's workers were checked only for permission to read the bound topics.
        if request.redrive and origin.topic not in self._dispatcher.topics:
            raise _invalid_request_error(
                f"{record_label} came from topic {origin.topic!r}, which queue {request.queue} does not"
                " read; bind that again, or purge its dead letters"
            )
        return message_from_record(
            partition_id, offset, origin.timestamp_ms, record, priority_of(record)
        )

    def _queue_full_error(self) -> StreamlogError:
        error_message = (
            f"queue {self._dispatcher.head.name} has no room (max.open is {self._dispatcher.config.max_open});"
            " let workers take messages, then redrive the rest"
        )
        return StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=200)

    def _too_many_ranges_error(self) -> StreamlogError:
        return _invalid_request_error(
            f"the resolved dead letters of queue {self._dispatcher.head.name} lie in {RANGES_MAX}"
            " separate ranges, which is the limit; redrive or purge the oldest without a filter"
        )


def original_record_of(
    queue: QueueDispatcher, topic: str, message: MessageRange, record: Record
) -> tuple[str, int, int, Record]:
    """Return the topic, partition, offset and record that a worker sees.

    For a redriven message, these are the values of the original record.
    """
    resolved_offsets = queue.resolved.get(message.partition_id)
    is_resolved = resolved_offsets is not None and offset_ranges.contains(
        resolved_offsets.bounds, message.offset
    )
    if not is_resolved or (origin := _dead_letter_origin(record, queue.head.name)) is None:
        return topic, message.partition, message.offset, record
    original_record = Record(
        key=record.key if record.HasField("key") else None,
        value=record.value if record.HasField("value") else None,
        headers=[
            header for header in record.headers if not header.name.startswith(DLQ_HEADER_PREFIX)
        ],
    )
    return origin.topic, origin.partition, origin.offset, original_record


def _dead_letter_origin(record: Record, queue: str) -> DeadLetterOrigin | None:
    return parse_dead_letter_origin(
        ((header.name, header.value) for header in record.headers), queue
    )


def _invalid_request_error(error_message: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, error_message)
