"""A listener takes a client's address from the PROXY header of a listed load balancer."""

import asyncio

import pytest

from streamlog.model.settings.address import port_of
from tests.support.tcp_server import HOST, Server

BALANCER, OTHER = "127.0.0.2", "127.0.0.3"
FRAME = b"\0\0\0\1!"


@pytest.fixture
async def server(server_root):
    yield (server := Server(server_root))
    await server.close()


def header(host):
    return f"PROXY TCP4 {host} {HOST} 4321 9098\r\n".encode()


async def connect(server, source, *pieces):
    port = port_of(server.listener.address)
    reader, writer = await asyncio.open_connection(HOST, port, local_addr=(source, 0))
    server.writers.append(writer)
    for piece in pieces:
        writer.write(piece)
        await asyncio.sleep(0.01)
    return reader


async def is_served(server, source, *pieces):
    try:
        return await (await connect(server, source, *pieces)).read(5) == FRAME
    except ConnectionError:
        return False


async def test_limits_and_calls_have_the_address_of_the_client(server):
    await server.start(proxy_protocol=f"k={BALANCER}", open_connections_per_address=1)
    clients = "192.0.2.1", "192.0.2.2", "192.0.2.1"
    served = [await is_served(server, BALANCER, header(each) + FRAME) for each in clients]
    assert served == [True, True, False]
    peers = [each.call.peer for each in server.streams]
    assert peers == ["ipv4:192.0.2.1:4321", "ipv4:192.0.2.2:4321"]


async def test_a_header_in_pieces_can_come_before_tls(server):
    await server.start("kafka-mtls", proxy_protocol=f"k={BALANCER}")
    whole = header("192.0.2.1")
    reader = await connect(server, BALANCER, whole[:3], whole[3:-1], whole[-1:])
    (writer,) = server.writers
    await writer.start_tls(server.tls("client-ann/client"), server_hostname=HOST)
    writer.write(FRAME)
    assert await reader.readexactly(8) == b"\0\0\0\4ann!"
    assert server.streams[0].call.peer == "ipv4:192.0.2.1:4321"


@pytest.mark.parametrize("protocol", ["kafka", "kafka-tls"])
async def test_an_address_that_is_not_listed_cannot_claim_another(server, caplog, protocol):
    await server.start(protocol, proxy_protocol=f"k={BALANCER}")
    assert not await is_served(server, OTHER, header("192.0.2.1") + FRAME)
    assert [(each.peer, each.reason) for each in caplog.records] == [
        (OTHER, "it sent a PROXY header, and proxy.protocol does not list its address")
    ]
    tls = server.tls() if protocol == "kafka-tls" else None
    assert await server.ask(local_addr=(OTHER, 0), ssl=tls) == b"!"


async def test_a_balancer_without_the_header_is_logged_but_its_health_check_is_not(server, caplog):
    await server.start(proxy_protocol="k=127.0.0.0/30")
    await connect(server, BALANCER)
    server.writers[0].close()
    assert not await is_served(server, BALANCER, FRAME)
    assert [(each.peer, each.reason) for each in caplog.records] == [
        (BALANCER, "it sent no PROXY header, and proxy.protocol lists its address")
    ]
