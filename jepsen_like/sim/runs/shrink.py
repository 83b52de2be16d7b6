"""The shrinker removes faults, strikes, operations and clients from a seed while it still fails.

It is greedy and tries the biggest steps first, until nothing more can be removed or time is up:

1. Drop the strikes and the load that came after the violation.
2. Halve the number of strikes, repeatedly.
3. Drop each kind of fault that struck.
4. Use fewer operations, producers, consumers, consumer groups and members.
5. Drop single strikes, if few are left.

Each attempt is a full run. It counts as failing only if its first violation is of the same kind, so
that the smallest case shows the original defect. Single bytes or messages cannot be dropped,
because a run derives them from its seed and has no list of them.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from typing import Final

from jepsen_like.sim.options import SimOptions, draw_options
from jepsen_like.sim.runs.narrowing import Narrowing

WITHIN_S: Final = 60.0
"""The default time limit, in real seconds."""
SINGLE_STRIKES_MAX: Final = 16
"""The number of remaining strikes up to which each is tried individually."""
LOAD_STEP_MS: Final = 500


@dataclass(frozen=True, slots=True)
class Tried:
    """This is the result of one run of a narrowed seed."""

    violations: list[str]
    strikes: dict[str, int]
    strikes_tried: int
    """The number of strikes before the end, including those that had no effect."""
    ended_load_ms: float
    """The time from the start of the load to the end of the run."""
    trace: list[str] = field(default_factory=list)
    """The last lines of the trace."""


Run = Callable[[SimOptions], Tried]


@dataclass(frozen=True, slots=True)
class Shrunk:
    """This is the smallest failing case that the shrinker found."""

    narrowing: Narrowing
    violations: list[str]
    trace: list[str]
    """The last lines of its trace."""
    runs: int
    finished: bool
    """Whether nothing more can be removed. It is False if time ran out."""


def kind_of(violation: str) -> str:
    """Return a violation's kind: its checker or exception, and the first word of its message."""
    name, _, message = violation.partition(":")
    return " ".join((name, *message.split(maxsplit=1)[:1]))


def shrink(seed: int, run: Run, *, within_s: float = WITHIN_S) -> Shrunk | None:
    """Return a small failing case of a seed, or None if the seed passes."""
    return _Shrinker(seed, run, within_s).shrink()


class _Shrinker:
    """This class shrinks one seed.

    Invariant: `seen` is the result of the failing run with `best`.
    """

    def __init__(self, seed: int, run: Run, within_s: float) -> None:
        self._options = draw_options(seed)
        self._run = run
        self._deadline = time.monotonic() + within_s
        self._runs = 0
        self._kind = ""
        self.best = Narrowing()
        self.seen = Tried([], {}, 0, 0.0)

    def shrink(self) -> Shrunk | None:
        self._runs += 1
        self.seen = self._run(self._options)
        if not self.seen.violations:
            return None
        self._kind = kind_of(self.seen.violations[0])
        finished = self._passes()
        seen = self.seen
        return Shrunk(self.best, seen.violations, seen.trace, self._runs, finished)

    def _passes(self) -> bool:
        """Try reductions until none succeeds, and return False if time runs out first."""
        while True:
            before = self.best
            for candidate in self._candidates():
                if time.monotonic() > self._deadline:
                    return False
                self._try(candidate)
            if self.best == before:
                return True

    def _try(self, candidate: Narrowing) -> None:
        self._runs += 1
        found = self._run(candidate.apply(self._options))
        if found.violations and kind_of(found.violations[0]) == self._kind:
            self.best, self.seen = candidate, found

    def _candidates(self) -> Iterator[Narrowing]:
        """Yield reductions, each narrower than `best` is at that moment."""
        if self.best.strikes is None and self._options.faults:
            yield replace(self.best, strikes=self.seen.strikes_tried)
        load_ms = LOAD_STEP_MS * (1 + int(self.seen.ended_load_ms) // LOAD_STEP_MS)
        if load_ms < self._now.load_ms:
            yield replace(self.best, load_ms=load_ms)
        yield from self._fewer_strikes()
        for fault in self._options.faults:
            if fault not in self.best.without and self.seen.strikes.get(fault):
                yield replace(self.best, without=(*self.best.without, fault))
        if self._now.producers > 1:
            yield replace(self.best, producers=1)
        if self._now.consumers > 0:
            yield replace(self.best, consumers=0)
        for groups in range(self._now.groups):
            yield replace(self.best, groups=groups)
        if self._now.groups and self._now.members > 1:
            yield replace(self.best, members=self._now.members - 1)
        for part in (1 / 16, 1 / 4, 1 / 2, 3 / 4):
            records = int(part * self._now.records_per_producer)
            if records:
                yield replace(self.best, operations=records)
        strikes = self.best.strikes or 0
        for number in range(strikes if strikes <= SINGLE_STRIKES_MAX else 0):
            if number not in self.best.skip:
                yield replace(self.best, skip=tuple(sorted((*self.best.skip, number))))

    def _fewer_strikes(self) -> Iterator[Narrowing]:
        """Yield candidates that bisect the number of strikes that the failure needs."""
        low = -1
        while (high := self.best.strikes or 0) - low > 1:
            middle = (low + high) // 2
            yield replace(self.best, strikes=middle)
            if self.best.strikes != middle:
                low = middle

    @property
    def _now(self) -> SimOptions:
        """The seed's options with `best` applied."""
        return self.best.apply(self._options)
