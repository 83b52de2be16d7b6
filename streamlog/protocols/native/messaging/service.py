"""Composes MessagingService, and the service with which its nodes ask each other."""

from __future__ import annotations

from replication.group import GroupHost
from replication.ports import Network, Service
from streamlog.messaging.messaging import Messaging
from streamlog.messaging.v1.inspection_pb2 import InspectRequest
from streamlog.partitions.leader_calls import LeaderCalls
from streamlog.protocols.native.messaging.changes import Changes
from streamlog.protocols.native.messaging.listings import Listings
from streamlog.protocols.native.messaging.local import LocalInspector
from streamlog.protocols.native.messaging.mqtt import MqttService
from streamlog.protocols.native.messaging.nodes import SERVICE, Nodes
from streamlog.serving.handlers import Handlers
from streamlog.v1 import messaging_service_pb2 as pb


class MessagingService:
    """The management API of the messaging core on one node."""

    def __init__(
        self, messaging: Messaging, raft: GroupHost, calls: LeaderCalls, network: Network
    ) -> None:
        self._core, self._local = messaging.core, LocalInspector(messaging)
        self._nodes = Nodes(self._local, messaging.core.view, raft, calls, network)
        self._mqtt = MqttService(messaging.core, calls)

    def services(self, handlers: Handlers) -> list[Service]:
        """Return the services for the listeners."""
        nodes, unary, with_call = self._nodes, handlers.unary, handlers.with_call
        lists, changes = Listings(self._core, nodes), Changes(self._core)
        public = {
            "DescribeMessaging": unary(pb.DescribeMessagingRequest, lists.describe),
            "ListVirtualHosts": unary(pb.ListVirtualHostsRequest, lists.vhosts),
            "CreateVirtualHost": with_call(pb.CreateVirtualHostRequest, changes.create_vhost),
            "DeleteVirtualHost": with_call(pb.DeleteVirtualHostRequest, changes.delete_vhost),
            "ListExchanges": with_call(pb.ListExchangesRequest, lists.exchanges),
            "DeclareExchange": with_call(pb.DeclareExchangeRequest, changes.declare_exchange),
            "DeleteExchange": with_call(pb.DeleteExchangeRequest, changes.delete_exchange),
            "ListMessagingQueues": with_call(pb.ListMessagingQueuesRequest, lists.queues),
            "DeclareMessagingQueue": with_call(
                pb.DeclareMessagingQueueRequest, changes.declare_queue
            ),
            "PurgeMessagingQueue": with_call(pb.PurgeMessagingQueueRequest, changes.purge_queue),
            "DeleteMessagingQueue": with_call(pb.DeleteMessagingQueueRequest, changes.delete_queue),
            "ListBindings": with_call(pb.ListBindingsRequest, lists.bindings),
            "DeclareBinding": with_call(pb.DeclareBindingRequest, changes.bind),
            "DeleteBinding": with_call(pb.DeleteBindingRequest, changes.unbind),
            "ListConnections": unary(pb.ListConnectionsRequest, nodes.connections),
            "CloseConnection": unary(pb.CloseConnectionRequest, nodes.close_connection),
            "ListConsumers": with_call(pb.ListConsumersRequest, nodes.consumers),
        }
        inspect = unary(InspectRequest, self._local.inspect)
        return [
            Service("streamlog.v1.MessagingService", public, {}),
            self._mqtt.service(handlers),
            Service(SERVICE, {"Inspect": inspect}, {}, nodes_only=True),
        ]

    async def stop(self) -> None:
        """End the calls to other nodes."""
        await self._nodes.close()
