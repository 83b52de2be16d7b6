"""In a cluster with many stored queues, a queue gets its topic with its first message."""

import gc
import weakref

import pytest

from streamlog.messaging.connection.transaction import CommitBundle
from streamlog.model.messaging.envelope import Envelope
from tests.support.simulated.messaging_world import MessagingWorld, bodies, numbered, reason_of
from tests.support.simulated.sharing import new_world

pytestmark = pytest.mark.usefixtures("shared_cluster")

TOPIC = "mq.default.q"


@pytest.fixture(scope="module")
def node_settings():
    return {"messaging_prepared_queues": 0}


@pytest.fixture
def two_prepared():
    with new_world(MessagingWorld, messaging_prepared_queues=2) as world:
        yield world


def stored(world):
    """Return the names of the topics and of the native queues of stored queues."""
    parts = world.parts(world.cluster.running()[0].node_id)
    topics = [each.name for each in parts.messaging.core.view.topics()]
    queues = [name for each in parts.queues.coordinators.coordinators() for name in each.state]
    return sorted(each for each in topics + queues if each.startswith("mq."))


def host_node(world):
    (node,) = (
        each.node_id
        for each in world.cluster.running()
        if TOPIC in world.parts(each.node_id).messaging.core.hosts.running
    )
    return node


def test_only_the_first_queues_get_their_topics_when_they_are_declared(two_prepared):
    client = two_prepared.connect()
    for name in "abc":
        client.queue(name)
    assert stored(two_prepared) == ["mq.default.a"] * 2 + ["mq.default.b"] * 2


def test_everything_but_a_message_leaves_the_queue_without_a_topic(world, client):
    client.queue()
    client.bind("amq.direct", "queue", "q", "k")
    client.consume()
    assert (client.get(), client.purge_queue("q"), client.count_queue("q")[1:]) == (None, 0, (0, 1))
    assert stored(world) == []
    assert client.publish(b"m", exchange="amq.direct", key="k") == ["OK"]
    assert (bodies(client.take()), stored(world)) == ([b"m"], [TOPIC, TOPIC])


@pytest.mark.usefixtures("own_cluster")
def test_consumers_keep_their_turns_and_first_messages_their_order(three):
    clients = [three.connect(node) for node in (1, 2, 3)]
    clients[0].queue()
    for each in clients:
        each.consume()
    for index, each in enumerate(clients):
        each.send(*numbered(100 * index, 100 * index + 3))
    three.wait(lambda: sum(len(client.received) for client in clients) >= 9, 5)
    taken = [bodies(each.take()) for each in clients]
    assert [len(each) for each in taken] == [3, 3, 3]
    assert len({body for each in taken for body in each}) == 9


@pytest.mark.usefixtures("own_cluster")
def test_a_consumer_from_before_the_first_message_keeps_it_through_a_failover(three):
    three.connect().queue()
    host = host_node(three)
    first, second = (three.connect(each) for each in sorted({1, 2, 3} - {host}))
    first.consume()
    first.publish(b"held")
    assert bodies(first.take()) == [b"held"]
    listed = (
        three.parts(host)
        .queues.coordinators.running_queues()[0]
        ._dispatcher.head.recipients.members
    )
    assert listed[:] == [first.session.core.mirror.caller.member]
    three.kill(host)
    second.consume()
    assert (second.take(10), first.take()) == ([], [])


@pytest.mark.usefixtures("own_cluster")
def test_the_first_message_is_stored_while_a_node_is_down(three):
    three.connect().queue()
    client = three.connect((host := host_node(three)) % 3 + 1)
    client.consume()
    three.kill(host)
    assert client.publish(b"m") == ["OK"]
    assert bodies(client.take_at_least(1, within_s=5)) == [b"m"]


@pytest.mark.usefixtures("own_cluster")
def test_a_waiting_consumer_follows_a_leader_that_moves(three):
    three.connect().queue()
    (client := three.connect(host := host_node(three))).consume()
    group = three.parts(host).queues.coordinators.coordinators()[0].group
    three.on(host, group.transfer_leadership, other := host % 3 + 1)
    three.run(0.2)
    publisher = three.connect(other)
    assert publisher.count_queue("q").consumers == 1
    publisher.publish(b"m")
    assert bodies(client.take()) == [b"m"]


@pytest.mark.usefixtures("own_cluster")
def test_a_deposed_host_does_not_call_the_queue_empty(three):
    three.connect().queue()
    host = host_node(three)
    store = three.parts(host).messaging.core.hosts.running[TOPIC].backlog.store
    three.cluster.pause(three.node(host))
    three.run(5)
    assert three.connect(host % 3 + 1).publish(b"m") == ["OK"]
    three.cluster.resume(three.node(host))
    assert reason_of(three.on, host, store.catch_up) != "OK"
    assert reason_of(three.on, host, store.claim_inherited, [b"receipt"]) != "OK"


@pytest.mark.usefixtures("own_cluster")
def test_a_deletion_if_unused_waits_for_the_consumers_of_a_former_host(three):
    three.connect().queue("earlier")
    three.run(11)
    three.connect().queue()
    host = host_node(three)
    assert not three.parts(host).messaging.core.hosts.running[TOPIC].backlog.store.is_inherited
    three.kill(host)
    three.run(8)
    hosts = three.parts(host_node(three)).messaging.core.hosts
    assert hosts.running[TOPIC].backlog.store.is_inherited


@pytest.mark.parametrize("condition", [{}, {"if_empty": True}, {"if_unused": True}], ids=str)
def test_an_unused_queue_can_be_deleted_and_declared_again(world, client, condition):
    client.queue()
    began_s = world.scheduler.now
    assert client.delete_queue("q", **condition) == 0
    assert world.scheduler.now < began_s + 1
    client.queue()
    assert (client.publish(b"m"), client.drain()) == (["OK"], [b"m"])


def test_an_unused_queue_expires(world, client):
    client.queue(expires=1_000)
    world.run(3)
    assert reason_of(client.count_queue, "q") == "UNKNOWN_QUEUE"


def test_the_first_messages_can_come_in_a_transaction(world, client):
    bundle = CommitBundle(client.session)
    for name in "qr":
        client.queue(name)
        client.do(bundle.add_message, client.channel.publisher, Envelope("", name), name.encode())
    client.do(bundle.commit)
    assert (client.drain("q"), client.drain("r")) == ([b"q"], [b"r"])


def test_a_dead_letter_can_be_the_first_message(world, client):
    client.queue("dead")
    client.queue(dead_letter_exchange="", dead_letter_routing_key="dead", message_ttl=0)
    client.publish(b"m")
    world.run(3)
    assert client.drain("dead") == [b"m"]


def test_the_first_message_is_refused_if_no_topic_can_be_created(world, client, monkeypatch):
    client.queue()
    with monkeypatch.context() as patch:
        patch.setattr("streamlog.cluster.metadata.topics.TOPICS_MAX", 0)
        assert client.publish(b"refused") == ["INVALID_REQUEST"]
    assert (client.publish(b"m"), client.drain()) == (["OK"], [b"m"])


def test_nobody_can_take_the_name_of_the_topic_meanwhile(world, client):
    client.queue()
    assert world.outcome("CreateTopic", world.admin, name=TOPIC) == "RESOURCE_RESERVED"
    assert world.outcome("CreateQueue", world.admin, queue=TOPIC) == "RESOURCE_RESERVED"
    assert (client.publish(b"m"), client.drain()) == (["OK"], [b"m"])


def test_the_first_message_waits_while_too_few_nodes_seem_alive(world, client, monkeypatch):
    client.queue()
    client.consume()
    with monkeypatch.context() as patch:
        patch.setattr("streamlog.cluster.executor.CommandExecutor._dead_nodes", lambda _: (1,))
        client.send(b"m")
        assert client.take(3) == []
    assert (bodies(client.take(2)), client.outcomes, client.ended) == ([b"m"], {1: "OK"}, [])


@pytest.mark.parametrize("is_deleted", [False, True])
@pytest.mark.usefixtures("own_cluster")
def test_the_empty_store_is_freed_when_it_is_no_longer_needed(world, client, is_deleted):
    client.queue()
    store = weakref.ref(world.parts(1).messaging.core.hosts.running[TOPIC].backlog.store)
    gc.disable()
    try:
        if is_deleted:
            client.delete_queue("q")
        else:
            client.publish(b"m")
        world.run(2)
        assert store() is None
    finally:
        gc.enable()
