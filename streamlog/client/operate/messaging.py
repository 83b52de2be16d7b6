"""The methods of `Admin` for virtual hosts, exchanges, their queues, bindings and connections."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from streamlog.client.arguments import check_text, checked_uint32
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import ResponseT, fetch_all_pages
from streamlog.client.errors import error_from_proto
from streamlog.client.operate.messaging_views import (
    ClusterListing,
    Exchange,
    MessagingBinding,
    MessagingConnection,
    MessagingConsumer,
    MessagingQueue,
    MessagingUsage,
    TakenMessage,
    VirtualHost,
)
from streamlog.client.operate.views import dataclass_from_proto
from streamlog.client.queues.calls import COORDINATOR_WAIT_MS
from streamlog.v1 import messaging_service_pb2 as pb

_OPTIONAL_COUNT_FIELDS: Final = ("ready", "unacknowledged", "consumers")


class MessagingAdminMethods:
    """The methods of `Admin` for virtual hosts, exchanges, their queues, bindings and connections."""

    _metadata: ClusterMetadata

    async def _call_messaging_service(
        self, request: Message, response_class: type[ResponseT], *, idempotent: bool = True
    ) -> ResponseT:
        return await self._metadata.call_any_node(
            request, response_class, idempotent=idempotent, wait_ms=COORDINATOR_WAIT_MS
        )

    async def _fetch_messaging_pages(
        self, request: Message, response_class: type[ResponseT]
    ) -> list[ResponseT]:
        return await fetch_all_pages(
            request, partial(self._call_messaging_service, request, response_class)
        )

    async def describe_messaging(self) -> MessagingUsage:
        """Report how full the catalog of virtual hosts, exchanges, queues and bindings is.

        Returns:
            The catalog's size and its limits.
        """
        request = pb.DescribeMessagingRequest()
        return dataclass_from_proto(
            MessagingUsage,
            await self._call_messaging_service(request, pb.DescribeMessagingResponse),
        )

    async def list_virtual_hosts(self) -> list[VirtualHost]:
        """List the virtual hosts.

        Returns:
            The virtual hosts, sorted by name. The virtual host "/" always exists.
        """
        request = pb.ListVirtualHostsRequest()
        pages = await self._fetch_messaging_pages(request, pb.ListVirtualHostsResponse)
        return [
            dataclass_from_proto(VirtualHost, virtual_host)
            for page in pages
            for virtual_host in page.virtual_hosts
        ]

    async def create_virtual_host(self, name: str) -> bool:
        """Create a virtual host unless it exists.

        Args:
            name: The name, of at most 255 bytes.

        Returns:
            Whether it is new.
        """
        check_text(name=name)
        request = pb.CreateVirtualHostRequest(vhost=name)
        return (await self._call_messaging_service(request, pb.CreateVirtualHostResponse)).created

    async def delete_virtual_host(self, name: str) -> bool:
        """Delete a virtual host with its exchanges, queues and messages, and close its connections.

        Args:
            name: The name of the virtual host, which cannot be "/".

        Returns:
            Whether it existed.
        """
        check_text(name=name)
        request = pb.DeleteVirtualHostRequest(vhost=name)
        response = await self._call_messaging_service(
            request, pb.DeleteVirtualHostResponse, idempotent=False
        )
        return response.deleted

    async def list_exchanges(
        self, *, vhost: str | None = None, name: str | None = None
    ) -> list[Exchange]:
        """List the exchanges that you may describe, without the nameless default exchange.

        Args:
            vhost: Only this virtual host. By default, all are included.
            name: Only exchanges with this name.

        Returns:
            The exchanges, sorted by virtual host and name.
        """
        request = pb.ListExchangesRequest(**checked_filters(vhost=vhost, name=name))
        pages = await self._fetch_messaging_pages(request, pb.ListExchangesResponse)
        return [_exchange_from_proto(exchange) for page in pages for exchange in page.exchanges]

    async def declare_exchange(
        self,
        name: str,
        exchange_type: str = "direct",
        *,
        vhost: str = "/",
        durable: bool = True,
        auto_delete: bool = False,
        internal: bool = False,
        arguments: Mapping[str, Any] | None = None,
    ) -> bool:
        """Create an exchange unless an equivalent one exists.

        Args:
            name: The name, of at most 255 bytes.
            exchange_type: "direct", "fanout", "topic", "headers" or "x-delayed-message".
            vhost: The virtual host.
            durable: The value that later declarations must repeat. Every exchange is replicated.
            auto_delete: If True, the exchange is deleted with its last binding.
            internal: If True, only other exchanges may publish to it.
            arguments: Arguments with RabbitMQ's names, such as "alternate-exchange".

        Returns:
            Whether it is new.

        Raises:
            ClientError: It exists with another definition (DECLARATION_CONFLICT).
        """
        check_text(name=name, exchange_type=exchange_type, vhost=vhost)
        request = pb.DeclareExchangeRequest(
            vhost=vhost,
            name=name,
            type=exchange_type,
            durable=durable,
            auto_delete=auto_delete,
            internal=internal,
            arguments_json=_arguments_to_json(arguments),
        )
        return (await self._call_messaging_service(request, pb.DeclareExchangeResponse)).created

    async def delete_exchange(
        self, name: str, *, vhost: str = "/", if_unused: bool = False
    ) -> bool:
        """Delete an exchange with its bindings.

        Args:
            name: The name of the exchange.
            vhost: The virtual host.
            if_unused: If True, refuse if the exchange is the source of a binding.

        Returns:
            Whether it existed.
        """
        check_text(name=name, vhost=vhost)
        request = pb.DeleteExchangeRequest(vhost=vhost, name=name, if_unused=if_unused)
        response = await self._call_messaging_service(
            request, pb.DeleteExchangeResponse, idempotent=False
        )
        return response.deleted

    async def list_messaging_queues(
        self, *, vhost: str | None = None, name: str | None = None
    ) -> list[MessagingQueue]:
        """List the queues of virtual hosts that you may describe, without postponing their expiry.

        Args:
            vhost: Only this virtual host. By default, all are included.
            name: Only queues with this name.

        Returns:
            The queues with their counts, sorted by virtual host and name.
        """
        request = pb.ListMessagingQueuesRequest(**checked_filters(vhost=vhost, name=name))
        pages = await self._fetch_messaging_pages(request, pb.ListMessagingQueuesResponse)
        return [_queue_from_proto(queue) for page in pages for queue in page.queues]

    async def declare_messaging_queue(
        self,
        name: str,
        *,
        vhost: str = "/",
        durable: bool = True,
        auto_delete: bool = False,
        arguments: Mapping[str, Any] | None = None,
    ) -> bool:
        """Create a queue in a virtual host unless an equivalent one exists.

        Args:
            name: The name, of at most 255 bytes.
            vhost: The virtual host.
            durable: If this is False and `auto_delete` is True, the queue is in one node's memory.
            auto_delete: If True, the queue is deleted when its last consumer has gone.
            arguments: Arguments with RabbitMQ's names, such as "x-message-ttl".

        Returns:
            Whether it is new.

        Raises:
            ClientError: It exists with another definition (DECLARATION_CONFLICT).
        """
        check_text(name=name, vhost=vhost)
        request = pb.DeclareMessagingQueueRequest(
            vhost=vhost,
            name=name,
            durable=durable,
            auto_delete=auto_delete,
            arguments_json=_arguments_to_json(arguments),
        )
        return (
            await self._call_messaging_service(request, pb.DeclareMessagingQueueResponse)
        ).created

    async def purge_messaging_queue(self, name: str, *, vhost: str = "/") -> int:
        """Drop the ready messages of a queue in a virtual host. Unacknowledged messages stay.

        Args:
            name: The name of the queue.
            vhost: The virtual host.

        Returns:
            The number of dropped messages.
        """
        check_text(name=name, vhost=vhost)
        request = pb.PurgeMessagingQueueRequest(vhost=vhost, name=name)
        response_class = pb.PurgeMessagingQueueResponse
        return (
            await self._call_messaging_service(request, response_class, idempotent=False)
        ).messages

    async def delete_messaging_queue(
        self, name: str, *, vhost: str = "/", if_unused: bool = False, if_empty: bool = False
    ) -> int:
        """Delete a queue in a virtual host, with its messages and bindings.

        Args:
            name: The name of the queue.
            vhost: The virtual host.
            if_unused: If True, refuse if the queue has consumers.
            if_empty: If True, refuse if the queue has ready messages.

        Returns:
            The number of ready messages that it had, or 0 if it did not exist.
        """
        check_text(name=name, vhost=vhost)
        request = pb.DeleteMessagingQueueRequest(
            vhost=vhost, name=name, if_unused=if_unused, if_empty=if_empty
        )
        response_class = pb.DeleteMessagingQueueResponse
        return (
            await self._call_messaging_service(request, response_class, idempotent=False)
        ).messages

    async def publish_message(
        self,
        exchange: str,
        routing_key: str,
        body: bytes,
        *,
        vhost: str = "/",
        properties: Mapping[str, Any] | None = None,
    ) -> bool:
        """Publish one message to an exchange, and wait until it is stored. This suits tests.

        Args:
            exchange: The name of the exchange, or "" to send to the queue that `routing_key` names.
            routing_key: The routing key.
            body: The body, of at most 16 MiB.
            vhost: The virtual host.
            properties: Properties with the names of AMQP 0-9-1, such as "headers".

        Returns:
            Whether the message had any destination.

        Raises:
            ClientError: A destination refused the message. Others may have stored it.
        """
        check_text(exchange=exchange, routing_key=routing_key, vhost=vhost)
        if not isinstance(body, bytes):
            raise TypeError(f"body is of type {type(body).__name__}; give bytes")
        request = pb.PublishMessageRequest(
            vhost=vhost,
            exchange=exchange,
            routing_key=routing_key,
            properties_json=_arguments_to_json(properties, "properties"),
            body=body,
        )
        response = await self._call_messaging_service(
            request, pb.PublishMessageResponse, idempotent=False
        )
        if response.HasField("refusal"):
            raise error_from_proto(response.refusal)
        return response.routed

    async def take_messages(
        self, queue: str, count: int = 1, *, vhost: str = "/", then: str = "requeue"
    ) -> list[TakenMessage]:
        """Take the first messages of a queue in a virtual host. This counts as their delivery.

        Args:
            queue: The name of the queue.
            count: The most messages to take, from 1 to 1,000. No further one is taken after 16 MiB.
            vhost: The virtual host.
            then: "requeue" returns them to the queue. "acknowledge" removes them, and "reject"
                dead-letters them, even if the answer is then lost.

        Returns:
            The messages, in the order of the queue.
        """
        check_text(queue=queue, vhost=vhost, then=then)
        request = pb.TakeMessagesRequest(
            vhost=vhost, queue=queue, count=checked_uint32("count", count), then=then
        )
        response = await self._call_messaging_service(
            request, pb.TakeMessagesResponse, idempotent=False
        )
        return [
            dataclass_from_proto(
                TakenMessage, message, properties=json.loads(message.properties_json)
            )
            for message in response.messages
        ]

    async def list_bindings(
        self, *, vhost: str | None = None, kind: str | None = None, name: str | None = None
    ) -> list[MessagingBinding]:
        """List the bindings whose source and destination you may describe.

        Args:
            vhost: Only this virtual host. By default, all are included.
            kind: Only bindings from or to an "exchange", a "queue" or a "topic".
            name: Only bindings in which that source or destination has this name.

        Returns:
            The bindings, sorted by virtual host and source.
        """
        request = pb.ListBindingsRequest(**checked_filters(vhost=vhost, kind=kind, name=name))
        pages = await self._fetch_messaging_pages(request, pb.ListBindingsResponse)
        return [_binding_from_proto(binding) for page in pages for binding in page.bindings]

    async def declare_binding(
        self,
        source: str,
        destination: str,
        *,
        vhost: str = "/",
        key: str = "",
        arguments: Mapping[str, Any] | None = None,
        source_kind: str = "exchange",
        destination_kind: str = "queue",
    ) -> bool:
        """Send the matching messages of a source to a destination. Both must exist.

        Args:
            source: The name of the source.
            destination: The name of the destination.
            vhost: The virtual host.
            key: The binding key, which is matched against routing keys.
            arguments: The headers to match, for a headers exchange.
            source_kind: "exchange", or "topic" to publish all new records of a topic to an exchange.
            destination_kind: "queue", "exchange" or "topic".

        Returns:
            Whether the binding is new.
        """
        source_and_destination = source, source_kind, destination, destination_kind
        request = pb.DeclareBindingRequest(
            binding=_binding_definition(
                vhost, *source_and_destination, key, _arguments_to_json(arguments)
            )
        )
        return (await self._call_messaging_service(request, pb.DeclareBindingResponse)).created

    async def delete_binding(
        self,
        source: str,
        destination: str,
        *,
        vhost: str = "/",
        key: str = "",
        arguments: Mapping[str, Any] | None = None,
        source_kind: str = "exchange",
        destination_kind: str = "queue",
    ) -> bool:
        """Delete the binding that `declare_binding` made with the same arguments.

        Args:
            source: The name of the source.
            destination: The name of the destination.
            vhost: The virtual host.
            key: The binding key.
            arguments: The binding's arguments.
            source_kind: "exchange" or "topic".
            destination_kind: "queue", "exchange" or "topic".

        Returns:
            Whether it existed.
        """
        source_and_destination = source, source_kind, destination, destination_kind
        request = pb.DeleteBindingRequest(
            binding=_binding_definition(
                vhost, *source_and_destination, key, _arguments_to_json(arguments)
            )
        )
        response = await self._call_messaging_service(
            request, pb.DeleteBindingResponse, idempotent=False
        )
        return response.deleted

    async def list_connections(
        self, *, vhost: str | None = None
    ) -> ClusterListing[MessagingConnection]:
        """List the connections to virtual hosts. Native and Kafka connections are not included.

        Args:
            vhost: Only this virtual host. By default, all are included.

        Returns:
            The connections, and the nodes that did not answer.
        """
        request = pb.ListConnectionsRequest(**checked_filters(vhost=vhost))
        pages = await self._fetch_messaging_pages(request, pb.ListConnectionsResponse)
        return ClusterListing(
            tuple(
                dataclass_from_proto(MessagingConnection, connection)
                for page in pages
                for connection in page.connections
            ),
            tuple(node_id for page in pages for node_id in page.unreachable_node_ids),
        )

    async def close_connection(self, connection_id: str, *, reason: str = "") -> bool:
        """Close a connection, return its unacknowledged messages, and delete its exclusive queues.

        Args:
            connection_id: An id from `list_connections`.
            reason: An explanation for the client, of at most 200 characters.

        Returns:
            Whether the connection was open.
        """
        check_text(connection_id=connection_id, reason=reason)
        request = pb.CloseConnectionRequest(connection_id=connection_id, reason=reason)
        response = await self._call_messaging_service(
            request, pb.CloseConnectionResponse, idempotent=False
        )
        return response.closed

    async def list_consumers(
        self, *, vhost: str | None = None, queue: str | None = None
    ) -> ClusterListing[MessagingConsumer]:
        """List the consumers in virtual hosts whose queues you may describe.

        Args:
            vhost: Only this virtual host. By default, all are included.
            queue: Only the consumers of queues with this name.

        Returns:
            The consumers, and the nodes that did not answer.
        """
        request = pb.ListConsumersRequest(**checked_filters(vhost=vhost, queue=queue))
        pages = await self._fetch_messaging_pages(request, pb.ListConsumersResponse)
        return ClusterListing(
            tuple(
                dataclass_from_proto(MessagingConsumer, consumer)
                for page in pages
                for consumer in page.consumers
            ),
            tuple(node_id for page in pages for node_id in page.unreachable_node_ids),
        )


def checked_filters(**filters: str | None) -> dict[str, Any]:
    """Validate the optional text filters of a list request, and return those that are not None.

    Raises ValueError for an empty string, which would silently match everything.
    """
    given_filters = {field: value for field, value in filters.items() if value is not None}
    check_text(**given_filters)
    for field, value in given_filters.items():
        if not value:
            raise ValueError(f"{field} cannot be empty")
    return given_filters


def _arguments_to_json(arguments: Mapping[str, Any] | None, name: str = "arguments") -> str:
    def refuse(value: object) -> None:
        raise TypeError(
            f"one of the {name} is {value!r}; give a str, a number, a bool, a list or a dict"
        )

    if arguments is not None and not isinstance(arguments, Mapping):
        raise TypeError(f"{name} are {arguments!r}; give a dict")
    return json.dumps(dict(arguments or {}), default=refuse)


def _binding_definition(*values: str) -> pb.BindingDefinition:
    """Build a protobuf `BindingDefinition` from strings that are given in the order of its fields."""
    names = (field.name for field in pb.BindingDefinition.DESCRIPTOR.fields)
    fields = dict(zip(names, values, strict=True))
    check_text(**fields)
    return pb.BindingDefinition(**fields)


def _problems_from_proto(
    summary: pb.ExchangeSummary | pb.MessagingQueueSummary | pb.BindingSummary,
) -> dict[str, str]:
    return dict(sorted(summary.problems.items()))


def _exchange_from_proto(summary: pb.ExchangeSummary) -> Exchange:
    delayed_count = summary.delayed if summary.HasField("delayed") else None
    arguments = json.loads(summary.arguments_json)
    problems = _problems_from_proto(summary)
    return dataclass_from_proto(
        Exchange, summary, arguments=arguments, problems=problems, delayed=delayed_count
    )


def _queue_from_proto(summary: pb.MessagingQueueSummary) -> MessagingQueue:
    unset_counts = {name: None for name in _OPTIONAL_COUNT_FIELDS if not summary.HasField(name)}
    arguments = json.loads(summary.arguments_json)
    problems = _problems_from_proto(summary)
    return dataclass_from_proto(
        MessagingQueue, summary, arguments=arguments, problems=problems, **unset_counts
    )


def _binding_from_proto(summary: pb.BindingSummary) -> MessagingBinding:
    summary_fields = {"owner": summary.owner, "problems": _problems_from_proto(summary)}
    arguments = json.loads(summary.binding.arguments_json)
    return dataclass_from_proto(
        MessagingBinding, summary.binding, arguments=arguments, **summary_fields
    )
