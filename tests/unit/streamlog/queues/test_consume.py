"""The Consume stream: credit, settlements, session leases, permissions and quotas."""

import pytest

from streamlog.model.access.entries import Quota
from streamlog.v1 import queue_service_pb2 as pb
from tests.support.simulated.closed_world import acl
from tests.support.simulated.queue_world import pushed, receipts, settlement, values

pytestmark = pytest.mark.usefixtures("shared_cluster")

OK, ENDED, GONE = pb.SETTLE_RESULT_OK, pb.SETTLE_RESULT_LEASE_ENDED, pb.SETTLE_RESULT_GONE


@pytest.fixture
def world(world):
    world.create()
    return world


def test_messages_are_pushed_as_far_as_the_credit_goes(world):
    stream = world.consume()
    stream.send(credit=3)
    for value in b"abcde":
        world.send(bytes([value]))
    world.run(1)
    assert pushed(*stream.responses) == [b"a", b"b", b"c"]
    last = stream.ask(credit=5, settlements=settlement("ACK", *stream.responses))
    assert (pushed(last), last.request_number) == ([b"d", b"e"], 3)
    world.run(0.05)
    assert [result for each in stream.responses for result in each.results] == [OK] * 3
    assert stream.ask(withdraw_credit=True).credit_ended
    world.send(b"f")
    status = world.status()
    assert (status.ready, status.leased, status.totals.acknowledged) == (1, 2, 3)


def test_credit_with_a_wait_ends_with_one_response(world):
    stream, began = world.consume(), world.scheduler.now
    empty = stream.ask(credit=9, wait_ms=300)
    assert (empty.credit_ended, pushed(empty)) == (True, [])
    assert 0.3 <= world.scheduler.now - began < 0.4
    world.send(b"a")
    assert stream.ask(credit=9, wait_ms=300).credit_ended
    world.send(b"b")
    world.run(1)
    assert (pushed(*stream.responses), values(world.receive())) == ([b"a"], [b"b"])


def test_results_that_may_wait_share_commits_and_responses(world):
    world.send(*[b"a"] * 200)
    stream, (queue,) = world.consume(), world.parts(1).queues.coordinators.running_queues()
    got, before = stream.ask(credit=4), queue.workers.commits.committed_revision
    for _ in range(4):
        got = stream.ask(credit=4, settlements=settlement("ACK", got), results_wait_ms=100)
    world.run(0.2)
    assert (len(stream.responses), queue.workers.commits.committed_revision <= before + 2) == (
        7,
        True,
    )
    assert list(stream.responses[-1].results) == [OK] * 16


@pytest.mark.parametrize(
    "later", ["nothing", "a shorter wait", "a request to hurry", "only a wait"]
)
def test_results_wait_only_as_long_as_the_worker_allows(world, later):
    world.send(b"a", b"b")
    stream = world.consume()
    first, second = stream.ask(credit=1), stream.ask(credit=1)
    stream.send(settlements=settlement("ACK", first), results_wait_ms=2_000)
    world.run(0.5)
    (queue,), count = world.parts(1).queues.coordinators.running_queues(), len(stream.responses)
    assert not stream.responses[-1].results
    assert not queue._dispatcher.open_messages.has_changes, (
        "the settlement itself must be committed by now"
    )
    if later == "a shorter wait":
        stream.send(settlements=settlement("ACK", second), results_wait_ms=100)
    elif later == "a request to hurry":
        stream.send(results_wait_ms=0)
    elif later == "only a wait":
        stream.send(results_wait_ms=100)
    world.run(0.2)
    assert len(stream.responses) == count + (later != "nothing")
    world.run(1.4)
    assert [list(each.results) for each in stream.responses[count:]] == [
        [OK] * (1 + (later == "a shorter wait"))
    ]


def test_streams_and_calls_take_turns_and_share_receipts(world):
    one, two = world.consume(), world.consume()
    for stream in (one, two):
        stream.send(credit=100)
        world.run(0.1)
    for value in b"abcd":
        world.send(bytes([value]))
    world.run(1)
    assert (pushed(*one.responses), pushed(*two.responses)) == ([b"a", b"c"], [b"b", b"d"])
    told = world.ask("Settle", settlements=settlement("ACK", *one.responses))
    assert list(told.results) == [OK, OK]
    assert list(two.ask(settlements=settlement("ACK", *one.responses)).results) == [GONE, GONE]


def test_a_released_message_is_marked_though_its_delivery_did_not_count(world):
    world.send(b"a")
    stream = world.consume()
    first = stream.ask(credit=1)
    stream.ask(settlements=settlement("RELEASE", first))
    (again,) = world.receive()
    assert (first.messages[0].redelivered, again.redelivered, again.deliveries) == (False, True, 1)


@pytest.mark.parametrize("session", [True, False])
def test_only_session_leases_end_with_their_stream(world, session):
    world.send(b"a", b"b", b"c")
    stream = world.consume(session_leases=session, lease_ms=3_600_000)
    got = stream.ask(credit=2)
    stream.ask(settlements=settlement("EXTEND", got))
    world.run(60)
    assert world.status().leased == 2
    stream.cancel()
    world.run(0.1)
    told = [(each.record.value, each.deliveries) for each in world.receive()]
    assert told == [(b"a", 2), (b"b", 2)] * session + [(b"c", 1)]


@pytest.mark.parametrize("session", [True, False])
def test_a_new_stream_takes_over_the_session_of_one_that_looks_alive(world, session):
    world.send(b"a", b"b")
    old = world.consume(session_leases=True)
    kept, _ = old.ask(credit=1), old.ask(credit=1)
    new = world.consume(
        session_leases=session,
        previous_consumer_id=old.started.consumer_id,
        held_receipts=[*receipts(kept), bytes(24)],
    )
    world.run(0.1)
    assert (list(new.started.results), old.end) == ([OK, GONE], "OK")
    assert values(world.receive()) == [b"b"]


@pytest.mark.parametrize(
    "request_",
    [
        {"credit": 50_001},
        {"credit": 1, "wait_ms": 60_001},
        {"results_wait_ms": 5_001},
        {"start": {"queue": "q"}},
        {"settlements": [{"disposition": "DISPOSITION_ACK", "receipts": [b"short"]}]},
        {"settlements": [{"receipts": [bytes(24)]}]},
        {"settlements": [{"disposition": "DISPOSITION_ACK", "receipts": [bytes(24)] * 2_001}]},
    ],
)
def test_a_wrong_request_ends_the_stream_and_changes_nothing(world, request_):
    world.send(b"a", b"b")
    stream = world.consume()
    settlements = settlement("ACK", stream.ask(credit=1)) + request_.get("settlements", [])
    assert stream.ask(**{"credit": 1, **request_, "settlements": settlements}) == "INVALID_REQUEST"
    assert (world.status().leased, world.status().ready) == (1, 1)


def test_a_stream_needs_a_start_and_a_queue(world):
    assert world.open("Consume", world.admin).ask(credit=1) == "INVALID_REQUEST"
    assert world.open("Consume", world.admin).ask(start={"queue": "qq"}) == "UNKNOWN_QUEUE"
    assert world.consume(lease_ms=99).started == "INVALID_REQUEST"
    silent, waiting = world.open("Consume", world.admin), world.consume()
    world.ask("DeleteQueue")
    world.run(11)
    assert (silent.end, waiting.end) == ("INVALID_REQUEST", "UNKNOWN_QUEUE")


def test_a_stream_ends_when_its_user_may_not_read_one_of_the_topics(world):
    token = world.user("bob", "READ group q", "READ topic t")
    revoked = world.consume(token)
    revoked.send(credit=1)
    world.alter(remove=[acl("bob", "READ topic t")])
    world.run(0.1)
    assert (revoked.end, world.consume(token).started) == ("PERMISSION_DENIED",) * 2
    world.alter(acl("bob", "READ topic t"))
    rebound = world.consume(token)
    rebound.send(credit=1)
    world.topic("secret")
    world.ask("AlterQueue", definition={"bindings": [{"topic": "t"}, {"topic": "secret"}]})
    world.run(2)
    assert (rebound.end, pushed(*rebound.responses)) == ("PERMISSION_DENIED", [])
    assert [(each.topic, each.deliveries) for each in world.receive()] == [("secret", 1)]


@pytest.mark.parametrize("permission", ["READ group q", "READ topic t"])
def test_a_waiting_call_that_loses_a_permission_keeps_no_lease(world, permission):
    token = world.user("bob", "READ group q", "READ topic t")
    waiting = world.loop.create_task(world.calling("Receive", token, queue="q", wait_ms=9_000))
    world.run(1)
    world.alter(remove=[acl("bob", permission)])
    world.send(b"a")
    world.run(1)
    assert "may not receive from this queue; ask for READ" in str(waiting.exception())
    assert [each.deliveries for each in world.receive()] == [1]


def test_a_quota_delays_leases_but_not_settlements(world):
    token = world.user("bob", "READ group q", "READ topic t")
    world.alter(Quota("bob", fetch_bytes_per_second=1_000))
    world.send(*[bytes(6_000)] * 2)
    stream = world.consume(token)
    first, began = stream.ask(credit=1), world.scheduler.now
    assert list(stream.ask(credit=1, settlements=settlement("ACK", first)).results) == [OK]
    assert world.scheduler.now - began < 0.1
    world.run(3)
    assert (world.status().ready, len(pushed(*stream.responses))) == (1, 1)
    world.run(3)
    assert len(pushed(*stream.responses)) == 2


def test_counts_from_memory_need_no_commit(world):
    world.send(b"a", b"b")
    world.run(2)
    (queue,) = world.parts(1).queues.coordinators.running_queues()
    before = queue.workers.commits.committed_revision
    assert world.ask("DescribeQueue", from_memory=True).queue.status.ready == 2
    assert queue.workers.commits.committed_revision == before
