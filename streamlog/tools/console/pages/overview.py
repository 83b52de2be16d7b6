"""The start page, which shows findings, traffic, nodes, and the groups that are furthest behind."""

from __future__ import annotations

import asyncio
from typing import Final

from starlette.responses import Response

from streamlog.tools.console.charts import combined, latest
from streamlog.tools.console.cluster import by_lag, lags_of, storage_of, traffic_charts
from streamlog.tools.console.visit import Page, Visit
from streamlog.tools.doctor import diagnose

GROUPS_SHOWN: Final = 5


async def overview(visit: Visit) -> Response:
    """Show the overview. Each part has its own background query, so a slow one blocks no other."""
    cluster = await visit.survey("cluster", visit.admin.describe_cluster)
    # The nodes are part of the survey's key, so a cached "Healthy" never appears beside a dead node.
    nodes = cluster.value and cluster.value.nodes
    traffic, findings, storage, lags = await asyncio.gather(
        visit.survey("traffic", visit.admin.metric_history),
        visit.survey(("findings", nodes), lambda: diagnose(visit.client)),
        storage_of(visit),
        lags_of(visit),
    )
    history = traffic.value or []
    behind = [lag for lag in (lags.value or {}).values() if lag.records]
    return visit.page(
        "overview.html",
        cluster=cluster,
        traffic=traffic,
        findings=findings,
        storage=storage,
        lags=lags,
        behind=sorted(behind, key=by_lag)[:GROUPS_SHOWN],
        charts=traffic_charts(history),
        rates={name: latest(combined(history, name)) for name in ("records_in", "records_out")},
    )


PAGES: Final = {"/": Page(overview)}
