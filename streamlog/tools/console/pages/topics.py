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


async def show_topic_list(page_request: PageVisit) -> Response:
    """List the topics. Internal topics are omitted unless the query asks for them."""
    listed_topics = await page_request.admin.list_topics()
    listed_topics = [
        topic
        for topic in listed_topics
        if page_request.query["internal"] or not is_internal(topic.name)
    ]
    topics = page_request.filter_by_search(listed_topics, lambda topic: topic.name)
    rates_query, storage_query = await asyncio.gather(
        page_request.survey("rates", page_request.admin.topic_rates),
        query_storage_totals(page_request),
    )
    storage_by_topic = storage_query.value.topics if storage_query.value else {}
    rates_by_topic = {} if rates_query.value is None else defaultdict(TopicRates, rates_query.value)
    if page_request.query["sort"] == "size":
        topics.sort(
            key=lambda topic: (
                -storage_by_topic[topic.name].size_bytes if topic.name in storage_by_topic else 0
            )
        )
    elif page_request.query["sort"] == "rate" and rates_by_topic:
        topics.sort(key=lambda topic: -rates_by_topic[topic.name].records_in)
    return page_request.page(
        "topics.html",
        topics=page_request.paged(topics),
        stored=storage_by_topic,
        rates=rates_by_topic,
    )


async def show_create_form(page_request: PageVisit) -> Response:
    """Show the form that creates a topic."""
    return page_request.page(
        "topic_new.html", retention=format_quantity(TopicConfig().retention_ms, "ms")
    )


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


async def topic_heading_context(page_request: PageVisit) -> dict[str, Any]:
    """Return the template variables for the header of a topic's pages. Raises TopicUnknown."""
    topic = await page_request.admin.describe_topic(page_request.query["topic"])
    config = {
        setting.key: format_for_display(TOPIC_SETTINGS, setting.key, setting.value)
        for setting in topic.config
    }
    return {"topic": topic, "config": config, "is_internal": is_internal(topic.name)}


async def topic_size_and_rate(page_request: PageVisit) -> dict[str, Any]:
    """Return the template variables with the topic's size and throughput, for its pages' header.

    Call this last, so that the page's other requests do not wait behind these cluster-wide queries.
    """
    name = page_request.query["topic"]
    rates_query, storage_query = await asyncio.gather(
        page_request.survey("rates", page_request.admin.topic_rates),
        query_storage_totals(page_request),
    )
    return {
        "rate": None if rates_query.value is None else rates_query.value.get(name, TopicRates()),
        "stored": storage_query.value and storage_query.value.topics.get(name),
    }


async def show_partitions(page_request: PageVisit) -> Response:
    """Show the topic's traffic, and the replicas of each partition with their compaction status."""
    heading_context = await topic_heading_context(page_request)
    name = heading_context["topic"].name
    admin = page_request.admin
    partition_page = page_request.paged(heading_context["topic"].partitions)
    partitions_with_leader = [
        (name, partition.partition) for partition in partition_page.rows if partition.leader_node_id
    ]

    async def by_place() -> dict[tuple[int, int], ReplicaDescription]:
        return {
            (replica.partition, replica.node_id): replica
            for replica in await admin.describe_replicas(name)
        }

    bounds_query, replicas_query, traffic_query, usage_context = await asyncio.gather(
        page_request.survey(
            ("bounds", *partitions_with_leader),
            lambda: fetch_partition_bounds(admin, partitions_with_leader),
        ),
        page_request.survey(("replicas", name), by_place),
        page_request.survey(("traffic", name), lambda: admin.metric_history(topic=name)),
        topic_size_and_rate(page_request),
    )
    replicas_by_key = replicas_query.value or {}
    page_replicas = [
        replicas_by_key.get((partition.partition, node_id))
        for partition in partition_page.rows
        for node_id in partition.replica_node_ids
    ]
    replicas_by_partition = group_by_partition(replicas_by_key.values())
    holding_queues = []
    if is_postponed_by_queue(replicas_by_key.values()):
        holding_queues = queues_holding_retention(
            name, (await page_request.survey("queues", admin.list_queues)).value or ()
        )
    return page_request.page(
        "topic_partitions.html",
        **heading_context | usage_context,
        partitions=partition_page,
        bounds=bounds_query.value or {},
        replicas=replicas_by_key,
        cleaned=[
            (
                replica,
                cleaning_state(replica, replicas_by_partition[name, replica.partition]),
                cleaning_remarks(replica.cleaning, holding_queues),
            )
            for replica in page_replicas
            if replica and replica.cleaning
        ],
        tiered=[replica for replica in page_replicas if replica and replica.tier],
        traffic=traffic_query,
        charts=traffic_charts(traffic_query.value or []),
    )


async def show_groups_and_queues(page_request: PageVisit) -> Response:
    """Show the consumer groups and the queues that read the topic."""
    heading_context = await topic_heading_context(page_request)
    lags_query, queues_query, usage_context = await asyncio.gather(
        query_group_lags(page_request),
        page_request.survey("queues", page_request.admin.list_queues),
        topic_size_and_rate(page_request),
    )
    name = heading_context["topic"].name
    bound_queues = [
        queue
        for queue in queues_query.value or ()
        if name in [binding.topic for binding in queue.bindings]
    ]
    group_lags = [lag for lag in (lags_query.value or {}).values() if name in lag.topics]
    groups = page_request.paged(sorted(group_lags, key=lag_sort_key))
    return page_request.page(
        "topic_groups.html",
        queues=bound_queues[:PAGE_ROWS],
        queue_count=len(bound_queues),
        **heading_context | usage_context,
        lags=lags_query,
        groups=groups,
    )


async def show_settings(page_request: PageVisit) -> Response:
    """Show all settings of the topic, with their descriptions."""
    heading_context = await topic_heading_context(page_request) | await topic_size_and_rate(
        page_request
    )
    return page_request.page("topic_settings.html", **heading_context)


async def alter_settings(page_request: PageVisit) -> Response:
    """Save the topic settings that the visitor edited in the form.

    Unedited settings are not sent, because someone else may have changed them meanwhile.
    """
    form = page_request.form
    name = page_request.query["topic"]
    keys = [field.removeprefix("was:") for field in form if field.startswith("was:")]
    changed_settings = {
        key: form[key].strip() for key in keys if form[key].strip() != form[f"was:{key}"]
    }
    if changed_settings:
        await page_request.admin.alter_topic(
            name,
            config={key: text for key, text in changed_settings.items() if text},
            unset=[key for key, text in changed_settings.items() if not text],
        )
    notice = (
        f"Saved: {', '.join(changed_settings)}." if changed_settings else "Nothing was changed."
    )
    return page_request.redirect_with_message(notice, page_request.path, topic=name)


async def add_partitions(visit: PageVisit) -> Response:
    """Add partitions until the topic has the total that the form gives."""
    name = visit.query["topic"]
    partition_count = visit.form.number("partitions", 1, PARTITIONS_MAX) or 0
    await visit.admin.add_partitions(name, partition_count)
    return visit.redirect_with_message(
        f"{name} has {partition_count} partitions now.", visit.path, topic=name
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
