"""Which partitions a consumer reads, and from where: the calls of Consumer about that.

Invariant: an iteration over records ends before a position is read or moved.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from streamlog.client.arguments import (
    Partitions,
    TimeMs,
    by_partition,
    milliseconds,
    offset_number,
    topic_name,
    topic_partition,
    topic_partitions,
)
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.offset_lookup import OffsetAtTime, Position
from streamlog.client.consume.fetcher import Fetcher
from streamlog.client.consume.placement import Placement
from streamlog.client.consume.record_source import RecordSource
from streamlog.client.consume.starting import Start
from streamlog.client.errors import closed
from streamlog.client.home import Home
from streamlog.client.records import TopicPartition

if TYPE_CHECKING:
    from streamlog.client.groups.consumer_group import ConsumerGroup


class PositionCalls:
    """Of a Consumer, which makes the parts."""

    _home: Home
    _metadata: ClusterMetadata
    _placement: Placement
    _fetcher: Fetcher
    _source: RecordSource
    _group: ConsumerGroup | None
    _closed: bool

    def assign(self, partitions: Iterable[tuple[str, int]], *, start: Start | None = None) -> None:
        """Read these partitions and no others; those that are read already go on as they are.

        Args:
            partitions: (topic, partition) pairs.
            start: "earliest", "latest", an offset, a timedelta (so long ago) or a datetime; None:
                where the group committed, else as the policy `no_position` says.

        Raises PositionUnknown when that is "error"; WrongUse when the consumer subscribes.
        """
        self._enter()
        pairs = topic_partitions(partitions)
        if self._group is not None:
            self._group.assigning()
        self._placement.assign(pairs, start)

    async def partitions_for(self, topic: str) -> list[int]:
        """Numbers of the partitions of `topic`. Raises TopicUnknown, ConnectionLost."""
        self._enter()
        return list(range(len((await self._metadata.topic(topic_name(topic))).partitions)))

    @property
    def assignment(self) -> list[TopicPartition]:
        """Partitions that are read."""
        return self._placement.assignment

    async def seek(self, partition: tuple[str, int], offset: int) -> None:
        """Go on from this `offset` of an assigned partition."""
        self._enter()
        self._seek(topic_partition(partition), offset_number(offset))

    async def seek_to_beginning(self, *partitions: Partitions) -> None:
        """Go on from the first offset; all assigned partitions when none is named."""
        await self._seek_all(partitions, "earliest")

    async def seek_to_end(self, *partitions: Partitions) -> None:
        """Go on from the committed end; all assigned partitions when none is named."""
        await self._seek_all(partitions, "latest")

    async def seek_to_time(self, times_ms: Mapping[tuple[str, int], TimeMs]) -> None:
        """Go on from the first offset with this timestamp or a later one.

        Args:
            times_ms: Unix milliseconds or a datetime with a time zone, by partition.
        """
        for time_ms, pairs in _by_time(by_partition("times_ms", times_ms)).items():
            await self._seek_all(pairs, time_ms)

    async def _seek_all(self, partitions: Sequence[Partitions], to: Position) -> None:
        self._enter()
        pairs = topic_partitions(partitions) or self._placement.assignment
        found = await self._placement.offsets(pairs, to)
        for pair in pairs:
            self._seek(pair, found[pair].offset)

    def _seek(self, pair: TopicPartition, offset: int) -> None:
        self._placement.seek(pair, offset)
        if self._group is not None:
            self._group.progress.moved(pair)

    async def position(self, partition: tuple[str, int]) -> int:
        """Offset after the last record that was handed out."""
        self._enter()
        pair = topic_partition(partition)
        if self._group is None or not self._group.is_member:
            await self._placement.place_allowed()
            if self._placement.fetcher.state_of(pair) is None:
                await self._placement.place()  # raises why not
        else:
            await self._group.placed(pair)
        position = self._placement.state_of(pair).position
        assert position is not None
        return position

    async def beginning_offsets(
        self, partitions: Iterable[tuple[str, int]]
    ) -> dict[TopicPartition, int]:
        """First offsets."""
        return await self._ends_of(partitions, "earliest")

    async def end_offsets(self, partitions: Iterable[tuple[str, int]]) -> dict[TopicPartition, int]:
        """Committed ends, exclusive."""
        return await self._ends_of(partitions, "latest")

    async def _ends_of(
        self, partitions: Iterable[tuple[str, int]], which: Position
    ) -> dict[TopicPartition, int]:
        self._enter()
        pairs = topic_partitions(partitions)
        found = await self._placement.offsets(pairs, which)
        return {pair: at.offset for pair, at in found.items()}

    async def offsets_for_times(
        self, times_ms: Mapping[tuple[str, int], TimeMs]
    ) -> dict[TopicPartition, OffsetAtTime]:
        """First offsets with these timestamps or later ones; `times_ms` as at `seek_to_time`."""
        self._enter()
        times = by_partition("times_ms", times_ms)
        found: dict[TopicPartition, OffsetAtTime] = {}
        for time_ms, pairs in _by_time(times).items():
            found |= await self._placement.offsets(pairs, time_ms)
        return {pair: found[pair] for pair in times}

    def pause(self, *partitions: Partitions) -> None:
        """Hand out nothing of these until `resume`."""
        self._enter()
        for pair in topic_partitions(partitions):
            self._placement.pause(pair)

    def resume(self, *partitions: Partitions) -> None:
        """Go on."""
        self._enter()
        for pair in topic_partitions(partitions):
            self._placement.resume(pair)

    def _enter(self) -> None:
        """Before anything is asked or changed."""
        self._check_usable()
        self._source.settle()

    def _check_usable(self) -> None:
        self._home.check()
        if self._closed:
            raise closed("consumer")


def _by_time(times: Mapping[TopicPartition, TimeMs]) -> dict[int, list[TopicPartition]]:
    """Partitions by Unix milliseconds: those of one time share their requests."""
    by_time: dict[int, list[TopicPartition]] = {}
    for pair, time in times.items():
        by_time.setdefault(milliseconds("time", time), []).append(pair)
    return by_time
