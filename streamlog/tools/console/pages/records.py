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


async def browse(visit: PageVisit) -> Response:
    """Show one page of a topic's records, newest first, or oldest first if the URL has `from`.

    The URL's `cursor` refers to the offsets that the previous page left unsearched.
    """
    top = await topic_heading_context(visit)
    query = visit.query
    cursors = visit.session.cursors

    async def find() -> tuple[SearchPage, str, bool]:
        is_held = False
        if not query["cursor"]:
            remaining, is_held = await _offsets_to_search(visit, top["topic"])
        elif (kept := cursors.get(query["cursor"])) is not None:
            remaining = kept
        else:
            raise ValueError("this search has expired; search again")
        found = await search(
            visit.client,
            visit.new_decoder(),
            remaining,
            _filter_from_query(visit),
            newest=not query["from"],
        )
        cursor = cursors.put(found.remaining, visit.caller) if found.remaining else ""
        return found, cursor, is_held

    result = await visit.read_in_background(visit.here(), find)
    return visit.page(
        "topic_records.html",
        **top,
        **await topic_size_and_rate(visit),
        result=result,
        offsets_in=count_offsets,
    )


async def tail(visit: PageVisit) -> Response:
    """Show the newest records that arrived since the browser's last poll, for the live view.

    At most one page is shown, and the rest are only counted. The browser polls once per second, so its
    traffic is bounded however fast the topic is written.
    """
    topic = await visit.admin.describe_topic(visit.query["topic"])
    bounds = await bounds_before_open_transactions(
        visit.admin, await fetch_partition_bounds(visit.admin, _selected_partitions(visit, topic))
    )
    logs = {TopicPartition(*pair): range(*each) for pair, each in bounds.items()}
    before = visit.session.cursors.get(visit.query["cursor"]) or {}
    new = {pair: range(before.get(pair, log).stop, log.stop) for pair, log in logs.items()}
    async with asyncio.timeout(READ_TIMEOUT_S), visit.acquire_read_slot():
        found = await search(
            visit.client, visit.new_decoder(), new, _filter_from_query(visit), newest=True
        )
    visit.session.cursors.take(visit.query["cursor"])
    return visit.page(
        "tail.html",
        topic=topic,
        rows=found.rows,
        is_interrupted=bool(visit.query["cursor"] and not before),
        skipped=count_offsets(found.remaining),
        cursor=visit.session.cursors.put(logs, visit.caller),
    )


async def show_record(visit: PageVisit) -> Response:
    """Show the first record at or after an offset."""
    record = await _read_requested_record(visit)
    async with visit.acquire_read_slot():
        opened = await visit.new_decoder().opened(record)
    return visit.page("record.html", record=record, opened=opened)


async def download_value(visit: PageVisit) -> Response:
    """Send a record's raw value, with a media type that browsers do not render."""
    record = await _read_requested_record(visit)
    name = f"{record.topic}-{record.partition}-{record.offset}.bin"
    headers = {"Content-Disposition": f'attachment; filename="{name}"'}
    return Response(record.value or b"", headers=headers, media_type="application/octet-stream")


async def show_produce_form(visit: PageVisit) -> Response:
    """Show the form that produces a record."""
    return visit.page(
        "topic_produce.html",
        **await topic_heading_context(visit),
        **await topic_size_and_rate(visit),
    )


async def produce(visit: PageVisit) -> Response:
    """Produce one record from the form."""
    form = visit.form
    topic = visit.query["topic"]
    headers = []
    for line in filter(str.strip, form["headers"].split("\n")):
        name, equals, text = line.partition("=")
        if not equals:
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
        at = await producer.send(topic, value, key=key, headers=headers, partition=partition)
    notice = f"The record is stored in partition {at.partition} at offset {at.offset}."
    return visit.redirect_with_message(notice, "/topic", topic=topic)


def _filter_from_query(visit: PageVisit) -> SearchFilter:
    query = visit.query
    return SearchFilter(query["key"].encode(), query["value"].encode(), query["header"])


def _selected_partitions(visit: PageVisit, topic: TopicDescription) -> list[TopicPartition]:
    count = len(topic.partitions)
    number = visit.query.number("partition", 0, count - 1)
    return [TopicPartition(topic.name, n) for n in (range(count) if number is None else [number])]


async def _offsets_to_search(
    visit: PageVisit, topic: TopicDescription
) -> tuple[RemainingOffsets, bool]:
    """Return the offset ranges to search, and whether an open transaction hides later records."""
    whole = await fetch_partition_bounds(visit.admin, _selected_partitions(visit, topic))
    bounds = await bounds_before_open_transactions(visit.admin, whole)
    starts = {}
    if visit.query["from"]:
        place = visit.query.place("from")
        starts = await resolve_position_to_offsets(
            visit.admin, lambda: low_prefetch_consumer(visit.client), place, bounds
        )
    remaining = {
        TopicPartition(*pair): range(clamp_offset(starts.get(pair, 0), log), log[1])
        for pair, log in bounds.items()
    }
    return remaining, bounds != whole


async def _read_requested_record(visit: PageVisit) -> ConsumerRecord:
    query = visit.query
    pair = TopicPartition(query["topic"], query.number("partition") or 0)
    offset = query.number("offset") or 0
    bounds = await fetch_partition_bounds(visit.admin, [pair])
    (start, end), (_, stable) = (
        bounds[pair],
        (await bounds_before_open_transactions(visit.admin, bounds))[pair],
    )
    async with asyncio.timeout(READ_TIMEOUT_S), visit.acquire_read_slot():
        record = (
            await record_at(visit.client, pair, range(offset, stable)) if offset >= start else None
        )
    if record is None and start <= offset < end and stable < end:
        raise ValueError(
            f"an open transaction holds back the records of {pair.topic}/{pair.partition} from"
            f" offset {stable} on"
        )
    if record is None:
        raise ValueError(
            f"{pair.topic}/{pair.partition} has no record at offset {offset}; its log begins at"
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
