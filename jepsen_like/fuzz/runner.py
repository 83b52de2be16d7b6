"""The runner feeds a target's inputs to a child process, and limits their time and memory.

An input depends only on its seed. The child first writes the seed to shared memory, so the parent
can report it even after a crash in C. No limit uses the wall clock, so a busy machine causes no
failures.
"""

from __future__ import annotations

import ctypes
import faulthandler
import gc
import multiprocessing
import os
import resource
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Final

from replication.types import interned_replica
from streamlog.model.messaging import envelope

FAILURES_MAX: Final = 5
"""The number of failures after which a run ends."""
GROWTH_BLOCKS_MAX: Final = 50_000
"""The allowed growth in Python's allocated blocks, about one per object. Small caches fit into it.
"""
GROWTH_MIB_MAX: Final = 64
_ADDRESS_SPACE_BYTES: Final = 4 << 30
_LOOK_S: Final = 0.2
_ASLEEP_LOOKS_MAX: Final = 10

Check = Callable[[Random], str | Iterable[str]]
"""A function that builds and feeds one input, and names its outcomes. Any exception is a failure.
"""


@dataclass(frozen=True, slots=True)
class Target:
    """A target names what is fuzzed, and limits what one input may cost."""

    name: str
    prepare: Callable[[], Check]
    quick_inputs: int
    """The number of inputs in CI. A longer run measures memory growth at this interval."""
    cpu_s_max: float = 2.0
    memory_mib_max: int = 128
    """The allowed peak memory above what the process used after `prepare`."""


@dataclass(slots=True)
class Result:
    """This is the result of one run. Each failure ends with the command that replays it."""

    inputs: int = 0
    cpu_s: float = 0.0
    peak_mib: int = 0
    failures: list[str] = field(default_factory=list)


class _Progress(ctypes.Structure):
    _fields_ = (("seed", ctypes.c_int64), ("peak_mib", ctypes.c_int64), ("grew", ctypes.c_bool))


def run(target: Target, seeds: range, seconds: float) -> Result:
    """Fuzz a target until the seeds or the time run out. After a failure, a new child continues."""
    result, until = Result(), time.monotonic() + seconds
    context = multiprocessing.get_context("fork")
    cpu_before_s = _children_cpu_s()
    while (rest := seeds[result.inputs :]) and len(result.failures) < FAILURES_MAX:
        progress = context.RawValue(_Progress, rest.start)
        child = context.Process(target=_feed, args=(target, rest, until, progress), daemon=True)
        child.start()
        why = _watch(child, progress)
        result.inputs = progress.seed + 1 - seeds.start
        result.peak_mib = max(result.peak_mib, progress.peak_mib)
        if why is None:
            break
        first = rest.start if progress.grew else progress.seed
        result.failures.append(
            f"{why}: python -m jepsen_like.fuzz --target {target.name} --seed {first}"
            f" --inputs {progress.seed + 1 - first}"
        )
        print(result.failures[-1], flush=True)
    result.cpu_s = _children_cpu_s() - cpu_before_s
    return result


def _children_cpu_s() -> float:
    times = os.times()
    return times.children_user + times.children_system


def _watch(child: multiprocessing.process.BaseProcess, progress: _Progress) -> str | None:
    """Wait for the child to end, and return why it failed, or None.

    A child that keeps sleeping on one input counts as hung. One that only waits for a core does
    not.
    """
    seed, asleep = progress.seed, 0
    while child.exitcode is None:
        assert child.pid is not None
        state = Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()[0]
        seed, asleep = progress.seed, asleep + 1 if (state, seed) == ("S", progress.seed) else 0
        if asleep == _ASLEEP_LOOKS_MAX:
            os.kill(child.pid, signal.SIGVTALRM)
        child.join(_LOOK_S)
    if child.exitcode == -signal.SIGVTALRM:
        return "hang"
    if child.exitcode < 0:
        return f"crash ({signal.Signals(-child.exitcode).name})"
    return None if child.exitcode == 0 else "leak" if progress.grew else "failure"


def _feed(target: Target, seeds: range, until: float, progress: _Progress) -> None:
    """Run the inputs in the child. The CPU timer's signal prints the stack and kills, even in C."""
    parent = os.getppid()
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    faulthandler.enable()
    faulthandler.register(signal.SIGVTALRM, chain=True)
    resource.setrlimit(resource.RLIMIT_AS, (_ADDRESS_SPACE_BYTES, _ADDRESS_SPACE_BYTES))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    check = target.prepare()
    blocks_before, mib_before = _retained()
    outcomes: Counter[str] = Counter()
    for count, seed in enumerate(seeds, start=1):
        progress.seed = seed
        signal.setitimer(signal.ITIMER_VIRTUAL, target.cpu_s_max)
        named = check(Random(seed))
        outcomes.update([named] if isinstance(named, str) else named)
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        progress.peak_mib = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10
        if (used_mib := progress.peak_mib - mib_before) > target.memory_mib_max:
            sys.exit(f"{used_mib} MiB were in use, at most {target.memory_mib_max} may")
        last = seed == seeds[-1] or time.monotonic() >= until or os.getppid() != parent
        if last or count % target.quick_inputs == 0:
            blocks, mib = _retained()
            if blocks - blocks_before > GROWTH_BLOCKS_MAX or mib - mib_before > GROWTH_MIB_MAX:
                progress.grew = True
                sys.exit(f"{blocks - blocks_before} blocks and {mib - mib_before} MiB are retained")
        if last:
            break
    for outcome, count in sorted(outcomes.items()):
        print(f"  {outcome}: {count:,}")


def _retained() -> tuple[int, int]:
    """Return the allocated blocks and resident MiB, without garbage and glibc's free memory."""
    # These caches are bounded, but large enough to look like leaks.
    interned_replica.cache_clear()
    envelope.forget_cached_envelopes()
    gc.collect()
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        trim(0)
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return sys.getallocatedblocks(), pages * resource.getpagesize() >> 20
