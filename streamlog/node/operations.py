"""Answers the HTTP requests for a node's metrics, liveness and readiness.

| path | response |
|---|---|
| /metrics | The metrics in the Prometheus text format, in every phase. |
| /healthz | 200 unless the node has failed. On 503, end the process. |
| /readyz | 200 if the node has caught up and is not stopping. On 503, wait. |

The values are collected on the event loop. The body is a function, so that the HTTP thread does the
slow formatting. The server, `streamlog.adapters.http.operations_server`, defines no paths.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from replication.ports import Clock
from replication.tasks import TaskOwner
from replication.types import NodeId
from streamlog.cluster.problems import Problem
from streamlog.model.histogram import Histogram
from streamlog.node.metrics.samples import MetricSamples
from streamlog.node.metrics.sources import sample_certificates, sample_counters, sample_node_parts
from streamlog.node.metrics.survey import ReplicaSurvey, survey_replicas
from streamlog.node.node import StreamlogNode
from streamlog.node.readiness import NodePhase, Readiness, evaluate_readiness

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

PROMETHEUS_CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"
JSON_CONTENT_TYPE: Final = "application/json; charset=utf-8"

LOOP_LAG_INTERVAL_MS: Final = 100.0

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class OperationsResponse:
    """The HTTP response to a request for /metrics, /healthz or /readyz."""

    status: int
    """The HTTP status code."""
    content_type: str
    body: Callable[[], bytes]
    """A function that returns the body. It may be called once, on any thread."""


class OperationsHandler:
    """Handles /metrics, /healthz and /readyz for one node. Call it only on the node's event loop."""

    def __init__(
        self,
        node: StreamlogNode,
        clock: Clock,
        collectors: Callable[[], Sequence[Collector]] = tuple,
    ) -> None:
        """Create the handler for a node.

        `collectors` returns further Prometheus collectors, for the metrics of the Python process. It is
        called on the HTTP thread.
        """
        self._node = node
        self._clock = clock
        self._get_process_collectors = collectors
        self._tasks = TaskOwner(self._on_task_failed)
        self._started_at_ms = clock.monotonic_ms()

    def start(self) -> None:
        """Start measuring the lag of the event loop."""
        self._tasks.start(
            measure_loop_lag(self._clock, self._node.counters.loop_lag_ms), "loop lag"
        )

    async def stop(self) -> None:
        await self._tasks.stop()

    async def handle_request(self, path: str) -> OperationsResponse | None:
        """Return the response for this path, or None if the path is unknown."""
        match path:
            case "/metrics":
                return await self._metrics_response()
            case "/healthz":
                return self._health_response()
            case "/readyz":
                readiness = _node_readiness(self._node, await _survey_node_replicas(self._node))
                return _json_response(
                    200 if readiness.is_ready else 503,
                    {
                        "ready": readiness.is_ready,
                        "reasons": readiness.reasons,
                        **readiness.details,
                    },
                )
            case _:
                return None

    async def _metrics_response(self) -> OperationsResponse:
        samples = MetricSamples()
        survey = await _survey_node_replicas(self._node)
        node = self._node
        parts = self._node.parts
        uptime_ms = self._clock.monotonic_ms() - self._started_at_ms
        samples.add_counter_or_gauge("streamlog_node_uptime_seconds", uptime_ms / 1_000)
        samples.add_counter_or_gauge("streamlog_node_healthy", node.failure is None)
        samples.add_counter_or_gauge(
            "streamlog_node_ready", _node_readiness(self._node, survey).is_ready
        )
        for problem in Problem:
            samples.add_counter_or_gauge(
                "streamlog_node_problems", problem in node.problems.current, problem
            )
        sample_counters(samples, node.counters)
        if node.problems.get_security is not None:
            sample_certificates(samples, node.problems.get_security())
        if parts is not None and survey is not None:
            now_ms = self._clock.monotonic_ms()
            sample_node_parts(samples, node.settings.current, parts, survey, node.counters, now_ms)
        return OperationsResponse(
            200, PROMETHEUS_CONTENT_TYPE, partial(self._render_metrics, samples)
        )

    def _render_metrics(self, samples: MetricSamples) -> bytes:
        """Format the samples as the body of a /metrics response.

        The Prometheus library is imported only now, because it would slow down the node's start.
        """
        from streamlog.node.metrics.exposition import render_scrape

        return render_scrape(samples, self._get_process_collectors())

    def _health_response(self) -> OperationsResponse:
        failure = self._node.failure
        phase = self._node.phase
        details = {"healthy": failure is None, "node": _node_id(self._node), "phase": phase.value}
        if failure is None:
            return _json_response(200, details)
        return _json_response(503, {**details, "reasons": [str(failure)]})

    def _on_task_failed(self, error: BaseException) -> None:
        _LOG.error("operations_task_failed", exc_info=error)


async def is_ready(node: StreamlogNode) -> bool:
    """Return whether /readyz would report the node as ready."""
    return _node_readiness(node, await _survey_node_replicas(node)).is_ready


async def _survey_node_replicas(node: StreamlogNode) -> ReplicaSurvey | None:
    """Collect the state of the node's replicas, or return None if it is starting or has stopped."""
    parts = node.parts
    if parts is None or node.phase is NodePhase.STARTING:
        return None
    return await survey_replicas(
        parts.raft,
        parts.cluster,
        _node_id(node),
        parts.data.cleaning_status_of,
        parts.data.tiering.status,
        parts.clock.wall_ms(),
    )


def _node_readiness(node: StreamlogNode, survey: ReplicaSurvey | None) -> Readiness:
    return evaluate_readiness(node.phase, _node_id(node), node.parts, survey, node.problems.current)


def _node_id(node: StreamlogNode) -> NodeId:
    return NodeId(node.settings.current.node_id)


def _json_response(status: int, values: dict[str, Any]) -> OperationsResponse:
    text = json.dumps(values, indent=2) + "\n"
    return OperationsResponse(status, JSON_CONTENT_TYPE, text.encode)


async def measure_loop_lag(clock: Clock, lag_ms: Histogram) -> None:
    """Measure periodically how late the event loop wakes from a sleep, and add that to `lag_ms`.

    This lag delays every request.
    """
    while True:
        began_ms = clock.monotonic_ms()
        await asyncio.sleep(LOOP_LAG_INTERVAL_MS / 1_000)
        lag_ms.add(max(0.0, clock.monotonic_ms() - began_ms - LOOP_LAG_INTERVAL_MS))
