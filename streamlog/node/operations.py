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
from streamlog.node.metrics.samples import Samples
from streamlog.node.metrics.sources import sample_certificates, sample_counters, sample_member
from streamlog.node.metrics.survey import Survey, take_survey
from streamlog.node.node import Node
from streamlog.node.readiness import Phase, Readiness, judge

if TYPE_CHECKING:
    from prometheus_client.registry import Collector

PROMETHEUS: Final = "text/plain; version=0.0.4; charset=utf-8"
JSON: Final = "application/json; charset=utf-8"

LAG_INTERVAL_MS: Final = 100.0

_LOG = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Answer:
    """The response to one HTTP request."""

    status: int
    """The HTTP status code."""
    content_type: str
    body: Callable[[], bytes]
    """A function that returns the body. It may be called once, on any thread."""


class Operations:
    """Handles /metrics, /healthz and /readyz for one node. Call it only on the node's event loop."""

    def __init__(
        self, node: Node, clock: Clock, collectors: Callable[[], Sequence[Collector]] = tuple
    ) -> None:
        """`collectors` returns the process's own collectors. It is called on the HTTP thread."""
        self._node, self._clock = node, clock
        self._collectors = collectors
        self._tasks = TaskOwner(self._task_failed)
        self._since_ms = clock.monotonic_ms()

    def start(self) -> None:
        """Start measuring the lag of the event loop."""
        self._tasks.start(watch_loop(self._clock, self._node.counters.loop_lag_ms), "loop lag")

    async def stop(self) -> None:
        await self._tasks.stop()

    async def answer(self, path: str) -> Answer | None:
        """Return the response for this path, or None if the path is unknown."""
        match path:
            case "/metrics":
                return await self._metrics()
            case "/healthz":
                return self._healthz()
            case "/readyz":
                readiness = _judge(self._node, await _survey_of(self._node))
                return _json(
                    200 if readiness.ready else 503,
                    {"ready": readiness.ready, "reasons": readiness.reasons, **readiness.details},
                )
            case _:
                return None

    async def _metrics(self) -> Answer:
        samples = Samples()
        survey = await _survey_of(self._node)
        node, parts = self._node, self._node.parts
        uptime_ms = self._clock.monotonic_ms() - self._since_ms
        samples.number("streamlog_node_uptime_seconds", uptime_ms / 1_000)
        samples.number("streamlog_node_healthy", node.failure is None)
        samples.number("streamlog_node_ready", _judge(self._node, survey).ready)
        for problem in Problem:
            samples.number("streamlog_node_problems", problem in node.problems.open, problem)
        sample_counters(samples, node.counters)
        if node.problems.security is not None:
            sample_certificates(samples, node.problems.security())
        if parts is not None and survey is not None:
            now_ms = self._clock.monotonic_ms()
            sample_member(samples, node.settings.now, parts, survey, node.counters, now_ms)
        return Answer(200, PROMETHEUS, partial(self._render, samples))

    def _render(self, samples: Samples) -> bytes:
        """Format the samples. The import is deferred because it would slow down the node's start."""
        from streamlog.node.metrics.exposition import render

        return render(samples, self._collectors())

    def _healthz(self) -> Answer:
        failure = self._node.failure
        phase = self._node.phase
        details = {"healthy": failure is None, "node": _id_of(self._node), "phase": phase.value}
        if failure is None:
            return _json(200, details)
        return _json(503, {**details, "reasons": [str(failure)]})

    def _task_failed(self, error: BaseException) -> None:
        _LOG.error("operations_task_failed", exc_info=error)


async def is_ready(node: Node) -> bool:
    """Return whether /readyz would report the node as ready."""
    return _judge(node, await _survey_of(node)).ready


async def _survey_of(node: Node) -> Survey | None:
    """Survey the replicas, or return None while the node is starting or has no parts."""
    parts = node.parts
    if parts is None or node.phase is Phase.STARTING:
        return None
    return await take_survey(
        parts.raft,
        parts.cluster,
        _id_of(node),
        parts.data.cleaning_of,
        parts.data.tiering.status,
        parts.clock.wall_ms(),
    )


def _judge(node: Node, survey: Survey | None) -> Readiness:
    return judge(node.phase, _id_of(node), node.parts, survey, node.problems.open)


def _id_of(node: Node) -> NodeId:
    return NodeId(node.settings.now.node_id)


def _json(status: int, values: dict[str, Any]) -> Answer:
    text = json.dumps(values, indent=2) + "\n"
    return Answer(status, JSON, text.encode)


async def watch_loop(clock: Clock, lag_ms: Histogram) -> None:
    """Sample the event loop's lag, which delays every request, into the histogram."""
    while True:
        began_ms = clock.monotonic_ms()
        await asyncio.sleep(LAG_INTERVAL_MS / 1_000)
        lag_ms.add(max(0.0, clock.monotonic_ms() - began_ms - LAG_INTERVAL_MS))
