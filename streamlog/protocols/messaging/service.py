"""Creates the `Service` that accepts and runs the connections of one messaging protocol."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from replication.ports import ByteStream, Service
from streamlog.protocols.byte_streams import serve_byte_stream
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.messaging.connection import BaseMessagingConnection
from streamlog.protocols.messaging.resources import MessagingResources

METHOD: Final = "Connection"


def create_connection_service(
    service_name: str,
    create_connection: Callable[[ByteStream], BaseMessagingConnection[Any]],
    resources: MessagingResources,
    connection_tracker: ConnectionTracker,
) -> Service:
    """Return the `Service` that runs each incoming connection of one messaging protocol.

    `create_connection` creates the protocol's connection object from the client's byte stream.
    """

    async def serve(
        connection_factory: Callable[[ByteStream], BaseMessagingConnection[Any]], stream: ByteStream
    ) -> None:
        connection = connection_factory(stream)
        with (
            connection_tracker.tracking(connection),
            resources.count_call(connection.metrics_method_label, stream=True),
        ):
            reason = await connection.run()
        if reason and connection_tracker.may_log(stream.call, reason):
            connection.log_closed(reason)
        await connection.linger()
        if connection.create_next_protocol_connection is not None:
            await serve(connection.create_next_protocol_connection, stream)

    return Service(
        service_name, {}, {METHOD: partial(serve_byte_stream, partial(serve, create_connection))}
    )
