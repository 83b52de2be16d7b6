"""Assembles AdminService from the modules that implement its methods."""

from __future__ import annotations

from replication.ports import IncomingCall, Service
from streamlog.protocols.native.admin.metric_history import MetricHistory
from streamlog.protocols.native.admin.operations import OperationsService
from streamlog.protocols.native.admin.recovery import RecoveryService
from streamlog.protocols.native.admin.replicas import ReplicaService
from streamlog.protocols.native.admin.topics import TopicService
from streamlog.protocols.native.metadata import MetadataService
from streamlog.serving.handlers import HandlerFactory
from streamlog.v1 import admin_service_pb2 as pb


def admin_service(
    handlers: HandlerFactory,
    metadata: MetadataService,
    topics: TopicService,
    operations: OperationsService,
    replicas: ReplicaService,
    recovery: RecoveryService,
    history: MetricHistory,
) -> Service:
    """Bind each method of AdminService to the code that answers it."""
    unary = handlers.unary
    unary_with_call = handlers.unary_with_call

    async def describe(
        call: IncomingCall, _: pb.DescribeClusterRequest
    ) -> pb.DescribeClusterResponse:
        return metadata.for_call(call).describe_cluster()

    methods = {
        "CreateTopic": unary_with_call(pb.CreateTopicRequest, topics.create_topic),
        "AlterTopic": unary(pb.AlterTopicRequest, topics.alter_topic),
        "AddPartitions": unary_with_call(pb.AddPartitionsRequest, topics.add_partitions),
        "DeleteTopic": unary(pb.DeleteTopicRequest, topics.delete_topic),
        "ListTopics": unary_with_call(pb.ListTopicsRequest, topics.list_topics),
        "DescribeTopic": unary(pb.DescribeTopicRequest, topics.describe_topic),
        "DescribeCluster": unary_with_call(pb.DescribeClusterRequest, describe),
        "DescribeReplicas": unary(pb.DescribeReplicasRequest, replicas.describe),
        "GetMetricHistory": unary(pb.GetMetricHistoryRequest, history.get_metric_history),
        "SetNodeCondition": unary(pb.SetNodeConditionRequest, operations.set_node_condition),
        "RemoveNode": unary(pb.RemoveNodeRequest, operations.remove_node),
        "SetControllers": unary(pb.SetControllersRequest, operations.set_controllers),
        "RaiseClusterVersion": unary(
            pb.RaiseClusterVersionRequest, operations.raise_cluster_version
        ),
        "MovePartitions": unary(pb.MovePartitionsRequest, operations.move_partitions),
        "SetReplicationFactor": unary(
            pb.SetReplicationFactorRequest, operations.set_replication_factor
        ),
        "ListMoves": unary(pb.ListMovesRequest, operations.list_moves),
        "Rebalance": unary(pb.RebalanceRequest, operations.rebalance),
        "ForceRecoverPartition": unary_with_call(
            pb.ForceRecoverPartitionRequest,
            lambda call, request: recovery.for_call(call).recover_partition(request),
        ),
        # This is served early, because a node without a metadata majority never finishes starting.
        "ForceRecoverMetadata": unary_with_call(
            pb.ForceRecoverMetadataRequest,
            lambda call, request: recovery.for_call(call).recover_metadata(request),
            early=True,
        ),
    }
    return Service("streamlog.v1.AdminService", methods, {})
