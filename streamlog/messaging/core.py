"""Creates and connects the messaging components that all client connections of a node share.

They include the copy of the messaging catalog, the hosts of queues, and the hubs.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from replication.group import GroupHost
from replication.log import EntryCodec
from replication.ports import Clock, Ports
from replication.tasks import TaskOwner
from streamlog.access.access import Access
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.view import require_cluster_version
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.messaging.catalog.leader import CatalogReplicas, log_failure
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.hosts.fences import DeletionFences
from streamlog.messaging.hosts.forwarding import MessageForwarder
from streamlog.messaging.hosts.hosts import LinkDispatcher, QueueHosts
from streamlog.messaging.hosts.storage import QueueStorage
from streamlog.messaging.hub.deleted_users import DeletedUserCleaner
from streamlog.messaging.hub.guests import expire_guest_sessions
from streamlog.messaging.hub.participant import HubParticipant
from streamlog.messaging.hub.runner import HubRunner
from streamlog.messaging.hub.spill import MailboxLog
from streamlog.messaging.transport.destinations import DestinationWriters
from streamlog.messaging.transport.hub_client import HubClients
from streamlog.messaging.transport.hub_directory import HubDirectory
from streamlog.messaging.transport.link_transport import LinkTransports
from streamlog.messaging.transport.live_relay import LiveRelay
from streamlog.messaging.transport.transactional_producers import TransactionalProducerPool
from streamlog.messaging.transport.writers import ProducerEpochs
from streamlog.model import internal_topics
from streamlog.model.cluster_version import VERSION_WITH_MESSAGING
from streamlog.model.internal_topics import MAILBOXES_TOPIC, SESSIONS_TOPIC
from streamlog.model.settings.live import LiveSettings
from streamlog.model.shares import SharedLimit
from streamlog.partitions.data_plane import DataPlane
from streamlog.queues.queues import QueueSubsystem
from streamlog.storage.disk_space import DiskSpace
from streamlog.transactions.acknowledgements import QueueAcknowledgements
from streamlog.transactions.internal import InternalTransactions
from streamlog.transactions.transactions import TransactionCoordinators

CONSUMERS_MAX: Final = 100_000
"""The most queue consumers that one node serves. All users share this limit."""


class MessagingCore:
    """The messaging components that all client connections of a node share.

    They include the copy of the messaging catalog, the hosts of queues, and the hubs.
    `MessagingRuntime` runs them.
    """

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        clock: Clock,
        cluster: Cluster,
        raft: GroupHost,
        codec: EntryCodec,
        data: DataPlane,
        queues: QueueSubsystem,
        transactions: TransactionCoordinators,
        access: Access,
        space: DiskSpace,
    ) -> None:
        node_id = settings.current.node_id
        leader_calls = data.leader_calls
        random = ports.random
        self.view = cluster.view
        self.clock = clock
        self.random = random
        self.access = access
        self.tasks = tasks = TaskOwner(log_failure)
        sessions_topic = InternalTopic(
            SESSIONS_TOPIC, settings, cluster, max(1, settings.current.mqtt_session_partitions)
        )
        self.catalog_replicas, self.session_replicas = replicas = [
            CatalogReplicas(
                topic, settings, cluster, raft, codec, clock, ports.worker, leader_calls
            )
            for topic in (
                InternalTopic(internal_topics.MESSAGING_TOPIC, settings, cluster, 1),
                sessions_topic,
            )
        ]
        hub_directory = HubDirectory(
            self.catalog_replicas.topic, sessions_topic, cluster.view, settings, clock
        )
        self.mirror = mirror = CatalogMirror(
            node_id, self.catalog_replicas.topic, leader_calls, ports.worker, space
        )
        self.storage = storage = QueueStorage(cluster, queues, mirror)
        transports = LinkTransports(
            node_id, leader_calls, lambda send: LinkDispatcher(self.hosts, self.relay, send), tasks
        )
        self.service = transports.service
        self.hub_clients = HubClients(hub_directory, leader_calls, mirror, clock, tasks)
        self.relay: LiveRelay = LiveRelay(mirror, transports, raft.live_nodes, clock, random, tasks)
        self.destinations = DestinationWriters(
            cluster,
            raft,
            data,
            queues,
            mirror,
            transports,
            self.hub_clients,
            self.relay,
            clock,
            random,
            tasks,
        )
        topic = InternalTopic(MAILBOXES_TOPIC, settings, cluster, partition_count=1)
        make_mailbox_log = partial(
            MailboxLog, topic, queues.topic_access, ProducerEpochs(cluster), clock
        )
        hub_dependencies = (
            replicas,
            leader_calls,
            mirror,
            self.destinations,
            self.hub_clients,
            clock,
            ports.worker,
        )
        self.hub_runner = HubRunner(cluster, *hub_dependencies, space, settings, make_mailbox_log)
        self.hub_runner.background_tasks.append(partial(expire_guest_sessions, self.hub_clients))
        DeletedUserCleaner(self.hub_runner, cluster, self.hub_clients, leader_calls, mirror)
        internal_transactions = InternalTransactions(
            cluster.view, leader_calls, transactions, queues.partition_server, clock
        )
        self.acknowledgements = QueueAcknowledgements(
            cluster.view, leader_calls, queues.coordinators, internal_transactions
        )
        self.producers = TransactionalProducerPool(node_id, internal_transactions)
        self.end_lost_transactions = internal_transactions.end_lost_transactions
        HubParticipant(self.hub_runner, leader_calls, internal_transactions)
        forwarder = MessageForwarder(cluster.view, mirror, self.destinations, clock)
        deletion_fences = DeletionFences(mirror, cluster.view, random)
        self.hosts: QueueHosts = QueueHosts(
            settings, mirror, storage, forwarder, clock, deletion_fences
        )
        queues.service.check_unowned = self.hosts.check_unowned
        self.cluster = cluster
        self.topic_access = queues.topic_access
        self.stream_groups = queues.stream_groups
        self.count_scheduled = queues.schedule_service.count
        self.cancel_scheduled = queues.schedule_service.cancel
        self.consumer_limit = SharedLimit(CONSUMERS_MAX)

    async def current_topology(self) -> Topology:
        """Return an up-to-date copy of the messaging catalog. Raises StreamlogError.

        The first use in a cluster creates the catalog.
        """
        self.require_version("exchanges and their queues", VERSION_WITH_MESSAGING)
        return await self.mirror.wait_until_current()

    def require_version(self, feature: str, required_version: int) -> None:
        """Raise UNSUPPORTED_VERSION unless the cluster version is `required_version` or higher.

        `feature` names the feature in the error.
        """
        assert self.view.state is not None
        require_cluster_version(self.view, feature, required_version)
