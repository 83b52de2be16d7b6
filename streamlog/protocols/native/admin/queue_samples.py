"""Measures the depth and the rates of the queues that a node coordinates, for the metric history."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from replication.ports import Clock
from streamlog.queues.queue import RunningQueue

QUEUE_METRICS: Final = ("queue_backlog", "queue_leased", "queue_deliveries", "queue_acknowledged")
"""The names of the metrics that are sampled for each queue, in the order of their values.

The deliveries and the acknowledgements are rates per second.
"""
QUEUES_KEPT_MAX: Final = 2_000
"""The most queues that one sample of the metric history includes.

Beyond it, the users who own queues take turns, each with their fullest remaining queue.
"""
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
        """Each queue's delivery and acknowledgement totals at the previous sample, for computing rates.

        The key is the queue's name and its time of creation.
        """

    async def sample(self) -> dict[str, tuple[float, ...]]:
        """Return the values of QUEUE_METRICS for each queue that this node runs, by queue name.

        A queue that has just moved to this node is left out, because a rate needs an earlier sample.
        """
        previous_counters = self._previous_counters
        self._previous_counters = {}
        previous_sample_ms = self._last_sampled_ms
        self._last_sampled_ms = self._clock.wall_ms()
        metrics_by_queue = dict[str, tuple[float, ...]]()
        owners_by_queue = dict[str, str]()
        for queue_count, queue in enumerate(self.get_running_queues(), start=1):
            if queue_count % QUEUES_PER_TURN == 0:
                await asyncio.sleep(0)
            description = queue.description()
            # The history keeps the queue's own string, because a description makes a new one.
            name = queue.name
            status = description.status
            created_ms = description.created_at_ms
            current_counters = _QueueCounters(
                self._last_sampled_ms, status.totals.deliveries, status.totals.acknowledged
            )
            self._previous_counters[name, created_ms] = current_counters
            initial_counters = (
                _QueueCounters(created_ms, 0, 0) if created_ms >= previous_sample_ms else None
            )
            if (
                baseline_counters := previous_counters.get((name, created_ms), initial_counters)
            ) and baseline_counters.at_ms < current_counters.at_ms:
                elapsed_s = (current_counters.at_ms - baseline_counters.at_ms) / 1_000
                owners_by_queue[name] = description.owner
                metrics_by_queue[name] = (
                    status.backlog,
                    status.leased,
                    max(0, current_counters.deliveries - baseline_counters.deliveries) / elapsed_s,
                    max(0, current_counters.acknowledged - baseline_counters.acknowledged)
                    / elapsed_s,
                )
        return (
            metrics_by_queue
            if len(metrics_by_queue) <= QUEUES_KEPT_MAX
            else _keep_fullest_queues_per_owner(metrics_by_queue, owners_by_queue)
        )


def _keep_fullest_queues_per_owner(
    metrics_by_queue: dict[str, tuple[float, ...]], owners_by_queue: dict[str, str]
) -> dict[str, tuple[float, ...]]:
    """Reduce the queues' metric rows to QUEUES_KEPT_MAX, taking each user's fullest queues in turn.

    A user who owns many queues therefore cannot push out the queues of other users.
    """
    queue_count_by_owner = Counter[str]()
    ranks_by_queue = dict[str, int]()
    for name in sorted(metrics_by_queue, key=lambda queue_name: -sum(metrics_by_queue[queue_name])):
        ranks_by_queue[name] = queue_count_by_owner[owners_by_queue[name]]
        queue_count_by_owner[owners_by_queue[name]] += 1
    return {
        name: metrics_by_queue[name]
        for name in sorted(ranks_by_queue, key=ranks_by_queue.__getitem__)[:QUEUES_KEPT_MAX]
    }
