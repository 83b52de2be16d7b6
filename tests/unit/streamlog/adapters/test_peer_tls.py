"""TLS on the port for nodes: who gets in, who is believed, and what changes while a node runs.

That calls keep their promises with TLS is in test_grpc_network.
"""

from __future__ import annotations

import asyncio
import logging
import shutil
import ssl
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack, suppress
from datetime import timedelta
from itertools import product
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import uvloop

from replication.ports import (
    CallFailed,
    ClientStream,
    IncomingCall,
    ServerStream,
    Service,
    StatusCode,
)
from replication.v1 import peer_service_pb2 as pb
from streamlog.adapters.grpc.client import call_once
from streamlog.adapters.network import ClientAndPeerListener, NodeNetwork
from streamlog.adapters.peers import client as peer_client
from streamlog.adapters.peers import reuse
from streamlog.adapters.peers import server as peer_server
from streamlog.adapters.peers import trust as peer_trust
from streamlog.adapters.peers.endpoints import (
    CONCURRENT_TLS_OPENS_MAX,
    PEER_ENDPOINT_METHOD,
    PEER_SERVICE_NAME,
)
from streamlog.adapters.peers.frames import SERVER_PREFACE, encode_client_preface
from streamlog.adapters.tcp import acceptor as peer_acceptor
from streamlog.client.connections import grpc_transport
from streamlog.cluster import calls
from streamlog.model import log_limit
from streamlog.model.settings.node import NodeConfig
from streamlog.tools.certs import authority, directory

pytestmark = [
    pytest.mark.filterwarnings("ignore:Overriding the .event_loop_policy. fixture"),
    pytest.mark.usefixtures("cached_certificate_loading"),
]

PATIENCE_S = 60
PATIENCE_MS = PATIENCE_S * 1_000
HOST = "127.0.0.1"
WHO, ECHO = f"/{calls.SERVICE}/Who", f"/{calls.SERVICE}/Echo"
PORT = f"/{calls.SERVICE}/Port"
"""This method returns the caller's address and port, which identify its connection."""
MODES = ("off", "optional", "required")
NO_NODES = {
    "another cluster": "the certificate is from a CA that is not trusted",
    "expired": "certificate has expired",
    "client": "the certificate is from a CA that is not trusted",
    "listener": "the certificate is from a CA that is not trusted",
    "no node id": "the certificate of 'commonName=somebody' has no URI streamlog:node:N",
}
"""Certificates, with what the log says of each."""


class Node:
    """A network that listens."""

    listener: ClientAndPeerListener

    def __init__(self, config: NodeConfig, undo: AsyncExitStack) -> None:
        self.network, self._undo = NodeNetwork(config), undo
        self.requests: list[bytes] = []
        """The requests that `PORT` has handled."""
        self.go_on = asyncio.Event()

    async def listen(self, address: str = f"{HOST}:0") -> None:
        async def who(call: IncomingCall, _request: bytes) -> bytes:
            return str(call.principal).encode()

        async def echo(stream: ServerStream) -> None:
            while (message := await stream.receive()) is not None:
                await stream.send(message)

        async def port(call: IncomingCall, request: bytes) -> bytes:
            self.requests.append(request)
            if request == b"refuse":
                raise CallFailed(StatusCode.NOT_FOUND, call.peer, b"details")
            if request == b"wait":
                await self.go_on.wait()
            return call.peer.encode()

        unary = {"Who": who, "DescribeNode": who, "Port": port}
        service = Service(calls.SERVICE, unary, {"Echo": echo}, nodes_only=True)
        listener = await self.network.listen(address, [service])
        assert isinstance(listener, ClientAndPeerListener)
        self._undo.push_async_callback(listener.close, 0)
        self.listener = listener

    async def call(self, other: Node, node_id: int | None = None, method: str = WHO) -> str:
        """Who the other one takes this one for."""
        channel = self.network.connect(other.listener.address, node_id)
        try:
            return (await channel.unary(method, b"", PATIENCE_MS)).decode()
        finally:
            await channel.close()

    async def stream_to(self, other: Node) -> ClientStream:
        channel = self.network.connect(other.listener.address)
        self._undo.push_async_callback(channel.close)
        stream = channel.stream(ECHO)
        assert await lives(stream)
        return stream

    def caller_of(self, other: Node) -> Callable[..., Coroutine[Any, Any, bytes]]:
        """Return a function that calls `PORT`, always through the same channel."""
        self.channel = channel = self.network.connect(other.listener.address)
        self._undo.push_async_callback(channel.close)
        return lambda request=b"": channel.unary(PORT, request, PATIENCE_MS)

    @property
    def connections(self) -> int:
        """The number of open TLS connections, in both directions."""
        return len(self.network.trust._verified_peers)

    async def reload(self) -> None:
        await self.network.certificates.reload()
        self.network.trust.close_untrusted_connections()

    async def connection(self, sent: bytes = b"", **options: Any) -> asyncio.StreamReader:
        """To its port for nodes, not by a node."""
        reader, writer = await asyncio.open_connection(
            HOST, self.listener.peer_endpoint.port, **options
        )
        self._undo.callback(lambda: None if writer.is_closing() else writer.transport.abort())
        writer.write(sent)
        return reader

    async def serves(self, context: ssl.SSLContext | None) -> bool:
        """It begins a call for such a caller."""
        with suppress(OSError):
            preface = encode_client_preface(self.listener.peer_endpoint.listener_id, ECHO)
            return await answer(await self.connection(preface, ssl=context)) == SERVER_PREFACE
        return False


class World:
    """Certificates, nodes, and their log."""

    def __init__(self, root: Path, undo: AsyncExitStack, log: pytest.LogCaptureFixture) -> None:
        self.root, self.undo, self._log = root, undo, log

    async def node(self, node_id: int, address: str = f"{HOST}:0", **settings: Any) -> Node:
        usual: dict[str, Any] = {
            "certs_dir": f"{self.root}/node-{node_id}",
            "handshake_timeout_ms": 120_000,
        }
        node = Node(NodeConfig(node_id=node_id, **usual | settings), self.undo)
        await node.listen(address)
        return node

    def context(self, kind: str, side: int = ssl.PROTOCOL_TLS_CLIENT) -> ssl.SSLContext:
        """With such a certificate; it trusts anybody."""
        context = ssl.SSLContext(side)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        kept = {"node": "node-2/peer", "client": "client-admin/client", "listener": "node-2/server"}
        stem = self.root / kept.get(kind, "made")
        if kind not in kept:
            foreign = kind == "another cluster"
            pair = authority.issue_certificate(
                authority.make_ca() if foreign else directory.load_ca(self.root, "peer-ca"),
                "somebody",
                authority.PEER_USAGES,
                node_id=None if kind == "no node id" else 2,
                validity=timedelta(days=-1 if kind == "expired" else 1),
            )
            directory.write_key_and_certificate(stem, pair)
        if kind != "none":
            context.load_cert_chain(stem.with_suffix(".crt"), stem.with_suffix(".key"))
        return context

    def reasons(self, event: str = "peer_tls_refused") -> list[str]:
        return [vars(each)["reason"] for each in self._log.records if each.getMessage() == event]

    async def logs(self, words: str, event: str = "peer_tls_refused") -> None:
        await until(lambda: bool(self.reasons(event)))
        assert any(words in reason for reason in self.reasons(event)), self.reasons(event)


@pytest.fixture(params=[uvloop.EventLoopPolicy, asyncio.DefaultEventLoopPolicy], scope="module")
def event_loop_policy(request: pytest.FixtureRequest) -> Any:
    """What pytest-asyncio takes the loop of each test from."""
    return request.param()


@pytest.fixture
async def world(
    tmp_path: Path,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
    init_certificates: Callable[..., None],
) -> AsyncIterator[World]:
    """Patient with a slow machine. However connections end, the loop has no error to report."""
    options = (("grpc.min_reconnect_backoff_ms", PATIENCE_MS), *grpc_transport.CHANNEL_OPTIONS)
    monkeypatch.setattr(grpc_transport, "CHANNEL_OPTIONS", options)
    monkeypatch.setattr(peer_client, "CONNECT_TIMEOUT_MS", PATIENCE_MS)
    monkeypatch.setattr(peer_client, "TLS_OPEN_TIMEOUT_MS", PATIENCE_MS)
    monkeypatch.setattr(peer_server, "PREFACE_TIMEOUT_MS", PATIENCE_MS)
    monkeypatch.setattr(reuse, "ACCEPT_TIMEOUT_MS", PATIENCE_MS)
    monkeypatch.setattr(reuse, "REUSE_LIFETIME_MS", 10 * PATIENCE_MS)
    monkeypatch.setattr(log_limit, "LOG_WINDOW_S", 10 * PATIENCE_S)
    caplog.set_level(logging.INFO, "streamlog.adapters")
    errors: list[object] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
    init_certificates(tmp_path / "certs", {1: [HOST], 2: [HOST], 3: ["elsewhere.test"]}, ["admin"])
    async with AsyncExitStack() as undo:
        yield World(tmp_path / "certs", undo, caplog)
    await asyncio.sleep(0.01)
    assert errors == []


async def until(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.002)


async def answer(reader: asyncio.StreamReader) -> bytes:
    """What comes first; nothing: the connection ended."""
    async with asyncio.timeout(PATIENCE_S):
        with suppress(OSError):
            return await reader.read(100)
    return b""


async def lives(stream: ClientStream) -> bool:
    with suppress(CallFailed):
        await stream.send(b"x")
        return await asyncio.wait_for(stream.receive(), PATIENCE_S) == b"x"
    return False


@pytest.mark.long
async def test_every_mixed_state_of_a_rolling_change(world: World) -> None:
    """Whatever each bind speaks: TLS where both have it, and no way between off and required."""
    states = list(product(MODES, ("grpc", "grpc-tls")))
    nodes = [await world.node(1, peer_tls=mode, bind_protocol=bind) for mode, bind in states]
    for ((here, _), caller), ((there, _), called) in product(
        zip(states, nodes, strict=True), repeat=2
    ):
        if {here, there} == {"off", "required"}:
            with pytest.raises(CallFailed, match=f"peer.tls is {there} there and {here} here"):
                await caller.call(called)
        else:
            assert await caller.call(called) == ("Node" if "off" in {here, there} else "Node:1")


async def test_a_node_is_found_again_after_each_step(world: World) -> None:
    """What was remembered of it is of no use after its restart, forwards or back."""
    caller, called = await world.node(1, peer_tls="optional"), await world.node(2, certs_dir="")
    assert await caller.call(called) == "Node"
    for bind in ("grpc", "grpc-tls", "grpc"):
        await called.listener.close(0)
        called = await world.node(2, called.listener.address, bind_protocol=bind)
        assert await caller.call(called, 2) == "Node:1"


async def test_a_blank_node_has_the_port_too(world: World) -> None:
    """It has no service of Raft yet, and must be reached to form a cluster."""
    caller = await world.node(1)
    blank = await caller.network.listen(f"{HOST}:0", [])
    world.undo.push_async_callback(blank.close, 0)
    channel = caller.network.connect(blank.address)
    with pytest.raises(CallFailed, match="there is no method"):
        await channel.unary(WHO, b"", PATIENCE_MS)
    await channel.close()


@pytest.mark.parametrize("kind", [*NO_NODES, "none"])
async def test_only_a_node_certificate_gets_in(world: World, kind: str) -> None:
    """The log says what is wrong with the others."""
    node = await world.node(1)
    assert not await node.serves(world.context(kind))
    await world.logs(NO_NODES.get(kind, "did not return a certificate"))
    assert await node.serves(world.context("node"))


async def test_clear_text_and_older_tls_are_refused(world: World) -> None:
    """Though the caller knows all else."""
    node, older = await world.node(1), world.context("node")
    older.maximum_version = ssl.TLSVersion.TLSv1_2
    assert not await node.serves(older)
    await world.logs("unsupported protocol")
    assert not await node.serves(None)
    await world.logs("it speaks clear text, and peer.tls is required")


@pytest.mark.long
@pytest.mark.parametrize("kind", NO_NODES)
async def test_nothing_is_sent_to_who_is_no_node(world: World, kind: str) -> None:
    """PeerEndpoint may tell any port."""
    received = []

    class Hearing(asyncio.Protocol):
        def data_received(self, data: bytes) -> None:
            received.append(data)

    context = world.context(kind, ssl.PROTOCOL_TLS_SERVER)
    server = await asyncio.get_running_loop().create_server(Hearing, HOST, 0, ssl=context)
    world.undo.callback(server.close)
    caller, called = await world.node(1), await world.node(2)
    called.listener.peer_endpoint.port = server.sockets[0].getsockname()[1]
    with pytest.raises(CallFailed, match=f"UNAVAILABLE.*{NO_NODES[kind]}"):
        await caller.call(called)
    await world.logs(NO_NODES[kind])
    assert received == []


async def test_the_node_that_answers_must_be_the_one_that_was_meant(world: World) -> None:
    """Another node at its address could vote for it."""
    caller, called = await world.node(1), await world.node(2)
    with pytest.raises(
        CallFailed, match="node 3 was called, and the certificate is that of node 2"
    ):
        await caller.call(called, 3)
    assert await caller.call(called, 2) == "Node:1"


async def test_no_fallback_after_a_refused_certificate(world: World, tmp_path: Path) -> None:
    """Both would take clear text. One has a certificate of a CA that the other does not know."""
    behind = shutil.copytree(world.root / "node-1", tmp_path / "behind")
    directory.trust_new_cas(world.root)
    directory.reissue_by_new_cas(world.root)
    one = await world.node(1, certs_dir=str(behind), peer_tls="optional", bind_protocol="grpc")
    two = await world.node(2, peer_tls="optional", bind_protocol="grpc")
    for _ in range(3):
        with pytest.raises(
            CallFailed, match=r"peer\.ca\.file: the certificate is from a CA that is not trusted"
        ):
            await one.call(two)
        with pytest.raises(CallFailed, match="its log says why"):
            await two.call(one)


async def test_a_bind_that_can_not_be_verified_is_named(world: World) -> None:
    """Its certificate is for another host, or the caller has no CA yet."""
    for caller, node_id in ((await world.node(1), 3), (await world.node(1, certs_dir=""), 2)):
        with pytest.raises(
            CallFailed, match=r"not valid for that host, or not from a CA in tls\.ca\.file"
        ):
            await caller.call(await world.node(node_id, peer_tls="optional"))


async def test_a_removed_node_can_only_learn_that_it_is(world: World) -> None:
    """Its streams end, it begins no others, and it is not called."""
    node, removed = await world.node(1), await world.node(2)
    stream = await removed.stream_to(node)
    node.network.trust.is_node_removed = {2}.__contains__
    await node.reload()
    assert not await lives(stream)
    for caller, called in ((removed, node), (node, removed)):
        with pytest.raises(CallFailed, match="node 2, which was removed"):
            await caller.call(called)
    assert await removed.call(node, method=f"/{calls.SERVICE}/DescribeNode") == "Node:2"


async def test_strangers_can_not_make_a_closed_node_unready(world: World) -> None:
    """By telling it that its port can not be reached."""
    node = await world.node(1)
    request = pb.PeerEndpointRequest(
        unreachable_port=node.listener.peer_endpoint.port
    ).SerializeToString()
    ca = node.network.certificates.listener_tls().ca
    await call_once(
        node.listener.address,
        f"/{PEER_SERVICE_NAME}/{PEER_ENDPOINT_METHOD}",
        request,
        PATIENCE_MS,
        ca,
    )
    assert node.network.unreachable_port is None


async def test_a_known_node_is_reached_while_its_bind_is_not(world: World) -> None:
    """As when clients have taken all of its connections."""
    caller, called = await world.node(1), await world.node(2)
    await caller.call(called)
    await called.listener._client_listener.close(0)
    caller.network._peer_endpoint_cache.forget(called.listener.address)
    assert await caller.call(called) == "Node:1"


@pytest.mark.parametrize("sent", [b"", b"\x16\x03\x01"])
async def test_a_handshake_has_its_time(world: World, sent: bytes) -> None:
    """One that never begins, and one that stalls."""
    node = await world.node(1, handshake_timeout_ms=100)
    assert await answer(await node.connection(sent)) == b""
    await world.logs("no handshake within 100 ms")


@pytest.mark.long
@pytest.mark.parametrize("bound", ["HANDSHAKES_MAX", "HANDSHAKES_PER_ADDRESS_MAX"])
@pytest.mark.parametrize("sent", [b"", b"\x16\x03\x01"])
async def test_stalled_handshakes_give_way_to_nodes(
    world: World, monkeypatch: pytest.MonkeyPatch, bound: str, sent: bytes
) -> None:
    """The oldest of the address that has the most; they take no place of a stream."""
    monkeypatch.setattr(peer_acceptor, bound, 4)
    monkeypatch.setattr(peer_server, "STREAMS_MAX", 2)
    node, caller = await world.node(1), await world.node(2)
    stream = await caller.stream_to(node)
    slow = await node.connection(local_addr=("127.0.0.2", 0))
    stalled = [await node.connection(sent) for _ in range(12)]
    assert [await answer(each) for each in stalled[:8]] == [b""] * 8
    assert await caller.call(node) == "Node:2"
    assert await lives(stream)
    assert not slow.at_eof()
    assert world.reasons() == ["too many handshakes are under way"]


@pytest.mark.long
async def test_a_burst_of_calls_takes_turns(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """As when many subscribers start: a node does not crowd its own handshakes out."""
    monkeypatch.setattr(peer_acceptor, "HANDSHAKES_PER_ADDRESS_MAX", 3 * CONCURRENT_TLS_OPENS_MAX)
    caller, called = await world.node(1), await world.node(2)
    await caller.call(called)
    await asyncio.gather(*(caller.call(called) for _ in range(80)))
    assert world.reasons() == []


async def test_refusals_do_not_fill_the_log(world: World) -> None:
    """Neither from one address nor from many."""
    node = await world.node(1)
    for host in (*[1] * 5, *range(2, 2 * log_limit.LOG_LINES_MAX)):
        await answer(await node.connection(b"GET", local_addr=(f"127.0.0.{host}", 0)))
        assert len(world.reasons()) == min(host, log_limit.LOG_LINES_MAX)


async def test_a_stream_too_many_is_told_so(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """Both ends close at once: uvloop reports an error for an abort during the shutdown of TLS."""
    monkeypatch.setattr(peer_server, "STREAMS_MAX", 0)
    with pytest.raises(CallFailed) as caught:
        await (await world.node(1)).call(await world.node(2))
    assert caught.value.code in {StatusCode.RESOURCE_EXHAUSTED, StatusCode.UNAVAILABLE}


async def test_connections_that_end_in_order_leave_nothing(world: World) -> None:
    """Neither end keeps what it knew of their certificates."""
    caller, called = await world.node(1), await world.node(2)
    for _ in range(5):
        stream = await caller.stream_to(called)
        await stream.done_sending()
        assert await stream.receive() is None
    await until(
        lambda: not (caller.network.trust._verified_peers or called.network.trust._verified_peers)
    )


@pytest.mark.long
async def test_certificates_and_cas_change_without_a_restart(world: World) -> None:
    """Node by node. Streams stand until their CA is dropped; then the old key is of no use."""
    one, two = await world.node(1), await world.node(2)
    streams, old = [await one.stream_to(two), await two.stream_to(one)], world.context("node")
    for step in (directory.renew, directory.trust_new_cas, directory.reissue_by_new_cas):
        step(world.root)
        for node in (one, two):
            await node.reload()
            node.network._peer_endpoint_cache.cached.clear()
            node.network._peer_endpoint_cache.last_known_endpoints.clear()
            assert (await one.call(two), await two.call(one)) == ("Node:1", "Node:2")
            assert [await lives(each) for each in streams] == [True, True]
    assert await one.serves(old)
    directory.drop_old_cas(world.root)
    await one.reload()
    assert [await lives(each) for each in streams] == [False, False]
    await world.logs("a CA was removed", "peer_connection_ended")
    assert not await one.serves(old)
    assert (await one.call(two), await two.call(one)) == ("Node:1", "Node:2")


@pytest.mark.long
async def test_a_connection_ends_with_its_certificate(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One that was made after the renewal stays."""
    node = await world.node(1)
    directory.renew(world.root, timedelta(days=1))
    caller = await world.node(2)
    before = await caller.stream_to(node)
    directory.renew(world.root)
    await caller.reload()
    after = await caller.stream_to(node)
    later = SimpleNamespace(time=lambda: time.time() + 2 * 86_400, monotonic=time.monotonic)
    monkeypatch.setattr(peer_trust, "time", later)
    await node.reload()
    assert (await lives(before), await lives(after)) == (False, True)


async def test_a_node_that_is_down_is_not_tried_in_clear_text(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If it started between the two attempts, it would log a failed handshake."""
    one, two = await world.node(1), await world.node(2)
    await two.listener.close(0)
    with_tls = []

    async def recorded(*arguments: Any) -> bytes:
        with_tls.append(arguments[-1] is not None)
        return await call_once(*arguments)

    monkeypatch.setattr("streamlog.adapters.peers.endpoints.call_once", recorded)
    with pytest.raises(CallFailed, match="Connection refused"):
        await one.call(two)
    assert with_tls == [True]


async def test_a_starting_node_without_tls_is_not_blamed_for_its_certificate(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def starting(*arguments: Any) -> bytes:
        if arguments[-1] is None:
            raise CallFailed(StatusCode.UNAVAILABLE, "Socket closed")
        return await call_once(*arguments)

    one, two = [await world.node(n, certs_dir="") for n in (1, 2)]
    monkeypatch.setattr("streamlog.adapters.peers.endpoints.call_once", starting)
    with pytest.raises(CallFailed, match="Socket closed"):
        await one.call(two)


@pytest.mark.parametrize("mode", ["off", "required"])
async def test_unary_calls_share_one_connection(world: World, mode: str) -> None:
    """A refusal arrives whole, and does not cost a connection either."""
    one, two = await world.node(1, peer_tls=mode), await world.node(2, peer_tls=mode)
    call = one.caller_of(two)
    ports = {await call() for _ in range(10)}
    with pytest.raises(CallFailed) as caught:
        await call(b"refuse")
    assert (caught.value.code, caught.value.details) == (StatusCode.NOT_FOUND, b"details")
    assert len(ports | {caught.value.message.encode(), await call()}) == 1


async def test_idle_connections_are_bounded_and_closed(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A burst leaves only a few. They end with their channel, or when they are old."""
    one, two = await world.node(1), await world.node(2)
    call, many = one.caller_of(two), reuse.IDLE_CONNECTIONS_MAX + 2
    burst = asyncio.gather(*(call(b"wait") for _ in range(many)))
    await until(lambda: len(two.requests) == many)
    two.go_on.set()
    assert len(set(await burst)) == many
    await until(lambda: one.connections == two.connections == reuse.IDLE_CONNECTIONS_MAX)
    await one.channel.close()
    assert one.connections == 0
    await until(lambda: two.connections == 0)
    monkeypatch.setattr(reuse, "REUSE_LIFETIME_MS", 100)
    await one.caller_of(two)()
    await until(lambda: one.connections == two.connections == 0)


async def test_idle_connections_leave_room_for_streams(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer_server, "STREAMS_MAX", 3)
    one, two = await world.node(1), await world.node(2)
    await one.stream_to(two)
    await one.caller_of(two)()
    await until(lambda: two.connections == 1)


@pytest.mark.parametrize("reloaded", [0, 1])
async def test_a_reloaded_certificate_is_used_by_the_next_call(world: World, reloaded: int) -> None:
    nodes = [await world.node(1), await world.node(2)]
    call = nodes[0].caller_of(nodes[1])
    before = await call()
    directory.renew(world.root)
    await nodes[reloaded].reload()
    assert before != await call() == await call()


@pytest.mark.parametrize("informed", [0, 1])
async def test_a_removed_node_gets_no_call_on_an_idle_connection(
    world: World, informed: int
) -> None:
    """This holds at either end, even before the periodic review closes the connection."""
    nodes = [await world.node(1), await world.node(2)]
    call = nodes[0].caller_of(nodes[1])
    await call(b"before")
    nodes[informed].network.trust.is_node_removed = {2 - informed}.__contains__
    with pytest.raises(CallFailed, match="which was removed"):
        await call(b"after")
    assert nodes[1].requests == [b"before"]


async def test_a_node_restarts_without_waiting_for_idle_connections(world: World) -> None:
    """The first call after the restart succeeds."""
    one, two = await world.node(1), await world.node(2)
    call = one.caller_of(two)
    await call()
    async with asyncio.timeout(PATIENCE_S):
        await two.listener.close(10 * PATIENCE_MS)
    again = await world.node(2, two.listener.address)
    await call(b"once")
    assert again.requests == [b"once"]


async def test_a_silent_connection_gets_no_request(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A machine that vanished does not close its connections. The call is made on a new one."""
    one, two = await world.node(1), await world.node(2)
    call = one.caller_of(two)
    before = await call(b"before")
    (silent,) = two.network.trust._verified_peers
    monkeypatch.setattr(silent, "_handle_frame", lambda _kind, payload: arrived.append(payload))
    monkeypatch.setattr(reuse, "ACCEPT_TIMEOUT_MS", 20)
    arrived: list[bytes] = []
    assert await call(b"once") != before
    await silent.closed
    assert (arrived, two.requests) == ([PORT.encode()], [b"before", b"once"])


async def test_a_cancelled_call_does_not_answer_the_next_one(world: World) -> None:
    one, two = await world.node(1), await world.node(2)
    call = one.caller_of(two)
    before = await call()
    waiting = asyncio.create_task(call(b"wait"))
    await until(lambda: b"wait" in two.requests)
    waiting.cancel()
    await until(lambda: two.connections == 0)
    assert await call() != before


async def test_a_node_of_an_older_release_is_called_without_reuse(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(peer_server, "UNARY_CALLS_METHOD", "unknown to it")
    one, two = await world.node(1), await world.node(2)
    call = one.caller_of(two)
    assert await call(b"a") != await call(b"b")
    assert two.requests == [b"a", b"b"]
