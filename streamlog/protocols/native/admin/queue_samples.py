"""Measures the depth and the rates of the queues that a node coordinates, for the metric history."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from replication.ports import Clock
from streamlog.queues.queue import RunningQueue

QUEUE_METRICS: Final = ("queue_backlog", "queue_leased", "queue_deliveries", "queue_acknowledged")
"""The names of the values in a row. The last two are per second."""
QUEUES_KEPT_MAX: Final = 2_000
"""The most queues in one sample. Each owner's fullest queues are kept first."""
QUEUES_PER_TURN: Final = 100
"""The sampler yields to the event loop after this many queues."""


class _QueueCounters(NamedTuple):
    at_ms: int
    deliveries: int
    acknowledged: int


class QueueSampler:
    """Measures each queue's backlog, and its delivery and acknowledgement rates since the last sample."""

    def __init__(self, clock: Clock) -> None:
        self.get_running_queues: Callable[[], Sequence[RunningQueue]] = tuple
        """Returns the queues to measure. It is set when the node's queues are built."""
        self._clock = clock
        self._last_sampled_ms = clock.wall_ms()
        self._previous_counters: dict[tuple[str, int], _QueueCounters] = {}
        """The totals of each queue, by its name and time of creation."""

    async def sample(self) -> dict[str, tuple[float, ...]]:
        """Return the values of QUEUE_METRICS for each queue that this node runs, by queue name.

        A queue that has just moved to this node is left out, because a rate needs an earlier sample.
        """
        before = self._previous_counters
        self._previous_counters = {}
        before_ms = self._last_sampled_ms
        self._last_sampled_ms = self._clock.wall_ms()
        rows = dict[str, tuple[float, ...]]()
        owners = dict[str, str]()
        for number, queue in enumerate(self.get_running_queues(), start=1):
            if number % QUEUES_PER_TURN == 0:
                await asyncio.sleep(0)
            described = queue.description()
            # The history keeps the queue's own string, because a description makes a new one.
            name = queue.name
            status = described.status
            created_ms = described.created_at_ms
            now = _QueueCounters(
                self._last_sampled_ms, status.totals.deliveries, status.totals.acknowledged
            )
            self._previous_counters[name, created_ms] = now
            first = _QueueCounters(created_ms, 0, 0) if created_ms >= before_ms else None
            if (then := before.get((name, created_ms), first)) and then.at_ms < now.at_ms:
                seconds = (now.at_ms - then.at_ms) / 1_000
                owners[name] = described.owner
                rows[name] = (
                    status.backlog,
                    status.leased,
                    max(0, now.deliveries - then.deliveries) / seconds,
                    max(0, now.acknowledged - then.acknowledged) / seconds,
                )
        return (
            rows if len(rows) <= QUEUES_KEPT_MAX else _keep_fullest_queues_per_owner(rows, owners)
        )


def _keep_fullest_queues_per_owner(
    rows: dict[str, tuple[float, ...]], owners: dict[str, str]
) -> dict[str, tuple[float, ...]]:
    """Reduce the queues' metric rows to QUEUES_KEPT_MAX, taking each user's fullest queues in turn.

    A user who owns many queues therefore cannot push out the queues of other users.
    """
    taken = Counter[str]()
    ranks = dict[str, int]()
    for name in sorted(rows, key=lambda each: -sum(rows[each])):
        ranks[name] = taken[owners[name]]
        taken[owners[name]] += 1
    return {name: rows[name] for name in sorted(ranks, key=ranks.__getitem__)[:QUEUES_KEPT_MAX]}
