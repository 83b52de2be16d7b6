"""Holds the in-memory state of the SQS message move tasks that this gateway runs.

The status that all gateways can read is stored separately, in the labels of the dead-letter queue.
"""

from __future__ import annotations

from typing import Final

from streamlog.model.shares import SharedLimit

RUNNING_MAX: Final = 100
UNSAVED_MOVE_REPORTS_MAX: Final = 1_000


class LocalMoveTasks:
    """A gateway's limit on running SQS message move tasks, and their results that it could not save."""

    def __init__(self) -> None:
        self.running_task_limit = SharedLimit(RUNNING_MAX)
        self.unsaved_reports: dict[tuple[str, str], str] = {}
        """The final reports that could not be stored in the cluster, by queue and task id."""

    def keep_unsaved_report(self, queue: str, task_id: str, report: str) -> None:
        """Keep a move task's final status in memory, because it could not be saved in the cluster.

        The oldest is forgotten if there are too many.
        """
        self.unsaved_reports[queue, task_id] = report
        if len(self.unsaved_reports) > UNSAVED_MOVE_REPORTS_MAX:
            del self.unsaved_reports[next(iter(self.unsaved_reports))]
