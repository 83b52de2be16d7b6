"""Tests the login, the pipeline and the batches of a Redis connection."""

import asyncio
import gc
import weakref
from random import Random

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.model.access.entries import User
from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from streamlog.protocols.messaging import resources
from streamlog.protocols.redis import resp, table
from streamlog.protocols.redis.commands import RedisCommand
from tests.support.cluster_versions import release_with
from tests.support.simulated.closed_world import PASSWORD
from tests.support.simulated.redis_world import CLOSED, RedisWorld, command

pytestmark = pytest.mark.usefixtures("shared_cluster")

NO_LOGIN = "-NOAUTH Authentication required."


def test_a_batch_runs_at_exec_and_keeps_its_errors_in_place(world):
    client = world.redis()
    assert client.pipeline("MULTI", "PING", "MULTI", "SELECT x", "ECHO a", "EXEC", "EXEC") == [
        *("OK", "QUEUED", "-ERR MULTI calls can not be nested", "QUEUED", "QUEUED"),
        ["PONG", "-ERR value is not an integer or out of range", "a"],
        "-ERR EXEC without MULTI",
    ]
    client.leave()
    assert client.next() == CLOSED


def test_a_batch_runs_nothing_if_a_command_cannot_be_queued(world, monkeypatch):
    monkeypatch.setattr(resources, "HELD_BYTES_MAX", 1_000)
    client = world.redis()
    for line in "SET a b", "ECHO", "SUBSCRIBE a", "ECHO " + "a" * 1_000:
        replies = client.pipeline("MULTI", "CLIENT SETNAME a", line, "EXEC")
        assert [each.split()[0] for each in replies] == ["OK", "QUEUED", "-ERR", "-EXECABORT"]
    assert client.pipeline("MULTI", "CLIENT SETNAME a", "DISCARD") == ["OK", "QUEUED", "OK"]
    assert client.pipeline("MULTI", "CLIENT GETNAME", "EXEC")[-1] == [None]


@pytest.mark.usefixtures("own_cluster")
def test_only_a_valid_login_admits_commands(world):
    client, key = world.socket(), world.user("ann")
    for line in "PING", "HELLO 3", "MULTI", "SUBSCRIBE a":
        assert client.pipeline("RESET", line) == ["RESET", NO_LOGIN]
    assert client.ask("AUTH admin wrong").startswith("-WRONGPASS invalid username-password pair")
    assert client.pipeline("PING", f"AUTH {key}", "PING") == [NO_LOGIN, "OK", "PONG"]
    assert client.ask("AUTH", "admin", PASSWORD).startswith("-WRONGPASS")
    assert client.pipeline("RESET", "PING", f"AUTH {key}") == ["RESET", NO_LOGIN, "OK"]
    assert " user=ann " in client.ask("CLIENT INFO")
    world.alter(remove=[User("ann", ())])
    assert (client.next()[:7], client.next()) == ("-NOAUTH", CLOSED)
    assert "handshake.timeout.ms" in world.socket().next()
    assert world.events("login_refused")


def test_the_user_name_chooses_a_virtual_host(world):
    refused, after = world.socket().pipeline(f"AUTH shop: {world.admin}", "PUBLISH a m")
    assert ("'shop'" in refused, after) == (True, CLOSED)
    world.on(1, world.definitions("shop").create_vhost)
    reader, sender = world.redis(PASSWORD, user="shop:admin", version=3), world.redis()
    reader.ask("SUBSCRIBE a")
    assert reader.ask("AUTH", "shop:", world.admin) == "OK", "a renewal keeps the subscription"
    assert sender.pipeline("PUBLISH a m", f"AUTH shop: {world.admin}", "PUBLISH a m") == [
        0,
        "OK",
        1,
    ]


def test_a_name_that_is_not_checked_may_contain_colons(world):
    reader = world.redis(user="a:b", version=3)
    reader.ask("SUBSCRIBE a")
    assert reader.ask("AUTH", "a:b", world.admin) == "OK", "a renewal keeps the subscription"
    assert world.redis().ask("PUBLISH a m") == 1


def test_operators_see_what_a_client_says_about_itself(world):
    client = world.redis()
    assert client.ask("HELLO 4").startswith("-NOPROTO")
    assert client.ask("HELLO 3 SETNAME worker")["proto"] == 3
    client.pipeline("CLIENT SETINFO LIB-VER 1.2", "CLIENT SETINFO LIB-NAME lib")
    (seen,) = world.parts(1).messaging.sessions.values()
    assert seen.details == {"protocol": "Redis RESP3", "name": "worker", "client": "lib 1.2"}
    assert client.ask("INFO persistence") == "txt:# Persistence\r\nloading:0\r\n"
    assert len(client.ask("COMMAND")) == client.ask("COMMAND COUNT")
    assert "not a key-value store" in client.ask("GET a")
    assert "only database 0" in client.ask("SELECT 1")


def test_malformed_input_ends_the_connection_after_the_earlier_replies(world):
    for data in b"*x\r\n", b"*100001\r\n", b"*1\r\n$16777217\r\n", b'"a"b\n', b"a" * 20_000:
        client = world.redis().write(b"\n*0\r\nECHO 'a b'\nPUBLISH a m\r\n", data)
        assert (client.next(), client.next()) == ("a b", 0)
        assert (client.next()[:19], client.next()) == ("-ERR Protocol error", CLOSED)
    for data in b"*11\r\n", b"*1\r\n$16385\r\n":
        assert "unauthenticated" in world.socket().write(data).next()
    assert world.redis().write(b"POST / HTTP/1.1\r\nPING\r\n").next() == CLOSED
    assert len(world.redis().write(b"PUT / HTTP/1.1\r\nHost: a\r\nPING\r\n").take()) == 1


@pytest.mark.usefixtures("own_cluster")
def test_replies_do_not_pile_up_before_a_login(world, caplog):
    (client := world.socket()).may_read.clear()
    client.write(b"x\n" * 30_000).take()
    assert "redis_connection_closed" in caplog.messages


def test_the_decoder_never_reads_an_argument_twice():
    decoder, buffer = resp.RespDecoder(), bytearray(b"*1000\r\n")
    for _ in range(999):
        buffer += b"$1\r\na\r\n"
        assert (decoder.take_command(buffer, resp.LIMITS_AFTER_LOGIN), buffer) == (
            None,
            bytearray(),
        )


@pytest.mark.usefixtures("own_cluster")
def test_no_arguments_cause_an_internal_error(world):
    rng, client = Random(1), world.redis()
    odd = "", "0", "1", "-1", "a", "*", "[", "$", ">", "9" * 30, "é" * 200, "\udcff\r\n", "COUNT"
    for name in sorted(
        table.COMMANDS.keys() - {"quit", "reset", "auth", "multi", "exec", "discard"}
    ):
        for more in range(6):
            row, words = table.COMMANDS[name], name.split("|")
            words += rng.choices(odd, k=abs(row.arity) - len(words) + more // 2 * (row.arity < 0))
            client.write(command("MULTI"), command(*words), command("EXEC"))
            assert CLOSED not in [client.next() for _ in range(3)], words


def test_a_blocked_command_ends_at_its_timeout_or_when_the_client_leaves(world, monkeypatch):
    async def wait(client, arguments):
        async with client.blocking(int(arguments[0])):
            await asyncio.Event().wait()

    monkeypatch.setitem(table.COMMANDS, "wait", RedisCommand(wait, 2))
    client = world.redis()
    assert client.pipeline("WAIT 1", "MULTI", "WAIT 0", "EXEC") == [None, "OK", "QUEUED", [None]]
    assert client.send("WAIT 0").send("ECHO", "a" * 200_000).take(5) == []
    client.leave()
    world.run(0.2)
    assert not world.parts(1).messaging.sessions


@pytest.mark.usefixtures("own_cluster")
def test_a_connection_is_freed_without_the_garbage_collector(world):
    client = world.redis(version=3)
    client.pipeline("SUBSCRIBE a", "PUBLISH b m", "SELECT 1", "MULTI", "GET a")
    (freed,) = (weakref.ref(s._on_end.__self__) for s in world.parts(1).messaging.sessions.values())
    gc.disable()
    try:
        client.leave()
        world.run(2)
        assert freed() is None
    finally:
        gc.enable()


def test_an_older_cluster_gives_its_reason_to_every_command(monkeypatch):
    """Clients begin with CLIENT SETINFO, and ignore its errors."""
    release_with(monkeypatch, VERSION_WITH_STREAMS - 1)
    with silence():
        world = RedisWorld(authentication="optional")
        for reply in world.socket().pipeline("CLIENT SETINFO LIB-NAME a", "PING"):
            assert "need cluster version 16" in reply
        world.dispose()
