"""Transactional producers that speak Kafka's protocol to whole nodes in virtual time."""

from streamlog.model.batch import iterate_frames
from streamlog.model.kafka_records import records_of
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.add_offsets_to_txn import AddOffsetsToTxnRequest
from streamlog.protocols.kafka.messages.add_partitions_to_txn import (
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnTopic,
)
from streamlog.protocols.kafka.messages.end_txn import EndTxnRequest
from streamlog.protocols.kafka.messages.find_coordinator import FindCoordinatorRequest
from streamlog.protocols.kafka.messages.init_producer_id import InitProducerIdRequest
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from streamlog.protocols.kafka.messages.txn_offset_commit import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from tests.support.kafka_batches import Event, batch
from tests.support.simulated.compacted_world import CompactedWorld
from tests.support.simulated.kafka_world import KafkaWorld

TRANSACTIONAL = 16
PLAIN = {"cleanup.policy": "delete", "max.compaction.lag.ms": None, "retention.ms": "-1"}


class TransactionWorld(KafkaWorld, CompactedWorld):
    """The topics "c" and "t" have one partition each. "c" has these settings beside PLAIN."""

    def __init__(self, config=(), **options):
        super().__init__({**PLAIN, **dict(config)}, groups_partitions=1, **options)
        for key_type in (0, 1):
            self.kafka(token=self.admin).ask(FindCoordinatorRequest("x", key_type), 2)
        self.run(2)

    def leader_of(self, topic):
        def leaders():
            known = self.parts(self.up()[0]).cluster.view.topic(topic)
            assert known is not None
            found = {n: self.parts(n).data.partitions.find(known.topic_id, 0) for n in self.up()}
            return [n for n, partition in found.items() if partition.group.is_established_leader]

        self.wait(lambda: len(leaders()) == 1)
        self.run(0.2)  # A coordinator loads its state.
        return leaders()[0]

    def connect(self, topic, token=""):
        return self.kafka(self.leader_of(topic), token or self.admin)

    def producer(self, name="p", **options):
        producer = Producer(self, name, **options)
        assert producer.init() == ErrorCode.NONE
        return producer

    def values(self, number=None):
        """Return the values in "c" that a replica gives to committed readers."""
        number, values = number or self.leader(), []
        partition = self.replica(number)
        offset = partition.start
        while partition.has_data_at(offset):
            frames = self.at(number, partition.read(offset, 1 << 20))
            for at, header in iterate_frames(frames):
                if not header.control:
                    values += [
                        each.value for each in records_of(header, header.payload(frames, at))
                    ]
                offset = header.end_offset
        return values


class Producer:
    """Each method sends one request on a new connection, and returns its code.

    With `own_epochs`, the producer follows KIP-890.
    """

    def __init__(self, world, name, *, own_epochs=False, timeout_ms=60_000, token=""):
        self.world, self.name, self.own_epochs = world, name, own_epochs
        self.timeout_ms, self.token = timeout_ms, token
        self.identity, self.sequences = (-1, -1), {}

    def _ask(self, topic, request, version=None):
        connection = self.world.connect(topic, self.token)
        answer = connection.ask(request, version)
        connection.close()
        return answer

    def _continue_as(self, answer):
        if not answer.error_code:
            self.identity, self.sequences = (answer.producer_id, answer.producer_epoch), {}

    def init(self):
        request = InitProducerIdRequest(self.name, self.timeout_ms, *self.identity)
        self._continue_as(answer := self._ask("__transactions", request))
        return answer.error_code

    def adding(self, *topics):
        named = [AddPartitionsToTxnTopic(topic, [0]) for topic in topics]
        return AddPartitionsToTxnRequest(self.name, *self.identity, named)

    def add(self, *topics):
        results = self._ask("__transactions", self.adding(*topics)).results_by_topic_v3_and_below
        codes = [each.results_by_partition[0].partition_error_code for each in results]
        return codes[0] if len(codes) == 1 else codes

    def producing(self, value, topic="c", key=None):
        """Return the next batch's request and its version."""
        producer, epoch = self.identity
        sequence = self.sequences.get(topic, 0)
        self.sequences[topic] = sequence + 1
        events = [
            Event(value, key, timestamp_ms=self.world.parts(self.world.up()[0]).clock.wall_ms())
        ]
        records = batch(
            events, attributes=TRANSACTIONAL, producer=producer, epoch=epoch, sequence=sequence
        )
        data = [TopicProduceData(topic, [PartitionProduceData(0, records)])]
        return ProduceRequest(self.name, -1, 60_000, data), 12 if self.own_epochs else 11

    def produce(self, value, topic="c", key=None):
        answer = self._ask(topic, *self.producing(value, topic, key))
        if code := answer.responses[0].partition_responses[0].error_code:
            self.sequences[topic] -= 1
        return code

    def write(self, *values, topic="c", key=None):
        """Add the topic if the flow needs that, and produce. Every step must succeed."""
        assert self.own_epochs or self.add(topic) == ErrorCode.NONE
        assert [self.produce(value, topic, key) for value in values] == [0] * len(values)

    def adding_group(self):
        return AddOffsetsToTxnRequest(self.name, *self.identity, "g")

    def add_group(self):
        return self._ask("__transactions", self.adding_group()).error_code

    def staging(self, offset, by=()):
        """Return the request for partition 0 of "t" in the group "g", and its version."""
        topics = [TxnOffsetCommitRequestTopic("t", [TxnOffsetCommitRequestPartition(0, offset)])]
        request = TxnOffsetCommitRequest(self.name, "g", *self.identity, *by)
        request.topics = topics
        return request, 5 if self.own_epochs else 4

    def stage(self, offset, by=()):
        answer = self._ask("__consumer_offsets", *self.staging(offset, by))
        return answer.topics[0].partitions[0].error_code

    def ending(self, commit):
        return EndTxnRequest(self.name, *self.identity, commit), 5 if self.own_epochs else 4

    def end(self, commit):
        answer = self._ask("__transactions", *self.ending(commit))
        if self.own_epochs:
            self._continue_as(answer)
        return answer.error_code

    def commit(self):
        return self.end(True)

    def abort(self):
        return self.end(False)
