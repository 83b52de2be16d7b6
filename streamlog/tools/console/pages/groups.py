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


async def show_group_list(visit: PageVisit) -> Response:
    """List the consumer groups. By default, the one that is furthest behind comes first."""
    groups = visit.filter_by_search(await visit.admin.list_groups(), lambda group: group.name)
    survey = await query_group_lags(visit)
    lags = survey.value or {}
    if visit.query["sort"] == "records":
        groups.sort(key=lambda group: lag_sort_key(lags.get(group.name))[1])
    elif visit.query["sort"] != "name":
        groups.sort(key=lambda group: lag_sort_key(lags.get(group.name)))
    most = max((lag.records or 0 for lag in lags.values()), default=0)
    return visit.page("groups.html", groups=visit.paged(groups), lags=lags, most=most)


async def show_group(visit: PageVisit) -> Response:
    """Show one consumer group. The partitions with the oldest unread records come first."""
    name = visit.query["group"]
    group = await visit.admin.describe_group(name)
    partitions = sorted(group.partitions, key=lambda each: -(each.lag_seconds or 0))
    stall = current_stall(group)
    history, held = await asyncio.gather(
        visit.survey(("lag", name), lambda: visit.admin.metric_history(group=name)),
        _read_unfinished_record(visit, stall),
    )
    charts = {
        title: build_chart({"Lag": combine_series(history.value or [], series, max)}, scale)
        for title, series, scale in (
            ("Lag in records", "lag_records", COUNT_SCALE),
            ("Lag in time", "lag_seconds", SECONDS_SCALE),
        )
    }
    return visit.page(
        "group.html",
        group=group,
        partitions=visit.paged(partitions),
        most=max((each.lag_records or 0 for each in partitions), default=0),
        stall=stall,
        state=group_badge(group, stall),
        transaction_remark=describe_transaction_wait(group),
        held=held,
        history=history,
        charts=charts,
    )


async def preview_reset(visit: PageVisit) -> Response:
    """Show the form that resets a group's offsets, with a preview if the URL has a target in `to`.

    The form carries the previewed offsets, so the reset applies exactly those even if the logs grow.
    """
    group = await visit.admin.describe_group(visit.query["group"], lag=False)
    changes = None
    problem = None
    if visit.query["to"]:
        try:
            changes = await _planned_offset_changes(visit, group)
        except ValueError as error:
            problem = error
    return visit.page(
        "group_reset.html",
        group=group,
        topics=list(dict.fromkeys(each.topic for each in group.partitions)),
        changes=changes,
        shown=visit.paged(changes or []),
        problem=problem,
    )


async def reset_offsets(visit: PageVisit) -> Response:
    """Reset the group to the form's `offsets`, a list of TOPIC/PARTITION/OFFSET separated by
    spaces.
    """
    name = visit.query["group"]
    places = (word.split("/") for word in visit.form["offsets"].split())
    offsets = {(topic, int(partition)): int(offset) for topic, partition, offset in places}
    await visit.admin.reset_group_offsets(name, offsets)
    notice = f"The group was reset in {format_count(len(offsets), 'partition')}."
    return visit.redirect_with_message(notice, "/group", group=name)


async def _read_unfinished_record(
    visit: PageVisit, stall: GroupStall
) -> BackgroundQuery[DecodedRecord | None] | None:
    """Read, in the background, the record that a member of a stalled group is still processing.

    Return None if no member reports such a record, or if the first one reports a whole batch.
    """
    if not stall.holdings or not stall.holdings[0].is_one_record:
        return None
    held = stall.holdings[0].records
    pair = TopicPartition(held.topic, held.partition)
    offsets = range(held.start_offset, held.end_offset)

    async def read() -> DecodedRecord | None:
        record = await record_at(visit.client, pair, offsets)
        return None if record is None else await visit.new_decoder().opened(record)

    return await visit.read_in_background(("held", pair, offsets), read)


async def _planned_offset_changes(
    visit: PageVisit, group: GroupDescription
) -> list[dict[str, Any]]:
    """Return a row for each partition whose committed offset the requested reset would change."""
    topic = visit.query["topic"]
    number = visit.query.number("partition")
    place = visit.query.place("to")
    pairs = [
        (each.topic, each.partition)
        for each in group.partitions
        if topic in ("", each.topic) and number in (None, each.partition)
    ]
    if not pairs:
        raise ValueError("the group reads no such partition, and has no committed offset for it")
    bounds = await fetch_partition_bounds(visit.admin, pairs)
    async with visit.acquire_read_slot():
        wanted = await resolve_position_to_offsets(
            visit.admin, lambda: low_prefetch_consumer(visit.client), place, bounds
        )
    if refused := describe_out_of_range(wanted, bounds):
        raise ValueError(f"out of range: offset {refused[0]}")
    rows = plan_offset_reset(group.partitions, bounds, wanted)
    return [row for row in rows if row["offset"] != row["new_offset"]]


PAGES: Final = {
    "/groups": PageHandlers(show_group_list),
    "/group": PageHandlers(show_group),
    "/group/reset": PageHandlers(preview_reset, {"reset": reset_offsets}),
}
