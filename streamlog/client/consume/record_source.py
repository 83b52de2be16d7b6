"""Decodes and deserializes fetched batches, and cuts them to the size that the caller wants.

Invariant: a partition's position is the offset after the last record that `take` returned, even
while the rest of a decoded batch waits here.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from operator import length_hint
from typing import TYPE_CHECKING, Any, Final, Protocol

from streamlog.client.consume.decoding import decode_records
from streamlog.client.consume.fetch_stream import PartitionFetch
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
    from streamlog.client.consume.schema_wait import SchemaWait

CORRUPT_RETRIES_MAX: Final = 3
"""How often a batch that fails its checksum is fetched again before that becomes an error."""

Deserializer = Callable[[bytes], Any]
"""Converts bytes to a key or value. It is not called for None."""


class Gate(Protocol):
    """Decides whether records may be returned, and tracks the partitions that they came from."""

    def is_open(self) -> bool:
        """Return whether records may be returned now."""
        ...

    def handed_out(self, pair: TopicPartition) -> None:
        """Note that records of this partition were returned, or are being iterated over."""
        ...

    def settled(self, pair: TopicPartition, in_hand_from: int) -> None:
        """Note that an iteration has ended, and that its last record had the offset `in_hand_from`."""
        ...


class RecordSource:
    """Takes batches from the fetcher and decodes them when the application asks for records."""

    gate: Gate | None = None
    """The gate of a consumer with a consumer group. It is set once, before anything is taken."""
    as_stored = False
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
        self._of_key, self._of_value = key_deserializer, value_deserializer
        self._deserializes = key_deserializer is not None or value_deserializer is not None
        self._schemas: SchemaWait | None = None
        of_key = getattr(key_deserializer, "_schema_deserializer", None)
        of_value = getattr(value_deserializer, "_schema_deserializer", None)
        if of_key or of_value:
            # This import is late because only the schema registry's deserializers need it.
            from streamlog.client.consume import schema_wait

            self._schemas = schema_wait.SchemaWait(of_key, of_value, fetcher.wake)
        self._rest: ConsumerBatch | None = None
        """The records of a decoded batch that were not taken yet. They are not deserialized."""
        self._iterating: tuple[ConsumerBatch, Iterator[ConsumerRecord]] | None = None
        """The batch that is being iterated over, before deserialization, and its iterator."""

    async def close(self) -> None:
        """Stop fetching schemas."""
        if self._schemas is not None:
            await self._schemas.close()

    def take(self, limit: int | None) -> ConsumerBatch | None:
        """Return the next batch of at most `limit` records, or None if none has arrived.

        Raises a partition's fetch error, RecordUndecodable or ClientDefect.
        """
        return self._take(limit)[1]

    def iterate(self) -> Iterator[ConsumerRecord] | None:
        """Return an iterator over the next batch, or None. Any other read ends it early."""
        raw, batch = self._take(None)
        if raw is None or batch is None:
            return None
        iterator = iter(batch.records)
        self._iterating = raw._replace(records=raw.records[: len(batch.records)]), iterator
        return iterator

    def one(self) -> ConsumerRecord | None:
        """Return the next record, or None if none has arrived."""
        record = self.one_more()
        if record is None:
            records = self.iterate()
            record = None if records is None else next(records)
        elif self.gate is not None:
            self.gate.handed_out(TopicPartition(record.topic, record.partition))
        return record

    def one_more(self) -> ConsumerRecord | None:
        """Return the next record of the current iteration, or None."""
        return None if self._iterating is None else next(self._iterating[1], None)

    def settle(self) -> None:
        """End the current iteration, and keep its remaining records for the next read.

        Call this before a position is read or moved.
        """
        if self._iterating is None:
            return
        (batch, iterator), self._iterating = self._iterating, None
        left = length_hint(iterator)
        if left:
            deque(iterator, maxlen=0)
            self._put_back(batch._replace(records=batch.records[-left:]))
        if self.gate is not None and left < len(batch.records):
            pair = TopicPartition(batch.topic, batch.partition)
            self.gate.settled(pair, batch.records[-left - 1].offset)

    # The state of the current iteration.

    def position_of(self, pair: TopicPartition) -> int | None:
        """Return the offset after the last record returned, or None if it is not being read."""
        state = self._fetcher.state_of(pair)
        if state is None:
            return None
        if self._iterating is not None:
            batch, iterator = self._iterating
            left = length_hint(iterator)
            if left and pair == (batch.topic, batch.partition):
                return batch.records[-left].offset
        return state.position

    def iterated_at(self, pair: TopicPartition) -> int | None:
        """Return the offset last taken in the current iteration, if it is over this partition."""
        if self._iterating is None:
            return None
        batch, iterator = self._iterating
        left = length_hint(iterator)
        if left == len(batch.records) or pair != (batch.topic, batch.partition):
            return None
        return batch.records[-left - 1].offset

    @property
    def left_to_iterate(self) -> int:
        """The number of records that remain in the current iteration."""
        return 0 if self._iterating is None else length_hint(self._iterating[1])

    def forget(self, pair: TopicPartition) -> None:
        """Drop the decoded records that are kept for this partition."""
        if self._rest is not None and pair == (self._rest.topic, self._rest.partition):
            self._rest = None

    def _take(self, limit: int | None) -> tuple[ConsumerBatch | None, ConsumerBatch | None]:
        """Return the next batch as it was stored, and as far as it could be deserialized."""
        self.settle()
        gate = self.gate
        if gate is not None and not gate.is_open():
            return None, None
        batch = self._next()
        if batch is None:
            return None, None
        if limit is not None and len(batch.records) > limit:
            batch = self._keep(batch, limit)
        if self._schemas is not None and not (batch := self._ready(batch, self._schemas)).records:
            return None, None
        made = batch if self.as_stored or not self._deserializes else self._deserialized(batch)
        if gate is not None:
            gate.handed_out(TopicPartition(batch.topic, batch.partition))
        return batch, made

    def _ready(self, batch: ConsumerBatch, schemas: SchemaWait) -> ConsumerBatch:
        """Return the first records whose schemas have arrived, and put the others back."""
        try:
            count = schemas.ready(batch.records)
        except BaseException:
            self._put_back(batch)
            raise
        return batch if count == len(batch.records) else self._keep(batch, count)

    def _next(self) -> ConsumerBatch | None:
        if self._rest is not None:
            batch, self._rest = self._rest, None
            state = self._fetcher.state_of(TopicPartition(batch.topic, batch.partition))
            # It may have been moved, paused or removed since.
            if state is not None and not state.paused and state.position == batch.records[0].offset:
                state.position = batch.records[-1].offset + 1
                return batch
        while (current := self._fetcher.current()) is not None:
            records = self._decode(*current)
            if records:
                state = current[0]
                return ConsumerBatch(state.topic, state.partition, records)
            self._fetcher.passed_gap = True
        return None

    def _keep(self, batch: ConsumerBatch, count: int) -> ConsumerBatch:
        """Return the first `count` records, and put the others back."""
        self._put_back(batch._replace(records=batch.records[count:]))
        return batch._replace(records=batch.records[:count])

    def _put_back(self, batch: ConsumerBatch) -> None:
        """Keep records for the next read, in front of those that are already kept."""
        pair = TopicPartition(batch.topic, batch.partition)
        if self._rest is not None:
            assert pair == (self._rest.topic, self._rest.partition)
            batch = batch._replace(records=batch.records + self._rest.records)
        self._rest = batch
        state = self._fetcher.state_of(pair)
        if state is not None:
            state.position = batch.records[0].offset

    def _decode(self, state: PartitionFetch, batch: RecordBatch) -> list[ConsumerRecord]:
        assert state.position is not None
        try:
            records = decode_records(batch, state.topic, state.position, self._decompressor)
        except DataCorrupt as error:
            state.corrupt_count += 1
            if error.retriable and state.corrupt_count <= CORRUPT_RETRIES_MAX:
                self._fetcher.move(state, state.position)
            else:
                self._fetcher.failed(state, error)
            return []
        state.corrupt_count = 0
        self._fetcher.taken()
        return records

    def deserialize(self, record: ConsumerRecord) -> ConsumerRecord:
        """Apply the deserializers to a record. Raises RecordUndecodable."""
        topic, partition, offset, timestamp_ms, key, value, headers = record
        part = "key"
        try:
            if key is not None and self._of_key is not None:
                key = self._of_key(key)
            part = "value"
            if value is not None and self._of_value is not None:
                value = self._of_value(value)
        except Exception as error:
            remedy = ""
            if isinstance(error, SchemaMismatch | SchemaUnknown):
                remedy = f"seek to {offset + 1} to skip it. {error}"
            elif isinstance(error, WrongUse):
                remedy = error.message  # The record is not at fault, so skipping it does not help.
            raise RecordUndecodable(topic, partition, offset, part, remedy) from error
        fields = (topic, partition, offset, timestamp_ms, key, value, headers)
        return tuple.__new__(ConsumerRecord, fields)

    def _deserialized(self, batch: ConsumerBatch) -> ConsumerBatch:
        """Deserialize the records up to the first that fails, and put the rest back."""
        records: list[ConsumerRecord] = []
        try:
            for record in batch.records:
                records.append(self.deserialize(record))  # noqa: PERF401 - keeps partial results
        except RecordUndecodable:
            if not self._keep(batch, len(records)).records:
                raise
        except BaseException:
            self._put_back(batch)
            raise
        return batch._replace(records=records)
