"""The first page: what is wrong, the traffic, the nodes, and the groups that are furthest behind."""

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
    """Each part is a survey of its own: one that fails or is slow leaves the others."""
    cluster = await visit.survey("cluster", visit.admin.describe_cluster)
    nodes = (
        cluster.value and cluster.value.nodes
    )  # "Healthy" is not kept beside a node that is down.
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
