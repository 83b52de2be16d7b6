"""Makes a single gRPC call to another node's client address, as an ordinary client would."""

from __future__ import annotations

from typing import Any

import grpc
import grpc.aio

from replication.ports import CallFailed, StatusCode
from streamlog.client.connections import grpc_transport


async def call_once(
    address: str, method: str, request: bytes, timeout_ms: float, ca_pem: bytes | None = None
) -> bytes:
    """Make a unary call on a new connection, and return the response. Raises CallFailed.

    `ca_pem` holds the trusted CAs in PEM. If it is empty, the public CAs are trusted. If it is None,
    the call uses clear text.
    """
    options = grpc_transport.CHANNEL_OPTIONS
    channel: Any
    if ca_pem is None:
        channel = grpc.aio.insecure_channel(address, options)
    else:
        channel = grpc.aio.secure_channel(
            address, grpc.ssl_channel_credentials(ca_pem or None), options
        )
    try:
        return bytes(await channel.unary_unary(method)(request, timeout=timeout_ms / 1_000))
    except grpc.aio.AioRpcError as error:
        code, message = StatusCode(error.code().value[0]), error.details()
    finally:
        # `channel.close()` would first search the stacks of all tasks for open calls, and a node
        # can have tens of thousands of tasks. The only call has ended or was cancelled.
        channel._channel.close()  # noqa: SLF001
    del channel  # The error's traceback would keep the channel alive.
    raise CallFailed(code, f"{address}: {message or code.name}")
