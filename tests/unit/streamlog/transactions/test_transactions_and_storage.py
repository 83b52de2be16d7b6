"""Transactions meet crashes, copies of logs, compaction, erasure, retention and queues."""

import random

import pytest

from streamlog.partitions import transactions as in_partitions
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.storage.segments import log_state
from streamlog.transactions.markers import TransactionMarkers
from tests.support.tiers import tiered

OK = ErrorCode.NONE
COMPACTED = {"cleanup.policy": "compact", "max.compaction.lag.ms": "1000"}


def aborted_count(world, number):
    return world.replica(number).transactions.table().aborted_count


def everywhere(world):
    """Return the committed values, on which all replicas must agree."""
    world.run(1)
    first, *others = (world.values(number) for number in world.up())
    assert others == [first] * len(others)
    return first


@pytest.mark.parametrize("slot_bits", tiered([12, 2, 0], quick=1, ci=2))
def test_open_and_aborted_transactions_survive_a_power_cut(make_world, slot_bits):
    world = make_world(nodes=3, slot_bits=slot_bits, snapshot_records=10)
    producer, committed = world.producer(), []
    for number in range(6):
        values = [random.Random(number).randbytes(9_000), b"%d" % number]  # Segments fill up.
        producer.write(*values)
        if number % 3 == 2:
            world.run(2)
            for node in world.up():  # A checkpoint saves the states of the segments.
                world.at(node, world.parts(node).store.checkpoint_now())
            world.restart()
            assert everywhere(world) == committed
        commit = number % 2 == 0
        assert producer.end(commit) == OK
        committed += values * commit
    world.restart()
    assert everywhere(world) == committed


def test_a_new_coordinator_sends_the_markers_that_are_missing(make_world, monkeypatch):
    world = make_world(nodes=3)
    producer, send = world.producer(), TransactionMarkers._send_until_stored
    producer.write(b"a")
    producer.write(b"b", topic="t")

    async def never_to_c(markers, partition, marker):
        await send(markers, (10**9, 0) if partition[0] == world.topic_id else partition, marker)

    with monkeypatch.context() as patch:
        patch.setattr(TransactionMarkers, "_send_until_stored", never_to_c)
        assert (producer.commit(), world.values()) == (OK, [])
        assert producer.add("c") == ErrorCode.CONCURRENT_TRANSACTIONS
    world.stop(world.leader_of("__transactions"))
    world.run(10)
    assert (everywhere(world), producer.add("c")) == ([b"a"], OK)


def test_a_new_coordinator_keeps_the_timeout(make_world):
    world = make_world(nodes=3)
    world.producer(timeout_ms=9_000).write(b"slow")
    world.run(6)
    world.stop(world.leader_of("__transactions"))
    world.run(5)
    assert world.replica(world.leader()).open_transaction_offset is None


def test_a_deleted_topic_needs_no_marker(world):
    producer = world.producer()
    producer.write(b"a")
    producer.write(b"b", topic="t")
    world.call("DeleteTopic", world.admin, name="t")
    assert (producer.commit(), producer.add("c"), world.values()) == (OK, OK, [b"a"])


def test_an_aborted_record_replaces_nothing_in_a_compaction(make_world):
    world = make_world(COMPACTED, nodes=3)
    producer = world.producer()
    for value, commit in ((b"1", True), (b"2", True), (b"3", False)):
        producer.write(value, key=b"k")
        assert producer.end(commit) == OK
    producer.write(b"4", key=b"k")
    world.run(10)
    assert everywhere(world)[-1] == b"2"
    assert producer.abort() == OK
    world.run(10)
    assert everywhere(world) == [b"2"]
    assert [aborted_count(world, number) for number in world.up()] <= [1, 1, 1]


def test_an_erasure_waits_for_an_open_transaction(world):
    producer = world.producer()
    producer.write(b"erased", key=b"secret")
    producer.write(b"kept", key=b"other")
    world.producer("other").write(b"aborted", key=b"other")
    position = world.at(1, world.replica(1).orders.erase_keys([b"secret"], bytes(16)))
    assert producer.commit() == OK
    world.run(10)
    assert not world.replica(1).log.records.has_erased(position)
    world.producer("other")
    world.wait(lambda: world.replica(1).log.records.has_erased(position))
    assert world.values() == [b"kept"]


def test_a_copy_of_a_log_knows_a_transaction_that_began_before_its_start(make_world):
    world = make_world(nodes=3)
    producer, away = world.producer(), world.follower()
    world.stop(away)
    world.run(10)
    producer.write(b"trimmed", b"aborted")
    assert world.trim(1) == 1
    world.run(40)
    world.start(away)
    world.wait(lambda: world.parts(away).raft.counters.installs_received > 0)
    world.put((b"k", b"plain"))
    assert everywhere(world) == []
    assert (producer.abort(), everywhere(world)) == (OK, [b"plain"])


def test_many_aborted_transactions_are_removed_from_a_topic_that_is_not_compacted(
    world, monkeypatch
):
    monkeypatch.setattr(in_partitions, "ABORTED_TO_CLEAN", 4)
    producer = world.producer()
    for number in range(24):
        producer.write(b"%d" % number)
        assert producer.end(number % 2 == 0) == OK
    world.run(10)
    assert aborted_count(world, 1) < 4
    assert world.values() == [b"%d" % number for number in range(0, 24, 2)]


@pytest.mark.long
def test_aborted_transactions_are_still_removed_after_a_marker_at_the_start_was_replayed(
    world, monkeypatch
):
    """The checkpoint and the cleaned range both end at the marker, so the journal brings it back."""
    monkeypatch.setattr(in_partitions, "ABORTED_TO_CLEAN", 2)
    producer = world.producer()
    for _ in range(2):
        producer.write(b"aborted")
        world.run(6)
        assert producer.abort() == OK
    world.wait(lambda: world.replica(1).log.start.end > 0)
    world.restart()
    for _ in range(3):
        producer.write(b"aborted")
        assert producer.abort() == OK
    world.run(10)
    assert (aborted_count(world, 1) < 2, world.values()) == (True, [])


def test_a_producer_with_an_open_transaction_is_not_forgotten(world, monkeypatch):
    monkeypatch.setattr(log_state, "PRODUCERS_MAX", 2)
    slow = world.producer("slow")
    slow.write(b"first")
    for name in "abc":
        (other := world.producer(name)).write(b"other")
        assert other.abort() == OK
    slow.write(b"second")
    assert (slow.commit(), world.values()) == (OK, [b"first", b"second"])


def test_a_queue_answers_at_once_while_a_transaction_holds_it(world):
    world.create()
    world.producer().write(b"open", topic="t")
    began_s = world.loop.time()
    assert (list(world.receive()), world.status().unread) == ([], 1)
    assert world.loop.time() - began_s < 1


def test_a_queue_delivers_only_committed_records(world):
    world.create()
    producer = world.producer()
    producer.write(b"aborted", topic="t")
    assert not world.receive()
    assert producer.abort() == OK
    producer.write(b"committed", topic="t")
    world.run(1)
    assert not world.receive()
    assert producer.commit() == OK
    world.run(1)
    assert [each.record.value for each in world.receive()] == [b"committed"]
    assert world.status().ready == 0
