"""Stores the progress of each partition's import, and how Kafka's offsets map to the destination's.

Checkpoints are JSON records in the topic `NAME.kafka-import`, in the partition with the same
number. A checkpoint's timestamp is the next Kafka offset to copy plus one, so the time index finds
the checkpoint of a Kafka offset.

A record without a value is a fence. An importer writes a fence first, and everything else with
conditional appends. Its predecessor therefore cannot write another checkpoint.
"""

from __future__ import annotations

import json
from binascii import crc32
from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from dataclasses import asdict, dataclass
from typing import Any, Final, Literal, TypeVar

from streamlog.client import Client, ConditionFailed, ConsumerRecord, TopicPartition
from streamlog.client.scan import OffsetRange, OffsetRangeScan
from streamlog.model.command_failure import CommandFailed

CHECKPOINT_TOPIC_SUFFIX: Final = ".kafka-import"
CHECKPOINT_TOPIC_SETTINGS: Final = {
    "retention.ms": "-1",
    "retention.bytes": "256MiB",
    "segment.bytes": "16MiB",
    "max.batch.bytes": "16MiB",
}
READ_AHEAD_BYTES: Final = 64 * 1024

T = TypeVar("T")

OffsetRuns = tuple[tuple[int, int], ...]
"""A set of offsets in the Kafka partition that is imported, as ascending (start, exclusive end) pairs."""


def consecutive_offset_ranges(offsets: Iterable[int]) -> OffsetRuns:
    """Group ascending offsets into half-open ranges of consecutive offsets."""
    offset_ranges: list[tuple[int, int]] = []
    for offset in offsets:
        offset_ranges.append(
            (
                offset_ranges.pop()[0]
                if offset_ranges and offset_ranges[-1][1] == offset
                else offset,
                offset + 1,
            )
        )
    return tuple(offset_ranges)


def count_offsets_from(offset_ranges: OffsetRuns, offset: int) -> int:
    """Return how many of the offsets in `offset_ranges` are at or after `offset`."""
    return sum(end - max(start, offset) for start, end in offset_ranges if end > offset)


@dataclass(frozen=True, slots=True)
class AppendIntent:
    """A batch that the importer is about to append, as recorded beforehand in a checkpoint.

    It has the batch's Kafka offsets and SHA-256, by which a restarted import recognizes a stored batch.
    """

    runs: OffsetRuns
    digest: str


@dataclass(frozen=True, slots=True)
class ImportCheckpoint:
    """The saved progress of the import of one partition."""

    source_identity: str
    topic_id: int
    """The id of the destination topic."""
    position: int
    """The source offset before which everything is copied."""
    end: int = 0
    """The end offset that the next append expects at the destination."""
    intents: tuple[AppendIntent, ...] = ()
    """The batches that the importer may have sent, but whose outcome it does not know.

    One of them may be stored at the destination offset `end`, now or later.
    """
    last_runs: OffsetRuns = ()
    """The source offsets of the batch that was copied last."""
    last_end: int = 0
    """The destination offset after the batch that was copied last."""
    maps_from: int = 0
    """The lowest Kafka offset that this checkpoint can translate to a destination offset.

    It is the Kafka offset after the second-to-last batch that was copied.
    """
    foreign_from: int | None = None
    """The first destination offset that another producer wrote."""
    version: Literal[1] = 1

    def to_json(self) -> bytes:
        """Serialize the checkpoint as JSON, for the value of a record in the checkpoint topic."""
        return json.dumps(asdict(self), separators=(",", ":"), ensure_ascii=False).encode()

    @classmethod
    def from_json(cls, value: bytes) -> ImportCheckpoint:
        """Parse a record's value. Raises ValueError if it is not a checkpoint of this version."""
        try:
            fields = json.loads(value)
            if fields["version"] != 1:
                raise ValueError("the checkpoint has another version")
            foreign_from = fields["foreign_from"]
            return cls(
                source_identity=_require_type(fields["source_identity"], str),
                topic_id=_require_type(fields["topic_id"], int),
                position=_require_type(fields["position"], int),
                end=_require_type(fields["end"], int),
                intents=tuple(
                    AppendIntent(
                        _parse_runs(intent_fields["runs"]),
                        _require_type(intent_fields["digest"], str),
                    )
                    for intent_fields in fields["intents"]
                ),
                last_runs=_parse_runs(fields["last_runs"]),
                last_end=_require_type(fields["last_end"], int),
                maps_from=_require_type(fields["maps_from"], int),
                foreign_from=None if foreign_from is None else _require_type(foreign_from, int),
            )
        except (KeyError, TypeError, RecursionError) as error:
            raise ValueError("the value is not a checkpoint") from error


def _require_type(value: Any, expected_type: type[T]) -> T:
    if type(value) is not expected_type:
        raise TypeError(f"{value!r} is not of type {expected_type.__name__}")
    return value


def _parse_runs(offset_ranges: Any) -> OffsetRuns:
    return tuple(
        (_require_type(start, int), _require_type(end, int)) for start, end in offset_ranges
    )


def checkpoint_topic(topic: str) -> str:
    """Return the name of the topic that stores the import checkpoints of `topic`.

    The name begins with the topic's name, so that one prefix ACL covers both topics.
    """
    if len(topic) > 228:
        topic = f"{topic[:228]}{crc32(topic.encode()):08x}"
    return topic + CHECKPOINT_TOPIC_SUFFIX


class ImportDestination:
    """The clients of the streamlog cluster that receives the import."""

    def __init__(self, client: Client, delivery_timeout_ms: float) -> None:
        self.client = client
        self.admin = client.admin()
        self.producer = client.producer(linger_ms=0, delivery_timeout_ms=delivery_timeout_ms)

    async def offset(self, partition: TopicPartition, position: str | int) -> int:
        """Return a destination partition's offset at a position, such as "latest" or a timestamp."""
        return (await self.admin.list_offsets([partition], position))[partition].offset

    async def read(
        self, topic_partition: TopicPartition, start: int, end: int
    ) -> AsyncGenerator[ConsumerRecord, None]:
        """Yield the records from `start` up to `end` that retention has not deleted."""
        async with self.client.consumer(
            below_start="earliest", prefetch_bytes=READ_AHEAD_BYTES, response_bytes=READ_AHEAD_BYTES
        ) as consumer:
            async for batch in OffsetRangeScan(
                consumer, [OffsetRange(topic_partition, start, end)]
            ).records():
                for record in batch.records:
                    yield record


class CheckpointLog:
    """Reads and writes the import checkpoints of one partition.

    The methods raise CommandFailed and ClientError.
    """

    def __init__(self, destination: ImportDestination, topic_partition: TopicPartition) -> None:
        self._destination = destination
        self._topic = topic_partition.topic
        self._checkpoint_partition = TopicPartition(
            checkpoint_topic(topic_partition.topic), topic_partition.partition
        )
        self._end = self._fence_checked_offset = 0

    async def last(self) -> ImportCheckpoint | None:
        """Return the newest checkpoint, or None."""
        end = await self._destination.offset(self._checkpoint_partition, "latest")
        while end > 0:
            start = max(0, end - 16)
            records = [
                record
                async for record in self._destination.read(self._checkpoint_partition, start, end)
                if record.value
            ]
            if records:
                return self._parse_checkpoint(records[-1])
            end = start
        return None

    async def find_at_source_offset(self, source_offset: int) -> ImportCheckpoint | None:
        """Return the oldest checkpoint whose import had reached this Kafka offset, or None."""
        checkpoint_offset = await self._destination.offset(
            self._checkpoint_partition, source_offset + 1
        )
        records = [
            record
            async for record in self._destination.read(
                self._checkpoint_partition, checkpoint_offset, checkpoint_offset + 1
            )
        ]
        return self._parse_checkpoint(records[0]) if records else None

    async def write_fence(self) -> None:
        """Append an empty record that stops any earlier importer from writing further checkpoints."""
        record_metadata = await self._destination.producer.append_batch(
            *self._checkpoint_partition, [(None, None, 0)]
        )
        self._end = record_metadata.offset + 1

    async def check_fence(self) -> None:
        """Raise CommandFailed if another importer has started since this one."""
        start = max(self._end, self._fence_checked_offset)
        end = await self._destination.offset(self._checkpoint_partition, "latest")
        async with aclosing(
            self._destination.read(self._checkpoint_partition, start, end)
        ) as records:
            if start < end and await anext(records, None) is not None:
                raise self._fenced_error()
        self._fence_checked_offset = end

    async def write(self, checkpoint: ImportCheckpoint) -> None:
        """Append a checkpoint. Raises CommandFailed if another importer has started."""
        record = (None, checkpoint.to_json(), checkpoint.position + 1)
        try:
            record_metadata = await self._destination.producer.append_batch(
                *self._checkpoint_partition, [record], expected_end_offset=self._end
            )
        except ConditionFailed:
            raise self._fenced_error() from None
        self._end = record_metadata.offset + 1

    def _fenced_error(self) -> CommandFailed:
        return CommandFailed(f"another import of {self._topic} has taken over; this one stops")

    def _parse_checkpoint(self, record: ConsumerRecord) -> ImportCheckpoint:
        try:
            return ImportCheckpoint.from_json(record.value or b"")
        except ValueError:
            raise CommandFailed(
                f"{record.topic}/{record.partition} has no checkpoint of this version at offset"
                f" {record.offset}; that topic is for the import of {self._topic} alone"
            ) from None
