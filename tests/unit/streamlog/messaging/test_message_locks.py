"""A locked message is settled by at most one client, which hears whether that was committed."""

import pytest

from streamlog.messaging.session import LockedSession
from streamlog.model.messaging.deaths import rejection_headers
from streamlog.model.messaging.envelope import Envelope
from tests.support.simulated.closed_world import acl
from tests.support.simulated.locking_client import DEAD, LockingClient
from tests.support.simulated.messaging_world import bodies, numbered, reason_of

pytestmark = pytest.mark.usefixtures("shared_cluster")

READ = "READ topic mq.default.q"
WHY = {"DeadLetterReason": "bad", "attempt": 3, "CC": ["q"]}


def test_only_consumers_that_ask_get_positions(world, client):
    locking = LockingClient(world).entity()
    before_ms = locking.session.core.clock.wall_ms()
    client.publish(*numbered(0, 4))
    world.run(5)
    positions = [each.position for each in locking.receive(3)]
    assert positions == [(e.sequence_number, e.enqueued_at_ms) for e in locking.peek(count=3)]
    assert 0 < positions[0][0] < positions[1][0] < positions[2][0]
    assert 0 <= positions[0].enqueued_at_ms - before_ms < 1_000
    plain = client.consume()
    assert (bodies(client.take()), plain.positions) == ([b"3"], ())


def test_a_lock_lasts_while_it_is_renewed_and_its_expiry_is_a_failed_delivery(world):
    client = LockingClient(world).entity(lock_duration=2_000, delivery_limit=1, consumer_timeout=1)
    client.publish(b"m")
    (first,) = client.receive()
    for seconds in range(1, 4):
        world.run(1)
        assert client.renew(first)[0] >= first.until_ms + 1_000 * seconds
    assert client.receive() == []
    world.run(2)
    (second,) = client.receive()
    assert (first.failures, second.failures, second.position) == (0, 1, first.position)
    assert (client.renew(first), client.finish(first)) == (None, False)
    world.run(3)
    assert client.get(DEAD).envelope.headers["x-last-death-reason"] == "delivery_limit"


@pytest.mark.exhaustive
@pytest.mark.parametrize("has_session", [False, True])
@pytest.mark.usefixtures("own_cluster")
def test_a_renewed_lock_outlasts_the_default_consumer_timeout(world, has_session):
    client = LockingClient(world).entity(lock_duration=300_000, requires_session=has_session)
    client.publish(b"m", group_id="s")
    held = None
    if has_session:
        arguments = client.channel, "q", "", "s", 5, client.on_failed
        held = client.do(LockedSession.accept, *arguments, has_positions=True)
        client.do(held.consumer.grant_credit, 1)
    (message,) = client.take() if held else client.receive()
    for _ in range(7):
        world.run(280)
        assert client.renew(message)
        if held:
            client.do(held.renew)
    assert (client.finish(message), client.ended) == (True, [])


def test_a_lock_ends_with_its_settlement_its_channel_or_its_queue(world):
    client, other = LockingClient(world).entity(lock_duration=2_000), LockingClient(world)
    client.publish(b"a", b"b")
    a, b = client.receive(2)
    assert [client.finish(a), client.finish(a)] == [True, False]
    client.do(client.channel.close)
    assert not client.finish(b)
    (b,) = other.receive(2)
    client.delete_queue("q")
    assert not other.finish(b)


@pytest.mark.usefixtures("own_cluster")
def test_a_confirmed_settlement_survives_a_power_cut_and_other_locks_a_failover(three):
    LockingClient(three).entity().publish(*numbered(0, 4))
    client = LockingClient(three, (host := three.host_of("q")) % 3 + 1)
    done, renewed, abandoned, rejected = client.receive(4)
    assert client.finish(done)
    three.kill(host)
    results = client.begin(abandoned, "requeued"), client.begin(rejected, "rejected", WHY)
    assert client.renew(renewed)
    three.run(10)
    assert [each.result() for each in results] == [True, True]
    assert [each[:2] for each in client.receive(4)] == [(b"2", 1)]
    assert client.finish(renewed)
    assert rejection_headers(client.get(DEAD).envelope) == WHY


@pytest.mark.usefixtures("own_cluster")
def test_a_client_hears_that_the_host_has_taken_its_messages_back(three):
    LockingClient(three).entity().publish(b"a", b"b", b"c")
    host = three.host_of("q")
    late, other = LockingClient(three, host % 3 + 1), LockingClient(three, host)
    a, b, c = late.receive(3)
    three.cluster.pause(three.node(host % 3 + 1))
    three.run(15)
    again = other.receive(3)
    assert other.finish(again[0])
    three.cluster.resume(three.node(host % 3 + 1))
    assert (late.finish(a), late.finish(b), late.renew(c)) == (False, False, None)
    assert (other.finish(again[1]), other.finish(again[2]), late.ended) == (True, True, [])


@pytest.mark.usefixtures("own_cluster")
def test_a_dead_letter_is_confirmed_only_when_stored_even_by_the_next_host(three):
    admin = LockingClient(three).entity()
    admin.delete_queue(DEAD)
    admin.queue(DEAD, max_length=1, overflow="reject-publish")
    admin.publish(b"in the way", key=DEAD), admin.publish(b"a", b"b")
    client = LockingClient(three, (host := three.host_of("q")) % 3 + 1)
    a, b = client.receive(2)
    result = client.begin(a, "rejected", WHY)
    assert client.finish(b)
    three.run(1)
    three.kill(host)
    three.run(10)
    assert not result.done()
    client.get(DEAD)
    three.wait(result.done)
    letter = client.get(DEAD)
    assert (result.result(), letter.body, rejection_headers(letter.envelope)) == (True, b"a", WHY)
    assert client.peek() == []


def test_a_message_outlasts_refused_settlements_and_a_missing_dead_letter_queue(world):
    client = LockingClient(world).entity(delivery_limit=0)
    client.publish(b"m")
    (message,) = client.receive()
    assert reason_of(client.finish, message, "rejected", {"a": "x" * 70_000}) == "INVALID_REQUEST"
    assert reason_of(client.finish, message, "requeued", WHY) == "INVALID_REQUEST"
    client.delete_queue(DEAD)
    assert reason_of(client.finish, message, "rejected") == "INVALID_REQUEST"
    client.begin(message, "requeued")
    world.run(3)
    client.queue(DEAD)
    world.run(2)
    assert client.drain(DEAD) == [b"m"]


def test_dead_lettering_needs_the_receivers_permission_and_no_other(world):
    world.user("owner", "ALL topic mq.default.*"), world.user("alice", READ)
    LockingClient(world, user="owner").entity().publish(b"a", b"b")
    world.alter(remove=[acl("owner", "ALL topic mq.default.*")])
    alice = LockingClient(world, user="alice")
    a, b = alice.receive(2)
    assert alice.finish(a, "rejected", WHY)
    world.alter(remove=[acl("alice", READ)])
    assert reason_of(alice.finish, b) == reason_of(alice.renew, b) == "PERMISSION_DENIED"
    assert world.connect().drain(DEAD) == [b"a"]


@pytest.mark.parametrize("is_kept", [False, True])
def test_expired_messages_are_dropped_unless_the_entity_keeps_them(world, is_kept):
    client = LockingClient(world).entity(dead_letter_expired=is_kept)
    client.publish(b"m", expiration="100")
    world.run(1)
    assert (client.drain(), client.drain(DEAD)) == ([], [b"m"] * is_kept)


def test_a_full_queue_does_not_divide_a_batch(client):
    client.queue(max_length=4_503, overflow="reject-publish")
    publisher = client.channel.publisher

    async def send():
        for sizes in ([4_500], [2, 2]):
            for size in sizes:
                await publisher.publish_atomically([(Envelope("", "q"), b"m")] * size)
            await publisher.wait_until_stored()

    client.do(send)
    assert client.outcomes == {1: "OK", 2: "OK", 3: "QUEUE_FULL"}
    assert client.count_queue("q")[1] == 4_502
