"""Serves MqttService. Any node checks a request, and passes it to the hubs that it concerns."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from replication.ports import Call, Service
from streamlog.access.owners import lacking, owner_of
from streamlog.access.permit import require
from streamlog.messaging.core import Core
from streamlog.messaging.guard import KEY, PATTERN, needed
from streamlog.messaging.hub import inspection
from streamlog.messaging.hub.directory import CENTRAL
from streamlog.model.cluster_version import DEVICES
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.mqtt_topics import pattern_of_filter
from streamlog.model.messaging.names import check_name
from streamlog.partitions.leader_calls import LeaderCalls, unavailable
from streamlog.partitions.partition import Partition
from streamlog.protocols.native.messaging.pages import (
    PAGE_BYTES,
    PAGE_SIZE_MAX,
    Key,
    MessageT,
    Paged,
    key_in,
    token_of,
)
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.handlers import Handlers
from streamlog.serving.page_tokens import page_size
from streamlog.v1 import mqtt_service_pb2 as pb

PAYLOAD_BYTES_MAX: Final = 1 << 20


class MqttService:
    """Lists and deletes MQTT sessions and retained messages, by calling the hubs that hold them."""

    def __init__(self, core: Core, calls: LeaderCalls) -> None:
        self._core, self._hub = core, core.seat.running
        calls.register("DescribeMqtt", pb.DescribeMqttRequest, self._describe)
        calls.register("ListMqttSessions", pb.ListMqttSessionsRequest, self._sessions)
        calls.register("DeleteMqttSession", pb.DeleteMqttSessionRequest, self._delete_session)
        calls.register(
            "DeleteRetainedMessages", pb.DeleteRetainedMessagesRequest, self._delete_retained
        )
        calls.register_with_owner(
            "ListRetainedMessages", pb.ListRetainedMessagesRequest, self._retained
        )

    def service(self, handlers: Handlers) -> Service:
        """Return the service for the listeners."""
        described = pb.DESCRIPTOR.services_by_name["MqttService"]
        methods = {
            name: handlers.with_call(getattr(pb, f"{name}Request"), partial(self._pass_on, name))
            for name in described.methods_by_name
        }
        return Service(described.full_name, methods, {})

    async def _pass_on(self, method: str, call: Call, request: Any) -> Message:
        _check(call, request)
        self._core.require_version("MQTT sessions and retained messages", DEVICES)
        response: type[Message] = getattr(pb, f"{method}Response")
        topic = await self._core.replicas.topic.existing()
        if topic is None:
            self._check_vhost(getattr(request, "vhost", ""))
            return response()
        uplinks = self._core.uplinks

        async def ask(hubs: Iterable[int]) -> list[Any]:
            return [
                await uplinks[each].call(method, request, response, owner_of(call)) for each in hubs
            ]

        match request:
            case pb.DescribeMqttRequest():
                return inspection.joined_totals(await ask(uplinks.directory.hubs))
            case pb.ListMqttSessionsRequest():
                pages = await ask(uplinks.directory.hubs)
                page, token = await _page(request, inspection.joined_sessions(pages))
                if not token and any(each.next_page_token for each in pages):
                    token = token_of(inspection.place_of(page[-1]))
                return pb.ListMqttSessionsResponse(sessions=page, next_page_token=token)
            case pb.DeleteMqttSessionRequest():
                home = uplinks.directory.home_of(request.vhost, request.user, request.client_id)
                answers = await ask(dict.fromkeys((home, CENTRAL)))
                return pb.DeleteMqttSessionResponse(deleted=any(each.deleted for each in answers))
        return await uplinks[CENTRAL].call(method, request, response, owner_of(call))

    def _check_vhost(self, vhost: str) -> None:
        if vhost:
            self._core.mirror.topology.require_vhost(vhost)

    # These run at a hub's node.

    async def _describe(self, at: Partition, _: pb.DescribeMqttRequest) -> Message:
        return inspection.totals(self._hub(at), self._core.clock.monotonic_ms())

    async def _sessions(self, at: Partition, request: pb.ListMqttSessionsRequest) -> Message:
        state, after = self._hub(at).state, key_in(request.page_token)
        self._check_vhost(request.vhost)
        found = inspection.sessions(state, self._core.mirror.topology, request, after)
        page, token = await _page(request, found)
        return pb.ListMqttSessionsResponse(sessions=page, next_page_token=token)

    async def _delete_session(self, at: Partition, request: pb.DeleteMqttSessionRequest) -> Message:
        hub, why = self._hub(at), unavailable("an operator has deleted the session")
        self._check_vhost(request.vhost)
        found = hub.state.by_vhost.get(request.vhost, {}).get((request.user, request.client_id))
        deleted = found and await inspection.end_sessions(hub, [found], why)
        return pb.DeleteMqttSessionResponse(deleted=bool(deleted))

    async def _retained(
        self, at: Partition, request: pb.ListRetainedMessagesRequest, caller: Owner | None
    ) -> Message:
        state, pattern = self._hub(at).state, pattern_of_filter(request.topic_filter)
        self._check_vhost(request.vhost)

        def may_read(vhost: str, key: str) -> bool:
            right, name = needed(vhost, "take from", KEY, key)
            return not lacking(self._core.view, caller, right.operation, right.resource_type, name)

        rows = inspection.retained(state, request.vhost, pattern, key_in(request.page_token))
        found = (
            (place, inspection.retained_summary(row, request.payload_bytes))
            async for place, row in rows
            if may_read(row.vhost, row.key)
        )
        page, token = await _page(request, found)
        return pb.ListRetainedMessagesResponse(messages=page, next_page_token=token)

    async def _delete_retained(
        self, at: Partition, request: pb.DeleteRetainedMessagesRequest
    ) -> Message:
        hub, pattern = self._hub(at), pattern_of_filter(request.topic_filter)
        self._check_vhost(request.vhost)
        found = [row async for _, row in inspection.retained(hub.state, request.vhost, pattern)]
        if not request.validate_only:
            await inspection.delete_retained(hub, found)
        return pb.DeleteRetainedMessagesResponse(messages=len(found))


def _check(call: Call, request: Message) -> None:
    check_name("virtual host", getattr(request, "vhost", ""))
    match request:
        case pb.DeleteRetainedMessagesRequest(vhost="") | pb.DeleteMqttSessionRequest(vhost=""):
            raise StreamlogError(Reason.INVALID_REQUEST, "vhost is empty; name one, such as '/'")
        case pb.DeleteRetainedMessagesRequest():
            pattern = pattern_of_filter(request.topic_filter)
            require(call, *needed(request.vhost, "send to", PATTERN, pattern))
        case pb.ListRetainedMessagesRequest(payload_bytes=size):
            pattern_of_filter(request.topic_filter)
            if size > PAYLOAD_BYTES_MAX:
                why = f"payload_bytes is {size:,}, and the limit is {PAYLOAD_BYTES_MAX:,}"
                raise StreamlogError(Reason.INVALID_REQUEST, why)


async def _page(
    request: Paged, found: AsyncIterator[tuple[Key, MessageT]]
) -> tuple[list[MessageT], str]:
    """Return the first entries, and the token with which the list continues."""
    size, room, page = page_size(request.page_size, PAGE_SIZE_MAX), PAGE_BYTES, list[MessageT]()
    async for place, each in found:
        page.append(each)
        if len(page) == size or (room := room - each.ByteSize()) <= 0:
            return page, token_of(place)
    return page, ""
