"""FindCoordinator and committed offsets at whole nodes in virtual time."""

import pytest

from streamlog.cluster.view import ClusterView
from streamlog.groups.survey import take_group_survey
from streamlog.protocols.kafka.errors import ErrorCode as Code
from streamlog.protocols.kafka.messages.find_coordinator import FindCoordinatorRequest
from tests.support.simulated.kafka_group_world import (
    commit,
    committed,
    delete_offsets,
    kafka_group_world,
)
from tests.support.simulated.kafka_world import PORT

NEGATIVE_MIN = 1 - 2**62
T, U = ("t", 0, 5, "ü"), ("u", 0, 6, "")


@pytest.fixture
def world():
    with kafka_group_world() as made:
        yield made


@pytest.mark.long
def test_any_node_names_the_coordinator_and_only_that_answers():
    with kafka_group_world(3) as world:
        other = world.kafka(world.coordinator % 3 + 1, world.admin)
        found = other.ask(FindCoordinatorRequest("g"), 0)
        assert (found.error_code, found.node_id, found.port) == (0, world.coordinator, PORT)
        good, bad = other.ask(FindCoordinatorRequest(coordinator_keys=["g", ""])).coordinators
        assert (good.node_id, bad.error_code) == (world.coordinator, Code.INVALID_GROUP_ID)
        of_transactions = FindCoordinatorRequest("g", 1)
        assert other.ask(of_transactions, 3).error_code == Code.COORDINATOR_NOT_AVAILABLE
        world.run(5)  # The first question created the coordinators' topic, which now elects.
        found = other.ask(of_transactions, 3)
        assert (found.error_code, found.port) == (0, PORT)
        assert other.ask(FindCoordinatorRequest("g", 2), 3).error_code == Code.INVALID_REQUEST
        assert commit(other, T) == committed(other, "t", version=1) == [Code.NOT_COORDINATOR]
        assert committed(other) == delete_offsets(other, "t") == Code.NOT_COORDINATOR


def test_offsets_are_those_of_the_native_api_in_every_version(world):
    client = world.connect()
    assert committed(client, "t", "none") == [("t", 0, -1, ""), ("none", 0, -1, "")]
    for version in range(1, 10):
        assert commit(client, T, ("t", 0, version, "ü"), version=max(version, 2)) == [0, 0]
        assert committed(client, "t", "t", version=version) == [("t", 0, version, "ü")]
    assert [(e.offset, e.metadata) for e in world.native("FetchOffsets").offsets] == [(9, "ü")]
    world.native("CommitOffsets", offsets=[{"topic_id": world.ids["u"], "offset": 6}])
    assert delete_offsets(client, "t", "none") == [0, Code.UNKNOWN_TOPIC_OR_PARTITION]
    assert committed(client) == committed(client, version=2) == [U]


def test_a_bad_partition_is_refused_alone(world):
    bad = {
        ("none", 0, 1, ""): Code.UNKNOWN_TOPIC_OR_PARTITION,
        ("__consumer_offsets", 0, 1, ""): Code.UNKNOWN_TOPIC_OR_PARTITION,
        ("t", 2, 1, ""): Code.UNKNOWN_TOPIC_OR_PARTITION,
        ("t", -1, 1, ""): Code.UNKNOWN_TOPIC_OR_PARTITION,
        ("u", 1, 1, "ü" * 2_049): Code.OFFSET_METADATA_TOO_LARGE,
    }
    assert commit(world.connect(), *bad, T) == [*bad.values(), 0]
    assert committed(world.connect()) == [T]


@pytest.mark.parametrize("offset", [-1, -2, -1001, -(2**63)])
def test_a_negative_offset_is_kept_for_kafka_and_is_no_offset_for_the_others(world, offset):
    client, negative = world.connect(), ("t", 0, offset, "why")
    assert commit(client, T) + commit(client, negative, U) == [0, 0, 0]
    told = ("t", 0, max(offset, NEGATIVE_MIN), "why")
    assert committed(client, "t", version=1) == [told]
    assert sorted(committed(client)) == [told, U]
    assert committed(world.connect(world.user("a", "READ group g", "READ topic u"))) == [U]

    native = world.native("FetchOffsets", partitions=[{"topic_id": world.ids["t"]}])
    assert (len(native.offsets), len(native.from_start)) == (0, offset == -2)
    assert [each.offset for each in world.native("DescribeGroup").offsets] == [6]
    (at,) = world.parts(1).consumer_groups.coordinators()
    assert [each.offset for each in world.complete(take_group_survey([at])).positions] == [6]
    join = {"group": "g", "member_id": "m", "topics": ["t"]}
    assignment = world.open("Membership", world.admin).ask(join=join).assignment
    first = assignment.assigned[0]
    assert (first.HasField("committed"), first.from_start) == (False, offset == -2)

    member = (assignment.member_epoch, "m")
    assert commit(client, T, by=member) == [0]
    assert committed(client, "t") == [T]
    assert commit(client, negative, by=member) == [0]
    assert committed(client, "t") == [told]


@pytest.mark.long
def test_a_negative_offset_survives_a_failover_and_can_be_deleted():
    with kafka_group_world(3) as world:
        assert commit(world.connect(), ("t", 0, -2, "")) == [0]
        world.cluster.kill(world.node(world.coordinator), power_cut=False)
        world.run(10)
        client = world.connect()
        assert committed(client) == [("t", 0, -2, "")]
        assert (delete_offsets(client, "t"), committed(client)) == ([0], [])


@pytest.mark.parametrize("offset", [1_000, 2**63 - 1])
def test_an_offset_past_the_end_is_kept_and_has_no_lag(world, offset):
    client = world.connect()
    assert commit(client, ("t", 0, offset, "")) == [0]
    assert committed(client) == [("t", 0, offset, "")]
    query = {"topic_id": world.ids["t"], "spec": "OFFSET_SPEC_RECORD", "offset": offset}
    (answer,) = world.call("ListOffsets", world.admin, queries=[query]).answers
    assert not answer.HasField("error")
    assert not answer.HasField("timestamp_ms")


def changes(world, api):
    return [each for each in world.events("change") if each["method"].endswith(api)]


def test_resets_and_deletions_are_audited_with_the_address(world):
    client = world.connect(world.user("ann", "ALL group g", "READ topic t"))
    assert commit(client, T) + delete_offsets(client, "t") == [0, 0]
    join = {"group": "g", "member_id": "m", "topics": ["t"]}
    epoch = world.open("Membership", world.admin).ask(join=join).assignment.member_epoch
    assert commit(client, T, by=(epoch, "m")) == [0]
    assert commit(client, ("t", 0, -2, "")) == [Code.UNKNOWN_MEMBER_ID]
    reset, refused = changes(world, "/Kafka/OffsetCommit")
    offsets = [{"offset": 5, "partition": 0, "topic": "t"}]
    assert reset["request"] == {"group": "g", "offsets": offsets}
    assert (reset["outcome"], refused["outcome"]) == ("OK", "GROUP_NOT_EMPTY")
    (deleted,) = changes(world, "/DeleteOffsets")
    for each in (reset, refused, deleted):
        assert (each["principal"], each["listener"]) == ("User:ann", "kafka")
        assert each["address"] == world.events("login")[-1]["address"]


@pytest.mark.long
def test_a_consumer_that_assigns_its_own_partitions_does_not_fill_the_audit_log(world):
    client = world.connect()
    for offset in [*range(50), 7, *range(8, 20)]:
        assert commit(client, ("t", 0, offset, "")) == [0]
    world.run(61)
    assert commit(client, ("t", 0, 99, "")) == [0]
    audited = [each["request"]["offsets"][0]["offset"] for each in changes(world, "OffsetCommit")]
    assert audited == [0, 1, 2, 7, 99]


def test_members_that_the_coordinator_assigns_to_are_fenced_by_epoch(world):
    client, join = world.connect(), {"group": "g", "member_id": "m", "topics": ["t"]}
    epoch = world.open("Membership", world.admin).ask(join=join).assignment.member_epoch
    assert commit(client, T) == commit(client, T, by=(epoch, "x")) == [Code.UNKNOWN_MEMBER_ID]
    assert commit(client, T, by=(epoch - 1, "m")) == [Code.UNKNOWN_MEMBER_ID]
    assert commit(client, T, by=(epoch, "m")) == [0]
    assert delete_offsets(client, "t", "u") == [Code.GROUP_SUBSCRIBED_TO_TOPIC, 0]


def test_a_coordinator_whose_metadata_lags_tells_no_offsets(world, monkeypatch):
    client = world.connect()
    commit(client, T)
    monkeypatch.setattr(ClusterView, "metadata_offset", 1)
    assert committed(client, "t") == Code.COORDINATOR_LOAD_IN_PROGRESS


def test_offsets_need_rights_on_group_and_topic(world):
    commit(world.connect(), U)
    client, denied = world.connect(world.user("a", "READ topic t")), Code.GROUP_AUTHORIZATION_FAILED
    assert client.ask(FindCoordinatorRequest("g"), 3).error_code == denied
    assert commit(client, T) == [denied]
    assert committed(client, "t") == committed(client) == delete_offsets(client, "t") == denied
    client = world.connect(world.user("b", "READ topic t", "READ group g", "DELETE group g"))
    denied = Code.TOPIC_AUTHORIZATION_FAILED
    assert client.ask(FindCoordinatorRequest("g"), 3).error_code == 0
    assert commit(client, T, U) == [0, denied]
    assert committed(client, "t", "u", "none") == [T, denied, denied]
    assert committed(client) == [T]
    assert delete_offsets(client, "t", "u") == [0, denied]


def test_a_commit_waits_for_a_coordinator_that_was_just_elected(world):
    client, (at,) = world.connect(), world.parts(1).consumer_groups.coordinators()
    at.on_log_replaced()
    assert commit(client, T) == [Code.NOT_COORDINATOR]
    world.loop.call_later(1, at.on_leadership_established, at.term)
    assert commit(client, T) == [0]
