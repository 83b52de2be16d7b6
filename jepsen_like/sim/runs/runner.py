"""This module runs many seeds on all cores, or one seed twice with its trace.

After Ctrl-C or SIGTERM, a run of many seeds starts no more of them, and reports those that ran.
"""

from __future__ import annotations

import ctypes
import itertools
import math
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from jepsen_like.checkers.history import to_json_lines
from jepsen_like.long_runs import RESULTS_DIRECTORY, current_commit, record_run
from jepsen_like.sim.options import (
    COMPACTION_COUNTED,
    FAULTS,
    GROUP_FAULTS,
    MESSAGING_COUNTED,
    MQTT_COUNTED,
    PROTOCOLS_COUNTED,
    QUEUES_FROM,
    RANGES,
    TIERED_COUNTED,
    TRANSACTIONS_COUNTED,
    SimOptions,
    draw_options,
)
from jepsen_like.sim.runs.apart import ChildDied, call_apart
from jepsen_like.sim.runs.failure import Failure, shrink_failure, violations_shown
from jepsen_like.sim.runs.narrowing import Narrowing
from jepsen_like.sim.runs.shrink import Tried
from jepsen_like.sim.runs.struck import never_struck, struck_shown
from jepsen_like.sim.simulation import NOT_JUDGED, Outcome, simulate
from jepsen_like.sim.trace import LINES_SHOWN_MAX

COVERAGE_SEEDS: Final = 200
"""The number of seeds from which a run fails if some fault never took effect."""
PROGRESS_SEEDS: Final = 100
NOT_DETERMINISTIC: Final = "NOT DETERMINISTIC: the seed passed when it was run again"
SHRUNK_MAX: Final = 3
"""The number of failing seeds that a run shrinks. Later ones are printed as they are."""
INTERRUPTIONS: Final = (signal.SIGINT, signal.SIGTERM)
PR_SET_PDEATHSIG: Final = 1
"""Linux's prctl option that requests a signal when the parent process ends."""
RESULTS: Final = RESULTS_DIRECTORY / "seeds.txt"


@dataclass(frozen=True, slots=True)
class Summary:
    """A summary is the result of one seed that a worker process returns."""

    seed: int
    violations: list[str]
    events: int
    virtual_s: float
    cpu_s: float
    strikes: dict[str, int] = field(default_factory=dict)
    counts: dict[str, int] = field(default_factory=dict)
    trace: list[str] = field(default_factory=list)
    """The last lines of the trace, if the seed failed."""


def summarize(seed: int) -> Summary:
    """Run a seed in its own process. The reported CPU time is that of the whole process."""
    try:
        summary, cpu_s = call_apart(lambda: _summarize(seed))
    except ChildDied as death:
        return Summary(seed, [str(death)], 0, 0.0, 0.0)
    return replace(summary, cpu_s=cpu_s)


def _summarize(seed: int) -> Summary:
    outcome = simulate(seed, process_ends=True)
    return Summary(
        seed=seed,
        violations=outcome.violations,
        events=outcome.events,
        virtual_s=outcome.virtual_s,
        cpu_s=outcome.cpu_s,
        strikes=outcome.strikes,
        counts=outcome.counts,
        trace=outcome.trace[-LINES_SHOWN_MAX:] if outcome.violations else [],
    )


def try_narrowed(options: SimOptions) -> Tried:
    """Run a seed with reduced options, for the shrinker."""
    outcome = simulate(options.seed, options)
    return Tried(
        outcome.violations,
        outcome.strikes,
        outcome.strikes_tried,
        outcome.load_ms,
        outcome.trace[-LINES_SHOWN_MAX:],
    )


def print_shrunk(seed: int, within_s: float) -> None:
    """Shrink a failing seed, and print its smallest case with the command that replays it."""
    shrunk = shrink_failure(seed, try_narrowed, within_s)
    print(shrunk or f"seed {seed}: {NOT_DETERMINISTIC}", flush=True)


def failure_of(summary: Summary, shrink_s: float) -> str:
    """Return the report of a failed seed, which is shrunk first if `shrink_s` is above 0."""
    as_it_is = Failure(summary.seed, summary.violations, summary.trace)
    if shrink_s <= 0:
        return str(as_it_is)
    shrunk = shrink_failure(summary.seed, try_narrowed, shrink_s)
    return str(shrunk) if shrunk else f"{as_it_is}\n{NOT_DETERMINISTIC}"


@dataclass(slots=True)
class Totals:
    """These totals accumulate the results of many seeds."""

    seeds: int = 0
    failed: list[int] = field(default_factory=list)
    strikes: Counter[str] = field(default_factory=Counter)
    counts: Counter[str] = field(default_factory=Counter)
    events: int = 0
    cpu_s: float = 0.0
    elapsed_s: float = 0.0
    slowest: tuple[float, int] = (0.0, 0)
    may_have_groups: bool = False
    """Whether a seed without a queue has run. Only such seeds have consumer groups."""
    compaction_seeds: int = 0
    transaction_seeds: int = 0
    tiered_seeds: int = 0
    messaging_seeds: int = 0
    mqtt_seeds: int = 0
    protocol_seeds: int = 0

    def add(self, summary: Summary) -> None:
        """Add the result of one seed."""
        self.may_have_groups |= summary.seed < QUEUES_FROM
        self.compaction_seeds += summary.seed in RANGES["compaction"]
        self.transaction_seeds += summary.seed in RANGES["transactions"]
        self.tiered_seeds += summary.seed in RANGES["tiered"]
        self.messaging_seeds += summary.seed in RANGES["messaging"]
        self.mqtt_seeds += summary.seed in RANGES["mqtt"]
        self.protocol_seeds += summary.seed in RANGES["protocols"]
        self.seeds += 1
        self.strikes.update(summary.strikes)
        self.counts.update(summary.counts)
        self.events += summary.events
        self.cpu_s += summary.cpu_s
        self.slowest = max(self.slowest, (summary.cpu_s, summary.seed))
        if summary.violations:
            self.failed.append(summary.seed)

    @property
    def never_struck(self) -> list[str]:
        """The faults that never took effect, if enough seeds ran to expect all of them."""
        if self.seeds < COVERAGE_SEEDS:
            return []
        impossible = () if self.may_have_groups else GROUP_FAULTS
        never = never_struck(self.strikes)
        if self.compaction_seeds >= COVERAGE_SEEDS:
            never += never_struck(self.strikes, COMPACTION_COUNTED)
        if self.transaction_seeds >= COVERAGE_SEEDS:
            never += never_struck(self.strikes, TRANSACTIONS_COUNTED)
        if self.tiered_seeds >= COVERAGE_SEEDS:
            never += never_struck(self.strikes, TIERED_COUNTED)
        if self.messaging_seeds >= COVERAGE_SEEDS:
            never += never_struck(self.strikes, MESSAGING_COUNTED)
        if self.mqtt_seeds >= COVERAGE_SEEDS:
            never += never_struck(self.strikes, MQTT_COUNTED)
        if self.protocol_seeds >= COVERAGE_SEEDS:
            never += never_struck(self.strikes, PROTOCOLS_COUNTED)
        return [name for name in never if name not in impossible]

    @property
    def green(self) -> bool:
        """Whether no seed failed and every expected fault took effect."""
        return not self.failed and not self.never_struck

    def __str__(self) -> str:
        lines = [
            f"faults: {struck_shown(self.strikes)}",
            "counts: " + ", ".join(f"{name} {number:,}" for name, number in self.counts.items()),
        ]
        if self.compaction_seeds:
            lines.append(f"compaction: {struck_shown(self.strikes, COMPACTION_COUNTED)}")
        if self.transaction_seeds:
            lines.append(f"transactions: {struck_shown(self.strikes, TRANSACTIONS_COUNTED)}")
        if self.tiered_seeds:
            lines.append(f"tiered: {struck_shown(self.strikes, TIERED_COUNTED)}")
        if self.messaging_seeds:
            lines.append(f"messaging: {struck_shown(self.strikes, MESSAGING_COUNTED)}")
        if self.mqtt_seeds:
            lines.append(f"mqtt: {struck_shown(self.strikes, MQTT_COUNTED)}")
        if self.protocol_seeds:
            lines.append(f"protocols: {struck_shown(self.strikes, PROTOCOLS_COUNTED)}")
        if self.never_struck:
            lines.append(f"NEVER TRIED: {', '.join(self.never_struck)}")
        return "\n".join(lines)


def run_many(
    start: int, count: int, processes: int, *, shrink_s: float, only: Sequence[str] = ()
) -> bool:
    """Run `count` seeds, print the failures and a summary, and return whether all passed.

    The first failures are shrunk, each for at most `shrink_s` seconds.
    """
    seeds = itertools.islice(_seeds(start, only), count)
    totals = _run_all(seeds, processes, math.inf, shrink_s)
    print(totals)
    print(_result_line(start, totals))
    return totals.green and totals.seeds == count


def run_for(
    start: int, minutes: float, processes: int, *, shrink_s: float, only: Sequence[str] = ()
) -> bool:
    """Run seeds like `run_many`, but for `minutes`, and record the run in the results file."""
    commit = current_commit()
    totals = _run_all(_seeds(start, only), processes, 60 * minutes, shrink_s)
    print(totals)
    line = _result_line(start, totals)
    print(line)
    record_run(RESULTS, "+".join(only) or "all", commit, line)
    return totals.green


def _seeds(start: int, only: Sequence[str]) -> Iterator[int]:
    """Iterate over the seeds from `start` on that have all the options in `only` switched on."""
    end = min((RANGES[name].stop for name in only if name in RANGES), default=1 << 62)
    drawn: Iterator[SimOptions] = map(draw_options, range(start, end))
    return (options.seed for options in drawn if all(getattr(options, name) for name in only))


def _run_all(seeds: Iterable[int], processes: int, within_s: float, shrink_s: float) -> Totals:
    totals = Totals()
    began = time.perf_counter()
    with _interruptions() as is_interrupted:
        begun = itertools.takewhile(
            lambda _: time.perf_counter() < began + within_s and not is_interrupted(), seeds
        )
        for summary in _summaries(begun, processes):
            totals.add(summary)
            if summary.violations:
                is_shrunk = len(totals.failed) <= SHRUNK_MAX and not is_interrupted()
                print(failure_of(summary, shrink_s if is_shrunk else 0.0), flush=True)
            elif totals.seeds % PROGRESS_SEEDS == 0:
                told = f"{totals.seeds} seeds, {len(totals.failed)} failed"
                print(told, file=sys.stderr, flush=True)
    totals.elapsed_s = time.perf_counter() - began
    return totals


@contextmanager
def _interruptions() -> Iterator[Callable[[], bool]]:
    """Yield a function that returns whether an interrupt arrived. Use it in the main thread only."""
    interrupted: list[int] = []
    before = {
        signal_number: signal.signal(
            signal_number, lambda signalled, _: interrupted.append(signalled)
        )
        for signal_number in INTERRUPTIONS
    }
    try:
        yield lambda: bool(interrupted)
    finally:
        for signal_number, handler in before.items():
            signal.signal(signal_number, handler)


def _result_line(start: int, totals: Totals) -> str:
    return (
        f"{totals.seeds} seeds from {start}: {len(totals.failed)} failed"
        f" {sorted(totals.failed) if totals.failed else ''}"
        f" | {totals.seeds / totals.elapsed_s:.2f} seeds/s,"
        f" {totals.cpu_s / totals.seeds:.2f} CPU-seconds a seed (slowest:"
        f" {totals.slowest[0]:.2f}, seed {totals.slowest[1]}) | {totals.events:,} events,"
        f" {totals.events / totals.cpu_s:,.0f}/s a core"
        f" | {sum(totals.strikes[name] for name in FAULTS):,} faults{_reservations(totals)}"
    )


def _reservations(totals: Totals) -> str:
    """Return notes on what a run left unchecked, even if no seed failed."""
    said = [f"{name} never took effect" for name in totals.never_struck]
    if totals.counts[NOT_JUDGED]:
        said.append(f"{totals.counts[NOT_JUDGED]} histories of appends not judged")
    return "".join(f" | {each}" for each in said)


def begin_worker() -> None:
    """Prepare a worker process, and load what every run uses so that forked children inherit it.

    The worker ignores interrupts, which may reach all of a run's processes, so that its current
    seed finishes. It is killed when its parent ends, for whatever reason.
    """
    for signal_number in INTERRUPTIONS:
        signal.signal(signal_number, signal.SIG_IGN)
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
    simulate(0, replace(draw_options(0), load_ms=0.0))


def _summaries(seeds: Iterator[int], processes: int) -> Iterator[Summary]:
    """Yield summaries as seeds finish. Seeds are taken lazily, so `seeds` can enforce a deadline."""
    if processes == 1:
        yield from map(summarize, seeds)
        return
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(processes, context, begin_worker) as pool:
        running = {pool.submit(summarize, seed) for seed in itertools.islice(seeds, processes)}
        while running:
            done, running = wait(running, return_when=FIRST_COMPLETED)
            for future in done:
                yield future.result()
            missing = processes - len(running)
            running |= {pool.submit(summarize, seed) for seed in itertools.islice(seeds, missing)}


def run_twice(seed: int, narrowing: Narrowing, history_file: str) -> bool:
    """Run a seed here and in a process with different string hashes, and print its trace."""
    options = narrowing.apply(draw_options(seed))
    print(f"seed {seed}:\n{options}")
    outcome = simulate(seed, options)
    for line in outcome.trace:
        print(line)
    if history_file:
        with open(history_file, "w", encoding="utf-8") as file:  # noqa: PTH123
            file.write(to_json_lines(outcome.history))
        if options.closed:
            Path(f"{history_file}.access").write_text(to_json_lines(outcome.access_history))
    again = digest_elsewhere(seed, narrowing, hash_seed=seed % 1_000 + 1)
    print_result(outcome)
    if again != outcome.digest:
        print(f"NOT DETERMINISTIC: {outcome.digest} and {again} are the digests of two runs")
        return False
    print(f"both runs have the digest {again}")
    return not outcome.violations


def print_result(outcome: Outcome) -> None:
    """Print the counts and violations of one seed."""
    faults = {name: number for name, number in outcome.strikes.items() if number}
    print(f"faults: {faults}")
    print(f"counts: {outcome.counts}")
    print(
        f"{outcome.events:,} events, {outcome.virtual_s:.1f} virtual seconds,"
        f" {outcome.cpu_s:.2f} CPU-seconds"
    )
    if outcome.violations:
        print("\n".join(violations_shown(outcome.seed, outcome.violations)))
    else:
        print("no violation")


def digest_elsewhere(seed: int, narrowing: Narrowing | None = None, *, hash_seed: int) -> str:
    """Run a seed in another process, and return its digest."""
    environment = {**os.environ, "PYTHONHASHSEED": str(hash_seed)}
    done = subprocess.run(  # this module, with a number
        [
            sys.executable,
            "-m",
            "jepsen_like.sim",
            "--digest",
            str(seed),
            *(narrowing or Narrowing()).arguments(),
        ],
        env=environment,
        capture_output=True,
        text=True,
        check=True,
    )
    return done.stdout.split()[-1]
