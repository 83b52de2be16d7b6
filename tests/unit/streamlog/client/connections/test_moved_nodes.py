"""A node that has another address under its name is found: real gRPC, and a name server that the
test changes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import grpc
import grpc.aio
import pytest

from streamlog.client.connections import grpc_transport
from streamlog.client.connections.grpc_transport import GrpcConnector
from streamlog.client.transport import TransportChannel, TransportError
from tests.support.fakes.name_server import name_server

NAME = "node-1.test"
ASK = "/test.Service/Where"
PATIENCE_S = 60
GRPC_LOOKS_AGAIN_S = 30
"""At names, after the last time, unless it is told otherwise."""


async def where(channel: TransportChannel) -> str | None:
    """Which node answers; None: none."""
    try:
        return (await channel.unary(ASK, b"", PATIENCE_S * 1_000)).decode()
    except TransportError:
        return None


async def node(address: str, port: int, answer: Any) -> tuple[grpc.aio.Server, int]:
    server = grpc.aio.server(options=[("grpc.so_reuseport", 0)])
    handlers: Any = {"Where": grpc.unary_unary_rpc_method_handler(answer)}
    server.add_generic_rpc_handlers(
        [grpc.method_handlers_generic_handler("test.Service", handlers)]
    )
    bound = server.add_insecure_port(f"{address}:{port}")
    await server.start()
    return server, bound


async def first_node(_request: bytes, _context: Any) -> bytes:
    return b"127.0.0.1"


async def second_node(_request: bytes, _context: Any) -> bytes:
    return b"127.0.0.2"


@asynccontextmanager
async def two_nodes() -> AsyncIterator[tuple[grpc.aio.Server, int]]:
    """On 127.0.0.1 and 127.0.0.2, both on one port: the first server, and the port."""
    async with AsyncExitStack() as stack:
        while True:
            first, port = await node("127.0.0.1", 0, first_node)
            stack.push_async_callback(first.stop, None)
            try:
                second, _ = await node("127.0.0.2", port, second_node)
            except RuntimeError:  # somebody has that port there
                continue
            stack.push_async_callback(second.stop, None)
            break
        yield first, port


async def test_a_node_that_moved_is_found_within_seconds() -> None:
    """Half a minute is what gRPC lets pass until it looks at a name again."""
    async with name_server() as names, two_nodes() as (first, port):
        names.addresses[NAME] = "127.0.0.1"
        channel = GrpcConnector().connect(names.target(NAME, port))
        assert await where(channel) == "127.0.0.1"
        names.addresses[NAME] = "127.0.0.2"
        await first.stop(None)
        began_s = time.monotonic()
        while (found := await where(channel)) is None:
            await asyncio.sleep(0.05)
        took_s = time.monotonic() - began_s
        await channel.close()
    assert found == "127.0.0.2"
    assert took_s < GRPC_LOOKS_AGAIN_S - 5


async def test_a_name_that_was_gone_for_long_is_found_when_it_is_back(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As that of a pod is until the next one is ready: gRPC doubles its pauses up to two minutes."""
    monkeypatch.setattr(grpc_transport, "RECREATE_AFTER_S", 0)
    async with name_server() as names, two_nodes() as (_, port):
        channel = GrpcConnector().connect(names.target(NAME, port))
        for _ in range(5):
            assert await where(channel) is None
        names.addresses[NAME] = "127.0.0.2"
        assert await where(channel) == "127.0.0.2"
        await channel.close()


async def test_a_channel_in_use_is_not_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever waits on it would be cut off."""
    monkeypatch.setattr(grpc_transport, "RECREATE_AFTER_S", 0)
    released = asyncio.Event()

    async def answer(request: bytes, context: Any) -> bytes:
        if request == b"refuse":
            await context.abort(grpc.StatusCode.UNAVAILABLE, "not now")
        await released.wait()
        return request

    server, port = await node("127.0.0.1", 0, answer)
    channel = GrpcConnector().connect(f"127.0.0.1:{port}")
    waiting = asyncio.ensure_future(channel.unary(ASK, b"wait", PATIENCE_S * 1_000))
    for _ in range(3):
        with pytest.raises(TransportError, match="not now"):
            await channel.unary(ASK, b"refuse", PATIENCE_S * 1_000)
    released.set()
    assert await waiting == b"wait"
    await channel.close()
    await server.stop(None)
