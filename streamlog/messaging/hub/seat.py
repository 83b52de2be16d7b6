"""Starts a hub when this node begins to lead its partition, and gives it the node's services."""

from __future__ import annotations

import logging
from collections.abc import Callable, Coroutine, Sequence
from functools import cache
from typing import Any, Final

from replication.ports import Clock, Worker
from streamlog.cluster.cluster import Cluster
from streamlog.messaging.catalog.leader import CatalogReplica, CatalogReplicas
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.destinations import Destinations
from streamlog.messaging.guard import PATTERN, check_destination, check_owner, check_owner_key
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import Group, Mailbox, Rows, Session, Subscription
from streamlog.messaging.hub.sessions import Sessions
from streamlog.messaging.hub.spill import MailboxLog
from streamlog.messaging.hub.subscriptions import Limits
from streamlog.messaging.hub.uplink import Uplinks
from streamlog.messaging.outlets import Epochs
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.cluster_version import MAILBOXES_ON_DISK
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogLimit
from streamlog.model.messaging.entries import Binding, Entry, Queue, VirtualHost
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import LeaderCalls, unavailable
from streamlog.partitions.partition import Partition
from streamlog.storage.disk_space import DiskSpace

DECISIONS_MAX: Final = 200_000
IN_MEMORY_BYTES_MAX: Final = 32 << 20
"""The limit of one mailbox in a cluster that cannot keep its messages on disk yet."""

_LOG = logging.getLogger(__name__)


class Seat:
    """Runs the hubs whose partitions this node leads, and provides the node's services to them."""

    def __init__(
        self,
        cluster: Cluster,
        replicas: Sequence[CatalogReplicas],
        calls: LeaderCalls,
        mirror: Mirror,
        destinations: Destinations,
        uplinks: Uplinks,
        clock: Clock,
        worker: Worker,
        space: DiskSpace,
        settings: LiveSettings,
        log_of: Callable[[int], MailboxLog],
    ) -> None:
        self._settings, self._log_of, self._uplinks = settings, cache(log_of), uplinks
        self._cluster, self._view, self._mirror = cluster, cluster.view, mirror
        self._destinations, self._clock, self._worker = destinations, clock, worker
        self._space, self.directory = space, uplinks.directory
        self.hubs: dict[int, Hub] = {}
        """The hubs that run on this node, by their numbers."""
        self.duties: list[Callable[[Hub], Coroutine[Any, Any, None]]] = []
        """Additional tasks that are started for each hub, and run for as long as it does."""
        self._decisions: dict[tuple[str, str, tuple[str, ...], str], bool] = {}
        self._log_limit = LogLimit(lambda: clock.monotonic_ms() / 1_000)
        cluster.view.on_policy_changed(self._decisions.clear)
        for each in replicas:
            each.duties.append(self._lead)
        mirror.watchers.append(self._follow)
        calls.register("TellHub", pb.TellRequest, lambda at, r: self.running(at).tell(r))
        calls.register("ListenToHub", pb.ListenRequest, lambda at, r: self.running(at).listen(r))
        calls.register("ReadRetained", pb.ReadRetainedRequest, self._read_retained)

    def running(self, at: Partition) -> Hub:
        """Return a partition's hub. Raises LEADER_NOT_AVAILABLE unless it runs on this node."""
        if (hub := self.hubs.get(self.directory.hub_at(at))) is None:
            raise unavailable("the messaging hub is starting")
        return hub

    async def _read_retained(
        self, at: Partition, request: pb.ReadRetainedRequest
    ) -> pb.RetainedPage:
        hub = self.running(at)
        return await hub.do(hub.state.retained.page(request), confirms=True)

    async def _lead(self, replica: CatalogReplica) -> None:
        """Load a hub's state and run the hub, for as long as this node leads its partition."""
        mirror, stored, number = self._mirror, replica.state, replica.hub
        parts = stored, replica.version_min, self._clock.wall_ms(), number
        state = await self._worker.run(lambda: Sessions(Rows(*parts), self))
        await mirror.changes.until(lambda: mirror.is_current and mirror.version >= stored.version)
        epochs = Epochs(self._cluster)  # The node's shared epochs would overtake the hub's.
        ways = self._destinations, self._uplinks, epochs
        hub = self.hubs[number] = Hub(
            state, replica, mirror, *ways, self._clock, self._log_of(number), self
        )
        try:
            await hub.run(self.duties)
        finally:
            if self.hubs.get(number) is hub:
                del self.hubs[number]

    def _follow(self, old: Entry | None, new: Entry | None) -> None:
        if isinstance(old, VirtualHost) and new is None:
            for hub in self.hubs.values():
                if hub.state.audiences:
                    hub.deleted_vhosts[old.name] = None

    # The services for the hub.

    @property
    def topology(self) -> Topology:
        return self._mirror.topology

    def may_take(self, subscription: Subscription) -> bool:
        if not (session := subscription.session).user:
            return True
        key = session.vhost, session.user, session.roles, subscription.pattern
        if key not in self._decisions:
            if len(self._decisions) >= DECISIONS_MAX:
                self._decisions.clear()
            owned = Queue(session.vhost, "", owner=session.user, owner_roles=session.roles)
            try:
                check_owner(self._view, owned, "take from", PATTERN, subscription.pattern)
            except StreamlogError:
                self._decisions[key] = False
        return self._decisions.setdefault(key, True)

    def check_disk(self, hub: int) -> None:
        """Raise HUB_FULL if committing a message would need the reserve of a full disk.

        A hub's log may use that reserve, so the write itself would not be refused.
        """
        if node := self._mirror.caller.node if self._space.is_full else self._full_follower(hub):
            why = f"the disk of node {node}, which keeps the sessions, is full"
            raise StreamlogError(Reason.HUB_FULL, why, retry_after_ms=1_000)

    def _full_follower(self, hub: int) -> int:
        """Return a replica's node whose disk is full, or 0 if a majority of the replicas has space."""
        mirror = self._mirror
        at = self.directory.known_partition_of(hub) if mirror.full_nodes else None
        if not (partition := at and self._view.partition(*at)):
            return 0
        nodes = partition.node_ids  # This node has room, whatever it has last reported.
        others = [each for each in nodes if each != mirror.caller.node]
        if 2 * (1 + len(mirror.nodes_with_room.intersection(others))) > len(nodes):
            return 0
        return next((each for each in others if each in mirror.full_nodes), 0)

    def check_sender(self, session: Session, key: str) -> None:
        check_owner_key(self._view, session.vhost, session.user, session.roles, key)

    def check_destination(self, to: Binding) -> None:
        check_destination(self._view, to)

    def refused(self, to: Binding, error: StreamlogError) -> None:
        self._destinations.refused(to, 1, error)

    def limits(self) -> Limits:
        now, has_disk = self._settings.now, self._view.has_version(MAILBOXES_ON_DISK)
        size_bytes = now.mqtt_backlog_max_bytes
        size_bytes = size_bytes if has_disk else min(size_bytes, IN_MEMORY_BYTES_MAX)
        return Limits(size_bytes, now.mqtt_backlog_overflow == "refuse", has_disk)

    def count(self, outcome: str, messages: int) -> None:
        self._destinations.counters[outcome] += messages

    def dropped(self, mailbox: Mailbox, count: int) -> None:
        self.count("dropped", count)
        if self._log_limit.allows(mailbox.vhost, mailbox.user):
            assert isinstance(mailbox, Session | Group)
            name = f"$share/{mailbox.name}" if isinstance(mailbox, Group) else mailbox.client_id
            _LOG.warning(
                "subscriber_messages_dropped",
                extra={"vhost": mailbox.vhost, "user": mailbox.user, "subscriber": name},
            )
