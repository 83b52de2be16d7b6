"""Tracks which records were returned to the application, and which of them it has finished.

A record is done when the application asks for the next one, or commits it. Until then it is "in
hand". This needs no work per record: the records in hand are those that the last call returned, or
the last one taken from an iterator.

Invariants:
- The done offset is never beyond the records returned, and a record in hand is not done.
- An automatic commit never moves a committed offset back, except after a seek or a reset. An offset
  that the application committed itself stands until the application reads on.
- A partition that is lost and assigned again starts afresh. Only the fact that records were taken
  before is kept (`was_taken_before`), until records are taken again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from streamlog.client.consume.record_source import RecordSource
from streamlog.client.records import TopicPartition

TAKEN_BEFORE_MAX: Final = 100_000
"""The most lost partitions for which `was_taken_before` is remembered."""
NOWHERE: Final = -1
"""The value for "no offset". It is below every real offset."""


@dataclass(slots=True, eq=False)
class _Run:
    """A partition's progress from one start, seek or reset until the next, or until it is lost.

    Within one run, automatic commits only move forward.
    """

    done: int
    """The offset after the last record that the application has finished."""
    committed: int = NOWHERE
    """The confirmed committed offset. It starts as NOWHERE, so that the start is committed too."""
    floor: int = NOWHERE
    """The highest offset that a pending commit may still store. Automatic commits must exceed it.
    """
    on_the_way: int = 0
    """The number of the partition's commits that are not answered yet."""
    turns: int = 0
    """How often the application has finished its current records of the partition."""
    stated_at: int | None = None
    """The partition's position when the application last declared its progress with a commit."""


class Sent(NamedTuple):
    """An offset in a pending commit, with the application's progress when it was sent."""

    run: _Run
    offset: int
    turns: int
    handed: int | None
    by_application: bool


class Progress:
    """Tracks the application's progress in each partition. It is the `Gate` of a `RecordSource`."""

    def __init__(self, source: RecordSource, is_open: Callable[[], bool]) -> None:
        """Track a source. `is_open` returns whether records may be returned now."""
        self._source = source
        self._is_open = is_open
        self._runs: dict[TopicPartition, _Run] = {}
        self._in_hand: dict[TopicPartition, None] = {}
        """The partitions that were read or moved since the application last asked for records."""
        self._moved: dict[TopicPartition, None] = {}
        """The partitions whose position was moved since the application last asked for records."""
        self._lost_in_hand: dict[TopicPartition, None] = {}
        self._taken: dict[TopicPartition, None] = {}
        self._taken_before: dict[TopicPartition, None] = {}
        self._uncovered: dict[TopicPartition, int] = {}
        """The partitions with returned records that no transaction has committed.

        Each value is the number of the read call that last returned records of the partition.
        """
        self.dropped_uncommitted: TopicPartition | None = None
        """A partition that was dropped while it had returned but uncommitted records, if any ever was."""
        self._asking: asyncio.Task[Any] | None = None
        self._asks = 0
        self._seen: tuple[int, int] = (0, 0)
        self._handled = 0
        self._waiting = 0
        self.advanced = asyncio.Event()
        """An event that is set when the application may have finished its current records."""

    # The `Gate` interface, which `RecordSource` calls.

    def is_open(self) -> bool:
        """Return whether records may be returned now."""
        return self._is_open()

    def handed_out(self, pair: TopicPartition) -> None:
        """Note that records of this partition were returned, or are being iterated over."""
        self._in_hand[pair] = self._taken[pair] = None
        self._uncovered[pair] = self._asks
        if self._taken_before:
            self._taken_before.pop(pair, None)

    def settled(self, pair: TopicPartition, in_hand_from: int) -> None:
        """Note that an iteration ended, and that the last record taken had this offset."""
        run = self._runs.get(pair)
        if run is not None and pair in self._in_hand and not self._was_stated(pair):
            run.done = in_hand_from

    # Events from the consumer.

    def begin(self, pair: TopicPartition, offset: int, committed: int | None) -> None:
        """Start tracking a partition at an offset, given its committed offset.

        If the application is still processing records of it, the new start takes effect when the
        application asks for more.
        """
        run = self._runs.get(pair)
        if run is not None and pair in self._in_hand:
            self._moved[pair] = None
            return
        if run is not None:
            committed = run.committed
        self._runs[pair] = _Run(offset, offset if committed == offset else NOWHERE)

    def moved(self, pair: TopicPartition) -> None:
        """Note a seek. It takes effect for commits when the application next asks for records."""
        if pair in self._runs:
            self._in_hand[pair] = self._moved[pair] = None
        self._taken_before.pop(pair, None)

    def drop(self, pair: TopicPartition) -> None:
        """Stop tracking a partition. Call this while its position is still known."""
        if self.is_in_hand(pair):
            self._lost_in_hand[pair] = None
        if self.is_read_ahead(pair):
            self.dropped_uncommitted = pair
        for kept in (self._runs, self._in_hand, self._moved, self._uncovered):
            kept.pop(pair, None)
        if pair in self._taken:
            del self._taken[pair]
            if len(self._taken_before) >= TAKEN_BEFORE_MAX:
                del self._taken_before[next(iter(self._taken_before))]
            self._taken_before[pair] = None

    def asked(self) -> None:
        """Mark the records returned so far as done, because the application asks for more."""
        self._asks += 1
        self._asking = asyncio.current_task()
        self._lost_in_hand.clear()
        if self._in_hand:
            self._take_as_done(self._in_hand)
            self.advanced.set()

    def finish(self) -> None:
        """Mark the records returned so far as done, because the application is closing the consumer.

        Records are left out if another running task took them, or if the application has declared its
        progress with a commit.
        """
        asking = self._asking
        if asking is None or asking.done() or asking is asyncio.current_task():
            self._take_as_done([pair for pair in self._in_hand if not self._was_stated(pair)])

    def _take_as_done(self, pairs: Iterable[TopicPartition]) -> None:
        for pair in pairs:
            position, run = self._source.position_of(pair), self._runs.get(pair)
            if position is None or run is None:
                continue
            if pair in self._moved:
                self._runs[pair] = _Run(position)
            else:
                run.done, run.turns = position, run.turns + 1
        self._in_hand.clear()
        self._moved.clear()

    def waits(self, more: int) -> None:
        """Add `more`, which may be negative, to the number of callers that wait for records."""
        self._waiting += more

    def handled_count(self) -> int:
        """Return the counter with which heartbeats show that the application is alive.

        It has grown since the last call if the application has read records or is waiting for some.
        """
        seen = (self._asks, self._source.left_to_iterate)
        if seen != self._seen or self._waiting:
            self._seen = seen
            self._handled += 1
        return self._handled

    # Queries.

    def is_in_hand(self, pair: TopicPartition) -> bool:
        """Return whether the application may be working on records of this partition."""
        return pair in self._in_hand and self.done(pair) != self.handed(pair)

    def is_read_ahead(self, pair: TopicPartition) -> bool:
        """Return whether records were taken from the partition, and its position is not committed."""
        run = self._runs.get(pair)
        return run is not None and pair in self._uncovered and self.handed(pair) != run.committed

    def unfinished(self) -> dict[TopicPartition, range]:
        """Return the offsets of the records that the application is still processing.

        Nothing is returned if it took records of several partitions together, because it is not
        known which partition it is working on.
        """
        found = {
            pair: range(done, handed)
            for pair in self._in_hand
            if pair not in self._moved
            and (done := self.done(pair)) is not None
            and (handed := self.handed(pair)) is not None
            and done < handed
        }
        return found if len(found) == 1 and not self._lost_in_hand else {}

    @property
    def lost_in_hand(self) -> list[TopicPartition]:
        """The partitions that were lost with unfinished records since the application's last read."""
        return list(self._lost_in_hand)

    def was_taken_before(self, pair: TopicPartition) -> bool:
        """Return whether records were taken before the partition was lost, and none since.

        Any offset that the application has for it is then from the earlier grant.
        """
        return pair in self._taken_before

    def done(self, pair: TopicPartition) -> int | None:
        """Return the offset after the last record that the application has finished."""
        run = self._runs.get(pair)
        if run is None:
            return None
        if pair not in self._in_hand or self._was_stated(pair):
            return run.done
        in_hand_from = self._source.iterated_at(pair)
        return run.done if in_hand_from is None else in_hand_from

    def handed(self, pair: TopicPartition) -> int | None:
        """Return the offset after the last record that was returned to the application."""
        run = self._runs.get(pair)
        if run is None:
            return None
        return self._source.position_of(pair) if pair in self._in_hand else run.done

    def _was_stated(self, pair: TopicPartition) -> bool:
        """Return whether the application committed its progress and has read nothing since."""
        run = self._runs.get(pair)
        if run is None or run.stated_at is None or pair in self._moved:
            return False
        return run.stated_at == self._source.position_of(pair)

    # Commits.

    def committed_elsewhere(self, pair: TopicPartition, offset: int) -> Callable[[], None]:
        """Return a function to call once a transaction has committed this offset."""
        run, ask = self._runs.get(pair), self._uncovered.get(pair)
        covers = offset == self.handed(pair) and self._source.iterated_at(pair) is None

        def note() -> None:
            if run is not None:
                run.committed = offset
            # The position may still pass aborted records, which does not make it read ahead.
            if covers and self._uncovered.get(pair) == ask:
                self._uncovered.pop(pair, None)

        return note

    def uncommitted(
        self, pairs: Iterable[TopicPartition], *, handed: bool
    ) -> dict[TopicPartition, int]:
        """Return the offsets that are not confirmed as committed.

        With `handed`, they cover all returned records. Otherwise they cover the done records, and
        only where that is beyond the committed offset.
        """
        found: dict[TopicPartition, int] = {}
        for pair in pairs:
            offset = self.handed(pair) if handed else self.done(pair)
            if offset is None:
                continue
            run = self._runs[pair]
            if handed:
                is_news = offset != run.committed or run.on_the_way > 0
            else:
                is_news = offset > run.committed and offset >= run.floor
            if is_news:
                found[pair] = offset
        return found

    def unsent(self, pairs: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Return the done offsets that are neither committed nor in a pending commit."""
        found = self.uncommitted(pairs, handed=False)
        return {pair: at for pair, at in found.items() if at > self._runs[pair].floor}

    def sent(self, pair: TopicPartition, offset: int, *, by_application: bool) -> Sent | None:
        """Note a pending commit of this offset. The caller must report its outcome to `ended`."""
        run = self._runs.get(pair)
        if run is None:
            return None
        run.on_the_way += 1
        run.floor = max(run.floor, offset, self.done(pair) or 0)
        return Sent(run, offset, run.turns, self.handed(pair), by_application)

    def ended(
        self, pair: TopicPartition, sent: Sent | None, *, stored: bool, maybe: bool = False
    ) -> None:
        """Note the outcome of a commit. `maybe` means that the outcome is unknown."""
        if sent is None:
            return
        run, handed = sent.run, sent.handed
        run.on_the_way -= 1
        if not run.on_the_way:
            run.floor = NOWHERE
        if maybe and handed is not None:
            # The commit may have been stored. Block automatic commits below it, but allow one that
            # covers the records returned so far.
            run.floor = max(run.floor, min(sent.offset, handed) - 1)
        if not stored:
            return
        run.committed = sent.offset
        if not sent.by_application or handed is None or self._runs.get(pair) is not run:
            return
        if (run.turns, self.handed(pair)) != (sent.turns, handed):
            return  # The application has read on meanwhile.
        run.done, run.stated_at = min(sent.offset, handed), handed
        self._moved.pop(pair, None)
        if pair in self._in_hand:
            self.advanced.set()
