"""One gRPC call of a node to another one: where that takes the calls of clients, and as a client."""

from __future__ import annotations

from typing import Any

import grpc
import grpc.aio

from replication.ports import CallFailed, StatusCode
from streamlog.client.connections import grpc_transport


async def ask(
    address: str, method: str, request: bytes, timeout_ms: float, ca: bytes | None = None
) -> bytes:
    """The answer to a unary call on a connection of its own. Raises CallFailed.

    `ca`: with TLS, trusting these CAs in PEM, or the public ones when it is empty.
    """
    options = grpc_transport.CHANNEL_OPTIONS
    channel: Any
    if ca is None:
        channel = grpc.aio.insecure_channel(address, options)
    else:
        channel = grpc.aio.secure_channel(
            address, grpc.ssl_channel_credentials(ca or None), options
        )
    async with channel:
        try:
            return bytes(await channel.unary_unary(method)(request, timeout=timeout_ms / 1_000))
        except grpc.aio.AioRpcError as error:
            code, message = StatusCode(error.code().value[0]), error.details()
    del channel  # whoever keeps the error keeps this frame
    raise CallFailed(code, f"{address}: {message or code.name}")
