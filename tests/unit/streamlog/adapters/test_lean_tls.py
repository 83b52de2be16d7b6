"""The TLS transport of MQTT listeners, with asyncio's own transport as the client."""

import random

import pytest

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
