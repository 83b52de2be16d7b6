"""What producers and readers are promised, also when requests are late, repeated or wrong."""

from copy import copy
from dataclasses import replace

import pytest

from replication.runtime.runtime import StateMachineRuntime
from streamlog.partitions import transactions as in_partitions
from streamlog.partitions.proposer import Proposer
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.kafka.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from streamlog.protocols.kafka.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from streamlog.protocols.kafka.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestTopic,
)
from streamlog.transactions import machine
from tests.support.kafka_batches import batch, read_batches
from tests.support.simulated.compacted_world import RARE_HEARTBEATS
from tests.support.simulated.transaction_world import Producer

OK, FENCED = ErrorCode.NONE, ErrorCode.PRODUCER_FENCED
OLD_EPOCH, NOT_OPEN = ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.INVALID_TXN_STATE


def fetching(offset=0, *, committed=True, **fields):
    wanted = [FetchPartition(0, fetch_offset=offset, partition_max_bytes=1 << 20)]
    topics = [FetchTopic("c", partitions=wanted)]
    return FetchRequest(topics=topics, isolation_level=int(committed), min_bytes=1, **fields)


def fetched(answer):
    data = answer.responses[0].partitions[0]
    values = [event.value for event in read_batches(data.records).values()]
    return values, data.last_stable_offset, data.high_watermark


def group_offset(world, *, stable=True):
    request = OffsetFetchRequest("g", [OffsetFetchRequestTopic("t", [0])], require_stable=stable)
    found = world.connect("__consumer_offsets").ask(request, 7).topics[0].partitions[0]
    return ErrorCode(found.error_code) if found.error_code else found.committed_offset


def test_an_open_transaction_holds_committed_readers_up(world, own_epochs):
    first, second = (world.producer(name, own_epochs=own_epochs) for name in "ab")
    world.put((b"k", b"before"))
    first.write(b"aborted")
    second.write(b"committed")
    world.put((b"k", b"after"))
    assert second.commit() == OK
    client = world.connect("c")
    assert fetched(client.ask(fetching())) == ([b"before"], 1, 4)
    assert len(fetched(client.ask(fetching(committed=False)))[0]) == 4
    latest = [ListOffsetsTopic("c", [ListOffsetsPartition(0, timestamp=-1)])]
    answers = [client.ask(ListOffsetsRequest(-1, level, latest)) for level in (1, 0)]
    assert [each.topics[0].partitions[0].offset for each in answers] == [1, 4]

    client.send(fetching(1, max_wait_ms=20_000))
    assert first.abort() == OK
    world.run(0.1)
    assert fetched(client.answers[0]) == ([b"committed", b"after"], 4, 4)


def test_records_and_offsets_count_together(world, own_epochs):
    producer = world.producer(own_epochs=own_epochs)
    for offset, commit in ((5, True), (6, False), (7, True), (8, False)):
        before = group_offset(world)
        producer.write(b"%d" % offset)
        assert own_epochs or producer.add_group() == OK
        assert producer.stage(offset) == OK
        assert group_offset(world) is ErrorCode.UNSTABLE_OFFSET_COMMIT
        assert group_offset(world, stable=False) == before
        assert producer.end(commit) == OK
        assert group_offset(world) == (offset if commit else before)
    assert world.values() == [b"5", b"7"]


def test_a_repeated_end_gets_the_same_answer_and_the_opposite_one_fails(world, own_epochs):
    producer = world.producer(own_epochs=own_epochs)
    producer.write(b"a")
    retry, contrary, late = copy(producer), copy(producer), copy(producer)
    assert [producer.commit(), retry.commit()] == [OK, OK]
    assert retry.identity == producer.identity
    assert contrary.abort() == (FENCED if own_epochs else NOT_OPEN)

    successor = world.producer(own_epochs=own_epochs)
    assert late.commit() == OK  # It was committed, so no answer may say otherwise.
    assert late.identity != successor.identity
    assert world.values() == [b"a"]


def test_a_commit_is_confirmed_again_after_successors_have_written(world, own_epochs, monkeypatch):
    monkeypatch.setattr(machine, "EPOCH_MAX", 3)
    monkeypatch.setattr(machine, "COMMITTERS_MAX", 2)
    retries = []
    for commit in (True, True, False, None, True, None):
        producer = world.producer(own_epochs=own_epochs)
        producer.write(b"a")
        retries.append(copy(producer))
        assert commit is None or producer.end(commit) == OK
    world.stop(1)
    world.start(1)
    forgotten = FENCED
    assert [each.commit() for each in retries[:-1]] == [forgotten, OK, FENCED, FENCED, OK]
    assert [retries[1].abort(), retries[1].produce(b"late")] == [FENCED, OLD_EPOCH]
    assert (producer.abort(), world.values()) == (OK, [b"a"] * 3)


def test_a_late_add_does_not_hide_a_commit_behind_another_transaction(world):
    producer = world.producer()
    abandoned = [world.connect("__transactions") for _ in range(2)]
    producer.write(b"a")
    assert producer.commit() == OK
    assert abandoned[0].ask(producer.adding("c")) is None
    assert abandoned[1].ask(producer.adding_group()) is None
    world.producer()
    assert producer.commit() == OK


def test_the_late_requests_of_an_ended_epoch_do_not_reach_the_next_transaction(world):
    producer = world.producer(own_epochs=True)
    producer.write(b"a")
    late = copy(producer)
    assert producer.abort() == OK
    producer.write(b"b", topic="t")
    assert (late.produce(b"late") == OK, late.commit() == OK) == (False, False)
    assert (producer.commit(), world.values()) == (OK, [])


def test_a_marker_does_not_undo_a_later_commit_of_offsets(world):
    producer = world.producer(own_epochs=True)
    assert producer.stage(5) == OK
    topics = [OffsetCommitRequestTopic("t", [OffsetCommitRequestPartition(0, 9)])]
    answer = world.connect("__consumer_offsets").ask(OffsetCommitRequest("g", topics=topics), 8)
    assert answer.topics[0].partitions[0].error_code == OK
    assert (producer.commit(), group_offset(world)) == (OK, 9)


@pytest.mark.parametrize("epochs_ahead", [1, 30_000])
def test_a_plain_batch_with_a_higher_epoch_fences_no_transactional_producer(
    world, own_epochs, epochs_ahead
):
    producer = world.producer(own_epochs=own_epochs)
    producer_id, epoch = producer.identity
    request, version = copy(producer).producing(b"")
    request.transactional_id, producer.sequences = None, {}
    forged = batch(producer=producer_id, epoch=epoch + epochs_ahead, sequence=0)
    request.topic_data[0].partition_data[0].records = forged
    answer = world.connect("c").ask(request, version).responses[0].partition_responses[0]
    assert answer.error_code == OK
    before = world.values()
    for _ in range(2):
        producer.write(b"a", b"b")
        producer.sequences["c"] -= 1
        assert (producer.produce(b"b"), producer.commit()) == (OK, OK)
    assert world.values() == before + [b"a", b"b"] * 2


def test_commands_need_no_read_besides_their_own_confirmation(world, monkeypatch):
    """The runtime confirms every answer to a command, so a read would only add a round trip."""
    producer = world.producer()
    monkeypatch.delattr(StateMachineRuntime, "read")
    assert [producer.commit(), producer.add("c"), producer.add("c")] == [NOT_OPEN, OK, OK]
    assert [producer.add_group(), producer.commit(), producer.add("c")] == [OK] * 3


def test_a_new_instance_fences_the_old_one_everywhere(world, own_epochs):
    zombie = world.producer(own_epochs=own_epochs)
    zombie.write(b"zombie")
    new = world.producer(own_epochs=own_epochs)
    assert [zombie.produce(b"late"), zombie.produce(b"late", "t"), zombie.stage(1)] == [
        OLD_EPOCH
    ] * 3
    assert [zombie.add("t"), zombie.add_group(), zombie.commit(), zombie.init()] == [FENCED] * 4
    new.write(b"new")
    assert (new.commit(), world.values()) == (OK, [b"new"])


def test_a_repeated_init_does_not_fence_its_own_instance(world):
    producer = world.producer()
    retry = copy(producer)
    assert [producer.init(), retry.init()] == [OK, OK]
    assert retry.identity == producer.identity == (producer.identity[0], 1)


def test_a_transaction_is_aborted_at_its_timeout(world, own_epochs):
    producer = world.producer(own_epochs=own_epochs, timeout_ms=10_000)
    producer.write(b"slow")
    world.put((b"k", b"waiting"))
    world.run(8)
    assert world.values() == []
    world.run(3)
    assert world.values() == [b"waiting"]
    assert [producer.produce(b"late"), producer.commit()] == [OLD_EPOCH, FENCED]
    assert producer.init() == OK
    producer.write(b"again")
    assert (producer.commit(), world.values()) == (OK, [b"waiting", b"again"])


def test_a_commit_ahead_of_its_batches_is_retried_once(world):
    producer = world.producer(own_epochs=True)

    def commit_once():
        return world.connect("__transactions").ask(*producer.ending(True)).error_code

    assert commit_once() == ErrorCode.CONCURRENT_TRANSACTIONS
    producer.write(b"a")
    assert (producer.commit(), world.values()) == (OK, [b"a"])
    assert [commit_once(), commit_once()] == [ErrorCode.CONCURRENT_TRANSACTIONS, NOT_OPEN]


def test_nothing_is_written_outside_a_transaction_in_the_older_flow(world):
    producer = world.producer()
    assert [producer.produce(b"early"), producer.stage(1), producer.commit()] == [NOT_OPEN] * 3
    producer.write(b"a")
    assert [producer.produce(b"not added", "t"), producer.stage(1)] == [NOT_OPEN] * 2
    assert [producer.abort(), producer.produce(b"late")] == [OK, NOT_OPEN]
    assert (world.values(), world.replica(1).open_transaction_offset) == ([], None)


def test_another_transactional_id_cannot_write_into_a_transaction(world):
    producer, other = world.producer(), world.producer("other")
    producer.write(b"a")
    other.identity, other.sequences = producer.identity, dict(producer.sequences)
    assert other.produce(b"foreign") == OLD_EPOCH


@pytest.mark.parametrize("is_open", [False, True])
def test_a_plain_batch_with_the_producers_id_never_passes_for_one_of_its_batches(world, is_open):
    producer = world.producer(own_epochs=True)
    producer.write(*[b"first"] * is_open)
    producer_id, epoch = producer.identity
    request, version = copy(producer).producing(b"")
    producer.sequences["c"] = int(is_open)
    request.transactional_id = None
    forged = batch(producer=producer_id, epoch=epoch, sequence=int(is_open))
    request.topic_data[0].partition_data[0].records = forged
    answer = world.connect("c").ask(request, version).responses[0].partition_responses[0]
    codes = answer.error_code, producer.produce(b"real")
    assert codes == ((NOT_OPEN, OK) if is_open else (OK, NOT_OPEN))


@pytest.mark.usefixtures("slow_answers")
@pytest.mark.parametrize("topic", ["c", "__consumer_offsets"])
def test_a_write_that_its_marker_overtakes_begins_nothing(world, topic):
    producer = world.producer()
    assert [producer.add("c"), producer.add_group()] == [OK, OK]
    client = world.connect(topic)
    client.send(*(producer.producing(b"late") if topic == "c" else producer.staging(3)))
    assert producer.abort() == OK
    assert not client.answers
    client.answer()
    assert (world.replica(1).readable_end, world.replica(1).open_transaction_offset) == (0, None)
    assert group_offset(world) == -1


def test_a_late_marker_does_not_end_the_next_transaction(world):
    producer = world.producer()
    producer.write(b"first")
    assert producer.commit() == OK
    producer.write(b"second")
    world.at(1, world.replica(1).transactions.end(producer.identity[0], 1, commit=True))
    assert (producer.abort(), world.values()) == (OK, [b"first"])


def test_a_batch_that_waits_for_its_proposal_stays_before_its_marker(world, monkeypatch):
    producer = world.producer()
    producer.write(b"a")
    transactions, add = world.replica(1).transactions, Proposer.add

    def add_behind_another_and_abort(proposer, draft, **options):
        add(proposer, replace(draft, format_and_flags=draft.format_and_flags & 0xFFF), **options)
        waiting = add(proposer, draft, **options)
        transactions._write_marker(transactions.table().oldest, commit=False)
        return waiting

    monkeypatch.setattr(Proposer, "add", add_behind_another_and_abort)
    assert producer.produce(b"b") == OK
    assert world.values() == [b"b"]  # This is the other batch, a copy without a producer.


def test_an_end_from_an_abandoned_connection_does_not_end_the_next_transaction(world):
    producer = world.producer()
    abandoned = world.connect("__transactions")
    producer.write(b"first")
    assert producer.commit() == OK
    producer.write(b"half of the second")
    assert abandoned.ask(*producer.ending(True)) is None
    assert world.values() == [b"first"]


def test_offsets_from_an_abandoned_connection_do_not_replace_those_of_the_next_transaction(world):
    producer = world.producer()
    abandoned = world.connect("__consumer_offsets")
    assert (producer.add_group(), producer.stage(1), producer.commit()) == (OK, OK, OK)
    assert (producer.add_group(), producer.stage(2)) == (OK, OK)
    answer = abandoned.ask(*producer.staging(1))
    assert (producer.commit(), group_offset(world), answer) == (OK, 2, None)


def test_the_last_epoch_is_followed_by_a_new_producer_id(world, monkeypatch):
    monkeypatch.setattr(machine, "EPOCH_MAX", 1)
    producer, identities = world.producer(own_epochs=True), []
    for value in (b"a", b"b", b"c"):
        producer.write(value)
        retry = copy(producer)
        assert (producer.commit(), retry.commit(), retry.identity) == (OK, OK, producer.identity)
        identities.append(producer.identity)
    assert [epoch for _, epoch in identities] == [1, 0, 1]
    assert identities[0][0] != identities[1][0]
    assert world.values() == [b"a", b"b", b"c"]


def test_an_unused_id_expires_and_one_with_an_open_transaction_does_not(make_world, monkeypatch):
    monkeypatch.setattr("streamlog.transactions.coordinator.EXPIRE_CHECK_MS", 10_000)
    world = make_world(transactional_id_expiration_ms=60_000, **RARE_HEARTBEATS)
    idle, busy = world.producer("idle"), world.producer("busy", timeout_ms=3_600_000)
    busy.write(b"a")
    world.run(80)
    assert (idle.add("c"), busy.commit()) == (ErrorCode.INVALID_PRODUCER_ID_MAPPING, OK)
    assert (idle.init(), idle.identity[1]) == (OK, 0)


def test_wrong_requests_are_refused_and_begin_nothing(world):
    for name in ("", "x" * 250, "a\nb"):
        assert Producer(world, name).init() == ErrorCode.INVALID_REQUEST
    for timeout_ms in (0, -1, 3_600_001):
        code = Producer(world, "p", timeout_ms=timeout_ms).init()
        assert code == ErrorCode.INVALID_TRANSACTION_TIMEOUT
    assert Producer(world, "p").add("c") == ErrorCode.INVALID_PRODUCER_ID_MAPPING
    producer, unknown = world.producer(), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    codes = producer.add("c", "missing", "__consumer_offsets")
    assert codes == [ErrorCode.OPERATION_NOT_ATTEMPTED, unknown, unknown]
    assert producer.commit() == NOT_OPEN
    request, version = producer.producing(b"a")
    request.transactional_id = None
    answer = world.connect("c").ask(request, version).responses[0].partition_responses[0]
    assert answer.error_code == ErrorCode.INVALID_RECORD


def test_limits_push_back(world, monkeypatch):
    monkeypatch.setattr(machine, "IDS_MAX", 2)
    monkeypatch.setattr(machine, "PARTITIONS_MAX", 1)
    monkeypatch.setattr(in_partitions, "OPEN_TRANSACTIONS_MAX", 1)
    first, second = world.producer("a"), world.producer("b")
    assert Producer(world, "c").init() == ErrorCode.INVALID_REQUEST
    first.write(b"a")
    assert first.add("t") == ErrorCode.INVALID_REQUEST
    assert (second.add("c"), second.produce(b"b")) == (OK, ErrorCode.REQUEST_TIMED_OUT)
    assert (first.commit(), second.produce(b"b")) == (OK, OK)


def test_an_unknown_member_cannot_stage_and_staged_offsets_cannot_be_deleted(world):
    producer = world.producer(own_epochs=True)
    assert producer.stage(3, by=(1, "stranger")) == ErrorCode.UNKNOWN_MEMBER_ID
    assert producer.stage(3) == OK
    assert "GROUP_NOT_EMPTY" in str(world.outcome("DeleteGroup", world.admin, group="g"))
    assert (producer.commit(), group_offset(world)) == (OK, 3)
