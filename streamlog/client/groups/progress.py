"""How far the application is: what it was handed, and what of that it is done with.

A record is done when the application asks for the next one, or commits it. So what it has in hand
is known without any work per record: it is what the last call handed out, and, of records that are
iterated over, the one that was taken last.

Invariants:
- What is done is never beyond what was handed out, and what is in hand is not done.
- An automatic commit never moves a committed offset back, except after a seek or a reset. What the
  application committed itself stands until it goes on.
- A partition that was lost and given anew begins afresh: nothing of before is kept, except that
  something was taken before (`was_taken_before`), until something is taken anew.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from streamlog.client.consume.record_source import RecordSource
from streamlog.client.records import TopicPartition

TAKEN_BEFORE_MAX: Final = 100_000
"""Partitions that were lost, and of which records had been taken."""
NOWHERE: Final = -1
"""Below every offset."""


@dataclass(slots=True, eq=False)
class _Course:
    """A partition from where it was begun, or put by a seek or a reset, until it is put elsewhere
    or lost. Within one, automatic commits go forward only."""

    done: int
    committed: int = NOWHERE
    """As confirmed. NOWHERE at first: where a course begins is committed as well."""
    floor: int = NOWHERE
    """So far reach commits that may yet be stored: automatic ones wait until more is done."""
    on_the_way: int = 0
    turns: int = 0
    """How often the application was done with what it had in hand."""
    said_at: int | None = None
    """How far records were handed out when the application said by a commit what is done."""


class Sent(NamedTuple):
    """A position on its way to the coordinator, and how far the application was by then."""

    course: _Course
    offset: int
    turns: int
    handed: int | None
    by_application: bool


class Progress:
    """Positions of the partitions that the application reads."""

    def __init__(self, source: RecordSource, is_open: Callable[[], bool]) -> None:
        """`is_open`: records may be handed out now."""
        self._source = source
        self._is_open = is_open
        self._courses: dict[TopicPartition, _Course] = {}
        self._in_hand: dict[TopicPartition, None] = {}
        """Handed out or put elsewhere since the application last asked."""
        self._moved: dict[TopicPartition, None] = {}
        """Of these, the ones that were put elsewhere."""
        self._lost_in_hand: dict[TopicPartition, None] = {}
        self._taken: dict[TopicPartition, None] = {}
        self._taken_before: dict[TopicPartition, None] = {}
        self._asking: asyncio.Task[Any] | None = None
        self._asks = 0
        self._seen: tuple[int, int] = (0, 0)
        self._handled = 0
        self._waiting = 0
        self.advanced = asyncio.Event()
        """Set when the application may be done with what it had in hand."""

    # What RecordSource tells: it is a Gate.

    def is_open(self) -> bool:
        """Records may be handed out now."""
        return self._is_open()

    def handed_out(self, pair: TopicPartition) -> None:
        """Records of this partition were handed out, or are iterated over."""
        self._in_hand[pair] = self._taken[pair] = None
        if self._taken_before:
            self._taken_before.pop(pair, None)

    def settled(self, pair: TopicPartition, in_hand_from: int) -> None:
        """An iteration ended; the record at this offset was taken last."""
        course = self._courses.get(pair)
        if course is not None and pair in self._in_hand and not self._was_said(pair):
            course.done = in_hand_from

    # What the consumer tells.

    def begin(self, pair: TopicPartition, offset: int, committed: int | None) -> None:
        """The partition is read from here; `committed`: its committed position. With records of it
        in hand, that counts when the application asks for more."""
        course = self._courses.get(pair)
        if course is not None and pair in self._in_hand:
            self._moved[pair] = None
            return
        if course is not None:
            committed = course.committed
        self._courses[pair] = _Course(offset, offset if committed == offset else NOWHERE)

    def moved(self, pair: TopicPartition) -> None:
        """The application put the position elsewhere: it counts from the next time it asks."""
        if pair in self._courses:
            self._in_hand[pair] = self._moved[pair] = None
        self._taken_before.pop(pair, None)

    def drop(self, pair: TopicPartition) -> None:
        """Read no more; to be called while its position is still known."""
        if self.is_in_hand(pair):
            self._lost_in_hand[pair] = None
        for kept in (self._courses, self._in_hand, self._moved):
            kept.pop(pair, None)
        if pair in self._taken:
            del self._taken[pair]
            if len(self._taken_before) >= TAKEN_BEFORE_MAX:
                del self._taken_before[next(iter(self._taken_before))]
            self._taken_before[pair] = None

    def asked(self) -> None:
        """The application asks for more: it is done with what it was handed before."""
        self._asks += 1
        self._asking = asyncio.current_task()
        self._lost_in_hand.clear()
        if self._in_hand:
            self._take_as_done(self._in_hand)
            self.advanced.set()

    def finish(self) -> None:
        """The application ends: it is done with what it has in hand, unless that is another task's
        that still works on it, or it said itself how far it is."""
        asking = self._asking
        if asking is None or asking.done() or asking is asyncio.current_task():
            self._take_as_done([pair for pair in self._in_hand if not self._was_said(pair)])

    def _take_as_done(self, pairs: Iterable[TopicPartition]) -> None:
        for pair in pairs:
            position, course = self._source.position_of(pair), self._courses.get(pair)
            if position is None or course is None:
                continue
            if pair in self._moved:
                self._courses[pair] = _Course(position)
            else:
                course.done, course.turns = position, course.turns + 1
        self._in_hand.clear()
        self._moved.clear()

    def waits(self, more: int) -> None:
        """So many more callers wait for records."""
        self._waiting += more

    def handled_count(self) -> int:
        """Grows whenever the application moved on since it was last asked for, or waits."""
        seen = (self._asks, self._source.left_to_iterate)
        if seen != self._seen or self._waiting:
            self._seen = seen
            self._handled += 1
        return self._handled

    # Questions.

    def is_in_hand(self, pair: TopicPartition) -> bool:
        """The application has records of it that it may be working on."""
        return pair in self._in_hand and self.done(pair) != self.handed(pair)

    def unfinished(self) -> dict[TopicPartition, range]:
        """Return the offsets of the records that the application has in hand.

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
        """Lost since the application last asked, while it had records of them in hand."""
        return list(self._lost_in_hand)

    def was_taken_before(self, pair: TopicPartition) -> bool:
        """Records of it were taken before it was lost, and none since it is back: what anybody
        knows of its position is of before."""
        return pair in self._taken_before

    def done(self, pair: TopicPartition) -> int | None:
        """Offset after the last record that the application is done with."""
        course = self._courses.get(pair)
        if course is None:
            return None
        if pair not in self._in_hand or self._was_said(pair):
            return course.done
        in_hand_from = self._source.iterated_at(pair)
        return course.done if in_hand_from is None else in_hand_from

    def handed(self, pair: TopicPartition) -> int | None:
        """Offset after the last record that was handed out."""
        course = self._courses.get(pair)
        if course is None:
            return None
        return self._source.position_of(pair) if pair in self._in_hand else course.done

    def _was_said(self, pair: TopicPartition) -> bool:
        """The application committed how far it is, and was handed nothing since."""
        course = self._courses.get(pair)
        if course is None or course.said_at is None or pair in self._moved:
            return False
        return course.said_at == self._source.position_of(pair)

    # Commits.

    def uncommitted(
        self, pairs: Iterable[TopicPartition], *, handed: bool
    ) -> dict[TopicPartition, int]:
        """Positions that are not confirmed as committed: of all that was handed out, or of what is
        done, where that is further than what is committed."""
        found: dict[TopicPartition, int] = {}
        for pair in pairs:
            offset = self.handed(pair) if handed else self.done(pair)
            if offset is None:
                continue
            course = self._courses[pair]
            if handed:
                is_news = offset != course.committed or course.on_the_way > 0
            else:
                is_news = offset > course.committed and offset >= course.floor
            if is_news:
                found[pair] = offset
        return found

    def unsent(self, pairs: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        """Done, and neither committed nor on the way."""
        found = self.uncommitted(pairs, handed=False)
        return {pair: at for pair, at in found.items() if at > self._courses[pair].floor}

    def sent(self, pair: TopicPartition, offset: int, *, by_application: bool) -> Sent | None:
        """This position is on its way; `ended` is to be told what becomes of it."""
        course = self._courses.get(pair)
        if course is None:
            return None
        course.on_the_way += 1
        course.floor = max(course.floor, offset, self.done(pair) or 0)
        return Sent(course, offset, course.turns, self.handed(pair), by_application)

    def ended(
        self, pair: TopicPartition, sent: Sent | None, *, stored: bool, maybe: bool = False
    ) -> None:
        """It was stored, or not; `maybe`: nobody knows."""
        if sent is None:
            return
        course, handed = sent.course, sent.handed
        course.on_the_way -= 1
        if not course.on_the_way:
            course.floor = NOWHERE
        if maybe and handed is not None:
            # What is done meanwhile must not put it back; what is handed out by now may follow.
            course.floor = max(course.floor, min(sent.offset, handed) - 1)
        if not stored:
            return
        course.committed = sent.offset
        if not sent.by_application or handed is None or self._courses.get(pair) is not course:
            return
        if (course.turns, self.handed(pair)) != (sent.turns, handed):
            return  # It went on meanwhile.
        course.done, course.said_at = min(sent.offset, handed), handed
        self._moved.pop(pair, None)
        if pair in self._in_hand:
            self.advanced.set()
