"""Processes: running them so that none is left behind, and what they use."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable, Coroutine, Iterable, Sequence
from pathlib import Path
from subprocess import PIPE
from typing import Any, NoReturn

TICKS_PER_S = os.sysconf("SC_CLK_TCK")
PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


def run_and_exit(main: Coroutine[Any, Any, int]) -> NoReturn:
    """Exit with its result. Signals cancel it, so that it ends its servers and removes their data."""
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
    """Run a command in a session of its own; it is killed if this is cancelled.

    When it fails, prints the end of its output and raises RuntimeError with the last line.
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
    """Of all their threads so far, user and system."""
    ticks = 0
    for pid in pids:
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / TICKS_PER_S


def stopwatch(pids: Sequence[int]) -> Callable[[int], dict[str, float]]:
    """Gives, for the records done from now on, their rate and their CPU here and in the nodes."""
    nodes_cpu, cpu, begin = cpu_seconds(pids), time.process_time(), time.perf_counter()
    return lambda records: {
        "records_per_s": records / (time.perf_counter() - begin),
        "client_cpu_us": (time.process_time() - cpu) / records * 1e6,
        "nodes_cpu_us": (cpu_seconds(pids) - nodes_cpu) / records * 1e6,
    }


def resident_mb(pid: int) -> float:
    """Resident memory, in millions of bytes."""
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * PAGE_BYTES / 1e6
