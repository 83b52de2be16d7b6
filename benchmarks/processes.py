"""This module runs processes so that none is left behind, and measures what they use."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from pathlib import Path
from subprocess import PIPE
from typing import Any, NoReturn

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")
PROBE_RECORDS = 1_000
WARM_UP_S = 0.5


def run_and_exit(main: Coroutine[Any, Any, int]) -> NoReturn:
    """Run `main`, and exit with its result. A signal cancels it, so it can stop its servers."""
    with asyncio.Runner() as runner:
        loop = runner.get_loop()
        task = loop.create_task(main)
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            loop.add_signal_handler(number, task.cancel)
        try:
            sys.exit(loop.run_until_complete(task))
        except asyncio.CancelledError:
            sys.exit("interrupted")


async def output_of(name: str, command: Sequence[str], **variables: str) -> str:
    """Run a command in its own session, and return its output. Cancelling this kills it.

    If the command fails, the end of its output is printed, and RuntimeError has the last line.
    """
    process = await asyncio.create_subprocess_exec(
        *command, stdout=PIPE, stderr=PIPE, env=os.environ | variables, start_new_session=True
    )
    try:
        output, errors = await process.communicate()
    finally:
        if process.returncode is None:
            os.killpg(process.pid, signal.SIGKILL)
            await process.communicate()
    if process.returncode:
        lines = (output + errors).decode(errors="replace").strip().splitlines() or ["no output"]
        print(*lines[-30:], sep="\n", file=sys.stderr)
        raise RuntimeError(f"{name} ended with code {process.returncode}: {lines[-1]}")
    return output.decode()


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the user and system CPU time that these processes have used so far."""
    ticks = 0
    for pid in pids:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / TICKS_PER_S


def stopwatch(pids: Sequence[int]) -> Callable[[int], dict[str, float]]:
    """Start timing, and return a function that gives the rate and CPU time for a count of records."""
    nodes_cpu, cpu, begin = cpu_seconds(pids), time.process_time(), time.perf_counter()
    return lambda records: {
        "records_per_s": records / (time.perf_counter() - begin),
        "client_cpu_us": (time.process_time() - cpu) / records * 1e6,
        "nodes_cpu_us": (cpu_seconds(pids) - nodes_cpu) / records * 1e6,
    }


async def timed_runs(
    send: Callable[[int], Awaitable[dict[str, float]]], seconds: float, pids: Sequence[int]
) -> dict[str, float]:
    """Run a load generator that takes a count of records, so that its last run takes about `seconds`.

    `send` runs it in child processes, and returns at least "records_per_s". A probe and a warm-up
    come first, and each rate gives the next count. "records" is the sum of all three runs.
    """
    records, untimed_records = PROBE_RECORDS, 0
    for next_run_s in WARM_UP_S, seconds:
        rate = (await send(records))["records_per_s"]
        untimed_records += records
        records = max(PROBE_RECORDS, round(rate * next_run_s))
    nodes_cpu, clients_cpu = cpu_seconds(pids), _children_cpu_seconds()
    return await send(records) | {
        "client_cpu_us": (_children_cpu_seconds() - clients_cpu) / records * 1e6,
        "nodes_cpu_us": (cpu_seconds(pids) - nodes_cpu) / records * 1e6,
        "records": untimed_records + records,
    }


def _children_cpu_seconds() -> float:
    """Return the CPU time of the child processes that have ended."""
    times = os.times()
    return times.children_user + times.children_system


def resident_mb(pid: int) -> float:
    """Return a process's resident memory, in millions of bytes."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * PAGE_BYTES / 1e6


def peak_watch(pid: int) -> Callable[[], float]:
    """Return a function that gives the most MB by which the resident memory has grown since now."""
    Path(f"/proc/{pid}/clear_refs").write_text("5")  # This resets the peak: see proc(5).
    before_mb = resident_mb(pid)

    def growth_mb() -> float:
        status = Path(f"/proc/{pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) * 1_024 / 1e6 - before_mb

    return growth_mb
