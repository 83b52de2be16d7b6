"""Provides the service of the listeners of one messaging protocol."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from replication.ports import ByteStream, Service
from streamlog.protocols.byte_streams import serve_bytes
from streamlog.protocols.connections import Connections
from streamlog.protocols.messaging.connection import Connection
from streamlog.protocols.messaging.resources import Resources

METHOD: Final = "Connection"


def service_of(
    name: str,
    connect: Callable[[ByteStream], Connection[Any]],
    resources: Resources,
    connections: Connections,
) -> Service:
    """Return a service in which each stream is one connection, which `connect` creates."""

    async def serve(create: Callable[[ByteStream], Connection[Any]], stream: ByteStream) -> None:
        connection = create(stream)
        with connections.tracking(connection), resources.counted(connection.method, stream=True):
            reason = await connection.run()
        if reason and connections.may_log(stream.call, reason):
            connection.log_closed(reason)
        await connection.linger()
        if connection.successor is not None:
            await serve(connection.successor, stream)

    return Service(name, {}, {METHOD: partial(serve_bytes, partial(serve, connect))})
