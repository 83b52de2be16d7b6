"""Calls between nodes: finding the port, bounds, bad peers and losses.

What holds for the port of clients, too, is in test_grpc_network.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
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
from streamlog.adapters.grpc import client as grpc_client
from streamlog.adapters.grpc import server as grpc_server
from streamlog.adapters.network import ClientAndPeerListener, NodeNetwork
from streamlog.adapters.peers import client as peer_client
from streamlog.adapters.peers import endpoints as peer_endpoints
from streamlog.adapters.peers import protocol as peer_protocol
from streamlog.adapters.peers import server as peer_server
from streamlog.adapters.peers.client import PeerChannel
from streamlog.adapters.peers.client_connection import ClientConnection
from streamlog.adapters.peers.endpoints import PEER_SERVICE_NAME
from streamlog.adapters.peers.frames import (
    SERVER_PREFACE,
    VERSION,
    FrameType,
    encode_client_preface,
    encode_end_frame,
    encode_frame_header,
)
from streamlog.client.connections import grpc_transport
from streamlog.model.settings.node import NodeConfig
from tests.support.processes.grpc_channel import GrpcChannel

pytestmark = pytest.mark.filterwarnings("ignore:Overriding the .event_loop_policy. fixture")

LIMIT = 4 << 20
PATIENCE_S = 60
"""Far more than anything here takes on a busy machine."""
ECHO = "/test.Nodes/Echo"
STUCK = "/test.Nodes/Stuck"
LISTENER = 7
"""Id of the listener in tests that write it down beforehand."""
Handler = Callable[[ServerStream], Awaitable[None]]


@pytest.fixture(params=[uvloop.EventLoopPolicy, asyncio.DefaultEventLoopPolicy], scope="module")
def event_loop_policy(request: pytest.FixtureRequest) -> asyncio.AbstractEventLoopPolicy:
    """What pytest-asyncio takes the loop of each test from."""
    policy = request.param()
    assert isinstance(policy, asyncio.AbstractEventLoopPolicy)
    return policy


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """A machine that stands still for some seconds does not make nodes give each other up."""
    patient = ("grpc.min_reconnect_backoff_ms", PATIENCE_S * 1_000)
    monkeypatch.setattr(
        grpc_transport, "CHANNEL_OPTIONS", (*grpc_transport.CHANNEL_OPTIONS, patient)
    )
    monkeypatch.setattr(peer_client, "CONNECT_TIMEOUT_MS", PATIENCE_S * 1_000)
    monkeypatch.setattr(peer_server, "PREFACE_TIMEOUT_MS", PATIENCE_S * 1_000)


@pytest.fixture
def first_listener(monkeypatch: pytest.MonkeyPatch) -> None:
    """Its id is known before it is there."""
    monkeypatch.setattr("secrets.randbits", lambda _bits: LISTENER)


class Node:
    """A listening network, what its handlers saw, and a channel to it."""

    def __init__(self, network: NodeNetwork) -> None:
        self.network = network
        self.ended: asyncio.Queue[str] = asyncio.Queue()
        self.entered = asyncio.Event()
        self.go_on = asyncio.Event()
        self.address = ""
        self.listener: ClientAndPeerListener
        self.channel: PeerChannel

    def service(self) -> Service:
        streams = {"Echo": self._echo, "Stuck": self._stuck}
        return Service("test.Nodes", {}, streams, nodes_only=True)

    async def listen(self, address: str = "127.0.0.1:0") -> None:
        listener = await self.network.listen(address, [self.service()])
        assert isinstance(listener, ClientAndPeerListener)
        self.listener = listener
        self.address = self.listener.address
        self.channel = self.network.connect(self.address)

    async def close(self) -> None:
        await self.channel.close()
        await self.listener.close(0)

    @property
    def endpoint(self) -> pb.PeerEndpointResponse:
        """Where it takes calls of nodes."""
        endpoint = pb.PeerEndpointResponse()
        endpoint.CopyFrom(self.listener.peer_endpoint)
        return endpoint

    def knows(self, server: asyncio.Server) -> None:
        """Its channel takes this for the node's."""
        port = server.sockets[0].getsockname()[1]
        endpoint = pb.PeerEndpointResponse(port=port, version=VERSION)
        self.network._peer_endpoint_cache.cached[self.address] = endpoint

    def preface(self, method: str) -> bytes:
        """What a caller says first."""
        return encode_client_preface(self.endpoint.listener_id, method)

    @asynccontextmanager
    async def raw(self) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
        """A connection that no client of ours has opened."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.endpoint.port)
        try:
            yield reader, writer
        finally:
            await closed(writer)

    async def works(self) -> bool:
        """A new stream does its work."""
        stream = self.channel.stream(ECHO)
        await stream.send(b"still here")
        answer = await asyncio.wait_for(stream.receive(), PATIENCE_S)
        stream.cancel()
        return answer == b"still here"

    async def _echo(self, stream: ServerStream) -> None:
        while (message := await stream.receive()) is not None:
            await stream.send(message)

    async def _stuck(self, stream: ServerStream) -> None:
        """Receives only when told; says how it ended."""
        self.entered.set()
        try:
            await self.go_on.wait()
            while await stream.receive() is not None:
                pass
            self.ended.put_nowait("done")
        except asyncio.CancelledError:
            self.ended.put_nowait("cancelled")
            raise


@asynccontextmanager
async def running(network: NodeNetwork | None = None) -> AsyncIterator[Node]:
    node = Node(network or NodeNetwork(message_bytes_max=LIMIT))
    await node.listen()
    try:
        yield node
    finally:
        await node.close()


@asynccontextmanager
async def telling(endpoint: pb.PeerEndpointResponse) -> AsyncIterator[PeerChannel]:
    """A channel to a server that tells this, and is nothing else."""

    async def tell(_: IncomingCall, _request: bytes) -> bytes:
        return endpoint.SerializeToString()

    service = Service(PEER_SERVICE_NAME, {"PeerEndpoint": tell}, {})
    listener = await grpc_server.listen("127.0.0.1:0", [service], LIMIT)
    channel = NodeNetwork().connect(listener.address)
    try:
        yield channel
    finally:
        await channel.close()
        await listener.close(0)


@pytest.fixture
async def node() -> AsyncIterator[Node]:
    async with running() as started:
        yield started


async def closed(writer: asyncio.StreamWriter) -> None:
    """The test's end of a connection is gone."""
    writer.close()
    with suppress(ConnectionError):
        await writer.wait_closed()


async def failure_of(attempt: Awaitable[object]) -> CallFailed:
    with pytest.raises(CallFailed) as caught:
        await asyncio.wait_for(attempt, PATIENCE_S)
    return caught.value


async def until(condition: Callable[[], bool]) -> None:
    """Look until it holds."""
    async with asyncio.timeout(PATIENCE_S):
        while not condition():
            await asyncio.sleep(0.001)


async def all_bytes(reader: asyncio.StreamReader) -> bytes:
    """Until the other end closes, or resets."""
    got = b""
    try:
        while data := await asyncio.wait_for(reader.read(1 << 16), PATIENCE_S):
            got += data
    except ConnectionError:
        pass
    return got


# -- the way -------------------------------------------------------------------------------------


@pytest.mark.parametrize("size", [0, 1, (16 << 10) - 1, 16 << 10, 300_001, LIMIT])
async def test_messages_of_every_size(node: Node, size: int) -> None:
    """From none to the largest, which arrives in many pieces, and again behind each other."""
    message = bytes(i % 251 for i in range(997)) * (size // 997 + 1)
    stream = node.channel.stream(ECHO)
    sending = asyncio.ensure_future(stream.send(message[:size]))
    assert await stream.receive() == message[:size]
    await sending
    await stream.send(b"small")
    assert await stream.receive() == b"small"
    await stream.done_sending()
    assert await stream.receive() is None


async def test_clients_do_not_find_what_is_for_nodes(node: Node) -> None:
    """On their port: of a service that is for nodes only, nothing."""
    client = GrpcChannel(node.address)
    assert (await failure_of(client.stream(ECHO).receive())).code is StatusCode.UNIMPLEMENTED
    await client.close()


@pytest.mark.parametrize("version", [0, 1, 3])
async def test_another_version_of_the_protocol(version: int) -> None:
    """The call fails, and says what to do."""
    async with telling(pb.PeerEndpointResponse(port=1, version=version)) as channel:
        failure = await failure_of(channel.stream(ECHO).receive())
    assert failure.code is StatusCode.UNAVAILABLE
    assert f"speaks version {version}" in failure.message
    assert "upgrade all nodes to one release" in failure.message


async def test_a_port_that_can_not_be_reached(caplog: pytest.LogCaptureFixture) -> None:
    """The call fails with that port, the log of the caller says so, and the node that has the port
    hears it with the next call."""
    with socket.socket() as unused, caplog.at_level(logging.WARNING, "streamlog.adapters"):
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
        async with running() as node:
            true = node.endpoint
            node.listener.peer_endpoint.port = port
            assert node.network.unreachable_port is None
            for _ in range(2):
                failure = await failure_of(node.channel.stream(ECHO).receive())
                assert failure.code is StatusCode.UNAVAILABLE
                assert f"its port for other nodes, {port}" in failure.message
            assert node.network.unreachable_port == port
            node.listener.peer_endpoint.CopyFrom(true)
            assert await node.works()
    told = [r.getMessage() for r in caplog.records if r.name == peer_client.__name__]
    assert told == ["peer_direct_unreachable"] * 2


async def test_a_restarted_peer_is_found_on_its_new_port() -> None:
    """One channel outlives the peer: the port it knew belongs to somebody else, it asks again."""
    async with running() as node:
        assert await node.works()
        old = node.endpoint
        address, caller = node.address, node.network
    again = Node(NodeNetwork(message_bytes_max=LIMIT))
    with socket.socket() as squatter:
        squatter.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        squatter.bind(("127.0.0.1", old.port))
        await again.listen(address)
        again.channel = caller.connect(address)
        caller._peer_endpoint_cache.cached[address] = old
        assert await again.works()
        assert caller._peer_endpoint_cache.cached[address] == again.endpoint != old
    await again.close()


async def test_a_port_that_another_node_has_by_now() -> None:
    """That one refuses calls that are meant for another process: they are not taken for its own."""
    async with running() as node, running() as other:
        moved = pb.PeerEndpointResponse(
            port=other.endpoint.port, version=VERSION, listener_id=node.endpoint.listener_id
        )
        node.network._peer_endpoint_cache.cached[node.address] = moved
        failure = await failure_of(node.channel.stream(ECHO).receive())
        assert failure.code is StatusCode.UNAVAILABLE
        assert await node.works()


@pytest.mark.long
async def test_a_node_that_moved_is_found_under_its_name(monkeypatch: pytest.MonkeyPatch) -> None:
    """With the next call: no address is kept."""
    if isinstance(asyncio.get_running_loop(), uvloop.Loop):
        pytest.skip("uvloop asks the system itself")
    look_up, ask = socket.getaddrinfo, grpc_client.call_once
    async with running() as node, running() as caller:
        port = int(node.address.rpartition(":")[2])
        addresses = {"node-1.test": "127.0.0.1"}

        def look(host: str, *rest: Any, **options: Any) -> Any:
            return look_up(addresses.get(host, host), *rest, **options)

        async def ask_there(address: str, *rest: Any) -> bytes:
            host, _, port = address.rpartition(":")
            return await ask(f"{addresses[host]}:{port}", *rest)

        monkeypatch.setattr(socket, "getaddrinfo", look)
        monkeypatch.setattr(peer_endpoints, "call_once", ask_there)
        caller.channel = caller.network.connect(f"node-1.test:{port}")
        assert await caller.works()
        await node.close()
        await node.listen(f"127.0.0.2:{port}")
        addresses["node-1.test"] = "127.0.0.2"
        assert await caller.works()


async def test_the_direct_port_may_be_in_use() -> None:
    """EADDRINUSE with that address and the setting; the public port is free again."""
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        taken = other.getsockname()[1]
        service = Node(NodeNetwork()).service()
        with pytest.raises(OSError, match=r"peer\.port") as caught:
            await NodeNetwork(NodeConfig(peer_port=taken)).listen("127.0.0.1:0", [service])
    assert caught.value.errno == errno.EADDRINUSE
    assert caught.value.filename == f"127.0.0.1:{taken}"


async def test_the_direct_port_is_bound_where_bind_says() -> None:
    """On the host of the address alone, so that what keeps `bind` from the world keeps both;
    on every address of a name, with one port; and on the port that was asked for, again at once
    after a close."""
    async with running() as node:
        port = node.endpoint.port
        with socket.socket() as elsewhere:
            elsewhere.settimeout(PATIENCE_S)
            with pytest.raises(ConnectionRefusedError):
                elsewhere.connect(("127.0.0.2", port))
        assert await node.works()
    for _ in range(2):
        async with running(
            NodeNetwork(NodeConfig(peer_port=port), message_bytes_max=LIMIT)
        ) as node:
            assert node.endpoint.port == port
            assert await node.works()


# -- bad peers -----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (b"GET / HTTP/1.1\r\n\r\n", "begins with"),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", "begins with"),
        (bytes(1_000), "begins with"),
        (SERVER_PREFACE[:-1] + b"\x09", "version 9"),
        (SERVER_PREFACE + bytes(8) + b"\x00", "ASCII"),
        (SERVER_PREFACE + bytes(8) + b"\x02\xc3\xa4", "ASCII"),
        (encode_client_preface(LISTENER, ECHO) + b"\x00\x00\x00\x00\x07", "type 7"),
        (encode_client_preface(LISTENER, ECHO) + b"\x01\x00\x00\x00\x02x", "type 2"),
        (encode_client_preface(LISTENER, ECHO) + encode_end_frame(None), "END"),
        (
            encode_client_preface(LISTENER, ECHO)
            + 2 * encode_frame_header(FrameType.HALF_CLOSE, 0),
            "HALF_CLOSE",
        ),
    ],
)
@pytest.mark.usefixtures("first_listener")
async def test_what_no_peer_sends(
    node: Node, caplog: pytest.LogCaptureFixture, sent: bytes, reason: str
) -> None:
    """The connection is closed, the log says why, and the node goes on."""
    with caplog.at_level(logging.WARNING, "streamlog.adapters"):
        async with node.raw() as (reader, writer):
            writer.write(sent)
            assert len(await all_bytes(reader)) <= len(SERVER_PREFACE + encode_end_frame(None))
    (record,) = (each for each in caplog.records if each.name == peer_server.__name__)
    assert record.getMessage() == "peer_stream_malformed"
    assert reason in record.__dict__["reason"]
    assert await node.works()


async def test_an_absurd_length(node: Node) -> None:
    """Is refused from its header, with the limit, before anything is kept for it; the handler is
    cancelled."""
    async with node.raw() as (reader, writer):
        writer.write(node.preface(STUCK))
        await asyncio.wait_for(node.entered.wait(), PATIENCE_S)
        writer.write(b"\xff\xff\xff\xff\x01")
        told = await asyncio.wait_for(reader.readuntil(b"larger than max"), PATIENCE_S)
        assert told[len(SERVER_PREFACE) + 5] == StatusCode.RESOURCE_EXHAUSTED
        assert await asyncio.wait_for(node.ended.get(), PATIENCE_S) == "cancelled"
    assert await node.works()


async def test_silence(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """A connection that says nothing, or half a preface, is closed after a time; a call that has
    begun may be silent."""
    waiting = node.channel.stream(STUCK)
    await waiting.send(b"x")
    await asyncio.wait_for(node.entered.wait(), PATIENCE_S)
    monkeypatch.setattr(peer_server, "PREFACE_TIMEOUT_MS", 50)
    for start in (b"", SERVER_PREFACE[:4], node.preface(ECHO)[:-1]):
        async with node.raw() as (reader, writer):
            writer.write(start)
            assert await all_bytes(reader) == b""
    await asyncio.sleep(0.1)
    node.go_on.set()
    await waiting.done_sending()
    assert await waiting.receive() is None


async def test_a_client_that_never_closes(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """After the status the server waits for a time, then closes; what comes meanwhile is nobody's,
    garbage included."""
    monkeypatch.setattr(peer_server, "LINGER_MS", 50)
    async with node.raw() as (reader, writer):
        writer.write(node.preface(ECHO) + encode_frame_header(FrameType.HALF_CLOSE, 0))
        expected = SERVER_PREFACE + encode_end_frame(None)
        assert await reader.readexactly(len(expected)) == expected
        writer.write(bytes(100_000))
        assert await all_bytes(reader) == b""


async def test_more_connections_than_allowed(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """The one too many is told so; when another ends there is room again."""
    monkeypatch.setattr(peer_server, "STREAMS_MAX", 2)
    async with node.raw(), node.raw():
        failure = await failure_of(node.channel.stream(ECHO).receive())
        assert failure.code in {StatusCode.RESOURCE_EXHAUSTED, StatusCode.UNAVAILABLE}
    async with asyncio.timeout(PATIENCE_S):
        while True:  # The server sees that they are gone when it comes to it.
            with suppress(CallFailed):
                assert await node.works()
                break
            await asyncio.sleep(0.01)


async def test_a_server_that_is_none(caplog: pytest.LogCaptureFixture) -> None:
    """What answers on the direct port does not speak the protocol: the call fails, and the next
    one asks where to go again."""

    async def answer(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"220 mail.example ESMTP\r\n")
        await closed(writer)

    other = await asyncio.start_server(answer, "127.0.0.1", 0)
    async with running() as node:
        node.knows(other)
        with caplog.at_level(logging.WARNING, "streamlog.adapters"):
            failure = await failure_of(node.channel.stream(ECHO).receive())
        assert failure.code is StatusCode.UNAVAILABLE
        assert "begins with" in failure.message
        assert await node.works()
    other.close()


# -- flow control --------------------------------------------------------------------------------


async def test_a_slow_reader_bounds_both_ends(node: Node) -> None:
    """While the handler does not receive, neither end holds more than its bound and one message
    beyond; the sender waits; afterwards everything arrives."""
    message = bytes(100_000)
    stream = node.channel.stream(STUCK)
    await stream.send(message)
    (client,) = node.channel._connections
    sent = 0

    async def send_all() -> None:
        nonlocal sent
        for _ in range(500):
            await stream.send(message)
            sent += 1

    sending = asyncio.ensure_future(send_all())
    before = -1
    while before != sent:
        before = sent
        await asyncio.sleep(0.1)
    assert sent < 250
    transport = client._transport
    assert transport is not None
    slack = len(message) + 100
    assert transport.get_write_buffer_size() <= peer_protocol.UNSENT_BYTES_HIGH + slack
    node.go_on.set()
    await asyncio.wait_for(sending, PATIENCE_S)
    await stream.done_sending()
    assert await stream.receive() is None
    assert node.ended.get_nowait() == "done"


@pytest.mark.long
async def test_unread_messages_are_bounded(node: Node) -> None:
    """Reading stops at the bound of bytes or of messages, and goes on when half is received."""
    for size, count in ((50_000, 200), (1, 20_000)):
        stream = node.channel.stream(ECHO)

        async def send_all(stream: ClientStream, size: int, count: int) -> None:
            for _ in range(count):
                await stream.send(bytes(size))
            await stream.done_sending()

        sending = asyncio.ensure_future(send_all(stream, size, count))
        assert await stream.receive() == bytes(size)
        (client,) = node.channel._connections
        await until(lambda client=client: client._reading_paused)  # type: ignore[misc]
        await asyncio.sleep(0.1)
        assert client._reading_paused
        assert client._unread_bytes <= peer_protocol.UNREAD_BYTES_MAX + (1 << 19)
        received = 1
        while (await asyncio.wait_for(stream.receive(), PATIENCE_S)) is not None:
            received += 1
        assert received == count
        await sending
        await client.closed


# -- ends ----------------------------------------------------------------------------------------


async def test_the_connection_breaks_within_a_message(node: Node) -> None:
    """The half message is nobody's, and the handler is cancelled; without the half-close the end
    of the connection is not the end of the messages."""
    for rest in (b"", encode_frame_header(FrameType.MESSAGE, 10) + b"half"):
        node.entered.clear()
        async with node.raw() as (_, writer):
            writer.write(
                node.preface(STUCK) + encode_frame_header(FrameType.MESSAGE, 1) + b"x" + rest
            )
            await asyncio.wait_for(node.entered.wait(), PATIENCE_S)
        assert await asyncio.wait_for(node.ended.get(), PATIENCE_S) == "cancelled"


async def test_the_server_breaks_within_a_message() -> None:
    """What came whole is received, then the call fails with UNAVAILABLE."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readexactly(len(encode_client_preface(LISTENER, ECHO)))
        whole = encode_frame_header(FrameType.MESSAGE, 5) + b"whole"
        writer.write(SERVER_PREFACE + whole + encode_frame_header(FrameType.MESSAGE, 5) + b"ha")
        await closed(writer)

    server = await asyncio.start_server(answer, "127.0.0.1", 0)
    async with running() as node:
        node.knows(server)
        stream = node.channel.stream(ECHO)
        assert await stream.receive() == b"whole"
        for _ in range(2):
            failure = await failure_of(stream.receive())
            assert failure.code is StatusCode.UNAVAILABLE
        assert (await failure_of(stream.send(b"x"))).code is StatusCode.UNAVAILABLE
    server.close()


async def test_a_status_outlives_what_the_client_still_sends() -> None:
    """A handler that refuses a client in the middle of its sending is heard: no reset overtakes
    the status."""

    async def refuse(stream: ServerStream) -> None:
        await stream.receive()
        raise CallFailed(StatusCode.FAILED_PRECONDITION, "nö", b"details")

    network = NodeNetwork(message_bytes_max=LIMIT)
    listener = await network.listen("127.0.0.1:0", [Service("s", {}, {"Refuse": refuse})])
    channel = network.connect(listener.address)
    stream = channel.stream("/s/Refuse")

    async def send_all() -> None:
        while True:
            await stream.send(bytes(200_000))

    sending = asyncio.ensure_future(send_all())
    for attempt in (sending, stream.receive()):
        failure = await failure_of(attempt)
        assert failure.code is StatusCode.FAILED_PRECONDITION
        assert (failure.message, failure.details) == ("nö", b"details")
    await channel.close()
    await listener.close(0)


async def test_a_call_may_be_given_up_before_it_has_a_way() -> None:
    """While the channel still asks where to go: by cancel, by a cancelled wait, by its close."""
    hold = asyncio.Event()

    async def endpoint(_: IncomingCall, _request: bytes) -> bytes:
        await hold.wait()
        return b""

    listener = await grpc_server.listen(
        "127.0.0.1:0", [Service(PEER_SERVICE_NAME, {"PeerEndpoint": endpoint}, {})], LIMIT
    )
    channel = NodeNetwork().connect(listener.address)
    cancelled, timed_out, closed = (channel.stream(ECHO) for _ in range(3))
    waiting = asyncio.ensure_future(cancelled.receive())
    await asyncio.sleep(0)
    cancelled.cancel()
    assert (await failure_of(waiting)).code is StatusCode.CANCELLED
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(timed_out.receive(), 0.02)
    assert (await failure_of(timed_out.send(b"x"))).code is StatusCode.CANCELLED
    waiting = asyncio.ensure_future(closed.receive())
    await asyncio.sleep(0)
    await channel.close()
    assert (await failure_of(waiting)).code is StatusCode.CANCELLED
    await listener.close(0)


@pytest.mark.parametrize("ends", [True, False])
async def test_the_listener_gives_handlers_their_grace(node: Node, *, ends: bool) -> None:
    """Those that end within it end well; those that do not are cancelled, and told."""
    listener = await node.network.listen("127.0.0.1:0", [node.service()])
    channel = node.network.connect(listener.address)
    stuck, echo = channel.stream(STUCK), channel.stream(ECHO)
    await stuck.send(b"x")
    await echo.send(b"x")
    assert await echo.receive() == b"x"
    await asyncio.wait_for(node.entered.wait(), PATIENCE_S)
    closing = asyncio.ensure_future(listener.close(PATIENCE_S * 1_000 if ends else 50))
    await asyncio.sleep(0.05)
    if ends:
        await echo.send(b"y")
        assert await echo.receive() == b"y"
        await echo.done_sending()
        assert await echo.receive() is None
        assert not closing.done()
        node.go_on.set()
        await stuck.done_sending()
        assert await stuck.receive() is None
    else:
        for stream in (stuck, echo):
            assert (await failure_of(stream.receive())).code is StatusCode.UNAVAILABLE
    await asyncio.wait_for(closing, PATIENCE_S / 2)
    assert node.ended.get_nowait() == ("done" if ends else "cancelled")
    await channel.close()


async def test_a_cancelled_handler_wait_is_not_the_end(node: Node) -> None:
    """A handler that waits with a timeout can still say why it ends."""

    async def impatient(stream: ServerStream) -> None:
        try:
            await asyncio.wait_for(stream.receive(), 0.02)
        except TimeoutError:
            raise CallFailed(StatusCode.DEADLINE_EXCEEDED, "nothing came") from None

    listener = await node.network.listen(
        "127.0.0.1:0", [Service("s", {}, {"Impatient": impatient})]
    )
    channel = node.network.connect(listener.address)
    failure = await failure_of(channel.stream("/s/Impatient").receive())
    assert (failure.code, failure.message) == (StatusCode.DEADLINE_EXCEEDED, "nothing came")
    await channel.close()
    await listener.close(0)


async def test_no_connection_is_left_behind(node: Node) -> None:
    """Calls that ended in any way leave nothing in the channel."""
    for _ in range(5):
        assert await node.works()
    stream = node.channel.stream(ECHO)
    await stream.done_sending()
    assert await stream.receive() is None
    failure = await failure_of(node.channel.stream("/s/None").receive())
    assert failure.code is StatusCode.UNIMPLEMENTED
    left: list[ClientConnection] = list(node.channel._connections)
    await asyncio.gather(*(connection.closed for connection in left))
    await asyncio.sleep(0)
    assert not node.channel._connections
    assert not node.channel._opening_streams


@pytest.mark.parametrize("how", ["result", "exception"])
async def test_receiving_in_callbacks_stops_at_a_result_and_keeps_the_rest(node, how):
    """The messages that follow in the same read must wait for the next call, in their order."""
    assert await node.works()
    stream, taken = node.channel.stream(ECHO), []
    await stream.wait_until_open()

    def take(message):
        taken.append((message, asyncio.current_task()))
        if message == b"1" and how == "exception":
            raise ValueError("stop")
        return {b"1": "stop", b"3": "end"}.get(message)

    receiving = asyncio.create_task(stream.receive_each(take))
    await asyncio.sleep(0)
    assert all(stream.send_nowait(b"%d" % number) for number in range(4))
    await asyncio.wait([receiving])
    outcome = receiving.exception() if how == "exception" else receiving.result()
    assert (str(outcome), taken) == ("stop", [(b"0", None), (b"1", None)])
    assert await stream.receive_each(take) == "end"
    assert [message for message, _ in taken[2:]] == [b"2", b"3"]
    await stream.done_sending()
    assert await stream.receive_each(take) is None
    assert not stream.send_nowait(b"too late")


async def test_sending_without_waiting_is_refused_when_the_other_end_does_not_read(node):
    stream = node.channel.stream(STUCK)
    await stream.wait_until_open()
    assert not all(stream.send_nowait(bytes(100_000)) for _ in range(1_000))


@pytest.mark.parametrize("size", [10, 100_000])
async def test_writing_to_a_connection_that_was_just_reset_only_fails_the_call(node, size):
    """The loop reports the loss later. An exception of another kind would stop a Raft group."""
    stream = node.channel.stream(STUCK)
    connection = await stream.wait_until_open()
    await node.entered.wait()
    raw = connection._transport.get_extra_info("socket")
    with socket.fromfd(raw.fileno(), raw.family, raw.type) as same:
        same.shutdown(socket.SHUT_WR)  # Writes now fail as they do after a reset.
    for _ in range(3):
        stream.send_nowait(bytes(size))
        with suppress(CallFailed):
            await stream.send(bytes(size))
    await stream.done_sending()
    assert (await failure_of(stream.receive())).code is StatusCode.UNAVAILABLE
