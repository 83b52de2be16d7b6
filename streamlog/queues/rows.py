"""Turns records into a queue's `MessageRange` values: single messages, and runs of similar ones."""

from __future__ import annotations

import zlib
from collections.abc import Container, Iterator, Sequence
from itertools import repeat
from typing import Final

from streamlog.model.partitioning import PartitionId
from streamlog.model.record_filter import passes_filter
from streamlog.model.settings.queue import PRIORITY_HEADER, PRIORITY_LEVELS_MAX
from streamlog.queues.core.dispatcher import QueueDispatcher
from streamlog.queues.core.state import MessageRange
from streamlog.queues.topic_access import DecodedBatch, ExistingRecords, TopicAccess
from streamlog.v1.queue_service_pb2 import RecordFilter
from streamlog.v1.record_pb2 import Record

RUN_SPAN_MS: Final = 1_000
"""How far the timestamps of a run may be from that of its first record."""
RUN_SIZE_MARGIN_BYTES: Final = 256
"""A run takes no record that exceeds twice its batch's average size by more than these bytes."""
STEP_MESSAGES: Final = 2_000


def try_make_run(
    partition_id: PartitionId, offset: int, batch: DecodedBatch, records: Sequence[Record]
) -> MessageRange | None:
    """Return one `MessageRange` for these consecutive records, or None if they cannot share one.

    They cannot if one has an expiry time, or if their sizes or timestamps differ too much.
    """
    largest_record_bytes = max(map(Record.ByteSize, records))
    times_ms = batch.timestamps_ms(records)
    if (
        largest_record_bytes
        > 2 * batch.header.uncompressed_bytes // len(batch.records) + RUN_SIZE_MARGIN_BYTES
        or max(times_ms) - min(times_ms) > RUN_SPAN_MS
        or any(map(Record.HasField, records, repeat("expires_at_ms")))
    ):
        return None
    return MessageRange(
        *partition_id, offset, largest_record_bytes, 0, 0, times_ms[0], 0, len(records)
    )


def append_or_merge_range(message_ranges: list[MessageRange], new_range: MessageRange) -> None:
    """Append a range of messages to `message_ranges`, or merge it into the last range if it continues that."""
    if (
        new_range.run
        and message_ranges
        and (last_range := message_ranges[-1]).run
        and last_range.offset + last_range.run == new_range.offset
    ):
        smaller_bytes, larger_bytes = sorted((last_range.size_bytes, new_range.size_bytes))
        is_close_in_time = abs(new_range.timestamp_ms - last_range.timestamp_ms) <= RUN_SPAN_MS
        if is_close_in_time and larger_bytes <= 2 * smaller_bytes + RUN_SIZE_MARGIN_BYTES:
            message_ranges[-1] = last_range._replace(
                size_bytes=larger_bytes, run=last_range.run + new_range.run
            )
            return
    message_ranges.append(new_range)


def message_from_record(
    partition_id: PartitionId, offset: int, timestamp_ms: int, record: Record, priority: int
) -> MessageRange:
    """Return the queue's description of one record, with its key's hash, priority and expiry.

    A collision of key hashes is harmless. It only makes two keys wait for each other.
    """
    return MessageRange(
        *partition_id,
        offset,
        record.ByteSize(),
        key_hash_of(record),
        priority,
        timestamp_ms,
        max(1, record.expires_at_ms) if record.HasField("expires_at_ms") else 0,
    )


def key_hash_of(record: Record) -> int:
    """Return the hash of the record's key, or 0 if it has no key."""
    return zlib.crc32(record.key) + 1 if record.HasField("key") else 0


def priority_of(record: Record) -> int:
    """Return the priority in the record's header, or 0 if it has none."""
    for header in record.headers:
        if header.name == PRIORITY_HEADER and (digits := header.value[:9]).isdigit():
            return min(int(digits), PRIORITY_LEVELS_MAX - 1)
    return 0


def enumerate_records(
    record_runs: Sequence[ExistingRecords],
) -> Iterator[tuple[int, tuple[Record, int]]]:
    """Yield each existing record of a message range with its timestamp, and its index in the range."""
    for first_index, records, timestamps_ms in record_runs:
        yield from enumerate(zip(records, timestamps_ms, strict=True), first_index)


def drop_messages_missing_records(
    queue: QueueDispatcher, topic_access: TopicAccess, ids: range
) -> int:
    """Drop the messages whose records were just found to be deleted, and return their number.

    The ids must lie within one of the queue's message ranges.
    """
    was_removed_by_cleaner = False
    if (range_id := queue.open_messages.row_of(ids.start)) is not None:
        message = queue.open_messages.messages[range_id]
        batch = topic_access.cached_batch(
            message.partition_id, message.offset + ids.start - range_id
        )
        was_removed_by_cleaner = (
            batch is not None and not batch.records
        )  # Retention leaves no holes.
    count = queue.drop_messages(ids)
    queue.uncommitted_counter_deltas.update(
        deleted=count, cleaned=count if was_removed_by_cleaner else 0
    )
    return count


def messages_of_keys(
    topic_access: TopicAccess,
    partition_id: PartitionId,
    offsets: range,
    key_hashes: Container[int],
    filters: Sequence[RecordFilter],
) -> tuple[int, list[MessageRange]]:
    """Scan a partition's cached records for the messages with these key hashes.

    Return the offset where the scan ended, and the messages found.
    """
    offset = offsets.start
    messages = list[MessageRange]()
    while offset < offsets.stop and (batch := topic_access.cached_batch(partition_id, offset)):
        base_offset = batch.header.base_offset
        for record_offset, record in enumerate(
            batch.records[offset - base_offset : offsets.stop - base_offset], offset
        ):
            if key_hash_of(record) in key_hashes and (
                not filters
                or any(passes_filter(record_filter, record) for record_filter in filters)
            ):
                timestamp_ms = batch.timestamp_ms(record)
                messages.append(
                    message_from_record(
                        partition_id, record_offset, timestamp_ms, record, priority_of(record)
                    )
                )
        offset = min(offsets.stop, batch.header.end_offset)
    return offset, messages


async def split_some_runs(queue: QueueDispatcher, topic_access: TopicAccess) -> None:
    """Split a batch of a queue's message ranges into single messages with keys and priorities.

    This reads their records again. Raises StreamlogError.
    """
    runs_by_id = {}
    remaining_count = STEP_MESSAGES
    for id_ in queue.open_messages.runs:
        runs_by_id[id_] = queue.open_messages.messages[id_]
        if (remaining_count := remaining_count - runs_by_id[id_].length) <= 0:
            break
    records_per_range = await topic_access.read_records(list(runs_by_id.values()))
    for (first_id, run), record_runs in zip(runs_by_id.items(), records_per_range, strict=True):
        records_by_index = dict(enumerate_records(record_runs))
        for index in range(run.length):
            id_ = first_id + index
            if (
                range_id := queue.open_messages.row_of(id_)
            ) is None or not queue.open_messages.messages[range_id].run:
                continue
            queue.open_messages.split_out_range(range_id, id_, 1)
            message = queue.open_messages.messages[id_]._replace(run=0)
            if index in records_by_index:
                record, timestamp_ms = records_by_index[index]
                message = message_from_record(
                    run.partition_id, message.offset, timestamp_ms, record, priority_of(record)
                )
            queue.open_messages.replace_with_message(id_, message)
