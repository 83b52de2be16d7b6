"""The pages that list, create and change topics, and show their partitions, groups and settings."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import Any, Final

from starlette.responses import Response

from streamlog.client import ReplicaDescription, TopicRates
from streamlog.client.operate.places import fetch_partition_bounds
from streamlog.model.internal_topics import is_internal
from streamlog.model.settings.quantity import format_quantity
from streamlog.model.settings.setting import format_for_display
from streamlog.model.settings.topic import TOPIC_SETTINGS, TopicConfig
from streamlog.tools.console.cluster import (
    lag_sort_key,
    query_group_lags,
    query_storage_totals,
    traffic_charts,
)
from streamlog.tools.console.visit import PAGE_ROWS, PageHandlers, PageVisit
from streamlog.tools.doctor.cleaning import (
    cleaning_remarks,
    cleaning_state,
    is_postponed_by_queue,
    queues_holding_retention,
)
from streamlog.tools.doctor.replicas import group_by_partition

PARTITIONS_MAX: Final = 10_000
REPLICAS_MAX: Final = 7


async def show_topic_list(visit: PageVisit) -> Response:
    """List the topics. Internal topics are omitted unless the query asks for them."""
    listed = await visit.admin.list_topics()
    listed = [each for each in listed if visit.query["internal"] or not is_internal(each.name)]
    topics = visit.filter_by_search(listed, lambda topic: topic.name)
    rates, storage = await asyncio.gather(
        visit.survey("rates", visit.admin.topic_rates), query_storage_totals(visit)
    )
    stored = storage.value.topics if storage.value else {}
    moving = {} if rates.value is None else defaultdict(TopicRates, rates.value)
    if visit.query["sort"] == "size":
        topics.sort(key=lambda t: -stored[t.name].size_bytes if t.name in stored else 0)
    elif visit.query["sort"] == "rate" and moving:
        topics.sort(key=lambda t: -moving[t.name].records_in)
    return visit.page("topics.html", topics=visit.paged(topics), stored=stored, rates=moving)


async def show_create_form(visit: PageVisit) -> Response:
    """Show the form that creates a topic."""
    return visit.page("topic_new.html", retention=format_quantity(TopicConfig().retention_ms, "ms"))


async def create_topic(visit: PageVisit) -> Response:
    """Create a topic. An empty field gets the cluster's default."""
    form = visit.form
    retention = visit.form["retention.ms"].strip()
    topic = await visit.admin.create_topic(
        form["name"].strip(),
        partitions=form.number("partitions", 1, PARTITIONS_MAX) or 0,
        replication_factor=form.number("replicas", 1, REPLICAS_MAX) or 0,
        config={"retention.ms": retention} if retention else None,
    )
    return visit.redirect_with_message(
        f"Topic {topic.name} was created.", "/topic", topic=topic.name
    )


async def topic_heading_context(visit: PageVisit) -> dict[str, Any]:
    """Return the template variables for the header of a topic's pages. Raises TopicUnknown."""
    topic = await visit.admin.describe_topic(visit.query["topic"])
    config = {
        each.key: format_for_display(TOPIC_SETTINGS, each.key, each.value) for each in topic.config
    }
    return {"topic": topic, "config": config, "is_internal": is_internal(topic.name)}


async def topic_size_and_rate(visit: PageVisit) -> dict[str, Any]:
    """Return the template variables with the topic's size and throughput, for its pages' header.

    Call this last, so that the page's other requests do not wait behind these cluster-wide queries.
    """
    name = visit.query["topic"]
    rates, storage = await asyncio.gather(
        visit.survey("rates", visit.admin.topic_rates), query_storage_totals(visit)
    )
    return {
        "rate": None if rates.value is None else rates.value.get(name, TopicRates()),
        "stored": storage.value and storage.value.topics.get(name),
    }


async def show_partitions(visit: PageVisit) -> Response:
    """Show the topic's traffic, and the replicas of each partition with their compaction status."""
    top = await topic_heading_context(visit)
    name = top["topic"].name
    admin = visit.admin
    shown = visit.paged(top["topic"].partitions)
    pairs = [(name, each.partition) for each in shown.rows if each.leader_node_id]

    async def by_place() -> dict[tuple[int, int], ReplicaDescription]:
        return {(r.partition, r.node_id): r for r in await admin.describe_replicas(name)}

    bounds, replicas, traffic, more = await asyncio.gather(
        visit.survey(("bounds", *pairs), lambda: fetch_partition_bounds(admin, pairs)),
        visit.survey(("replicas", name), by_place),
        visit.survey(("traffic", name), lambda: admin.metric_history(topic=name)),
        topic_size_and_rate(visit),
    )
    stored = replicas.value or {}
    listed = [stored.get((p.partition, node)) for p in shown.rows for node in p.replica_node_ids]
    peers = group_by_partition(stored.values())
    holders = []
    if is_postponed_by_queue(stored.values()):
        holders = queues_holding_retention(
            name, (await visit.survey("queues", admin.list_queues)).value or ()
        )
    return visit.page(
        "topic_partitions.html",
        **top | more,
        partitions=shown,
        bounds=bounds.value or {},
        replicas=stored,
        cleaned=[
            (r, cleaning_state(r, peers[name, r.partition]), cleaning_remarks(r.cleaning, holders))
            for r in listed
            if r and r.cleaning
        ],
        tiered=[r for r in listed if r and r.tier],
        traffic=traffic,
        charts=traffic_charts(traffic.value or []),
    )


async def show_groups_and_queues(visit: PageVisit) -> Response:
    """Show the consumer groups and the queues that read the topic."""
    top = await topic_heading_context(visit)
    lags, queues, more = await asyncio.gather(
        query_group_lags(visit),
        visit.survey("queues", visit.admin.list_queues),
        topic_size_and_rate(visit),
    )
    name = top["topic"].name
    reading = [each for each in queues.value or () if name in [b.topic for b in each.bindings]]
    found = [lag for lag in (lags.value or {}).values() if name in lag.topics]
    groups = visit.paged(sorted(found, key=lag_sort_key))
    return visit.page(
        "topic_groups.html",
        queues=reading[:PAGE_ROWS],
        queue_count=len(reading),
        **top | more,
        lags=lags,
        groups=groups,
    )


async def show_settings(visit: PageVisit) -> Response:
    """Show all settings of the topic, with their descriptions."""
    top = await topic_heading_context(visit) | await topic_size_and_rate(visit)
    return visit.page("topic_settings.html", **top)


async def alter_settings(visit: PageVisit) -> Response:
    """Save the topic settings that the visitor edited in the form.

    Unedited settings are not sent, because someone else may have changed them meanwhile.
    """
    form = visit.form
    name = visit.query["topic"]
    keys = [field.removeprefix("was:") for field in form if field.startswith("was:")]
    changed = {key: form[key].strip() for key in keys if form[key].strip() != form[f"was:{key}"]}
    if changed:
        await visit.admin.alter_topic(
            name,
            config={key: text for key, text in changed.items() if text},
            unset=[key for key, text in changed.items() if not text],
        )
    notice = f"Saved: {', '.join(changed)}." if changed else "Nothing was changed."
    return visit.redirect_with_message(notice, visit.path, topic=name)


async def add_partitions(visit: PageVisit) -> Response:
    """Add partitions until the topic has the total that the form gives."""
    name = visit.query["topic"]
    count = visit.form.number("partitions", 1, PARTITIONS_MAX) or 0
    await visit.admin.add_partitions(name, count)
    return visit.redirect_with_message(
        f"{name} has {count} partitions now.", visit.path, topic=name
    )


async def delete_topic(visit: PageVisit) -> Response:
    """Delete the topic. The visitor must have typed its name."""
    name = visit.query["topic"]
    if visit.form["confirm"].strip() != name:
        raise ValueError(f"type {name} to delete this topic; nothing was deleted")
    await visit.admin.delete_topic(name)
    return visit.redirect_with_message(f"Topic {name} was deleted.", "/topics")


PAGES: Final = {
    "/topics": PageHandlers(show_topic_list),
    "/topics/new": PageHandlers(show_create_form, {"create": create_topic}),
    "/topic/partitions": PageHandlers(show_partitions),
    "/topic/groups": PageHandlers(show_groups_and_queues),
    "/topic/settings": PageHandlers(
        show_settings, {"alter": alter_settings, "add": add_partitions, "delete": delete_topic}
    ),
}
