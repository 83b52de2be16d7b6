"""Starts a hub when this node begins to lead its partition, and gives it the node's services."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine, Sequence
from functools import cache
from typing import Any, Final

from replication.ports import Clock, ComputeWorker
from streamlog.cluster.cluster import Cluster
from streamlog.messaging.catalog.leader import CatalogReplica, CatalogReplicas
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.guard import (
    BINDING_KEY,
    check_destination,
    check_owner_permission,
    check_user_may_send_to_key,
)
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import (
    HubRows,
    HubSession,
    HubSubscription,
    Mailbox,
    SharedSubscription,
)
from streamlog.messaging.hub.sessions import HubState
from streamlog.messaging.hub.spill import MailboxLog
from streamlog.messaging.hub.subscriptions import MailboxLimits
from streamlog.messaging.transport.destinations import DestinationWriters
from streamlog.messaging.transport.hub_client import HubClients
from streamlog.messaging.transport.writers import ProducerEpochs
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.cluster_version import VERSION_WITH_MAILBOXES_ON_DISK
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogRateLimiter
from streamlog.model.messaging.entries import (
    SUBSCRIBERS,
    CatalogBinding,
    CatalogEntry,
    CatalogQueue,
    CatalogVirtualHost,
)
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import PartitionLeaderCalls, leader_unavailable_error
from streamlog.partitions.partition import LocalPartition
from streamlog.storage.disk_space import DiskSpace

CACHED_DECISIONS_MAX: Final = 200_000
IN_MEMORY_BYTES_MAX: Final = 32 << 20
"""The size limit of one MQTT subscriber's backlog while the cluster version keeps backlogs in memory."""

_LOG = logging.getLogger(__name__)


class HubRunner:
    """Runs the hubs whose partitions this node leads, and provides the node's services to them."""

    def __init__(
        self,
        cluster: Cluster,
        replicas: Sequence[CatalogReplicas],
        calls: PartitionLeaderCalls,
        mirror: CatalogMirror,
        destinations: DestinationWriters,
        hub_clients: HubClients,
        clock: Clock,
        worker: ComputeWorker,
        space: DiskSpace,
        settings: LiveSettings,
        log_of: Callable[[int], MailboxLog],
    ) -> None:
        self._settings = settings
        self._mailbox_log_of = cache(log_of)
        self._hub_clients = hub_clients
        self._cluster = cluster
        self._view = cluster.view
        self._mirror = mirror
        self._destinations = destinations
        self._clock = clock
        self._worker = worker
        self._disk_space = space
        self.directory = hub_clients.directory
        self.hubs: dict[int, Hub] = {}
        """The hubs that run on this node, by their numbers."""
        self.background_tasks: list[Callable[[Hub], Coroutine[Any, Any, None]]] = []
        """Additional tasks that are started for each hub, and run for as long as it does."""
        self._permission_cache: dict[tuple[str, str, tuple[str, ...], str], bool] = {}
        self._log_limit = LogRateLimiter(lambda: clock.monotonic_ms() / 1_000)
        cluster.view.on_policy_changed(self._on_policy_changed)
        for catalog_replicas in replicas:
            catalog_replicas.leader_tasks.append(self._run_hub)
        mirror.watchers.append(self._on_catalog_change)
        calls.register(
            "TellHub",
            pb.TellRequest,
            lambda partition, request: self.running_hub(partition).apply_batch(request),
        )
        calls.register(
            "ListenToHub",
            pb.ListenRequest,
            lambda partition, request: self.running_hub(partition).poll_notifications(request),
        )
        calls.register("ReadRetained", pb.ReadRetainedRequest, self._serve_retained_page)

    def running_hub(self, partition: LocalPartition) -> Hub:
        """Return a partition's hub. Raises LEADER_NOT_AVAILABLE unless it runs on this node."""
        if (hub := self.hubs.get(self.directory.hub_number_of_partition(partition))) is None:
            raise leader_unavailable_error("the messaging hub is starting")
        return hub

    async def _serve_retained_page(
        self, partition: LocalPartition, request: pb.ReadRetainedRequest
    ) -> pb.RetainedPage:
        hub = self.running_hub(partition)
        return await hub.run_in_round(hub.state.retained.read_page(request), confirms=True)

    async def _run_hub(self, replica: CatalogReplica) -> None:
        """Load a hub's state and run the hub, for as long as this node leads its partition."""
        mirror = self._mirror
        catalog_state = replica.state
        hub_number = replica.hub
        row_arguments = catalog_state, replica.next_version_min, self._clock.wall_ms(), hub_number
        state = await self._worker.run(lambda: HubState(HubRows(*row_arguments), self))
        await mirror.changes.wait_until(
            lambda: mirror.is_current and mirror.version >= catalog_state.version
        )
        epochs = ProducerEpochs(self._cluster)  # The node's shared epochs would overtake the hub's.
        hub_dependencies = self._destinations, self._hub_clients, epochs
        hub = self.hubs[hub_number] = Hub(
            state,
            replica,
            mirror,
            *hub_dependencies,
            self._clock,
            self._mailbox_log_of(hub_number),
            self,
        )
        try:
            await hub.run(self.background_tasks)
        finally:
            if self.hubs.get(hub_number) is hub:
                del self.hubs[hub_number]

    def _on_policy_changed(self) -> None:
        self._permission_cache.clear()
        self._forget_recipients()

    def _forget_recipients(self) -> None:
        for hub in self.hubs.values():
            hub.state.subscriptions.recipients.forget()

    def _on_catalog_change(
        self, old_entry: CatalogEntry | None, new_entry: CatalogEntry | None
    ) -> None:
        if (
            isinstance(entry := old_entry or new_entry, CatalogBinding)
            and entry.kind == SUBSCRIBERS
        ):
            self._forget_recipients()
        if isinstance(old_entry, CatalogVirtualHost) and new_entry is None:
            for hub in self.hubs.values():
                if hub.state.send_queues:
                    hub.deleted_vhosts[old_entry.name] = None

    # The services for the hub.

    @property
    def topology(self) -> Topology:
        return self._mirror.topology

    def may_receive(self, subscription: HubSubscription) -> bool:
        if not (session := subscription.session).user:
            return True
        cache_key = session.vhost, session.user, session.roles, subscription.pattern
        if cache_key not in self._permission_cache:
            if len(self._permission_cache) >= CACHED_DECISIONS_MAX:
                self._permission_cache.clear()
            placeholder_queue = CatalogQueue(
                session.vhost, "", owner=session.user, owner_roles=session.roles
            )
            try:
                check_owner_permission(
                    self._view, placeholder_queue, "take from", BINDING_KEY, subscription.pattern
                )
            except StreamlogError:
                self._permission_cache[cache_key] = False
        return self._permission_cache.setdefault(cache_key, True)

    def check_disk(self, hub: int) -> None:
        """Raise HUB_FULL if this node's disk is full, or too many disks of the hub's other replicas are.

        The write itself would not be refused, because a hub's log may use the space that a full disk
        keeps in reserve.
        """
        if not (self._disk_space.is_full or self._mirror.full_nodes):
            return
        if (
            full_node_id := self._mirror.caller.node
            if self._disk_space.is_full
            else self._node_with_blocking_full_disk(hub)
        ):
            error_message = f"the disk of node {full_node_id}, which keeps the sessions, is full"
            raise StreamlogError(Reason.HUB_FULL, error_message, retry_after_ms=1_000)

    def _node_with_blocking_full_disk(self, hub: int) -> int:
        """Return the id of a node whose full disk keeps a majority of the hub's replicas from writing.

        Return 0 if a majority has free space.
        """
        mirror = self._mirror
        partition_id = self.directory.known_partition_of(hub) if mirror.full_nodes else None
        if not (partition := partition_id and self._view.partition(*partition_id)):
            return 0
        node_ids = partition.node_ids  # This node has room, whatever it has last reported.
        other_node_ids = [node_id for node_id in node_ids if node_id != mirror.caller.node]
        if 2 * (1 + len(mirror.nodes_with_disk_space.intersection(other_node_ids))) > len(node_ids):
            return 0
        return next((node_id for node_id in other_node_ids if node_id in mirror.full_nodes), 0)

    def check_may_publish(self, session: HubSession, routing_key: str) -> None:
        check_user_may_send_to_key(
            self._view, session.vhost, session.user, session.roles, routing_key
        )

    def check_destination(self, binding: CatalogBinding) -> None:
        check_destination(self._view, binding)

    def on_refused(self, binding: CatalogBinding, error: StreamlogError) -> None:
        self._destinations.report_refusal(binding, 1, error)

    def mailbox_limits(self) -> MailboxLimits:
        current_settings = self._settings.current
        can_use_disk = self._view.has_cluster_version(VERSION_WITH_MAILBOXES_ON_DISK)
        limit_bytes = current_settings.mqtt_backlog_max_bytes
        limit_bytes = limit_bytes if can_use_disk else min(limit_bytes, IN_MEMORY_BYTES_MAX)
        return MailboxLimits(
            limit_bytes, current_settings.mqtt_backlog_overflow == "refuse", can_use_disk
        )

    def count_messages(self, outcome: str, message_count: int) -> None:
        self._destinations.counters[outcome] += message_count

    def on_messages_dropped(self, mailbox: Mailbox, count: int) -> None:
        self.count_messages("dropped", count)
        if self._log_limit.allows(mailbox.vhost, mailbox.user):
            assert isinstance(mailbox, HubSession | SharedSubscription)
            name = (
                f"$share/{mailbox.name}"
                if isinstance(mailbox, SharedSubscription)
                else mailbox.client_id
            )
            _LOG.warning(
                "subscriber_messages_dropped",
                extra={"vhost": mailbox.vhost, "user": mailbox.user, "subscriber": name},
            )
