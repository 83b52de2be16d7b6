"""Tracks the state of one gateway's own move tasks, beyond the labels that all gateways read."""

from __future__ import annotations

from typing import Final

from streamlog.model.shares import Shares

RUNNING_MAX: Final = 100
UNSAVED_MAX: Final = 1_000


class Moves:
    """The move tasks of one gateway."""

    def __init__(self) -> None:
        self.running = Shares(RUNNING_MAX)
        self.unsaved: dict[tuple[str, str], str] = {}
        """The final reports that could not be stored in the cluster, by queue and task id."""

    def keep(self, queue: str, task_id: str, report: str) -> None:
        """Remember a final report, and forget the oldest one if there are too many."""
        self.unsaved[queue, task_id] = report
        if len(self.unsaved) > UNSAVED_MAX:
            del self.unsaved[next(iter(self.unsaved))]
