"""Transactions stay whole when leaders change, and when logs are truncated or replaced."""

import asyncio
from copy import copy

import pytest

from consumer_groups.commands import ResolveStagedOffsets
from consumer_groups.types import GroupName
from replication.errors import ReplicationError
from streamlog.model.errors import StreamlogError
from streamlog.partitions import append
from streamlog.partitions.kafka_validation import validate_kafka_batch
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsRequest
from streamlog.protocols.kafka.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from streamlog.storage.entry_codec import transaction_draft
from streamlog.v1.batch_pb2 import TransactionBegin

pytestmark = pytest.mark.long

OK = ErrorCode.NONE


def hand_over(world, topic, to):
    leader = world.leader_of(topic)
    parts = world.parts(leader)
    partition = parts.data.partitions.find(parts.cluster.view.topic(topic).topic_id, 0)
    world.at(leader, partition.group.transfer_leadership(to))
    assert world.leader_of(topic) == to


def greeted(world):
    connection = world.connect("__transactions")
    connection.ask(ApiVersionsRequest(), 0)
    return connection


def aborted_count(world, number):
    return world.replica(number).transactions.table().aborted_count


def test_a_late_end_does_not_tear_a_transaction_that_its_coordinator_inherited(make_world):
    world = make_world(nodes=3)
    producer, first = world.producer(), world.leader_of("__transactions")
    producer.write(b"first")
    abandoned = greeted(world)
    hand_over(world, "__transactions", first % 3 + 1)
    assert producer.commit() == OK
    producer.write(b"half of the second")
    hand_over(world, "__transactions", first)
    assert abandoned.ask(*producer.ending(True)) is None
    assert (producer.abort(), world.values()) == (OK, [b"first"])


def test_a_late_end_does_not_end_a_transaction_whose_beginning_is_not_committed_yet(make_world):
    world = make_world(nodes=3)
    producer, coordinator = world.producer(), world.leader_of("__transactions")
    abandoned = greeted(world)
    producer.write(b"first")
    assert producer.commit() == OK
    current = greeted(world)
    followers = [world.node(number) for number in world.up() if number != coordinator]
    for node in followers:
        world.cluster.pause(node)
    for connection, request in (
        (current, (producer.adding("c"),)),
        (abandoned, producer.ending(True)),
    ):
        connection.send(*request)
        world.run(0.05)
    for node in followers:
        world.cluster.resume(node)
    current.answer()
    assert abandoned.answer() is None
    assert (producer.produce(b"second"), producer.abort(), world.values()) == (OK, OK, [b"first"])


def test_a_late_add_begins_nothing_at_a_new_coordinator(make_world):
    world = make_world(nodes=3)
    producer, first = world.producer(), world.leader_of("__transactions")
    abandoned = greeted(world)
    hand_over(world, "__transactions", first % 3 + 1)
    producer.write(b"a")
    assert producer.commit() == OK
    hand_over(world, "__transactions", first)
    assert abandoned.ask(producer.adding("c")) is None


@pytest.mark.parametrize("call", ["repeated add", "refusal", "marker without offsets"])
def test_a_coordinator_without_a_majority_answers_nothing(make_world, call):
    world = make_world(nodes=3)
    assert world.producer().add("c") == OK
    deposed = world.leader_of("__transactions")
    if world.leader_of("__consumer_offsets") != deposed:
        hand_over(world, "__consumer_offsets", deposed)
    (coordinator,) = world.parts(deposed).transactions.coordinators()
    (of_groups,) = world.parts(deposed).consumer_groups.coordinators()
    entry = coordinator.state.get("p")
    for number in world.up():
        if number != deposed:
            world.cluster.pause(world.node(number))
    calls = {
        "repeated add": lambda: coordinator.add_to_transaction(
            "p", entry.producer, entry.partitions, ()
        ),
        "refusal": lambda: coordinator.add_to_transaction(
            "unknown", entry.producer, entry.partitions, ()
        ),
        "marker without offsets": lambda: of_groups.end_staging(
            ResolveStagedOffsets(GroupName("g"), 1, 1, True, 0)
        ),
    }
    with pytest.raises(ReplicationError):
        world.at(deposed, calls[call]())


@pytest.mark.parametrize("marker", ["written", "without a batch", "at another leader"])
def test_a_coordinators_stale_state_begins_nothing_after_the_marker(
    make_world, monkeypatch, marker
):
    """Only a read barrier shows this coordinator that the transaction has ended."""
    world = make_world(nodes=3)
    producer, leader = world.producer(), world.leader()
    producer.write(b"first")
    assert (producer.commit(), producer.add("c")) == (OK, OK)
    (coordinator,) = world.parts(world.leader_of("__transactions")).transactions.coordinators()
    stale = coordinator.state
    if marker == "written":
        assert producer.produce(b"aborted") == OK
    if marker == "at another leader":
        hand_over(world, "c", leader % 3 + 1)
    assert producer.abort() == OK
    if marker == "at another leader":
        hand_over(world, "c", leader)
    monkeypatch.setattr(type(coordinator), "state", stale)
    assert producer.produce(b"late") == ErrorCode.INVALID_TXN_STATE
    assert world.replica(leader).open_transaction_offset is None


@pytest.mark.parametrize("is_open", [False, True])
def test_a_leader_without_a_majority_confirms_no_marker(make_world, is_open):
    world = make_world(nodes=3)
    producer, deposed = world.producer(), world.leader()
    if is_open:
        producer.write(b"a")
    for number in world.up():
        if number != deposed:
            world.cluster.pause(world.node(number))
    with pytest.raises((ReplicationError, TimeoutError)):
        world.at(
            deposed, world.replica(deposed).transactions.end(producer.identity[0], 1, commit=True)
        )


@pytest.mark.usefixtures("slow_answers")
def test_a_write_that_waited_through_another_leaders_term_begins_nothing(make_world):
    world = make_world(nodes=3)
    producer, first = world.producer(), world.leader()
    assert producer.add("c") == OK
    client = world.connect("c")
    client.send(*copy(producer).producing(b"late"))
    world.run(0.1)
    hand_over(world, "c", first % 3 + 1)
    assert producer.abort() == OK
    hand_over(world, "c", first)
    assert not client.answers
    client.answer()
    world.run(1)
    assert (world.replica(first).readable_end, world.replica(first).open_transaction_offset) == (
        0,
        None,
    )


def test_readers_are_told_to_retry_while_the_transactions_are_unknown(world):
    producer = world.producer()
    producer.write(b"a")
    assert producer.commit() == OK
    world.replica(1).log.segment_log.state.forget()  # A deep truncation does this.
    # Nothing wakes a reader when the state is rebuilt, so it must not be left to wait.
    with pytest.raises(StreamlogError, match="a transaction is open"):
        world.values()
    latest = [ListOffsetsTopic("c", [ListOffsetsPartition(0, timestamp=-1)])]
    answer = world.connect("c").ask(ListOffsetsRequest(-1, 1, latest)).topics[0].partitions[0]
    assert (answer.error_code, answer.offset) != (OK, 0)


@pytest.mark.parametrize("is_deep", [False, True])
def test_a_truncation_brings_no_forgotten_aborted_transaction_back(make_world, is_deep):
    """The leader would wait forever for the cleaner to remove them, and order no more cleaning."""
    world = make_world(nodes=3)
    producer, leader = world.producer(), world.leader()
    for _ in range(3):
        producer.write(b"aborted")
        assert producer.abort() == OK
    partition, others = world.replica(leader), [n for n in world.up() if n != leader]
    log, end = partition.log.segment_log, partition.log.end.end
    world.stop(*others)

    async def append_and_truncate():
        begin = TransactionBegin(producer_id=99)
        partition.group.propose_control(transaction_draft(partition.creation, begin, 0))
        await log.move_start(end)
        assert aborted_count(world, leader) == 0
        if is_deep:
            log.state.forget()
        log.truncate(end)
        await log.cut_files()
        assert not partition.transactions.table().open
        return aborted_count(world, leader)

    assert world.at(leader, append_and_truncate()) == 0


def test_a_batch_that_its_marker_overtakes_after_its_admission_is_refused(world, monkeypatch):
    producer = world.producer()
    producer.write(b"a")

    async def slowly(*arguments):
        await asyncio.sleep(2)  # A large batch is checked on another thread.
        return await validate_kafka_batch(*arguments)

    monkeypatch.setattr(append, "validate_kafka_batch", slowly)
    client = world.connect("c")
    client.send(*producer.producing(b"late"))
    assert producer.abort() == OK
    answer = client.answer().responses[0].partition_responses[0]
    assert (answer.error_code, world.values()) == (ErrorCode.INVALID_TXN_STATE, [])
