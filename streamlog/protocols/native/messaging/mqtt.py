"""Serves MqttService, with which operators list and delete MQTT sessions and retained messages.

Any node checks a request, and passes it to the hubs that hold the affected state.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from replication.ports import IncomingCall, Service
from streamlog.access.owners import owner_of, why_owner_denied
from streamlog.access.permit import require_permission
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.guard import BINDING_KEY, ROUTING_KEY, required_permission
from streamlog.messaging.hub import inspection
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB
from streamlog.model.cluster_version import VERSION_WITH_MQTT
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.mqtt_topics import pattern_of_filter
from streamlog.model.messaging.names import check_name
from streamlog.partitions.leader_calls import PartitionLeaderCalls, leader_unavailable_error
from streamlog.partitions.partition import LocalPartition
from streamlog.protocols.native.messaging.pages import (
    PAGE_BYTES_MAX,
    PAGE_SIZE_MAX,
    MessageT,
    PageRequest,
    SortKey,
    parse_page_token,
    to_page_token,
)
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.handlers import HandlerFactory
from streamlog.serving.page_tokens import effective_page_size
from streamlog.v1 import mqtt_service_pb2 as pb

PAYLOAD_BYTES_MAX: Final = 1 << 20


class MqttService:
    """Lets operators list and delete MQTT sessions and retained messages.

    It forwards each request to the hubs, the components that keep this state on some of the nodes.
    """

    def __init__(self, core: MessagingCore, calls: PartitionLeaderCalls) -> None:
        self._messaging_core = core
        self._get_hub_of_partition = core.hub_runner.running_hub
        calls.register("DescribeMqtt", pb.DescribeMqttRequest, self._describe_hub)
        calls.register("ListMqttSessions", pb.ListMqttSessionsRequest, self._list_sessions)
        calls.register("DeleteMqttSession", pb.DeleteMqttSessionRequest, self._delete_session)
        calls.register(
            "DeleteRetainedMessages", pb.DeleteRetainedMessagesRequest, self._delete_retained
        )
        calls.register_with_owner(
            "ListRetainedMessages", pb.ListRetainedMessagesRequest, self._list_retained
        )

    def service(self, handlers: HandlerFactory) -> Service:
        """Return the gRPC `Service` that maps each MqttService method to its handler."""
        descriptor = pb.DESCRIPTOR.services_by_name["MqttService"]
        methods = {
            name: handlers.unary_with_call(
                getattr(pb, f"{name}Request"), partial(self._forward_to_hubs, name)
            )
            for name in descriptor.methods_by_name
        }
        return Service(descriptor.full_name, methods, {})

    async def _forward_to_hubs(self, method: str, call: IncomingCall, request: Any) -> Message:
        _validate_request(call, request)
        self._messaging_core.require_version(
            "MQTT sessions and retained messages", VERSION_WITH_MQTT
        )
        response_type: type[Message] = getattr(pb, f"{method}Response")
        catalog_topic = await self._messaging_core.catalog_replicas.topic.find_existing()
        if catalog_topic is None:
            self._check_vhost(getattr(request, "vhost", ""))
            return response_type()
        hub_clients = self._messaging_core.hub_clients

        async def ask(hubs: Iterable[int]) -> list[Any]:
            return [
                await hub_clients[hub_number].call(method, request, response_type, owner_of(call))
                for hub_number in hubs
            ]

        match request:
            case pb.DescribeMqttRequest():
                return inspection.merge_hub_descriptions(
                    await ask(hub_clients.directory.hub_numbers)
                )
            case pb.ListMqttSessionsRequest():
                pages = await ask(hub_clients.directory.hub_numbers)
                page, next_page_token = await _take_page(
                    request, inspection.merge_session_pages(pages)
                )
                if not next_page_token and any(hub_page.next_page_token for hub_page in pages):
                    next_page_token = to_page_token(inspection.listing_key_of(page[-1]))
                return pb.ListMqttSessionsResponse(sessions=page, next_page_token=next_page_token)
            case pb.DeleteMqttSessionRequest():
                home_hub = hub_clients.directory.home_hub_of(
                    request.vhost, request.user, request.client_id
                )
                hub_responses = await ask(dict.fromkeys((home_hub, CENTRAL_HUB)))
                return pb.DeleteMqttSessionResponse(
                    deleted=any(hub_response.deleted for hub_response in hub_responses)
                )
        return await hub_clients[CENTRAL_HUB].call(method, request, response_type, owner_of(call))

    def _check_vhost(self, vhost: str) -> None:
        if vhost:
            self._messaging_core.mirror.topology.require_vhost(vhost)

    # These run at a hub's node.

    async def _describe_hub(self, partition: LocalPartition, _: pb.DescribeMqttRequest) -> Message:
        return inspection.describe_hub(
            self._get_hub_of_partition(partition), self._messaging_core.clock.monotonic_ms()
        )

    async def _list_sessions(
        self, partition: LocalPartition, request: pb.ListMqttSessionsRequest
    ) -> Message:
        state = self._get_hub_of_partition(partition).state
        last_listed_key = parse_page_token(request.page_token)
        self._check_vhost(request.vhost)
        summaries = inspection.list_session_summaries(
            state, self._messaging_core.mirror.topology, request, last_listed_key
        )
        page, next_page_token = await _take_page(request, summaries)
        return pb.ListMqttSessionsResponse(sessions=page, next_page_token=next_page_token)

    async def _delete_session(
        self, partition: LocalPartition, request: pb.DeleteMqttSessionRequest
    ) -> Message:
        hub = self._get_hub_of_partition(partition)
        disconnect_error = leader_unavailable_error("an operator has deleted the session")
        self._check_vhost(request.vhost)
        session = hub.state.by_vhost.get(request.vhost, {}).get((request.user, request.client_id))
        was_deleted = session and await inspection.end_sessions(hub, [session], disconnect_error)
        return pb.DeleteMqttSessionResponse(deleted=bool(was_deleted))

    async def _list_retained(
        self,
        partition: LocalPartition,
        request: pb.ListRetainedMessagesRequest,
        caller: Owner | None,
    ) -> Message:
        state = self._get_hub_of_partition(partition).state
        pattern = pattern_of_filter(request.topic_filter)
        self._check_vhost(request.vhost)

        def may_read(vhost: str, routing_key: str) -> bool:
            permission, resource = required_permission(vhost, "take from", ROUTING_KEY, routing_key)
            return not why_owner_denied(
                self._messaging_core.view,
                caller,
                permission.operation,
                permission.resource_type,
                resource,
            )

        keyed_messages = inspection.list_retained(
            state, request.vhost, pattern, parse_page_token(request.page_token)
        )
        summaries = (
            (sort_key, inspection.retained_summary(retained_message, request.payload_bytes))
            async for sort_key, retained_message in keyed_messages
            if may_read(retained_message.vhost, retained_message.key)
        )
        page, next_page_token = await _take_page(request, summaries)
        return pb.ListRetainedMessagesResponse(messages=page, next_page_token=next_page_token)

    async def _delete_retained(
        self, partition: LocalPartition, request: pb.DeleteRetainedMessagesRequest
    ) -> Message:
        hub = self._get_hub_of_partition(partition)
        pattern = pattern_of_filter(request.topic_filter)
        self._check_vhost(request.vhost)
        retained_messages = [
            retained_message
            async for _, retained_message in inspection.list_retained(
                hub.state, request.vhost, pattern
            )
        ]
        if not request.validate_only:
            await inspection.delete_retained(hub, retained_messages)
        return pb.DeleteRetainedMessagesResponse(messages=len(retained_messages))


def _validate_request(call: IncomingCall, request: Message) -> None:
    check_name("virtual host", getattr(request, "vhost", ""))
    match request:
        case pb.DeleteRetainedMessagesRequest(vhost="") | pb.DeleteMqttSessionRequest(vhost=""):
            raise StreamlogError(Reason.INVALID_REQUEST, "vhost is empty; name one, such as '/'")
        case pb.DeleteRetainedMessagesRequest():
            pattern = pattern_of_filter(request.topic_filter)
            require_permission(
                call, *required_permission(request.vhost, "send to", BINDING_KEY, pattern)
            )
        case pb.ListRetainedMessagesRequest(payload_bytes=size):
            pattern_of_filter(request.topic_filter)
            if size > PAYLOAD_BYTES_MAX:
                error_message = f"payload_bytes is {size:,}, and the limit is {PAYLOAD_BYTES_MAX:,}"
                raise StreamlogError(Reason.INVALID_REQUEST, error_message)


async def _take_page(
    request: PageRequest, keyed_summaries: AsyncIterator[tuple[SortKey, MessageT]]
) -> tuple[list[MessageT], str]:
    """Take one page of items from `keyed_summaries`. Return it with the next page's token, or "" at the end."""
    page_size = effective_page_size(request.page_size, PAGE_SIZE_MAX)
    remaining_bytes = PAGE_BYTES_MAX
    page = list[MessageT]()
    async for sort_key, summary in keyed_summaries:
        page.append(summary)
        if len(page) == page_size or (remaining_bytes := remaining_bytes - summary.ByteSize()) <= 0:
            return page, to_page_token(sort_key)
    return page, ""
