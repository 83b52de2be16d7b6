"""Creates and connects the parts of the messaging core that all sessions of a node share."""

from __future__ import annotations

from functools import partial
from typing import Final

from replication.group import GroupHost
from replication.log import EntryCodec
from replication.ports import Clock, Ports
from replication.tasks import TaskOwner
from streamlog.access.access import Access
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.view import require_version
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.messaging.catalog.leader import CatalogReplicas, log_failure
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.destinations import Destinations
from streamlog.messaging.forwarding import Forwarder
from streamlog.messaging.hosts.fences import Fences
from streamlog.messaging.hosts.hosts import Hosts, Switchboard
from streamlog.messaging.hosts.storage import Storage
from streamlog.messaging.hub.deleted_users import DeletedUsers
from streamlog.messaging.hub.directory import Directory
from streamlog.messaging.hub.guests import review_guests
from streamlog.messaging.hub.participant import HubParticipant
from streamlog.messaging.hub.seat import Seat
from streamlog.messaging.hub.spill import MailboxLog
from streamlog.messaging.hub.uplink import Uplinks
from streamlog.messaging.live.relay import Relay
from streamlog.messaging.outlets import Epochs
from streamlog.messaging.transactions.producers import Producers
from streamlog.messaging.wires import Wires
from streamlog.model import internal_topics
from streamlog.model.cluster_version import MESSAGING
from streamlog.model.internal_topics import MAILBOXES, SESSIONS
from streamlog.model.settings.live import LiveSettings
from streamlog.model.shares import Shares
from streamlog.partitions.data_plane import DataPlane
from streamlog.queues.queues import Queues
from streamlog.storage.disk_space import DiskSpace
from streamlog.transactions.acknowledgements import Acknowledgements
from streamlog.transactions.own import OwnTransactions
from streamlog.transactions.transactions import Transactions

CONSUMERS_MAX: Final = 100_000
"""The most consumers of one node. Their users divide this limit."""


class Core:
    """The parts of the messaging core that all sessions of a node share. `Messaging` runs them."""

    def __init__(
        self,
        settings: LiveSettings,
        ports: Ports,
        clock: Clock,
        cluster: Cluster,
        raft: GroupHost,
        codec: EntryCodec,
        data: DataPlane,
        queues: Queues,
        transactions: Transactions,
        access: Access,
        space: DiskSpace,
    ) -> None:
        node_id, calls, random = settings.now.node_id, data.leader_calls, ports.random
        self.view, self.clock, self.random, self.access = cluster.view, clock, random, access
        self.tasks = tasks = TaskOwner(log_failure)
        spread = InternalTopic(
            SESSIONS, settings, cluster, max(1, settings.now.mqtt_session_partitions)
        )
        self.replicas, self.session_replicas = replicas = [
            CatalogReplicas(topic, settings, cluster, raft, codec, clock, ports.worker, calls)
            for topic in (InternalTopic(internal_topics.MESSAGING, settings, cluster, 1), spread)
        ]
        directory = Directory(self.replicas.topic, spread, cluster.view, settings, clock)
        self.mirror = mirror = Mirror(node_id, self.replicas.topic, calls, ports.worker, space)
        self.storage = storage = Storage(cluster, queues, mirror)
        wires = Wires(node_id, calls, lambda send: Switchboard(self.hosts, self.relay, send), tasks)
        self.service = wires.service
        self.uplinks = Uplinks(directory, calls, mirror, clock, tasks)
        self.relay: Relay = Relay(mirror, wires, raft.live_nodes, clock, random, tasks)
        self.destinations = Destinations(
            cluster,
            raft,
            data,
            queues,
            mirror,
            storage,
            wires,
            self.uplinks,
            self.relay,
            clock,
            random,
            tasks,
        )
        topic = InternalTopic(MAILBOXES, settings, cluster, partition_count=1)
        log_of = partial(MailboxLog, topic, queues.topic_access, Epochs(cluster), clock)
        shared = replicas, calls, mirror, self.destinations, self.uplinks, clock, ports.worker
        self.seat = Seat(cluster, *shared, space, settings, log_of)
        self.seat.duties.append(partial(review_guests, self.uplinks))
        DeletedUsers(self.seat, cluster, self.uplinks, calls, mirror)
        own = OwnTransactions(cluster.view, calls, transactions, queues.topic_access, clock)
        self.acknowledgements = Acknowledgements(cluster.view, calls, queues.coordinators, own)
        self.producers, self.end_lost_transactions = Producers(node_id, own), own.end_lost
        HubParticipant(self.seat, calls, own)
        forwarder = Forwarder(cluster.view, mirror, self.destinations, clock)
        fences = Fences(mirror, cluster.view, random)
        self.hosts: Hosts = Hosts(settings, mirror, storage, forwarder, clock, fences)
        queues.service.check_unowned = self.hosts.check_unowned
        self.cluster, self.topic_access = cluster, queues.topic_access
        self.stream_groups = queues.stream_groups
        self.count_scheduled = queues.schedule_service.count
        self.cancel_scheduled = queues.schedule_service.cancel
        self.consumers = Shares(CONSUMERS_MAX)

    async def current(self) -> Topology:
        """Return an up-to-date copy of the catalog, which is created on first use.

        Raises StreamlogError.
        """
        self.require_version("exchanges and their queues", MESSAGING)
        return await self.mirror.current()

    def require_version(self, what: str, needed: int) -> None:
        """Raise UNSUPPORTED_VERSION unless the cluster version is `needed` or higher.

        `what` names the feature in the error.
        """
        assert self.view.state is not None
        require_version(self.view, what, needed)
