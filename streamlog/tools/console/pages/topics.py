"""The pages that list, create and change topics, and show their partitions, groups and settings."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from typing import Any, Final

from starlette.responses import Response

from streamlog.client import ReplicaDescription, TopicRates
from streamlog.client.operate.places import bounds_of
from streamlog.model.internal_topics import is_internal
from streamlog.model.settings.quantity import quantity_text
from streamlog.model.settings.setting import readable
from streamlog.model.settings.topic import TOPIC_SETTINGS, TopicConfig
from streamlog.tools.console.cluster import by_lag, lags_of, storage_of, traffic_charts
from streamlog.tools.console.visit import PAGE_ROWS, Page, Visit
from streamlog.tools.doctor.cleaning import holders_of, is_held, remarks, state_of
from streamlog.tools.doctor.replicas import by_partition

PARTITIONS_MAX: Final = 10_000
REPLICAS_MAX: Final = 7


async def topic_list(visit: Visit) -> Response:
    """List the topics. Internal topics are omitted unless the query asks for them."""
    listed = await visit.admin.list_topics()
    listed = [each for each in listed if visit.query["internal"] or not is_internal(each.name)]
    topics = visit.matching(listed, lambda topic: topic.name)
    rates, storage = await asyncio.gather(
        visit.survey("rates", visit.admin.topic_rates), storage_of(visit)
    )
    stored = storage.value.topics if storage.value else {}
    moving = {} if rates.value is None else defaultdict(TopicRates, rates.value)
    if visit.query["sort"] == "size":
        topics.sort(key=lambda t: -stored[t.name].size_bytes if t.name in stored else 0)
    elif visit.query["sort"] == "rate" and moving:
        topics.sort(key=lambda t: -moving[t.name].records_in)
    return visit.page("topics.html", topics=visit.paged(topics), stored=stored, rates=moving)


async def new_topic(visit: Visit) -> Response:
    """Show the form that creates a topic."""
    return visit.page("topic_new.html", retention=quantity_text(TopicConfig().retention_ms, "ms"))


async def create(visit: Visit) -> Response:
    """Create a topic. An empty field gets the cluster's default."""
    form, retention = visit.form, visit.form["retention.ms"].strip()
    topic = await visit.admin.create_topic(
        form["name"].strip(),
        partitions=form.number("partitions", 1, PARTITIONS_MAX) or 0,
        replication_factor=form.number("replicas", 1, REPLICAS_MAX) or 0,
        config={"retention.ms": retention} if retention else None,
    )
    return visit.done(f"Topic {topic.name} was created.", "/topic", topic=topic.name)


async def heading(visit: Visit) -> dict[str, Any]:
    """Return the values for the heading that all pages of a topic share. Raises TopicUnknown."""
    topic = await visit.admin.describe_topic(visit.query["topic"])
    config = {each.key: readable(TOPIC_SETTINGS, each.key, each.value) for each in topic.config}
    return {"topic": topic, "config": config, "is_internal": is_internal(topic.name)}


async def figures(visit: Visit) -> dict[str, Any]:
    """Return the topic's size and rate, for the heading of its pages.

    Call this last, so that the page's other requests do not wait behind these surveys.
    """
    name = visit.query["topic"]
    rates, storage = await asyncio.gather(
        visit.survey("rates", visit.admin.topic_rates), storage_of(visit)
    )
    return {
        "rate": None if rates.value is None else rates.value.get(name, TopicRates()),
        "stored": storage.value and storage.value.topics.get(name),
    }


async def partitions(visit: Visit) -> Response:
    """Show the topic's traffic, and the replicas of each partition with their compaction status."""
    top = await heading(visit)
    name, admin = top["topic"].name, visit.admin
    shown = visit.paged(top["topic"].partitions)
    pairs = [(name, each.partition) for each in shown.rows if each.leader_node_id]

    async def by_place() -> dict[tuple[int, int], ReplicaDescription]:
        return {(r.partition, r.node_id): r for r in await admin.describe_replicas(name)}

    bounds, replicas, traffic, more = await asyncio.gather(
        visit.survey(("bounds", *pairs), lambda: bounds_of(admin, pairs)),
        visit.survey(("replicas", name), by_place),
        visit.survey(("traffic", name), lambda: admin.metric_history(topic=name)),
        figures(visit),
    )
    stored = replicas.value or {}
    listed = [stored.get((p.partition, node)) for p in shown.rows for node in p.replica_node_ids]
    peers, holders = by_partition(stored.values()), []
    if is_held(stored.values()):
        holders = holders_of(name, (await visit.survey("queues", admin.list_queues)).value or ())
    return visit.page(
        "topic_partitions.html",
        **top | more,
        partitions=shown,
        bounds=bounds.value or {},
        replicas=stored,
        cleaned=[
            (r, state_of(r, peers[name, r.partition]), remarks(r.cleaning, holders))
            for r in listed
            if r and r.cleaning
        ],
        tiered=[r for r in listed if r and r.tier],
        traffic=traffic,
        charts=traffic_charts(traffic.value or []),
    )


async def readers(visit: Visit) -> Response:
    """Show the consumer groups and the queues that read the topic."""
    top = await heading(visit)
    lags, queues, more = await asyncio.gather(
        lags_of(visit), visit.survey("queues", visit.admin.list_queues), figures(visit)
    )
    name = top["topic"].name
    reading = [each for each in queues.value or () if name in [b.topic for b in each.bindings]]
    found = [lag for lag in (lags.value or {}).values() if name in lag.topics]
    groups = visit.paged(sorted(found, key=by_lag))
    return visit.page(
        "topic_groups.html",
        queues=reading[:PAGE_ROWS],
        queue_count=len(reading),
        **top | more,
        lags=lags,
        groups=groups,
    )


async def settings(visit: Visit) -> Response:
    """Show all settings of the topic, with their descriptions."""
    top = await heading(visit) | await figures(visit)
    return visit.page("topic_settings.html", **top)


async def alter(visit: Visit) -> Response:
    """Send only the settings that the visitor changed, because others may have changed the rest."""
    form, name = visit.form, visit.query["topic"]
    keys = [field.removeprefix("was:") for field in form if field.startswith("was:")]
    changed = {key: form[key].strip() for key in keys if form[key].strip() != form[f"was:{key}"]}
    if changed:
        await visit.admin.alter_topic(
            name,
            config={key: text for key, text in changed.items() if text},
            unset=[key for key, text in changed.items() if not text],
        )
    notice = f"Saved: {', '.join(changed)}." if changed else "Nothing was changed."
    return visit.done(notice, visit.path, topic=name)


async def add_partitions(visit: Visit) -> Response:
    """Add partitions until the topic has the total that the form gives."""
    name, count = visit.query["topic"], visit.form.number("partitions", 1, PARTITIONS_MAX) or 0
    await visit.admin.add_partitions(name, count)
    return visit.done(f"{name} has {count} partitions now.", visit.path, topic=name)


async def delete(visit: Visit) -> Response:
    """Delete the topic. The visitor must have typed its name."""
    name = visit.query["topic"]
    if visit.form["confirm"].strip() != name:
        raise ValueError(f"type {name} to delete this topic; nothing was deleted")
    await visit.admin.delete_topic(name)
    return visit.done(f"Topic {name} was deleted.", "/topics")


PAGES: Final = {
    "/topics": Page(topic_list),
    "/topics/new": Page(new_topic, {"create": create}),
    "/topic/partitions": Page(partitions),
    "/topic/groups": Page(readers),
    "/topic/settings": Page(settings, {"alter": alter, "add": add_partitions, "delete": delete}),
}
