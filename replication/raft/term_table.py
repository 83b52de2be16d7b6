"""Maps the positions of a log to terms, and finds the point at which two logs diverge.

A log consists of a few runs of entries, one per term. The first position of each run is enough to
look up the term at any position. It is also enough to find, from one rejected AppendEntries, where a
follower's log diverges from the leader's. The Raft thesis (end of section 5.3) backs up by one
entry or one term per round trip. Here a divergence within one conflicting run costs one round trip
(see `next_probe_position`).

An entry can occupy several positions, and a position inside an entry must never be sent as
`previous`. The table does not know all entry boundaries, but it knows enough of them: both ends of
every run, the log's end, and any position that another replica reports with the same term as this
log has there. The last holds because a term has one leader, so the entry is the same in both logs.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from itertools import pairwise

from replication.errors import invariant, raise_violation
from replication.types import LogPosition, Position, Term


class TermTable:
    """Maps each position of a Raft log to its term, by storing the first position of each term.

    Invariant: `_terms` and `_first_positions` are strictly ascending and have the same length.
    `_first_positions[0]` is `start.end`. Both lists are empty exactly when the log is. `end.term` is
    the last of `_terms`, or `start.term` for an empty log.
    """

    __slots__ = ("_first_positions", "_terms", "end", "start")

    def __init__(
        self, start: LogPosition, end: LogPosition, runs: Iterable[tuple[Term, Position]]
    ) -> None:
        """Build the table from ascending (term, first position) pairs, from `start` on."""
        self.start = start
        self.end = end
        self._terms: list[Term] = []
        self._first_positions: list[Position] = []
        for term, first_position in runs:
            if first_position >= end.end:
                break
            if first_position <= start.end:
                self._terms = [term]
                self._first_positions = [start.end]
            else:
                self._terms.append(term)
                self._first_positions.append(first_position)
        if start.end == end.end:
            self._terms = []
            self._first_positions = []
        self._check_invariants()

    def _check_invariants(self) -> None:
        terms = self._terms
        first_positions = self._first_positions
        start = self.start
        end = self.end
        invariant(start.end <= end.end, "a log ends before it starts", start=start, end=end)
        if not terms:
            invariant(start == end, "a log has entries but no terms", start=start, end=end)
            return
        is_ascending = all(term < next_term for term, next_term in pairwise(terms)) and all(
            position < next_position for position, next_position in pairwise(first_positions)
        )
        invariant(
            is_ascending
            and first_positions[0] == start.end
            and terms[0] >= start.term
            and terms[-1] == end.term,
            "a term table does not describe its log",
            start=start,
            end=end,
            terms=terms,
            firsts=first_positions,
        )

    @property
    def runs(self) -> tuple[tuple[Term, Position], ...]:
        """A (term, first position) pair for each term, ascending. The first begins at the log's start."""
        return tuple(zip(self._terms, self._first_positions, strict=True))

    def append(self, term: Term, end: Position) -> None:
        """Extend the log to `end` (exclusive) with entries of `term`."""
        previous_end = self.end
        if term != previous_end.term or not self._terms:
            invariant(
                term >= previous_end.term,
                "terms of a log must not fall",
                term=term,
                end=previous_end,
            )
            self._terms.append(term)
            self._first_positions.append(previous_end.end)
        self.end = LogPosition(term, end)

    def truncate(self, truncation_position: Position) -> None:
        """Forget the terms of all positions from `truncation_position` on."""
        invariant(
            self.start.end <= truncation_position <= self.end.end,
            "a cut lies outside the log",
            cut=truncation_position,
            start=self.start,
            end=self.end,
        )
        kept_term_count = bisect_left(self._first_positions, truncation_position)
        del self._terms[kept_term_count:], self._first_positions[kept_term_count:]
        self.end = (
            LogPosition(self._terms[-1], truncation_position) if kept_term_count else self.start
        )

    def without_positions_below(self, start: Position) -> TermTable:
        """Return the table that remains when the positions below `start` are deleted."""
        term = self.term_at(start)
        if term is None:
            raise_violation("a start lies outside the log", start=start, log=(self.start, self.end))
        return TermTable(LogPosition(term, start), self.end, self.runs)

    def term_at(self, end: Position) -> Term | None:
        """Return the term of the entry that contains position `end - 1`.

        Return `start.term` at the log's start, and None outside [start.end, end.end].
        """
        log_end = self.end
        if end == log_end.end:
            return log_end.term
        start = self.start
        if end <= start.end:
            return start.term if end == start.end else None
        if end > log_end.end:
            return None
        return self._terms[bisect_left(self._first_positions, end) - 1]

    def has_matching_entry(self, position: LogPosition) -> bool:
        """Return whether this log has an entry of the given term that ends at the given position.

        This is Raft's consistency check. The log's own start counts as such a position.
        """
        return self.term_at(position.end) == position.term

    def last_possible_match(self, position: LogPosition) -> LogPosition | None:
        """Return the last point at which this log may still match the leader's log.

        `position` is a (term, end) point in the leader's log. The result is the highest point at or below
        `position.end` whose term is at or below `position.term`, or None if that would lie below this
        log's start. A follower sends it as a hint when it rejects an append.
        """
        start = self.start
        if position.end < start.end or position.term < start.term:
            return None
        index = min(
            bisect_right(self._terms, position.term),
            bisect_left(self._first_positions, position.end),
        )
        if index == 0:
            return start
        return LogPosition(
            self._terms[index - 1], min(position.end, self._end_of_term_at_index(index - 1))
        )

    def next_probe_position(self, hint: LogPosition) -> LogPosition | None:
        """Return the position from which the leader retries after a follower rejected an append.

        `hint` is the follower's `last_possible_match`. If this log has entries of the hint's term, the
        two logs match until that term ends in either of them, and that position is the result.
        Otherwise all the follower's entries of that term conflict, and the result is the end of this
        log's last lower term. The follower's next response then shows where the logs match. The result
        is always an entry boundary. Return None if the logs diverge below this log's start.
        """
        start = self.start
        if hint.end < start.end or hint.term < start.term:
            return None
        if hint.end == start.end:
            return start if hint.term == start.term else None
        index = bisect_right(self._terms, hint.term) - 1
        if index < 0:
            return start
        term = self._terms[index]
        term_end = self._end_of_term_at_index(index)
        if term < hint.term:
            return LogPosition(term, term_end)
        if hint.end <= self._first_positions[index]:
            return LogPosition(self._terms[index - 1], self._first_positions[index])
        return LogPosition(term, min(hint.end, term_end))

    def _end_of_term_at_index(self, index: int) -> Position:
        return (
            self._first_positions[index + 1]
            if index + 1 < len(self._first_positions)
            else self.end.end
        )
