"""Runs delayed work for many groups together, on one timer per node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from replication.types import GroupId


class SharedGroupTimer:
    """A shared timer that calls the callback `act` for each Raft group added since it last fired.

    If `act` returns True, the group is added again for the next firing. The timer does not run while no
    group is added.
    """

    def __init__(self, delay_ms: float, act: Callable[[GroupId], bool]) -> None:
        self._delay_s = delay_ms / 1_000
        self._run_for_group = act
        self._groups: dict[GroupId, None] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._stopped = False

    def __len__(self) -> int:
        return len(self._groups)

    def add(self, group_id: GroupId) -> None:
        """Run the callback for this group when the timer next fires, and start the timer if necessary."""
        if self._stopped:
            return
        self._groups[group_id] = None
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(self._delay_s, self._run_round)

    def discard(self, group_id: GroupId) -> None:
        """Do not run the callback for this group when the timer next fires."""
        self._groups.pop(group_id, None)

    def stop(self) -> None:
        """Cancel the timer, and ignore the groups that are added later."""
        self._stopped = True
        self._groups.clear()
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _run_round(self) -> None:
        self._timer = None
        due_group_ids = self._groups
        self._groups = {}
        for group_id in due_group_ids:
            if self._run_for_group(group_id):
                self.add(group_id)
