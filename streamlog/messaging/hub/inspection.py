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
from streamlog.messaging.hub.directory import hub_of
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import Group, Retained, Session, Work
from streamlog.messaging.hub.sessions import NEVER, Sessions
from streamlog.model.access.topic_filters import covers
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import MESSAGING, SESSIONS
from streamlog.model.messaging.entries import SUBSCRIBERS, Binding, Member, key_of
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.mqtt_topics import filter_of_pattern, pattern_of_filter, topic_of_key
from streamlog.model.shares import Shares
from streamlog.model.text import counted, duration_text
from streamlog.v1 import mqtt_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

STEP: Final = 200
"""How many entries are handled before the event loop gets a turn."""
STUCK_MS: Final = 10_000
PROBLEMS_MAX: Final = 100
_SESSIONS, _SHARED = "sessions", "shared"

Place = tuple[str, ...]


# Totals.


def limits_of(state: Sessions) -> dict[str, Shares]:
    """Return the hub's limited resources, by the names that the API and the metrics use."""
    return {
        "sessions": state.shares,
        "subscriptions": state.subscriptions.shares,
        "waiting_bytes": state.mailboxes.memory,
        "retained_bytes": state.retained.memory,
        "unfinished_bytes": state.forwards.memory,
    }


def totals(hub: Hub, now_ms: float) -> pb.DescribeMqttResponse:
    """Summarize the hub. `now_ms` is a monotonic time."""
    state, limits = hub.state, limits_of(hub.state)
    stuck = (
        f"{_name_of(to)} has not stored {counted(len(waiting), 'MQTT message')}"
        f" for {duration_text(waited_ms)}"
        for to, waiting in state.forwards.waiting.items()
        if (waited_ms := int(now_ms - hub.sending_since_ms.get(to, now_ms))) >= STUCK_MS
    )
    return pb.DescribeMqttResponse(
        sessions=state.count,
        retained=sum(map(len, state.retained.by_vhost.values())),
        used={name: each.used for name, each in limits.items()},
        limits={name: each.limit for name, each in limits.items()},
        unforwarded=sum(map(len, state.forwards.waiting.values())),
        problems=islice(stuck, PROBLEMS_MAX),
    )


def _name_of(to: Binding) -> str:
    if to.kind != SUBSCRIBERS:
        return f"the {to.kind} {to.destination!r}"
    return _partition_of(hub_of(to))


def _partition_of(hub: int) -> str:
    return f"{SESSIONS}/{hub - 1}" if hub else f"{MESSAGING}/0"


def joined_totals(parts: Sequence[pb.DescribeMqttResponse]) -> pb.DescribeMqttResponse:
    """Combine the totals of several hubs. Each limit applies to one hub, so the fullest one is shown."""
    return pb.DescribeMqttResponse(
        sessions=sum(each.sessions for each in parts),
        retained=sum(each.retained for each in parts),
        used={name: max(each.used[name] for each in parts) for name in sorted(parts[0].used)},
        limits=dict(sorted(parts[0].limits.items())),
        unforwarded=sum(each.unforwarded for each in parts),
        problems=[problem for each in parts for problem in each.problems][:PROBLEMS_MAX],
    )


# Sessions.


def place_of(summary: pb.MqttSessionSummary) -> Place:
    """Return the sort key of a session's summary, after which a listing can continue."""
    if summary.state != _SHARED:
        return _SESSIONS, summary.vhost, summary.user, summary.client_id
    _, name, topic_filter = summary.client_id.split("/", 2)
    return _SHARED, summary.vhost, pattern_of_filter(topic_filter), name


async def joined_sessions(
    pages: Sequence[pb.ListMqttSessionsResponse],
) -> AsyncIterator[tuple[Place, pb.MqttSessionSummary]]:
    """Merge one page of each hub, up to the last key that all pages cover.

    The central hub's page must come first, so that each guest is added to its session.
    """
    end = min([place_of(each.sessions[-1]) for each in pages if each.next_page_token], default=None)
    found: dict[Place, pb.MqttSessionSummary] = {}
    for page in pages:
        for each in page.sessions:
            if guest := found.get(place := place_of(each)):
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


async def sessions(
    state: Sessions, topology: Topology, wanted: pb.ListMqttSessionsRequest, after: Place
) -> AsyncIterator[tuple[Place, pb.MqttSessionSummary]]:
    """Yield the requested sessions, and then the shared subscriptions."""
    async for place, each in _mailboxes(state, after):
        name = each.client_id if isinstance(each, Session) else _filter(each.pattern, each.name)
        is_full = state.mailboxes.is_nearly_full(each) or (each.dropped and each.waiting)
        if (
            wanted.client_id in ("", name)
            and wanted.user in ("", each.user)
            and wanted.vhost in ("", each.vhost)
            and (is_full or not wanted.only_full)
        ):
            summary = _summary(each, name, topology)
            summary.partition = _partition_of(state.rows.hub)
            yield place, summary


async def _mailboxes(state: Sessions, after: Place) -> AsyncIterator[tuple[Place, Session | Group]]:
    for vhost in sorted(state.by_vhost):
        if (part := (_SESSIONS, vhost)) >= after[:2]:
            start = after[2:] if part == after[:2] else ()
            async for key, session in _walk(state.by_vhost.get(vhost), start):
                yield (*part, *key), session
    start = after[1:] if after[:1] == (_SHARED,) else ()
    async for key, group in _walk(state.subscriptions.groups, start):
        yield (_SHARED, *key), group


def _summary(row: Session | Group, name: str, topology: Topology) -> pb.MqttSessionSummary:
    summary = pb.MqttSessionSummary(vhost=row.vhost, user=row.user, client_id=name, state=_SHARED)
    summary.waiting, summary.size_bytes = row.count, row.size_bytes
    summary.dropped = row.dropped
    if isinstance(row, Group):
        return summary
    summary.state, summary.in_flight = "connected" if row.member else "offline", len(row.sent)
    summary.waiting -= summary.in_flight
    if isinstance(member := topology.entries.get(key_of(Member(row.member))), Member):
        summary.node_id = member.node
    for each in row.subscriptions.values():
        summary.subscriptions.add(topic_filter=_filter(each.pattern, each.group), qos=each.qos)
    if row.expiry_s != NEVER:
        summary.expiry_ms = 1_000 * row.expiry_s
        if not row.member:
            summary.expires_at_ms = row.left_at_ms + summary.expiry_ms
    if row.will:
        summary.will_topic = topic_of_key(Record.FromString(row.will).key.decode(errors="replace"))
    return summary


def _filter(pattern: str, group: str) -> str:
    return (f"$share/{group}/" if group else "") + filter_of_pattern(pattern)


async def end_sessions(hub: Hub, found: list[Session], why: StreamlogError) -> int:
    """End the given sessions that still exist, and return their number once that is committed."""

    def end(session: Session) -> Work[bool]:
        if exists := session.number in hub.state.rows.all:
            yield from hub.state.end(session, why)
        return exists

    count = 0
    for start in range(0, len(found), STEP):
        count += sum(await asyncio.gather(*(hub.do(end(e)) for e in found[start : start + STEP])))
    return count


# Retained messages.


async def retained(
    state: Sessions, vhost: str, pattern: str, after: Place = ()
) -> AsyncIterator[tuple[Place, Retained]]:
    """Yield the messages that match a pattern. An empty `vhost` stands for all virtual hosts."""
    indexes = state.retained.by_vhost
    prefix = ".".join(["", *takewhile(lambda word: word not in ("*", "#"), pattern.split("."))])
    levels = tuple(filter_of_pattern(pattern).split("/"))
    for name in [vhost] if vhost else sorted(indexes):
        if (name,) >= after[:1]:
            start = max((prefix, *after[1:2])) if (name,) == after[:1] else prefix
            async for key, row in _walk(indexes.get(name), start, f"{prefix}/"):
                if covers(levels, tuple(topic_of_key(row.key).split("/"))):
                    yield (name, key), row


def retained_summary(row: Retained, payload_bytes: int) -> pb.RetainedMessageSummary:
    """Describe a message, with the beginning of its payload."""
    body = (record := Record.FromString(row.message.record)).value
    return pb.RetainedMessageSummary(
        vhost=row.vhost,
        topic=topic_of_key(row.key),
        qos=row.qos,
        size_bytes=len(body),
        payload=body[:payload_bytes],
        client_id=Envelope.of(record).properties.get("client_id", "").encode(errors="replace"),
        expires_at_ms=row.message.expires_at_ms or None,
    )


async def delete_retained(hub: Hub, found: list[Retained]) -> None:
    """Delete the given retained messages, unless they have been replaced meanwhile."""

    def delete(rows: list[Retained]) -> Work[None]:
        for each in rows:
            if each.number in hub.state.rows.all:
                hub.state.retained.delete(each)
            yield

    for start in range(0, len(found), 10 * STEP):
        await hub.do(delete(found[start : start + 10 * STEP]))


async def _walk(
    index: SortedDict[Any, Any] | None, after: Any, before: Any = None
) -> AsyncIterator[tuple[Any, Any]]:
    """Yield the items between two keys. The index may change during the pauses."""
    while index and (keys := list(islice(index.irange(after, before, (False, False)), STEP))):
        for item in [(key, index[key]) for key in keys]:
            yield item
        after = keys[-1]
        await asyncio.sleep(0)
