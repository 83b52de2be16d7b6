"""Declares and deletes virtual hosts, exchanges, queues and bindings for MessagingService.

`VirtualHostOperations` checks the permissions, counts the quotas and writes the audit log, as it does for the
clients of any protocol. This module only translates the requests.
"""

from __future__ import annotations

from replication.ports import IncomingCall
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.core import MessagingCore
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.arguments import parse_arguments
from streamlog.model.messaging.entries import EXCHANGE, QUEUE, TOPIC
from streamlog.model.messaging.values import Table
from streamlog.v1 import messaging_service_pb2 as pb


def check_binding_endpoint_kind(field: str, kind: str, *allowed_kinds: str) -> None:
    """Raise INVALID_REQUEST unless a binding's source or destination has one of the allowed kinds."""
    if kind not in allowed_kinds:
        error_message = f"{field} is {kind[:100]!r}, but must be one of {', '.join(allowed_kinds)}"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)


class MessagingChangeHandler:
    """Serves the MessagingService methods that change virtual hosts, exchanges, queues and bindings."""

    def __init__(self, core: MessagingCore) -> None:
        self._messaging_core = core

    async def create_vhost(
        self, call: IncomingCall, request: pb.CreateVirtualHostRequest
    ) -> pb.CreateVirtualHostResponse:
        """Create a virtual host, and report whether it is new."""
        was_created = await VirtualHostOperations(
            self._messaging_core, call, request.vhost
        ).create_vhost()
        return pb.CreateVirtualHostResponse(created=was_created)

    async def delete_vhost(
        self, call: IncomingCall, request: pb.DeleteVirtualHostRequest
    ) -> pb.DeleteVirtualHostResponse:
        """Delete a virtual host, and report whether it existed."""
        was_deleted = await VirtualHostOperations(
            self._messaging_core, call, request.vhost
        ).delete_vhost()
        return pb.DeleteVirtualHostResponse(deleted=was_deleted)

    async def declare_exchange(
        self, call: IncomingCall, request: pb.DeclareExchangeRequest
    ) -> pb.DeclareExchangeResponse:
        """Create an exchange unless it exists, and report whether it is new."""
        was_created = await VirtualHostOperations(
            self._messaging_core, call, request.vhost
        ).declare_exchange(
            request.name,
            request.type,
            durable=request.durable,
            auto_delete=request.auto_delete,
            internal=request.internal,
            arguments=parse_arguments(request.arguments_json),
        )
        return pb.DeclareExchangeResponse(created=was_created)

    async def delete_exchange(
        self, call: IncomingCall, request: pb.DeleteExchangeRequest
    ) -> pb.DeleteExchangeResponse:
        """Delete an exchange, and report whether it existed."""
        vhost_operations = VirtualHostOperations(self._messaging_core, call, request.vhost)
        was_deleted = await vhost_operations.delete_exchange(
            request.name, if_unused=request.if_unused
        )
        return pb.DeleteExchangeResponse(deleted=was_deleted)

    async def declare_queue(
        self, call: IncomingCall, request: pb.DeclareMessagingQueueRequest
    ) -> pb.DeclareMessagingQueueResponse:
        """Create a queue unless it exists, and report whether it is new."""
        name = request.name
        vhost_operations = VirtualHostOperations(self._messaging_core, call, request.vhost)
        if not name or name.startswith(names.RESERVED_PREFIXES):
            raise StreamlogError(
                Reason.RESOURCE_RESERVED,
                f"the queue's name is {name[:300]!r}, but it cannot be empty or begin with"
                f" {', '.join(map(repr, names.RESERVED_PREFIXES))}",
            )
        arguments = parse_arguments(request.arguments_json)
        vhost_operations.guard.check(
            "declare", QUEUE, name
        )  # The next line may create the catalog.
        was_present = (request.vhost, name) in (
            await self._messaging_core.current_topology()
        ).queues
        await vhost_operations.declare_queue(
            name, durable=request.durable, auto_delete=request.auto_delete, arguments=arguments
        )
        return pb.DeclareMessagingQueueResponse(created=not was_present)

    async def purge_queue(
        self, call: IncomingCall, request: pb.PurgeMessagingQueueRequest
    ) -> pb.PurgeMessagingQueueResponse:
        """Remove a queue's waiting messages, and report how many were removed."""
        purged_message_count = await VirtualHostOperations(
            self._messaging_core, call, request.vhost
        ).purge_queue(request.name)
        return pb.PurgeMessagingQueueResponse(messages=purged_message_count)

    async def delete_queue(
        self, call: IncomingCall, request: pb.DeleteMessagingQueueRequest
    ) -> pb.DeleteMessagingQueueResponse:
        """Delete a queue, and report how many messages it had."""
        deleted_message_count = await VirtualHostOperations(
            self._messaging_core, call, request.vhost
        ).delete_queue(request.name, if_unused=request.if_unused, if_empty=request.if_empty)
        return pb.DeleteMessagingQueueResponse(messages=deleted_message_count)

    async def bind(
        self, call: IncomingCall, request: pb.DeclareBindingRequest
    ) -> pb.DeclareBindingResponse:
        """Create a binding unless it exists, and report whether it is new."""
        vhost_operations = VirtualHostOperations(self._messaging_core, call, request.binding.vhost)
        return pb.DeclareBindingResponse(
            created=await vhost_operations.bind(*_binding_arguments(request.binding))
        )

    async def unbind(
        self, call: IncomingCall, request: pb.DeleteBindingRequest
    ) -> pb.DeleteBindingResponse:
        """Delete a binding, and report whether it existed."""
        vhost_operations = VirtualHostOperations(self._messaging_core, call, request.binding.vhost)
        return pb.DeleteBindingResponse(
            deleted=await vhost_operations.unbind(*_binding_arguments(request.binding))
        )


def _binding_arguments(binding: pb.BindingDefinition) -> tuple[str, str, str, str, Table]:
    """Validate a binding, and return it as the arguments of `VirtualHostOperations.bind`."""
    check_binding_endpoint_kind("source_kind", binding.source_kind, EXCHANGE, TOPIC)
    check_binding_endpoint_kind(
        "destination_kind", destination_kind := binding.destination_kind, QUEUE, EXCHANGE, TOPIC
    )
    source = binding.source
    if binding.source_kind == TOPIC:
        source = names.TOPIC_PREFIX + source
    destination = binding.destination
    if destination_kind == TOPIC:
        destination = names.TOPIC_PREFIX + destination
    return (
        source,
        destination_kind,
        destination,
        binding.key,
        parse_arguments(binding.arguments_json),
    )
