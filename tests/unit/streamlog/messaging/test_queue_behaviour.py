"""Stored and transient queues treat their messages and consumers alike."""

from functools import partial

import pytest

from tests.support.simulated.messaging_world import bodies, numbered, reason_of

pytestmark = pytest.mark.usefixtures("shared_cluster")


@pytest.fixture(params=["stored", "transient"])
def declare(request, client):
    """Declare "q". With `dead=True`, its dead letters go to the queue "dead"."""

    def declare(*, dead=False, **arguments):
        if dead:
            client.queue("dead")
            arguments |= {"dead_letter_exchange": "", "dead_letter_routing_key": "dead"}
        return client.queue(transient=request.param == "transient", **arguments)

    return declare


def test_prefetch_limits_the_unsettled_messages(client, declare):
    declare()
    assert client.publish(*numbered(0, 6)) == ["OK"] * 6
    consumer = client.consume(prefetch=2)
    first = client.take()
    assert bodies(first) == numbered(0, 2)
    assert client.count_queue("q") == ("q", 4, 1)
    client.settle(first[:1])
    assert bodies(client.take()) == [b"2"]
    client.do(consumer.start, 4)
    assert bodies(client.take()) == numbered(3, 5)


def test_a_channels_prefetch_is_shared_by_its_consumers(client, declare):
    declare()
    client.do(client.channel.set_prefetch, prefetch=3)
    client.consume(), client.consume()
    client.publish(*numbered(0, 9))
    for _ in range(3):
        taken = client.take()
        assert len(taken) == 3
        client.settle(taken)


def test_a_closed_connections_messages_return_to_their_place(world, client, declare):
    declare()
    client.publish(*numbered(0, 4))
    other = world.connect()
    other.settle([[other.get() for _ in range(3)][1]])
    other.close_and_wait()
    client.consume()
    seen = [(each.body, each.redelivered) for each in client.take()]
    assert seen == [(b"0", True), (b"2", True), (b"3", False)]


def test_consumers_take_turns_after_those_of_higher_priority(client, declare):
    declare()
    client.consume(tag="a"), client.consume(tag="b")
    client.consume(tag="c", prefetch=1, arguments={"x-priority": 1})
    client.publish(*numbered(0, 4))
    client.publish(b"4")
    assert "".join(each.tag for each in sorted(client.take(), key=lambda m: m.body)) == "cabab"


def test_only_the_first_of_single_active_consumers_gets_messages(client, declare):
    declare(single_active_consumer=True)
    first, _ = client.consume(tag="a", prefetch=2), client.consume(tag="b")
    client.publish(*numbered(0, 3))
    assert [each.tag for each in client.take()] == ["a", "a"]
    client.do(client.channel.cancel, first)
    assert [each.tag for each in client.take()] == ["b"]


def test_an_exclusive_consumer_is_alone(client, declare):
    declare()
    client.consume(exclusive=True)
    assert reason_of(client.consume) == "RESOURCE_RESERVED"


def test_higher_priorities_come_first(client, declare):
    declare(max_priority=5)
    for priority in (0, 5, 2, 200):
        client.publish(b"%d" % priority, priority=priority)
    assert client.drain() == [b"5", b"200", b"2", b"0"]


def test_expired_messages_become_dead_letters(world, client, declare):
    declare(dead=True, message_ttl=2_000)
    client.publish(b"own", expiration="500")
    client.publish(b"queue's")
    world.run(1)
    letter = client.get("dead").envelope
    (death,) = letter.headers["x-death"]
    assert (death["reason"], death["original-expiration"]) == ("expired", "500")
    assert (letter.properties, client.count_queue("q").messages) == ({}, 1)
    world.run(1.5)
    assert client.drain("dead") == [b"queue's"]


def test_a_ttl_of_zero_reaches_only_a_waiting_consumer(client, declare):
    declare(message_ttl=0)
    client.publish(b"early")
    client.consume()
    client.publish(b"awaited")
    assert bodies(client.take()) == [b"awaited"]


@pytest.mark.parametrize("limit", ["max_length", "max_length_bytes"])
@pytest.mark.parametrize(
    ("overflow", "refused", "kept", "dead"),
    [
        ("drop-head", 0, b"34", b"012"),
        ("reject-publish", 3, b"01", b""),
        ("reject-publish-dlx", 3, b"01", b"234"),
    ],
)
def test_length_limits(world, client, declare, limit, overflow, refused, kept, dead):
    declare(dead=True, overflow=overflow, **{limit: 2})
    outcomes = client.publish(*numbered(0, 4)) + client.publish(b"4")
    assert outcomes == ["OK"] * (5 - refused) + ["QUEUE_FULL"] * refused
    world.run(0.2)
    assert (b"".join(client.drain()), b"".join(client.drain("dead"))) == (kept, dead)
    assert client.publish(b"a", b"b") == ["OK", "OK"]


def test_a_message_that_returns_too_often_dies(client, declare):
    declare(dead=True, delivery_limit=2)
    client.publish(b"poison")
    for _ in range(3):
        client.settle([client.get()], "requeued")
    assert (client.get(), client.take()) == (None, [])
    assert client.get("dead").envelope.headers["x-first-death-reason"] == "delivery_limit"


def test_a_cycle_of_dead_letters_needs_a_rejection(world, client, declare):
    declare(dead_letter_exchange="", message_ttl=1_000)
    client.publish(b"m")
    for _ in range(2):
        client.settle([client.get()], "rejected")
        world.run(0.1)
    again = client.get()
    assert again.envelope.headers["x-death"][0]["count"] == 2
    client.settle([again], "requeued")
    world.run(2)
    assert client.get() is None


def test_a_dead_letter_waits_for_room(world, client, declare):
    client.queue("full", max_length=1, overflow="reject-publish")
    declare(dead_letter_exchange="", dead_letter_routing_key="full", message_ttl=0)
    client.publish(b"0", b"1")
    for body in (b"0", b"1"):
        world.run(2.5)
        assert client.drain("full") == [body]


def test_purging_spares_the_unsettled_messages(client, declare):
    declare()
    client.publish(*numbered(0, 3_000))
    held = client.get()
    assert client.purge_queue("q") == 2_999
    client.settle([held], "requeued")
    assert client.drain() == [b"0"]


def test_a_deleted_queue_cancels_its_consumers_and_starts_empty(client, declare):
    declare()
    client.publish(b"0", b"1")
    client.consume(prefetch=1)
    delete = partial(client.delete_queue, "q")
    assert reason_of(delete, if_unused=True) == "DECLARATION_CONFLICT"
    assert reason_of(delete, if_empty=True) == "DECLARATION_CONFLICT"
    assert (delete(), delete(), client.ended) == (1, 0, ["cancelled"])
    assert declare() == ("q", 0, 0)
    client.settle(client.take(), "requeued")
    assert client.get() is None


def test_an_unused_queue_expires(world, client, declare):
    declare(expires=1_000)
    for _ in range(2):
        world.run(0.8)
        assert client.get() is None
    world.run(1.2)
    assert reason_of(client.count_queue, "q") == "UNKNOWN_QUEUE"


@pytest.mark.parametrize("durable", [False, True])
def test_an_auto_delete_queue_ends_with_its_last_consumer(client, durable):
    client.declare_queue("q", durable=durable, auto_delete=True)
    for consumer, outcome in ((client.consume(), "OK"), (client.consume(), "UNKNOWN_QUEUE")):
        client.do(client.channel.cancel, consumer)
        assert reason_of(client.count_queue, "q") == outcome


def test_a_connection_that_does_not_read_gets_no_more(client, declare):
    declare()
    client.consume(auto_ack=True)
    client.do(client.session.flow.set_writable, is_writable=False)
    client.publish(*numbered(0, 3_000))
    assert client.take() == []
    client.do(client.session.flow.set_writable, is_writable=True)
    assert bodies(client.take(1)) == numbered(0, 3_000)


def test_a_consumer_that_never_settles_loses_its_channel(world, client):
    client.queue(consumer_timeout=1_000)
    client.publish(b"m")
    client.consume()
    world.run(7)
    assert client.ended == ["INVALID_REQUEST"]
    assert world.connect().get().redelivered


def test_the_deaths_that_a_client_lists_do_not_stop_a_dead_letter(world, client, declare):
    declare(dead=True, message_ttl=0)
    client.publish(b"again", headers={"x-death": [{"queue": "dead", "reason": "expired"}]})
    world.run(0.2)
    assert client.drain("dead") == [b"again"]


def test_a_transient_queue_has_a_limit_and_returns_its_memory(world, client, monkeypatch):
    monkeypatch.setattr("streamlog.messaging.hosts.memory_store.QUEUE_BYTES_MAX", 15_000)
    client.declare_queue("q", exclusive=True)
    assert client.publish(bytes(10_000)) + client.publish(bytes(10_000)) == ["OK", "QUEUE_FULL"]
    client.close()
    world.run(1)
    assert world.parts(1).messaging.core.hosts.memory.used == 0


def test_a_busy_stored_queue_delivers_without_waiting_for_commits(world, client):
    client.queue()
    client.consume(auto_ack=True)
    world.run(1)
    (native,) = world.parts(1).queues.coordinators.running_queues()
    for _ in range(60):
        client.publish(*numbered(0, 50))
    assert len(client.take()) == 3_000
    assert native.workers.commits.committed_revision < 15


def test_a_returned_message_expires_although_a_consumer_waits(client, declare):
    declare(dead=True, message_ttl=300)
    client.consume()
    client.publish(b"m")
    client.settle(client.take(0.5), "requeued")
    assert (client.take(), client.drain("dead")) == ([], [b"m"])


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_requeued_messages_stay_in_few_rows(world, client, kind):
    client.queue(queue_type=kind)
    client.publish(*numbered(0, 2_000))
    client.consume()
    assert len(client.take(1)) == 2_000
    client.close_and_wait()
    (coordinator,) = world.parts(1).queues.coordinators.coordinators()
    assert len(coordinator.state["mq.default.q"].messages) < 30


def test_a_burst_waits_for_the_dead_letters_of_its_overflow(world, client):
    client.queue("slow", max_length=1, overflow="reject-publish")
    client.queue(max_length=10, dead_letter_exchange="", dead_letter_routing_key="slow")
    client.publish(*numbered(0, 1_500))
    world.run(0.2)
    began = world.scheduler.now
    assert client.publish(b"more") == ["OK"]
    assert world.scheduler.now - began > 0.5


@pytest.mark.parametrize(("kind", "next_tag"), [("quorum", "high"), ("classic", "low")])
def test_a_higher_priority_takes_over_as_the_single_active_consumer(client, kind, next_tag):
    client.queue(queue_type=kind, single_active_consumer=True)
    client.consume(tag="low", prefetch=2)
    client.publish(*numbered(0, 3))
    first, second = client.take()
    client.consume(tag="high", arguments={"x-priority": 1})
    client.settle([first])
    early = client.take()
    client.settle([second])
    assert ([each.tag for each in early + client.take()], bool(early)) == (
        [next_tag],
        kind == "classic",
    )
