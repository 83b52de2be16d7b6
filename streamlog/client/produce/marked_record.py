"""Adds records that have a deduplication id or an expiry time to a producer's batches.

This is a separate code path, so that it does not slow down ordinary records.

Invariant: either all records of a batch have ids, or none has. A batch with ids is sealed after its
first record, which keeps other records out, but it accepts more records with ids until it is sent.
"""

from __future__ import annotations

from datetime import datetime

from streamlog.client.arguments import check_functions, checked_expiry_ms, checked_partition_number
from streamlog.client.produce.accumulator import BatchAccumulator
from streamlog.client.produce.partition_queue import (
    DeliveryCallback,
    OutgoingRecordBatch,
    PartitionQueue,
)
from streamlog.client.produce.record_encoder import (
    BYTES_LIKE,
    OFFSET_FIELDS,
    RECORDS_MAX,
    Headers,
    check_timestamp,
    encode_headers,
    encode_record,
    timestamp_field,
    to_bytes,
    wrong_type_error,
)
from streamlog.model.batch import DEDUPLICATE, HAS_EXPIRY, ID_BYTES_MAX, IDS_PER_BATCH_MAX
from streamlog.v1.record_pb2 import Record


class RecordWithIdOrExpiry:
    """A validated copy of a record that has an id or an expiry.

    The arguments are those of `Producer.send_nowait`. Raises TypeError or ValueError.
    """

    def __init__(
        self,
        value: bytes | None,
        key: bytes | None,
        headers: Headers | None,
        timestamp_ms: int | datetime | None,
        partition: int | None,
        record_id: bytes | str | None,
        expires_at_ms: int | datetime | None,
        on_delivery: DeliveryCallback | None,
    ) -> None:
        if not callable(on_delivery):
            check_functions(on_delivery=on_delivery)
        if record_id is not None and timestamp_ms is not None:
            raise ValueError("a record with a record_id gets the append time; give no timestamp_ms")
        try:
            self.key = None if key is None else to_bytes(key)
            self._value = None if value is None else to_bytes(value)
        except TypeError:
            raise wrong_type_error(key, value) from None
        self.partition = None if partition is None else checked_partition_number(partition)
        self.record_id = None if record_id is None else _checked_record_id(record_id)
        self.on_delivery = on_delivery
        self._timestamp_ms = None if timestamp_ms is None else check_timestamp(timestamp_ms)
        self._headers = b"" if headers is None else encode_headers(headers)
        self._flags = DEDUPLICATE if self.record_id else 0
        id_and_expiry_record = Record(record_id=self.record_id)
        if expires_at_ms is not None:
            id_and_expiry_record.expires_at_ms = checked_expiry_ms("expires_at_ms", expires_at_ms)
            self._flags |= HAS_EXPIRY
        self._id_and_expiry_fields = id_and_expiry_record.SerializeToString()
        self.size_bytes = len(self._encode(0, 0))

    def add_to(self, queue: PartitionQueue, accumulator: BatchAccumulator) -> None:
        """Add the record after all earlier records of the partition. Raises BufferFull."""
        timestamp_ms = (
            accumulator.clock.wall_ms() if self._timestamp_ms is None else self._timestamp_ms
        )
        batch = queue.open_batch
        if self.record_id:
            accumulator.seal(queue)
            last_batch = queue.waiting[-1] if queue.waiting else None
            batch = (
                last_batch
                if last_batch and last_batch.has_record_ids and last_batch.payload is None
                else None
            )
        if batch is None or not self._try_append(batch, timestamp_ms, accumulator):
            accumulator.seal(queue)
            self._try_append(accumulator.open(queue, timestamp_ms), timestamp_ms, accumulator)
            if self.record_id:
                accumulator.seal(queue)

    def _try_append(
        self, batch: OutgoingRecordBatch, timestamp_ms: int, accumulator: BatchAccumulator
    ) -> bool:
        """Add this record to a batch and return True, or return False if the batch is full.

        An empty batch always accepts the record.
        """
        if batch.count == (IDS_PER_BATCH_MAX if self.record_id else RECORDS_MAX):
            return False
        encoded_record = self._encode(batch.count, timestamp_ms - batch.first_timestamp_ms)
        size_bytes = len(batch.content) + len(encoded_record)
        if size_bytes > batch.reserved_bytes and not accumulator.grow_batch(batch, size_bytes):
            return False
        if self.on_delivery is not None:
            batch.deliveries = batch.deliveries or []
            batch.deliveries.append((batch.count, timestamp_ms, self.on_delivery))
        batch.content += encoded_record
        batch.count += 1
        batch.flags |= self._flags
        batch.max_timestamp_ms = max(batch.max_timestamp_ms, timestamp_ms)
        return True

    def _encode(self, record_index: int, timestamp_delta_ms: int) -> bytes:
        trailing_fields = timestamp_field(timestamp_delta_ms) + self._id_and_expiry_fields
        return encode_record(
            self.key, self._value, trailing_fields, self._headers + OFFSET_FIELDS[record_index]
        )


def _checked_record_id(record_id: object) -> bytes:
    if not isinstance(record_id, str | BYTES_LIKE):
        raise TypeError(f"record_id is of type {type(record_id).__name__}; give bytes or a str")
    encoded_id = record_id.encode() if isinstance(record_id, str) else to_bytes(record_id)
    if not 1 <= len(encoded_id) <= ID_BYTES_MAX:
        raise ValueError(f"record_id has {len(encoded_id)} bytes; allowed are 1 to {ID_BYTES_MAX}")
    return encoded_id
