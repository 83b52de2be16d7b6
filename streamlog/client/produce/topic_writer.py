"""The producer's hot path, which adds one record to its partition's open batch.

A record costs one formatting of bytes, an append and a few comparisons. It needs no future, task or
lock unless the caller wants its outcome. All other work happens per batch. The compiled codec takes
ordinary records that fit into an open batch's reserved memory. This module handles all other
records, and every error.
"""

from __future__ import annotations

from binascii import crc32
from collections.abc import Callable, Sequence
from datetime import datetime
from threading import get_ident
from typing import Final

from streamlog.client import compiled
from streamlog.client.arguments import check_functions, checked_partition_number
from streamlog.client.connections.cluster_metadata import CachedTopic
from streamlog.client.errors import ClientError, local_error
from streamlog.client.loop_guard import LoopGuard
from streamlog.client.produce.accumulator import BatchAccumulator
from streamlog.client.produce.marked_record import RecordWithIdOrExpiry
from streamlog.client.produce.partition_queue import DeliveryCallback, PartitionQueue
from streamlog.client.produce.record_encoder import (
    BATCH_CONTENT_BYTES_MAX,
    BYTES_LIKE,
    OFFSET_FIELDS,
    RECORDS_MAX,
    TIMESTAMP_MS_MAX,
    TIMESTAMP_MS_MIN,
    VARINTS,
    Headers,
    check_timestamp,
    encode_headers,
    encode_record,
    timestamp_field,
    wrong_type_error,
)
from streamlog.client.produce.record_forms import Sendable
from streamlog.model.batch import PREFIX_BYTES
from streamlog.model.errors import Reason
from streamlog.model.partitioning import default_partitioner
from streamlog.model.text import format_count

_SMALL_VALUE_BYTES_LIMIT: Final = RECORDS_MAX - 64
"""A value with fewer bytes than this is encoded on the fast path.

Every length in such a record can be looked up in the precomputed `VARINTS` table.
"""
_STICKY_CANDIDATES_MAX: Final = 4
"""How many of the following partitions are compared when keyless records move to a new one."""
STICKY_MS: Final = 100
"""Records without a key move to another partition after this time, or after a full batch. Records
that arrive together are stored together, and the load evens out over time.
"""

Partitioner = Callable[[bytes], int]
"""Returns a non-negative hash of a key. The partition is the hash modulo the partition count."""


class TopicWriter:
    """Sends records to one topic. Get one with `await producer.writer(topic)`."""

    def __init__(
        self,
        view: CachedTopic,
        accumulator: BatchAccumulator,
        make_queue: Callable[[CachedTopic, int], PartitionQueue],
        partitioner: Partitioner,
        first_partition: int,
        loop_guard: LoopGuard,
    ) -> None:
        self.topic = view.name
        self.topic_id = view.topic_id
        self._accumulator = accumulator
        self._loop_guard = loop_guard
        self._make_queue = make_queue
        self._partitioner: Partitioner = (
            crc32 if partitioner is default_partitioner else partitioner
        )
        self._queues: list[PartitionQueue] = []
        self._queues_for_keyed_records: tuple[PartitionQueue, ...] = ()
        """The `PartitionQueue` of each partition that a record's key can be hashed to."""
        self._sticky_queue: PartitionQueue
        self._sticky_partition = first_partition
        self._sticky_bytes = 0
        self._sticky_since_ms = 0.0
        self.closed_error: ClientError | None = None
        self.bind(view)

    def bind(self, view: CachedTopic) -> list[PartitionQueue]:
        """Update the writer's partitions and limits from newer metadata of its topic.

        If the topic was recreated, return the old topic's partition queues, and otherwise []. The caller
        must move their waiting batches to the new topic's queues.
        """
        abandoned_queues: list[PartitionQueue] = []
        if view.topic_id != self.topic_id:
            abandoned_queues = self._queues
            self._queues = []
            self.topic_id = view.topic_id
        while len(self._queues) < len(view.partitions):
            self._queues.append(self._make_queue(view, len(self._queues)))
        if not self._queues:
            message = f"topic {view.name} has no partitions yet"
            raise ClientError(message, reason=Reason.LEADER_NOT_AVAILABLE.name, retriable=True)
        for old_queue, new_queue in zip(abandoned_queues, self._queues, strict=False):
            old_queue.successor = new_queue
        self.retention_ms = view.retention_ms
        content_bytes_max = _content_bytes_max(view)
        for queue in self._queues:
            queue.content_bytes_max = content_bytes_max
        self._queues_for_keyed_records = tuple(self._queues[: view.routing_partitions])
        self._sticky_partition %= len(self._queues)
        self._sticky_queue = self._queues[self._sticky_partition]
        return abandoned_queues

    @property
    def queues(self) -> list[PartitionQueue]:
        """The `PartitionQueue` with the pending batches of each partition, in partition order."""
        return self._queues

    def send_nowait(
        self,
        value: bytes | None,
        key: bytes | None = None,
        *,
        timestamp_ms: int | datetime | None = None,
        headers: Headers | None = None,
        partition: int | None = None,
        on_delivery: DeliveryCallback | None = None,
    ) -> None:
        """Add a record to its partition's open batch.

        Args:
            value: The value. None is a tombstone.
            key: The key, which chooses the partition. Records without one are spread batch by
                batch.
            timestamp_ms: Unix milliseconds from -2^62 + 1 to 2^62 - 1, or a datetime with a time
                zone. The default is the current time, which may be up to `linger_ms` old while the
                event loop runs.
            headers: Up to 255 headers, as a dict or as (name, value) pairs. Each value is bytes or
                None.
            partition: The partition to use. By default the key chooses it.
            on_delivery: A function that is called once, with `(metadata, None)` if the record was
                stored or with `(None, error)` if it failed. Without it, `flush` or `close` reports
                a failure.

        Raises:
            BufferFull: The record was not accepted. Await `Producer.room`, and send it again.
            RecordRejected: The record is larger than any batch may be.
            ValueError: A header, the partition or the timestamp is out of range.
            TypeError: The key, the value, a header or the timestamp has the wrong type.
            ClientError: The producer is closed or has failed.
            WrongUse: The call came from a thread that does not own the producer.
        """
        if get_ident() != self._loop_guard.thread:
            raise self._loop_guard.wrong_thread_error()
        if partition is not None:
            queue = self.queue_of(partition)
        elif key is None:
            queue = self._sticky_queue
        else:
            try:
                key_hash = self._partitioner(key)
            except TypeError:
                if isinstance(key, BYTES_LIKE):
                    raise
                raise wrong_type_error(key, value) from None
            try:
                queue = self._queues_for_keyed_records[
                    key_hash % len(self._queues_for_keyed_records)
                ]
            except TypeError:
                message = f"the partitioner returned {key_hash!r}; it must return a whole number"
                raise TypeError(message) from None
        if compiled.codec is not None and on_delivery is None and queue.open_batch is not None:
            if queue.overdue and timestamp_ms is None:
                timestamp_ms = self._accumulator.clock.wall_ms()
            if compiled.codec.append_record(queue.open_batch, key, value, timestamp_ms, headers):
                return
        if timestamp_ms is not None and (
            type(timestamp_ms) is not int
            or not TIMESTAMP_MS_MIN <= timestamp_ms <= TIMESTAMP_MS_MAX
        ):
            timestamp_ms = check_timestamp(timestamp_ms)
        header_part = b"" if headers is None else encode_headers(headers)
        while True:
            batch = queue.open_batch
            if batch is None:
                if self.closed_error is not None:
                    raise self.closed_error
                self._loop_guard.check()
                batch = self._accumulator.open(queue, timestamp_ms)
            elif queue.overdue and timestamp_ms is None:
                timestamp_ms = self._accumulator.clock.wall_ms()
            record_index = batch.count
            if record_index == RECORDS_MAX:
                self._accumulator.seal(queue)
                continue
            offset_part = OFFSET_FIELDS[record_index]
            if header_part:
                offset_part = header_part + offset_part
            if timestamp_ms is None:
                timestamp_part = batch.default_timestamp_field
            elif timestamp_ms == batch.first_timestamp_ms:
                timestamp_part = b""
            else:
                timestamp_part = timestamp_field(timestamp_ms - batch.first_timestamp_ms)
            try:
                if (
                    key is None
                    and type(value) is bytes
                    and (value_size_bytes := len(value)) < _SMALL_VALUE_BYTES_LIMIT
                    and not header_part
                ):
                    encoded_value_length = VARINTS[value_size_bytes]
                    encoded_record = b"\x0a%b\x12%b%b%b%b" % (
                        VARINTS[
                            1
                            + len(encoded_value_length)
                            + value_size_bytes
                            + len(offset_part)
                            + len(timestamp_part)
                        ],
                        encoded_value_length,
                        value,
                        offset_part,
                        timestamp_part,
                    )
                else:
                    encoded_record = encode_record(key, value, timestamp_part, offset_part)
            except TypeError:
                raise wrong_type_error(key, value) from None
            size_bytes = len(batch.content) + len(encoded_record)
            if size_bytes > batch.reserved_bytes:
                if len(encoded_record) > BATCH_CONTENT_BYTES_MAX:
                    raise batch_too_large_error(1, len(encoded_record))
                if not self._accumulator.grow_batch(batch, size_bytes):
                    self._accumulator.seal(queue)
                    if key is None and partition is None:
                        queue = (
                            self._sticky_queue
                        )  # Records without a key may have a new partition now.
                    continue
            break
        record_timestamp_ms = batch.default_timestamp_ms if timestamp_ms is None else timestamp_ms
        if on_delivery is not None:
            if not callable(on_delivery):
                check_functions(on_delivery=on_delivery)
            if batch.deliveries is None:
                batch.deliveries = []
            batch.deliveries.append((record_index, record_timestamp_ms, on_delivery))
        batch.content += encoded_record
        batch.count = record_index + 1
        if record_timestamp_ms > batch.max_timestamp_ms:  # noqa: PLR1730  # max() is slower
            batch.max_timestamp_ms = record_timestamp_ms

    def send_with_id_or_expiry(self, record: RecordWithIdOrExpiry) -> None:
        """Add a record that has a deduplication id or an expiry time to a batch of its partition."""
        self._loop_guard.check()
        if self.closed_error is not None:
            raise self.closed_error
        if record.size_bytes > BATCH_CONTENT_BYTES_MAX:
            raise batch_too_large_error(1, record.size_bytes)
        if record.partition is not None:
            queue = self.queue_of(record.partition)
        elif record.key is not None:
            queue = self._queues_for_keyed_records[
                self._partitioner(record.key) % len(self._queues_for_keyed_records)
            ]
        elif record.record_id is not None:
            queue = self._queues_for_keyed_records[
                crc32(record.record_id) % len(self._queues_for_keyed_records)
            ]
        else:
            queue = self._sticky_queue
        record.add_to(queue, self._accumulator)

    def send_many_with_c_codec(self, records: Sequence[Sendable], start: int, stop: int) -> int:
        """Add `records[start:stop]` to their batches with the C codec, as far as it can handle them.

        Return the index of the first record that was not added. The caller sends it with `send_nowait`.
        """
        if compiled.codec is None or get_ident() != self._loop_guard.thread:
            return start
        # A custom partitioner must be called once per record, and may have side effects.
        keyed_record_queues = self._queues_for_keyed_records if self._partitioner is crc32 else ()
        now_ms = self._accumulator.clock.wall_ms()
        return compiled.codec.append_records(
            records, start, stop, self._sticky_queue, keyed_record_queues, crc32, now_ms
        )

    def _choose_sticky_partition(self) -> None:
        """Switch the partition for records without a key to the least busy of the next few partitions."""
        partition_count = len(self._queues)
        best_step = min(
            range(1, min(_STICKY_CANDIDATES_MAX, partition_count) + 1),
            key=lambda step: len(
                self._queues[(self._sticky_partition + step) % partition_count].waiting
            ),
        )
        self._sticky_partition = (self._sticky_partition + best_step) % partition_count
        self._sticky_queue = self._queues[self._sticky_partition]

    def on_batch_sealed(self, queue: PartitionQueue, size_bytes: int, now_ms: float) -> None:
        """Note a completed batch, and move records without a key to another partition if it is time.

        They move once their current partition has received half of `batch_bytes`, has been used for
        `STICKY_MS`, or has several batches waiting to be sent.
        """
        if queue is not self._sticky_queue:
            return
        self._sticky_bytes += size_bytes
        if (
            self._sticky_bytes >= self._accumulator.batch_bytes // 2
            or now_ms - self._sticky_since_ms >= STICKY_MS
            or len(queue.waiting) > 1
        ):
            self._choose_sticky_partition()
            self._sticky_bytes = 0
            self._sticky_since_ms = now_ms

    def queue_of(self, partition: int) -> PartitionQueue:
        """Return a partition's queue. Raises ValueError if there is no such partition."""
        if type(partition) is not int:
            partition = checked_partition_number(partition)
        if not 0 <= partition < len(self._queues):
            raise ValueError(
                f"topic {self.topic} has partitions 0 to {len(self._queues) - 1}, not {partition}"
            )
        return self._queues[partition]


def batch_too_large_error(count: int, size_bytes: int) -> ClientError:
    """Return the error for records that exceed the size of any batch."""
    return local_error(
        Reason.BATCH_TOO_LARGE,
        f"a batch of {format_count(count, 'record')} has {size_bytes} bytes before compression, but"
        f" the limit is {BATCH_CONTENT_BYTES_MAX} (uncompressed_bytes)",
    )


def _content_bytes_max(cached_topic: CachedTopic) -> int:
    """Return how many bytes of uncompressed records fit into one batch under the topic's size limit."""
    if not cached_topic.batch_bytes_max:
        return BATCH_CONTENT_BYTES_MAX
    return cached_topic.batch_bytes_max - PREFIX_BYTES
