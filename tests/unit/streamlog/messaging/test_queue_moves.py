"""A queue whose leader moves resumes as soon as every node has reported the messages that it holds."""

import pytest

from streamlog.coordinators.internal_topic import partition_of
from streamlog.model.cluster_version import NEWEST_VERSION
from streamlog.model.internal_topics import QUEUES_TOPIC
from streamlog.model.messaging.names import stored_name
from streamlog.partitions.leader_calls import leader_unavailable_error
from tests.support.simulated.messaging_world import bodies, numbered

pytestmark = pytest.mark.usefixtures("shared_cluster")

PAUSE_S = 0.2


def move(world):
    """Hand the coordinator of "q" to another node."""
    cluster = world.parts(host := world.host_of("q")).cluster
    partitions = cluster.view.topic(QUEUES_TOPIC).partitions
    placed = partitions[partition_of(stored_name("/", "q"), len(partitions))]
    assert world.on(host, cluster.leadership.hand_over, placed.group_id)


def consumers(world, nodes=(1, 2, 3), prefetch=2):
    world.connect().queue()
    clients = [world.connect(node) for node in nodes]
    for each in clients:
        each.consume(prefetch=prefetch)
    return clients


def test_consumers_on_all_nodes_keep_their_messages_and_get_more_at_once(three):
    clients = consumers(three)
    clients[0].publish(*numbered(0, 12))
    held = [each.take() for each in clients]
    move(three)
    for client, messages in zip(clients, held, strict=True):
        client.settle(messages)
    three.run(PAUSE_S)
    more = [message for each in clients for message in each.take(0)]
    assert sorted(bodies(more)) == sorted(numbered(6, 12))
    assert not any(each.redelivered for each in more)


def test_a_queue_with_a_length_limit_confirms_at_once(three):
    three.connect().queue(max_length=5, overflow="reject-publish")
    (client := three.connect()).consume()
    client.publish(b"a")
    client.take()
    move(three)
    began = three.scheduler.now
    assert client.publish(b"b") == ["OK"]
    assert three.scheduler.now - began < PAUSE_S


def test_a_node_that_has_settled_all_its_messages_holds_nobody_up(three):
    three.connect().queue()
    getter, consumer = three.connect(1), three.connect(2)
    getter.publish(*numbered(0, 3))
    getter.get(auto_ack=True)
    consumer.consume(prefetch=1)
    held = consumer.take()
    move(three)
    consumer.settle(held)
    assert bodies(consumer.take(PAUSE_S)) == [b"2"]


@pytest.mark.usefixtures("own_cluster")
def test_the_messages_of_a_node_that_does_not_report_are_not_overtaken(three):
    three.connect().queue()
    host = three.host_of("q")
    doomed, survivor = three.connect(host), three.connect(host % 3 + 1)
    doomed.publish(*numbered(0, 3))
    doomed.get()
    three.run(0.2)
    three.kill(host)
    survivor.consume()
    assert bodies(survivor.take_at_least(3, within_s=15)) == numbered(0, 3)


@pytest.mark.usefixtures("own_cluster")
def test_a_first_delivery_to_a_node_waits_for_the_commit_that_lists_it(three):
    """The queue is busy, so it would otherwise deliver before any commit."""
    three.connect().queue()
    host = three.host_of("q")
    first, late = three.connect(host % 3 + 1), three.connect(host)
    first.publish(*numbered(0, 4))
    first.get(), first.get()
    three.run(0.2)
    assert late.get().body == b"2"
    three.kill(host)
    first.consume()
    again = first.take_at_least(1, within_s=15)[0]
    assert (again.body, again.redelivered) == (b"2", True)


def test_a_native_worker_keeps_a_lease_as_long_as_the_grace(three):
    (client,) = consumers(three, nodes=[1], prefetch=1)
    client.publish(b"a", b"b", b"c")
    held = client.take()
    three.ask("Receive", stored_name("/", "q"), lease_ms=3_000)
    move(three)
    client.settle(held)
    assert bodies(client.take(PAUSE_S)) == [b"c"]


@pytest.mark.usefixtures("own_cluster")
def test_an_older_cluster_lists_no_recipients_and_keeps_the_order(three, monkeypatch):
    monkeypatch.setattr("streamlog.queues.intake.VERSION_WITH_QUEUE_RECIPIENTS", NEWEST_VERSION + 1)
    (client,) = consumers(three, nodes=[1])
    client.publish(*numbered(0, 4))
    held = client.take()
    move(three)
    client.settle(held)
    assert client.take(2) == []
    assert bodies(client.take(2)) == numbered(2, 4)


@pytest.mark.parametrize("is_host", [True, False])
@pytest.mark.usefixtures("own_cluster")
def test_a_node_that_stops_gracefully_passes_on_its_last_acknowledgements(three, is_host):
    three.connect().queue()
    host = three.host_of("q")
    stopping = host if is_host else host % 3 + 1
    client, survivor = three.connect(stopping), three.connect(stopping % 3 + 1)
    client.publish(b"a", b"b")
    client.consume()
    held = client.take()
    client.settle(held[:1])
    three.cluster.stop(three.node(stopping))
    survivor.consume()
    assert bodies(survivor.take(1)) == [b"b"]


def test_messages_that_cannot_be_read_for_a_moment_are_not_overtaken(three, monkeypatch):
    """A read fails while the leader of the queue's topic moves, if the records have left the cache."""
    (client := three.connect()).queue()
    client.publish(*numbered(0, 4))
    topic_access = three.parts(three.host_of("q")).queues.topic_access

    read_records = topic_access.read_records

    async def fail_once(ranges):
        if sum(each.length for each in ranges) < 2:  # The host only looks at its first message.
            return await read_records(ranges)
        monkeypatch.undo()
        raise leader_unavailable_error("the leader has moved")

    monkeypatch.setattr(topic_access, "read_records", fail_once)
    client.consume(prefetch=2)
    client.settle(first_messages := client.take(0.5))
    assert topic_access.read_records != fail_once
    assert bodies(first_messages + client.take(2)) == numbered(0, 4)
