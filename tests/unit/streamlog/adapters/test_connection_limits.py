"""What a listener closes, and whom it leaves alone."""

from __future__ import annotations

import asyncio
import math
import os
import socket
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any

import grpc
import pytest

from replication.ports import CallFailed, IncomingCall, ServerStream, Service, StatusCode
from streamlog.adapters.grpc import accepted_sockets, connection_limits
from streamlog.adapters.grpc import server as grpc_server
from streamlog.adapters.grpc.accepted_sockets import AcceptedSocket, AcceptedSocketFinder
from tests.support.patience import PATIENCE_S, until

LOGIN = (("authorization", "Bearer good"),)
OTHER_LOGIN = (("authorization", "Bearer other"),)
PATIENCE_MS = int(PATIENCE_S * 1_000)
MIB = bytes(1 << 20)
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"
"""With empty settings: all that an idle client has sent."""


async def admit(call: IncomingCall) -> str:
    if not call.authorization and call.method.endswith("Private"):
        raise CallFailed(StatusCode.UNAUTHENTICATED, "log in")
    return call.authorization.removeprefix("Bearer ")


async def tell_peer(call: IncomingCall, _: bytes) -> bytes:
    return call.peer.encode()


async def drain(stream: ServerStream) -> None:
    while await stream.receive() is not None:
        pass


async def peer(channel: grpc.aio.Channel, metadata: Any = (), request: bytes = b"") -> bytes:
    """It is another one after a new connection."""
    method = "/s/Private" if metadata else "/anybody/Probe"
    call: Any = channel.unary_unary(method)
    return bytes(await call(request, metadata=metadata, timeout=PATIENCE_S))


class World(AsyncExitStack):
    """A listener and its clients."""

    async def listen(self, host: str = "127.0.0.1", *, logins: bool = True, **limits: Any) -> None:
        services = [
            Service("s", {"Private": tell_peer}, {"Drain": drain}, admit=admit if logins else None),
            Service("anybody", {"Probe": tell_peer}, {}),
        ]
        self.listener = await grpc_server.listen(f"{host}:0", services, 64 << 20, **limits)
        self.push_async_callback(self.listener.close, 0)

    def channel(self) -> grpc.aio.Channel:
        options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
        return self.push_async_exit(grpc.aio.insecure_channel(self.listener.address, options))

    def idle(self, source: str = "127.0.0.1", sent: bytes = PREFACE) -> socket.socket:
        target = grpc_server.split_address(self.listener.address)
        made = self.enter_context(socket.create_connection(target, source_address=(source, 0)))
        made.sendall(sent)
        made.setblocking(False)
        return made


class LimiterClock:
    """Replaces the module `time` in the limiter, so that a test can skip a waiting time."""

    thread_time = staticmethod(time.thread_time)
    skipped_s = 0.0

    def monotonic(self) -> float:
        return time.monotonic() + self.skipped_s

    async def skip_until(self, condition: Callable[[], bool]) -> None:
        """Keep ending the grace period of all connections until the condition holds."""
        async with asyncio.timeout(PATIENCE_S):
            while not condition():
                self.skipped_s += PATIENCE_S
                await asyncio.sleep(0.01)


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> LimiterClock:
    clock = LimiterClock()

    def accepted_now(*fields: Any) -> AcceptedSocket:
        accepted = AcceptedSocket(*fields)
        accepted.first_seen_at_s = clock.monotonic()
        return accepted

    monkeypatch.setattr(connection_limits, "time", clock)
    monkeypatch.setattr(accepted_sockets, "AcceptedSocket", accepted_now)
    monkeypatch.setattr("streamlog.model.log_limit.LOG_WINDOW_S", math.inf)
    return clock


def is_closed(connection: socket.socket) -> bool:
    try:
        with suppress(ConnectionError):
            while connection.recv(4_096):
                pass
    except BlockingIOError:
        return False
    return True


def reasons(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [vars(each)["reason"] for each in caplog.records if each.msg == "connection_closed"]


@pytest.fixture
async def world(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    monkeypatch.setattr(connection_limits, "SWEEP_PAUSE_RANGE_S", (0.02, 0.02))
    monkeypatch.setattr(connection_limits, "ANONYMOUS_BYTES_MAX", 4 << 20)
    monkeypatch.setattr(connection_limits, "ANONYMOUS_IDLE_S", math.inf)
    monkeypatch.setattr("streamlog.adapters.grpc.options.KEEPALIVE_INTERVAL_MS", 600_000)
    async with World() as made:
        yield made


async def test_a_call_is_refused_before_its_request_is_sent(world: World) -> None:
    await world.listen()
    channel = world.channel()
    for _ in ("anonymous", "authenticated"):
        call: Any = channel.stream_stream("/s/Private")(timeout=PATIENCE_S)
        assert await call.code() == grpc.StatusCode.UNAUTHENTICATED
        await peer(channel, LOGIN)


async def test_one_user_cannot_take_all_calls(world: World, monkeypatch) -> None:
    """Calls count before their request is read, so calls that never send one are covered."""
    monkeypatch.setattr(connection_limits, "CALLS_MAX", 8)
    monkeypatch.setattr(grpc_server, "CALLS_MAX", 8)
    await world.listen()
    channel = world.channel()
    calls: list[Any] = [channel.stream_stream("/s/Private")(metadata=LOGIN) for _ in range(9)]
    await until(lambda: any(each.done() for each in calls))
    (refused,) = (each for each in calls if each.done())
    assert "good holds 8" in await refused.details()
    assert await peer(channel, OTHER_LOGIN)
    calls.remove(refused)
    await calls[0].done_writing()
    await calls[0].code()
    assert await peer(channel, LOGIN)


async def test_one_user_cannot_take_all_connections(world: World, caplog, monkeypatch) -> None:
    def without_grace(name, **limits):
        return connection_limits.GrpcConnectionLimiter(name, **limits | {"spared_ms": 0})

    monkeypatch.setattr(grpc_server, "GrpcConnectionLimiter", without_grace)
    await world.listen(connections_max=10)
    channels = [world.channel() for _ in range(8)]
    peers = [await peer(each, LOGIN) for each in channels]
    with suppress(grpc.aio.AioRpcError):
        await peer(world.channel(), LOGIN)
    await until(lambda: reasons(caplog))
    assert reasons(caplog)[0] == "its user has used up its share of open.connections"
    assert await peer(world.channel(), OTHER_LOGIN)
    assert await peer(channels[0], LOGIN) == peers[0]


async def test_a_handshake_has_a_deadline(world: World) -> None:
    await world.listen(handshake_timeout_ms=100)
    silent = world.idle(sent=b"PRI")
    await until(lambda: is_closed(silent))


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_bytes_before_a_login_are_bounded(
    world: World, host: str, caplog: pytest.LogCaptureFixture
) -> None:
    await world.listen(host)
    user, probe = world.channel(), world.channel()
    before = await peer(user, LOGIN), await peer(probe)
    call: Any = world.channel().stream_stream("/s/Drain")()
    with suppress(grpc.RpcError, asyncio.InvalidStateError):
        for _ in range(5):
            await peer(user, LOGIN, MIB * 5)
            await call.write(MIB)
            await asyncio.sleep(0.05)
    await until(call.done)
    assert reasons(caplog) == ["too many bytes or calls before a login"]
    assert (await peer(user, LOGIN), await peer(probe)) == before


@pytest.mark.parametrize(
    ("share", "growth_bytes"),
    [(1, 1 << 40), (1e-12, 1 << 20)],
    ids=["cheap sweeps", "growing memory"],
)
async def test_open_anonymous_calls_start_a_sweep_at_once(
    world: World, monkeypatch: pytest.MonkeyPatch, share: float, growth_bytes: int
) -> None:
    monkeypatch.setattr(connection_limits, "ACTIVE_SWEEP_TIME_SHARE", share)
    monkeypatch.setattr(connection_limits, "SWEEP_AT_GROWTH_BYTES", growth_bytes)
    monkeypatch.setattr(connection_limits, "SWEEP_PAUSE_RANGE_S", (600, 600))
    monkeypatch.setattr(connection_limits, "BYTES_PER_OPEN_CALL", 1 << 30)
    await world.listen()
    await asyncio.sleep(0.1)  # Past the first sweep.
    call: Any = world.channel().stream_stream("/anybody/Probe")()
    await until(call.done)
    assert await call.code() == grpc.StatusCode.UNAVAILABLE


async def test_a_connection_that_never_logs_in_is_closed(
    world: World, clock: LimiterClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.listen()
    user, probe = world.channel(), world.channel()
    before = await peer(user, LOGIN), await peer(probe)
    idle = world.idle()
    monkeypatch.setattr(connection_limits, "ANONYMOUS_IDLE_S", 3 * PATIENCE_S)
    async with asyncio.timeout(PATIENCE_S):
        while not is_closed(idle):
            await peer(probe)
            clock.skipped_s += PATIENCE_S
            await asyncio.sleep(0.05)
    assert (await peer(user, LOGIN), await peer(probe)) == before


async def test_anonymous_connections_leave_half_to_users(world: World, clock: LimiterClock) -> None:
    await world.listen(connections_max=10, handshake_timeout_ms=PATIENCE_MS)
    other, crowd = world.idle(), [world.idle("127.0.0.2") for _ in range(9)]
    await clock.skip_until(lambda: sum(map(is_closed, crowd)) == 5)
    assert not is_closed(other)


@pytest.mark.parametrize("logins", [True, False])
async def test_connections_of_an_address_are_bounded(
    world: World, clock: LimiterClock, logins: bool, caplog: pytest.LogCaptureFixture
) -> None:
    await world.listen(logins=logins, connections_per_address=2, handshake_timeout_ms=PATIENCE_MS)
    before = await peer(user := world.channel(), LOGIN)
    await asyncio.sleep(0.1)
    other, crowd = world.idle("127.0.0.2"), [world.idle() for _ in range(5)]
    await clock.skip_until(lambda: sum(map(is_closed, crowd)) == 4)
    assert reasons(caplog) == ["over open.connections.per.address"]
    assert await peer(user, LOGIN) == before
    assert not is_closed(other)
    before = await peer(probe := world.channel())
    await asyncio.sleep(0.1)
    assert await peer(probe) == before


async def test_an_open_listener_closes_nothing(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection_limits, "ANONYMOUS_IDLE_S", 0)
    await world.listen(logins=False, connections_per_address=100)
    before = await peer(channel := world.channel(), request=MIB * 8)
    await asyncio.sleep(0.2)
    assert await peer(channel) == before


async def test_only_the_socket_that_was_found_is_shut_down() -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(address := server.getsockname()) as client,
        server.accept()[0] as accepted,
        accepted.dup() as kept,
    ):
        assert not await AcceptedSocketFinder(["127.0.0.2"], address[1]).find_connections()
        (found,) = await AcceptedSocketFinder(["::"], address[1]).find_connections()
        assert found.peer == client.getsockname()
        found.descriptor = os.dup2(client.fileno(), accepted.fileno())
        found.shut_down()
        client.sendall(b"open")
        assert kept.recv(4) == b"open"
