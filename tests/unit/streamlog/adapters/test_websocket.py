"""WebSocket listeners with a handler that echoes, judged by the library `websockets`."""

import asyncio
import random
from dataclasses import replace

import pytest
from websockets.asyncio.client import connect
from websockets.exceptions import ConnectionClosed
from websockets.frames import Frame, Opcode

from streamlog.adapters.tcp.streams import SocketStream
from streamlog.adapters.tcp.websocket import FRAMES_PER_TURN, WebSocket
from streamlog.adapters.tcp.websocket_upgrade import WebSocketUpgrader
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.address import ListenerConfig
from streamlog.model.settings.node import NodeConfig
from tests.support.tcp_server import HOST, Server, until
from tests.support.tiers import tiered


class Echo(Server):
    async def echo(self, stream):
        self.streams.append(stream)
        while await self.may_read.wait() and (data := await stream.receive()) not in (None, b"bye"):
            await stream.send(stream.call.principal.name.encode() + data)

    def connect(self, subprotocols=("mqtt",), **options):
        url = f"ws{'s' * ('ssl' in options)}://{self.listener.address}/any/path?x=1"
        return connect(url, subprotocols=subprotocols, proxy=None, open_timeout=None, **options)


@pytest.fixture
async def server(server_root):
    yield (server := Echo(server_root))
    await server.close()


class Wire(asyncio.Transport):
    """A socket whose reads the test cuts exactly."""

    def __init__(self, protocol="mqtt-ws", has_text=False, **settings):
        listener = ListenerConfig("w", protocol, f"{HOST}:8083", "node.test:8083")
        upgrades = WebSocketUpgrader(listener, NodeConfig(**settings))
        upgrades.rules = replace(upgrades.rules, allows_text_messages=has_text)
        self.stream, self.sent, self.faults = SocketStream(), [], []
        self.closed = self.paused = False
        self.layer = WebSocket(self.stream, upgrades, self.faults.append)
        self.layer.connection_made(self)
        self.feed = self.layer.data_received

    def write(self, data):
        self.sent.append(data)

    def is_closing(self):
        return self.closed

    def close(self):
        self.closed = True

    def pause_reading(self):
        self.paused = True

    def resume_reading(self):
        self.paused = False


def request(*headers, host=f"{HOST}:8083"):
    lines = ["GET / HTTP/1.1", f"Host: {host}", "Connection: Upgrade", "Upgrade: websocket"]
    lines += ["Sec-WebSocket-Version: 13", f"Sec-WebSocket-Key: {'A' * 22}==", *headers]
    return "\r\n".join([*lines, "", ""]).encode()


def frame(data, opcode=Opcode.BINARY, fin=True, key=b"mask"):
    plain = Frame(opcode, data, fin).serialize(mask=False)
    header = bytearray(plain[: len(plain) - len(data)])
    header[1] |= 0x80
    return bytes(header) + key + bytes(byte ^ key[at % 4] for at, byte in enumerate(data))


@pytest.mark.parametrize("protocol", ["mqtt-ws", "mqtt-wss", "mqtt-wss-mtls"])
async def test_messages_pings_and_the_clients_close(server, protocol):
    await server.start(protocol)
    tls = {"ssl": server.tls("client-ann/client")} if "wss" in protocol else {}
    async with server.connect(["other", "mqttv3.1"], **tls) as client:
        assert client.subprotocol == "mqttv3.1"
        await client.send(b"!")
        assert await client.recv() == b"ann" * ("mtls" in protocol) + b"!"
        await (await client.ping())
    assert client.close_code == 1000
    assert server.streams[0].is_closed


@pytest.mark.parametrize(("message", "code"), [("text", 1003), (b"bye", 1000)])
async def test_the_node_closes_with_a_code(server, message, code):
    await server.start("mqtt-ws")
    async with server.connect() as client:
        await client.send(message)
        with pytest.raises(ConnectionClosed):
            await client.recv()
    assert client.close_code == code


@pytest.mark.parametrize(
    ("data", "status", "words"),
    [
        (b"GET / HTTP/1.1\r\nHost: a\r\n\r\n", 426, "ws://HOST:PORT/mqtt"),
        (b"\x10\x0c\0\4MQTT", 400, "not HTTP"),
        (request("Sec-WebSocket-Protocol: chat"), 400, "'chat' is not supported"),
        (request("Cookie: " + "a" * 16_384), 431, "16384 bytes"),
        (request("Origin: https://other.test"), 403, "websocket.origins"),
    ],
    ids=range(5),
)
async def test_a_refusal_is_explained_to_client_and_operator(server, caplog, data, status, words):
    await server.start("mqtt-ws")
    reader = await server.send()
    server.writers[0].write(data)
    response = (await reader.read()).decode()
    assert response.startswith(f"HTTP/1.1 {status} ")
    assert words in response
    assert words in next(r.reason for r in caplog.records if r.msg == "mqtt_connection_closed")
    assert not server.streams


async def test_an_unfinished_request_times_out(server):
    await server.start("mqtt-ws", handshake_timeout_ms=100)
    reader = await server.send()
    server.writers[0].write(b"GET")
    await until(lambda: reader.at_eof() or reader.exception())


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_huge_frame_is_read_only_as_fast_as_the_handler_takes_it(server, has_tls):
    await server.start("mqtt-wss" if has_tls else "mqtt-ws")
    server.may_read.clear()
    reader = await server.send(ssl=server.tls() if has_tls else None)
    server.writers[0].write(request() + b"\x82\xff" + (1 << 60).to_bytes(8) + bytes(4 << 20))
    await until(lambda: server.streams and server.streams[0].buffer)
    await asyncio.sleep(0.1)
    assert len(server.streams[0].buffer) < 1 << 20
    server.may_read.set()
    await reader.readexactly(4 << 20)


@pytest.mark.parametrize(
    ("protocol", "listed", "origin", "host", "is_allowed"),
    [
        ("ws", "", "http://localhost:3000", "localhost:8083", True),
        ("ws", "", "http://localhost.other.test", "localhost:8083", False),
        ("ws", "", "null", "localhost:8083", False),
        ("ws", "", "https://node.test:8083", "node.test:8083", True),
        ("ws", "", "http://node.test:8080", "node.test:8083", False),
        ("ws", "", "http://rebound.test:8083", "rebound.test:8083", False),
        ("wss", "", "https://alias.test:8083", "alias.test:8083", True),
        ("ws", "http://a.test, https://APP.test:443/", "https://app.test", "node.test", True),
        ("ws", "https://app.test", "http://app.test", "node.test", False),
        ("ws", "*", "null", "node.test", True),
        ("wss-mtls", "*", "https://app.test", "node.test", False),
        ("wss-mtls", "", "http://localhost:3000", "node.test", False),
        ("wss-mtls", "", "http://node.test", "node.test", False),
        ("wss-mtls", "https://app.test", "https://app.test", "node.test", True),
    ],
)
async def test_origins(protocol, listed, origin, host, is_allowed):
    wire = Wire(f"mqtt-{protocol}", websocket_origins=listed)
    wire.feed(request(f"Origin: {origin}", host=host) + frame(b"!"))
    assert wire.sent[0].split()[1] == (b"101" if is_allowed else b"403")
    assert wire.stream.buffer == b"!" * is_allowed


@pytest.mark.parametrize("value", ["app.test", "https://app.test/page", "https://*.test", ",", 1])
def test_the_setting_refuses_what_could_never_match(value):
    with pytest.raises(StreamlogError, match="scheme://host"):
        NodeConfig(websocket_origins=value)


async def test_a_client_that_does_not_read_gets_only_the_last_pong():
    (wire := Wire()).feed(request())
    wire.layer.pause_writing()
    wire.feed(frame(b"1", Opcode.PING) + frame(b"2", Opcode.PING))
    assert not wire.stream.write(b"a")
    wire.layer.resume_writing()
    assert wire.stream.write(b"b")
    assert wire.sent[1:] == [b"\x82\1a", b"\x8a\x012", b"\x82\1b"]


async def test_tiny_frames_are_decoded_over_several_turns_even_after_the_client_left():
    (wire := Wire()).feed(request() + frame(b"a") * 1_000)
    assert (len(wire.stream.buffer), wire.paused) == (FRAMES_PER_TURN, True)
    wire.layer.connection_lost(None)
    assert not await wire.stream.fill(1_001)
    assert wire.stream.buffer == b"a" * 1_000


async def test_a_text_protocol_gets_text_where_that_is_possible():
    (wire := Wire(has_text=True)).feed(request())
    wire.feed(frame(b"\xc3", Opcode.TEXT, fin=False) + frame(b"\xa9", Opcode.CONT) + frame(b"\xff"))
    assert wire.stream.buffer == b"\xc3\xa9\xff"
    wire.stream.write(b"a")
    wire.stream.write(b"\xff")
    assert wire.sent[1:] == [b"\x81\1a", b"\x82\1\xff"]


@pytest.mark.parametrize("seed", tiered(range(20), quick=2))
async def test_any_cut_gives_the_same_bytes_and_damage_raises_nothing(seed):
    """The test's name shows the seed, and running it by that name replays it."""
    rng = random.Random(seed)
    for _ in range(200):
        data = bytearray(request("Origin: http://localhost", "Sec-WebSocket-Protocol: mqtt"))
        parts = [rng.randbytes(rng.choice([0, 1, 5, 125, 126])) for _ in range(rng.randrange(6))]
        fin = True
        for part in parts:
            opcode, fin = Opcode.BINARY if fin else Opcode.CONT, rng.random() < 0.5
            data += frame(part, opcode, fin, rng.randbytes(4))
            data += frame(b"", rng.choice([Opcode.PING, Opcode.PONG])) * rng.randrange(2)
        data += frame(rng.choice([b"", b"\x03\xe8bye"]), Opcode.CLOSE) + frame(b"late")
        for _ in range(damage := rng.randrange(4)):
            at = rng.randrange(len(data))
            data[at : at + rng.randrange(3)] = rng.choice([rng.randbytes(1), b"", b"\n\n", b"\r\n"])
        wire = Wire(has_text=rng.random() < 0.5)
        while data:
            wire.feed(bytes(data[: (size := rng.choice([1, 2, 30, 500]))]))
            del data[:size]
        if not damage:
            assert (bytes(wire.stream.buffer), wire.faults, wire.closed) == (
                b"".join(parts),
                [],
                True,
            )
        assert len(wire.faults) <= wire.closed
        wire.layer.connection_lost(None)
        assert wire.stream.is_closed
