"""Decodes and deserializes fetched batches, and cuts them to the size that the caller wants.

Invariant: a partition's position is the offset after the last record that `take_batch` returned, even
while the rest of a decoded batch waits here.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from operator import length_hint
from typing import TYPE_CHECKING, Any, Final, Protocol

from streamlog.client.consume.decoding import decode_records
from streamlog.client.consume.fetch_stream import PartitionFetchState
from streamlog.client.consume.fetcher import Fetcher
from streamlog.client.errors import (
    DataCorrupt,
    RecordUndecodable,
    SchemaMismatch,
    SchemaUnknown,
    WrongUse,
)
from streamlog.client.records import (
    ConsumerBatch,
    ConsumerRecord,
    TopicPartition,
)
from streamlog.model.record_set import new_decompressor
from streamlog.v1.batch_pb2 import RecordBatch

if TYPE_CHECKING:
    from streamlog.client.consume.schema_wait import SchemaPrefetcher

CORRUPT_RETRIES_MAX: Final = 3
"""How many times a batch that fails its checksum is fetched again before an error is raised."""

Deserializer = Callable[[bytes], Any]
"""Converts bytes to a key or value. It is not called for None."""


class DeliveryGate(Protocol):
    """Lets a consumer group hold back a consumer's records, and see which ones the application got."""

    def is_open(self) -> bool:
        """Return whether the consumer may return records to the application now."""
        ...

    def on_records_returned(self, topic_partition: TopicPartition) -> None:
        """Note that the application has received records of this partition, or an iterator over them."""
        ...

    def on_iteration_ended(self, topic_partition: TopicPartition, in_hand_from: int) -> None:
        """Note that an iteration over a batch of this partition has ended.

        `in_hand_from` is the offset of the last record that the application took, which it may still be
        processing.
        """
        ...


class RecordSource:
    """Takes batches from the fetcher and decodes them when the application asks for records."""

    gate: DeliveryGate | None = None
    """The object through which a consumer group holds back records and sees which were returned.

    It is None without a consumer group. It is set once, before any record is read.
    """
    skips_deserialization = False
    """Whether keys and values are returned as bytes, for a caller that calls `deserialize` itself.
    """

    def __init__(
        self,
        fetcher: Fetcher,
        key_deserializer: Deserializer | None,
        value_deserializer: Deserializer | None,
    ) -> None:
        self._fetcher = fetcher
        self._decompressor = new_decompressor()
        self._key_deserializer = key_deserializer
        self._value_deserializer = value_deserializer
        self._has_deserializer = key_deserializer is not None or value_deserializer is not None
        self._schema_prefetcher: SchemaPrefetcher | None = None
        key_schema_deserializer = getattr(key_deserializer, "_schema_deserializer", None)
        value_schema_deserializer = getattr(value_deserializer, "_schema_deserializer", None)
        if key_schema_deserializer or value_schema_deserializer:
            # This import is late because only the schema registry's deserializers need it.
            from streamlog.client.consume import schema_wait

            self._schema_prefetcher = schema_wait.SchemaPrefetcher(
                key_schema_deserializer, value_schema_deserializer, fetcher.wake
            )
        self._leftover_batch: ConsumerBatch | None = None
        """The records of a decoded batch that were not taken yet. They are not deserialized."""
        self._batch_and_iterator: tuple[ConsumerBatch, Iterator[ConsumerRecord]] | None = None
        """The batch that is being iterated over, before deserialization, and its iterator."""

    async def close(self) -> None:
        """Stop fetching schemas."""
        if self._schema_prefetcher is not None:
            await self._schema_prefetcher.close()

    def take_batch(self, limit: int | None) -> ConsumerBatch | None:
        """Return the next batch of at most `limit` records, or None if none has arrived.

        Raises a partition's fetch error, RecordUndecodable or ClientDefect.
        """
        return self._take_raw_and_deserialized(limit)[1]

    def iterate(self) -> Iterator[ConsumerRecord] | None:
        """Return an iterator over the next batch's records, or None if no batch has arrived.

        The next read from this source ends the iterator. That read returns the records that the caller did
        not take from the iterator.
        """
        raw_batch, batch = self._take_raw_and_deserialized(None)
        if raw_batch is None or batch is None:
            return None
        iterator = iter(batch.records)
        self._batch_and_iterator = (
            raw_batch._replace(records=raw_batch.records[: len(batch.records)]),
            iterator,
        )
        return iterator

    def one(self) -> ConsumerRecord | None:
        """Return the next record, or None if none has arrived."""
        record = self.next_in_iteration()
        if record is None:
            records = self.iterate()
            record = None if records is None else next(records)
        elif self.gate is not None:
            self.gate.on_records_returned(TopicPartition(record.topic, record.partition))
        return record

    def next_in_iteration(self) -> ConsumerRecord | None:
        """Return the next record of the current iteration, or None."""
        return None if self._batch_and_iterator is None else next(self._batch_and_iterator[1], None)

    def end_iteration(self) -> None:
        """End the current iteration, and keep its remaining records for the next read.

        Call this before a position is read or moved.
        """
        if self._batch_and_iterator is None:
            return
        (batch, iterator), self._batch_and_iterator = self._batch_and_iterator, None
        remaining_count = length_hint(iterator)
        if remaining_count:
            deque(iterator, maxlen=0)
            self._keep_for_next_read(batch._replace(records=batch.records[-remaining_count:]))
        if self.gate is not None and remaining_count < len(batch.records):
            topic_partition = TopicPartition(batch.topic, batch.partition)
            self.gate.on_iteration_ended(
                topic_partition, batch.records[-remaining_count - 1].offset
            )

    # The state of the current iteration.

    def position_of(self, topic_partition: TopicPartition) -> int | None:
        """Return the offset of a partition's next record, or None if the partition is not fetched."""
        state = self._fetcher.state_of(topic_partition)
        if state is None:
            return None
        if self._batch_and_iterator is not None:
            batch, iterator = self._batch_and_iterator
            remaining_count = length_hint(iterator)
            if remaining_count and topic_partition == (batch.topic, batch.partition):
                return batch.records[-remaining_count].offset
        return state.position

    def last_iterated_offset(self, topic_partition: TopicPartition) -> int | None:
        """Return the offset of the last record that the application took from the current iterator.

        Return None if it has taken none, or if the iterator is over another partition.
        """
        if self._batch_and_iterator is None:
            return None
        batch, iterator = self._batch_and_iterator
        remaining_count = length_hint(iterator)
        if remaining_count == len(batch.records) or topic_partition != (
            batch.topic,
            batch.partition,
        ):
            return None
        return batch.records[-remaining_count - 1].offset

    @property
    def left_to_iterate(self) -> int:
        """The number of records that remain in the current iteration."""
        return 0 if self._batch_and_iterator is None else length_hint(self._batch_and_iterator[1])

    def drop_unreturned_records(self, topic_partition: TopicPartition) -> None:
        """Discard this partition's records that were decoded but not yet returned to the application."""
        if self._leftover_batch is not None and topic_partition == (
            self._leftover_batch.topic,
            self._leftover_batch.partition,
        ):
            self._leftover_batch = None

    def _take_raw_and_deserialized(
        self, max_records: int | None
    ) -> tuple[ConsumerBatch | None, ConsumerBatch | None]:
        """Return the next batch twice: with keys and values as bytes, and deserialized.

        The deserialized batch ends before the first record that fails. Both are None if nothing is ready.
        """
        self.end_iteration()
        delivery_gate = self.gate
        if delivery_gate is not None and not delivery_gate.is_open():
            return None, None
        batch = self._next_decoded_batch()
        if batch is None:
            return None, None
        if max_records is not None and len(batch.records) > max_records:
            batch = self._take_first_records(batch, max_records)
        if (
            self._schema_prefetcher is not None
            and not (
                batch := self._take_records_with_schemas(batch, self._schema_prefetcher)
            ).records
        ):
            return None, None
        deserialized_batch = (
            batch
            if self.skips_deserialization or not self._has_deserializer
            else self._deserialize_batch(batch)
        )
        if delivery_gate is not None:
            delivery_gate.on_records_returned(TopicPartition(batch.topic, batch.partition))
        return batch, deserialized_batch

    def _take_records_with_schemas(
        self, batch: ConsumerBatch, schema_prefetcher: SchemaPrefetcher
    ) -> ConsumerBatch:
        """Return a batch's leading records whose schemas are cached. Keep the rest for a later read."""
        try:
            ready_record_count = schema_prefetcher.ready(batch.records)
        except BaseException:
            self._keep_for_next_read(batch)
            raise
        return (
            batch
            if ready_record_count == len(batch.records)
            else self._take_first_records(batch, ready_record_count)
        )

    def _next_decoded_batch(self) -> ConsumerBatch | None:
        if self._leftover_batch is not None:
            batch = self._leftover_batch
            self._leftover_batch = None
            state = self._fetcher.state_of(TopicPartition(batch.topic, batch.partition))
            # It may have been moved, paused or removed since.
            if state is not None and not state.paused and state.position == batch.records[0].offset:
                state.position = batch.records[-1].offset + 1
                return batch
        while (state_and_batch := self._fetcher.peek_batch()) is not None:
            records = self._decode(*state_and_batch)
            if records:
                state = state_and_batch[0]
                return ConsumerBatch(state.topic, state.partition, records)
            self._fetcher.has_skipped_offsets = True
        return None

    def _take_first_records(self, batch: ConsumerBatch, count: int) -> ConsumerBatch:
        """Return the first `count` records of a batch, and keep the rest for the next read."""
        self._keep_for_next_read(batch._replace(records=batch.records[count:]))
        return batch._replace(records=batch.records[:count])

    def _keep_for_next_read(self, batch: ConsumerBatch) -> None:
        """Keep decoded records for the next read to return first, and rewind the position to them."""
        topic_partition = TopicPartition(batch.topic, batch.partition)
        if self._leftover_batch is not None:
            assert topic_partition == (self._leftover_batch.topic, self._leftover_batch.partition)
            batch = batch._replace(records=batch.records + self._leftover_batch.records)
        self._leftover_batch = batch
        state = self._fetcher.state_of(topic_partition)
        if state is not None:
            state.position = batch.records[0].offset

    def _decode(self, state: PartitionFetchState, batch: RecordBatch) -> list[ConsumerRecord]:
        assert state.position is not None
        try:
            records = decode_records(batch, state.topic, state.position, self._decompressor)
        except DataCorrupt as error:
            state.corrupt_count += 1
            if error.retriable and state.corrupt_count <= CORRUPT_RETRIES_MAX:
                self._fetcher.seek(state, state.position)
            else:
                self._fetcher.fail_partition(state, error)
            return []
        state.corrupt_count = 0
        self._fetcher.advance_past_batch()
        return records

    def deserialize(self, record: ConsumerRecord) -> ConsumerRecord:
        """Apply the deserializers to a record. Raises RecordUndecodable."""
        topic, partition, offset, timestamp_ms, key, value, headers = record
        field_name = "key"
        try:
            if key is not None and self._key_deserializer is not None:
                key = self._key_deserializer(key)
            field_name = "value"
            if value is not None and self._value_deserializer is not None:
                value = self._value_deserializer(value)
        except Exception as error:
            remedy = ""
            if isinstance(error, SchemaMismatch | SchemaUnknown):
                remedy = f"seek to {offset + 1} to skip it. {error}"
            elif isinstance(error, WrongUse):
                remedy = error.message  # The record is not at fault, so skipping it does not help.
            raise RecordUndecodable(topic, partition, offset, field_name, remedy) from error
        fields = (topic, partition, offset, timestamp_ms, key, value, headers)
        return tuple.__new__(ConsumerRecord, fields)

    def _deserialize_batch(self, batch: ConsumerBatch) -> ConsumerBatch:
        """Deserialize a batch's records up to the first failure. Keep the rest for the next read."""
        records: list[ConsumerRecord] = []
        try:
            for record in batch.records:
                records.append(self.deserialize(record))  # noqa: PERF401 - keeps partial results
        except RecordUndecodable:
            if not self._take_first_records(batch, len(records)).records:
                raise
        except BaseException:
            self._keep_for_next_read(batch)
            raise
        return batch._replace(records=records)
