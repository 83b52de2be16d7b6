"""Assembles the gRPC MessagingService for operators, and the internal InspectionService.

Nodes call InspectionService to ask each other about their connections, consumers and queues.
"""

from __future__ import annotations

from replication.group import GroupHost
from replication.ports import Network, Service
from streamlog.messaging.messaging import MessagingRuntime
from streamlog.messaging.v1.inspection_pb2 import InspectRequest
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.protocols.native.messaging.changes import MessagingChangeHandler
from streamlog.protocols.native.messaging.listings import MessagingListHandler
from streamlog.protocols.native.messaging.local import LocalInspector
from streamlog.protocols.native.messaging.messages import MessageHandler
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
        self._message_handler = MessageHandler(messaging)
        self._mqtt_service = MqttService(messaging.core, calls)

    def services(self, handlers: HandlerFactory) -> list[Service]:
        """Return MessagingService, MqttService and the nodes' internal InspectionService."""
        cluster_inspector = self._cluster_inspector
        unary = handlers.unary
        unary_with_call = handlers.unary_with_call
        list_handler = MessagingListHandler(self._messaging_core, cluster_inspector)
        change_handler = MessagingChangeHandler(self._messaging_core)
        handlers_by_method = {
            "DescribeMessaging": unary(pb.DescribeMessagingRequest, list_handler.describe),
            "ListVirtualHosts": unary(pb.ListVirtualHostsRequest, list_handler.list_vhosts),
            "CreateVirtualHost": unary_with_call(
                pb.CreateVirtualHostRequest, change_handler.create_vhost
            ),
            "DeleteVirtualHost": unary_with_call(
                pb.DeleteVirtualHostRequest, change_handler.delete_vhost
            ),
            "ListExchanges": unary_with_call(pb.ListExchangesRequest, list_handler.list_exchanges),
            "DeclareExchange": unary_with_call(
                pb.DeclareExchangeRequest, change_handler.declare_exchange
            ),
            "DeleteExchange": unary_with_call(
                pb.DeleteExchangeRequest, change_handler.delete_exchange
            ),
            "ListMessagingQueues": unary_with_call(
                pb.ListMessagingQueuesRequest, list_handler.list_queues
            ),
            "DeclareMessagingQueue": unary_with_call(
                pb.DeclareMessagingQueueRequest, change_handler.declare_queue
            ),
            "PurgeMessagingQueue": unary_with_call(
                pb.PurgeMessagingQueueRequest, change_handler.purge_queue
            ),
            "DeleteMessagingQueue": unary_with_call(
                pb.DeleteMessagingQueueRequest, change_handler.delete_queue
            ),
            "ListBindings": unary_with_call(pb.ListBindingsRequest, list_handler.list_bindings),
            "DeclareBinding": unary_with_call(pb.DeclareBindingRequest, change_handler.bind),
            "DeleteBinding": unary_with_call(pb.DeleteBindingRequest, change_handler.unbind),
            "ListConnections": unary(pb.ListConnectionsRequest, cluster_inspector.list_connections),
            "CloseConnection": unary(pb.CloseConnectionRequest, cluster_inspector.close_connection),
            "ListConsumers": unary_with_call(
                pb.ListConsumersRequest, cluster_inspector.list_consumers
            ),
            "PublishMessage": unary_with_call(
                pb.PublishMessageRequest, self._message_handler.publish
            ),
            "TakeMessages": unary_with_call(pb.TakeMessagesRequest, self._message_handler.take),
        }
        inspect_handler = unary(InspectRequest, self._local_inspector.inspect)
        return [
            Service("streamlog.v1.MessagingService", handlers_by_method, {}),
            self._mqtt_service.service(handlers),
            Service(SERVICE, {"Inspect": inspect_handler}, {}, nodes_only=True),
        ]

    async def stop(self) -> None:
        """Close the gRPC channels with which this node inspects the other nodes."""
        await self._cluster_inspector.close()
