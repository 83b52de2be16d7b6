"""The methods of `Consumer` that choose partitions and positions.

Invariant: an iteration over records ends before a position is read or moved.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING

from streamlog.client.arguments import (
    Partitions,
    TimeMs,
    checked_offset,
    checked_partition_mapping,
    checked_time_ms,
    checked_topic_partition,
    topic_name,
    topic_partitions,
)
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.offset_lookup import OffsetAtTime, OffsetTarget
from streamlog.client.consume.fetcher import Fetcher
from streamlog.client.consume.placement import StartOffsetResolver
from streamlog.client.consume.record_source import RecordSource
from streamlog.client.consume.starting import StartPosition
from streamlog.client.errors import closed_error
from streamlog.client.loop_guard import LoopGuard
from streamlog.client.records import TopicPartition

if TYPE_CHECKING:
    from streamlog.client.groups.consumer_group import ConsumerGroup


class ConsumerPositionMethods:
    """The base class of `Consumer` for assignment and seeking. `Consumer` sets its attributes."""

    _loop_guard: LoopGuard
    _metadata: ClusterMetadata
    _start_resolver: StartOffsetResolver
    _fetcher: Fetcher
    _source: RecordSource
    _group: ConsumerGroup | None
    _closed: bool

    def assign(
        self, partitions: Iterable[tuple[str, int]], *, start: StartPosition | None = None
    ) -> None:
        """Replace the set of partitions that this consumer reads.

        Partitions that were already assigned keep their positions.

        Args:
            partitions: The partitions, as (topic, number) pairs.
            start: Where to start the new partitions. Give "earliest", "latest", an offset, a
                datetime with a time zone, or a timedelta that means this long ago. By default they
                start at the consumer group's committed offset, or else where `no_position` says.

        Raises:
            PositionUnknown: There is no start position, and `no_position` is "error".
            WrongUse: The consumer subscribes to topics, so its consumer group assigns partitions.

        Example:
            ```python
            numbers = await consumer.partitions_for("orders")
            consumer.assign([("orders", number) for number in numbers], start="earliest")
            ```
        """
        self._check_and_end_iteration()
        checked_partitions = topic_partitions(partitions)
        if self._group is not None:
            self._group.before_manual_assign()
        self._start_resolver.assign(checked_partitions, start)

    async def partitions_for(self, topic: str) -> list[int]:
        """Return the partition numbers of a topic.

        Args:
            topic: The name of the topic.

        Returns:
            The numbers in ascending order, starting with 0.

        Raises:
            TopicUnknown: The topic does not exist.
            ConnectionLost: No node answered.
        """
        self._check_and_end_iteration()
        return list(range(len((await self._metadata.topic(topic_name(topic))).partitions)))

    @property
    def assignment(self) -> list[TopicPartition]:
        """The partitions that are currently assigned to this consumer."""
        return self._start_resolver.assignment

    async def seek(self, partition: tuple[str, int], offset: int) -> None:
        """Move the position of an assigned partition.

        Args:
            partition: The partition, as a (topic, number) pair.
            offset: The offset of the next record to read.

        Raises:
            ValueError: The partition is not assigned, or the offset is negative.
        """
        self._check_and_end_iteration()
        self._seek(checked_topic_partition(partition), checked_offset(offset))

    async def seek_to_beginning(self, *partitions: Partitions) -> None:
        """Move assigned partitions to their oldest record.

        Args:
            *partitions: (topic, number) pairs, or one collection of pairs. The default is all
                assigned partitions.
        """
        await self._seek_all(partitions, "earliest")

    async def seek_to_end(self, *partitions: Partitions) -> None:
        """Move assigned partitions to their end, so that only new records are read.

        Args:
            *partitions: (topic, number) pairs, or one collection of pairs. The default is all
                assigned partitions.
        """
        await self._seek_all(partitions, "latest")

    async def seek_to_time(self, times_ms: Mapping[tuple[str, int], TimeMs]) -> None:
        """Move assigned partitions to their first record at or after a time.

        A partition without such a record moves to its end.

        Args:
            times_ms: The time for each (topic, number) pair, as Unix milliseconds or a datetime
                with a time zone.
        """
        for time_ms, partitions in _group_by_time(
            checked_partition_mapping("times_ms", times_ms)
        ).items():
            await self._seek_all(partitions, time_ms)

    async def _seek_all(
        self, partitions: Sequence[Partitions], offset_target: OffsetTarget
    ) -> None:
        self._check_and_end_iteration()
        checked_partitions = topic_partitions(partitions) or self._start_resolver.assignment
        lookup_results = await self._start_resolver.offsets(checked_partitions, offset_target)
        for topic_partition in checked_partitions:
            self._seek(topic_partition, lookup_results[topic_partition].offset)

    def _seek(self, topic_partition: TopicPartition, offset: int) -> None:
        self._start_resolver.seek(topic_partition, offset)
        if self._group is not None:
            self._group.progress.on_seek(topic_partition)

    async def position(self, partition: tuple[str, int]) -> int:
        """Return the position of an assigned partition.

        Args:
            partition: The partition, as a (topic, number) pair.

        Returns:
            The offset from which reading continues, which follows the last record returned.

        Raises:
            ValueError: The partition is not assigned.
        """
        self._check_and_end_iteration()
        topic_partition = checked_topic_partition(partition)
        if self._group is None or not self._group.is_member:
            await self._start_resolver.resolve_permitted_starts()
            if self._start_resolver.fetcher.state_of(topic_partition) is None:
                await self._start_resolver.place()  # This raises the reason why it has no position.
        else:
            await self._group.ensure_start_offset(topic_partition)
        position = self._start_resolver.state_of(topic_partition).position
        assert position is not None
        return position

    async def beginning_offsets(
        self, partitions: Iterable[tuple[str, int]]
    ) -> dict[TopicPartition, int]:
        """Return the start offsets of partitions. They need not be assigned.

        Args:
            partitions: The partitions, as (topic, number) pairs.

        Returns:
            The first offset that each partition still stores.
        """
        return await self._boundary_offsets(partitions, "earliest")

    async def end_offsets(self, partitions: Iterable[tuple[str, int]]) -> dict[TopicPartition, int]:
        """Return the end offsets of partitions. They need not be assigned.

        Args:
            partitions: The partitions, as (topic, number) pairs.

        Returns:
            The offset after the last committed entry (the high watermark) of each partition.
        """
        return await self._boundary_offsets(partitions, "latest")

    async def _boundary_offsets(
        self, partitions: Iterable[tuple[str, int]], offset_target: OffsetTarget
    ) -> dict[TopicPartition, int]:
        self._check_and_end_iteration()
        checked_partitions = topic_partitions(partitions)
        lookup_results = await self._start_resolver.offsets(checked_partitions, offset_target)
        return {
            topic_partition: lookup_result.offset
            for topic_partition, lookup_result in lookup_results.items()
        }

    async def offsets_for_times(
        self, times_ms: Mapping[tuple[str, int], TimeMs]
    ) -> dict[TopicPartition, OffsetAtTime]:
        """Look up offsets by timestamp, without moving any position.

        Args:
            times_ms: The time for each (topic, number) pair, as Unix milliseconds or a datetime
                with a time zone.

        Returns:
            The first offset at or after the time in each partition, or its end if there is none.
        """
        self._check_and_end_iteration()
        times = checked_partition_mapping("times_ms", times_ms)
        lookup_results: dict[TopicPartition, OffsetAtTime] = {}
        for time_ms, partitions in _group_by_time(times).items():
            lookup_results |= await self._start_resolver.offsets(partitions, time_ms)
        return {topic_partition: lookup_results[topic_partition] for topic_partition in times}

    def pause(self, *partitions: Partitions) -> None:
        """Stop returning records of assigned partitions until `resume` is called.

        Args:
            *partitions: (topic, number) pairs, or one collection of pairs.
        """
        self._check_and_end_iteration()
        for topic_partition in topic_partitions(partitions):
            self._start_resolver.pause(topic_partition)

    def resume(self, *partitions: Partitions) -> None:
        """Continue reading paused partitions.

        Args:
            *partitions: (topic, number) pairs, or one collection of pairs.
        """
        self._check_and_end_iteration()
        for topic_partition in topic_partitions(partitions):
            self._start_resolver.resume(topic_partition)

    def _check_and_end_iteration(self) -> None:
        """Check that the consumer is usable, and end any record iterator so that positions are exact."""
        self._check_usable()
        self._source.end_iteration()

    def _check_usable(self) -> None:
        self._loop_guard.check()
        if self._closed:
            raise closed_error("consumer")


def _group_by_time(times: Mapping[TopicPartition, TimeMs]) -> dict[int, list[TopicPartition]]:
    """Group partitions by Unix milliseconds, so that those with one time share a request."""
    partitions_by_time: dict[int, list[TopicPartition]] = {}
    for topic_partition, time in times.items():
        partitions_by_time.setdefault(checked_time_ms("time", time), []).append(topic_partition)
    return partitions_by_time
