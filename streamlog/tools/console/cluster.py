"""Collects the cluster-wide figures that several pages show: storage, consumer lag and traffic."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from streamlog.client import Admin, ClientError, NodeReplicas, Series
from streamlog.tools.console.charts import (
    BYTES_SCALE,
    COUNT_SCALE,
    Chart,
    build_chart,
    combine_series,
)
from streamlog.tools.console.group_state import GroupBadge, current_stall, group_badge
from streamlog.tools.console.surveys import BackgroundQuery
from streamlog.tools.console.visit import PageVisit
from streamlog.tools.doctor.replicas import has_exact_record_counts

DESCRIBED_AT_ONCE: Final = 4


@dataclass(slots=True)
class StorageTotals:
    """The size and the record count of one node or one topic.

    `size_bytes` is summed over all replicas. `offsets`, the record count, is summed over leaders only.
    """

    size_bytes: int = 0
    offsets: int = 0
    is_exact: bool = True
    """Whether the record count in `offsets` is exact, and not only an upper bound."""
    replicas: int = 0
    leaders: int = 0
    remote_bytes: int = 0
    """The size of the objects of tiered partitions, each counted at its leader."""


@dataclass(frozen=True, slots=True)
class ClusterStorage:
    """The storage totals per node and per topic, from the nodes that answered."""

    nodes: dict[int, StorageTotals] = field(default_factory=lambda: defaultdict(StorageTotals))
    topics: dict[str, StorageTotals] = field(default_factory=lambda: defaultdict(StorageTotals))
    free_bytes: dict[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class ConsumerGroupLag:
    """The lag of one consumer group. A figure is None if it is unknown."""

    group: str
    records: int | None
    seconds: float | None
    topics: tuple[str, ...]
    state: GroupBadge
    is_upper_bound: bool


def lag_sort_key(lag: ConsumerGroupLag | None) -> tuple[float, int]:
    """Return a sort key that puts the group with the oldest unread record first."""
    return (0, 0) if lag is None else (-(lag.seconds or 0), -(lag.records or 0))


async def query_storage_totals(page_request: PageVisit) -> BackgroundQuery[ClusterStorage]:
    """Return the cached background query for the storage totals of nodes and topics.

    It needs the permission to describe the cluster.
    """
    return await page_request.survey("storage", lambda: _collect_storage(page_request.admin))


async def query_group_lags(page_request: PageVisit) -> BackgroundQuery[dict[str, ConsumerGroupLag]]:
    """Return the cached background query for each consumer group's lag.

    Its result omits the groups whose coordinator does not answer.
    """
    return await page_request.survey("lags", lambda: _collect_lags(page_request.admin))


def traffic_charts(history: Sequence[Series]) -> dict[str, Chart | None]:
    """Return the charts of records and bytes per second, by title."""
    return {
        f"{unit.capitalize()} per second": build_chart(
            {
                direction.capitalize(): combine_series(history, f"{unit}_{direction}")
                for direction in ("in", "out")
            },
            scale,
        )
        for unit, scale in (("records", COUNT_SCALE), ("bytes", BYTES_SCALE))
    }


async def _collect_storage(admin: Admin) -> ClusterStorage:
    async def of_node(address: str) -> NodeReplicas | None:
        with suppress(ClientError):
            return await admin.describe_node(address)
        return None

    nodes = (await admin.describe_cluster()).nodes
    storage = ClusterStorage()
    reports = await asyncio.gather(*(of_node(node.address) for node in nodes if node.live))
    for report in filter(None, reports):
        storage.free_bytes[report.node_id] = report.disk_free_bytes
        for replica in report.replicas:
            for totals in (storage.nodes[report.node_id], storage.topics[replica.topic]):
                totals.size_bytes += replica.size_bytes
                totals.replicas += 1
                if replica.role == "leader":
                    totals.leaders += 1
                    totals.remote_bytes += replica.tier.remote_bytes if replica.tier else 0
                    # Without dense offsets, offset 0 is a control batch in every partition.
                    first_record_offset = max(
                        0 if replica.dense_offsets else 1, replica.start_offset
                    )
                    totals.is_exact &= has_exact_record_counts([replica])
                    totals.offsets += max(0, replica.committed_end_offset - first_record_offset)
    return storage


async def _collect_lags(admin: Admin) -> dict[str, ConsumerGroupLag]:
    group_summaries = iter(await admin.list_groups())
    lags = {}

    async def describe() -> None:
        for summary in group_summaries:
            with suppress(ClientError):
                group = await admin.describe_group(summary.name)
                topics = tuple(dict.fromkeys(partition.topic for partition in group.partitions))
                badge = group_badge(group, current_stall(group))
                lags[summary.name] = ConsumerGroupLag(
                    summary.name,
                    group.lag_records,
                    group.lag_seconds,
                    topics,
                    badge,
                    group.lag_is_upper_bound,
                )

    await asyncio.gather(*(describe() for _ in range(DESCRIBED_AT_ONCE)))
    return lags
