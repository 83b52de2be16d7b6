"""Tests what NATS clients see of permissions, storage, failures and other protocols."""

import gc
import json
import weakref
from collections import Counter
from dataclasses import replace

import pytest

from streamlog.messaging.connection.live_subscriber import LiveSubscriber
from streamlog.messaging.transport import live_relay
from streamlog.messaging.transport.live_relay import LiveRelay
from streamlog.model.access.entries import Quota, User
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.messaging.listeners import PublishOnlyListener
from streamlog.protocols.nats.connection import NatsConnection
from tests.support.simulated.nats_world import NatsWorld, pub
from tests.support.simulated.queue_world import values
from tests.support.simulated.redis_world import CLOSED

pytestmark = pytest.mark.usefixtures("shared_cluster")

NO_RESPONDERS = "HMSG r 1 16 16\r\nNATS/1.0 503\r\n\r\n"


@pytest.fixture(scope="module")
def world_class():
    return NatsWorld


def test_operations_take_effect_in_their_order(world):
    client = world.nats()
    client.do("SUB a 1")
    got = client.do(pub("a", "x"), "SUB a 2", "UNSUB 1", "SUB b 3", pub("b", "y"), "UNSUB 3")
    assert got == ["MSG a 1 1\r\nx", "MSG b 3 1\r\ny"]


def test_a_name_that_is_not_checked_may_contain_colons(world):
    reader = world.nats(world.admin, user="a:b")
    reader.do("SUB a 1")
    world.nats().do(pub("a"))
    assert reader.do() == ["MSG a 1 0\r\n"]


def test_a_hash_is_no_wildcard(world):
    sent = map(pub, ("a", "a.b.c", "a.#", "a.#.c"))
    assert world.nats().do("SUB a.#.> 1", "SUB # 2", *sent) == ["MSG a.#.c 1 0\r\n"]


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_pong_waits_for_subscriptions_through_a_failover(world):
    reader, sender = world.nats(node=2, protocol=1), world.nats(node=3)
    assert len(json.loads(reader.next().removeprefix("INFO"))["connect_urls"]) == 3
    world.kill(1)
    reader.do("SUB a 1")
    assert all(
        each.live_subscriber.is_announced for each in world.parts(2).messaging.sessions.values()
    )
    sender.do(pub("a"))
    assert reader.take() == ["MSG a 1 0\r\n"]
    world.kill(3)
    assert reader.next() == CLOSED, "an error would keep the client from reconnecting"


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_message_waits_only_for_the_new_subscriptions_that_it_matches(world):
    reader, sender = world.nats(node=2), world.nats(node=2)
    routes = world.parts(2).messaging.core.relay.routes
    world.kill(3)  # This delays the announcements, so the second one has to queue.
    reader.write(b"SUB first 1\r\n").take(0.1)
    reader.write(b"SUB a.* 2\r\nSUB gone 3\r\nUNSUB 3\r\n").take(0.1)
    sender.do(pub("other"))
    assert routes.unannounced.match("a.b")
    sender.do(pub("a.b"))
    assert (reader.do(), routes.unannounced.routes) == (["MSG a.b 2 0\r\n"], {})


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_member_without_echo_does_not_reorder_its_groups_messages(world):
    sender, reader = world.nats(echo=False), world.nats(node=2)
    reader.do("SUB a g 1")
    assert sender.do("SUB a g 1", *(pub("a", str(n)) for n in range(50))) == []
    assert [int(each.split()[-1]) for each in reader.do()] == list(range(50))


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_group_that_shrinks_keeps_the_order_and_shares_a_burst(world):
    sender, *members = (world.nats(node=node) for node in (1, 1, 2, 3))
    for each in members:
        each.do("SUB a g 1", "SUB a.plain 2")
    members[0].do("UNSUB 1 3")
    sender.do(*(pub("a" if n % 10 else "a.plain", str(n)) for n in range(200)))
    got = [[int(each.split()[-1]) for each in member.do()] for member in members]
    shares = [[n for n in each if n % 10] for each in got]
    assert shares == [sorted(each) for each in shares]
    assert (len(shares[0]), sum(map(len, shares))) == (3, 180)
    assert min(map(len, shares[1:])) > 20


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_member_gets_its_groups_messages_in_order_with_its_others(world):
    sender, *members = (world.nats(node=node) for node in (1, 2, 3))
    for each in members:
        each.do("SUB a g 1", "SUB b 2")
    sender.do(*(pub("ab"[n % 2], str(n)) for n in range(100)))
    for member in members:
        got = [int(each.split()[-1]) for each in member.do()]
        assert got == sorted(got)


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_stopping_node_warns_its_clients_and_serves_them_while_they_move(world):
    moving, staying, old = world.nats(protocol=1), world.nats(protocol=1), world.nats()
    known = json.loads(moving.next().removeprefix("INFO"))["connect_urls"]
    world.cluster.stop(world.node(1))
    info = json.loads(moving.next().removeprefix("INFO"))
    assert (info["ldm"], info["connect_urls"]) == (True, known[1:])
    world.run(1)
    assert moving.do("SUB a 1", pub("a")) == ["MSG a 1 0\r\n"]
    login = json.dumps({"auth_token": world.admin})
    assert world.socket().do(f"CONNECT {login}") == [CLOSED]
    assert (old.next(), len(staying.take())) == (CLOSED, 2)


@pytest.mark.parametrize("world", [3], indirect=True)
def test_an_idle_client_learns_of_a_new_address(world):
    client, node = world.nats(protocol=1), world.node(3)
    client.next()
    world.kill(3)
    *others, listener = node.config.listeners
    moved = listener.advertised.replace(":6380", ":6381")
    listeners = *others, replace(listener, bind=moved, advertised=moved)
    node.config = replace(node.config, listeners=listeners)
    world.cluster.start(node)
    (info,) = client.take(10)
    assert json.loads(info.removeprefix("INFO"))["connect_urls"][2] == moved


@pytest.mark.usefixtures("own_cluster")
def test_a_node_stops_as_soon_as_its_warned_clients_have_left(world):
    client = world.nats(protocol=1)
    world.cluster.stop(world.node(1))
    assert '"ldm":true' in client.next()
    client.leave()
    world.wait(lambda: world.node(1).life is None, 1.5)


def test_a_jetstream_publish_is_refused_and_not_stored(world):
    world.topic("kept")
    world.connect().bind("amq.topic", "topic", "kept", "a")
    client, headers = world.nats(), "NATS/1.0\r\nNats-Msg-Id: 7\r\n\r\n"
    assert client.do("SUB r 1", pub("a r", "x"), pub("a r", "x")) == [NO_RESPONDERS] * 2
    (answer,) = client.do(f"HPUB a r {len(headers)} {len(headers)}\r\n{headers}")
    assert "JetStream is not supported" in answer
    assert client.do(pub("a elsewhere", "kept")) == [], "it is told of no failure"
    world.create("all", [{"topic": "kept"}])
    world.run(1)
    assert values(world.receive(queue="all"))[1:] == [b"kept"]  # A new topic has one record.


def test_a_pong_never_hides_a_refusal(world):
    other, client = world.connect(), world.nats()
    other.queue(max_length=1, overflow="reject-publish")
    other.bind("amq.topic", "queue", "q", "a")
    assert client.do(pub("a", "kept")) == []
    error, end = client.do(pub("a", "refused"))
    assert (error[:24], end, other.drain()) == ("-ERR 'Message Not Stored", CLOSED, [b"kept"])


@pytest.mark.usefixtures("own_cluster")
def test_a_pong_follows_the_messages_that_wait_for_a_quota(world):
    reader = world.nats(world.user("ann", "READ mqtt_topic #"))
    world.alter(Quota("ann", fetch_bytes_per_second=50_000))
    reader.do("SUB a 1")
    world.nats().do(*[pub("a", "m" * 50_000)] * 8)
    assert len(reader.do("UNSUB 1")) == 8


def test_only_those_who_could_answer_are_responders(world):
    other, client = world.connect(), world.nats(echo=False)
    world.topic("kept")
    other.bind("amq.topic", "topic", "kept", "a")
    assert client.do("SUB r 1", "SUB a 2", pub("a r")) == [NO_RESPONDERS]
    other.queue()
    other.bind("amq.topic", "queue", "q", "a")
    assert client.do(pub("a r")) == []
    assert "JetStream" in client.do(pub("$JS.API.INFO r"))[0]
    assert client.do("UNSUB 1 3", pub("b r"), pub("b r")) == [NO_RESPONDERS]


def test_a_request_from_a_queues_client_is_answered(world):
    other, client = world.connect(), world.nats()
    other.queue("my replies.")
    client.do("SUB a 1")
    other.publish(b"", key="a", exchange="amq.topic", reply_to="my replies.", correlation_id="7")
    line, _, headers = client.next().partition("\r\n")
    headers = headers[:-2] + "CC: x\r\nn: 1\r\nn: 2\r\n\r\n"
    client.do(f"HPUB {line.split()[3]} {len(headers)} {len(headers)}\r\n{headers}")
    reply = other.get("my replies.").envelope
    assert reply.properties["correlation_id"] == "7"
    assert reply.headers == {"x-nats-CC": "x", "n": "2"}


@pytest.mark.usefixtures("own_cluster")
def test_a_violation_leaves_the_connection_open_until_its_user_is_removed(world):
    world.connect().queue()
    ann = world.nats(world.user("ann", "READ mqtt_topic a/#", "WRITE mqtt_topic a/b"))
    assert ann.do("SUB > g 1", "SUB a.> 1", pub("a.c"), pub("$reply.q"), pub("a.b")) == [
        """-ERR 'Permissions Violation for Subscription to ">" using queue "g"'""",
        """-ERR 'Permissions Violation for Publish to "a.c"'""",
        """-ERR 'Permissions Violation for Publish to "$reply.q"'""",
        "MSG a.b 1 0\r\n",
    ]
    assert world.events("access_denied")
    assert "255 bytes" in ann.do(pub("a" * 256))[0]
    world.alter(remove=[User("ann", ())])
    assert ann.do() == ["-ERR 'User Authentication Revoked'", CLOSED]


@pytest.mark.usefixtures("own_cluster")
def test_nothing_works_without_a_login(world):
    for line in "SUB a 1", "PUB a 9999", "CONNECT {}", 'CONNECT {"user":"admin","pass":"no"}':
        assert world.socket().do(line) == ["-ERR 'Authorization Violation'", CLOSED]
    assert world.socket().next() == "-ERR 'Authentication Timeout'"


def test_only_a_client_that_ignores_pings_is_stale(world, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.nats.connection.PING_INTERVAL_MS", 2_000)
    silent, alive = world.nats(), world.nats()
    for _ in range(5):
        assert alive.next() == "PING"
        alive.write(b"PONG\r\n")
    assert silent.do() == ["PING", "PING", "-ERR 'Stale Connection'", CLOSED]


@pytest.mark.usefixtures("own_cluster")
def test_ended_subscriptions_and_connections_are_freed(world):
    client = world.nats()
    client.do("SUB a 1", "UNSUB 1 1", "SUB r 2", "UNSUB 2 1", "SUB c 3", pub("a"), pub("b r"))
    (session,) = world.parts(1).messaging.sessions.values()
    assert list(session._on_end.__self__._pubsub._subscription_by_sid) == [b"3"]
    freed = weakref.ref(session._on_end.__self__)
    del session
    gc.disable()
    try:
        client.leave()
        world.run(2)
        assert freed() is None
    finally:
        gc.enable()


def test_a_message_between_clients_of_one_node_needs_no_task(world, monkeypatch):
    sender, reader, member = world.nats(), world.nats(), world.nats()
    reader.do("SUB a 1")
    member.do("SUB a g 2")
    monkeypatch.delattr(NatsConnection, "_handle_operation")
    monkeypatch.delattr(LiveRelay, "broadcast")
    sender.write(b"PUB a r 1\r\nx\r\nPUB a 1\r\ny\r\n")
    assert reader.take() == ["MSG a 1 r 1\r\nx", "MSG a 1 1\r\ny"]
    assert member.take() == ["MSG a 2 r 1\r\nx", "MSG a 2 1\r\ny"]


def test_a_group_with_several_patterns_on_one_node_gets_a_message_once(world):
    client = world.nats()
    client.do("SUB a.b g 1", "SUB a.* g 2")
    assert len(client.do(pub("a.b"))) == 1


@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_local_message_does_not_overtake_one_that_waits_for_another_node(world):
    sender, reader = world.nats(), world.nats()
    reader.do("SUB * 1")
    world.nats(node=2).do("SUB far 1")
    world.scheduler.pause(distant_loop := world.node(2).life.loop)
    for number, subject in enumerate((b"far", b"far", b"near")):
        sender.write(b"PUB %b 1\r\n%d\r\n" % (subject, number)).take(0.01)
    world.scheduler.resume(distant_loop)
    assert [each[-1] for each in reader.take()] == ["0", "1", "2"]


def test_a_node_yields_between_the_deliveries_of_many_small_publishers(world, monkeypatch):
    """All messages of one turn of the event loop are delivered at the same virtual time."""
    monkeypatch.setattr(live_relay, "STEPS_PER_YIELD", 10)
    monkeypatch.setattr(world.parts(1).messaging.core.relay, "_deliveries_until_yield", 10)
    reader, offers_by_time, offer = world.nats(), Counter(), LiveSubscriber.offer
    reader.do(*(f"SUB a {sid}" for sid in range(4)))
    sessions = world.parts(1).messaging.sessions.values()
    publisher = world.on(1, list(sessions)[-1].open_channel, PublishOnlyListener(print)).publisher

    def counted(*arguments):
        offers_by_time[world.scheduler.now] += 1
        return offer(*arguments)

    def publish_many():
        for _ in range(20):
            publisher.publish(Envelope("amq.topic", "a"), b"")
            publisher.send_now()

    monkeypatch.setattr(LiveSubscriber, "offer", counted)
    world.on(1, publish_many)
    assert len(reader.take()) == 80
    assert max(offers_by_time.values()) <= 10
