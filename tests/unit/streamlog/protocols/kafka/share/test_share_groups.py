"""Share groups at whole nodes in virtual time: the group "q" is the queue "q"."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.cluster.metadata.stored_access import entries_to_proto
from streamlog.model.access.entries import Quota
from streamlog.protocols.kafka.errors import ErrorCode as Code
from streamlog.protocols.kafka.messages import share_acknowledge, share_fetch
from streamlog.protocols.kafka.messages.metadata import MetadataRequest
from streamlog.protocols.kafka.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from streamlog.protocols.kafka.share import sessions
from streamlog.protocols.kafka.share.acknowledgements import ACCEPT, REJECT, RELEASE
from streamlog.queues.core.open_messages import READ_AHEAD_MESSAGES
from tests.support.kafka_batches import BASE_MS, Event, read_batches
from tests.support.simulated.closed_world import acl
from tests.support.simulated.kafka_world import KafkaWorld
from tests.support.simulated.queue_world import QueueWorld, values


class World(KafkaWorld, QueueWorld):
    def fill(self, *sent, partition=0, topic="t"):
        records = [each if isinstance(each, dict) else {"value": each} for each in sent]
        self.send(*({**each, "partition": partition} for each in records), topic=topic)

    def topics(self):
        return [each.topic for each in self.ask("DescribeQueue").queue.definition.bindings]


class Member:
    """Its session has some partitions of one topic."""

    def __init__(self, world, topic="t", partitions=(0,), token="", node=1):
        self.client, self.partitions = world.kafka(node, token or world.admin), partitions
        listed = world.kafka(node, world.admin).ask(MetadataRequest(None)).topics
        self.uuid = next(each.topic_id for each in listed if each.name == topic)
        self.epoch = self.session_epoch = 0

    def beat(self, *topics):
        """The numbers of partitions that it is assigned, if it is told any."""
        request = ShareGroupHeartbeatRequest("q", "m", self.epoch, None, [*topics] or None)
        self.answer = self.client.ask(request)
        self.epoch = self.answer.member_epoch
        told = self.answer.assignment
        return told and [len(each.partitions) for each in told.topic_partitions]

    def fetch(self, *batches, count=1_000, wait_ms=100, forget=()):
        """Values by offset; `deliveries` and `events` have the same keys."""
        acks = [share_fetch.AcknowledgementBatch(*each) for each in batches]
        named = [share_fetch.FetchPartition(n, acks) for n in self.partitions]
        request = share_fetch.ShareFetchRequest("q", "m", self.session_epoch, wait_ms)
        request.max_records, self.session_epoch = count, self.session_epoch + 1
        if acks or request.share_session_epoch == 0:
            request.topics = [share_fetch.FetchTopic(self.uuid, named)]
        request.forgotten_topics_data = [share_fetch.ForgottenTopic(self.uuid, forget)]
        self.answer = self.client.ask(request)
        self.told = [each for topic in self.answer.responses for each in topic.partitions]
        self.events, self.deliveries = {}, {}
        for each in self.told:
            self.events |= read_batches(each.records)
            for run in each.acquired_records:
                offsets = range(run.first_offset, run.last_offset + 1)
                self.deliveries |= dict.fromkeys(offsets, run.delivery_count)
        assert list(self.events) == list(self.deliveries)
        return {offset: each.value for offset, each in self.events.items()}

    def acknowledge(self, *batches, close=False):
        acks = [share_acknowledge.AcknowledgementBatch(*each) for each in batches]
        named = [share_acknowledge.AcknowledgePartition(self.partitions[0], acks)]
        topics = [share_acknowledge.AcknowledgeTopic(self.uuid, named)]
        epoch, self.session_epoch = -1 if close else self.session_epoch, self.session_epoch + 1
        answer = self.client.ask(share_acknowledge.ShareAcknowledgeRequest("q", "m", epoch, topics))
        return answer.error_code or answer.responses[0].partitions[0].error_code


def world_of(**settings):
    with silence():
        made = World(partitions=2, **settings)
        yield made
        made.dispose()


@pytest.fixture
def world():
    yield from world_of()


@pytest.fixture
def three():
    yield from world_of(nodes=3)


def test_the_first_member_makes_the_queue_and_it_begins_at_the_end(world):
    world.fill(b"old")
    a = Member(world)
    assert (a.beat("t", "later"), a.beat(), a.epoch) == ([2], None, 1)
    world.fill(b"accepted", b"released", b"rejected")
    first, _, last = a.fetch()
    assert a.answer.acquisition_lock_timeout_ms == 30_000
    assert a.fetch((first, last, [ACCEPT, RELEASE, REJECT])) == {first + 1: b"released"}
    assert a.deliveries == {first + 1: 2}
    world.create("dead", [{"topic": "q.dlq"}], dead_letter_topic="")
    assert values(world.receive(queue="dead", wait_ms=5_000)) == [b"rejected"]
    assert (world.status().totals.acknowledged, world.status().leased) == (1, 1)
    world.topic("later")
    assert (a.beat(), a.epoch, world.topics()) == ([2, 1], 2, ["t", "later"])


@pytest.mark.long
def test_a_quota_holds_back_new_records_and_never_an_acknowledgement(world):
    a = Member(world)
    a.beat("t")
    world.fill(*[bytes(20_000)] * 4)
    world.alter(Quota("admin", fetch_bytes_per_second=1_000, calls_per_second=1))
    began_s = world.scheduler.now
    first, second = a.fetch(count=2)
    assert a.answer.throttle_time_ms == 1_000
    assert not a.fetch((first, first, [ACCEPT]))
    assert a.acknowledge((second, second, [ACCEPT])) == 0
    assert world.scheduler.now - began_s < 0.5
    assert (world.status().totals.acknowledged, world.status().leased) == (2, 0)
    while not a.fetch():
        assert a.answer.error_code == 0
    assert 38 < world.scheduler.now - began_s < 42
    assert [*a.deliveries.values()] == [1, 1]


def test_a_member_makes_a_deleted_queue_anew(world):
    a = Member(world)
    a.beat("t")
    world.ask("DeleteQueue")
    assert (a.fetch(), a.told[0].error_code) == ({}, Code.NOT_LEADER_OR_FOLLOWER)
    world.run(31)
    assert (a.beat(), a.answer.error_code, world.topics()) == (None, 0, ["t"])


def test_members_bind_no_topic_to_a_queue_of_somebody_else(world):
    world.create()
    world.topic("u")
    a = Member(world)
    assert (a.beat("u"), a.answer.error_code) == (None, Code.INVALID_REQUEST)
    assert "queue q reads t, not u" in a.answer.error_message
    assert world.topics() == ["t"]


def test_records_come_whole_and_only_those_that_the_queue_passes(world):
    world.create(bindings=[{"topic": "t", "filter": {"key_pattern": "eu.*"}}])
    headers = [{"name": "a", "value": b"\0"}, {"name": "none"}]
    world.fill(
        {"key": b"eu.1", "value": b"1", "headers": headers, "timestamp_ms": BASE_MS},
        {"key": b"eu.2", "timestamp_ms": BASE_MS - 5},
        {"key": b"us.3", "value": b"3"},
        {"key": b"eu.4", "value": b"", "timestamp_ms": 7},
    )
    first = min((a := Member(world)).fetch())
    assert a.events == {
        first: Event(b"1", b"eu.1", (("a", b"\0"), ("none", None)), BASE_MS),
        first + 1: Event(None, b"eu.2", (), BASE_MS - 5),
        first + 3: Event(b"", b"eu.4", (), 7),
    }


def test_a_lease_excludes_other_members_and_native_workers_until_it_ends(world):
    world.create(lease_ms="5s")
    world.fill(b"1", b"2", b"3")
    a, b = Member(world), Member(world)
    (offset,) = a.fetch(count=1)
    assert (values(world.receive(1)), [*b.fetch().values()]) == ([b"2"], [b"3"])
    assert b.acknowledge((offset, offset, [ACCEPT])) == Code.INVALID_RECORD_STATE
    world.run(5)
    assert b.fetch()[offset] == b"1"
    assert a.acknowledge((offset, offset, [ACCEPT])) == Code.INVALID_RECORD_STATE
    assert b.acknowledge((offset, offset, [ACCEPT])) == 0
    assert world.status().totals.acknowledged == 1


@pytest.mark.long
def test_a_session_gets_its_partitions_only_and_waits_for_no_backlog_of_others(world):
    world.create()
    for _ in range(2 * READ_AHEAD_MESSAGES // 500):
        world.fill(*[b"nobody's"] * 500)
    world.run(1)
    world.fill(b"mine", partition=1)
    world.run(3)
    a = Member(world, partitions=[1])
    assert [*a.fetch().values()] == [b"mine"]
    world.fill(b"forgotten", partition=1)
    world.run(3)
    assert a.fetch(forget=[1]) == {}
    assert world.status().leased == 1


def test_a_long_poll_ends_with_the_first_record_of_its_partitions(world):
    world.create()
    a = Member(world, partitions=[1])
    for seconds, number in ((1, 0), (2, 1)):
        sent = [{"value": b"%d" % number, "partition": number}]
        sending = world.calling("Publish", world.admin, topic="t", records=sent)
        world.loop.call_later(seconds, world.loop.create_task, sending)
    began = world.loop.time()
    assert [*a.fetch(wait_ms=20_000).values()] == [b"1"]
    assert 2 <= world.loop.time() - began < 2.5


def test_a_redriven_record_goes_to_a_session_of_its_first_partition(world):
    world.create()
    world.fill(b"again", partition=1)
    other, a = Member(world, partitions=[0]), Member(world, partitions=[1])
    (offset,) = a.fetch()
    assert a.acknowledge((offset, offset, [REJECT])) == 0
    (letter,) = world.dead_letters()
    topic = world.call("DescribeTopic", world.admin, name="dlq").topic
    place = {"partition": letter.partition, "letters": [{"offset": letter.offset}]}
    world.ask("ResolveDeadLetters", topic="dlq", topic_id=topic.topic_id, redrive=True, **place)
    assert (other.fetch(), other.fetch(), other.fetch()) == ({}, {}, {})
    assert world.status().totals.deliveries == 2
    assert (a.fetch(), a.deliveries) == ({offset: b"again"}, {offset: 1})
    assert (a.acknowledge((offset, offset, [ACCEPT])), world.status().leased) == (0, 0)


def test_without_a_dead_letter_topic_a_rejected_record_is_done(world):
    world.create(dead_letter_topic="", lease_ms="1s", backoff_ms=0)
    world.fill(b"rejected", b"released")
    first, last = (a := Member(world)).fetch()
    assert a.acknowledge((first, last, [REJECT, RELEASE])) == 0
    world.run(2)
    assert a.fetch() == {last: b"released"}


def test_closing_gives_back_what_is_not_acknowledged_and_counts_no_delivery(world):
    world.create()
    world.fill(b"done", b"never seen")
    a, b = Member(world), Member(world)
    first, last = a.fetch()
    assert a.acknowledge((first, first, [ACCEPT]), close=True) == 0
    assert (b.fetch(), b.deliveries) == ({last: b"never seen"}, {last: 1})
    assert a.acknowledge() == Code.SHARE_SESSION_NOT_FOUND


@pytest.mark.long
def test_leases_and_acknowledgements_outlast_the_coordinator(three):
    three.create()
    three.fill(b"before", b"after", b"held")
    old = three.status().coordinator
    three.via = old % 3 + 1
    a, b = Member(three, node=three.via), Member(three, node=three.via)
    before, after, held = a.fetch()
    assert a.acknowledge((before, before, [ACCEPT])) == 0
    three.cluster.kill(three.node(old), power_cut=True)
    three.run(10)
    assert (b.fetch(), a.acknowledge((after, after, [ACCEPT]))) == ({}, 0)
    three.run(60)
    assert b.fetch() == {held: b"held"}


def test_a_partition_with_a_wrong_acknowledgement_changes_nothing(world):
    world.create()
    world.fill(b"0", b"1")
    first = min((a := Member(world)).fetch())
    for batches, code in (
        ([(0, 2**62, [ACCEPT])], Code.INVALID_RECORD_STATE),
        ([(0, 0, [ACCEPT]), (5, 5, [ACCEPT])], Code.INVALID_RECORD_STATE),
        ([(1, 1, [ACCEPT]), (0, 0, [ACCEPT])], Code.INVALID_REQUEST),
        ([(0, 1, [ACCEPT]), (1, 1, [REJECT])], Code.INVALID_REQUEST),
        ([(1, 0, [ACCEPT])], Code.INVALID_REQUEST),
        ([(0, 1, [ACCEPT] * 3)], Code.INVALID_REQUEST),
        ([(0, 1, [ACCEPT, 4])], Code.INVALID_REQUEST),
    ):
        answer = a.acknowledge(*((first + i, first + j, types) for i, j, types in batches))
        assert (answer, world.status().leased) == (code, 2), batches
    assert a.acknowledge((first, first + 1, [ACCEPT])) == 0


def test_a_session_keeps_a_bounded_number_of_receipts(world, monkeypatch):
    monkeypatch.setattr(sessions, "RECEIPTS_MAX", 2)
    world.create()
    world.fill(b"0", b"1", b"2")
    first, second, last = (a := Member(world)).fetch()
    assert a.acknowledge((first, first, [ACCEPT])) == Code.INVALID_RECORD_STATE
    assert a.acknowledge((second, last, [ACCEPT])) == 0


def test_a_worker_needs_read_on_group_and_topic_and_more_to_make_the_queue(world):
    token = world.user("ann", "READ GROUP q", "READ TOPIC t")
    a = Member(world, token=token)
    assert (a.beat("t"), a.answer.error_code) == (None, Code.GROUP_AUTHORIZATION_FAILED)
    assert "`streamlog queue create q --topic t`" in a.answer.error_message
    assert world.outcome("DescribeTopic", world.admin, name="q.dlq") == "UNKNOWN_TOPIC"
    world.create()
    world.fill(b"secret", b"secret")
    assert a.beat("t") == [2]
    (offset,) = a.fetch(count=1)
    world.alter(remove=[acl("User:ann", "READ TOPIC t")])
    assert (a.beat(), a.answer.error_code) == (None, Code.TOPIC_AUTHORIZATION_FAILED)
    assert (a.fetch(), a.told[0].error_code) == ({}, Code.TOPIC_AUTHORIZATION_FAILED)
    assert a.acknowledge((offset, offset, [ACCEPT])) == Code.TOPIC_AUTHORIZATION_FAILED
    b = Member(world, token=world.user("bob", "READ TOPIC t"))
    assert (b.fetch(), b.answer.error_code) == ({}, Code.GROUP_AUTHORIZATION_FAILED)
    assert world.status().totals.deliveries == 1


@pytest.mark.parametrize("right", ["READ GROUP q", "READ TOPIC t"])
def test_a_long_poll_does_not_outlast_a_right(world, right):
    world.create()
    a = Member(world, token=world.user("ann", "READ GROUP q", "READ TOPIC t"))
    revoking = world.calling(
        "AlterAccess", world.admin, remove=entries_to_proto([acl("ann", right)])
    )
    sent = [{"value": b"secret", "partition": 0}]
    sending = world.calling("Publish", world.admin, topic="t", records=sent)
    world.loop.call_later(1, world.loop.create_task, revoking)
    world.loop.call_later(2, world.loop.create_task, sending)
    assert (a.fetch(wait_ms=9_000), a.told[0].error_code) == ({}, Code.TOPIC_AUTHORIZATION_FAILED)
