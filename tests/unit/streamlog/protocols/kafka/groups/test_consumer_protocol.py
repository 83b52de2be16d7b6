"""ConsumerGroupHeartbeat and ConsumerGroupDescribe at whole nodes in virtual time."""

import pytest

from streamlog.protocols.kafka.errors import ErrorCode as Code
from streamlog.protocols.kafka.groups import consumer_heartbeat
from streamlog.protocols.kafka.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from streamlog.protocols.kafka.messages.consumer_group_heartbeat import (
    ConsumerGroupHeartbeatRequest,
    TopicPartitions,
)
from tests.support.simulated.closed_world import acl
from tests.support.simulated.kafka_group_world import commit, kafka_group_world


class Member:
    """Says only what has changed; `code` is that of its last heartbeat."""

    def __init__(self, world, member_id, topics="t", token="", version=1, **fields):
        self.world, self.client, self.version = world, world.connect(token), version
        self.member_id, self.epoch, self.told = member_id, 0, []
        self.beat(
            **{"subscribed_topic_names": list(topics), "rebalance_timeout_ms": 60_000, **fields}
        )

    def beat(self, **fields):
        fields = {"member_id": self.member_id, "member_epoch": self.epoch, **fields}
        self.answer = self.client.ask(ConsumerGroupHeartbeatRequest("g", **fields), self.version)
        self.code = self.answer.error_code
        if not self.code:
            self.member_id, self.epoch = self.answer.member_id, self.answer.member_epoch
        if self.answer.assignment:
            self.told = self.answer.assignment.topic_partitions
        return self.code

    def report(self):
        """What it is told then, as "t0 t1"."""
        assert not self.beat(topic_partitions=self.told)
        names = {topic_id.to_bytes(8): name for name, topic_id in self.world.ids.items()}
        return " ".join(f"{names[t.topic_id[8:]]}{n}" for t in self.told for n in t.partitions)


def describe(client):
    (group,) = client.ask(ConsumerGroupDescribeRequest(["g", "g"], True)).groups
    return group


def create(world, name):
    made = world.call("CreateTopic", world.admin, name=name, partition_count=1)
    world.ids[name] = made.topic.topic_id
    world.run(0.1)


@pytest.fixture
def world():
    with kafka_group_world(groups_consumer_session_timeout_ms=6_000) as made:
        yield made


@pytest.mark.long
def test_a_hand_over_waits_for_its_report_through_a_failover():
    with kafka_group_world(3) as world:
        a = Member(world, "a+/")
        assert a.report() == "t0 t1"
        b, old = Member(world, "", version=0), world.coordinator
        assert (a.report(), b.report()) == ("t0", "")
        assert b.answer.heartbeat_interval_ms == 100
        a.client = world.kafka(old % 3 + 1, world.admin)
        assert a.beat() == describe(a.client).error_code == Code.NOT_COORDINATOR
        world.cluster.kill(world.node(old), power_cut=True)
        a.client = b.client = world.connect()
        assert (a.beat(), b.report(), describe(a.client).group_state) == (0, "", "Reconciling")
        assert commit(a.client, ("t", 1, 5, ""), by=(a.epoch - 1, a.member_id)) == [0]
        assert (a.report(), b.report()) == ("t0", "t1")
        assert commit(a.client, ("t", 1, 6, ""), by=(a.epoch, a.member_id)) != [0]
        assert a.beat(member_epoch=1) == a.beat(member_epoch=99) == Code.FENCED_MEMBER_EPOCH
        assert (a.beat(member_epoch=-1), b.report()) == (0, "t0 t1")


def test_heartbeats_keep_the_session_and_write_nothing():
    settings = {"groups_consumer_session_timeout_ms": 6_000, "groups_no_progress_ms": 7_000}
    with kafka_group_world(**settings) as world:
        a = Member(world, "a", server_assignor="range", rebalance_timeout_ms=2**31 - 1)
        a.report()
        (coordinator,) = world.parts(1).consumer_groups.coordinators()
        before = coordinator.applied_end
        for _ in range(3):
            world.run(4)
            a.client = world.connect()
            assert a.beat(subscribed_topic_names=["t"], topic_partitions=a.told) == a.beat() == 0
        assert (a.answer.assignment, a.answer.heartbeat_interval_ms) == (None, 1_000)
        assert (coordinator.applied_end, describe(a.client).assignor_name) == (before, "range")
        world.run(6.5)
        assert a.beat() == Code.UNKNOWN_MEMBER_ID
        assert Member(world, "a").epoch > a.epoch


def test_who_gives_nothing_up_is_removed_after_its_rebalance_timeout(world):
    a, b = Member(world, "a", rebalance_timeout_ms=2_000), Member(world, "b")
    for code in (0, Code.UNKNOWN_MEMBER_ID):
        world.run(1.5)
        assert a.beat() == code
    assert b.report() == "t0 t1"


def test_a_static_member_keeps_its_place(world):
    a, b = Member(world, "a", instance_id="i"), Member(world, "b")
    assert Member(world, "c", instance_id="i").code == Code.UNRELEASED_INSTANCE_ID
    for successor in "ac":
        epoch = a.epoch
        assert a.beat(member_epoch=-2) == a.beat() == 0
        assert a.beat(member_epoch=epoch) == Code.FENCED_MEMBER_EPOCH
        assert describe(a.client).members[0].member_epoch == -2
        assert [each.connected for each in world.native("DescribeGroup").members] == [False, True]
        assert b.report() == "t1"
        a = Member(world, successor, instance_id="i")
        assert a.report() == "t0"
    assert a.beat(member_id="a", instance_id="i") == Code.FENCED_INSTANCE_ID
    assert (b.beat(member_epoch=-2), a.report()) == (0, "t0 t1")


def test_a_native_member_keeps_its_ids(world):
    join = {"group": "g", "member_id": "n", "instance_id": "i", "topics": ["t"]}
    world.open("Membership", world.admin).ask(join=join)
    assert Member(world, "n", instance_id="i").code == Code.INVALID_REQUEST
    assert Member(world, "a", instance_id="i").code == Code.UNRELEASED_INSTANCE_ID


def test_a_topic_comes_late_and_is_given_up_before_its_namesake_is_told(world):
    a = Member(world, "a", "v")
    assert a.report() == ""
    create(world, "v")
    assert a.report() == a.report() == "v0"
    world.call("DeleteTopic", world.admin, name="v")
    create(world, "v")
    assert a.beat() == a.beat() == len(a.told) == 0
    assert commit(a.client, ("v", 0, 5, ""), by=(a.epoch, "a")) != [0]
    assert a.report() == "v0"


def test_a_regex_comes_to_what_each_user_may_read(world):
    token = world.user("ann", "READ group g", "READ topic t*")
    a = Member(world, "a", "", token, subscribed_topic_regex="(^t.*)|(^u$)")
    assert a.report() == "t0 t1"
    assert Member(world, "b", "", subscribed_topic_regex="(^t.*)|(^u$)").report() == "u0 u1"
    world.alter(acl("ann", "READ topic t", deny=True))
    create(world, "tt")
    assert (a.report(), a.report(), a.report()) == ("", "tt0", "tt0")
    member = describe(a.client).members[0]
    assert (member.subscribed_topic_names, member.subscribed_topic_regex) == ([], "(^t.*)|(^u$)")
    assert a.beat(subscribed_topic_regex="") == len(a.told) == 0


def test_rights_count_at_every_heartbeat(world):
    token = world.user("ann")
    a = Member(world, "a", token=token)
    assert a.code == describe(a.client).error_code == Code.GROUP_AUTHORIZATION_FAILED
    world.alter(acl("ann", "READ group g"))
    assert Member(world, "a", token=token).code == Code.TOPIC_AUTHORIZATION_FAILED
    world.alter(acl("ann", "READ topic t"))
    a = Member(world, "a", token=token)
    assert describe(a.client).authorized_operations > 0 == a.code
    world.alter(remove=[acl("ann", "READ topic t")])
    assert (a.beat(), a.beat(member_epoch=-1)) == (Code.TOPIC_AUTHORIZATION_FAILED, 0)


def test_bad_requests_are_told_why_and_make_no_group(world, monkeypatch):
    def refused(code, words, member_id="a", **fields):
        answer = Member(world, member_id, **fields).answer
        assert (answer.error_code, words in answer.error_message) == (code, True)

    refused(Code.INVALID_REQUEST, "member id", "")
    refused(Code.INVALID_REQUEST, "-3", member_epoch=-3)
    refused(Code.INVALID_REQUEST, "name topics", subscribed_topic_names=None)
    refused(Code.INVALID_REQUEST, "rebalance timeout", rebalance_timeout_ms=-1)
    refused(Code.INVALID_REQUEST, "own nothing", topic_partitions=[TopicPartitions()])
    refused(Code.INVALID_REQUEST, "matches 1001", topics=map(str, range(1_001)))
    refused(Code.INVALID_TOPIC_EXCEPTION, "'?'", topics="?")
    refused(Code.UNSUPPORTED_ASSIGNOR, "uniform, range", server_assignor="roundrobin")
    refused(Code.INVALID_REGULAR_EXPRESSION, "(t", subscribed_topic_regex="(t")
    for epoch in (-2, -1, 1):
        refused(Code.UNKNOWN_MEMBER_ID, "not a member", member_epoch=epoch)
    monkeypatch.setattr(consumer_heartbeat, "VERSION_WITH_KAFKA", 99)
    refused(Code.INVALID_REQUEST, "raise-version")
    for _ in ("unknown", "with offsets only"):
        assert describe(world.connect()).error_code == Code.GROUP_ID_NOT_FOUND
        commit(world.connect(), ("t", 0, 5, ""))
