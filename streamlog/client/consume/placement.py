"""Tracks which partitions a consumer reads, and finds the offset at which each starts.

An assigned partition waits here until its start offset is known ("placed"), and then goes to the
fetcher. If its position turns out to be outside the log, it comes back and a policy decides.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime, timedelta
from numbers import Real
from typing import Literal

from streamlog.client.arguments import checked_offset
from streamlog.client.callbacks import call_and_log_errors
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.offset_lookup import (
    OffsetAtTime,
    OffsetLookup,
    OffsetTarget,
    RecordAtOffset,
)
from streamlog.client.consume.fetch_stream import PartitionFetchState
from streamlog.client.consume.fetcher import ACCESS_DENIED_RETRY_MS, Fetcher
from streamlog.client.consume.starting import (
    GroupStart,
    PositionPolicies,
    PositionReset,
    StartPosition,
    check_start_time,
    start_time_to_unix_ms,
)
from streamlog.client.errors import OffsetOutOfRange, PermissionDenied, PositionUnknown
from streamlog.client.log import LOG
from streamlog.client.records import TopicPartition
from streamlog.client.transport import ClientClock
from streamlog.model.errors import FAILED_PRECONDITION


class StartOffsetResolver:
    """Tracks a consumer's assigned partitions, and finds the offset at which to start fetching each."""

    fetcher: Fetcher
    """The fetcher. It is set once, right after both objects are created."""
    fetch_committed: (
        Callable[[Sequence[TopicPartition]], Awaitable[Mapping[TopicPartition, GroupStart]]] | None
    )
    """A function that fetches the offsets that the consumer group has committed for partitions.

    It is set only if the consumer commits to a consumer group without being a member.
    """
    keep: Callable[[Mapping[TopicPartition, int]], Awaitable[None]] | None
    """A function that commits the start offsets that a reset policy such as "latest" has chosen.

    It is set if there is a consumer group, and is called before the partitions are read. Without that
    commit, a later owner of a partition would apply the policy again, and skip the records in between.
    """
    on_start_resolved: Callable[[TopicPartition, int], None] | None
    """A callback that receives a partition's start offset, also after a policy has reset it."""
    on_partition_removed: Callable[[TopicPartition], None] | None
    """A callback that receives a partition that is being removed, while its position is still known."""

    def __init__(
        self,
        metadata: ClusterMetadata,
        lookup: OffsetLookup,
        clock: ClientClock,
        policies: PositionPolicies,
        on_reset: Callable[[PositionReset], None] | None,
    ) -> None:
        self._metadata = metadata
        self._offset_lookup = lookup
        self._clock = clock
        self._policies = policies
        self._on_reset = on_reset
        self._unresolved_starts: dict[TopicPartition, StartPosition] = {}
        """The assigned partitions that have no start offset yet."""
        self._out_of_range_positions: dict[
            TopicPartition, tuple[int, Literal["below_start", "above_end"]]
        ] = {}
        """The partitions whose position was out of range, with that position and the policy's name."""
        self._paused: dict[TopicPartition, None] = {}
        """The partitions that the application has paused."""
        self._paused_by_group: dict[TopicPartition, None] = {}
        """The partitions that are paused because the consumer group is still assigning or revoking them."""
        self._permission_retry_timer: asyncio.TimerHandle | None = None
        """The timer that allows the next lookup of start offsets, after one was denied permission."""
        self._is_metadata_stale = False
        """Whether a topic was deleted, so that its cached metadata is stale."""
        self.start_lookup_needed = asyncio.Event()
        """An event that tells the consumer group member to look up start offsets for waiting partitions."""
        self.fetch_committed = self.keep = None
        self.on_start_resolved = self.on_partition_removed = None

    @property
    def assignment(self) -> list[TopicPartition]:
        """The partitions that are being read or are waiting for a start offset."""
        return [*self.fetcher.partitions, *self._unresolved_starts]

    @property
    def is_empty(self) -> bool:
        """Whether nothing is assigned."""
        return self.fetcher.is_empty and not self._unresolved_starts

    def default_start(self) -> StartPosition:
        """Return the `no_position` policy, which says where a partition without an offset starts.

        Raises PositionUnknown if the policy is "error".
        """
        if self._policies.no_position == "error":
            raise PositionUnknown(
                "no start was named, and the policy no_position is 'error'",
                code=FAILED_PRECONDITION,
            )
        return self._policies.no_position

    def assign(self, partitions: Sequence[TopicPartition], start: StartPosition | None) -> None:
        """Replace the consumer's partitions. New ones begin at `start`. Raises PositionUnknown."""
        allowed_starts = (
            "earliest",
            "latest",
            *(("committed",) if self.fetch_committed is not None else ()),
        )
        if start is None:
            start = "committed" if self.fetch_committed is not None else self.default_start()
        elif isinstance(start, timedelta | datetime):
            check_start_time("start", start)
        elif isinstance(start, Real):
            start = checked_offset(start)
        elif start not in allowed_starts:
            raise ValueError(
                f"start is {start!r}; allowed are {', '.join(map(repr, allowed_starts))}, an offset, a"
                " timedelta and a datetime"
            )
        assigned_partitions = dict.fromkeys(partitions)
        for topic_partition in self.assignment:
            self.fetcher.clear_access_error(topic_partition.topic)
        for topic_partition in self.fetcher.partitions:
            is_topic_deleted = self.fetcher.is_topic_deleted(topic_partition)
            if is_topic_deleted or topic_partition not in assigned_partitions:
                self.remove(topic_partition)
            self._is_metadata_stale |= is_topic_deleted
        fetched_partitions = dict.fromkeys(self.fetcher.partitions)
        self._unresolved_starts = {
            topic_partition: start
            for topic_partition in partitions
            if topic_partition not in fetched_partitions
        }
        self._out_of_range_positions.clear()
        self._paused = {
            topic_partition: None
            for topic_partition in self._paused
            if topic_partition in assigned_partitions
        }
        self._allow_permission_retry()

    # Changes by the consumer group.

    def add_paused_partition(self, topic_partition: TopicPartition, start: GroupStart) -> None:
        """Add a partition that the consumer group has assigned, but do not read it before `release`.

        `start` is where the consumer group says that reading begins.
        """
        self._unresolved_starts[topic_partition] = self._to_start_position(start)
        self._paused_by_group[topic_partition] = None

    def _to_start_position(self, start: GroupStart) -> StartPosition:
        """Convert the start that a consumer group reports for a partition to a `StartPosition`.

        `start` is a committed offset, None if the group has none, or "earliest" for a partition that was
        created after the group. Return the placeholder "committed" if the `no_position` policy must decide.
        It decides for None, and also for "earliest" if the policy is "error".
        """
        if start is None or (start == "earliest" and self._policies.no_position == "error"):
            return "committed"
        return start

    def hold(self, topic_partition: TopicPartition) -> None:
        """Pause a partition on behalf of the consumer group, until `release` or `remove`.

        The application's own `resume` does not end this pause.
        """
        self._paused_by_group[topic_partition] = None
        state = self.fetcher.state_of(topic_partition)
        if state is not None:
            self.fetcher.pause(state)

    def release(self, topic_partition: TopicPartition) -> None:
        """End the consumer group's pause of a partition, so that it can be read.

        Raises PositionUnknown if the partition has no start position. It then waits for a `seek`.
        """
        self._paused_by_group.pop(topic_partition, None)
        self.start_lookup_needed.set()
        if self._unresolved_starts.get(topic_partition) == "committed":
            try:
                self._unresolved_starts[topic_partition] = self.default_start()
            except PositionUnknown as error:
                error.message = (
                    f"{topic_partition.topic}/{topic_partition.partition}: {error.message}"
                )
                error.args = (error.message,)
                raise
        state = self.fetcher.state_of(topic_partition)
        if state is not None and topic_partition not in self._paused:
            self.fetcher.resume(state)

    def remove(self, topic_partition: TopicPartition) -> None:
        """Remove a partition from the assignment."""
        for partition_map in (
            self._unresolved_starts,
            self._out_of_range_positions,
            self._paused,
            self._paused_by_group,
        ):
            partition_map.pop(topic_partition, None)
        if self.on_partition_removed is not None:
            self.on_partition_removed(topic_partition)
        if self.fetcher.state_of(topic_partition) is not None:
            self.fetcher.remove(topic_partition)

    @property
    def unresolved_partitions(self) -> list[TopicPartition]:
        """The assigned partitions whose start offset must be looked up now.

        Partitions that the consumer group has paused, or that wait for a `seek`, are left out.
        """
        return [
            topic_partition
            for topic_partition, start in self._unresolved_starts.items()
            if topic_partition not in self._paused_by_group
            and (start != "committed" or self.fetch_committed is not None)
        ]

    # Changes by the application.

    def pause(self, topic_partition: TopicPartition) -> None:
        """Pause a partition. Raises ValueError if it is not assigned."""
        self._check_assigned(topic_partition)
        self._paused[topic_partition] = None
        state = self.fetcher.state_of(topic_partition)
        if state is not None:
            self.fetcher.pause(state)

    def resume(self, topic_partition: TopicPartition) -> None:
        """Resume a partition. Raises ValueError if it is not assigned."""
        self._check_assigned(topic_partition)
        self._paused.pop(topic_partition, None)
        state = self.fetcher.state_of(topic_partition)
        if state is not None and topic_partition not in self._paused_by_group:
            self.fetcher.resume(state)

    def _check_assigned(self, topic_partition: TopicPartition) -> None:
        if topic_partition not in self._unresolved_starts:
            self.state_of(topic_partition)

    def seek(self, topic_partition: TopicPartition, offset: int) -> None:
        """Move a partition to an offset. Raises ValueError if it is not assigned."""
        if topic_partition in self._unresolved_starts:
            self._unresolved_starts[topic_partition] = offset
            self._out_of_range_positions.pop(topic_partition, None)
            self.fetcher.wake()
        else:
            self.fetcher.seek(self.state_of(topic_partition), offset)

    def state_of(self, topic_partition: TopicPartition) -> PartitionFetchState:
        """Return a partition's fetch state. Raises ValueError if it has none."""
        state = self.fetcher.state_of(topic_partition)
        if state is None:
            raise ValueError(f"{topic_partition.topic}/{topic_partition.partition} is not assigned")
        return state

    async def resolve_permitted_starts(self) -> None:
        """Find the start offsets of new partitions, skipping the topics that the user may not read.

        The permission errors are queued for the application, and those topics are retried after a pause.
        """
        if not self._unresolved_starts or self._permission_retry_timer is not None:
            return
        try:
            await self.place()
        except PermissionDenied:
            for topic_name in dict.fromkeys(
                topic_partition.topic for topic_partition in self._unresolved_starts
            ):
                try:
                    topic_id = (await self._metadata.topic(topic_name)).topic_id
                    await self.place(
                        {
                            topic_partition: topic_id
                            for topic_partition in self._unresolved_starts
                            if topic_partition.topic == topic_name
                        }
                    )
                except PermissionDenied as error:
                    self.fetcher.denied(topic_name, error)
            loop = asyncio.get_running_loop()
            self._permission_retry_timer = loop.call_later(
                ACCESS_DENIED_RETRY_MS / 1_000, self._allow_permission_retry
            )

    def _allow_permission_retry(self) -> None:
        self._permission_retry_timer = None
        self.fetcher.wake()

    async def place(self, topic_ids: Mapping[TopicPartition, int] | None = None) -> None:
        """Find the start offset of every new partition, and begin to fetch the partition from there.

        With `topic_ids`, handle only those partitions, and only if their topics still have these ids.
        """
        if not self._unresolved_starts:
            return
        if self._is_metadata_stale:
            await self._metadata.refresh()
            self._is_metadata_stale = False
        partitions_by_start: dict[StartPosition, list[TopicPartition]] = {}
        for topic_partition, start in (await self._load_start_positions(topic_ids)).items():
            partitions_by_start.setdefault(start, []).append(topic_partition)
        for start, partitions in partitions_by_start.items():
            if isinstance(start, int):
                offsets = dict.fromkeys(partitions, start)
            else:
                lookup_results = await self.offsets(partitions, self._to_offset_target(start))
                offsets = {
                    topic_partition: lookup_result.offset
                    for topic_partition, lookup_result in lookup_results.items()
                }
                await self._commit_chosen_starts(start, offsets)
            for topic_partition in partitions:
                topic = await self._metadata.topic(topic_partition.topic)
                if topic_ids is not None and topic_ids[topic_partition] != topic.topic_id:
                    continue
                current_start = self._unresolved_starts.get(topic_partition)
                if current_start is None:
                    continue  # The partition was removed meanwhile.
                del self._unresolved_starts[topic_partition]
                offset = (
                    current_start if isinstance(current_start, int) else offsets[topic_partition]
                )
                is_paused = (
                    topic_partition in self._paused or topic_partition in self._paused_by_group
                )
                self.fetcher.add(topic_partition, topic.topic_id, offset, paused=is_paused)
                if self.on_start_resolved is not None:
                    self.on_start_resolved(topic_partition, offset)
                if topic_partition in self._out_of_range_positions:
                    previous_offset, reset_reason = self._out_of_range_positions.pop(
                        topic_partition
                    )
                    self._report_reset(topic_partition, previous_offset, offset, reset_reason)

    async def _commit_chosen_starts(
        self, start: StartPosition, offsets: Mapping[TopicPartition, int]
    ) -> None:
        """Commit the start offsets that a reset policy such as "latest" chose to the consumer group.

        A later owner of the partitions then reuses them. Applying "earliest" again skips no records, so its
        offsets are committed only to replace an offset that was out of range.
        """
        offsets_to_commit = {
            topic_partition: offset
            for topic_partition, offset in offsets.items()
            if not isinstance(self._unresolved_starts.get(topic_partition, offset), int)
            and (start != "earliest" or topic_partition in self._out_of_range_positions)
        }
        if offsets_to_commit and self.keep is not None:
            self._unresolved_starts.update(
                offsets_to_commit
            )  # A concurrent `place` must not apply the policy again.
            await self.keep(offsets_to_commit)

    async def _load_start_positions(
        self, topic_ids: Mapping[TopicPartition, int] | None
    ) -> dict[TopicPartition, StartPosition]:
        """Return the start position of each partition that has no offset yet, fetching committed offsets.

        With `topic_ids`, only the partitions that it lists are included.
        """
        starts = {
            topic_partition: start
            for topic_partition, start in self._unresolved_starts.items()
            if topic_ids is None or topic_partition in topic_ids
        }
        partitions_to_look_up = [
            topic_partition for topic_partition, start in starts.items() if start == "committed"
        ]
        if partitions_to_look_up:
            group_starts = (
                {}
                if self.fetch_committed is None
                else await self.fetch_committed(partitions_to_look_up)
            )
            for topic_partition in partitions_to_look_up:
                start = self._to_start_position(group_starts.get(topic_partition))
                starts[topic_partition] = self.default_start() if start == "committed" else start
        return starts

    def _to_offset_target(self, start: StartPosition) -> OffsetTarget:
        if isinstance(start, timedelta | datetime):
            return start_time_to_unix_ms(start, self._clock.wall_ms())
        return start  # a policy

    async def offsets(
        self, partitions: Sequence[TopicPartition], position: OffsetTarget
    ) -> dict[TopicPartition, OffsetAtTime]:
        """Look up the earliest offset, the latest offset or the offset at a time in each partition.

        Raises TopicUnknown, ValueError or ConnectionLost.
        """
        partition_ids = await self._metadata.partition_ids(partitions)
        lookup_results = await self._offset_lookup.find_offsets(
            list(partition_ids.values()), position
        )
        return dict(zip(partition_ids, lookup_results, strict=True))

    async def records_at(
        self, offsets: Mapping[TopicPartition, int], timeout_ms: float
    ) -> dict[TopicPartition, RecordAtOffset]:
        """Look up the record at each offset, for the leaders that answer in time. Raises ClientError."""
        partition_ids = await self._metadata.partition_ids(list(offsets))
        return await self._offset_lookup.records_at(partition_ids, offsets, timeout_ms)

    def on_out_of_range(self, state: PartitionFetchState, error: OffsetOutOfRange) -> None:
        """Handle an OffsetOutOfRange from a fetch, as the `below_start` or `above_end` policy says."""
        error = _with_partition_name(state, error)
        try:
            log_start_offset = int(error.metadata["log_start_offset"])
        except (KeyError, ValueError):
            self.fetcher.fail_partition(state, error)
            return
        offset = state.fetch_offset
        policy, reset_reason = self._policies.for_out_of_range_offset(offset, log_start_offset)
        topic_partition = TopicPartition(state.topic, state.partition)
        if policy == "error":
            self.fetcher.fail_partition(state, error)
        else:
            self.fetcher.remove(topic_partition)
            self._unresolved_starts[topic_partition] = policy
            self._out_of_range_positions[topic_partition] = offset, reset_reason
            self.fetcher.wake()
            self.start_lookup_needed.set()

    def _report_reset(
        self,
        topic_partition: TopicPartition,
        from_offset: int,
        to_offset: int,
        reset_reason: Literal["below_start", "above_end"],
    ) -> None:
        reset = PositionReset(
            topic_partition.topic, topic_partition.partition, from_offset, to_offset, reset_reason
        )
        LOG.warning(
            "position_reset",
            extra={
                "topic": topic_partition.topic,
                "partition": topic_partition.partition,
                "from_offset": from_offset,
                "to_offset": to_offset,
                "why": reset_reason,
            },
        )
        if self._on_reset is not None:
            call_and_log_errors(self._on_reset, reset)


def _with_partition_name(state: PartitionFetchState, error: OffsetOutOfRange) -> OffsetOutOfRange:
    """Add the partition to the error, so that the application knows which one to seek."""
    return OffsetOutOfRange(
        f"{state.topic}/{state.partition}: {error.message}",
        reason=error.reason,
        code=error.code,
        metadata={**error.metadata, "topic": state.topic, "partition": str(state.partition)},
        retriable=error.retriable,
        indefinite=error.indefinite,
        retry_after_ms=error.retry_after_ms,
    )
