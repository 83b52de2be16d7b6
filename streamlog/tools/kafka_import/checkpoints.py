"""Stores how far the import of each partition has come, and how source offsets map to destination
offsets.

Checkpoints are JSON records in the topic `NAME.kafka-import`, in the partition with the same
number. A checkpoint's timestamp is its position plus one, so the time index finds the checkpoint of
a source offset.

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
from streamlog.client.scan import OffsetRange, Scan
from streamlog.model.command_failure import CommandFailed

SUFFIX: Final = ".kafka-import"
SETTINGS: Final = {
    "retention.ms": "-1",
    "retention.bytes": "256MiB",
    "segment.bytes": "16MiB",
    "max.batch.bytes": "16MiB",
}
READ_AHEAD_BYTES: Final = 64 * 1024

T = TypeVar("T")

Runs = tuple[tuple[int, int], ...]
"""Source offsets, as ascending half-open ranges."""


def runs_of(offsets: Iterable[int]) -> Runs:
    """Return ascending offsets as half-open ranges."""
    runs: list[tuple[int, int]] = []
    for offset in offsets:
        runs.append((runs.pop()[0] if runs and runs[-1][1] == offset else offset, offset + 1))
    return tuple(runs)


def count_from(runs: Runs, offset: int) -> int:
    """Return how many of the offsets in `runs` are at or after `offset`."""
    return sum(end - max(start, offset) for start, end in runs if end > offset)


@dataclass(frozen=True, slots=True)
class Intent:
    """A batch that is about to be appended, identified by its source offsets and its SHA-256."""

    runs: Runs
    digest: str


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The saved progress of the import of one partition."""

    source_identity: str
    topic_id: int
    """The id of the destination topic."""
    position: int
    """The source offset before which everything is copied."""
    end: int = 0
    """The end offset that the next append expects at the destination."""
    intents: tuple[Intent, ...] = ()
    """The batches that may have been sent. One of them may be stored at `end`, now or later."""
    last_runs: Runs = ()
    """The source offsets of the batch that was copied last."""
    last_end: int = 0
    """The destination offset after that batch."""
    maps_from: int = 0
    """The source offset after the preceding batch. This checkpoint maps offsets from there on."""
    foreign_from: int | None = None
    """The first destination offset that another producer wrote."""
    version: Literal[1] = 1

    def to_json(self) -> bytes:
        """Return the value of the checkpoint's record."""
        return json.dumps(asdict(self), separators=(",", ":"), ensure_ascii=False).encode()

    @classmethod
    def from_json(cls, value: bytes) -> Checkpoint:
        """Parse a record's value. Raises ValueError if it is not a checkpoint of this version."""
        try:
            fields = json.loads(value)
            if fields["version"] != 1:
                raise ValueError("the checkpoint has another version")
            foreign_from = fields["foreign_from"]
            return cls(
                source_identity=_typed(fields["source_identity"], str),
                topic_id=_typed(fields["topic_id"], int),
                position=_typed(fields["position"], int),
                end=_typed(fields["end"], int),
                intents=tuple(
                    Intent(_runs(each["runs"]), _typed(each["digest"], str))
                    for each in fields["intents"]
                ),
                last_runs=_runs(fields["last_runs"]),
                last_end=_typed(fields["last_end"], int),
                maps_from=_typed(fields["maps_from"], int),
                foreign_from=None if foreign_from is None else _typed(foreign_from, int),
            )
        except (KeyError, TypeError, RecursionError) as error:
            raise ValueError("the value is not a checkpoint") from error


def _typed(value: Any, kind: type[T]) -> T:
    if type(value) is not kind:
        raise TypeError(f"{value!r} is not of type {kind.__name__}")
    return value


def _runs(pairs: Any) -> Runs:
    return tuple((_typed(start, int), _typed(end, int)) for start, end in pairs)


def checkpoint_topic(topic: str) -> str:
    """Return the name of a topic's checkpoint topic. It begins alike, so a prefix ACL covers both."""
    if len(topic) > 228:
        topic = f"{topic[:228]}{crc32(topic.encode()):08x}"
    return topic + SUFFIX


class Destination:
    """The clients of the streamlog cluster that receives the import."""

    def __init__(self, client: Client, delivery_timeout_ms: float) -> None:
        self.client = client
        self.admin = client.admin()
        self.producer = client.producer(linger_ms=0, delivery_timeout_ms=delivery_timeout_ms)

    async def offset(self, pair: TopicPartition, position: str | int) -> int:
        """Look up one offset, as `Admin.list_offsets` does."""
        return (await self.admin.list_offsets([pair], position))[pair].offset

    async def read(
        self, pair: TopicPartition, start: int, end: int
    ) -> AsyncGenerator[ConsumerRecord, None]:
        """Yield the records from `start` up to `end` that retention has not deleted."""
        async with self.client.consumer(
            below_start="earliest", prefetch_bytes=READ_AHEAD_BYTES, response_bytes=READ_AHEAD_BYTES
        ) as consumer:
            async for batch in Scan(consumer, [OffsetRange(pair, start, end)]).records():
                for record in batch.records:
                    yield record


class CheckpointLog:
    """Reads and writes the checkpoints of one partition. Methods raise CommandFailed and
    ClientError.
    """

    def __init__(self, here: Destination, pair: TopicPartition) -> None:
        self._here, self._topic = here, pair.topic
        self._pair = TopicPartition(checkpoint_topic(pair.topic), pair.partition)
        self._end = self._checked = 0

    async def last(self) -> Checkpoint | None:
        """Return the newest checkpoint, or None."""
        end = await self._here.offset(self._pair, "latest")
        while end > 0:
            start = max(0, end - 16)
            found = [each async for each in self._here.read(self._pair, start, end) if each.value]
            if found:
                return self._parsed(found[-1])
            end = start
        return None

    async def reaching(self, position: int) -> Checkpoint | None:
        """Return the oldest checkpoint that is at or beyond a source offset."""
        at = await self._here.offset(self._pair, position + 1)
        found = [each async for each in self._here.read(self._pair, at, at + 1)]
        return self._parsed(found[0]) if found else None

    async def fence(self) -> None:
        """Append a fence, which makes this importer the only writer."""
        place = await self._here.producer.append_batch(*self._pair, [(None, None, 0)])
        self._end = place.offset + 1

    async def check_fence(self) -> None:
        """Raise CommandFailed if another importer has started since this one."""
        start, end = max(self._end, self._checked), await self._here.offset(self._pair, "latest")
        async with aclosing(self._here.read(self._pair, start, end)) as records:
            if start < end and await anext(records, None) is not None:
                raise self._fenced()
        self._checked = end

    async def write(self, checkpoint: Checkpoint) -> None:
        """Append a checkpoint. Raises CommandFailed if another importer has started."""
        record = (None, checkpoint.to_json(), checkpoint.position + 1)
        try:
            place = await self._here.producer.append_batch(
                *self._pair, [record], expected_end_offset=self._end
            )
        except ConditionFailed:
            raise self._fenced() from None
        self._end = place.offset + 1

    def _fenced(self) -> CommandFailed:
        return CommandFailed(f"another import of {self._topic} has taken over; this one stops")

    def _parsed(self, record: ConsumerRecord) -> Checkpoint:
        try:
            return Checkpoint.from_json(record.value or b"")
        except ValueError:
            raise CommandFailed(
                f"{record.topic}/{record.partition} has no checkpoint of this version at offset"
                f" {record.offset}; that topic is for the import of {self._topic} alone"
            ) from None
