"""Serves DescribeQuorum, which presents the metadata's Raft group as Kafka's metadata log."""

from __future__ import annotations

from typing import Final

from replication.types import METADATA_GROUP, NodeId, Replica
from streamlog.partitions.leaders import known_leader
from streamlog.protocols.kafka.admin.metadata import list_brokers
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages import describe_quorum as quorum

METADATA_TOPIC: Final = "__cluster_metadata"
_EPOCH_MODULUS: Final = 2**31
"""The modulus that makes a Raft term fit Kafka's 32-bit leader epoch.

The upper half of a term counts forced recoveries, so the whole term would be too large.
"""


async def describe_quorum(
    node_services: KafkaNodeServices, request: KafkaRequest[quorum.DescribeQuorumRequest]
) -> quorum.DescribeQuorumResponse:
    """Answer DescribeQuorum with the state of the cluster metadata's Raft group.

    Any node can answer. The request must name only partition 0 of `__cluster_metadata`.
    """
    requested_partitions = [
        (topic.topic_name, requested_partition.partition_index)
        for topic in request.body.topics
        for requested_partition in topic.partitions
    ]
    if requested_partitions != [(METADATA_TOPIC, 0)]:
        error_message = f"ask for partition 0 of {METADATA_TOPIC}, and for nothing else"
        error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return quorum.DescribeQuorumResponse(
            topics=[
                quorum.TopicData(
                    name, [quorum.PartitionData(partition_number, error_code, error_message)]
                )
                for name, partition_number in requested_partitions
            ]
        )
    partition = await _describe_metadata_partition(node_services)
    listener = request.call.listener
    voter_ids = {voter.replica_id for voter in partition.current_voters}
    nodes = [
        quorum.Node(broker.node_id, [quorum.Listener(listener.upper(), broker.host, broker.port)])
        for broker in list_brokers(node_services, listener, with_dead=True)
        if broker.node_id in voter_ids
    ]
    topics = [quorum.TopicData(METADATA_TOPIC, [partition])]
    return quorum.DescribeQuorumResponse(topics=topics, nodes=nodes)


async def _describe_metadata_partition(node_services: KafkaNodeServices) -> quorum.PartitionData:
    """Describe the leader and the replicas of the cluster metadata's Raft group.

    Only the leader knows each replica's log end. So this node asks every replica whether it has reached
    this node's committed offset. The log end of a replica that does not confirm this may be unknown (-1).
    """
    group_host = node_services.raft
    applied_metadata_offset = node_services.cluster.view.metadata_offset
    group = group_host.groups.get(METADATA_GROUP)
    leader = known_leader(group_host, node_services.settings.current.node_id, METADATA_GROUP)
    if group is None or leader is None:
        error_message = "this node knows no leader of the metadata"
        return quorum.PartitionData(0, ErrorCode.NOT_LEADER_OR_FOLLOWER, error_message, -1)
    now_ms = node_services.clock.wall_ms()
    lagging_node_ids = await node_services.cluster.await_metadata(applied_metadata_offset)

    def state(replica: Replica) -> quorum.ReplicaState:
        node_id: NodeId = replica.node_id
        node = node_services.cluster.view.node(node_id)
        directory_id = node.directory_id.to_bytes(16) if node else bytes(16)
        if node is None or node_id in lagging_node_ids:
            log_end = group.replica_progress().get(replica.replica_id, -1)
            return quorum.ReplicaState(node_id, directory_id, log_end)
        return quorum.ReplicaState(node_id, directory_id, applied_metadata_offset, now_ms, now_ms)

    membership = group.membership
    voters = {*membership.voters, *membership.old_voters}
    return quorum.PartitionData(
        leader_id=leader.node_id,
        leader_epoch=leader.term % _EPOCH_MODULUS,
        high_watermark=applied_metadata_offset,
        current_voters=[state(replica) for replica in membership.replicas() if replica in voters],
        observers=[state(replica) for replica in membership.replicas() if replica not in voters],
    )
