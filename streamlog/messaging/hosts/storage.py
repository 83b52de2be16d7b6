"""Creates and deletes the topic and the native queue behind a stored queue, at its coordinator.

The catalog is the source of truth. Whoever hosts a queue creates what is missing, so no step needs
to be atomic. In a cluster with many queues, the topic and the native queue are created only when
the queue gets its first message (ADR 76). All methods may be repeated, and raise StreamlogError.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from replication.errors import ReplicationError
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.records import Assignment
from streamlog.coordinators.internal_topic import partition_of
from streamlog.messaging.catalog.leader import MEMBER_TIMEOUT_S
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.hosts.empty_store import EmptyStore
from streamlog.messaging.hosts.log_store import NativeQueueStore, TrimRateLimiter
from streamlog.messaging.hosts.store import MessageStore
from streamlog.messaging.v1 import catalog_pb2
from streamlog.messaging.waiting import is_temporary_error
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import CatalogQueue, DeletedQueueStorage, entry_key
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.queue import PRIORITY_LEVELS_MAX
from streamlog.model.settings.topic import QUEUE_PURPOSE
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.coordinator import QueueCoordinator, unknown_native_queue
from streamlog.queues.queue import RunningQueue as NativeQueue
from streamlog.queues.queues import QueueSubsystem
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1 import queue_service_pb2 as pb

UNSETTLED_MAX: Final = 50_000
_QUEUE_SETTINGS: Final = {
    "max.deliveries": "-1",
    "breaker.percent": "-1",
    "backoff.ms": "0",
    "max.open": str(UNSETTLED_MAX),
}
NEW_TOPIC_TIMEOUT_MS: Final = 5_000


class QueueStorage:
    """Finds, creates and deletes native queues and their topics for one node."""

    def __init__(self, cluster: Cluster, queues: QueueSubsystem, mirror: CatalogMirror) -> None:
        self._cluster = cluster
        self._view = cluster.view
        self._mirror = mirror
        self._coordinators = queues.coordinators
        self._topic_access = queues.topic_access
        self._trim_limiter = TrimRateLimiter()
        self._seen_topic_change_count = cluster.view.topic_changes.change_count

    async def coordinator_partition(self, name: str) -> PartitionId:
        """Return the partition of `__queues` whose leader coordinates a native queue."""
        return await self._coordinators.topic.partition_for(name)

    def leading_coordinator(self, partition: PartitionId) -> QueueCoordinator | None:
        """Return this node's coordinator of a partition of `__queues`, or None unless it leads."""
        partition_metadata = self._view.partition(*partition)
        coordinator = partition_metadata and self._coordinators.coordinator(
            partition_metadata.group_id
        )
        return coordinator if coordinator and coordinator.is_leading else None

    def is_coordinator_of(self, name: str) -> bool:
        """Return whether this node coordinates a native queue, or would if it existed."""
        if (topic := self._coordinators.topic.known_topic) is None:
            return False
        return bool(
            self.leading_coordinator((topic.topic_id, partition_of(name, len(topic.partitions))))
        )

    def check_topic_available(self, queue: CatalogQueue) -> None:
        """Raise DECLARATION_CONFLICT if an unrelated topic has the name that a new queue's topic needs.

        The queue would otherwise consume that topic's records.
        """
        topic = self._view.topic(queue.stored_name)
        if topic and (len(topic.partitions) > 1 or self._view.purpose_of(topic) != QUEUE_PURPOSE):
            error_message = (
                f"queue {queue.name!r} needs the topic {topic.name}, which has another purpose"
            )
            raise StreamlogError(Reason.DECLARATION_CONFLICT, error_message)

    def changed_topics(self) -> Iterable[str] | None:
        """Return the topics that have changed since the last call, or None if any may have."""
        changes = self._view.topic_changes
        changed_names_by_id = changes.changed_since(self._seen_topic_change_count)
        self._seen_topic_change_count = changes.change_count
        return None if changed_names_by_id is None else changed_names_by_id.values()

    async def open_store(
        self, queue: CatalogQueue, wake: Callable[[], None], *, may_defer: bool
    ) -> MessageStore:
        """Open a queue's message store, and create its topic and native queue if they are missing.

        With `may_defer`, a queue that has never had a message may get an `EmptyStore` instead.
        """
        name = queue.native_name
        needs_log = queue.forward_to or queue_options(queue.arguments).requires_session
        if (
            may_defer
            and not needs_log
            and (empty_store := await self._open_empty_store(name, wake))
        ):
            return empty_store
        native_queue = await self._native_queue(name)
        if not queue.queue_id:
            if native_queue is None:
                raise unknown_native_queue(name)
            return NativeQueueStore(
                native_queue, self._topic_access, self._trim_limiter, None, wake
            )
        topic_name = queue.source_topic or name
        if (topic := self._view.topic(topic_name)) and topic.config.restore_in_progress:
            # Its messages could otherwise be forwarded before their bindings are back.
            raise leader_unavailable_error(
                f"the topic {topic_name} is being restored from a backup"
            )
        if not queue.source_topic and (native_queue is None or self._view.topic(name) is None):
            self.check_topic_available(queue)
            await self._create_topic(name, queue.owner)
        if not (is_inherited := native_queue is not None):
            native_queue = await self._native_queue(name, queue)
        if native_queue is None or (topic := self._view.topic(topic_name)) is None:
            raise leader_unavailable_error(f"the topic {topic_name} or its queue does not exist")
        if native_queue.topics != [topic_name]:
            error_message = f"the native queue {name} must read the topic {topic_name} and no other"
            raise StreamlogError(Reason.DECLARATION_CONFLICT, error_message)
        own_partition = None if queue.source_topic else (topic.topic_id, 0)
        store = NativeQueueStore(
            native_queue, self._topic_access, self._trim_limiter, own_partition, wake
        )
        store.is_inherited = is_inherited
        return store

    async def _open_empty_store(self, name: str, wake: Callable[[], None]) -> EmptyStore | None:
        """Return an `EmptyStore`, or None if the queue already has a topic or a native queue."""
        coordinator = await self._coordinator_of(name)
        if name in coordinator.state or self._view.topic(name):
            return None
        store = EmptyStore(name, coordinator, self._view, wake)
        # Nothing is stored about former hosts, so their consumers get time after any interruption.
        reachable_since_s = max(
            coordinator.leader_state().term_started_s, self._mirror.lease_held_since_s
        )
        was_recently_interrupted = (
            asyncio.get_running_loop().time() < reachable_since_s + MEMBER_TIMEOUT_S
        )
        store.is_inherited = was_recently_interrupted and coordinator.term > 1
        return store

    async def _coordinator_of(self, name: str) -> QueueCoordinator:
        if (
            coordinator := self.leading_coordinator(await self.coordinator_partition(name))
        ) is None:
            raise leader_unavailable_error(f"the coordinator of queue {name} is changing")
        return coordinator

    async def _native_queue(
        self, name: str, queue_to_create: CatalogQueue | None = None
    ) -> NativeQueue | None:
        """Return a running native queue, after creating it if `queue_to_create` is given."""
        coordinator = await self._coordinator_of(name)
        try:
            if queue_to_create is not None:
                await coordinator.create(_create_queue_request(queue_to_create), Owner())
                await asyncio.sleep(0)  # The queue's task starts.
            return await coordinator.running_queue(name)
        except (StreamlogError, ReplicationError) as failure:
            if (error := to_streamlog_error(failure)).reason is not Reason.UNKNOWN_QUEUE:
                raise error from None
        return None

    async def _create_topic(self, name: str, user: str) -> None:
        """Create a queue's topic, preferably on its coordinator's nodes, which saves two network hops."""
        coordinator_partition = self._view.partition(*await self.coordinator_partition(name))
        nodes = coordinator_partition.node_ids if coordinator_partition else ()
        settings = self._view.settings_for_purpose(QUEUE_PURPOSE)
        has_matching_node_count = len(nodes) == self._cluster.operations.default_replication_factor
        preferred_assignments = [Assignment(name, 0, nodes)] if has_matching_node_count else []
        for assignments in (preferred_assignments, []):
            try:
                await self._cluster.create_topic(
                    name, partition_count=1, overrides=settings, assigned=assignments, user=user
                )
                break
            except StreamlogError as error:
                if error.reason is Reason.TOPIC_EXISTS:
                    break
                if error.reason is Reason.INVALID_REPLICATION_FACTOR and not assignments:
                    raise leader_unavailable_error(
                        f"{name} cannot be created yet: {error.message}"
                    ) from None
                if is_temporary_error(error) or not assignments:
                    raise
        with suppress(StreamlogError):
            await self._cluster.wait_for_topic(name, NEW_TOPIC_TIMEOUT_MS)

    async def delete(self, leftover: DeletedQueueStorage) -> None:
        """Delete the topic and the native queue that a deleted queue has left behind.

        Then delete the catalog entry `leftover`, which has kept the queue's name from being reused.
        """
        name = leftover.stored_name
        mirror = self._mirror
        native_queue = await self._native_queue(name)
        topic = self._view.topic(name)
        # If the entry still exists after this, neither belongs to a later queue of the same name.
        await mirror.execute(catalog_pb2.ACTION_UNSPECIFIED)
        if mirror.topology.entries.get(entry_key(leftover)) != leftover:
            return
        if native_queue is not None:
            await native_queue.delete(pb.DeleteQueueRequest())
        if leftover.has_topic and topic is not None:
            await self._cluster.delete_topic(name, topic_id=topic.topic_id)
        elif leftover.has_topic:
            # A trial creation fails if the topic exists but this node's metadata lags.
            try:
                await self._cluster.create_topic(name, partition_count=1, validate_only=True)
            except StreamlogError as error:
                if is_temporary_error(error) or error.reason is Reason.TOPIC_EXISTS:
                    raise
        await mirror.execute(catalog_pb2.ACTION_DELETE, leftover)


def _create_queue_request(queue: CatalogQueue) -> pb.CreateQueueRequest:
    """Return the request that creates the native queue behind a stored queue.

    The native queue has no owner, because the messaging core checks permissions itself.
    """
    priority_level_count = min(queue_options(queue.arguments).max_priority + 1, PRIORITY_LEVELS_MAX)
    definition = pb.QueueDefinition(
        bindings=[pb.Binding(topic=queue.source_topic or queue.stored_name)],
        settings={**_QUEUE_SETTINGS, "priority.levels": str(priority_level_count)},
    )
    return pb.CreateQueueRequest(
        queue=queue.stored_name, definition=definition, from_end=bool(queue.source_topic)
    )
