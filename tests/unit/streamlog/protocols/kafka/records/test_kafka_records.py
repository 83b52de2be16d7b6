"""Produce, Fetch, ListOffsets and InitProducerId at whole nodes in virtual time."""

from dataclasses import replace

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.model.batch import payload_crc32c
from streamlog.model.cluster_version import VERSION_WITH_KAFKA
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.kafka.messages.init_producer_id import InitProducerIdRequest
from streamlog.protocols.kafka.messages.list_offsets import (
    ListOffsetsPartition,
    ListOffsetsRequest,
    ListOffsetsTopic,
)
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from streamlog.protocols.kafka.records import fetch
from streamlog.protocols.kafka.records.offsets import EARLIEST, LATEST, MAX_TIMESTAMP
from streamlog.protocols.kafka.topic_ids import NO_UUID, kafka_topic_uuid
from streamlog.v1.log_service_pb2 import OFFSET_SPEC_RECORD
from streamlog.v1.record_pb2 import RecordSet
from tests.support.kafka_batches import BASE_MS, KINDS, Event, batch, read_batches
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.closed_world import acl
from tests.support.simulated.kafka_world import ClosedKafkaWorld

MIB = 1 << 20


def producing(records, topic="t", partition=0, **fields):
    data = [TopicProduceData(topic, [PartitionProduceData(partition, records)])]
    return ProduceRequest(topic_data=data, **{"acks": -1, "timeout_ms": 60_000, **fields})


def fetching(*offsets, topic="t", uuid=NO_UUID, each=MIB, **fields):
    wanted = [
        FetchPartition(number, fetch_offset=offset, partition_max_bytes=each)
        for number, offset in enumerate(offsets)
    ]
    return FetchRequest(topics=[FetchTopic(topic, uuid, wanted)], **{"min_bytes": 1, **fields})


def produced(response):
    return response.responses[0].partition_responses[0]


def fetched(response):
    return response.responses[0].partitions[0]


def numbered(sequence, **fields):
    return batch([Event(b"%d" % sequence)], **{"producer": 5, "sequence": sequence, **fields})


class World(ClosedKafkaWorld):
    """With a topic "t", and `client` connected to the leader of its first partition."""

    def __init__(self, nodes):
        super().__init__(nodes=nodes)
        self.topic_id = self.create("t", **{"retention.ms": "-1"})
        self.uuid = kafka_topic_uuid(self.parts(1).cluster.view, self.topic_id)
        self.connect()

    def create(self, name, **config):
        made = self.call("CreateTopic", self.admin, name=name, partition_count=2, config=config)
        self.run(1)
        return made.topic.topic_id

    def partition(self, node=None):
        return self.parts(node or self.leader).data.partitions.find(self.topic_id, 0)

    def connect(self, *but):
        def leaders():
            up = [n for n, node in self.cluster.nodes.items() if node.is_serving and n not in but]
            return [n for n in up if self.partition(n).group.is_established_leader]

        self.wait(lambda: bool(leaders()))
        self.leader = leaders()[0]
        self.client = self.another()

    def another(self, token=None):
        return self.kafka(node=self.leader, token=token or self.admin)

    def followers(self):
        return [node for number, node in self.cluster.nodes.items() if number != self.leader]

    def restart(self):
        """Leaves a control entry."""
        self.cluster.kill(self.node(1), power_cut=False)
        self.cluster.start(self.node(1))
        self.run(5)
        self.connect()

    def trim(self, offset):
        trims = [{"topic_id": self.topic_id, "before_offset": offset}]
        self.call("TrimPartitions", self.admin, trims=trims)

    def produce(self, *arguments, **fields):
        return produced(self.client.ask(producing(*arguments, **fields)))

    def fetch(self, *arguments, **fields):
        return fetched(self.client.ask(fetching(*arguments, **fields)))

    def values(self, offset=0):
        return [each.value for each in read_batches(self.fetch(offset).records).values()]

    def look_up(self, timestamp, topic="t"):
        topics = [ListOffsetsTopic(topic, [ListOffsetsPartition(0, timestamp=timestamp)])]
        found = self.client.ask(ListOffsetsRequest(topics=topics)).topics[0].partitions[0]
        return found.error_code or (found.offset, found.timestamp)


@pytest.fixture
def world(request):
    with silence():
        made = World(getattr(request, "param", 1))
        yield made
        made.dispose()


of_three = pytest.mark.parametrize("world", [3], indirect=True)


def test_the_id_of_a_deleted_topic_does_not_read_its_successor(world):
    request = fetching(0, topic="", uuid=world.uuid, max_wait_ms=60_000)
    world.client.send(request)
    world.run(1)
    world.call("DeleteTopic", world.admin, name="t")
    world.create("t")
    for answer in (world.client.answer(), world.client.ask(request)):
        assert answer.responses[0].topic_id == world.uuid
        assert fetched(answer).error_code == ErrorCode.UNKNOWN_TOPIC_ID


def test_every_version_with_batches_carries_records_and_they_are_counted(world):
    sent, produces, fetches = {}, ProduceRequest.VERSIONS[3:13], FetchRequest.VERSIONS[4:]
    for version in produces:
        answer = produced(world.client.ask(producing(batch(KINDS)), version))
        sent |= dict(enumerate(KINDS, answer.base_offset))
    for version in fetches:
        answer = world.client.ask(fetching(0, uuid=world.uuid), version)
        assert read_batches(fetched(answer).records) == sent
    counted = world.parts(1).data.counters.topic(world.topic_id)
    assert counted.produced_records == len(sent) == 4 * len(produces)
    assert counted.fetched_records == len(sent) * len(fetches)


def test_refusals(world):
    world.create("fresh", **{"message.timestamp.before.max.ms": "1000"})
    world.call("FindCoordinator", world.admin, group="g")
    for code, answer in (
        ("UNKNOWN_TOPIC_OR_PARTITION", world.produce(batch(), "none")),
        ("UNKNOWN_TOPIC_OR_PARTITION", world.produce(batch(), partition=-1)),
        ("UNKNOWN_TOPIC_OR_PARTITION", world.fetch(0, topic="none", max_wait_ms=2**31 - 1)),
        ("INVALID_TOPIC_EXCEPTION", world.produce(batch(), "__consumer_offsets")),
        ("INVALID_REQUIRED_ACKS", world.produce(batch(), acks=2)),
        ("INVALID_RECORD", world.produce(None)),
        ("CORRUPT_MESSAGE", world.produce(batch()[:-1] + b"x")),
        ("MESSAGE_TOO_LARGE", world.produce(batch([Event(bytes(MIB))]))),
        ("INVALID_TIMESTAMP", world.produce(batch([Event(timestamp_ms=1)]), "fresh")),
        ("OFFSET_OUT_OF_RANGE", world.fetch(99)),
        ("OFFSET_OUT_OF_RANGE", world.fetch(-1)),
        ("FETCH_SESSION_ID_NOT_FOUND", world.client.ask(fetching(0, session_epoch=1))),
    ):
        assert ErrorCode(answer.error_code).name == code
    assert world.look_up(-6) == ErrorCode.UNSUPPORTED_VERSION
    assert world.client.ask(InitProducerIdRequest("")).error_code == ErrorCode.INVALID_REQUEST
    view = world.parts(1).cluster.view
    view.update(replace(view.state, cluster_version=VERSION_WITH_KAFKA - 1), view.metadata_offset)
    assert "raise-version" in world.produce(batch()).error_message
    assert world.values() == []


def test_acks_0_is_not_answered_and_a_failure_closes(world):
    world.client.send(producing(batch(), acks=0))
    assert world.fetch(0, max_wait_ms=1_000).records
    assert world.client.ask(producing(b"wrong", acks=0)) is None


def test_the_leader_stamps_by_the_topic_and_what_has_no_time(world):
    world.create("stamped", **{"message.timestamp.type": "append"})
    for topic, event in (("stamped", Event(timestamp_ms=1)), ("t", Event(timestamp_ms=-1))):
        answer = world.produce(batch([event]), topic)
        assert abs(answer.log_append_time_ms - world.parts(1).clock.wall_ms()) < 1_000
        found = read_batches(world.fetch(0, topic=topic).records)
        assert found == {answer.base_offset: Event(timestamp_ms=answer.log_append_time_ms)}


def test_sequences_and_epochs(world):
    def code(sequence, **fields):
        return ErrorCode(world.produce(numbered(sequence, **fields)).error_code).name

    assert len({world.client.ask(InitProducerIdRequest()).producer_id for _ in range(2)}) == 2
    assert code(1) == "UNKNOWN_PRODUCER_ID"
    assert code(0, payload=b"wrong") == "INVALID_RECORD"
    assert code(1) == "OUT_OF_ORDER_SEQUENCE_NUMBER"
    offsets = [world.produce(numbered(n)).base_offset for n in range(6)]
    world.restart()
    assert [world.produce(numbered(n)).base_offset for n in range(1, 6)] == offsets[1:]
    assert code(0) == code(7) == "OUT_OF_ORDER_SEQUENCE_NUMBER"
    assert code(0, epoch=1) == "NONE"
    assert code(6) == "INVALID_PRODUCER_EPOCH"
    assert b"".join(world.values()) == b"0123450"


@pytest.mark.parametrize("stored", [0, 1])
def test_a_gap_that_a_retry_will_fill_is_no_sequence_error(world, stored):
    """Unless the producer goes on without the batch that failed."""
    for sequence in range(stored):
        world.produce(numbered(sequence))
    disk = world.node(1).disk
    disk.faults.capacity_bytes = disk.volume.used_bytes()
    world.run(5)
    *codes, again = (world.produce(numbered(stored + n)).error_code for n in (0, 1, 2, 1))
    assert codes == [ErrorCode.KAFKA_STORAGE_ERROR] * 3
    assert ErrorCode(again).name == ("UNKNOWN_PRODUCER_ID", "OUT_OF_ORDER_SEQUENCE_NUMBER")[stored]


@of_three
@pytest.mark.parametrize("copied", [False, True])
def test_five_in_flight_over_a_failover(world, copied):
    """Sent again to the next leader, whether it has them or not."""
    old, log = world.leader, world.partition().log
    end = log.end.end
    for sequence in range(5):
        world.client.send(producing(numbered(sequence)))
    witness = world.partition(old % 3 + 1).log if copied else log
    world.wait(lambda: witness.end.end >= end + (5 if copied else 1))
    world.cluster.kill(world.node(old), power_cut=False)
    world.connect(old)
    for sequence in range(5):
        world.client.send(producing(numbered(sequence)))
    offsets = [produced(world.client.answer()).base_offset for _ in range(5)]
    events = {offset: Event(b"%d" % n) for n, offset in enumerate(offsets)}
    assert read_batches(world.fetch(0).records) == events
    assert offsets == sorted(set(offsets))


@of_three
def test_without_a_majority_nothing_is_acknowledged_or_shown(world):
    writer, waiter = world.another(), world.another()
    waiter.send(fetching(0, max_wait_ms=60_000))
    end, began = world.partition().log.end.end, world.scheduler.now
    for node in world.followers():
        world.cluster.kill(node, power_cut=False)
    for sequence in range(5):
        writer.send(producing(numbered(sequence), acks=1))
    assert world.produce(batch(), timeout_ms=20).error_code == ErrorCode.REQUEST_TIMED_OUT
    assert world.partition().log.end.end >= end + 5
    found = world.fetch(0)
    assert (found.error_code, found.high_watermark, found.records) == (0, 0, b"")
    assert world.look_up(LATEST) == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert {produced(writer.answer()).error_code for _ in range(5)} == {ErrorCode.REQUEST_TIMED_OUT}
    assert fetched(waiter.answer()).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert world.scheduler.now - began < 30
    assert world.parts(world.leader).data.produce_budget.used == 0


@of_three
def test_batches_hold_their_memory_until_they_are_settled(world):
    """Neither a timeout nor the end of the connection releases it, because the batches remain."""
    budget = world.parts(world.leader).data.produce_budget
    for node in world.followers():
        world.cluster.kill(node, power_cut=False)
    for _ in range(4):
        assert world.produce(batch(), timeout_ms=5).error_code == ErrorCode.REQUEST_TIMED_OUT
    world.client.close()
    world.run(0.05)
    assert budget.used > 4 * len(batch())
    world.wait(lambda: not world.partition().is_leader)
    world.run(0.05)
    assert budget.used == 0


def test_a_long_poll_ends_with_enough_bytes_or_in_time(world):
    waiter = world.another()
    waiter.send(fetching(0, 0, min_bytes=3 * len(batch()), max_wait_ms=30_000))
    for partition in (0, 1, 0):
        assert not waiter.answers
        world.produce(batch(), partition=partition)
        world.run(1)
    assert waiter.answers
    found = waiter.answer().responses[0].partitions
    assert [len(read_batches(each.records)) for each in found] == [2, 1]
    began = world.scheduler.now
    assert world.fetch(0, min_bytes=MIB, max_wait_ms=2_000).records == found[0].records
    assert 2 <= world.scheduler.now - began < 2.5
    waiter.send(fetching(0, min_bytes=MIB, max_wait_ms=30_000))
    world.run(1)
    waiter.close()
    world.run(1)
    assert not world.partition()._watchers


def test_only_the_first_batch_exceeds_max_bytes(world):
    def counts(**limits):
        answer = world.client.ask(fetching(0, 0, min_bytes=MIB, max_wait_ms=60_000, **limits))
        return [len(each.records) / len(sent) for each in answer.responses[0].partitions]

    sent, began = batch([Event(bytes(10_000))]), world.scheduler.now
    for partition in (0, 1) * 3:
        world.produce(sent, partition=partition)
    assert counts(each=1) == counts(max_bytes=0) == counts(max_bytes=15_000) == [1, 0]
    assert counts(each=25_000) == [2, 2]
    assert counts(max_bytes=45_000) == [3, 1]
    assert world.scheduler.now - began < 30


def test_a_fetch_returns_many_batches_of_both_formats_in_order(world, monkeypatch):
    monkeypatch.setattr(fetch, "BATCHES_PER_TURN", 2)
    values = [b"%d" % n for n in range(12)]
    for n, value in enumerate(values):
        if n % 4 == 3:
            entry = {"topic_id": world.topic_id, "batch": native_batch(value)}
            assert (
                not world.open("Produce", world.admin).ask(entries=[entry]).results[0].error.message
            )
        else:
            assert world.produce(batch([Event(value)])).error_code == 0
    for skipped in range(5):
        assert world.values(skipped) == values[skipped:]


def native_batch(value):
    payload = RecordSet(records=[{"value": value}]).SerializeToString()
    made = good_batch(payload=payload, uncompressed_bytes=len(payload))
    made.record_count, made.last_offset_delta = 1, 0
    made.payload_crc32c = payload_crc32c(made, payload)
    return made


def test_dense_offsets_count_records(world):
    for offset in range(3):
        assert world.produce(numbered(offset)).base_offset == offset
        world.restart()
        assert world.produce(numbered(offset)).base_offset == offset
    world.trim(1)
    assert (world.look_up(EARLIEST), world.look_up(LATEST)) == ((1, -1), (3, -1))
    assert (world.values(1), world.fetch(3, max_wait_ms=0).high_watermark) == ([b"1", b"2"], 3)
    assert world.fetch(0).error_code == world.fetch(4).error_code == 1


@pytest.mark.usefixtures("old_topics")
def test_control_entries_are_no_lag_and_stop_nobody(world):
    assert world.look_up(EARLIEST) == world.look_up(LATEST) == (0, -1)
    end = world.produce(batch()).base_offset + 1
    world.restart()
    native_end = world.partition().readable_end
    assert world.look_up(LATEST)[0] == world.fetch(end).high_watermark == end < native_end
    assert world.fetch(native_end).high_watermark == native_end
    world.trim(native_end)
    assert world.look_up(EARLIEST) == world.look_up(LATEST) == (end, -1)
    later = world.produce(batch()).base_offset
    for _ in range(2):
        assert list(read_batches(world.fetch(end, each=1).records)) == [later]
        assert world.fetch(end - 1).error_code == ErrorCode.OFFSET_OUT_OF_RANGE
        world.run(20)
        world.restart()


def test_look_ups_and_trims_inside_of_a_batch(world):
    assert world.look_up(MAX_TIMESTAMP) == (-1, -1)
    world.produce(batch([Event(timestamp_ms=BASE_MS + 5_000)]))
    base = world.produce(batch(KINDS, "snappy")).base_offset
    world.produce(batch(KINDS))
    world.trim(base + 2)
    assert world.look_up(EARLIEST) == (base + 2, -1)
    assert world.look_up(BASE_MS + 6) == world.look_up(MAX_TIMESTAMP) == (base + 2, BASE_MS + 900)
    assert world.look_up(BASE_MS + 901) == (-1, -1)
    of_lag = {"topic_id": world.topic_id, "spec": OFFSET_SPEC_RECORD, "offset": base + 1}
    (answer,) = world.call("ListOffsets", world.admin, queries=[of_lag]).answers
    assert (answer.offset, answer.timestamp_ms) == (base + 2, BASE_MS + 900)


@pytest.mark.long
def test_native_readers_get_a_large_batch_within_their_credit(world):
    values = [b"%d" % n for n in range(16_400)]
    base = world.produce(batch([Event(value) for value in values], "gzip")).base_offset
    world.restart()
    stream = world.open("Fetch", world.admin)
    stream.send(partitions=[{"topic_id": world.topic_id, "offset": base}], credit_bytes=1)
    world.run(1)
    assert [each.next_offset for each in stream.responses] == [base + 16_384]
    assert stream.ask(credit_bytes=MIB).batches[0].record_count == 16
    subscription = world.open("Subscribe", world.admin)
    subscription.send(topic="t", offsets=[{"partition": 0, "offset": base + 16_380}])
    world.run(1)
    assert [r.value for each in subscription.responses for r in each.records] == values[16_380:]


def test_requests_wait_for_the_budgets_of_the_node(world):
    data, loop = world.parts(1).data, world.node(1).life.loop
    for budget, body in (
        (data.produce_budget, producing(batch())),
        (data.fetch_budget, fetching(0)),
    ):
        budget.overdraw(budget.limit, "admin")
        world.client.send(body)
        world.run(1)
        assert not world.client.answers
        loop.call_soon(budget.give_back, budget.limit, "admin")
        assert world.client.answer()
        assert budget.used == 0


def test_rights_also_when_they_are_revoked_during_a_long_poll(world):
    denied = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    reader = world.another(world.user("reader", "READ topic t"))
    world.client = world.another(world.user("writer", "WRITE topic t"))
    world.create("other")
    assert (
        world.fetch(0).error_code == produced(reader.ask(producing(batch()))).error_code == denied
    )
    for topic in ("other", "none"):
        assert world.produce(batch(), topic).error_code == world.look_up(LATEST, topic) == denied
    assert fetched(reader.ask(fetching(0))).error_code == 0
    reader.send(fetching(0, max_wait_ms=30_000))
    world.run(1)
    world.alter(remove=[acl("reader", "READ topic t")])
    assert world.produce(batch()).error_code == 0
    found = fetched(reader.answer())
    assert (found.error_code, found.high_watermark, found.records) == (denied, -1, b"")
