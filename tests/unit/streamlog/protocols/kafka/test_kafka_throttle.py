"""A quota slows Kafka's clients down without harming them. Whole nodes run in virtual time."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.model.access.entries import Quota
from streamlog.model.access.rules import QuotaKind
from streamlog.protocols.kafka.errors import ErrorCode as Code
from streamlog.protocols.kafka.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
)
from streamlog.protocols.kafka.messages.create_topics import CreatableTopic, CreateTopicsRequest
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.kafka.messages.find_coordinator import FindCoordinatorRequest
from streamlog.protocols.kafka.messages.heartbeat import HeartbeatRequest
from streamlog.protocols.kafka.messages.join_group import JoinGroupRequest
from streamlog.protocols.kafka.messages.leave_group import LeaveGroupRequest
from streamlog.protocols.kafka.messages.metadata import MetadataRequest
from streamlog.protocols.kafka.messages.offset_commit import OffsetCommitRequest
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from streamlog.protocols.kafka.messages.share_acknowledge import ShareAcknowledgeRequest
from streamlog.protocols.kafka.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from streamlog.protocols.kafka.messages.sync_group import SyncGroupRequest
from tests.support.kafka_batches import Event, batch, read_batches
from tests.support.simulated.kafka_group_world import KafkaGroupWorld

RATE = 1_000
AT_ONCE_S = 0.2
KEEP_ALIVE = [
    HeartbeatRequest("g", 1, "m"),
    ConsumerGroupHeartbeatRequest("g", "m", 1),
    ShareGroupHeartbeatRequest("q", "m", 1),
    ShareAcknowledgeRequest("q", "m", 1),
    JoinGroupRequest("g"),
    SyncGroupRequest("g", 1, "m"),
    LeaveGroupRequest("g"),
    OffsetCommitRequest("g", 1, "m"),
    FindCoordinatorRequest(coordinator_keys=["g"]),
]


class World(KafkaGroupWorld):
    def __init__(self):
        super().__init__(1)
        self.key = self.user("slow", "ALL topic *", "ALL group *")

    def slow(self, **rates):
        """Set the user's quota, if one is given, and open a connection of that user."""
        if rates:
            self.alter(Quota("slow", **rates))
        return self.connect(self.key)

    def timed(self, work, *arguments):
        began_s = self.scheduler.now
        return work(*arguments), self.scheduler.now - began_s

    def stored(self):
        """The first byte of each record."""
        records = fetched(self.connect().ask(fetching())).records
        return [each.value[0] for each in read_batches(records).values()]


@pytest.fixture
def world():
    with silence():
        made = World()
        yield made
        made.dispose()


def producing(number, seconds, acks=-1):
    """A request that takes this many seconds of the quota."""
    records = batch([Event(bytes([number]) * (int(seconds * RATE) - 100))])
    data = [TopicProduceData("t", [PartitionProduceData(0, records)])]
    return ProduceRequest(acks=acks, timeout_ms=30_000, topic_data=data)


def code(response):
    return response.responses[0].partition_responses[0].error_code


def fetching(offset=0):
    wanted = FetchPartition(0, fetch_offset=offset, partition_max_bytes=1 << 20)
    return FetchRequest(topics=[FetchTopic("t", partitions=[wanted])], min_bytes=1)


def fetched(response):
    return response.responses[0].partitions[0]


@pytest.mark.long
@pytest.mark.parametrize("version", [3, 9])
def test_producers_that_pause_as_told_are_answered_at_once_and_share_the_rate(world, version):
    clients = [world.slow(produce_bytes_per_second=RATE), world.slow()]
    assert [code(each.ask(producing(0, 0.25))) for each in clients] == [0, 0]
    began_s, due_s = world.scheduler.now, [0.0, 0.0]
    for number in range(1, 7):
        world.run(max(0, due_s[number % 2] - world.scheduler.now))
        answer, took_s = world.timed(clients[number % 2].ask, producing(number, 20), version)
        assert (code(answer), took_s < AT_ONCE_S) == (0, True)
        due_s[number % 2] = world.scheduler.now + answer.throttle_time_ms / 1_000
    assert 118 < max(due_s) - began_s < 122
    assert world.stored() == [0, *range(7)]
    assert world.parts(1).access.quotas.throttled_ms[QuotaKind.PRODUCE] > 118_000


def test_a_producer_that_does_not_pause_is_held_to_the_rate(world):
    client = world.slow(produce_bytes_per_second=RATE)
    for number in range(6):
        client.send(producing(number, 2))
    codes, took_s = world.timed(lambda: [code(client.answer()) for _ in range(6)])
    assert (codes, world.stored()) == ([0] * 6, [*range(6)])
    assert 8 < took_s < 10


@pytest.mark.long
def test_pipelined_requests_are_refused_before_they_time_out_and_keep_their_order(world):
    """The client behaves as librdkafka does: it sends all that it has, and repeats what fails."""
    client, left = world.slow(produce_bytes_per_second=RATE), [*range(5)]
    began_s = world.scheduler.now
    while left:
        sent_s = world.scheduler.now
        for number in left:
            client.send(producing(number, 25))
        answers = {number: client.answer() for number in left}
        assert world.scheduler.now - sent_s < 15
        left = [number for number in left if code(answers[number])]
        for number in left:
            refusal = answers[number].responses[0].partition_responses[0]
            assert refusal.error_code == Code.NOT_ENOUGH_REPLICAS
            assert "slow is over its quota: produce_bytes_per_second" in refusal.error_message
            assert answers[number].throttle_time_ms > 0
        world.run(0.1)
    assert world.stored() == [*range(5)]
    assert 90 < world.scheduler.now - began_s < 105


def test_a_new_connection_does_not_escape_the_quota(world):
    assert code(world.slow(produce_bytes_per_second=RATE).ask(producing(0, 60))) == 0
    assert code(world.slow().ask(producing(1, 60))) == Code.NOT_ENOUGH_REPLICAS
    client = world.slow()
    client.send(producing(2, 60))
    world.run(1)
    world.alter(remove=[Quota("slow")])
    answer, took_s = world.timed(client.answer)
    assert (code(answer), answer.throttle_time_ms, took_s < 1) == (0, 0, True)
    assert world.stored() == [0, 2]


@pytest.mark.long
def test_requests_without_acknowledgement_wait_and_are_never_refused(world):
    client = world.slow(produce_bytes_per_second=RATE)
    for number in range(4):
        client.send(producing(number, 25, acks=0))
    world.run(40)
    assert world.stored() == [0, 1]
    world.run(40)
    assert (world.stored(), client.closed) == ([0, 1, 2, 3], False)


@pytest.mark.parametrize("acks", [0, -1])
def test_what_keeps_a_member_alive_is_not_stuck_behind_produce_requests(world, acks):
    world.slow(produce_bytes_per_second=RATE, calls_per_second=1)
    for body in KEEP_ALIVE:
        client = world.slow()
        for number in range(3):
            client.send(producing(number, 25, acks), 9)
        client.send(body)
        world.run(AT_ONCE_S)
        assert len(client.answers) == (4 if acks else 1), body
        assert client.answers[-1].throttle_time_ms == 0


def test_heartbeats_between_produce_requests_do_not_lift_the_quota(world):
    client = world.slow(produce_bytes_per_second=RATE)
    for number in range(20):
        client.send(producing(number, 2))
        client.send(KEEP_ALIVE[0])
    world.run(1)
    assert len(client.answers) == 40
    assert world.stored() == [0, 1, 2]
    # Clients pause the whole connection, so a member's connection is told short pauses only.
    assert max(each.throttle_time_ms for each in client.answers[1:]) == 1_000


def test_what_keeps_a_member_alive_is_not_counted(world):
    client = world.slow(calls_per_second=1, changes_per_second=1)
    joins = [ShareGroupHeartbeatRequest(f"q{n}", "m", 0, None, ["t"]) for n in range(4)]
    assert world.connect().ask(ShareGroupHeartbeatRequest("q", "m", 0, None, ["t"])).error_code == 0
    for body in KEEP_ALIVE * 3:
        answer, took_s = world.timed(client.ask, body)
        assert (answer.throttle_time_ms, took_s < AT_ONCE_S) == (0, True), body
    assert [client.ask(body).error_code for body in joins] == [0] * 4


@pytest.mark.parametrize("pauses", [True, False])
@pytest.mark.parametrize("version", [4, 12])
def test_a_fetch_over_the_quota_is_answered_without_records(world, version, pauses):
    for number in range(4):
        world.connect().ask(producing(number, 10))
    client, offset, values, requests = world.slow(fetch_bytes_per_second=RATE), 0, [], 0
    began_s = world.scheduler.now
    while len(values) < 4:
        answer, took_s = world.timed(client.ask, fetching(offset), version)
        assert took_s < (AT_ONCE_S if pauses else 1 + AT_ONCE_S)
        assert 0 <= answer.throttle_time_ms <= 1_000
        assert (fetched(answer).error_code, fetched(answer).high_watermark > offset) == (0, True)
        for at, event in read_batches(fetched(answer).records).items():
            offset, values = at + 1, [*values, event.value[0]]
        world.run(answer.throttle_time_ms / 1_000 if pauses else 0)
        requests += 1
    assert values == [0, 1, 2, 3]
    assert 28 < world.scheduler.now - began_s < 33
    assert requests < 40
    for _ in range(5):
        client.send(fetching(), version)
    client.send(KEEP_ALIVE[0])
    world.run(AT_ONCE_S)
    assert len(client.answers) == 6


def test_other_requests_are_told_to_pause_and_held_if_they_do_not(world):
    client = world.slow(calls_per_second=2)
    answers, took_s = world.timed(lambda: [client.ask(MetadataRequest([])) for _ in range(13)])
    assert 4.5 < took_s < 5.5
    assert 400 < answers[-1].throttle_time_ms <= 501


def test_a_change_over_the_quota_says_when_to_try_again(world):
    client = world.slow(changes_per_second=1)
    world.parts(1).access.quotas.charge("slow", QuotaKind.CHANGE, 5)
    answer = client.ask(CreateTopicsRequest([CreatableTopic("new", 1, 1)]))
    assert answer.topics[0].error_code == Code.THROTTLING_QUOTA_EXCEEDED
    assert answer.throttle_time_ms == 1_000
