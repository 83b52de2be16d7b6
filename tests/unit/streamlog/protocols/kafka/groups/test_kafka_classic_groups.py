"""Classic groups at whole nodes in virtual time."""

import asyncio
from dataclasses import replace

import pytest

from consumer_groups.commands import ClassicJoin
from consumer_groups.types import GroupName, MemberId, MemberInfo, Subscription
from streamlog.groups import classic, classic_waits
from streamlog.model.cluster_version import VERSION_WITH_KAFKA
from streamlog.protocols.kafka.codec import encode
from streamlog.protocols.kafka.errors import ErrorCode as Code
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsRequest
from streamlog.protocols.kafka.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from streamlog.protocols.kafka.messages.consumer_protocol_assignment import (
    ConsumerProtocolAssignment,
    TopicPartition,
)
from streamlog.protocols.kafka.messages.consumer_protocol_subscription import (
    ConsumerProtocolSubscription,
)
from streamlog.protocols.kafka.messages.delete_groups import DeleteGroupsRequest
from streamlog.protocols.kafka.messages.describe_groups import DescribeGroupsRequest
from streamlog.protocols.kafka.messages.heartbeat import HeartbeatRequest
from streamlog.protocols.kafka.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from streamlog.protocols.kafka.messages.leave_group import LeaveGroupRequest, MemberIdentity
from streamlog.protocols.kafka.messages.list_groups import ListGroupsRequest
from streamlog.protocols.kafka.messages.sync_group import (
    SyncGroupRequest,
    SyncGroupRequestAssignment,
)
from tests.support.simulated.kafka_group_world import commit, committed, kafka_group_world

SUBSCRIPTION = encode(ConsumerProtocolSubscription(["t"]), 0, bytes(2))
NATIVE = {"group": "g", "member_id": "m", "instance_id": "n", "topics": ["t"]}
SESSION_S, REBALANCE_S = 10, 30


def assignment(*numbers):
    return encode(ConsumerProtocolAssignment([TopicPartition("t", numbers)]), 0, bytes(2))


class Member:
    def __init__(self, world, instance=None, token=""):
        self.world, self.client = world, world.connect(token)
        self.id, self.generation, self.instance = "", -1, instance

    @property
    def who(self) -> tuple[int, str, str | None]:
        return self.generation, self.id, self.instance

    def join(self, version=None, metadata=SUBSCRIPTION, **fields):
        """Without waiting; by default in a version that needs no member id first."""
        protocols = [JoinGroupRequestProtocol("mine", metadata)]
        request = JoinGroupRequest(
            "g",
            SESSION_S * 1_000,
            REBALANCE_S * 1_000,
            self.id,
            self.instance,
            "consumer",
            protocols,
        )
        self.client.send(
            replace(request, **fields),
            version if version is not None else 9 if self.instance else 3,
        )
        self.world.run(0.2)
        return self

    def joined(self):
        answer = self.client.answers.pop()
        self.id, self.generation = answer.member_id, answer.generation_id
        return answer

    def sync(self, *sent):
        assignments = [SyncGroupRequestAssignment(member.id, data) for member, data in sent]
        self.client.send(SyncGroupRequest("g", *self.who, assignments=assignments))
        self.world.run(0.2)
        return self.client.answers

    def beat(self, seconds=0):
        for _ in range(seconds):
            self.world.run(1)
            self.beat()
        return self.client.ask(HeartbeatRequest("g", *self.who)).error_code

    def commit(self, offset=0):
        return commit(self.client, ("t", 0, offset, ""), by=self.who)[0]

    def leave(self):
        return self.client.ask(LeaveGroupRequest("g", self.id), 0).error_code


def stable(world):
    """A static leader and a follower."""
    a, b = Member(world, "i"), Member(world)
    a.join().joined()
    assert not b.join().client.answers
    told = [(each.member_id, each.metadata) for each in a.join().joined().members]
    assert not b.joined().members
    assert told == [(a.id, SUBSCRIPTION), (b.id, SUBSCRIPTION)]
    assert not b.sync()
    assert a.sync((a, assignment(0)), (b, assignment(1, -1, 7))).pop().assignment == assignment(0)
    assert b.client.answers.pop().assignment == assignment(1, -1, 7)
    return a, b


def described(client):
    return client.ask(DescribeGroupsRequest(["g"], True)).groups[0]


def listed(client, *filters):
    groups = client.ask(ListGroupsRequest(*filters)).groups
    return [(each.group_type, each.protocol_type, each.group_state) for each in groups]


def deleted(client):
    return client.ask(DeleteGroupsRequest(["g"])).results[0].error_code


@pytest.fixture
def world():
    with kafka_group_world() as made:
        yield made


def test_any_bytes_pass_in_every_version(world):
    for version in range(10):
        a = Member(world)
        if version >= 4:
            assert a.join(version).joined().error_code == Code.MEMBER_ID_REQUIRED
        kind = "consumer" if version % 2 else "connect"
        assert a.join(version, b"?", protocol_type=kind).joined().members[0].metadata == b"?"
        assert a.sync((a, b"!")).pop().assignment == b"!"
        assert a.commit() == a.leave() == 0
        assert a.leave() == a.join(version).joined().error_code == Code.UNKNOWN_MEMBER_ID


@pytest.mark.parametrize(("software", "waits"), [("kafka-python", True), ("librdkafka", False)])
def test_only_kafka_python_gets_time_for_its_metadata_before_it_joins(world, software, waits):
    a = Member(world)
    assert a.client.ask(ApiVersionsRequest(software, "3.0.13")).error_code == 0
    assert len(a.join(7).client.answers) == (0 if waits else 1)
    world.run(0.5)
    assert a.joined().error_code == Code.MEMBER_ID_REQUIRED


def test_pending_ids_are_bounded_and_make_no_group(world, monkeypatch):
    monkeypatch.setattr(classic_waits, "PENDING_IDS_MAX", 1)
    a, b = Member(world), Member(world)
    for each in (a, b):
        each.join(9).joined()
    assert a.join(9).joined().error_code == Code.UNKNOWN_MEMBER_ID
    assert (b.leave(), listed(b.client)) == (0, [])


def test_a_silent_member_is_expired(world):
    a, b = stable(world)
    assert a.beat(SESSION_S - 2) == 0
    assert a.beat(3) == Code.REBALANCE_IN_PROGRESS
    assert b.beat() == b.commit() == Code.UNKNOWN_MEMBER_ID


@pytest.mark.parametrize("assigning", [False, True])
def test_who_holds_up_a_rebalance_is_expired_and_who_waits_is_not(world, assigning):
    a, b = stable(world)
    a.beat(5)
    b.join(metadata=b"other")
    if assigning:
        a.beat(5)
        a.join().joined()
        b.joined()
        b.sync()
    assert a.beat(REBALANCE_S - 2) == (0 if assigning else Code.REBALANCE_IN_PROGRESS)
    assert a.beat(3) == Code.UNKNOWN_MEMBER_ID
    assert b.client.answer().error_code == (Code.REBALANCE_IN_PROGRESS if assigning else 0)


def test_members_whose_joins_share_an_entry_share_a_generation(world):
    groups, name = world.parts(1).consumer_groups, GroupName("g")

    async def join(member):
        info, catalog = MemberInfo(MemberId(member), Subscription()), groups.catalogs.current()
        command = ClassicJoin(name, info, "x", ("x",), (b"",), catalog, 1, is_new=True)
        return sorted((await classic.join(groups.coordinators()[0], command))[0].members)

    async def both():
        return await asyncio.gather(join("a"), join("b"))

    assert world.complete(both()) == [["a", "b"]] * 2


@pytest.mark.parametrize("version", [5, 9])
def test_a_static_leader_returns_without_a_rebalance(world, version):
    (a, b), again = stable(world), Member(world, "i")
    answer = again.join(version).joined()
    expected = (again.id, True, 2) if version == 9 else (a.id, False, 0)
    assert (answer.leader, answer.skip_assignment, len(answer.members)) == expected
    assert again.sync().pop().assignment == assignment(0)
    assert again.commit() == b.beat() == 0
    assert a.beat() == a.commit() == a.join().joined().error_code == Code.FENCED_INSTANCE_ID
    again.join()
    Member(world, "i").join()
    assert again.joined().error_code == Code.FENCED_INSTANCE_ID
    named = [MemberIdentity(a.id, "i"), MemberIdentity("", "i"), MemberIdentity("", "i")]
    codes = [each.error_code for each in b.client.ask(LeaveGroupRequest("g", "", named)).members]
    assert codes == [Code.FENCED_INSTANCE_ID, 0, Code.UNKNOWN_MEMBER_ID]


@pytest.mark.long
def test_another_coordinator_goes_on_in_every_phase():
    def fail_over():
        node = world.node(world.coordinator)
        world.cluster.kill(node, power_cut=True)
        a.client, b.client = world.connect(), world.connect()
        world.cluster.start(node)
        world.wait(lambda: node.is_serving)

    with kafka_group_world(3) as world:
        a, b = stable(world)
        fail_over()
        assert a.beat() == b.beat() == a.commit(1) == 0
        assert a.sync().pop().assignment == assignment(0)
        a.join()
        fail_over()
        assert b.beat() == Code.REBALANCE_IN_PROGRESS
        b.join().joined()
        fail_over()
        assert a.commit(2) == a.beat() == Code.ILLEGAL_GENERATION
        assert a.join().joined().generation_id == b.generation
        assert a.sync((b, b"all")).pop().assignment == b""
        assert b.sync().pop().assignment == b"all"
        assert committed(a.client) == [("t", 0, 1, "")]


@pytest.mark.long
def test_a_coordinator_without_a_majority_confirms_nothing():
    with kafka_group_world(3) as world:
        a, b = stable(world)
        a.join(session_timeout_ms=600_000)
        for number in sorted({1, 2, 3} - {world.coordinator}):
            world.cluster.kill(world.node(number), power_cut=False)
        assert b.beat() == Code.NOT_COORDINATOR
        world.run(0.2)
        assert a.joined().error_code == Code.NOT_COORDINATOR


def test_operators_see_groups_of_every_kind(world):
    client = world.connect()
    assert (described(client).group_state, deleted(client)) == ("Dead", Code.GROUP_ID_NOT_FOUND)
    commit(client, ("t", 0, 0, ""))
    assert listed(client) == [("classic", "", "Empty")]
    a, b = stable(world)
    assert listed(client, ["STABLE"], ["Classic"]) == [("classic", "consumer", "Stable")]
    assert listed(client, ["Empty"]) == listed(client, [], ["consumer"]) == []
    assert described(client).members[0].member_assignment == assignment(0)
    (other,) = client.ask(ConsumerGroupDescribeRequest(["g"])).groups
    assert other.error_code == Code.GROUP_ID_NOT_FOUND
    group = world.native("DescribeGroup")
    assert [[p.partition for p in each.assigned] for each in group.members] == [[0], [1]]
    assert (group.summary.protocol_type, group.summary.assignor) == ("consumer", "mine")
    world.call("Publish", world.admin, topic="t", records=[{"value": b"v", "partition": 0}])
    world.complete((watch := world.parts(1).native.group_watch).run_round())
    assert [(each.members, each.records) for each in watch.latest_report.groups] == [(2, 1)]
    assert world.open("Membership", world.admin).ask(join=NATIVE) == "INCONSISTENT_GROUP_PROTOCOL"
    a.leave()
    assert described(client).group_state == "PreparingRebalance"
    assert deleted(client) == Code.NON_EMPTY_GROUP
    b.leave()
    world.open("Membership", world.admin).ask(join=NATIVE)
    assert listed(client) == [("consumer", "consumer", "Stable")]
    (native,) = described(client).members
    assert (native.member_metadata, native.member_assignment) == (SUBSCRIPTION, assignment(0, 1))
    assert Member(world).join(9).joined().error_code == Code.INCONSISTENT_GROUP_PROTOCOL
    client.ask(LeaveGroupRequest("g", "", [MemberIdentity("", "n")]))
    assert listed(client) == [("consumer", "consumer", "Empty")]


def test_the_log_says_why_a_member_is_refused(world, caplog):
    a, view = Member(world), world.parts(1).cluster.view
    assert a.join(9, session_timeout_ms=5).joined().error_code == Code.INVALID_SESSION_TIMEOUT
    assert a.sync(*[(a, b"")] * 1_001).pop().error_code == Code.INVALID_REQUEST
    view.update(replace(view.state, cluster_version=VERSION_WITH_KAFKA - 1), view.metadata_offset)
    assert a.join().joined().error_code == a.join().joined().error_code == Code.UNSUPPORTED_VERSION
    session, _, version = (e.reason for e in caplog.records if e.msg == "kafka_member_refused")
    assert "1000 to 1800000" in session
    assert "raise-version" in version


def test_rights(world):
    a = Member(world, token=world.user("a", "READ group g"))
    assert a.join().joined().error_code == a.sync((a, assignment(0))).pop().error_code == 0
    group = world.native("DescribeGroup")
    assert not [*group.topics, *group.members[0].assigned], "it may not know of the topic"
    assert listed(a.client)
    assert described(a.client).authorized_operations & (1 << 3 | 1 << 6) == 1 << 3
    own, a.client = a.client, world.connect(world.user("b", "READ group other"))
    codes = {a.beat(), a.leave(), a.sync().pop().error_code, a.join().client.answer().error_code}
    assert (
        codes == {described(a.client).error_code, deleted(own)} == {Code.GROUP_AUTHORIZATION_FAILED}
    )
    assert not listed(a.client)
    a.client = own
    assert a.beat() == a.leave() == deleted(world.connect(world.user("c", "DELETE group g"))) == 0


def test_a_group_and_its_acl_may_have_any_printable_name(world):
    a, name = Member(world, token=world.user("a", "READ group büro:*")), 'büro:a/b@c "d"'
    assert a.join(group_id=name).joined().error_code == 0
    assert world.call("DescribeGroup", world.admin, group=name).summary.member_count == 1
