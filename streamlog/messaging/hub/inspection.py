"""Lists and deletes the hubs' sessions and retained messages for operators.

A listing reads the hub's memory directly, so it may show a change that is not committed yet. Each
entry comes with its sort key, after which a later call can continue.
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
        "sessions": state.session_limit,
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
    stuck_descriptions = (
        f"{_destination_text(destination)} has not stored {format_count(len(pending_forwards), 'MQTT message')}"
        f" for {format_duration(waited_ms)}"
        for destination, pending_forwards in state.forwards.by_destination.items()
        if (waited_ms := int(now_ms - hub.forwarding_since_ms.get(destination, now_ms))) >= STUCK_MS
    )
    return pb.DescribeMqttResponse(
        sessions=state.session_count,
        retained=sum(map(len, state.retained.by_vhost.values())),
        used={name: shared_limit.used for name, shared_limit in limits.items()},
        limits={name: shared_limit.limit for name, shared_limit in limits.items()},
        unforwarded=sum(map(len, state.forwards.by_destination.values())),
        problems=islice(stuck_descriptions, PROBLEMS_MAX),
    )


def _destination_text(destination: CatalogBinding) -> str:
    if destination.kind != SUBSCRIBERS:
        return f"the {destination.kind} {destination.destination!r}"
    return _partition_name(hub_of_destination(destination))


def _partition_name(hub: int) -> str:
    return f"{SESSIONS_TOPIC}/{hub - 1}" if hub else f"{MESSAGING_TOPIC}/0"


def merge_hub_descriptions(reports: Sequence[pb.DescribeMqttResponse]) -> pb.DescribeMqttResponse:
    """Combine the reports of several MQTT hubs into one, by adding up their counts.

    Each limit applies to a single hub, so its usage is that of the hub which uses the most.
    """
    return pb.DescribeMqttResponse(
        sessions=sum(report.sessions for report in reports),
        retained=sum(report.retained for report in reports),
        used={
            name: max(report.used[name] for report in reports) for name in sorted(reports[0].used)
        },
        limits=dict(sorted(reports[0].limits.items())),
        unforwarded=sum(report.unforwarded for report in reports),
        problems=[problem for report in reports for problem in report.problems][:PROBLEMS_MAX],
    )


# Sessions.


def listing_key_of(summary: pb.MqttSessionSummary) -> ListingKey:
    """Return the sort key of a session's summary, after which a listing can continue."""
    if summary.state != _SHARED:
        return _SESSIONS, summary.vhost, summary.user, summary.client_id
    _, share_name, topic_filter = summary.client_id.split("/", 2)
    return _SHARED, summary.vhost, pattern_of_filter(topic_filter), share_name


async def merge_session_pages(
    pages: Sequence[pb.ListMqttSessionsResponse],
) -> AsyncIterator[tuple[ListingKey, pb.MqttSessionSummary]]:
    """Merge one page of MQTT sessions from each hub, and yield the sessions in sorted order.

    Stop at the last key that all pages cover. The subscriptions and messages of each guest session are
    added to its main session. The central hub's page must come first.
    """
    last_covered_key = min(
        [listing_key_of(page.sessions[-1]) for page in pages if page.next_page_token], default=None
    )
    summaries_by_key: dict[ListingKey, pb.MqttSessionSummary] = {}
    for page in pages:
        for summary in page.sessions:
            if earlier := summaries_by_key.get(listing_key := listing_key_of(summary)):
                main, guest = (summary, earlier) if summary.partition else (earlier, summary)
                main.subscriptions.extend(guest.subscriptions)
                main.waiting += guest.waiting
                main.in_flight += guest.in_flight
                main.size_bytes += guest.size_bytes
                main.dropped += guest.dropped
                summaries_by_key[listing_key] = main
            else:
                summaries_by_key[listing_key] = summary
        await asyncio.sleep(0)
    for listing_key in sorted(summaries_by_key):
        if last_covered_key is None or listing_key <= last_covered_key:
            yield listing_key, summaries_by_key[listing_key]


async def list_session_summaries(
    state: HubState, topology: Topology, request: pb.ListMqttSessionsRequest, after_key: ListingKey
) -> AsyncIterator[tuple[ListingKey, pb.MqttSessionSummary]]:
    """Yield a hub's MQTT sessions that match the request's filters, and then its shared subscriptions."""
    async for listing_key, mailbox in _iterate_mailboxes(state, after_key):
        name = (
            mailbox.client_id
            if isinstance(mailbox, HubSession)
            else _topic_filter_text(mailbox.pattern, mailbox.name)
        )
        is_full = state.mailboxes.is_nearly_full(mailbox) or (mailbox.dropped and mailbox.waiting)
        if (
            request.client_id in ("", name)
            and request.user in ("", mailbox.user)
            and request.vhost in ("", mailbox.vhost)
            and (is_full or not request.only_full)
        ):
            summary = _session_summary(mailbox, name, topology)
            if not (isinstance(mailbox, HubSession) and mailbox.is_nearby):
                summary.partition = _partition_name(state.rows.hub)
            yield listing_key, summary


async def _iterate_mailboxes(
    state: HubState, after_key: ListingKey
) -> AsyncIterator[tuple[ListingKey, HubSession | SharedSubscription]]:
    for vhost in sorted(state.by_vhost):
        if (key_prefix := (_SESSIONS, vhost)) >= after_key[:2]:
            start_after_key = after_key[2:] if key_prefix == after_key[:2] else ()
            async for key, session in _iterate_between(state.by_vhost.get(vhost), start_after_key):
                yield (*key_prefix, *key), session
    start_after_key = after_key[1:] if after_key[:1] == (_SHARED,) else ()
    async for key, shared_subscription in _iterate_between(
        state.subscriptions.shared, start_after_key
    ):
        yield (_SHARED, *key), shared_subscription


def _session_summary(
    mailbox: HubSession | SharedSubscription, name: str, topology: Topology
) -> pb.MqttSessionSummary:
    summary = pb.MqttSessionSummary(
        vhost=mailbox.vhost, user=mailbox.user, client_id=name, state=_SHARED
    )
    summary.waiting, summary.size_bytes = mailbox.count, mailbox.size_bytes
    summary.dropped = mailbox.dropped
    if isinstance(mailbox, SharedSubscription):
        return summary
    summary.state, summary.in_flight = (
        "connected" if mailbox.member else "offline",
        len(mailbox.in_flight),
    )
    summary.waiting -= summary.in_flight
    if isinstance(
        member := topology.entries.get(entry_key(CatalogMember(mailbox.member))), CatalogMember
    ):
        summary.node_id = member.node
    for subscription in mailbox.subscriptions.values():
        summary.subscriptions.add(
            topic_filter=_topic_filter_text(subscription.pattern, subscription.group),
            qos=subscription.qos,
        )
    if mailbox.expiry_s != NEVER_EXPIRES:
        summary.expiry_ms = 1_000 * mailbox.expiry_s
        if not mailbox.member:
            summary.expires_at_ms = mailbox.left_at_ms + summary.expiry_ms
    if mailbox.will:
        summary.will_topic = topic_of_key(
            Record.FromString(mailbox.will).key.decode(errors="replace")
        )
    return summary


def _topic_filter_text(pattern: str, share_name: str) -> str:
    return (f"$share/{share_name}/" if share_name else "") + filter_of_pattern(pattern)


async def end_sessions(hub: Hub, sessions: list[HubSession], error: StreamlogError) -> int:
    """End those of the MQTT sessions that still exist, and after the commit return how many were ended."""

    def end(session: HubSession) -> HubWork[bool]:
        if exists := session.number in hub.state.rows.by_number:
            yield from hub.state.end(session, error)
        return exists

    ended_count = 0
    for start in range(0, len(sessions), STEP_ENTRIES):
        ended_count += sum(
            await asyncio.gather(
                *(
                    hub.run_in_round(end(session))
                    for session in sessions[start : start + STEP_ENTRIES]
                )
            )
        )
    return ended_count


# Retained messages.


async def list_retained(
    state: HubState, vhost: str, pattern: str, after_key: ListingKey = ()
) -> AsyncIterator[tuple[ListingKey, HubRetainedMessage]]:
    """Yield a hub's retained messages that match a pattern. An empty `vhost` means all virtual hosts."""
    retained_by_vhost = state.retained.by_vhost
    prefix = ".".join(["", *takewhile(lambda word: word not in ("*", "#"), pattern.split("."))])
    filter_levels = tuple(filter_of_pattern(pattern).split("/"))
    for vhost_name in [vhost] if vhost else sorted(retained_by_vhost):
        if (vhost_name,) >= after_key[:1]:
            start_after_key = (
                max((prefix, *after_key[1:2])) if (vhost_name,) == after_key[:1] else prefix
            )
            async for key, retained_message in _iterate_between(
                retained_by_vhost.get(vhost_name), start_after_key, f"{prefix}/"
            ):
                if covers(filter_levels, tuple(topic_of_key(retained_message.key).split("/"))):
                    yield (vhost_name, key), retained_message


def retained_summary(
    retained_message: HubRetainedMessage, payload_bytes: int
) -> pb.RetainedMessageSummary:
    """Describe a retained message for an operator, with the first `payload_bytes` of its payload."""
    body = (record := Record.FromString(retained_message.message.record)).value
    return pb.RetainedMessageSummary(
        vhost=retained_message.vhost,
        topic=topic_of_key(retained_message.key),
        qos=retained_message.qos,
        size_bytes=len(body),
        payload=body[:payload_bytes],
        client_id=Envelope.from_record(record)
        .properties.get("client_id", "")
        .encode(errors="replace"),
        expires_at_ms=retained_message.message.expires_at_ms or None,
    )


async def delete_retained(hub: Hub, retained_messages: list[HubRetainedMessage]) -> None:
    """Delete the given retained messages, unless they have been replaced meanwhile."""

    def delete(rows: list[HubRetainedMessage]) -> HubWork[None]:
        for retained_message in rows:
            if retained_message.number in hub.state.rows.by_number:
                hub.state.retained.delete(retained_message)
            yield

    for start in range(0, len(retained_messages), 10 * STEP_ENTRIES):
        await hub.run_in_round(delete(retained_messages[start : start + 10 * STEP_ENTRIES]))


async def _iterate_between(
    index: SortedDict[Any, Any] | None, after_key: Any, before_key: Any = None
) -> AsyncIterator[tuple[Any, Any]]:
    """Yield the items of a sorted dict between two exclusive keys, pausing for the event loop.

    The dict may change during a pause.
    """
    while index and (
        keys := list(islice(index.irange(after_key, before_key, (False, False)), STEP_ENTRIES))
    ):
        for key_and_value in [(key, index[key]) for key in keys]:
            yield key_and_value
        after_key = keys[-1]
        await asyncio.sleep(0)
