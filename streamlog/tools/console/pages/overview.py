"""The console's start page, with the doctor's findings, traffic, nodes and the most lagging groups."""

from __future__ import annotations

import asyncio
from typing import Final

from starlette.responses import Response

from streamlog.tools.console.charts import combine_series, latest_value
from streamlog.tools.console.cluster import (
    lag_sort_key,
    query_group_lags,
    query_storage_totals,
    traffic_charts,
)
from streamlog.tools.console.visit import PageHandlers, PageVisit
from streamlog.tools.doctor import diagnose

GROUPS_SHOWN: Final = 5


async def overview(page_request: PageVisit) -> Response:
    """Show the start page, with the doctor's findings, the traffic, the nodes and the consumer lag.

    Each section has its own background query, so a slow one does not delay the others.
    """
    cluster_query = await page_request.survey("cluster", page_request.admin.describe_cluster)
    # The nodes are part of the survey's key, so a cached "Healthy" never appears beside a dead node.
    nodes = cluster_query.value and cluster_query.value.nodes
    traffic_query, findings_query, storage_query, lags_query = await asyncio.gather(
        page_request.survey("traffic", page_request.admin.metric_history),
        page_request.survey(("findings", nodes), lambda: diagnose(page_request.client)),
        query_storage_totals(page_request),
        query_group_lags(page_request),
    )
    history = traffic_query.value or []
    lagging_groups = [lag for lag in (lags_query.value or {}).values() if lag.records]
    return page_request.page(
        "overview.html",
        cluster=cluster_query,
        traffic=traffic_query,
        findings=findings_query,
        storage=storage_query,
        lags=lags_query,
        behind=sorted(lagging_groups, key=lag_sort_key)[:GROUPS_SHOWN],
        charts=traffic_charts(history),
        rates={
            name: latest_value(combine_series(history, name))
            for name in ("records_in", "records_out")
        },
    )


PAGES: Final = {"/": PageHandlers(overview)}
