"""Clients of the surviving nodes notice the loss of a node only as a pause."""

from streamlog.model.errors import Reason, StreamlogError
from tests.support.simulated.messaging_world import bodies, numbered, reason_of


def beside_the_host(world, **arguments):
    """Declare "q", and return its host and a client of another node."""
    world.connect().queue(**arguments)
    host = world.host_of("q")
    return host, world.connect(host % 3 + 1)


def test_a_consumer_keeps_its_messages_and_their_order(three):
    host, client = beside_the_host(three)
    client.consume(prefetch=5)
    client.publish(*numbered(0, 10))
    held = client.take()
    three.kill(host)
    client.settle(held[:2])
    assert client.publish(*numbered(10, 12)) == ["OK", "OK"]
    more = client.take(15)
    assert bodies(more) == numbered(5, 7)
    client.settle(held[2:] + more)
    assert (bodies(client.take()), client.ended) == (numbered(7, 12), [])


def test_a_dead_nodes_messages_and_exclusive_queues_are_released(three):
    host, client = beside_the_host(three)
    doomed = three.connect(host)
    doomed.declare_queue("mine", exclusive=True)
    doomed.publish(b"m")
    doomed.get()
    assert reason_of(client.declare_queue, "mine", exclusive=True) == "QUEUE_LOCKED"
    three.kill(host)
    assert client.declare_queue("mine", exclusive=True) == ("mine", 0, 0)
    assert client.get().redelivered


def test_the_next_host_knows_how_full_the_queue_is(three):
    host, client = beside_the_host(three, max_length_bytes=2_502, overflow="reject-publish")
    client.publish(*[b"x"] * 2_500)
    three.kill(host)
    assert client.publish(b"a", b"b", b"c") == ["OK", "OK", "QUEUE_FULL"]


def test_messages_expire_at_the_next_host_without_any_client(three):
    three.connect().queue("dead")
    dead_letters = {"dead_letter_exchange": "", "dead_letter_routing_key": "dead"}
    host, client = beside_the_host(three, message_ttl=2_000, **dead_letters)
    client.publish(b"m")
    three.kill(host)
    client.consume("dead")
    assert bodies(client.take_at_least(1, within_s=15)) == [b"m"]


def test_a_node_without_a_majority_blocks_its_publishers(three):
    client = three.connect(1)
    three.kill(2), three.kill(3)
    three.run(4)
    assert "majority" in client.do(client.session.flow.why_blocked)


def test_even_a_slow_publisher_is_blocked_while_the_disk_is_full(world, client, monkeypatch):
    def refuse(*_, **__):
        raise StreamlogError(Reason.DISK_FULL, "the disk is full")

    client.queue()
    with monkeypatch.context() as patch:
        patch.setattr(world.parts(1).data.appender, "append", refuse)
        client.send(b"m")
        world.run(13)
        assert "disk" in client.do(client.session.flow.why_blocked)
    assert (client.publish(b"n"), client.drain()) == (["OK"], [b"m", b"n"])


def test_a_dead_letter_that_is_not_stored_yet_outlives_its_host(three):
    three.connect().queue("dead", max_length=1, overflow="reject-publish")
    dead_letters = {"dead_letter_exchange": "", "dead_letter_routing_key": "dead"}
    host, client = beside_the_host(three, message_ttl=0, **dead_letters)
    client.publish(b"in the way", key="dead")
    client.publish(b"m")
    three.run(2)
    three.kill(host)
    client.consume("dead")
    assert bodies(client.take_at_least(2, within_s=20)) == [b"in the way", b"m"]
    assert client.take(3) == []
