"""Reports the messaging connections, consumers and queues that run on this node, from its memory.

It reads a queue's state directly instead of sending it a request, so looking at a queue does not
count as using it.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from typing import Final

from streamlog.access.owners import why_owner_denied
from streamlog.cluster.view import ClusterView
from streamlog.messaging.guard import NATIVE_QUEUE, required_permission
from streamlog.messaging.hosts.memory_store import MemoryStore
from streamlog.messaging.messaging import MessagingRuntime
from streamlog.messaging.session import CLOSED_BY_OPERATOR, ChannelConsumer, MessagingSession
from streamlog.messaging.v1.inspection_pb2 import InspectRequest, InspectResponse
from streamlog.model.access.entries import Operation
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.text import format_count
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.protocols.native.messaging.pages import SortKey, build_page
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.pauses import iterate_with_pauses
from streamlog.v1 import messaging_service_pb2 as pb

TEXT_CHARACTERS_MAX: Final = 500
SLOW_SUBSCRIBER_MEMORY_PERCENT: Final = 50


def connection_id(node_id: int, session_id: int) -> str:
    """Format the id under which a connection is listed to operators, such as "2-5f0c19a7d3e8b641"."""
    return f"{node_id}-{session_id:016x}"


def parse_connection_id(text: str) -> tuple[int, int]:
    """Return the node id and the session id in a connection id. Raises INVALID_REQUEST."""
    if match := re.fullmatch("([0-9]{1,10})-([0-9a-f]{16})", text):
        return int(match[1]), int(match[2], 16)
    error_message = (
        f"{text[:100]!r} is not the id of a connection, which looks like 2-5f0c19a7d3e8b641"
    )
    raise StreamlogError(Reason.INVALID_REQUEST, error_message)


def node_sort_key(node_id: int) -> str:
    """Return the node id, zero-padded so that listings of connections and consumers sort by node."""
    return f"{node_id:010}"


def build_visibility_check(
    view: ClusterView, caller: Owner | None
) -> Callable[[str, str, str], bool]:
    """Return a function that says whether the caller may describe an exchange, a queue or a topic.

    The function caches its results, so create a new one for each request.
    """

    @cache
    def sees(vhost: str, kind: str, name: str) -> bool:
        permission, resource = required_permission(vhost, "take from", kind, name)
        return not why_owner_denied(
            view, caller, Operation.DESCRIBE, permission.resource_type, resource
        )

    return sees


class LocalInspector:
    """Reports this node's messaging connections, consumers and queues, and closes connections on request.

    Other nodes call it through InspectionService.
    """

    def __init__(self, messaging: MessagingRuntime) -> None:
        self._messaging_core = messaging.core
        self._sessions = messaging.sessions
        self.node_id = messaging.core.mirror.caller.node

    async def inspect(self, request: InspectRequest) -> InspectResponse:
        """Serve Inspect: list connections or consumers, close a connection, or describe queues."""
        if request.HasField("connections"):
            return InspectResponse(connections=await self._list_connections(request.connections))
        if request.HasField("consumers"):
            consumers = await self._list_consumers(request.consumers, request.caller)
            return InspectResponse(consumers=consumers)
        if request.HasField("close"):
            return InspectResponse(close=self._close_connection(request.close))
        return InspectResponse(
            queues=[
                self._describe_queue(stored_name)
                async for stored_name in iterate_with_pauses(request.queues)
            ]
        )

    def _describe_queue(self, stored_name: str) -> pb.MessagingQueueSummary:
        hosts = self._messaging_core.hosts
        host = hosts.running.get(stored_name)
        if host is None or host.has_ended or (backlog := host.backlog) is None:
            reason = hosts.failures.get(stored_name, "it has not started yet")
            problem = _to_proto_text(f"node {self.node_id} does not run the queue: {reason}")
            return pb.MessagingQueueSummary(problems={"no_host": problem})
        # All messages of the core's own queues are to be forwarded, not only those already taken.
        unforwarded_count = len(backlog.to_forward) + (
            backlog.store.ready_count if host.queue.forward_to else 0
        )
        problem = f"{format_count(unforwarded_count, 'message')} cannot be forwarded yet: {backlog.forwarding_problem}"
        problems = {"not_forwarded": _to_proto_text(problem)} if backlog.forwarding_problem else {}
        if not problems and (reason := hosts.forwarder.why_retrying(stored_name)):
            problems["not_forwarded"] = _to_proto_text(
                f"some delayed messages wait for a retry: {reason}"
            )
        store = backlog.store
        if (
            host.is_subscription
            and isinstance(store, MemoryStore)
            and store.used_percent >= SLOW_SUBSCRIBER_MEMORY_PERCENT
        ):
            problems["subscriber_behind"] = (
                f"its subscriber is behind, and has used up {store.used_percent}% of its memory"
            )
        if (
            stored_name in hosts.forwarder.queues_with_mqtt_keys
        ):  # The caller may not be allowed to see keys.
            problems["mistaken_key"] = (
                "records have lately missed subscribers, because their keys have slashes; the MQTT"
                " topic a/b needs the key a.b"
            )
        return pb.MessagingQueueSummary(
            ready=host.ready_count,
            unacknowledged=sum(len(link.unsettled_receipts) for link in host.attached_links)
            + len(backlog.to_forward),
            consumers=len(host.consumers.all),
            problems=problems,
        )

    def _sessions_in_vhost(self, vhost: str) -> list[MessagingSession]:
        return [session for session in self._sessions.values() if vhost in ("", session.vhost)]

    def _sort_key(self, session_or_consumer_id: int) -> SortKey:
        return node_sort_key(self.node_id), f"{session_or_consumer_id:016x}"

    async def _list_connections(
        self, request: pb.ListConnectionsRequest
    ) -> pb.ListConnectionsResponse:
        keyed_sessions = [
            (self._sort_key(session.id), session)
            async for session in iterate_with_pauses(self._sessions_in_vhost(request.vhost))
        ]
        page, next_page_token = await build_page(request, keyed_sessions, self._describe_connection)
        return pb.ListConnectionsResponse(connections=page, next_page_token=next_page_token)

    def _describe_connection(self, session: MessagingSession) -> pb.ConnectionSummary:
        summary = pb.ConnectionSummary(
            connection_id=connection_id(self.node_id, session.id),
            node_id=self.node_id,
            vhost=session.vhost,
            user=session.guard.user,
            address=re.sub("^ipv[46]:", "", session.guard.call.peer),
            protocol=session.details.get("protocol"),
            name=_to_proto_text(session.details.get("name", "")),
            client=_to_proto_text(session.details.get("client", "")),
            opened_at_ms=session.opened_at_ms,
            channels=len(session.channels),
            consumers=sum(len(channel.consumers) for channel in session.channels)
            + len(session.live_subscriber.subscriptions if session.live_subscriber else ()),
            unacknowledged=sum(len(channel.unsettled) for channel in session.channels),
        )
        if session.hub_connection is not None:
            summary.unacknowledged += len(session.hub_connection.in_flight)
        if (blocked_since_ms := session.flow.blocked_since_ms) is not None:
            summary.blocked_ms = int(self._messaging_core.clock.monotonic_ms() - blocked_since_ms)
            summary.blocked_reason = session.flow.why_blocked()
        return summary

    async def _list_consumers(
        self, request: pb.ListConsumersRequest, caller: Owner
    ) -> pb.ListConsumersResponse:
        may_describe = build_visibility_check(self._messaging_core.view, caller)

        def describe(
            session_and_consumer: tuple[MessagingSession, ChannelConsumer],
        ) -> pb.ConsumerSummary | None:
            session, consumer = session_and_consumer
            queue_name = _queue_name_for_listing(consumer)
            kind = NATIVE_QUEUE if queue_name.startswith(names.NATIVE_PREFIX) else QUEUE
            if not may_describe(session.vhost, kind, queue_name.removeprefix(names.NATIVE_PREFIX)):
                return None
            return pb.ConsumerSummary(
                vhost=session.vhost,
                queue=queue_name,
                tag=_to_proto_text(consumer.tag),
                connection_id=connection_id(self.node_id, session.id),
                user=session.guard.user,
                prefetch=consumer.prefetch,
                unacknowledged=consumer.unsettled_count,
                auto_ack=consumer.auto_ack,
                exclusive=consumer.registration.exclusive,
                priority=consumer.registration.priority,
            )

        sessions = self._sessions_in_vhost(request.vhost)
        session_consumers = (
            (session, consumer)
            for session in sessions
            for channel in session.channels
            for consumer in channel.consumers
        )
        keyed_consumers = [
            (self._sort_key(consumer.registration.id), (session, consumer))
            async for session, consumer in iterate_with_pauses(session_consumers)
            if request.queue in ("", _queue_name_for_listing(consumer))
        ]
        page, next_page_token = await build_page(request, keyed_consumers, describe)
        return pb.ListConsumersResponse(consumers=page, next_page_token=next_page_token)

    def _close_connection(self, request: pb.CloseConnectionRequest) -> pb.CloseConnectionResponse:
        if session := self._sessions.get(parse_connection_id(request.connection_id)[1]):
            reason = f": {request.reason}" if request.reason else ""
            session.end(leader_unavailable_error(CLOSED_BY_OPERATOR + reason))
        return pb.CloseConnectionResponse(closed=session is not None)


def _queue_name_for_listing(consumer: ChannelConsumer) -> str:
    """Return the name of a consumer's queue for a listing.

    A direct reply-to queue is shown without its unique suffix, because anyone who knew the full name
    could send replies to it.
    """
    name = consumer.link.queue.name
    return names.DIRECT_REPLY_TO if name.startswith(names.DIRECT_REPLY_TO) else name


def _to_proto_text(text: str) -> str:
    """Make a client's text fit a Protobuf string, which must be valid UTF-8."""
    return text[:TEXT_CHARACTERS_MAX].encode(errors="replace").decode()
