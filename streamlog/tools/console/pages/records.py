"""The pages that search, follow, show and produce records."""

from __future__ import annotations

import asyncio
from typing import Final

from starlette.responses import Response

from streamlog.client import ConsumerRecord, TopicDescription, TopicPartition
from streamlog.client.operate.places import (
    bounds_before_open_transactions,
    fetch_partition_bounds,
    resolve_position_to_offsets,
)
from streamlog.model.position_specs import clamp_offset
from streamlog.tools.console.pages.topics import topic_heading_context, topic_size_and_rate
from streamlog.tools.console.search import (
    RemainingOffsets,
    SearchFilter,
    SearchPage,
    count_offsets,
    low_prefetch_consumer,
    record_at,
    search,
)
from streamlog.tools.console.visit import PageHandlers, PageVisit

READ_TIMEOUT_S: Final = 10
"""The time limit for a read. Without it, a consumer would wait forever for a dead leader."""
PRODUCE_TIMEOUT_MS: Final = 10_000


async def browse(page_request: PageVisit) -> Response:
    """Show one page of a topic's records, newest first, or oldest first if the URL has `from`.

    The URL's `cursor` refers to the offsets that the previous page left unsearched.
    """
    heading_context = await topic_heading_context(page_request)
    query = page_request.query
    cursors = page_request.session.cursors

    async def find() -> tuple[SearchPage, str, bool]:
        is_limited_by_transaction = False
        if not query["cursor"]:
            remaining_offsets, is_limited_by_transaction = await _offsets_to_search(
                page_request, heading_context["topic"]
            )
        elif (cursor_offsets := cursors.get(query["cursor"])) is not None:
            remaining_offsets = cursor_offsets
        else:
            raise ValueError("this search has expired; search again")
        search_page = await search(
            page_request.client,
            page_request.new_decoder(),
            remaining_offsets,
            _filter_from_query(page_request),
            newest=not query["from"],
        )
        cursor = (
            cursors.put(search_page.remaining, page_request.caller) if search_page.remaining else ""
        )
        return search_page, cursor, is_limited_by_transaction

    search_query = await page_request.read_in_background(page_request.here(), find)
    return page_request.page(
        "topic_records.html",
        **heading_context,
        **await topic_size_and_rate(page_request),
        result=search_query,
        offsets_in=count_offsets,
    )


async def tail(page_request: PageVisit) -> Response:
    """Show the newest records that arrived since the browser's last poll, for the live view.

    At most one page is shown, and the rest are only counted. The browser polls once per second, so its
    traffic is bounded however fast the topic is written.
    """
    topic = await page_request.admin.describe_topic(page_request.query["topic"])
    bounds = await bounds_before_open_transactions(
        page_request.admin,
        await fetch_partition_bounds(page_request.admin, _selected_partitions(page_request, topic)),
    )
    log_ranges = {
        TopicPartition(*partition): range(*log_bounds) for partition, log_bounds in bounds.items()
    }
    previous_ranges = page_request.session.cursors.get(page_request.query["cursor"]) or {}
    new_ranges = {
        partition: range(previous_ranges.get(partition, log_range).stop, log_range.stop)
        for partition, log_range in log_ranges.items()
    }
    async with asyncio.timeout(READ_TIMEOUT_S), page_request.acquire_read_slot():
        search_page = await search(
            page_request.client,
            page_request.new_decoder(),
            new_ranges,
            _filter_from_query(page_request),
            newest=True,
        )
    page_request.session.cursors.take(page_request.query["cursor"])
    return page_request.page(
        "tail.html",
        topic=topic,
        rows=search_page.rows,
        is_interrupted=bool(page_request.query["cursor"] and not previous_ranges),
        skipped=count_offsets(search_page.remaining),
        cursor=page_request.session.cursors.put(log_ranges, page_request.caller),
    )


async def show_record(page_request: PageVisit) -> Response:
    """Show the first record at or after an offset."""
    record = await _read_requested_record(page_request)
    async with page_request.acquire_read_slot():
        decoded_record = await page_request.new_decoder().opened(record)
    return page_request.page("record.html", record=record, opened=decoded_record)


async def download_value(page_request: PageVisit) -> Response:
    """Send a record's raw value, with a media type that browsers do not render."""
    record = await _read_requested_record(page_request)
    name = f"{record.topic}-{record.partition}-{record.offset}.bin"
    headers = {"Content-Disposition": f'attachment; filename="{name}"'}
    return Response(record.value or b"", headers=headers, media_type="application/octet-stream")


async def show_produce_form(page_request: PageVisit) -> Response:
    """Show the form that produces a record."""
    return page_request.page(
        "topic_produce.html",
        **await topic_heading_context(page_request),
        **await topic_size_and_rate(page_request),
    )


async def produce(visit: PageVisit) -> Response:
    """Produce one record from the form."""
    form = visit.form
    topic = visit.query["topic"]
    headers = []
    for line in filter(str.strip, form["headers"].split("\n")):
        name, separator, text = line.partition("=")
        if not separator:
            raise ValueError(f"the header {line!r} is not NAME=VALUE")
        headers.append((name.strip(), text.encode()))
    value = None if form["form"] == "null" else form["value"].encode()
    if form["form"] == "hex":
        try:
            value = bytes.fromhex(form["value"])
        except ValueError:
            raise ValueError(
                "the value is not hex; write two digits per byte, such as 00 ff 1a"
            ) from None
    key = form["key"].encode() or None
    partition = form.number("partition")
    async with visit.client.producer(delivery_timeout_ms=PRODUCE_TIMEOUT_MS) as producer:
        record_metadata = await producer.send(
            topic, value, key=key, headers=headers, partition=partition
        )
    notice = f"The record is stored in partition {record_metadata.partition} at offset {record_metadata.offset}."
    return visit.redirect_with_message(notice, "/topic", topic=topic)


def _filter_from_query(page_request: PageVisit) -> SearchFilter:
    query = page_request.query
    return SearchFilter(query["key"].encode(), query["value"].encode(), query["header"])


def _selected_partitions(page_request: PageVisit, topic: TopicDescription) -> list[TopicPartition]:
    partition_count = len(topic.partitions)
    selected_id = page_request.query.number("partition", 0, partition_count - 1)
    return [
        TopicPartition(topic.name, partition_id)
        for partition_id in (range(partition_count) if selected_id is None else [selected_id])
    ]


async def _offsets_to_search(
    page_request: PageVisit, topic: TopicDescription
) -> tuple[RemainingOffsets, bool]:
    """Return the offset ranges to search, and whether an open transaction hides later records."""
    full_bounds = await fetch_partition_bounds(
        page_request.admin, _selected_partitions(page_request, topic)
    )
    bounds = await bounds_before_open_transactions(page_request.admin, full_bounds)
    start_offsets = {}
    if page_request.query["from"]:
        start_position = page_request.query.place("from")
        start_offsets = await resolve_position_to_offsets(
            page_request.admin,
            lambda: low_prefetch_consumer(page_request.client),
            start_position,
            bounds,
        )
    remaining_offsets = {
        TopicPartition(*partition): range(
            clamp_offset(start_offsets.get(partition, 0), log_bounds), log_bounds[1]
        )
        for partition, log_bounds in bounds.items()
    }
    return remaining_offsets, bounds != full_bounds


async def _read_requested_record(page_request: PageVisit) -> ConsumerRecord:
    query = page_request.query
    topic_partition = TopicPartition(query["topic"], query.number("partition") or 0)
    offset = query.number("offset") or 0
    bounds = await fetch_partition_bounds(page_request.admin, [topic_partition])
    (start, end), (_, last_stable_offset) = (
        bounds[topic_partition],
        (await bounds_before_open_transactions(page_request.admin, bounds))[topic_partition],
    )
    async with asyncio.timeout(READ_TIMEOUT_S), page_request.acquire_read_slot():
        record = (
            await record_at(page_request.client, topic_partition, range(offset, last_stable_offset))
            if offset >= start
            else None
        )
    if record is None and start <= offset < end and last_stable_offset < end:
        raise ValueError(
            f"an open transaction holds back the records of {topic_partition.topic}/{topic_partition.partition} from"
            f" offset {last_stable_offset} on"
        )
    if record is None:
        raise ValueError(
            f"{topic_partition.topic}/{topic_partition.partition} has no record at offset {offset}; its log begins at"
            f" {start} and ends at {end}"
        )
    return record


PAGES: Final = {
    "/topic": PageHandlers(browse),
    "/topic/tail": PageHandlers(tail),
    "/topic/produce": PageHandlers(show_produce_form, {"produce": produce}),
    "/record": PageHandlers(show_record),
    "/record/value": PageHandlers(download_value),
}
