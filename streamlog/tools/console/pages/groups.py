"""The pages for consumer groups, which show lag and held records, and reset offsets."""

from __future__ import annotations

import asyncio
from typing import Any, Final

from starlette.responses import Response

from streamlog.client import GroupDescription, TopicPartition
from streamlog.client.operate.places import (
    describe_out_of_range,
    fetch_partition_bounds,
    plan_offset_reset,
    resolve_position_to_offsets,
)
from streamlog.model.text import format_count
from streamlog.tools.console.charts import COUNT_SCALE, SECONDS_SCALE, build_chart, combine_series
from streamlog.tools.console.cluster import lag_sort_key, query_group_lags
from streamlog.tools.console.decoding import DecodedRecord
from streamlog.tools.console.group_state import current_stall, group_badge
from streamlog.tools.console.search import low_prefetch_consumer, record_at
from streamlog.tools.console.surveys import BackgroundQuery
from streamlog.tools.console.visit import PageHandlers, PageVisit
from streamlog.tools.doctor.stalls import GroupStall, describe_transaction_wait


async def show_group_list(page_request: PageVisit) -> Response:
    """List the consumer groups. By default, the one that is furthest behind comes first."""
    groups = page_request.filter_by_search(
        await page_request.admin.list_groups(), lambda group: group.name
    )
    lags_query = await query_group_lags(page_request)
    lags = lags_query.value or {}
    if page_request.query["sort"] == "records":
        groups.sort(key=lambda group: lag_sort_key(lags.get(group.name))[1])
    elif page_request.query["sort"] != "name":
        groups.sort(key=lambda group: lag_sort_key(lags.get(group.name)))
    max_lag_records = max((lag.records or 0 for lag in lags.values()), default=0)
    return page_request.page(
        "groups.html", groups=page_request.paged(groups), lags=lags, most=max_lag_records
    )


async def show_group(page_request: PageVisit) -> Response:
    """Show one consumer group. The partitions with the oldest unread records come first."""
    name = page_request.query["group"]
    group = await page_request.admin.describe_group(name)
    partitions = sorted(group.partitions, key=lambda partition: -(partition.lag_seconds or 0))
    stall = current_stall(group)
    history_query, unfinished_record_query = await asyncio.gather(
        page_request.survey(("lag", name), lambda: page_request.admin.metric_history(group=name)),
        _read_unfinished_record(page_request, stall),
    )
    charts = {
        title: build_chart(
            {"Lag": combine_series(history_query.value or [], metric_name, max)}, scale
        )
        for title, metric_name, scale in (
            ("Lag in records", "lag_records", COUNT_SCALE),
            ("Lag in time", "lag_seconds", SECONDS_SCALE),
        )
    }
    return page_request.page(
        "group.html",
        group=group,
        partitions=page_request.paged(partitions),
        most=max((partition.lag_records or 0 for partition in partitions), default=0),
        stall=stall,
        state=group_badge(group, stall),
        transaction_remark=describe_transaction_wait(group),
        held=unfinished_record_query,
        history=history_query,
        charts=charts,
    )


async def preview_reset(page_request: PageVisit) -> Response:
    """Show the form that resets a group's offsets, with a preview if the URL has a target in `to`.

    The form carries the previewed offsets, so the reset applies exactly those even if the logs grow.
    """
    group = await page_request.admin.describe_group(page_request.query["group"], lag=False)
    changes = None
    problem = None
    if page_request.query["to"]:
        try:
            changes = await _planned_offset_changes(page_request, group)
        except ValueError as error:
            problem = error
    return page_request.page(
        "group_reset.html",
        group=group,
        topics=list(dict.fromkeys(partition.topic for partition in group.partitions)),
        changes=changes,
        shown=page_request.paged(changes or []),
        problem=problem,
    )


async def reset_offsets(page_request: PageVisit) -> Response:
    """Set a consumer group's committed offsets to those in the form's field `offsets`.

    The field is a list of TOPIC/PARTITION/OFFSET, separated by spaces.
    """
    name = page_request.query["group"]
    offset_fields = (word.split("/") for word in page_request.form["offsets"].split())
    offsets = {(topic, int(partition)): int(offset) for topic, partition, offset in offset_fields}
    await page_request.admin.reset_group_offsets(name, offsets)
    notice = f"The group was reset in {format_count(len(offsets), 'partition')}."
    return page_request.redirect_with_message(notice, "/group", group=name)


async def _read_unfinished_record(
    page_request: PageVisit, stall: GroupStall
) -> BackgroundQuery[DecodedRecord | None] | None:
    """Read, in the background, the record that a member of a stalled group is still processing.

    Return None if no member reports such a record, or if the first one reports a whole batch.
    """
    if not stall.holdings or not stall.holdings[0].is_one_record:
        return None
    held_records = stall.holdings[0].records
    topic_partition = TopicPartition(held_records.topic, held_records.partition)
    offsets = range(held_records.start_offset, held_records.end_offset)

    async def read() -> DecodedRecord | None:
        record = await record_at(page_request.client, topic_partition, offsets)
        return None if record is None else await page_request.new_decoder().opened(record)

    return await page_request.read_in_background(("held", topic_partition, offsets), read)


async def _planned_offset_changes(
    page_request: PageVisit, group: GroupDescription
) -> list[dict[str, Any]]:
    """Return a row for each partition whose committed offset the requested reset would change."""
    topic = page_request.query["topic"]
    partition_id = page_request.query.number("partition")
    target_position = page_request.query.place("to")
    partitions = [
        (partition.topic, partition.partition)
        for partition in group.partitions
        if topic in ("", partition.topic) and partition_id in (None, partition.partition)
    ]
    if not partitions:
        raise ValueError("the group reads no such partition, and has no committed offset for it")
    bounds = await fetch_partition_bounds(page_request.admin, partitions)
    async with page_request.acquire_read_slot():
        target_offsets = await resolve_position_to_offsets(
            page_request.admin,
            lambda: low_prefetch_consumer(page_request.client),
            target_position,
            bounds,
        )
    if out_of_range_texts := describe_out_of_range(target_offsets, bounds):
        raise ValueError(f"out of range: offset {out_of_range_texts[0]}")
    rows = plan_offset_reset(group.partitions, bounds, target_offsets)
    return [row for row in rows if row["offset"] != row["new_offset"]]


PAGES: Final = {
    "/groups": PageHandlers(show_group_list),
    "/group": PageHandlers(show_group),
    "/group/reset": PageHandlers(preview_reset, {"reset": reset_offsets}),
}
