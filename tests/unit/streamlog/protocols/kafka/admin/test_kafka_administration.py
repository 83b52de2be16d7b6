"""Metadata and administration at whole nodes in virtual time."""

from contextlib import ExitStack
from dataclasses import astuple, replace
from random import Random

import pytest

from jepsen_like.fuzz.kafka import sample
from jepsen_like.sim.ports.scheduler import silence
from streamlog.model.access import scram
from streamlog.model.access.entries import Operation, Quota
from streamlog.model.cluster_version import VERSION_WITH_KAFKA
from streamlog.protocols.kafka.admin.acls import ALLOW, DENY, FILTER_ANY, LITERAL, MATCH, PREFIXED
from streamlog.protocols.kafka.admin.configs import APPEND, BROKER, DELETE, SET, SUBTRACT, TOPIC
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages import alter_configs as whole
from streamlog.protocols.kafka.messages import alter_partition_reassignments as move
from streamlog.protocols.kafka.messages import alter_user_scram_credentials as passwords
from streamlog.protocols.kafka.messages import create_topics as create
from streamlog.protocols.kafka.messages import delete_records as trim
from streamlog.protocols.kafka.messages.create_acls import AclCreation, CreateAclsRequest
from streamlog.protocols.kafka.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest
from streamlog.protocols.kafka.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from streamlog.protocols.kafka.messages.describe_acls import DescribeAclsRequest
from streamlog.protocols.kafka.messages.describe_client_quotas import (
    ComponentData,
    DescribeClientQuotasRequest,
)
from streamlog.protocols.kafka.messages.describe_cluster import DescribeClusterRequest
from streamlog.protocols.kafka.messages.describe_log_dirs import DescribeLogDirsRequest
from streamlog.protocols.kafka.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
    TopicRequest,
)
from streamlog.protocols.kafka.messages.describe_user_scram_credentials import (
    DescribeUserScramCredentialsRequest,
)
from streamlog.protocols.kafka.messages.elect_leaders import ElectLeadersRequest
from streamlog.protocols.kafka.messages.list_partition_reassignments import (
    ListPartitionReassignmentsRequest,
)
from streamlog.protocols.kafka.messages.metadata import MetadataRequest
from tests.support.kafka_administration import (
    QUORUM,
    altering,
    asking,
    creating,
    describing,
    errors,
    growing,
)
from tests.support.simulated.closed_world import acl, salted
from tests.support.simulated.kafka_world import PORT, ClosedKafkaWorld


def deleting(name=None, uuid=bytes(16)):
    return DeleteTopicsRequest([DeleteTopicState(name, uuid)])


def trimming(offset):
    return trim.DeleteRecordsRequest(
        [trim.DeleteRecordsTopic("t", [trim.DeleteRecordsPartition(0, offset)])]
    )


def moving(nodes, name="t"):
    topics = [move.ReassignableTopic(name, [move.ReassignablePartition(0, nodes)])]
    return move.AlterPartitionReassignmentsRequest(topics=topics)


def granting(**fields):
    """Two ACLs; `fields` change the second."""
    first = AclCreation(TOPIC, "other", LITERAL, "User:*", "*", Operation.WRITE, ALLOW)
    return CreateAclsRequest([first, replace(first, **fields)])


def acl_filter(name=None, pattern=FILTER_ANY, principal="User:ann"):
    return DeleteAclsFilter(FILTER_ANY, name, pattern, principal, None, FILTER_ANY, FILTER_ANY)


def password(number=1, text="pencil", **fields):
    secret = salted(list(scram.MECHANISMS)[number - 1], text, bytes(16), 4_096)
    change = passwords.ScramCredentialUpsertion("bob", number, 4_096, bytes(16), secret)
    return passwords.AlterUserScramCredentialsRequest((), [replace(change, **fields)])


class World(ClosedKafkaWorld):
    """With a topic "t" of one record; `ask` is the administrator's, at node 1."""

    def __init__(self, **settings):
        super().__init__(**settings)
        self.topic("t")
        self.ask, self.view = self.kafka(token=self.admin).ask, self.parts(1).cluster.view

    def partitions(self, name):
        return self.ask(asking(name)).topics[0].partitions


@pytest.fixture
def start():
    with silence(), ExitStack() as stack:

        def started(**settings):
            stack.callback((world := World(**settings)).dispose)
            return world

        yield started


@pytest.fixture
def world(start):
    return start()


RIGHTS = [
    ("DESCRIBE topic t", asking("t")),
    ("CREATE topic new", creating()),
    ("ALTER topic t", growing(2)),
    ("DELETE topic t", trimming(-1)),
    ("DESCRIBE topic t", describing(TOPIC, "t")),
    ("DESCRIBE cluster", describing(BROKER, "1")),
    ("ALTER_CONFIGS topic t", altering(("retention.ms", SET, "-1"))),
    ("ALTER_CONFIGS topic t", whole.AlterConfigsRequest([whole.AlterConfigsResource(TOPIC, "t")])),
    ("DESCRIBE cluster", DescribeLogDirsRequest(None)),
    ("DESCRIBE cluster", ListPartitionReassignmentsRequest()),
    ("ALTER cluster", moving([1])),
    ("DESCRIBE cluster", DescribeAclsRequest()),
    ("ALTER cluster", granting()),
    ("ALTER cluster", DeleteAclsRequest([acl_filter("none")])),
    ("DESCRIBE cluster", DescribeUserScramCredentialsRequest()),
    ("ALTER cluster", password()),
    ("DESCRIBE cluster", DescribeClientQuotasRequest()),
    ("DESCRIBE topic t", DescribeTopicPartitionsRequest([TopicRequest("t")])),
    ("DESCRIBE cluster", QUORUM),
    ("ALTER cluster", ElectLeadersRequest(topic_partitions=None)),
    ("DELETE topic t", deleting("t")),
]


def test_each_api_needs_its_right_and_no_other(world):
    ask = world.kafka(token=world.user("ann")).ask
    for right, request in RIGHTS:
        before, refusal = world.view.state, f"{right.split()[1].upper()}_AUTHORIZATION_FAILED"
        assert set(errors(ask(request))) == {refusal}, request
        assert world.view.state is before
        world.alter(acl("ann", right))
        assert (answer := ask(request))
        assert not errors(answer), answer
        world.alter(remove=[acl("ann", right)])
    assert sum(each["principal"] == "User:ann" for each in world.events("change")) == 9


@pytest.mark.long
def test_any_values_in_any_version_are_answered(world):
    rng = Random(1)
    for _, request in RIGHTS:
        if not world.view.topic("orders"):
            world.topic("orders")
        for version in [*request.VERSIONS] * 5:
            answer = world.ask(body := sample(rng, type(request), version), version)
            assert answer, body
            assert "UNKNOWN_SERVER_ERROR" not in errors(answer), body


def test_what_is_refused_or_only_validated_changes_nothing(world):
    before, good = world.view.state, ("segment.ms", SET, "5000")
    for code, words, request in (
        ("", "num_partitions=4", creating(count=4, validate_only=True)),
        ("", "", growing(2, validate_only=True)),
        ("", "", altering(good, validate_only=True)),
        ("", "", altering(("flush.ms", DELETE))),
        ("TOPIC_ALREADY_EXISTS", "", creating("t")),
        ("INVALID_TOPIC_EXCEPTION", "a b", creating("a b")),
        ("INVALID_TOPIC_EXCEPTION", "", asking("a b")),
        ("UNKNOWN_TOPIC_OR_PARTITION", "", asking("new")),
        ("INVALID_PARTITIONS", "is 0", creating(count=0)),
        ("INVALID_PARTITIONS", "2 to 10000", growing(1)),
        ("INVALID_REPLICATION_FACTOR", "is 0", creating(factor=0)),
        ("INVALID_REQUEST", "must be -1", creating(count=1, on=[[1]])),
        ("INVALID_REQUEST", "2 times", create.CreateTopicsRequest(creating().topics * 2)),
        ("INVALID_REQUEST", "not both", deleting("t", b"x" * 16)),
        ("INVALID_REPLICA_ASSIGNMENT", "to [9]", creating(on=[[1], [9]])),
        ("INVALID_REPLICA_ASSIGNMENT", "to [1, 1]", growing(2, [1, 1])),
        ("INVALID_REPLICA_ASSIGNMENT", "1 to 2", growing(3, [1])),
        ("INVALID_REPLICA_ASSIGNMENT", "-1", moving([-1])),
        ("INVALID_REPLICA_ASSIGNMENT", "former nodes", moving(None)),
        ("INVALID_CONFIG", "retention.ms", creating(config=("retension.ms", "5"))),
        ("INVALID_CONFIG", "shred", altering(good, ("cleanup.policy", APPEND, "shred"))),
        ("INVALID_CONFIG", "or both", altering(("cleanup.policy", SUBTRACT, "delete"))),
        ("INVALID_CONFIG", "SET or DELETE", altering(("segment.ms", SUBTRACT, "5"))),
        ("INVALID_CONFIG", "SIGHUP", altering(good, kind=BROKER, name="1")),
        ("INVALID_REQUEST", "one of [1]", describing(BROKER, "2")),
        ("INVALID_REQUEST", "type 8", describing(8, "1")),
        ("OFFSET_OUT_OF_RANGE", "", trimming(-2)),
        ("OFFSET_OUT_OF_RANGE", "", trimming(99)),
        ("INVALID_REQUEST", "all hosts", granting(host="127.0.0.2", permission_type=DENY)),
        ("INVALID_REQUEST", "part of DESCRIBE", granting(operation=10)),
        ("INVALID_REQUEST", "is 12", granting(operation=12, permission_type=DENY)),
        ("INVALID_REQUEST", "DENY, ALLOW", granting(permission_type=FILTER_ANY)),
        ("RESOURCE_NOT_FOUND", "no user al", granting(principal="User:al")),
        (
            "INVALID_REQUEST",
            "another administrator",
            DeleteAclsRequest([acl_filter(principal=None)]),
        ),
        ("UNACCEPTABLE_CREDENTIAL", "4096", password(name="admin", iterations=0)),
        ("UNACCEPTABLE_CREDENTIAL", "0 bytes", password(salted_password=b"")),
        ("UNSUPPORTED_SASL_MECHANISM", "", password(mechanism=0)),
        ("DUPLICATE_RESOURCE", "", replace(password(), upsertions=password().upsertions * 2)),
        ("MISMATCHED_ENDPOINT_TYPE", "", DescribeClusterRequest(endpoint_type=2)),
    ):
        assert (answer := world.ask(request))
        assert "".join(set(errors(answer))) == code, answer
        assert words in repr(answer)
        assert world.view.state is before


def test_what_an_older_leader_would_overlook_waits_for_the_cluster_version(world):
    uuid, view = world.ask(asking("t")).topics[0].topic_id, world.view
    view.update(replace(view.state, cluster_version=VERSION_WITH_KAFKA - 1), view.metadata_offset)
    for request in (creating(on=[[1]]), growing(2, [1]), deleting(uuid=uuid), password()):
        assert errors(world.ask(request)) == ["UNSUPPORTED_VERSION"]


def test_metadata_shows_only_what_the_user_may_describe(world):
    uuid = world.ask(creating("secret")).topics[0].topic_id
    ask = world.kafka(token=world.user("ann", "READ topic t")).ask
    (seen,) = ask(asking(include_topic_authorized_operations=True)).topics
    assert seen.topic_authorized_operations == 1 << 3 | 1 << 8 | 1 << 10
    assert [len(ask(MetadataRequest([]), version).topics) for version in (0, 1)] == [1, 0]
    assert errors(ask(asking("secret", "none", "none"))) == ["TOPIC_AUTHORIZATION_FAILED"] * 2
    for request in (asking(uuid), deleting(uuid=uuid)):
        assert errors(answer := ask(request)) == ["TOPIC_AUTHORIZATION_FAILED"]
        assert "secret" not in repr(answer)


def test_an_id_never_stands_for_another_topic_of_that_name(world):
    uuid, stale = world.ask(asking("t")).topics[0].topic_id, world.view.state
    assert errors(world.ask(asking(bytes(8) + uuid[8:]))) == ["UNKNOWN_TOPIC_ID"]
    assert world.ask(deleting(uuid=uuid)).responses[0].name == "t"
    world.topic("t")
    world.view.update(stale, world.view.metadata_offset)
    assert errors(world.ask(deleting(uuid=uuid))) == ["UNKNOWN_TOPIC_ID"]


@pytest.mark.long
def test_assignments_moves_and_a_dead_node(start):
    world = start(nodes=3, rack="r")
    other = world.kafka(3, world.admin)
    assert world.ask(creating("usual")).topics[0].replication_factor == 3
    world.ask(creating(on=[[2], [3]]))
    world.ask(growing(3, [1], name="new"))
    assert [each.leader_id for each in world.partitions("new")] == [2, 3, 1]
    assert len(other.ask(asking("new")).topics[0].partitions) == 3
    world.cluster.kill(world.node(3), power_cut=False)
    world.run(10)
    brokers = [(each.node_id, each.port, each.rack) for each in world.ask(asking()).brokers]
    assert brokers == [(1, PORT, "r"), (2, PORT, "r")]
    lost = (ErrorCode.LEADER_NOT_AVAILABLE, 1, -1, -1, [3], [], [3])
    assert astuple(world.partitions("new")[1]) == lost
    assert errors(world.ask(creating("late", on=[[3]]))) == ["INVALID_REPLICA_ASSIGNMENT"]

    world.ask(moving([1], "new"))
    (listed,) = world.ask(ListPartitionReassignmentsRequest()).topics
    assert astuple(listed) == ("new", [(0, [1, 2], [1], [2])])
    assert world.partitions("new")[0].isr_nodes == [2]
    world.wait(lambda: not world.view.state.moving)
    assert world.partitions("new")[0].isr_nodes == [1]


@pytest.mark.long
def test_automatic_creation_needs_the_setting_the_client_and_the_right(start):
    world = start(nodes=3, auto_create_topics=True, default_partitions=7)
    ask = world.kafka(token=world.user("ann", "WRITE topic *", "CREATE topic new*")).ask
    for request in (asking("new", allow_auto_topic_creation=False), asking("__new")):
        assert errors(ask(request)) == ["UNKNOWN_TOPIC_OR_PARTITION"]
    assert errors(ask(asking("t", "other"))) == ["TOPIC_AUTHORIZATION_FAILED"]
    assert [each.partition_index for each in ask(asking("new")).topics[0].partitions] == [*range(7)]
    for number in (2, 3):
        world.cluster.kill(world.node(number), power_cut=False)
    begun = world.scheduler.now
    assert errors(ask(asking("new1", "new2"))) == ["LEADER_NOT_AVAILABLE"] * 2
    assert world.scheduler.now - begun < 1.5


def test_acls_are_found_as_by_kafkas_filters_and_hold_natively(world):
    token = world.user("ann", "WRITE topic *", "READ topic t*", "READ group g", "ALTER cluster")
    world.ask(granting(resource_name="t", principal="User:ann", permission_type=DENY))
    for wanted, names in (
        (acl_filter(), "* t t g kafka-cluster"),
        (acl_filter("t"), "t t"),
        (acl_filter("t", PREFIXED), "t"),
        (acl_filter("top", MATCH), "* t"),
        (replace(acl_filter(), permission_type=DENY), "t"),
        (replace(acl_filter(), operation=Operation.READ, resource_type_filter=TOPIC), "t"),
        (replace(acl_filter(), host_filter="127.0.0.2"), ""),
    ):
        found = world.ask(DescribeAclsRequest(*astuple(wanted))).resources
        assert [each.resource_name for each in found] == names.split()
    assert world.publish(token, "t") == "PERMISSION_DENIED"
    world.ask(DeleteAclsRequest([acl_filter("t", LITERAL)] * 2))
    assert world.publish(token, "t") == ""


def test_acls_on_subjects_are_out_of_kafkas_reach(world):
    token = world.user("ann", "DESCRIBE subject s", "READ group g")
    found = world.ask(DescribeAclsRequest(*astuple(acl_filter()))).resources
    assert [each.resource_name for each in found] == ["g"]
    world.ask(DeleteAclsRequest([acl_filter()]))
    assert world.outcome("GetSubjectConfig", token, subject="s") == "OK"
    assert set(errors(world.ask(granting(resource_type=100)))) == {"INVALID_REQUEST"}


def test_credentials_set_at_the_same_time_both_log_in_natively(world):
    other = world.kafka(token=world.admin)
    other.send(password(1))
    assert not errors([world.ask(password(2, "pen")), other.answer()])
    assert world.login("bob", "pencil")
    deletion = passwords.AlterUserScramCredentialsRequest(
        [passwords.ScramCredentialDeletion("bob", 1)]
    )
    assert [errors(world.ask(deletion)) for _ in range(2)] == [[], ["RESOURCE_NOT_FOUND"]]
    assert world.login("bob", "pen", scram.SHA_512)


def test_quotas_are_described(world):
    world.alter(Quota("*", 5_000), Quota("admin", 0, 7_000))
    for component, expected in (
        (ComponentData("user", 1), [([("user", None)], [("producer_byte_rate", 5_000)])]),
        (
            ComponentData("user", 0, "admin"),
            [([("user", "admin")], [("consumer_byte_rate", 7_000)])],
        ),
        (ComponentData("client-id", 2), []),
    ):
        assert astuple(world.ask(DescribeClientQuotasRequest([component])))[-1] == expected
