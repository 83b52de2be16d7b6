"""This module runs each workload in rounds, in which the systems take turns.

A machine's speed drifts, so systems that were measured minutes apart cannot be compared. All
clusters that a workload needs therefore run at the same time, and only one of them has load.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Any

from benchmarks.clients.process import Figures
from benchmarks.report import Line, Results
from benchmarks.summary import failure, listed
from benchmarks.system import System
from benchmarks.workloads import Amounts, warm_up

TURN_WITHIN_S = 300


@dataclass(frozen=True, slots=True)
class Side:
    """A side is one column of the report. Sides of the same kind share a cluster."""

    name: str
    kind: type[System]
    topic_settings: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Workload:
    """A workload says what one turn does, which sides take turns, and what the report shows."""

    run: Callable[[Any, Amounts], Awaitable[Figures]]
    lines: Sequence[Line]
    sides: Sequence[Side]
    more_sides: Sequence[Side] = ()
    """A quick run leaves these sides out."""
    spoils_the_cluster: bool = False
    """If this is set, the cluster is replaced after each turn."""
    needs_new_cluster: bool = False
    """If this is set, a cluster that an earlier workload has used is replaced first."""
    turn_within_s: float | None = None
    """This overrides TURN_WITHIN_S."""


class Rounds:
    """This class starts each cluster when it is first needed, and stops it after its last turn."""

    def __init__(self, amounts: Amounts, results: Results) -> None:
        self._amounts, self._results = amounts, results
        self._running: dict[type[System], tuple[System, AsyncExitStack]] = {}
        self._unavailable: set[type[System]] = set()
        self._last: System | None = None
        """This running cluster had the last turn."""

    async def run(self, workloads: Mapping[str, Workload]) -> None:
        """Add the figures and the failures of these workloads to the results."""
        left = dict(workloads)
        try:
            for name, workload in workloads.items():
                begin = time.perf_counter()
                await self._measure(name, left.pop(name))
                seconds = round(time.perf_counter() - begin)
                print(f"{name} took {seconds} s, including any starts.", file=sys.stderr)
                needed = {side.kind for each in left.values() for side in each.sides}
                for kind in {side.kind for side in workload.sides} - needed:
                    await self._stop(kind)
        finally:
            for kind in list(self._running):
                await self._stop(kind)

    async def _measure(self, name: str, workload: Workload) -> None:
        """Run all rounds. Each round begins with another side, and a side that fails drops out."""
        found: dict[str, list[Figures]] = {side.name: [] for side in workload.sides}
        sides = list(workload.sides)
        for _ in range(self._results.rounds):
            for side in [side for side in sides if side.name in found]:
                if (figures := await self._turn(name, workload, side)) is None:
                    del found[side.name]
                else:
                    found[side.name].append(figures)
            sides = sides[1:] + sides[:1]
        self._results.figures[name] = found

    async def _turn(self, name: str, workload: Workload, side: Side) -> Figures | None:
        if workload.needs_new_cluster:
            await self._stop(side.kind)
        if (system := await self._cluster(side.kind)) is None:
            return None
        system.topic_settings, begin = side.topic_settings, time.perf_counter()
        # The leftover work of the last turn must not fall into this one.
        system.predecessor, self._last = None if self._last is system else self._last, system
        try:
            async with asyncio.timeout(workload.turn_within_s or TURN_WITHIN_S):
                figures = await workload.run(system, self._amounts)
        except Exception as error:
            self._fail(f"{side.name}: {name} {failure(error)}")
            await self._stop(side.kind)
            return None
        seconds = time.perf_counter() - begin
        print(f"{side.name}: {name}, {seconds:.0f} s: {listed(figures)}", file=sys.stderr)
        if workload.spoils_the_cluster:
            await self._stop(side.kind)
        return figures

    async def _cluster(self, kind: type[System]) -> System | None:
        """Return a warmed-up cluster, or None if this kind has ever failed to start."""
        if kind not in self._running and kind not in self._unavailable:
            print(f"{kind.name}: starting and warming up …", file=sys.stderr)
            begin = time.perf_counter()
            try:
                async with AsyncExitStack() as stack:
                    system = await stack.enter_async_context(kind.running())
                    await asyncio.wait_for(warm_up(system, self._amounts), TURN_WITHIN_S)
                    self._results.systems[kind.name] = system.description()
                    self._running[kind] = system, stack.pop_all()
                seconds = time.perf_counter() - begin
                print(f"{kind.name}: ready after {seconds:.0f} s", file=sys.stderr)
            except Exception as error:
                self._fail(f"{kind.name}: its start {failure(error)}")
                self._unavailable.add(kind)
        return self._running[kind][0] if kind in self._running else None

    async def _stop(self, kind: type[System]) -> None:
        if kind in self._running:
            system, stack = self._running.pop(kind)
            self._last = None if self._last is system else self._last
            await stack.aclose()

    def _fail(self, text: str) -> None:
        print(text, file=sys.stderr)
        if text not in self._results.failures:  # Two kinds of cluster may lack the same program.
            self._results.failures.append(text)
