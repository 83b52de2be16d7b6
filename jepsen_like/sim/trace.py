"""The trace describes a simulation's events as text, with a digest that reruns must reproduce."""

from __future__ import annotations

import asyncio
import hashlib
import logging
from typing import Final

from jepsen_like.sim.ports.loop import SimLoop
from jepsen_like.sim.ports.scheduler import Scheduler

LINES_MAX: Final = 200_000
"""The number of lines that are kept. Later lines only update the digest."""
LINES_SHOWN_MAX: Final = 60
"""The number of final lines that are shown for a failure."""


class Trace:
    """A trace collects the lines of a run, each with its virtual time."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.lines: list[str] = []
        self._scheduler = scheduler
        self._digest = hashlib.sha256()

    def add(self, who: str, what: str) -> None:
        """Add a line at the current virtual time."""
        line = f"{self._scheduler.now * 1000:12.3f} ms  {who:<10} {what}"
        self._digest.update(line.encode())
        self._digest.update(b"\n")
        if len(self.lines) < LINES_MAX:
            self.lines.append(line)

    def digest(self) -> str:
        """Return the digest of all lines so far."""
        return self._digest.hexdigest()


EXPLAINED: Final = frozenset(
    {
        "log_damaged",
        "problem_found",
        "replica_damaged",
        "node_failed",
        "cluster_part_failed",
        "group_coordinator_failed",
    }
)
"""Logged errors that do not fail a seed, because faults cause them or other checks cover them.

Corruption is logged when it is found. `cluster` decides whether a node's failure is justified. A
coordinator that failed without cause ends with a state that `coordinator_replay` rejects.
"""


NOT_REPLAYED: Final = (
    "log ERROR: messaging_failed",
    "log ERROR: queue_coordinator_failed",
    "log ERROR: transaction_coordinator_failed",
)
"""Errors that are harmless without a traceback. `replicas` checks that the coordinator catches up.
"""

FULL_DISK: Final = "disk is full"
"""The text in an error's reason that shows that the node lacked space and will retry."""


EXPLAINED_BY_ROT: Final = frozenset(
    {
        "replica_lost",
        "replica_distrusted",
        "metadata_replica_lost",
        "directory_outdated",
        "problem_found",
    }
)
"""Errors that a node may log if its journal, checkpoints or state are damaged or an old copy."""


class TraceLog(logging.Handler):
    """This handler copies the nodes' warnings and errors to the trace, and keeps unexplained
    errors.
    """

    def __init__(self, trace: Trace) -> None:
        super().__init__(logging.WARNING)
        self.errors: list[tuple[str, str, str]] = []
        """The process, event name and full text of each unexplained error."""
        self._trace = trace

    def emit(self, record: logging.LogRecord) -> None:
        """Handle a record. This runs on the event loop of the process that logs it."""
        loop = asyncio._get_running_loop()  # noqa: SLF001  # None outside of loops
        who = loop.name if isinstance(loop, SimLoop) else "outside"
        what = f"log {record.levelname}: {record.getMessage()}"
        if record.exc_info is not None and record.exc_info[1] is not None:
            what += f": {record.exc_info[1]!r}"
        self._trace.add(who, what)
        if (
            record.levelno >= logging.ERROR
            and isinstance(loop, SimLoop)
            and loop.alive
            and record.getMessage() not in EXPLAINED
            and what not in NOT_REPLAYED
            and FULL_DISK not in getattr(record, "reason", "")
        ):
            self.errors.append((who, record.getMessage(), what))
