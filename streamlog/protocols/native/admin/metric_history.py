"""Serves GetMetricHistory, with the last hour of a node's traffic, consumer groups and queues.

The history is only in memory, so it is empty after a restart. Steps end at multiples of STEP_MS on
the cluster clock, so they line up across nodes.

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
"""A step keeps only this many of the busiest topics. An hour of full steps takes 29 MB."""
TOPICS_PER_TURN: Final = 1_000
"""The number of topics to handle before yielding to the event loop."""
TRAFFIC_METRICS: Final = ("records_in", "bytes_in", "records_out", "bytes_out")
LAG_METRICS: Final = ("lag_records", "lag_seconds")

Row = Sequence[float]
"""A value for each name of TRAFFIC_METRICS, of LAG_METRICS, or of QUEUE_METRICS."""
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
        width = len(self._values) // len(self._keys)
        return self._values[index * width : (index + 1) * width]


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
        """The start of the first step. `_current_step_start_ms` is the start of the current step."""
        self._current_traffic: dict[int, list[int]] = {}
        self._previous_traffic: dict[int, list[int]] = {}
        """The traffic of the last complete step by topic id. `_current_traffic` has that of the current step."""

    def current_traffic_counters(self, topic_id: int) -> list[int]:
        """Return a topic's counters for the current 10-second step, for the caller to increment.

        They are in the order of TRAFFIC_METRICS.
        """
        self._start_new_step_if_due()
        row = self._current_traffic.get(topic_id)
        if row is None:
            row = self._current_traffic[topic_id] = [*_IDLE_ROW]
        return row

    def record_group_lags(self, groups: Sequence[GroupSizeAndLag], interval_ms: int) -> None:
        """Record the current lag of the consumer groups that this node coordinates.

        `interval_ms` is the time between calls, which determines how long the sample stays valid.
        """
        rows = {
            str(group_lag.group): (group_lag.records, group_lag.lag_ms / 1_000)
            for group_lag in groups
        }
        self._add_sample(self._lag_samples, rows, interval_ms)

    async def sample_queues(self, interval_ms: int) -> None:
        """Record the current backlog and rates of the queues that this node coordinates.

        `interval_ms` is the time between calls, which determines how long the sample stays valid.
        """
        self._add_sample(self._queue_samples, await self.queue_sampler.sample(), interval_ms)

    def _add_sample(
        self, samples: deque[_MetricSample], rows: Mapping[str, Row], interval_ms: int
    ) -> None:
        self._start_new_step_if_due()
        if samples and samples[-1].time_ms == self._current_step_start_ms:
            samples.pop()
        until_ms = self._current_step_start_ms + STEP_MS + 2 * interval_ms
        samples.append(
            _MetricSample(self._current_step_start_ms, until_ms, _CompactTable(rows, None))
        )

    def _start_new_step_if_due(self) -> None:
        """If the current 10-second step is over, add its traffic to the history and begin the next."""
        time_ms = self._clock.wall_ms() // STEP_MS * STEP_MS
        if time_ms == self._current_step_start_ms:
            return
        rows = self._current_traffic
        end_ms = self._current_step_start_ms + STEP_MS
        if rows:
            node_totals = [sum(column) for column in zip(*rows.values(), strict=True)]
            self._traffic_history.append(
                _TrafficStep(end_ms, node_totals, _table_of_busiest_topics(rows))
            )
        self._current_traffic = {}
        self._previous_traffic = rows if end_ms == time_ms else {}
        self._current_step_start_ms = time_ms
        self._history_start_ms = min(self._history_start_ms, time_ms)
        for history in (self._traffic_history, self._lag_samples, self._queue_samples):
            while history and history[-1].time_ms > time_ms:  # The time was set back.
                history.pop()

    async def get_metric_history(
        self, request: pb.GetMetricHistoryRequest
    ) -> pb.GetMetricHistoryResponse:
        """Return the last hour of metrics for this node, or for one topic, consumer group or queue.

        Raises UNKNOWN_TOPIC, INVALID_TOPIC_NAME or INVALID_REQUEST.
        """
        choices = request.topic, request.group, request.queue, request.topic_rates
        if len([choice for choice in choices if choice]) > 1:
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
        rows: dict[int, Row | None] = dict.fromkeys(times_ms, _IDLE_ROW)
        for step in self._traffic_history:
            if step.time_ms in rows:
                row = step.node if topic_id is None else step.topics.get(topic_id)
                rows[step.time_ms] = None if row is None else _to_rates_per_second(row)
        return _series_response(TRAFFIC_METRICS, rows)

    async def _topic_rates(self) -> pb.GetMetricHistoryResponse:
        response = pb.GetMetricHistoryResponse()
        for number, (topic_id, row) in enumerate(self._previous_traffic.items(), start=1):
            if number % TOPICS_PER_TURN == 0:
                await asyncio.sleep(0)
            if (topic := self._view.topic_by_id(topic_id)) is not None:
                rates = dict(zip(TRAFFIC_METRICS, _to_rates_per_second(row), strict=True))
                response.topic_rates.add(topic=topic.name, **rates)
        return response


def _sampled_values_at(samples: Sequence[_MetricSample], name: str, time_ms: int) -> Row | None:
    count = bisect_right(samples, time_ms, key=attrgetter("time_ms"))
    if count and time_ms <= (sample := samples[count - 1]).until_ms:
        return sample.rows.get(name)
    return None


def _table_of_busiest_topics(rows: Mapping[int, Row]) -> _CompactTable[int]:
    if len(rows) <= TOPICS_KEPT_MAX:
        return _CompactTable(rows, _IDLE_ROW)
    ranked_topic_ids = sorted(rows, key=lambda topic_id: sum(rows[topic_id]))
    return _CompactTable(
        {topic_id: rows[topic_id] for topic_id in ranked_topic_ids[-TOPICS_KEPT_MAX:]}, None
    )


def _to_rates_per_second(row: Row) -> Row:
    return [amount * 1_000 / STEP_MS for amount in row]


def _series_response(
    names: Sequence[str], rows: Mapping[int, Row | None]
) -> pb.GetMetricHistoryResponse:
    known_rows = {time_ms: row for time_ms, row in rows.items() if row is not None}
    columns = zip(names, zip(*known_rows.values(), strict=True), strict=False)
    return pb.GetMetricHistoryResponse(
        times_ms=known_rows,
        series=[pb.MetricSeries(name=name, values=values) for name, values in columns],
    )
