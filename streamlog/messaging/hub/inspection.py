"""Lists and deletes the hubs' sessions and retained messages for operators.

A listing reads the hub's memory outside its rounds, so it may show a change that is not committed
yet. Each entry comes with its sort key, after which a later call can continue.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from itertools import islice, takewhile
from typing import Any, Final

from sortedcontainers import SortedDict

from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import HubRetainedMessage, HubSession, HubWork, SharedSubscription
from streamlog.messaging.hub.sessions import NEVER_EXPIRES, HubState
from streamlog.messaging.transport.hub_directory import hub_of_destination
from streamlog.model.access.topic_filters import covers
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import MESSAGING_TOPIC, SESSIONS_TOPIC
from streamlog.model.messaging.entries import SUBSCRIBERS, CatalogBinding, CatalogMember, entry_key
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.mqtt_topics import filter_of_pattern, pattern_of_filter, topic_of_key
from streamlog.model.shares import SharedLimit
from streamlog.model.text import format_count, format_duration
from streamlog.v1 import mqtt_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

STEP_ENTRIES: Final = 200
"""How many entries are handled before the event loop gets a turn."""
STUCK_MS: Final = 10_000
PROBLEMS_MAX: Final = 100
_SESSIONS = "sessions"
_SHARED = "shared"

ListingKey = tuple[str, ...]


# Totals.


def hub_limits(state: HubState) -> dict[str, SharedLimit]:
    """Return the usage and limit of a hub's sessions, subscriptions and memory, by their metric names."""
    return {
        "sessions": state.session_shares,
        "subscriptions": state.subscriptions.shares,
        "waiting_bytes": state.mailboxes.memory,
        "retained_bytes": state.retained.memory,
        "unfinished_bytes": state.forwards.memory,
    }


def describe_hub(hub: Hub, now_ms: float) -> pb.DescribeMqttResponse:
    """Report an MQTT hub's counts, its use of its limits, and destinations that are stuck.

    `now_ms` is a monotonic time.
    """
    state = hub.state
    limits = hub_limits(hub.state)
    stuck = (
        f"{_destination_text(to)} has not stored {format_count(len(waiting), 'MQTT message')}"
        f" for {format_duration(waited_ms)}"
        for to, waiting in state.forwards.by_destination.items()
        if (waited_ms := int(now_ms - hub.forwarding_since_ms.get(to, now_ms))) >= STUCK_MS
    )
    return pb.DescribeMqttResponse(
        sessions=state.session_count,
        retained=sum(map(len, state.retained.by_vhost.values())),
        used={name: each.used for name, each in limits.items()},
        limits={name: each.limit for name, each in limits.items()},
        unforwarded=sum(map(len, state.forwards.by_destination.values())),
        problems=islice(stuck, PROBLEMS_MAX),
    )


def _destination_text(to: CatalogBinding) -> str:
    if to.kind != SUBSCRIBERS:
        return f"the {to.kind} {to.destination!r}"
    return _partition_name(hub_of_destination(to))


def _partition_name(hub: int) -> str:
    return f"{SESSIONS_TOPIC}/{hub - 1}" if hub else f"{MESSAGING_TOPIC}/0"


def merge_hub_descriptions(parts: Sequence[pb.DescribeMqttResponse]) -> pb.DescribeMqttResponse:
    """Combine the reports of several MQTT hubs into one, by adding up their counts.

    Each limit applies to a single hub, so its usage is that of the hub which uses the most.
    """
    return pb.DescribeMqttResponse(
        sessions=sum(each.sessions for each in parts),
        retained=sum(each.retained for each in parts),
        used={name: max(each.used[name] for each in parts) for name in sorted(parts[0].used)},
        limits=dict(sorted(parts[0].limits.items())),
        unforwarded=sum(each.unforwarded for each in parts),
        problems=[problem for each in parts for problem in each.problems][:PROBLEMS_MAX],
    )


# Sessions.


def listing_key_of(summary: pb.MqttSessionSummary) -> ListingKey:
    """Return the sort key of a session's summary, after which a listing can continue."""
    if summary.state != _SHARED:
        return _SESSIONS, summary.vhost, summary.user, summary.client_id
    _, name, topic_filter = summary.client_id.split("/", 2)
    return _SHARED, summary.vhost, pattern_of_filter(topic_filter), name


async def merge_session_pages(
    pages: Sequence[pb.ListMqttSessionsResponse],
) -> AsyncIterator[tuple[ListingKey, pb.MqttSessionSummary]]:
    """Merge one page of MQTT sessions from each hub, and yield the sessions in sorted order.

    Stop at the last key that all pages cover. The central hub's page must come first, so that the
    shared subscriptions of each guest session are added to its main session.
    """
    end = min(
        [listing_key_of(each.sessions[-1]) for each in pages if each.next_page_token], default=None
    )
    found: dict[ListingKey, pb.MqttSessionSummary] = {}
    for page in pages:
        for each in page.sessions:
            if guest := found.get(place := listing_key_of(each)):
                each.subscriptions.extend(guest.subscriptions)
                each.waiting, each.in_flight = (
                    each.waiting + guest.waiting,
                    each.in_flight + guest.in_flight,
                )
                each.size_bytes += guest.size_bytes
            found[place] = each
        await asyncio.sleep(0)
    for place in sorted(found):
        if end is None or place <= end:
            yield place, found[place]


async def list_session_summaries(
    state: HubState, topology: Topology, request: pb.ListMqttSessionsRequest, after: ListingKey
) -> AsyncIterator[tuple[ListingKey, pb.MqttSessionSummary]]:
    """Yield a hub's MQTT sessions that match the request's filters, and then its shared subscriptions."""
    async for place, each in _iterate_mailboxes(state, after):
        name = (
            each.client_id
            if isinstance(each, HubSession)
            else _topic_filter_text(each.pattern, each.name)
        )
        is_full = state.mailboxes.is_nearly_full(each) or (each.dropped and each.waiting)
        if (
            request.client_id in ("", name)
            and request.user in ("", each.user)
            and request.vhost in ("", each.vhost)
            and (is_full or not request.only_full)
        ):
            summary = _session_summary(each, name, topology)
            summary.partition = _partition_name(state.rows.hub)
            yield place, summary


async def _iterate_mailboxes(
    state: HubState, after: ListingKey
) -> AsyncIterator[tuple[ListingKey, HubSession | SharedSubscription]]:
    for vhost in sorted(state.by_vhost):
        if (part := (_SESSIONS, vhost)) >= after[:2]:
            start = after[2:] if part == after[:2] else ()
            async for key, session in _iterate_between(state.by_vhost.get(vhost), start):
                yield (*part, *key), session
    start = after[1:] if after[:1] == (_SHARED,) else ()
    async for key, group in _iterate_between(state.subscriptions.shared, start):
        yield (_SHARED, *key), group


def _session_summary(
    row: HubSession | SharedSubscription, name: str, topology: Topology
) -> pb.MqttSessionSummary:
    summary = pb.MqttSessionSummary(vhost=row.vhost, user=row.user, client_id=name, state=_SHARED)
    summary.waiting, summary.size_bytes = row.count, row.size_bytes
    summary.dropped = row.dropped
    if isinstance(row, SharedSubscription):
        return summary
    summary.state, summary.in_flight = "connected" if row.member else "offline", len(row.in_flight)
    summary.waiting -= summary.in_flight
    if isinstance(
        member := topology.entries.get(entry_key(CatalogMember(row.member))), CatalogMember
    ):
        summary.node_id = member.node
    for each in row.subscriptions.values():
        summary.subscriptions.add(
            topic_filter=_topic_filter_text(each.pattern, each.group), qos=each.qos
        )
    if row.expiry_s != NEVER_EXPIRES:
        summary.expiry_ms = 1_000 * row.expiry_s
        if not row.member:
            summary.expires_at_ms = row.left_at_ms + summary.expiry_ms
    if row.will:
        summary.will_topic = topic_of_key(Record.FromString(row.will).key.decode(errors="replace"))
    return summary


def _topic_filter_text(pattern: str, group: str) -> str:
    return (f"$share/{group}/" if group else "") + filter_of_pattern(pattern)


async def end_sessions(hub: Hub, found: list[HubSession], why: StreamlogError) -> int:
    """End the given sessions that still exist, and return their number once that is committed."""

    def end(session: HubSession) -> HubWork[bool]:
        if exists := session.number in hub.state.rows.by_number:
            yield from hub.state.end(session, why)
        return exists

    count = 0
    for start in range(0, len(found), STEP_ENTRIES):
        count += sum(
            await asyncio.gather(
                *(hub.run_in_round(end(e)) for e in found[start : start + STEP_ENTRIES])
            )
        )
    return count


# Retained messages.


async def list_retained(
    state: HubState, vhost: str, pattern: str, after: ListingKey = ()
) -> AsyncIterator[tuple[ListingKey, HubRetainedMessage]]:
    """Yield a hub's retained messages that match a pattern. An empty `vhost` means all virtual hosts."""
    indexes = state.retained.by_vhost
    prefix = ".".join(["", *takewhile(lambda word: word not in ("*", "#"), pattern.split("."))])
    levels = tuple(filter_of_pattern(pattern).split("/"))
    for name in [vhost] if vhost else sorted(indexes):
        if (name,) >= after[:1]:
            start = max((prefix, *after[1:2])) if (name,) == after[:1] else prefix
            async for key, row in _iterate_between(indexes.get(name), start, f"{prefix}/"):
                if covers(levels, tuple(topic_of_key(row.key).split("/"))):
                    yield (name, key), row


def retained_summary(row: HubRetainedMessage, payload_bytes: int) -> pb.RetainedMessageSummary:
    """Describe a retained message for an operator, with the first `payload_bytes` of its payload."""
    body = (record := Record.FromString(row.message.record)).value
    return pb.RetainedMessageSummary(
        vhost=row.vhost,
        topic=topic_of_key(row.key),
        qos=row.qos,
        size_bytes=len(body),
        payload=body[:payload_bytes],
        client_id=Envelope.from_record(record)
        .properties.get("client_id", "")
        .encode(errors="replace"),
        expires_at_ms=row.message.expires_at_ms or None,
    )


async def delete_retained(hub: Hub, found: list[HubRetainedMessage]) -> None:
    """Delete the given retained messages, unless they have been replaced meanwhile."""

    def delete(rows: list[HubRetainedMessage]) -> HubWork[None]:
        for each in rows:
            if each.number in hub.state.rows.by_number:
                hub.state.retained.delete(each)
            yield

    for start in range(0, len(found), 10 * STEP_ENTRIES):
        await hub.run_in_round(delete(found[start : start + 10 * STEP_ENTRIES]))


async def _iterate_between(
    index: SortedDict[Any, Any] | None, after: Any, before: Any = None
) -> AsyncIterator[tuple[Any, Any]]:
    """Yield the items of a sorted dict between two exclusive keys, pausing for the event loop.

    The dict may change during a pause.
    """
    while index and (
        keys := list(islice(index.irange(after, before, (False, False)), STEP_ENTRIES))
    ):
        for item in [(key, index[key]) for key in keys]:
            yield item
        after = keys[-1]
        await asyncio.sleep(0)
