"""Messages pass between exchanges, topics and native queues without a connector."""

from itertools import accumulate

import pytest

from streamlog.messaging.transport.link import QueueLink
from streamlog.model.messaging.names import DIRECT_REPLY_TO
from tests.support.simulated.messaging_world import bodies, numbered, reason_of
from tests.support.simulated.queue_world import values

pytestmark = pytest.mark.usefixtures("shared_cluster")


def subscribe(client, exchange, key="#"):
    client.queue()
    client.bind(exchange, "queue", "q", key)
    client.consume(auto_ack=True)


def test_a_binding_stores_messages_in_a_topic(world, client):
    world.create()
    client.bind("amq.topic", "queue", "streamlog.topic.t", "eu.*")
    assert client.publish(b"paid", exchange="amq.topic", key="eu.paid") == ["OK"]
    assert not client.send(b"other", exchange="amq.topic", key="us.paid")
    client.publish(b"direct", key="streamlog.topic.t")
    assert values(world.receive()) == [b"paid", b"direct"]


def test_a_topic_refuses_only_the_messages_that_it_cannot_take(world, client):
    client.bind("amq.fanout", "topic", "t", "")
    outcomes = client.publish(b"a", bytes(2 << 20), b"b", exchange="amq.fanout")
    assert outcomes == ["OK", "BATCH_TOO_LARGE", "OK"]
    world.call("DeleteTopic", world.admin, name="t")
    assert client.publish(b"c", exchange="amq.fanout") == ["UNKNOWN_TOPIC"]
    assert client.publish(b"d", key="streamlog.topic.__queues") == ["INTERNAL_TOPIC"]
    assert reason_of(client.bind, "amq.fanout", "topic", "misspelt", "") == "UNKNOWN_TOPIC"


def test_a_topic_feeds_an_exchange_until_it_is_unbound(world, client):
    subscribe(client, "amq.topic", "eu.*")
    world.send({"key": b"eu.old", "value": b"before"})
    client.bind("streamlog.topic.t", "exchange", "amq.topic", "")
    world.send({"key": b"eu.a", "value": b"a"}, {"key": b"us.b", "value": b"b"})
    assert [(each.envelope.routing_key, each.body) for each in client.take()] == [("eu.a", b"a")]
    client.unbind("streamlog.topic.t", "exchange", "amq.topic", "")
    world.send({"key": b"eu.c", "value": b"after"})
    assert client.take(10) == []
    world.create()
    assert len(world.receive()) == 4


def test_a_loop_through_a_topic_ends(world, client):
    client.bind("streamlog.topic.t", "exchange", "amq.fanout", "")
    client.bind("amq.fanout", "topic", "t", "")
    subscribe(client, "amq.fanout")
    world.send(b"once")
    assert bodies(client.take(1)) == [b"once"]


def test_a_consumer_works_on_a_native_queue(world, client):
    world.create()
    world.send(b"good", b"bad", b"left")
    assert client.declare_queue("streamlog.queue.q").messages == 3
    assert reason_of(client.send, b"m", key="streamlog.queue.q") == "RESOURCE_RESERVED"
    assert reason_of(client.purge_queue, "streamlog.queue.q") == "RESOURCE_RESERVED"
    client.consume("streamlog.queue.q")
    good, bad, _ = client.take()
    client.settle([good])
    client.settle([bad], "rejected")
    client.close_and_wait()
    assert (values(world.receive()), values(world.dead_letters())) == ([b"left"], [b"bad"])
    assert reason_of(world.connect().consume, "streamlog.queue.no") == "UNKNOWN_QUEUE"


def test_a_delayed_exchange_routes_a_message_when_it_is_due(client):
    client.declare_exchange("later", "x-delayed-message", arguments={"x-delayed-type": "direct"})
    assert client.publish(b"late", exchange="later", headers={"x-delay": 3_000}) == ["OK"]
    subscribe(client, "later", "q")
    client.publish(b"now", exchange="later")
    assert (bodies(client.take(2)), bodies(client.take(2))) == ([b"now"], [b"late"])


@pytest.mark.usefixtures("own_cluster")
def test_a_direct_reply_crosses_nodes(three):
    asking, answering = three.connect(1), three.connect(2)
    answering.queue()
    asking.consume(DIRECT_REPLY_TO, auto_ack=True)
    asking.publish(b"question", reply_to=DIRECT_REPLY_TO)
    address = answering.get().envelope.properties["reply_to"]
    answering.publish(b"answer", key=address)
    assert bodies(asking.take()) == [b"answer"]
    asking.close_and_wait()
    assert reason_of(answering.count_queue, address) == "UNKNOWN_QUEUE"


def test_a_queues_topic_is_trimmed_up_to_the_oldest_unsettled_message(world, client):
    client.queue()
    parts = world.parts(1)
    partition = parts.data.partitions.find_leader(
        parts.cluster.view.topic("mq.default.q").topic_id, 0
    )
    client.publish(*numbered(0, 10))
    client.consume()
    taken = client.take()
    for settled, start in ((taken[:4] + taken[5:], 4), (taken[4:5], 10)):
        client.settle(settled)
        world.run(11)
        assert partition.start == start
    client.delete_queue("q")
    world.wait(lambda: parts.cluster.view.topic("mq.default.q") is None)


@pytest.mark.usefixtures("own_cluster")
def test_a_queue_does_not_take_over_a_users_topic(world, client):
    world.topic("mq.default.q")
    assert reason_of(client.queue) == "DECLARATION_CONFLICT"


@pytest.mark.usefixtures("own_cluster")
def test_the_topic_and_the_native_queue_of_a_queue_are_protected(world, client):
    client.queue()
    calls: dict[str, dict[str, object]] = {
        "DeleteTopic": {"name": "mq.default.q"},
        "AlterTopic": {"name": "mq.default.q", "set": {"retention.ms": "1000"}},
        "AddPartitions": {"name": "mq.default.q", "partition_count": 2},
        "DeleteQueue": {"queue": "mq.default.q"},
        "AlterQueue": {"queue": "mq.default.q"},
    }
    for method, fields in calls.items():
        assert world.outcome(method, world.admin, **fields) == "RESOURCE_RESERVED", method
    world.topic("mq.default.mine")
    assert world.outcome("DeleteTopic", world.admin, name="mq.default.mine") == "OK"


def test_a_queue_that_has_lost_its_topic_works_again(world, client):
    client.queue()
    client.consume()
    world.on(1, world.parts(1).cluster.delete_topic, "mq.default.q")
    assert client.publish(b"m") == ["OK"]
    assert bodies(client.take(5)) == [b"m"]


def test_deleting_a_virtual_host_ends_its_sessions_and_queues(world):
    assert reason_of(world.connect, vhost="shop") == "UNKNOWN_VIRTUAL_HOST"
    world.on(1, world.definitions("shop").create_vhost)
    client = world.connect(vhost="shop")
    client.queue()
    assert not world.connect().send(b"elsewhere")
    world.on(1, world.definitions("shop").delete_vhost)
    assert client.ended[-1] == "UNKNOWN_VIRTUAL_HOST"
    world.wait(lambda: world.parts(1).cluster.view.topic("mq.shop.q") is None)


@pytest.mark.usefixtures("own_cluster")
def test_small_trims_take_turns_and_a_large_one_does_not_wait(monkeypatch, request):
    monkeypatch.setattr("streamlog.messaging.hosts.log_store.SMALL_TRIMS_MAX", 1)
    world, client = map(request.getfixturevalue, ("world", "client"))
    parts, partitions = world.parts(1), []
    for name, size in (("a", 1), ("b", 1), ("large", 2 << 20)):
        client.queue(name)
        client.publish(bytes(size), key=name)
        client.drain(name)
        topic = parts.cluster.view.topic(f"mq.default.{name}")
        partitions.append(parts.data.partitions.find_leader(topic.topic_id, 0))
    for starts in ([1, 0, 1], [1, 1, 1]):
        world.run(6)
        assert [each.start for each in partitions] == starts


@pytest.mark.usefixtures("own_cluster")
def test_a_wide_fanout_copies_a_large_message_a_few_times_at_once(monkeypatch, request):
    monkeypatch.setattr("streamlog.messaging.transport.destinations.SENDING_BYTES_MAX", 250_000)
    client, store, changes = request.getfixturevalue("client"), QueueLink._store_batch, []

    async def counted(link, records):
        changes.append(1)
        refusals = await store(link, records)
        changes.append(-1)
        return refusals

    monkeypatch.setattr(QueueLink, "_store_batch", counted)
    for name in "abcdef":
        client.queue(name, transient=True)
        client.bind("amq.fanout", "queue", name, "")
    assert client.publish(bytes(100_000), exchange="amq.fanout") == ["OK"]
    assert (changes.count(1), max(accumulate(changes))) == (6, 2)
