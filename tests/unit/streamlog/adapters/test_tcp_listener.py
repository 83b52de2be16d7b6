"""The sockets of a Kafka listener, with a handler that answers each frame with its caller and itself."""

import asyncio
import runpy
import socket

import pytest

from replication.ports import Service
from streamlog.adapters.network import NodeNetwork
from streamlog.adapters.tcp import listener, streams
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.address import ListenerConfig
from streamlog.model.settings.node import NodeConfig
from streamlog.tools.certs import directory
from tests.support.patience import PATIENCE_S
from tests.support.tcp_server import HOST, Server, until


@pytest.fixture
async def server(server_root):
    yield (server := Server(server_root))
    await server.close()


async def test_little_is_read_ahead_of_the_handler(server):
    await server.start()
    server.may_read.clear()
    asking = asyncio.ensure_future(server.ask(frame := bytes(8 << 20)))
    await until(lambda: server.streams and server.streams[0].buffer)
    await asyncio.sleep(0.1)
    assert len(server.streams[0].buffer) < 1 << 20
    server.may_read.set()
    assert await asking == frame


@pytest.mark.parametrize("in_time", [True, False])
async def test_frames_of_a_client_that_has_left_are_served_for_a_while(
    server, monkeypatch, in_time
):
    monkeypatch.setattr(streams, "LINGER_S", PATIENCE_S if in_time else 0)
    await server.start()
    server.may_read.clear()
    reader = await server.send(b"a", b"", b"c")
    await until(lambda: server.streams)
    server.writers[0].write_eof()
    await reader.read()
    await asyncio.sleep(0.05)
    if in_time:
        server.may_read.set()
    await until(lambda: not server.streams)
    assert server.frames == [b"a", b"", b"c"] * in_time


async def test_nothing_more_is_sent_at_once_to_a_client_that_does_not_read(server):
    await server.start()
    reader = await server.send(b"!")
    assert await reader.readexactly(5) == b"\0\0\0\1!"
    (stream,), message, sent = server.streams, bytes(64 << 10), 0
    while stream.try_send(message):
        sent += 1
        assert sent < 1_000, "the socket's buffers hold less than this"
    last = asyncio.ensure_future(stream.send(b"last"))
    await reader.readexactly(sent * (4 + len(message)))
    assert await reader.readexactly(8) == b"\0\0\0\4last"
    await last
    assert stream.try_send(b"again")


async def test_connections_are_bounded_in_all_and_by_address(server):
    await server.start(open_connections_per_address=2)
    answers = [await server.ask(local_addr=(f"127.0.0.{n}", 0)) for n in (1, 1, 1, 2, 3)]
    assert answers == [b"!", b"!", None, b"!", None]
    server.writers[0].close()
    await until(lambda: server.listener._connections_by_host[HOST] == 1)
    assert await server.ask()


async def test_one_user_cannot_take_all_connections(server):
    async def log_in(stream):
        await stream.peek(2)
        if stream.claim((await stream.receive()).decode()):
            await server.echo(stream)

    async def ask(user):
        reader = await server.send(user, b"!")
        return await reader.read(5) != b""

    config = NodeConfig(listeners=(ListenerConfig("k", "kafka", f"{HOST}:1"),))
    network = NodeNetwork(config, connections_max=20)
    server.listener = await network.listen(f"{HOST}:0", [Service("S", {}, {"M": log_in})], "k")
    assert [await ask(b"ann") for _ in range(9)] == [True] * 8 + [False]
    assert await ask(b"bob")
    for writer in server.writers:
        writer.close()
    await until(lambda: not server.listener._connections_by_host)
    assert [await ask(b"ann") for _ in range(8)] == [True] * 8


async def test_clear_text_on_a_tls_port_is_told_once(server, caplog):
    await server.start("kafka-tls")
    assert [await server.ask(), await server.ask()] == [None, None]
    assert ["clear text" in each.reason for each in caplog.records] == [True]
    assert await server.ask(ssl=server.tls("client-ann/client")) == b"!"


async def test_client_certificates_and_their_rotation(server):
    await server.start("kafka-mtls")
    assert await server.ask(ssl=server.tls()) is None
    assert await server.ask(ssl=server.tls("node-1/peer")) is None
    old = server.tls("client-ann/client")
    assert await server.ask(ssl=old) == b"ann!"
    for step in (directory.trust_new_cas, directory.reissue_by_new_cas, directory.drop_old_cas):
        step(server.root)
    await server.network.certificates.reload()
    old.load_verify_locations(server.root / "ca.crt")
    assert await server.ask(ssl=old) is None
    assert await server.ask(ssl=server.tls("client-ann/client")) == b"ann!"


async def test_the_ca_of_listeners_does_not_vouch_for_clients(server):
    await server.start("kafka-mtls", tls_client_ca_file=f"{server.root}/node-1/peer-ca.crt")
    assert await server.ask(ssl=server.tls("client-ann/client")) is None


@pytest.mark.parametrize(
    ("protocol", "settings", "words"),
    [
        ("kafka", {"certs_dir": "certs"}, "kafka-tls on the listener k"),
        ("kafka-tls", {}, "tls.cert.file"),
        ("kafka-mtls", {"tls_cert_file": "c", "tls_key_file": "k"}, "tls.client.ca.file"),
    ],
)
def test_settings_that_leave_it_open_are_refused(protocol, settings, words):
    with pytest.raises(StreamlogError, match=words):
        NodeConfig(listeners=(ListenerConfig("k", protocol, "node.invalid:1"),), **settings)


def test_a_python_that_lacks_a_socket_option_uses_its_number(monkeypatch):
    """With conda's Python, every MQTT connection failed."""
    number = getattr(socket, "TCP_NOTSENT_LOWAT", 25)
    monkeypatch.delattr(socket, "TCP_NOTSENT_LOWAT", raising=False)
    assert runpy.run_path(listener.__file__)["TCP_NOTSENT_LOWAT"] == number
