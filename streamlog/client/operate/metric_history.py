"""The methods of `Admin` that read the last hour of metrics, which each node keeps in memory."""

from __future__ import annotations

import asyncio
from dataclasses import astuple, dataclass
from operator import add
from typing import Final

from streamlog.client.arguments import check_text, topic_name
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.errors import (
    AuthenticationFailed,
    ClientError,
    PermissionDenied,
    TopicUnknown,
)
from streamlog.client.operate.operations import fetch_live_nodes
from streamlog.v1 import admin_service_pb2 as pb

ANSWER_TIMEOUT_MS: Final = 1_000.0
"""How long to wait for a node's metric history, before that node is left out of the result."""


@dataclass(frozen=True, slots=True)
class Series:
    """The recent values of one metric on one node.

    Attributes:
        node_id: The id of the node.
        name: The name of the metric, such as "records_in".
        points: (Unix milliseconds, value) pairs, oldest first. The times are multiples of 10,000 on
            all nodes. A time for which the node has no value is left out.
    """

    node_id: int
    name: str
    points: tuple[tuple[int, float], ...]


@dataclass(frozen=True, slots=True)
class TopicRates:
    """The traffic of a topic, summed over all nodes. Bytes are counted as stored, compressed.

    Attributes:
        records_in: Records produced per second.
        bytes_in: Bytes produced per second.
        records_out: Records fetched per second.
        bytes_out: Bytes fetched per second.
    """

    records_in: float = 0.0
    bytes_in: float = 0.0
    records_out: float = 0.0
    bytes_out: float = 0.0


class MetricHistoryMethods:
    """The methods of `Admin` that read recent metrics from the nodes.

    All live nodes are asked at once. A node is left out if it does not answer within a second, or if its
    version does not support the request.
    """

    _metadata: ClusterMetadata

    async def metric_history(
        self, topic: str | None = None, group: str | None = None
    ) -> list[Series]:
        """Return the last hour of traffic, or of a consumer group's lag, in steps of 10 s.

        A node that does not answer within a second is left out.

        Args:
            topic: Report the traffic of this topic. The default is all topics together.
            group: Report the lag of this consumer group instead of traffic.

        Returns:
            Each node's series "records_in", "bytes_in", "records_out" and "bytes_out", per second.
                With `group`, the series "lag_records" and "lag_seconds" of each node that was its
                coordinator. If two nodes have a lag for the same time, use the larger one.

        Raises:
            ValueError: Both `topic` and `group` are given.
        """
        if topic is not None and group is not None:
            raise ValueError("give a topic or a group, not both")
        request = pb.GetMetricHistoryRequest(topic="" if topic is None else topic_name(topic))
        if group is not None:
            check_text(group=group)
            if not group:
                raise ValueError("group is empty; give its name, or None")
            request.group = group
        return _series_from_responses(await self._fetch_histories(request))

    async def queue_history(self, name: str) -> list[Series]:
        """Return the last hour of a queue's metrics, in steps of 10 s.

        This needs the permission to describe the cluster.

        Args:
            name: The name of the queue.

        Returns:
            The series of each node that was the queue's coordinator. "queue_backlog" and
                "queue_leased" count messages. "queue_deliveries" and "queue_acknowledged" are rates
                per second. If two nodes have a point for the same time, use the larger one.
        """
        check_text(name=name)
        if not name:
            raise ValueError("name is empty; give the name of a queue")
        responses = await self._fetch_histories(pb.GetMetricHistoryRequest(queue=name))
        # An older node does not know the field, and answers with its traffic.
        return [
            series
            for series in _series_from_responses(responses)
            if series.name.startswith("queue_")
        ]

    async def topic_rates(self) -> dict[str, TopicRates]:
        """Return the traffic of each topic in the most recent step of 10 s.

        Returns:
            The rates by topic name. Topics without traffic are left out.
        """
        rates: dict[str, TopicRates] = {}
        responses = await self._fetch_histories(pb.GetMetricHistoryRequest(topic_rates=True))
        for response in responses.values():
            for node_rates in response.topic_rates:
                rate_values = (
                    node_rates.records_in,
                    node_rates.bytes_in,
                    node_rates.records_out,
                    node_rates.bytes_out,
                )
                previous_total = rates.get(node_rates.topic)
                rates[node_rates.topic] = TopicRates(
                    *(
                        map(add, rate_values, astuple(previous_total))
                        if previous_total
                        else rate_values
                    )
                )
        return rates

    async def _fetch_histories(
        self, request: pb.GetMetricHistoryRequest
    ) -> dict[int, pb.GetMetricHistoryResponse]:
        """Request the metric history from all live nodes, and return the responses by node id.

        A login, permission or unknown-topic error is raised only if no node has answered.
        """
        responses_by_node_id: dict[int, pb.GetMetricHistoryResponse] = {}
        refusals: list[ClientError] = []

        async def ask(address: str, node_id: int) -> None:
            try:
                async with asyncio.timeout(ANSWER_TIMEOUT_MS / 1_000):  # This includes a login.
                    responses_by_node_id[node_id] = await self._metadata.connections.to(
                        address
                    ).unary(request, pb.GetMetricHistoryResponse, ANSWER_TIMEOUT_MS)
            except (AuthenticationFailed, PermissionDenied, TopicUnknown) as refusal:
                refusals.append(refusal)
            except (ClientError, TimeoutError):
                pass

        await asyncio.gather(
            *(ask(*node) for node in (await fetch_live_nodes(self._metadata)).items())
        )
        if refusals and not responses_by_node_id:
            raise refusals[0]
        return responses_by_node_id


def _series_from_responses(
    responses_by_node_id: dict[int, pb.GetMetricHistoryResponse],
) -> list[Series]:
    return [
        Series(node_id, series.name, tuple(zip(response.times_ms, series.values, strict=True)))
        for node_id, response in sorted(responses_by_node_id.items())
        for series in response.series
    ]
