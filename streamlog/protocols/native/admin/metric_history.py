"""Serves GetMetricHistory, with the last hour of a node's traffic, consumer groups and queues.

The history is only in memory, so it is empty after a restart. It is divided into steps, which are
time intervals of STEP_MS. Steps end at multiples of STEP_MS on the cluster clock, so they line up
across nodes.

There is no timer. The first batch or request after a step's end closes it, and a step without
traffic is not stored. So the history costs an idle node nothing, and does not change the order of
events.
"""

from __future__ import annotations

import asyncio
from array import array
from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import chain
from operator import attrgetter
from typing import Final, Generic, TypeVar

from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.groups.watch import GroupSizeAndLag
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.native.admin.queue_samples import QUEUE_METRICS, QueueSampler
from streamlog.protocols.native.metadata import MetadataService
from streamlog.v1 import admin_service_pb2 as pb

STEP_MS: Final = 10_000
STEPS_MAX: Final = 360
TOPICS_KEPT_MAX: Final = 2_000
"""The most topics whose traffic the metric history keeps for one 10-second interval.

The busiest topics are kept. With this many in every interval, an hour of history takes 29 MB.
"""
TOPICS_PER_TURN: Final = 1_000
"""The number of topics to handle before yielding to the event loop."""
TRAFFIC_METRICS: Final = ("records_in", "bytes_in", "records_out", "bytes_out")
LAG_METRICS: Final = ("lag_records", "lag_seconds")

Row = Sequence[float]
"""The metric values of one node, topic, consumer group or queue at one time.

They are in the order of the names in TRAFFIC_METRICS, LAG_METRICS or QUEUE_METRICS.
"""
KeyT = TypeVar("KeyT", int, str)

_IDLE_ROW: Final = (0,) * len(TRAFFIC_METRICS)


class _CompactTable(Generic[KeyT]):
    """A read-only map from keys to rows of numbers, in a fifth of the memory of a dict of tuples."""

    def __init__(self, rows: Mapping[KeyT, Row], others: Row | None) -> None:
        """Store the rows. `get` returns `others` for a missing key, where None means "no data"."""
        self._keys: list[KeyT] = sorted(rows)
        self._values = array("d", chain.from_iterable(rows[key] for key in self._keys))
        self._default_row = others

    def get(self, key: KeyT) -> Row | None:
        index = bisect_left(self._keys, key)
        if self._keys[index : index + 1] != [key]:
            return self._default_row
        values_per_row = len(self._values) // len(self._keys)
        return self._values[index * values_per_row : (index + 1) * values_per_row]


@dataclass(frozen=True, slots=True)
class _TrafficStep:
    """The records and bytes produced and fetched in the 10-second interval that ends at `time_ms`."""

    time_ms: int
    node: Row
    topics: _CompactTable[int]


@dataclass(frozen=True, slots=True)
class _MetricSample:
    """One measurement of all consumer groups, or of all queues, with a row of values for each name.

    It applies from `time_ms` until the next sample, but not beyond `until_ms`.
    """

    time_ms: int
    until_ms: int
    rows: _CompactTable[str]


class MetricHistory:
    """Keeps the last hour of a node's traffic, consumer group lag and queue metrics, in 10-second steps.

    Invariant: `_traffic_history`, `_lag_samples` and `_queue_samples` are sorted by time, with at most one item
    per step.
    """

    def __init__(self, metadata: MetadataService, view: ClusterView, clock: Clock) -> None:
        self._metadata = metadata
        self._view = view
        self._clock = clock
        self._traffic_history: deque[_TrafficStep] = deque(maxlen=STEPS_MAX)
        self._lag_samples: deque[_MetricSample] = deque(maxlen=STEPS_MAX + 1)
        self._queue_samples: deque[_MetricSample] = deque(maxlen=STEPS_MAX + 1)
        self.queue_sampler = QueueSampler(clock)
        self._history_start_ms = self._current_step_start_ms = clock.wall_ms() // STEP_MS * STEP_MS
        """The start times of the history's first 10-second interval, and of its current one."""
        self._current_traffic: dict[int, list[int]] = {}
        self._previous_traffic: dict[int, list[int]] = {}
        """The traffic counters of each topic in the last complete 10-second interval, by topic id.

        The counters are in the order of TRAFFIC_METRICS.
        """

    def current_traffic_counters(self, topic_id: int) -> list[int]:
        """Return a topic's counters for the current 10-second step, for the caller to increment.

        They are in the order of TRAFFIC_METRICS.
        """
        self._start_new_step_if_due()
        traffic_counters = self._current_traffic.get(topic_id)
        if traffic_counters is None:
            traffic_counters = self._current_traffic[topic_id] = [*_IDLE_ROW]
        return traffic_counters

    def record_group_lags(self, group_lags: Sequence[GroupSizeAndLag], interval_ms: int) -> None:
        """Record the current lag of the consumer groups that this node coordinates.

        `interval_ms` is the time between calls, which determines how long the sample stays valid.
        """
        lags_by_group = {
            str(group_lag.group): (group_lag.records, group_lag.lag_ms / 1_000)
            for group_lag in group_lags
        }
        self._add_sample(self._lag_samples, lags_by_group, interval_ms)

    async def sample_queues(self, interval_ms: int) -> None:
        """Record the current backlog and rates of the queues that this node coordinates.

        `interval_ms` is the time between calls, which determines how long the sample stays valid.
        """
        self._add_sample(self._queue_samples, await self.queue_sampler.sample(), interval_ms)

    def _add_sample(
        self, samples: deque[_MetricSample], values_by_name: Mapping[str, Row], interval_ms: int
    ) -> None:
        self._start_new_step_if_due()
        if samples and samples[-1].time_ms == self._current_step_start_ms:
            samples.pop()
        until_ms = self._current_step_start_ms + STEP_MS + 2 * interval_ms
        samples.append(
            _MetricSample(
                self._current_step_start_ms, until_ms, _CompactTable(values_by_name, None)
            )
        )

    def _start_new_step_if_due(self) -> None:
        """If the current 10-second step is over, add its traffic to the history and begin the next."""
        new_step_start_ms = self._clock.wall_ms() // STEP_MS * STEP_MS
        if new_step_start_ms == self._current_step_start_ms:
            return
        traffic_by_topic = self._current_traffic
        finished_step_end_ms = self._current_step_start_ms + STEP_MS
        if traffic_by_topic:
            node_totals = [sum(column) for column in zip(*traffic_by_topic.values(), strict=True)]
            self._traffic_history.append(
                _TrafficStep(
                    finished_step_end_ms, node_totals, _table_of_busiest_topics(traffic_by_topic)
                )
            )
        self._current_traffic = {}
        self._previous_traffic = (
            traffic_by_topic if finished_step_end_ms == new_step_start_ms else {}
        )
        self._current_step_start_ms = new_step_start_ms
        self._history_start_ms = min(self._history_start_ms, new_step_start_ms)
        for history in (self._traffic_history, self._lag_samples, self._queue_samples):
            while history and history[-1].time_ms > new_step_start_ms:  # The time was set back.
                history.pop()

    async def get_metric_history(
        self, request: pb.GetMetricHistoryRequest
    ) -> pb.GetMetricHistoryResponse:
        """Return the last hour of metrics for this node, or for one topic, consumer group or queue.

        Raises UNKNOWN_TOPIC, INVALID_TOPIC_NAME or INVALID_REQUEST.
        """
        selector_fields = request.topic, request.group, request.queue, request.topic_rates
        if len([choice for choice in selector_fields if choice]) > 1:
            error_message = "set at most one of topic, group, queue and topic_rates"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        self._start_new_step_if_due()
        if request.topic_rates:
            return await self._topic_rates()
        end_ms = self._current_step_start_ms + STEP_MS
        times_ms = range(max(self._history_start_ms, end_ms - STEPS_MAX * STEP_MS), end_ms, STEP_MS)
        if request.group:
            return _series_response(
                LAG_METRICS,
                {
                    time_ms: _sampled_values_at(self._lag_samples, request.group, time_ms)
                    for time_ms in times_ms
                },
            )
        if request.queue:
            return _series_response(
                QUEUE_METRICS,
                {
                    time_ms: _sampled_values_at(self._queue_samples, request.queue, time_ms)
                    for time_ms in times_ms
                },
            )
        topic_id = self._metadata.find_topic(request.topic).topic_id if request.topic else None
        values_by_time_ms: dict[int, Row | None] = dict.fromkeys(times_ms, _IDLE_ROW)
        for step in self._traffic_history:
            if step.time_ms in values_by_time_ms:
                step_traffic = step.node if topic_id is None else step.topics.get(topic_id)
                values_by_time_ms[step.time_ms] = (
                    None if step_traffic is None else _to_rates_per_second(step_traffic)
                )
        return _series_response(TRAFFIC_METRICS, values_by_time_ms)

    async def _topic_rates(self) -> pb.GetMetricHistoryResponse:
        response = pb.GetMetricHistoryResponse()
        for visited_count, (topic_id, traffic_counters) in enumerate(
            self._previous_traffic.items(), start=1
        ):
            if visited_count % TOPICS_PER_TURN == 0:
                await asyncio.sleep(0)
            if (topic := self._view.topic_by_id(topic_id)) is not None:
                rates = dict(
                    zip(TRAFFIC_METRICS, _to_rates_per_second(traffic_counters), strict=True)
                )
                response.topic_rates.add(topic=topic.name, **rates)
        return response


def _sampled_values_at(samples: Sequence[_MetricSample], name: str, time_ms: int) -> Row | None:
    earlier_sample_count = bisect_right(samples, time_ms, key=attrgetter("time_ms"))
    if earlier_sample_count and time_ms <= (sample := samples[earlier_sample_count - 1]).until_ms:
        return sample.rows.get(name)
    return None


def _table_of_busiest_topics(traffic_by_topic: Mapping[int, Row]) -> _CompactTable[int]:
    if len(traffic_by_topic) <= TOPICS_KEPT_MAX:
        return _CompactTable(traffic_by_topic, _IDLE_ROW)
    ranked_topic_ids = sorted(
        traffic_by_topic, key=lambda topic_id: sum(traffic_by_topic[topic_id])
    )
    return _CompactTable(
        {topic_id: traffic_by_topic[topic_id] for topic_id in ranked_topic_ids[-TOPICS_KEPT_MAX:]},
        None,
    )


def _to_rates_per_second(step_totals: Row) -> Row:
    return [amount * 1_000 / STEP_MS for amount in step_totals]


def _series_response(
    metric_names: Sequence[str], values_by_time_ms: Mapping[int, Row | None]
) -> pb.GetMetricHistoryResponse:
    known_values_by_time_ms = {
        time_ms: row for time_ms, row in values_by_time_ms.items() if row is not None
    }
    columns = zip(metric_names, zip(*known_values_by_time_ms.values(), strict=True), strict=False)
    return pb.GetMetricHistoryResponse(
        times_ms=known_values_by_time_ms,
        series=[pb.MetricSeries(name=name, values=values) for name, values in columns],
    )
