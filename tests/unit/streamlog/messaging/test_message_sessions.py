"""A message session has one holder at a time, who gets its messages in order and keeps its state."""

import pytest

from streamlog.messaging.hosts import storage
from streamlog.messaging.session import list_sessions
from streamlog.model.messaging.deaths import rejection_headers
from streamlog.queues.core.open_messages import READ_AHEAD_MESSAGES
from streamlog.queues.core.sessions import STATE_BYTES_MAX, STATES_BYTES_MAX
from tests.support.simulated.messaging_world import bodies, numbered, reason_of

pytestmark = pytest.mark.usefixtures("shared_cluster")

LOST, LOCKED = "SESSION_TAKEN_OVER", "RESOURCE_RESERVED"
DEAD_LETTERS = {"dead_letter_exchange": "", "dead_letter_routing_key": "dead"}


def counted(messages):
    return [(each.body, each.failures) for each in messages]


def test_a_session_has_one_holder_even_while_it_is_empty(world, client):
    client.queue(requires_session=True)
    held, other = client.accept("a"), world.connect()
    assert reason_of(other.accept, "a") == LOCKED
    client.publish(b"a1", group_id="a")
    assert reason_of(other.accept, timeout_s=1) == "REQUEST_TIMED_OUT"
    client.publish(b"b1", group_id="b")
    assert other.accept().id == "b"
    assert (bodies(client.take()), bodies(other.take())) == ([b"a1"], [b"b1"])
    assert client.do(list_sessions, client.session, "q", 0) == ["a", "b"]
    client.do(held.close)
    client.accept()
    assert counted(client.take()) == [(b"a1", 0)]


def test_an_abandoned_message_comes_first_until_it_is_dead(client):
    client.queue("dead")
    client.queue(requires_session=True, delivery_limit=1, **DEAD_LETTERS)
    client.publish(b"1", b"2", group_id="a")
    client.accept(prefetch=1)
    for expected in ((b"1", 0), (b"1", 1), (b"2", 0)):
        got = client.take()
        assert counted(got) == [expected]
        client.settle(got, "requeued")
    assert client.drain("dead") == [b"1"]


def test_messages_under_way_do_not_overtake_an_abandoned_one(client, monkeypatch):
    client.queue(requires_session=True)
    client.publish(b"1", group_id="a")
    consumer, under_way = client.accept().consumer, list[object]()
    first = client.take()
    with monkeypatch.context() as patch:
        patch.setattr(consumer, "on_delivery", under_way.append)
        client.publish(b"2", group_id="a")
        client.take()
    client.settle(first, "requeued")
    client.do(consumer.on_delivery, *under_way)
    assert counted(client.take()) == [(b"1", 1), (b"2", 0)]


def test_the_next_holder_gets_the_messages_that_were_under_way(client, monkeypatch):
    client.queue(requires_session=True)
    monkeypatch.setattr((held := client.accept("a")).consumer, "on_delivery", lambda _: None)
    client.publish(b"1", group_id="a")
    client.take()
    client.do(held.close)
    client.accept("a")
    assert counted(client.take()) == [(b"1", 0)]


def test_a_lock_ends_unless_it_is_renewed(world, client):
    client.queue(requires_session=True, lock_duration=2_000)
    client.publish(b"1", b"2", group_id="a")
    held, other = client.accept(prefetch=1), world.connect()
    for _ in range(2):
        world.run(1.5)
        client.do(held.renew)
    assert (reason_of(other.accept, "a"), client.ended) == (LOCKED, [])
    other.accept()
    assert (counted(other.take(1.5)), other.ended) == ([(b"1", 1), (b"2", 0)], [])
    assert client.ended == [LOST]
    assert reason_of(client.do, held.renew) == reason_of(client.do, held.set_state, b"x") == LOST


def test_states_are_bounded_and_go_with_their_queue(client):
    def store(session, state):
        held = client.accept(session)
        reason = reason_of(client.do, held.set_state, state)
        client.do(held.close)
        return reason

    client.queue(requires_session=True)
    largest, count = bytes(STATE_BYTES_MAX), STATES_BYTES_MAX // STATE_BYTES_MAX
    assert store("a", largest + b"x") == "METADATA_TOO_LARGE"
    assert [store(str(n), largest) for n in range(count)][-2:] == ["OK", "METADATA_TOO_LARGE"]
    assert (store("0", b""), store("a", largest)) == ("OK", "OK")
    assert client.do(client.accept("a").get_state) == largest
    client.delete_queue("q")
    client.queue(requires_session=True)
    assert client.do(client.accept("a").get_state) == b""


@pytest.mark.usefixtures("own_cluster")
def test_users_share_a_coordinators_room_for_states(world, monkeypatch):
    def store(user, queue, size):
        client = world.connect(user=user)
        client.queue(queue, requires_session=True)
        reason = reason_of(client.do, client.accept("a", queue=queue).set_state, bytes(size))
        client.close_and_wait()
        return reason

    monkeypatch.setattr("streamlog.queues.core.sessions.COORDINATOR_BYTES_MAX", 10_000)
    world.user("ann", "CREATE topic mq.*", "READ topic mq.*")
    assert store("admin", "q", 9_900) == "OK"
    world.kill(1)
    world.cluster.start(world.node(1))
    world.run(5)
    assert (store("admin", "r", 500), store("ann", "s", 500)) == ("METADATA_TOO_LARGE", "OK")
    world.connect().delete_queue("q")
    world.run(2)
    assert store("admin", "r", 500) == "OK"


@pytest.mark.parametrize(
    "count", [READ_AHEAD_MESSAGES + 1, pytest.param(49_999, marks=pytest.mark.long)]
)
def test_a_long_backlog_does_not_hold_up_another_session(client, count):
    client.queue(requires_session=True)
    client.publish(*numbered(0, count), group_id="long")
    client.publish(b"m", group_id="short")
    client.accept("short")
    assert bodies(client.take(1)) == [b"m"]
    assert client.queue(requires_session=True)[1] == count


def test_only_holders_receive_and_no_message_is_stranded(client):
    client.queue("dead")
    client.queue("strict", requires_session=True, **DEAD_LETTERS)
    client.queue(requires_session=True)
    assert reason_of(client.consume) == reason_of(client.get) == "INVALID_REQUEST"
    client.publish(b"1", key="strict")
    client.publish(b"2")
    assert client.accept().id == "$none"
    assert bodies(client.take()) == [b"2"]
    assert rejection_headers(client.get("dead").envelope) == {
        "DeadLetterReason": "Session ID is null"
    }


def test_expired_and_purged_messages_leave_their_sessions(world, client):
    client.queue(requires_session=True)
    client.publish(b"purged", group_id="a")
    client.publish(b"expired", group_id="b", expiration="100")
    client.publish(b"alive", group_id="b")
    world.run(1)
    client.accept("b")
    assert bodies(client.take()) == [b"alive"]
    client.purge_queue("q")
    assert client.do(list_sessions, client.session, "q", 0) == ["b"]


def test_sessions_need_the_permission_to_receive(world, client):
    client.queue(requires_session=True)
    world.user("ann", "WRITE topic mq.default.q")
    ann = world.connect(user="ann")
    assert reason_of(ann.accept, "a") == "PERMISSION_DENIED"
    assert reason_of(ann.do, list_sessions, ann.session, "q", 0) == "PERMISSION_DENIED"


@pytest.mark.usefixtures("own_cluster")
def test_locks_and_states_outlive_their_host(three):
    three.connect().queue(requires_session=True, lock_duration=20_000)
    host = three.host_of("q")
    doomed, client, other = (three.connect((host + n - 1) % 3 + 1) for n in range(3))
    for session in "ab":
        client.publish(b"1", b"2", group_id=session)
    doomed.do(doomed.accept("a", prefetch=1).set_state, b"state")
    held, leaver = client.accept("b", prefetch=1), three.connect(host % 3 + 1)
    first, left = client.take(), leaver.accept("c")
    three.kill(host)
    leaver.do(left.close)
    client.settle(first)
    assert reason_of(other.accept, "a") == reason_of(other.accept, "b") == LOCKED
    assert reason_of(leaver.accept, "c") == "OK"
    assert (counted(client.take()), client.ended) == ([(b"2", 0)], [])
    client.do(held.renew)
    assert other.do(other.accept(timeout_s=30).get_state) == b"state"
    assert counted(other.take()) == [(b"1", 1), (b"2", 0)]


def test_a_queue_reports_that_its_backlog_may_hide_sessions(world, client, monkeypatch):
    monkeypatch.setitem(storage._QUEUE_SETTINGS, "max.open", "3")
    client.queue(requires_session=True)
    client.publish(*numbered(0, 3), group_id="long")
    assert not world.ask("DescribeQueue", "mq.default.q").queue.status.problems
    client.publish(b"m", group_id="hidden")
    (problem,) = world.ask("DescribeQueue", "mq.default.q").queue.status.problems
    assert "sessions only among the oldest 3 messages" in problem
