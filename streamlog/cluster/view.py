"""Provides read access to the metadata that this node has applied, by name and by id.

Every node has a view, whether or not it is a controller. The view exists before the node has joined
a cluster, and then knows only the configured controllers. Lookups are dict accesses, because a
produce makes one per batch.

Invariant: a lookup sees one state, and its result never changes. A later state has new objects.
"""

from __future__ import annotations

from asyncio import Event, Future, get_running_loop
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property

from replication.types import METADATA_GROUP, GroupId, NodeId, Position
from streamlog.cluster.metadata.hosts import host_count
from streamlog.cluster.metadata.records import Record, users_deleted_by
from streamlog.cluster.metadata.state import MetadataState, Node, Partition, Topic
from streamlog.cluster.remembered_nodes import NodeAddressFromLog
from streamlog.cluster.topic_changes import TopicChanges
from streamlog.model.access.policy import AccessPolicy
from streamlog.model.cluster_version import (
    VERSION_WITH_CONTROLLER_REPORTS,
    VERSION_WITH_TOPIC_PURPOSES,
    version_needed_message,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.purposes import settings_for_purpose
from streamlog.model.settings.address import CLIENTS_LISTENER
from streamlog.model.settings.node import NodeConfig


class NodeAddresses:
    """Gives the replication layer the addresses of other nodes (`replication.group.AddressBook`).

    They come from the applied metadata. Until that is available, they come from this node's metadata log
    and from the configured controllers.
    """

    def __init__(self, view: ClusterView) -> None:
        self._view = view

    def address_of(self, node_id: NodeId) -> str | None:
        return self._view.address_of(node_id)

    def is_self_registered(self, node_id: NodeId) -> bool:
        return self._view.has_registered(node_id)

    def fallback_address_of(self, node_id: NodeId) -> str | None:
        return self._view.fallback_address_of(node_id)

    def is_sole_founder(self, node_id: NodeId) -> bool:
        state = self._view.state
        initial_voters = state.bootstrap_record.membership.voters if state else ()
        return [initial_voter.node_id for initial_voter in initial_voters] == [node_id]

    def nodes(self) -> Sequence[NodeId]:
        return self._view.other_nodes()


class ClusterView:
    """This node's copy of the cluster metadata, with lookups of nodes, topics and partitions."""

    def __init__(self, config: NodeConfig) -> None:
        self._node_id = NodeId(config.node_id)
        self._configured_addresses = {
            NodeId(node_id): address for node_id, address in config.controllers
        }
        self._addresses_from_unapplied_log: dict[NodeId, NodeAddressFromLog] = {}
        self._cluster_id = 0
        self._state: MetadataState | None = None
        self._metadata_offset = Position(0)
        self._other_node_ids: tuple[NodeId, ...] = ()
        self._change_waiters: dict[Future[None], None] = {}
        """The futures that wait for the next change."""
        self._access_policy_watchers: list[Callable[[], None]] = []
        self._user_deletion_watchers: list[Callable[[Sequence[str]], None]] = []
        self.caught_up = Event()
        """An event that is set once this node has applied the metadata record that registers its process.

        From then on, a topic or node that the view lacks does not exist. Before that, the view may show
        the cluster as it was when this node was its only member.
        """
        self.topic_changes = TopicChanges()
        self.addresses = NodeAddresses(self)
        self._refresh_other_nodes()

    @property
    def cluster_id(self) -> int:
        """The cluster's id, or 0 until the node belongs to a cluster."""
        return self._cluster_id

    @property
    def metadata_offset(self) -> Position:
        """The offset of the metadata log below which this node has applied every record."""
        return self._metadata_offset

    @property
    def state(self) -> MetadataState | None:
        """The complete metadata, or None before anything was applied."""
        return self._state

    @cached_property
    def policy(self) -> AccessPolicy:
        """The users, ACLs and quotas, indexed for permission checks. Each change makes a new object."""
        return AccessPolicy(() if self._state is None else self._state.access.values())

    def on_policy_changed(self, watcher: Callable[[], None]) -> None:
        """Register `watcher` to be called whenever users, ACLs or quotas change.

        The call is synchronous, and precedes every other notification of the change.
        """
        self._access_policy_watchers.append(watcher)

    def on_users_deleted(self, watcher: Callable[[Sequence[str]], None]) -> None:
        """Register `watcher` to be called synchronously with the names of deleted users.

        It is called even for a user that has been created again. It is not called for deletions that this
        node learns only from a snapshot.
        """
        self._user_deletion_watchers.append(watcher)

    def nodes(self) -> Sequence[Node]:
        """Return the registered nodes, ordered by id."""
        if self._state is None:
            return ()
        return [self._state.nodes[node_id] for node_id in sorted(self._state.nodes)]

    def node(self, node_id: NodeId) -> Node | None:
        """Return a registered node, or None."""
        return None if self._state is None else self._state.nodes.get(node_id)

    def address_of(self, node_id: NodeId, listener: str = CLIENTS_LISTENER) -> str | None:
        """Return a node's registered address, or else its configured one, or None.

        Other nodes reach a node at the address of its first listener.
        """
        if node_id in self._addresses_from_unapplied_log:
            return self._addresses_from_unapplied_log[node_id].address
        if self._state is not None:
            node = self._state.nodes.get(node_id)
            if node is not None:
                return node.address_for_listener(listener)
        return self._configured_addresses.get(node_id)

    def fallback_address_of(self, node_id: NodeId) -> str | None:
        """Return a controller's configured address if it differs from the registered one, or else None.

        Only a node that has not caught up since its start uses it. If all nodes have changed addresses,
        none can register its new one until a majority of the controllers have found each other.
        """
        if self.caught_up.is_set():
            return None
        configured_address = self._configured_addresses.get(node_id)
        return None if configured_address == self.address_of(node_id) else configured_address

    def has_registered(self, node_id: NodeId) -> bool:
        """Return whether the node's address is known from its registration, not just from settings."""
        return node_id in self._addresses_from_unapplied_log or self.node(node_id) is not None

    def other_nodes(self) -> Sequence[NodeId]:
        """Return the ids of all other known nodes, in ascending order.

        These are the configured controllers and the nodes with a registration in the metadata log, even
        an unapplied one. Removed nodes are left out.
        """
        return self._other_node_ids

    def host_count(self) -> int:
        """Return the number of hosts of all known nodes. An unregistered node counts as one."""
        shared_host_node_count = len(self.nodes()) - host_count(self.nodes())
        return len(self._other_node_ids) + 1 - shared_host_node_count

    def purpose_of(self, topic: Topic) -> str:
        """Return the topic's setting `purpose`: general use, or storing a queue or a stream."""
        return self._state.purpose_of(topic) if self._state else topic.config.purpose

    def settings_for_purpose(self, purpose: str) -> dict[str, str]:
        """Return the settings with which to create a topic that stores a queue or a stream."""
        state = self._state
        version = max(state.cluster_version, state.newest_supported_version) if state else 0
        return settings_for_purpose(purpose, is_known=version >= VERSION_WITH_TOPIC_PURPOSES)

    def topic(self, name: str) -> Topic | None:
        """Return the topic with this name, or None."""
        return None if self._state is None else self._state.topics_by_name.get(name)

    def topic_by_id(self, topic_id: int) -> Topic | None:
        """Return the topic with this id, or None."""
        return None if self._state is None else self._state.topics.get(topic_id)

    def topics(self) -> Sequence[Topic]:
        """Return all topics, ordered by id."""
        if self._state is None:
            return ()
        return [self._state.topics[topic_id] for topic_id in sorted(self._state.topics)]

    def partition(self, topic_id: int, number: int) -> Partition | None:
        """Return a partition, or None if the topic or the number is unknown."""
        topic = self.topic_by_id(topic_id)
        if topic is None or not 0 <= number < len(topic.partitions):
            return None
        return topic.partitions[number]

    def allows_controller_reports(self) -> bool:
        """Return whether the cluster version lets controllers add reports to heartbeat responses.

        A report tells a node of a large cluster which nodes are alive, and which leaders have changed.
        """
        return self.has_cluster_version(VERSION_WITH_CONTROLLER_REPORTS)

    def has_cluster_version(self, version: int) -> bool:
        """Return whether the cluster is known to have at least this version."""
        return self._state is not None and self._state.cluster_version >= version

    def deleted_groups(self, group_ids: Iterable[GroupId]) -> list[GroupId]:
        """Return those of the Raft group ids whose topics were deleted. This scans all partitions."""
        if (state := self._state) is None:
            return []
        existing_group_ids = {
            partition.group_id for topic in state.topics.values() for partition in topic.partitions
        }
        existing_group_ids.add(METADATA_GROUP)
        return [
            group_id
            for group_id in group_ids
            if group_id < state.next_group_id and group_id not in existing_group_ids
        ]

    async def wait_for_change(self) -> None:
        """Wait for the next change of the metadata. Callers check their condition in a loop."""
        waiter: Future[None] = get_running_loop().create_future()
        self._change_waiters[waiter] = None
        try:
            await waiter
        finally:
            self._change_waiters.pop(waiter, None)

    async def wait_until_applied(self, offset: Position) -> None:
        """Wait until this node has applied all metadata below `offset`."""
        while self._metadata_offset < offset:
            await self.wait_for_change()

    def set_cluster_id(self, cluster_id: int) -> None:
        """Set the id of the cluster that this node belongs to. Only `Cluster.start` calls this."""
        self._cluster_id = cluster_id

    def use_addresses_from_log(self, addresses: Mapping[NodeId, NodeAddressFromLog]) -> None:
        """Use node addresses from registrations that are in the metadata log but not applied yet.

        Each address is used until its registration is applied.
        """
        self._addresses_from_unapplied_log = dict(addresses)
        self._drop_applied_addresses()
        self._refresh_other_nodes()

    # AppliedListener.

    def on_records_applied(
        self,
        records: Sequence[tuple[Position, Record]],
        state: MetadataState,
        applied_offset: Position,
    ) -> None:
        self.update(state, applied_offset, [record for _, record in records])

    def on_state_replaced(self, state: MetadataState, applied_offset: Position) -> None:
        self.update(state, applied_offset)

    def update(
        self, state: MetadataState, offset: Position, records: Sequence[Record] | None = None
    ) -> None:
        """Switch to a newer applied state, and notify watchers and waiters.

        Pass the `records` that have led to this state, if they are known.
        """
        if records is None or self._state is None:
            self.topic_changes.mark_all_changed()
        else:
            self.topic_changes.record_changes(records, self._state, state)
        nodes_changed = self._state is None or self._state.nodes is not state.nodes
        access_changed = self._state is None or self._state.access is not state.access
        self._state = state
        self._metadata_offset = offset
        if access_changed:
            vars(self).pop("policy", None)
            for watcher in self._access_policy_watchers:
                watcher()
        if deleted_users := [name for record in records or () for name in users_deleted_by(record)]:
            for user_watcher in self._user_deletion_watchers:
                user_watcher(deleted_users)
        if self._drop_applied_addresses() or nodes_changed:
            self._refresh_other_nodes()
        waiters = self._change_waiters
        self._change_waiters = {}
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    def _drop_applied_addresses(self) -> bool:
        """Forget the addresses from `use_addresses_from_log` whose registrations have now been applied.

        Return whether any address was forgotten.
        """
        applied_node_ids = [
            node_id
            for node_id, logged_address in self._addresses_from_unapplied_log.items()
            if logged_address.applied_at_offset <= self._metadata_offset
        ]
        for node_id in applied_node_ids:
            del self._addresses_from_unapplied_log[node_id]
        return bool(applied_node_ids)

    def _refresh_other_nodes(self) -> None:
        registered_nodes = () if self._state is None else tuple(self._state.nodes)
        removed_nodes = frozenset() if self._state is None else self._state.removed_nodes
        other_nodes = (
            {*registered_nodes, *self._addresses_from_unapplied_log, *self._configured_addresses}
            - {self._node_id}
            - removed_nodes
        )
        self._other_node_ids = tuple(sorted(other_nodes))


def require_cluster_version(view: ClusterView, feature: str, required_version: int) -> None:
    """Raise UNSUPPORTED_VERSION unless the cluster has `required_version`. `feature` names the feature."""
    if (version := view.state.cluster_version if view.state else 0) < required_version:
        raise StreamlogError(
            Reason.UNSUPPORTED_VERSION, version_needed_message(feature, required_version, version)
        )
