"""ElectLeaders, DescribeQuorum and DescribeTopicPartitions on three nodes in virtual time."""

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.kafka.messages.alter_partition_reassignments import (
    AlterPartitionReassignmentsRequest,
    ReassignablePartition,
    ReassignableTopic,
)
from streamlog.protocols.kafka.messages.describe_cluster import DescribeClusterRequest
from streamlog.protocols.kafka.messages.describe_topic_partitions import (
    DescribeTopicPartitionsRequest,
)
from streamlog.protocols.kafka.messages.elect_leaders import ElectLeadersRequest, TopicPartitions
from tests.support.kafka_administration import QUORUM, asking, creating, errors
from tests.support.simulated.kafka_world import ClosedKafkaWorld


@pytest.fixture
def world():
    with silence():
        world = ClosedKafkaWorld(nodes=3, leader_return_ms=0)
        yield world
        world.dispose()


def electing(*numbers, **fields):
    return ElectLeadersRequest(topic_partitions=[TopicPartitions("new", numbers)], **fields)


@pytest.mark.long
def test_any_node_has_the_preferred_leader_elected_and_audits_it(world):
    ask = world.kafka(1, world.admin).ask
    ask(creating(on=[[2, 3, 1]]))
    assert errors(ask(electing(0))) == ["ELECTION_NOT_NEEDED"]
    group_id = world.parts(2).cluster.view.topic("new").partitions[0].group_id
    for request in (electing(0), ElectLeadersRequest(topic_partitions=None)):
        world.complete(world.parts(2).raft.groups[group_id].transfer_leadership(3))
        world.run(5)
        assert ask(asking("new")).topics[0].partitions[0].leader_id == 3
        (topic,) = ask(request).replica_election_results
        assert (topic.topic, len(topic.partition_result), errors(topic)) == ("new", 1, [])
        assert ask(asking("new")).topics[0].partitions[0].leader_id == 2
    change = world.events("change")[-1]
    assert (change["method"], change["outcome"]) == ("/Kafka/ElectLeaders", "OK")
    assert change["request"] == {"assignments": [{"topic": "new", "node_ids": [2]}]}


@pytest.mark.long
def test_elections_that_cannot_be_held_say_why(world):
    ask = world.kafka(1, world.admin).ask
    ask(creating(on=[[3, 2, 1]]))
    ask(creating("alone", on=[[3]]))
    world.cluster.kill(world.node(3), power_cut=False)
    world.run(10)
    assert errors(ask(electing(0, 1))) == [
        "PREFERRED_LEADER_NOT_AVAILABLE",
        "UNKNOWN_TOPIC_OR_PARTITION",
    ]
    assert world.events("change")[-1]["outcome"] == "PREFERRED_LEADER_NOT_AVAILABLE"
    unclean = ask(ElectLeadersRequest(1, None))
    assert errors(unclean) == ["ELIGIBLE_LEADERS_NOT_AVAILABLE"]
    assert "force-recover" in repr(unclean)
    assert set(errors(ask(electing(0, election_type=2)))) == {"INVALID_REQUEST"}
    brokers = ask(DescribeClusterRequest(include_fenced_brokers=True)).brokers
    assert [each.is_fenced for each in brokers] == [False, False, True]


@pytest.mark.long
def test_every_node_describes_the_quorum_and_a_dead_voter_lags(world):
    def quorum(node):
        answer = world.kafka(node, world.admin).ask(QUORUM)
        assert (errors(answer), [each.node_id for each in answer.nodes]) == ([], [1, 2, 3])
        (told,) = answer.topics[0].partitions
        ends = {each.replica_id: each.log_end_offset for each in told.current_voters}
        return told.leader_id, [
            node for node in sorted(ends) if ends[node] >= told.high_watermark > 0
        ]

    leader = world.call("DescribeCluster", world.admin).metadata_leader_node_id
    assert [quorum(node) for node in (1, 2, 3)] == [(leader, [1, 2, 3])] * 3
    world.cluster.kill(world.node(3), power_cut=False)
    world.run(10)
    world.topic("later")
    assert [quorum(node)[1] for node in (1, 2)] == [[1, 2]] * 2


@pytest.mark.long
def test_pages_have_each_partition_that_the_user_may_see_once(world):
    admin = world.kafka(1, world.admin).ask
    for name, count in (("a", 5), ("a2", 1), ("secret", 2), ("b", 3)):
        admin(creating(name, count))
    ask = world.kafka(2, world.user("ann", "READ topic a*", "READ topic b")).ask
    for limit in (0, 2, 5, 100):
        found, request = [], DescribeTopicPartitionsRequest(response_partition_limit=limit)
        while not found or request.cursor:
            answer = ask(request)
            page = [(t.name, p.partition_index) for t in answer.topics for p in t.partitions]
            assert 0 < len(page) <= max(limit, 1)
            found, request.cursor = found + page, answer.next_cursor
        assert found == [
            (name, n) for name, count in (("a", 5), ("a2", 1), ("b", 3)) for n in range(count)
        ]


def test_a_reassignment_may_forbid_another_number_of_replicas(world):
    ask = world.kafka(1, world.admin).ask
    ask(creating(on=[[1]]))
    for nodes, expected in (([1, 2], ["INVALID_REPLICATION_FACTOR"]), ([2], [])):
        topics = [ReassignableTopic("new", [ReassignablePartition(0, nodes)])]
        request = AlterPartitionReassignmentsRequest(
            allow_replication_factor_change=False, topics=topics
        )
        assert errors(ask(request)) == expected
