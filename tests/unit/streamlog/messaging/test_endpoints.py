"""Clients that declare nothing get queues, subscriptions, message groups, delays and link credit."""

import pytest

from streamlog.messaging.hosts import groups, memory_store
from streamlog.messaging.session import ImplicitDestinations, SubscriptionOptions
from streamlog.model.messaging.addresses import parse_address
from tests.support.simulated.closed_world import acl
from tests.support.simulated.messaging_world import bodies, numbered, reason_of

pytestmark = pytest.mark.usefixtures("shared_cluster")


def call(client, method, *arguments, **options):
    return client.do(getattr(ImplicitDestinations(client.session), method), *arguments, **options)


def listen(client, address="/topic/a.>", prefetch=0, **interest):
    consumer = call(
        client,
        "consume",
        client.channel,
        parse_address(address),
        "",
        SubscriptionOptions(**interest),
    )
    if prefetch is not None:
        client.do(consumer.start, prefetch)
    return consumer


def announce(client, *sent, key="a.b", **options):
    return client.publish(*sent, exchange="amq.topic", key=key, **options)


@pytest.mark.parametrize(
    ("text", "meaning"),
    [
        ("q", ("", "q", True)),
        ("/queue/a%2Fb", ("", "a/b", True)),
        ("/queue/streamlog.topic.t", ("", "streamlog.topic.t", False)),
        ("/queues/a%20b", ("", "a b", False)),
        ("topic://a.b", ("amq.topic", "a.b", False)),
        ("/exchange/x", ("x", "", False)),
        ("/exchanges/x%2Fy/k", ("x/y", "k", False)),
    ],
)
def test_addresses(text, meaning):
    assert parse_address(text) == meaning


@pytest.mark.parametrize("text", ["", "/queue/", "/qeue/q", "/queues/%ff", "q" * 256])
def test_invalid_addresses(text):
    assert reason_of(parse_address, text) == "INVALID_REQUEST"


def test_a_subscriber_needs_only_its_topic_and_stops_without_it(world, client):
    world.user("u", "READ mqtt_topic a/#")
    world.user("v", "READ mqtt_topic a/#")
    user = world.connect(user="u")
    assert reason_of(listen, user, "/topic/b") == "PERMISSION_DENIED"
    assert reason_of(listen, user, name="s", is_durable=True) == "PERMISSION_DENIED"
    world.alter(acl("u", "CREATE topic mq.default.amq.user.*"))
    name = listen(user, name="s", is_durable=True, is_shared=True).link.queue.name
    assert reason_of(world.connect(user="v").consume, name) == "PERMISSION_DENIED"
    announce(client, b"1")
    assert bodies(user.take()) == [b"1"]
    world.alter(remove=[acl("u", "READ mqtt_topic a/#")])
    announce(client, b"2")
    assert (user.take(), user.ended) == ([], ["PERMISSION_DENIED"])


def test_a_durable_subscription_keeps_selected_messages_until_it_is_changed(world, client):
    wish = {"name": "s", "is_durable": True, "not_from": "me"}
    listen(first := world.connect(), selector="n > 1", **wish)
    assert reason_of(listen, client, selector="n > 1", **wish) == "RESOURCE_RESERVED"
    assert reason_of(listen, client, **wish) == "DECLARATION_CONFLICT"
    first.close_and_wait()
    for number, sender in enumerate(["you", "you", "me", "you"]):
        announce(client, b"%d" % number, headers={"n": number}, client_id=sender)
    assert reason_of(listen, client, selector="n >", **wish) == "INVALID_REQUEST"
    listen(second := world.connect(), selector="n > 1", **wish)
    assert bodies(second.take()) == [b"3"]
    second.close_and_wait()
    listen(client, **wish)
    assert client.take() == []


def test_a_slow_subscriber_is_cancelled_instead_of_stopping_publishers(world, client, monkeypatch):
    monkeypatch.setattr(memory_store, "QUEUE_BYTES_MAX", 1_000)
    listen(slow := world.connect())
    listen(client)
    for body in numbered(0, 5):
        assert announce(client, body) == ["OK"]
        client.settle(client.take())
    assert (slow.ended, client.ended) == (["cancelled"], [])


def test_anybody_may_answer_to_a_temporary_queue_but_only_its_session_reads_it(world):
    world.user("u")
    owner, other = world.connect(user="u"), world.connect(user="u")
    name = call(owner, "create_temporary_queue")
    assert other.publish(b"m", key=name) == ["OK"]
    assert (reason_of(other.get, name), owner.drain(name)) == ("QUEUE_LOCKED", [b"m"])
    owner.close_and_wait()
    call(other, "prepare", parse_address(name))  # A late reply is dropped without an error.
    assert not other.send(b"late", key=name)


def test_a_delayed_message_needs_its_permission_when_it_is_due(world, client):
    world.user("u", "WRITE mqtt_topic a/b", "WRITE mqtt_topic a/c", "WRITE topic mq.default.q")
    listen(client)
    listen(client, "q")
    call(user := world.connect(user="u"), "prepare", parse_address("q"), is_delayed=True)
    announce(user, b"revoked", key="a.c", delay_ms=2_000)
    announce(user, b"topic", delay_ms=3_000)
    user.publish(b"queue", delay_ms=2_000)
    world.alter(remove=[acl("u", "WRITE mqtt_topic a/c")])
    assert (client.take(1), bodies(client.take(3))) == ([], [b"queue", b"topic"])
    world.alter(acl("u", "WRITE mqtt_topic a/c"))
    assert bodies(client.take(5)) == [b"revoked"]


def test_a_full_queue_holds_up_only_its_own_copy_of_a_delayed_message(client):
    client.queue(max_length=1, overflow="reject-publish")
    client.bind("amq.topic", "queue", "q", "a.b")
    client.publish(b"first")
    listen(client)
    call(client, "prepare", parse_address("q"), is_delayed=True)
    announce(client, b"both", delay_ms=100)
    announce(client, b"free", key="a.c", delay_ms=2_000)
    assert (bodies(client.take(4)), client.drain()) == ([b"both", b"free"], [b"first"])
    assert (client.take(10), client.drain()) == ([], [b"both"])


@pytest.mark.parametrize("name", ["/queue/a,/queue/b", "orders.>", "Consumer.A.VirtualTopic.B"])
def test_a_special_name_of_activemq_creates_no_queue(client, name):
    assert reason_of(listen, client, name) == "INVALID_REQUEST"


def test_an_allowance_is_kept_exactly_and_can_be_drained(client):
    consumer = listen(client, "q", None)
    client.publish(*numbered(0, 3))
    client.do(consumer.grant_credit, 2)
    first, second = client.take()
    client.settle([first], "requeued")
    client.settle([second], "unseen")
    client.do(lambda: consumer.grant_credit(9) or consumer.drain())
    assert [each.failures for each in client.received] == [1, 0, 0]
    client.publish(b"late")
    assert bodies(client.take()) == numbered(0, 3)


@pytest.mark.parametrize("parked_max", [2, 1_000])
def test_a_group_waits_for_its_consumer_and_moves_in_order(world, client, monkeypatch, parked_max):
    monkeypatch.setattr(groups, "PARKED_MAX", parked_max)
    listen(busy := world.connect(), "q", 1)
    listen(client, "q")
    client.publish(*numbered(0, 4), group_id="a")
    world.run(0.2)
    client.publish(b"other", group_id="b")
    passes = parked_max > 2
    assert (bodies(busy.take()), bodies(client.take())) == ([b"0"], [b"other"] * passes)
    assert client.count_queue("q").messages == 4 - passes
    busy.close()
    assert bodies(client.take()) == numbered(0, 4) + [b"other"] * (not passes)


@pytest.mark.usefixtures("own_cluster")
def test_a_group_keeps_its_consumer_through_a_failover(three):
    three.connect().queue()
    host = three.host_of("q")
    one, two = three.connect(host % 3 + 1), three.connect(host % 3 + 1)
    listen(one, "q")
    listen(two, "q")
    one.publish(b"a", group_id="a")
    one.publish(b"b", group_id="b")
    three.run(0.2)
    three.kill(host)
    one.publish(b"b", group_id="b")
    one.publish(b"a", group_id="a")
    assert (bodies(one.take(10)), bodies(two.take())) == ([b"a"] * 2, [b"b"] * 2)


@pytest.mark.usefixtures("own_cluster")
def test_a_delivery_that_died_with_its_host_counts_as_a_failure(three):
    three.connect().queue()
    doomed = three.connect(host := three.host_of("q"))
    listen(doomed, "q")
    for count in range(1, 4):
        doomed.send(b"m")
        three.wait(lambda count=count: len(doomed.received) == count)
    three.kill(host)
    listen(other := three.connect(host % 3 + 1), "q")
    assert [each.failures for each in other.take_at_least(3, within_s=10)] == [1] * 3
