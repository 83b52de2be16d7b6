"""Applies assignment changes: it starts and drops partitions, and runs the callbacks in order.

A lost partition is dropped at once, and a revoked one stops returning records. One task then
notifies the application, one callback at a time. A revocation waits until the application has
finished its records in hand, but only until shortly before the rebalance timeout. Records that are
still in hand then are not committed, and the next owner gets them again.

Invariants:
- No two callbacks run at the same time.
- A partition that was announced as assigned is announced as revoked or lost before it is announced
  again.
- A revocation is acknowledged only after every commit of the partition was answered or timed out.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Iterable, Sequence
from typing import Any, Final, Protocol

from streamlog.client.callbacks import own_error
from streamlog.client.consume.placement import Placement
from streamlog.client.consume.record_source import RecordSource
from streamlog.client.errors import ClientError, PositionUnknown, WrongUse
from streamlog.client.groups.commits import Commits
from streamlog.client.groups.committing import Committing
from streamlog.client.groups.member import Change, Hold, Member, PartitionId
from streamlog.client.groups.options import GroupOptions, OnPartitions
from streamlog.client.groups.progress import Progress
from streamlog.client.records import TopicPartition
from streamlog.client.transport import Clock

IN_HAND_MARGINS: Final = 3.0
"""How many safety margins before the rebalance timeout the wait for unfinished records ends.

See `Member.revocation_ends_ms`.
"""
CALLBACK_MARGINS: Final = 2.0
"""How many safety margins before the rebalance timeout the `on_revoked` callback must end."""
COMMIT_MARGINS: Final = 1.0
"""How many safety margins before the rebalance timeout a revocation's last commit must end."""


class Listener(Protocol):
    """A part of the client, such as `Worker`, that is notified of revoked and lost partitions.

    It processes records between the reading calls. While there is a listener, a revocation does not
    wait for the next read, because the listener knows best which records are unfinished.
    """

    async def revoked(self, partitions: Sequence[TopicPartition]) -> None:
        """Finish work on these partitions. The consumer drops them when this returns."""
        ...

    def lost(self, partitions: Sequence[TopicPartition]) -> None:
        """Abandon these partitions, which another member may already own."""
        ...


class Rebalancer:
    """Turns the coordinator's assignments into the partitions that the application reads."""

    def __init__(
        self,
        options: GroupOptions,
        member: Member,
        placement: Placement,
        source: RecordSource,
        progress: Progress,
        commits: Commits,
        committing: Committing,
        clock: Clock,
    ) -> None:
        self._options, self._member = options, member
        self._placement, self._source, self._progress = placement, source, progress
        self._commits, self._committing, self._clock = commits, committing, clock
        self._lost: list[TopicPartition] = []
        self._new: dict[PartitionId, Hold] = {}
        self._wake = progress.advanced  # Revocations also wait for this event.
        self._one_at_a_time = asyncio.Lock()
        self._task: asyncio.Task[Any] | None = None
        self._closing = False
        self.listener: Listener | None = None
        self.failure: ClientError | None = None
        """The error that keeps the consumer out of its consumer group. Every read raises it."""
        self.raised: list[BaseException] = []
        """The exceptions of callbacks, which the next reads raise."""
        self.unreached: ClientError | None = None
        """The error of an unreachable coordinator, which the next read raises."""

    def changed(self, change: Change) -> None:
        """Apply a change of the member's assignment."""
        for hold in change.lost:
            self._drop(hold)
        self._lose(change.lost)
        for hold in change.revoking:
            self._stop(hold)
        for hold in change.assigned:
            self._new[hold.partition] = hold
        self._wake.set()
        self._placement.fetcher.wake()

    def refused(self, error: ClientError) -> None:
        """Report that the coordinator has finally refused the member."""
        self.failure = error
        self._interrupt()

    def unreachable(self, error: ClientError) -> None:
        """Report that no coordinator has been reached for a long time. The search continues."""
        self.unreached = error
        self._interrupt()

    def _report_error(self, error: BaseException) -> None:
        """Queue a callback's exception for the next read."""
        self.raised.append(error)
        self._interrupt()

    def _interrupt(self) -> None:
        """End the current iteration or wait, so that the reader sees the new error."""
        self._source.settle()
        self._placement.fetcher.wake()

    def _lose(self, holds: Sequence[Hold]) -> None:
        """Notify the listener of lost partitions at once, and queue the application's callback.

        A slow callback must not let the listener start work on a lost partition.
        """
        self._lost += [hold.pair for hold in holds if hold.announced]
        if self.listener is not None and holds:
            self.listener.lost(_pairs(holds))

    async def run(self) -> None:
        """Process changes until the consumer closes."""
        self._task = asyncio.current_task()
        while not self._closing:
            self._wake.clear()
            async with self._one_at_a_time:
                moved = not self._closing and await self._step()
            if not moved and not self._closing:
                await self._something()

    async def close(self) -> None:
        """Give up all partitions, and notify the listener and the application."""
        if asyncio.current_task() is self._task:
            raise WrongUse("a consumer cannot be closed from one of its own callbacks")
        self._closing = True
        self._wake.set()
        async with self._one_at_a_time:
            await self._notify_lost()
            holds = [hold for hold in self._member.holds.values() if hold.announced]
            now_ms = self._clock.monotonic_ms()
            for hold in holds:
                self._stop(hold)
            if self._member.is_fenced(now_ms):
                self._lose(holds)
                await self._notify_lost()
            elif holds:
                await self._notify_revoked(_pairs(holds), None)

    # The steps, which run one at a time.

    async def _step(self) -> bool:
        """Do the next pending step, and return False if there is none."""
        if self._lost:
            await self._notify_lost()
            return True
        if self._new:
            await self._begin()
            return True
        ready = self._ready_to_go()
        if ready:
            await self._revoke(ready)
        return bool(ready)

    async def _something(self) -> None:
        """Wait until a step may be pending."""
        waiting = [hold for hold in self._member.holds.values() if hold.revoking]
        until_ms = min(
            (self._member.revocation_ends_ms(hold, IN_HAND_MARGINS) for hold in waiting),
            default=None,
        )
        now_ms = self._clock.monotonic_ms()
        wait_s = None if until_ms is None else max(until_ms - now_ms, 1.0) / 1_000
        try:
            async with asyncio.timeout(wait_s):
                await self._wake.wait()
        except TimeoutError:
            pass

    async def _notify_lost(self) -> None:
        lost, self._lost = self._lost, []
        await self._call(self._options.on_lost, lost)

    async def _notify_revoked(
        self, pairs: Sequence[TopicPartition], until_ms: float | None
    ) -> None:
        if self.listener is not None:
            await self._call(self.listener.revoked, pairs, until_ms)
        await self._call(self._options.on_revoked, pairs, until_ms)

    async def _begin(self) -> None:
        """Announce new partitions before they are read, so that the callback can seek."""
        new, self._new = self._new, {}
        holds = [hold for hold in new.values() if self._member.has(hold) and not hold.revoking]
        for hold in holds:
            hold.announced = True
            self._placement.expect(hold.pair, "earliest" if hold.from_start else hold.committed)
        await self._call(self._options.on_assigned, _pairs(holds))
        for hold in holds:
            if self._member.has(hold) and not hold.revoking:
                try:
                    self._placement.release(hold.pair)
                except PositionUnknown as error:
                    self._report_error(error)

    def _ready_to_go(self) -> list[Hold]:
        """Return the revoked partitions that have no unfinished records, or whose deadline has come."""
        now_ms = self._clock.monotonic_ms()
        return [
            hold
            for hold in self._member.holds.values()
            if hold.revoking
            and not (
                self.listener is None
                and self._progress.is_in_hand(hold.pair)
                and now_ms < self._member.revocation_ends_ms(hold, IN_HAND_MARGINS)
            )
        ]

    async def _revoke(self, holds: Sequence[Hold]) -> None:
        announced = [hold for hold in holds if hold.announced]
        if announced:
            await self._notify_revoked(_pairs(announced), self._until(announced, CALLBACK_MARGINS))
            left = [hold for hold in announced if self._member.has(hold)]
            await self._committing.finish(_pairs(left), self._until(announced, COMMIT_MARGINS))
        for hold in holds:
            if self._member.has(hold):
                self._drop(hold)
        self._member.released.update(dict.fromkeys(self._member.give_up(holds)))
        self._commits.due.set()

    def _until(self, holds: Iterable[Hold], margins: float) -> float:
        return min(self._member.revocation_ends_ms(hold, margins) for hold in holds)

    # Positions.

    def _stop(self, hold: Hold) -> None:
        """Stop returning records of a partition, but keep its progress."""
        self._source.settle()
        self._placement.hold(hold.pair)

    def _drop(self, hold: Hold) -> None:
        self._new.pop(hold.partition, None)
        if not hold.announced:
            return
        self._source.settle()
        self._source.forget(hold.pair)
        self._placement.remove(hold.pair)

    # Callbacks.

    async def _call(
        self,
        callback: OnPartitions | None,
        pairs: Sequence[TopicPartition],
        until_ms: float | None = None,
    ) -> None:
        if callback is None or not pairs:
            return
        self._committing.in_callback = True
        try:
            result = callback(list(pairs))
            if inspect.isawaitable(result):
                await self._in_time(result, until_ms)
        except BaseException as raised:
            error = own_error(raised)
            if error is None:
                raise
            self._report_error(error)
        finally:
            self._committing.in_callback = False

    async def _in_time(self, work: Awaitable[None], until_ms: float | None) -> None:
        if until_ms is None:
            await work
            return
        left_s = max(until_ms - self._clock.monotonic_ms(), 0.0) / 1_000
        try:
            async with asyncio.timeout(left_s):
                await work
        except TimeoutError:
            raise ClientError(
                "on_revoked took longer than the rebalance timeout allows; it was cancelled, and"
                " the partitions were given up"
            ) from None


def _pairs(holds: Iterable[Hold]) -> list[TopicPartition]:
    return [hold.pair for hold in holds]
