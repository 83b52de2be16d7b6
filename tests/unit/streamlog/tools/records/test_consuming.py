"""What `consume` prints of a log, beside a list of the records that it should."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.cli.records.positions import parse_position_range
from streamlog.client import (
    ConsumerRecord,
    OffsetAtTime,
    PartitionDescription,
    TopicDescription,
    TopicPartition,
)
from streamlog.model.command_failure import CommandFailed
from streamlog.model.position_specs import PartitionSelection
from streamlog.tools.records.consuming import RangeConsumeRun

Logs = dict[TopicPartition, list[int]]
"""Offsets of the records of each partition; their times are ten times as much."""


class FakeCluster:
    """Consumer and administrator of logs in memory; each question brings a record more, as when
    somebody goes on writing."""

    _transaction_watch = AsyncMock()

    def __init__(self, logs: Logs, starts: Mapping[TopicPartition, int], batch: int) -> None:
        self.logs, self.starts, self.batch = logs, starts, batch
        self.positions: dict[TopicPartition, int] = {}
        self.paused: dict[TopicPartition, None] = {}

    def end(self, topic_partition: TopicPartition) -> int:
        return max(
            [self.starts[topic_partition], *[offset + 1 for offset in self.logs[topic_partition]]]
        )

    async def list_offsets(
        self, pairs: Iterable[tuple[str, int]], place: str | int
    ) -> Mapping[Any, OffsetAtTime]:
        found = {}
        for topic_partition in [TopicPartition(*topic_partition) for topic_partition in pairs]:
            at = self.starts[topic_partition] if place == "earliest" else self.end(topic_partition)
            if isinstance(place, int):
                at = min([o for o in self.logs[topic_partition] if o * 10 >= place] or [at])
            found[topic_partition] = OffsetAtTime(at, 0)
        return found

    def assign(self, pairs: Iterable[tuple[str, int]], *, start: str = "earliest") -> None:
        assert start == "earliest"
        kept = self.positions
        self.positions = {
            topic_partition: kept.get(topic_partition, self.starts[topic_partition])
            for topic_partition in [TopicPartition(*topic_partition) for topic_partition in pairs]
        }

    @property
    def assignment(self) -> list[TopicPartition]:
        return list(self.positions)

    def pause(self, topic_partition: TopicPartition) -> None:
        self.paused[topic_partition] = None

    def resume(self, *pairs: TopicPartition) -> None:
        for topic_partition in pairs:
            self.paused.pop(topic_partition, None)

    async def seek(self, topic_partition: TopicPartition, offset: int) -> None:
        self.positions[topic_partition] = offset

    async def position(self, topic_partition: TopicPartition) -> int:
        return self.positions[topic_partition]

    async def getmany(
        self, *, max_records: int, timeout_ms: float
    ) -> dict[TopicPartition, list[ConsumerRecord]]:
        polled: dict[TopicPartition, list[ConsumerRecord]] = {}
        left = min(max_records, self.batch)
        for topic_partition, offsets in self.logs.items():
            if topic_partition not in self.positions or topic_partition in self.paused:
                continue
            found = [offset for offset in offsets if offset >= self.positions[topic_partition]]
            if found and left:
                found = found[:left]
                left -= len(found)
                self.positions[topic_partition] = found[-1] + 1
                polled[topic_partition] = [
                    ConsumerRecord(
                        topic_partition.topic, topic_partition.partition, o, o * 10, None, b"", ()
                    )
                    for o in found
                ]
            elif not found:
                self.positions[topic_partition] = self.end(
                    topic_partition
                )  # what is left are control batches
        for topic_partition in self.logs:
            self.logs[topic_partition].append(self.end(topic_partition))
        return polled

    async def describe_topic(self, topic: str) -> TopicDescription:
        pairs = [topic_partition for topic_partition in self.logs if topic_partition.topic == topic]
        return TopicDescription(
            topic, 1, tuple(PartitionDescription(p.partition, 1, 1, (1,), 1) for p in pairs)
        )


async def consume(
    cluster: FakeCluster,
    place: str,
    count: int | None = None,
    partitions: tuple[int, ...] | None = None,
) -> list[tuple[int, int]]:
    """Partitions and offsets, as they were printed."""
    fake: Any = cluster
    written: list[ConsumerRecord] = []
    sink: Any = SimpleNamespace(
        prepare=partial(asyncio.sleep, 0), write=written.extend, flush=int, is_closed=bool
    )
    reading = RangeConsumeRun(fake, fake, [PartitionSelection("t", partitions)])
    counter: Any = nullcontext(fake)
    await reading.assign_range(parse_position_range("--from", place), lambda: counter)
    assert await reading.copy_to(sink, count) == len(written)
    return [(record.partition, record.offset) for record in written]


offsets = st.lists(st.integers(3, 40), unique=True, max_size=20).map(sorted)
edges = st.integers(0, 45)


@pytest.mark.long
@given(
    logs=st.lists(offsets, min_size=1, max_size=3),
    start=st.one_of(
        st.sampled_from(["start", "end"]),
        edges.map(str),
        st.integers(1, 30).map(lambda n: f"-{n}"),
        edges.map(lambda n: f"@{n * 10}"),
    ),
    until=st.one_of(st.just("end"), edges.map(lambda n: f"@{n * 10}")),
    batch=st.integers(1, 7),
)
async def test_ranges(logs: list[list[int]], start: str, until: str, batch: int) -> None:
    """Every record of the range is printed once, in order, and none behind its end, although
    more are written meanwhile."""
    pairs = {TopicPartition("t", n): log for n, log in enumerate(logs)}
    starts = {topic_partition: min(log, default=3) for topic_partition, log in pairs.items()}
    cluster = FakeCluster(
        {topic_partition: list(log) for topic_partition, log in pairs.items()}, starts, batch
    )
    expected = []
    for topic_partition, log in pairs.items():
        low, high = starts[topic_partition], cluster.end(topic_partition)
        first = {
            "start": low,
            "end": high,
        }.get(start)
        if first is None and start.startswith("@"):
            first = int(start[1:]) // 10
        elif first is None and start.startswith("-"):
            first = log[-int(start[1:])] if int(start[1:]) <= len(log) else low
        elif first is None:
            first = int(start)
        last = high if until == "end" else int(until[1:]) // 10
        expected += [(topic_partition.partition, o) for o in log if first <= o < min(last, high)]
    refused = ""
    try:
        printed = await consume(cluster, f"{start}:{until}")
    except CommandFailed as failure:
        refused = failure.message
    if refused:
        assert "ends before it begins" in refused or "is out of range" in refused
        return
    for partition in range(len(logs)):
        ours = [o for p, o in printed if p == partition]
        assert ours == sorted(ours)
    assert sorted(printed) == expected


@given(batch=st.integers(1, 7), count=st.integers(1, 50))
async def test_so_many(batch: int, count: int) -> None:
    """Exactly as many as were asked for, of those that come."""
    log = {TopicPartition("t", 0): [1, 2, 3]}
    cluster = FakeCluster(log, {TopicPartition("t", 0): 0}, batch)
    printed = await consume(cluster, "start", count)
    assert printed == [(0, offset) for offset in range(1, count + 1)]


async def test_the_last_records_are_counted() -> None:
    """However many offsets before the end hold none: of each partition as many as there are."""
    first, second = TopicPartition("t", 0), TopicPartition("t", 1)
    logs = {first: [1, 2, 3, 9_000, 9_001], second: [7]}
    printed = await consume(FakeCluster(logs, {first: 0, second: 7}, 2), "-4:end")
    assert sorted(printed) == [(0, 2), (0, 3), (0, 9_000), (0, 9_001), (1, 7)]


async def test_some_partitions() -> None:
    """No others are read, and one that does not exist is refused."""
    logs = {TopicPartition("t", n): [n] for n in range(3)}
    starts = dict.fromkeys(logs, 0)
    cluster = FakeCluster(logs, starts, 10)
    assert await consume(cluster, "start:end", partitions=(2, 0)) == [(0, 0), (2, 2)]
    with pytest.raises(CommandFailed, match="t has partitions 0 to 2, not 3"):
        await consume(FakeCluster(logs, starts, 10), "start", partitions=(0, 3))


async def test_partitions_that_are_added(monkeypatch: pytest.MonkeyPatch) -> None:
    """Are read from their start by whoever follows all of them."""
    monkeypatch.setattr("streamlog.tools.records.consuming.PARTITION_CHECK_INTERVAL_S", -1.0)
    first, second = TopicPartition("t", 0), TopicPartition("t", 1)

    class Growing(FakeCluster):
        async def getmany(self, **arguments: Any) -> dict[TopicPartition, list[ConsumerRecord]]:
            if second not in self.logs:
                self.logs[second] = [0, 1]
            return await super().getmany(**arguments)

    starts = {first: 0, second: 0}
    printed = await consume(Growing({first: [5]}, starts, 10), "end", 6)
    assert (1, 0) in printed
    assert (0, 5) not in printed
    alone = await consume(Growing({first: [5]}, starts, 10), "end", 6, partitions=(0,))
    assert {partition for partition, _ in alone} == {0}
