"""Which partitions a consumer reads, and where each is begun.

A partition that was assigned waits here until its first offset is known; then the fetcher has it.
One whose position is not in the log comes back here, and a policy decides.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime, timedelta
from numbers import Real
from typing import Literal

from streamlog.client.arguments import offset_number
from streamlog.client.callbacks import notify
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.offset_lookup import OffsetAtTime, OffsetLookup, Position
from streamlog.client.consume.fetch_stream import PartitionFetch
from streamlog.client.consume.fetcher import DENIED_PAUSE_MS, Fetcher
from streamlog.client.consume.starting import (
    GroupStart,
    PositionPolicies,
    PositionReset,
    Start,
    as_milliseconds,
    check_time,
)
from streamlog.client.errors import OffsetOutOfRange, PermissionDenied, PositionUnknown
from streamlog.client.records import TopicPartition
from streamlog.client.transport import Clock
from streamlog.model.errors import FAILED_PRECONDITION

_LOG = logging.getLogger("streamlog.client")


class Placement:
    """Between the application, which names partitions, and the fetcher, which needs offsets."""

    fetcher: Fetcher
    """Set once, right after both were made."""
    recall: (
        Callable[[Sequence[TopicPartition]], Awaitable[Mapping[TopicPartition, GroupStart]]] | None
    )
    """Of a consumer that commits: where its group says to begin these."""
    keep: Callable[[Mapping[TopicPartition, int]], Awaitable[None]] | None
    """Of a consumer with a group: commits where a policy puts these, before they are read. A later
    owner would find another answer, and pass over what came meanwhile."""
    on_placed: Callable[[TopicPartition, int], None] | None
    """Told where a partition is begun, or begun anew as a policy says."""
    on_removed: Callable[[TopicPartition], None] | None
    """Told which is read no more, while its position is still known."""

    def __init__(
        self,
        metadata: ClusterMetadata,
        lookup: OffsetLookup,
        clock: Clock,
        policies: PositionPolicies,
        on_reset: Callable[[PositionReset], None] | None,
    ) -> None:
        self._metadata = metadata
        self._lookup = lookup
        self._clock = clock
        self._policies = policies
        self._on_reset = on_reset
        self._wanted: dict[TopicPartition, Start] = {}
        """Assigned, and not yet placed at an offset."""
        self._lost: dict[TopicPartition, tuple[int, Literal["below_start", "above_end"]]] = {}
        """Of those, the ones that come back with a position that is not in the log."""
        self._paused: dict[TopicPartition, None] = {}
        """By the application."""
        self._held: dict[TopicPartition, None] = {}
        """By its group: not to be handed out yet, or no more."""
        self._denied_timer: asyncio.TimerHandle | None = None
        """While all that is not placed was denied a moment ago."""
        self._is_outdated = False
        """A topic was deleted: what is known of its name is of before."""
        self.missing = asyncio.Event()
        """Set when a partition may have to be placed: for a member, who does that in the
        background."""
        self.recall = self.keep = None
        self.on_placed = self.on_removed = None

    @property
    def assignment(self) -> list[TopicPartition]:
        """Partitions that are read or will be."""
        return [*self.fetcher.partitions, *self._wanted]

    @property
    def is_empty(self) -> bool:
        """Nothing is assigned."""
        return self.fetcher.is_empty and not self._wanted

    def without_position(self) -> Start:
        """Where to begin what has no position. Raises PositionUnknown."""
        if self._policies.no_position == "error":
            raise PositionUnknown(
                "no start was named, and the policy no_position is 'error'",
                code=FAILED_PRECONDITION,
            )
        return self._policies.no_position

    def assign(self, pairs: Sequence[TopicPartition], start: Start | None) -> None:
        """These and no others. Raises PositionUnknown."""
        allowed = ("earliest", "latest", *(("committed",) if self.recall is not None else ()))
        if start is None:
            start = "committed" if self.recall is not None else self.without_position()
        elif isinstance(start, timedelta | datetime):
            check_time("start", start)
        elif isinstance(start, Real):
            start = offset_number(start)
        elif start not in allowed:
            raise ValueError(
                f"start is {start!r}; allowed are {', '.join(map(repr, allowed))}, an offset, a"
                " timedelta and a datetime"
            )
        assigned = dict.fromkeys(pairs)
        for pair in self.assignment:
            self.fetcher.forget_denial(pair.topic)
        for pair in self.fetcher.partitions:
            is_gone = self.fetcher.is_gone(pair)
            if is_gone or pair not in assigned:
                self.remove(pair)
            self._is_outdated |= is_gone
        known = dict.fromkeys(self.fetcher.partitions)
        self._wanted = {pair: start for pair in pairs if pair not in known}
        self._lost.clear()
        self._paused = {pair: None for pair in self._paused if pair in assigned}
        self._try_again()

    # What a group gives and takes.

    def expect(self, pair: TopicPartition, told: GroupStart) -> None:
        """Read it as soon as it is released, from where the group says."""
        self._wanted[pair] = self._by_group(told)
        self._held[pair] = None

    def _by_group(self, told: GroupStart) -> Start:
        """Where a group says to begin; "committed": the policy `no_position` has to. Who wants an
        error gets it for what is younger than the group, too."""
        if told is None or (told == "earliest" and self._policies.no_position == "error"):
            return "committed"
        return told

    def hold(self, pair: TopicPartition) -> None:
        """Hand out nothing of it, until it is released or removed."""
        self._held[pair] = None
        state = self.fetcher.state_of(pair)
        if state is not None:
            self.fetcher.pause(state)

    def release(self, pair: TopicPartition) -> None:
        """It may be read. Raises PositionUnknown when somebody has to say from where: it waits for
        a `seek`."""
        self._held.pop(pair, None)
        self.missing.set()
        if self._wanted.get(pair) == "committed":
            try:
                self._wanted[pair] = self.without_position()
            except PositionUnknown as error:
                error.message = f"{pair.topic}/{pair.partition}: {error.message}"
                error.args = (error.message,)
                raise
        state = self.fetcher.state_of(pair)
        if state is not None and pair not in self._paused:
            self.fetcher.resume(state)

    def remove(self, pair: TopicPartition) -> None:
        """Read it no more."""
        for kept in (self._wanted, self._lost, self._paused, self._held):
            kept.pop(pair, None)
        if self.on_removed is not None:
            self.on_removed(pair)
        if self.fetcher.state_of(pair) is not None:
            self.fetcher.remove(pair)

    @property
    def unplaced(self) -> list[TopicPartition]:
        """May be read, and have no offset yet; without those that wait for a `seek`."""
        return [
            pair
            for pair, start in self._wanted.items()
            if pair not in self._held and (start != "committed" or self.recall is not None)
        ]

    # What the application asks for.

    def pause(self, pair: TopicPartition) -> None:
        """Hand out nothing of it until `resume`. Raises ValueError when it is not assigned."""
        self._check_assigned(pair)
        self._paused[pair] = None
        state = self.fetcher.state_of(pair)
        if state is not None:
            self.fetcher.pause(state)

    def resume(self, pair: TopicPartition) -> None:
        """Go on. Raises ValueError when it is not assigned."""
        self._check_assigned(pair)
        self._paused.pop(pair, None)
        state = self.fetcher.state_of(pair)
        if state is not None and pair not in self._held:
            self.fetcher.resume(state)

    def _check_assigned(self, pair: TopicPartition) -> None:
        if pair not in self._wanted:
            self.state_of(pair)

    def seek(self, pair: TopicPartition, offset: int) -> None:
        """Go on from an offset. Raises ValueError when it is not assigned."""
        if pair in self._wanted:
            self._wanted[pair] = offset
            self._lost.pop(pair, None)
            self.fetcher.wake()
        else:
            self.fetcher.move(self.state_of(pair), offset)

    def state_of(self, pair: TopicPartition) -> PartitionFetch:
        """Where it is read. Raises ValueError when it is not."""
        state = self.fetcher.state_of(pair)
        if state is None:
            raise ValueError(f"{pair.topic}/{pair.partition} is not assigned")
        return state

    async def place_allowed(self) -> None:
        """As `place`, for whoever reads: a topic that is denied does not hold up the others."""
        if not self._wanted or self._denied_timer is not None:
            return
        try:
            await self.place()
        except PermissionDenied:
            for name in dict.fromkeys(pair.topic for pair in self._wanted):
                try:
                    topic_id = (await self._metadata.topic(name)).topic_id
                    await self.place(
                        {pair: topic_id for pair in self._wanted if pair.topic == name}
                    )
                except PermissionDenied as error:
                    self.fetcher.denied(name, error)
            loop = asyncio.get_running_loop()
            self._denied_timer = loop.call_later(DENIED_PAUSE_MS / 1_000, self._try_again)

    def _try_again(self) -> None:
        self._denied_timer = None
        self.fetcher.wake()

    async def place(self, topic_ids: Mapping[TopicPartition, int] | None = None) -> None:
        """Give every newly assigned partition its first offset; or some, if their topics still have
        these ids."""
        if not self._wanted:
            return
        if self._is_outdated:
            await self._metadata.refresh()
            self._is_outdated = False
        by_start: dict[Start, list[TopicPartition]] = {}
        for pair, start in (await self._starts(topic_ids)).items():
            by_start.setdefault(start, []).append(pair)
        for start, pairs in by_start.items():
            if isinstance(start, int):
                offsets = dict.fromkeys(pairs, start)
            else:
                found = await self.offsets(pairs, self._position(start))
                offsets = {pair: at.offset for pair, at in found.items()}
                await self._keep(start, offsets)
            for pair in pairs:
                topic = await self._metadata.topic(pair.topic)
                if topic_ids is not None and topic_ids[pair] != topic.topic_id:
                    continue
                now = self._wanted.get(pair)
                if now is None:
                    continue  # It was taken away meanwhile.
                del self._wanted[pair]
                offset = now if isinstance(now, int) else offsets[pair]
                paused = pair in self._paused or pair in self._held
                self.fetcher.add(pair, topic.topic_id, offset, paused=paused)
                if self.on_placed is not None:
                    self.on_placed(pair, offset)
                if pair in self._lost:
                    before, why = self._lost.pop(pair)
                    self._report(pair, before, offset, why)

    async def _keep(self, start: Start, offsets: Mapping[TopicPartition, int]) -> None:
        """See `keep`. "earliest" is the same later on, unless the group has a position that has to be
        replaced."""
        fresh = {
            pair: offset
            for pair, offset in offsets.items()
            if not isinstance(self._wanted.get(pair, offset), int)
            and (start != "earliest" or pair in self._lost)
        }
        if fresh and self.keep is not None:
            self._wanted.update(fresh)  # Whoever places it meanwhile must not ask the policy anew.
            await self.keep(fresh)

    async def _starts(
        self, topic_ids: Mapping[TopicPartition, int] | None
    ) -> dict[TopicPartition, Start]:
        """Where to begin these, the committed offsets looked up."""
        starts = {
            pair: start
            for pair, start in self._wanted.items()
            if topic_ids is None or pair in topic_ids
        }
        committed = [pair for pair, start in starts.items() if start == "committed"]
        if committed:
            found = {} if self.recall is None else await self.recall(committed)
            for pair in committed:
                start = self._by_group(found.get(pair))
                starts[pair] = self.without_position() if start == "committed" else start
        return starts

    def _position(self, start: Start) -> Position:
        if isinstance(start, timedelta | datetime):
            return as_milliseconds(start, self._clock.wall_ms())
        return start  # a policy

    async def offsets(
        self, pairs: Sequence[TopicPartition], position: Position
    ) -> dict[TopicPartition, OffsetAtTime]:
        """Offsets of partitions. Raises TopicUnknown, ValueError, ConnectionLost."""
        ids = await self._metadata.partition_ids(pairs)
        found = await self._lookup.find(list(ids.values()), position)
        return dict(zip(ids, found, strict=True))

    def out_of_range(self, state: PartitionFetch, error: OffsetOutOfRange) -> None:
        """The leader does not have the position: do as the policy says."""
        error = _of_partition(state, error)
        try:
            first = int(error.metadata["log_start_offset"])
        except (KeyError, ValueError):
            self.fetcher.failed(state, error)
            return
        offset = state.fetch_offset
        policy, why = self._policies.for_offset(offset, first)
        pair = TopicPartition(state.topic, state.partition)
        if policy == "error":
            self.fetcher.failed(state, error)
        else:
            self.fetcher.remove(pair)
            self._wanted[pair] = policy
            self._lost[pair] = offset, why
            self.fetcher.wake()
            self.missing.set()

    def _report(
        self, pair: TopicPartition, before: int, to: int, why: Literal["below_start", "above_end"]
    ) -> None:
        reset = PositionReset(pair.topic, pair.partition, before, to, why)
        _LOG.warning(
            "position_reset",
            extra={
                "topic": pair.topic,
                "partition": pair.partition,
                "from_offset": before,
                "to_offset": to,
                "why": why,
            },
        )
        if self._on_reset is not None:
            notify(self._on_reset, reset)


def _of_partition(state: PartitionFetch, error: OffsetOutOfRange) -> OffsetOutOfRange:
    """Which partition to seek: the application reads many, the leader was asked about one."""
    return OffsetOutOfRange(
        f"{state.topic}/{state.partition}: {error.message}",
        reason=error.reason,
        code=error.code,
        metadata={**error.metadata, "topic": state.topic, "partition": str(state.partition)},
        retriable=error.retriable,
        indefinite=error.indefinite,
        retry_after_ms=error.retry_after_ms,
    )
