"""The TLS transport of MQTT and Kafka listeners, with asyncio's own transport as the client."""

import random
import ssl
import threading

import pytest

from streamlog.adapters.tcp.lean_tls import THREAD_BYTES_MIN
from tests.support.tcp_server import Server, until


class Waiting(Server):
    async def echo(self, stream):
        self.streams.append(stream)
        await self.may_read.wait()


@pytest.fixture
async def server(server_root):
    await (server := Waiting(server_root)).start("mqtt-mtls")
    server.may_read.clear()
    yield server
    await server.close()


async def connected(server):
    reader = await server.send(ssl=server.tls("client-ann/client"))
    await until(lambda: server.streams)
    return reader, server.writers[-1], server.streams[0]


async def test_only_a_certificate_of_the_clients_ca_is_accepted(server):
    assert await server.ask(ssl=server.tls()) is None
    assert await server.ask(ssl=server.tls("node-1/peer")) is None
    assert (await connected(server))[2].call.principal.name == "ann"


@pytest.mark.parametrize("is_closing", [False, True])
async def test_a_slow_reader_pushes_back_and_gets_everything(server, monkeypatch, is_closing):
    monkeypatch.setattr("streamlog.adapters.tcp.streams.LINGER_S", 600)
    (reader, _, stream), rng, sent, resumed = await connected(server), random.Random(1), [], []
    stream.on_writable = lambda: resumed.append(stream.unsent_bytes)
    while not sent or stream.write(sent[-1]):
        sent.append(rng.randbytes(rng.choice([1, 3_000, 40_000])))
        assert sum(map(len, sent)) < 1 << 20, "the kernel holds little too"
    if is_closing:
        server.may_read.set()
        assert await reader.read() == b"".join(sent)
    else:
        assert await reader.readexactly(sum(map(len, sent))) == b"".join(sent)
        assert resumed == [0]


@pytest.mark.parametrize("how", ["close", "abort"])
async def test_the_last_bytes_of_a_client_arrive(server, how):
    _, writer, stream = await connected(server)
    writer.write(b"last")
    getattr(writer.transport, how)()
    assert not await stream.fill(5)
    assert stream.buffer == b"last"
    stream.write(b"is dropped")


@pytest.fixture
def held_write(monkeypatch):
    """Hold each large write until the second event is set. The first is set when one has begun."""
    write, has_begun, may_finish = ssl.SSLSocket.write, threading.Event(), threading.Event()

    def writing(socket, data):
        if len(data) >= THREAD_BYTES_MIN:
            assert threading.current_thread() is not threading.main_thread()
            has_begun.set()
            assert may_finish.wait(60)
            assert socket.fileno() >= 0
        return write(socket, data)

    monkeypatch.setattr(ssl.SSLSocket, "write", writing)
    yield has_begun, may_finish
    may_finish.set()


@pytest.mark.parametrize("is_closing", [False, True])
async def test_a_thread_sends_large_messages_in_their_order(
    server, monkeypatch, held_write, is_closing
):
    monkeypatch.setattr("streamlog.adapters.tcp.streams.LINGER_S", 600)
    (reader, writer, stream), rng = await connected(server), random.Random(1)
    sent = [rng.randbytes(size) for size in (9, THREAD_BYTES_MIN, 9, 9, 3 << 20, 3 << 20, 9)]
    for each in sent:
        stream.write(each)
    await until(held_write[0].is_set)
    writer.write(b"" if is_closing else b"meanwhile")
    assert await reader.readexactly(9) == sent[0]
    assert not stream.buffer, "the event loop leaves the socket to the thread"
    held_write[1].set()
    if is_closing:
        server.may_read.set()
        assert await reader.read() == b"".join(sent[1:])
    else:
        assert await reader.readexactly(sum(map(len, sent[1:]))) == b"".join(sent[1:])
        await until(lambda: (stream.buffer, stream.unsent_bytes) == (b"meanwhile", 0))


@pytest.mark.parametrize("who", ["node", "client"])
async def test_a_connection_may_end_while_a_thread_is_sending(server, held_write, who, caplog):
    _, writer, stream = await connected(server)
    socket = stream._transport._socket
    stream.write(bytes(4 << 20))
    await until(held_write[0].is_set)
    (stream if who == "node" else writer.transport).abort()
    assert socket.fileno() >= 0, "another connection could get the thread's descriptor"
    held_write[1].set()
    await until(lambda: stream.is_closed and socket.fileno() < 0)
    assert not caplog.records
