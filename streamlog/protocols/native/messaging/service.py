"""Composes MessagingService, and the service with which its nodes ask each other."""

from __future__ import annotations

from replication.group import GroupHost
from replication.ports import Network, Service
from streamlog.messaging.messaging import MessagingRuntime
from streamlog.messaging.v1.inspection_pb2 import InspectRequest
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.protocols.native.messaging.changes import MessagingChangeHandler
from streamlog.protocols.native.messaging.listings import MessagingListHandler
from streamlog.protocols.native.messaging.local import LocalInspector
from streamlog.protocols.native.messaging.mqtt import MqttService
from streamlog.protocols.native.messaging.nodes import SERVICE, ClusterInspector
from streamlog.serving.handlers import HandlerFactory
from streamlog.v1 import messaging_service_pb2 as pb


class MessagingService:
    """The gRPC API with which operators manage virtual hosts, exchanges, queues and connections."""

    def __init__(
        self,
        messaging: MessagingRuntime,
        raft: GroupHost,
        calls: PartitionLeaderCalls,
        network: Network,
    ) -> None:
        self._messaging_core = messaging.core
        self._local_inspector = LocalInspector(messaging)
        self._cluster_inspector = ClusterInspector(
            self._local_inspector, messaging.core.view, raft, calls, network
        )
        self._mqtt_service = MqttService(messaging.core, calls)

    def services(self, handlers: HandlerFactory) -> list[Service]:
        """Return MessagingService, MqttService and the nodes' internal InspectionService."""
        nodes = self._cluster_inspector
        unary = handlers.unary
        with_call = handlers.unary_with_call
        lists = MessagingListHandler(self._messaging_core, nodes)
        changes = MessagingChangeHandler(self._messaging_core)
        public = {
            "DescribeMessaging": unary(pb.DescribeMessagingRequest, lists.describe),
            "ListVirtualHosts": unary(pb.ListVirtualHostsRequest, lists.list_vhosts),
            "CreateVirtualHost": with_call(pb.CreateVirtualHostRequest, changes.create_vhost),
            "DeleteVirtualHost": with_call(pb.DeleteVirtualHostRequest, changes.delete_vhost),
            "ListExchanges": with_call(pb.ListExchangesRequest, lists.list_exchanges),
            "DeclareExchange": with_call(pb.DeclareExchangeRequest, changes.declare_exchange),
            "DeleteExchange": with_call(pb.DeleteExchangeRequest, changes.delete_exchange),
            "ListMessagingQueues": with_call(pb.ListMessagingQueuesRequest, lists.list_queues),
            "DeclareMessagingQueue": with_call(
                pb.DeclareMessagingQueueRequest, changes.declare_queue
            ),
            "PurgeMessagingQueue": with_call(pb.PurgeMessagingQueueRequest, changes.purge_queue),
            "DeleteMessagingQueue": with_call(pb.DeleteMessagingQueueRequest, changes.delete_queue),
            "ListBindings": with_call(pb.ListBindingsRequest, lists.list_bindings),
            "DeclareBinding": with_call(pb.DeclareBindingRequest, changes.bind),
            "DeleteBinding": with_call(pb.DeleteBindingRequest, changes.unbind),
            "ListConnections": unary(pb.ListConnectionsRequest, nodes.list_connections),
            "CloseConnection": unary(pb.CloseConnectionRequest, nodes.close_connection),
            "ListConsumers": with_call(pb.ListConsumersRequest, nodes.list_consumers),
        }
        inspect = unary(InspectRequest, self._local_inspector.inspect)
        return [
            Service("streamlog.v1.MessagingService", public, {}),
            self._mqtt_service.service(handlers),
            Service(SERVICE, {"Inspect": inspect}, {}, nodes_only=True),
        ]

    async def stop(self) -> None:
        """Close the gRPC channels with which this node inspects the other nodes."""
        await self._cluster_inspector.close()
