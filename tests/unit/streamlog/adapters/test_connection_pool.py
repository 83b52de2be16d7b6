"""The limits that TCP listeners share, and many clients that connect at once."""

import asyncio

import pytest

from streamlog.adapters.tcp import listener, pool
from streamlog.model.settings.address import ListenerConfig
from streamlog.model.settings.node import NodeConfig
from tests.support.tcp_server import HOST, Server, until


@pytest.fixture
async def server(server_root):
    yield (server := Server(server_root))
    await server.close()


def pool_of(*protocols):
    listeners = (ListenerConfig(each, each, f"{HOST}:{n}") for n, each in enumerate(protocols, 1))
    return pool.ConnectionLimitPool(NodeConfig(listeners=tuple(listeners)), 1_000)


def test_grpc_keeps_a_fixed_share():
    assert [pool_of(*each).grpc_connections_max for each in ([], ["kafka"], ["mqtt"])] == [
        1_000,
        500,
        250,
    ]


def test_one_listener_may_take_all_but_the_reserves_of_the_others():
    shared = pool_of("mqtt", "mqtt-ws", "amqp", "kafka")
    for name in shared.connection_counts_by_listener:
        while shared.has_room(name):
            shared.connection_counts_by_listener[name] += 1
    assert list(shared.connection_counts_by_listener.values()) == [740, 20, 20, 20]


async def test_handshakes_wait_their_turn_and_other_addresses_pass(server, monkeypatch):
    monkeypatch.setattr(pool, "TLS_HANDSHAKES_PER_ADDRESS_MAX", 1)
    await server.start("kafka-tls", 100)
    await server.send()
    server.writers[0].write(b"\x16")
    await until(lambda: HOST in server.listener._pool.tls_handshake_slots)
    tls = server.tls()
    waiting = [asyncio.ensure_future(server.ask(ssl=tls)) for _ in range(5)]
    for _ in range(2):
        assert await server.ask(ssl=tls, local_addr=("127.0.0.2", 0))
    assert not any(each.done() for each in waiting)
    server.writers[0].close()
    assert await asyncio.gather(*waiting) == [b"!"] * 5


async def test_silent_sockets_give_way(server):
    await server.start("kafka-tls")
    other = await server.send(local_addr=("127.0.0.2", 0))
    silent = [await server.send() for _ in range(pool.PENDING_HANDSHAKES_MIN)]
    await until(silent[0].at_eof)
    assert await server.ask(ssl=server.tls())
    assert not other.at_eof()


async def test_few_connections_may_send_much_before_their_login(server, monkeypatch):
    monkeypatch.setattr(listener, "LARGE_BEFORE_LOGIN_MAX", 1)
    await server.start("kafka", 100)
    await server.ask()
    await server.ask(large := bytes(5_000))
    assert server.streams[1].claim("ann")
    await server.ask(large)
    streams = list(server.streams)
    await server.ask(large)
    assert [each.is_closed for each in streams] == [False, False, True]
