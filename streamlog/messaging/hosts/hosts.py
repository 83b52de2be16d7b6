"""Starts and stops the queue hosts of one node, and connects the links of all nodes to them.

A queue host is the `QueueHost` that runs one queue. A stored queue has one even while nobody uses
it, because its messages may expire. The node that coordinates a deleted queue also deletes its
topic and its native queue.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import Final

from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.messaging.catalog.leader import log_failure
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.catalog.topology import unknown_queue_error
from streamlog.messaging.hosts.consumers import LinkAttachment
from streamlog.messaging.hosts.fences import DeletionFences, delete_queue_unless_cancelled
from streamlog.messaging.hosts.forwarding import MessageForwarder
from streamlog.messaging.hosts.host import QueueHost
from streamlog.messaging.hosts.memory_store import NODE_BYTES_MAX, MemoryStore
from streamlog.messaging.hosts.storage import QueueStorage
from streamlog.messaging.hosts.store import MessageStore
from streamlog.messaging.transport.live_relay import LiveRelay
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.messaging.waiting import ChangeSignal, retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import CatalogEntry, CatalogQueue, DeletedQueueStorage
from streamlog.model.messaging.names import NATIVE_PREFIX
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.live import LiveSettings
from streamlog.model.shares import SharedLimit
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.serving.error_mapping import to_proto

POLL_S: Final = 0.25
HOST_STARTS_PER_ROUND_MAX: Final = 50
"""The most hosts of idle queues that are started in one round, for each coordinator."""
CONCURRENT_STORAGE_DELETIONS_MAX: Final = 16


class QueueHosts:
    """Starts and stops the hosts of the queues on one node, and deletes the storage of deleted queues."""

    def __init__(
        self,
        settings: LiveSettings,
        mirror: CatalogMirror,
        storage: QueueStorage,
        forwarder: MessageForwarder,
        clock: Clock,
        fences: DeletionFences,
    ) -> None:
        self._settings = settings
        self._mirror = mirror
        self._storage = storage
        self.forwarder = forwarder
        self.clock = clock
        self.fences = fences
        self.running: dict[str, QueueHost] = {}
        """The running hosts, by the names of their native queues."""
        self.failures: dict[str, str] = {}
        """The error with which each stored queue's host has ended, until the queue has a host again."""
        self.reply_queues: dict[str, CatalogQueue] = {}
        """The queues of this node's consumers of direct replies, which the catalog does not have."""
        self.memory = SharedLimit(NODE_BYTES_MAX)
        self._catalog_entries_by_stored_name: dict[str, CatalogQueue | DeletedQueueStorage] = {}
        self._names_awaiting_coordinator_lookup: dict[str, None] = {}
        """The stored names of the queues for which the coordinator's partition must still be looked up."""
        self._names_to_start: dict[PartitionId, dict[str, None]] = {}
        """The stored names of the queues that may need a host started, or their storage deleted.

        They are grouped by the partition whose leader coordinates them.
        """
        self._names_being_deleted: dict[str, None] = {}
        self._change_signal = ChangeSignal()
        self._tasks = TaskOwner(log_failure)
        mirror.watchers.append(self._on_catalog_change)

    async def stop(self) -> None:
        """End all hosts. The node must already have given up its lease on the catalog."""
        await self._tasks.stop()
        for host in list(self.running.values()):
            host.end(leader_unavailable_error("the node is stopping"))
            await self._close_and_remove(host)

    def get_or_start(self, queue: CatalogQueue) -> QueueHost:
        """Return a queue's host, which is started if there is none."""
        if (name := queue.native_name) not in self.running:
            self.running[name] = QueueHost(queue, self)
        return self.running[name]

    def host_for_link(self, attach_request: pb.Attach) -> QueueHost:
        """Return the host of the queue to which a link wants to attach. Raises StreamlogError."""
        mirror = self._mirror
        queue = CatalogQueue(attach_request.vhost, attach_request.queue)
        if not mirror.is_current:
            raise leader_unavailable_error("the queue's node cannot reach the messaging catalog")
        if attach_request.queue_id:
            queue = mirror.topology.queues.get(queue.key, queue)
        elif not attach_request.queue.startswith(NATIVE_PREFIX):
            reply_queue = self.reply_queues.get(attach_request.queue)
            if reply_queue is None or reply_queue.vhost != attach_request.vhost:
                raise unknown_queue_error(attach_request.vhost, attach_request.queue)
            queue = reply_queue
        if queue.queue_id == attach_request.queue_id and queue.member in (0, mirror.caller.member):
            host = self.get_or_start(queue)
            if not host.has_ended and host.queue.queue_id == attach_request.queue_id:
                return host
        raise leader_unavailable_error(
            f"node {mirror.caller.node} does not host queue {attach_request.queue!r}"
        )

    def check_unowned(self, name: str) -> None:
        """Raise RESOURCE_RESERVED if a topic or native queue holds a messaging queue's messages."""
        if isinstance(queue := self._catalog_entries_by_stored_name.get(name), CatalogQueue):
            kind = "exchange" if queue.forward_to else "queue"
            raise StreamlogError(
                Reason.RESOURCE_RESERVED,
                f"{name} holds the messages of the {kind} {queue.forward_to or queue.name!r} in the"
                f" virtual host {queue.vhost!r}; manage that with `streamlog messaging {kind}`",
            )

    # The services for hosts.

    async def open_store(
        self, queue: CatalogQueue, wake: Callable[[], None], *, is_first: bool
    ) -> MessageStore:
        if queue.node:
            return MemoryStore(
                queue_options(queue.arguments).max_priority, self.memory, queue.owner
            )
        has_many_queues = (
            len(self._catalog_entries_by_stored_name)
            > self._settings.current.messaging_prepared_queues
        )
        can_defer_topic_creation = is_first and has_many_queues and bool(queue.queue_id)
        store = await self._storage.open_store(queue, wake, may_defer=can_defer_topic_creation)
        self.failures.pop(queue.native_name, None)
        return store

    def fullest_subscription(self, user: str) -> QueueHost:
        sizes_by_host = {
            host: host.backlog.store.size_bytes
            for host in self.running.values()
            if host.is_subscription and host.queue.owner == user
            if host.backlog and isinstance(host.backlog.store, MemoryStore)
        }
        return max(sizes_by_host, key=sizes_by_host.__getitem__)

    def delete_in_background(self, queue: CatalogQueue, fence_token: int = 0) -> None:
        """Delete a queue from the catalog in the background, and retry for as long as that takes.

        If `fence_token` is not 0, the queue is deleted only if its entry still has that fence token.
        """

        async def delete() -> None:
            with suppress(StreamlogError):
                await retrying(
                    lambda: delete_queue_unless_cancelled(self._mirror, queue, fence_token), None
                )

        self._tasks.start(delete(), "delete an unused queue")

    def on_host_ended(self, host: QueueHost, error: StreamlogError) -> None:
        if isinstance(
            self._catalog_entries_by_stored_name.get(name := host.queue.native_name), CatalogQueue
        ):
            self.failures[name] = error.message
        self._tasks.start(self._close_and_remove(host), "end a queue's host")

    async def _close_and_remove(self, host: QueueHost) -> None:
        await host.close()
        del self.running[name := host.queue.native_name]
        self._schedule_check(
            name,
            at_once=isinstance(self._catalog_entries_by_stored_name.get(name), DeletedQueueStorage),
        )

    # Following the catalog.

    def _on_catalog_change(
        self, old_entry: CatalogEntry | None, new_entry: CatalogEntry | None
    ) -> None:
        if (
            isinstance(old_entry, CatalogQueue | DeletedQueueStorage)
            and self._catalog_entries_by_stored_name.get(old_entry.stored_name) == old_entry
        ):
            del self._catalog_entries_by_stored_name[old_entry.stored_name]
            self.failures.pop(old_entry.stored_name, None)
            for names in self._names_to_start.values():
                names.pop(old_entry.stored_name, None)
        if isinstance(old_entry, CatalogQueue) and (
            host := self.running.get(old_entry.stored_name)
        ):
            if isinstance(new_entry, CatalogQueue) and new_entry.queue_id == host.queue.queue_id:
                host.queue = new_entry
                host.wake()
            else:
                host.end(unknown_queue_error(old_entry.vhost, old_entry.name))
        if isinstance(new_entry, DeletedQueueStorage) or (
            isinstance(new_entry, CatalogQueue) and not new_entry.node
        ):
            self._catalog_entries_by_stored_name[new_entry.stored_name] = new_entry
            self._schedule_check(new_entry.stored_name, at_once=True)

    def _schedule_check(self, name: str, *, at_once: bool = False) -> None:
        """Have `run` check whether this node must start a queue's host, or delete the queue's storage."""
        if name in self._catalog_entries_by_stored_name:
            self._names_awaiting_coordinator_lookup[name] = None
        if at_once:
            self._change_signal.notify()

    async def run(self) -> None:
        """Keep starting hosts for the queues that this node coordinates, until cancelled.

        The loop also deletes the topics and native queues that deleted queues have left behind.
        """
        while True:
            await self._change_signal.wait_until(
                lambda: self._names_awaiting_coordinator_lookup, POLL_S
            )
            try:
                for name in list(self._names_awaiting_coordinator_lookup):
                    partition = await self._storage.coordinator_partition(name)
                    self._names_to_start.setdefault(partition, {})[name] = (
                        self._names_awaiting_coordinator_lookup.pop(name)
                    )
            except StreamlogError:
                await asyncio.sleep(POLL_S)
            for partition, names in self._names_to_start.items() if self._mirror.is_current else ():
                if names and self._storage.leading_coordinator(partition):
                    self._start_hosts_or_deletions(names)
            self._wake_hosts_of_new_topics()

    def _wake_hosts_of_new_topics(self) -> None:
        """Wake the hosts of empty queues whose topics now exist, for example after a restore."""
        changed_topics = self._storage.changed_topics()
        for name in self.running if changed_topics is None else changed_topics:
            if (host := self.running.get(name)) and host.needs_store:
                host.wake()

    def _start_hosts_or_deletions(self, names: dict[str, None]) -> None:
        """Take up to HOST_STARTS_PER_ROUND_MAX queue names, and start each one's host or the deletion of its storage."""
        for name in list(islice(names, HOST_STARTS_PER_ROUND_MAX)):
            del names[name]
            entry = self._catalog_entries_by_stored_name.get(name)
            host = self.running.get(name)
            if name in self._names_being_deleted or (host and not host.queue.node):
                continue  # The name returns when that work ends.
            if isinstance(entry, CatalogQueue):
                self.get_or_start(entry)
            elif (
                entry is not None
                and len(self._names_being_deleted) >= CONCURRENT_STORAGE_DELETIONS_MAX
            ):
                names[name] = None
            elif entry is not None:
                self._names_being_deleted[name] = None
                self._tasks.start(self._delete_storage(entry), "delete a queue's topic")

    async def _delete_storage(self, deleted_storage: DeletedQueueStorage) -> None:
        with suppress(StreamlogError):
            await self._storage.delete(deleted_storage)
        del self._names_being_deleted[deleted_storage.stored_name]
        self._schedule_check(deleted_storage.stored_name)


class LinkDispatcher:
    """Passes the requests that arrive from one node to the hosts of the queues that they are for.

    Messages for Redis and NATS subscribers go to the `LiveRelay` instead.
    """

    def __init__(
        self, hosts: QueueHosts, relay: LiveRelay, send: Callable[[pb.CarryResponse], None]
    ) -> None:
        self._hosts = hosts
        self._relay = relay
        self._send = send
        self._links: dict[int, tuple[QueueHost, LinkAttachment]] = {}

    def receive(self, request: pb.CarryRequest) -> None:
        """Pass a request to the host that its link is attached to.

        A request without an action ends the link.
        """
        link_id = request.link
        action = request.WhichOneof("action")
        if action == "live":
            self._relay.handle_batch(request, self._send)
        elif action == "attach":
            attachment = LinkAttachment(link_id, request.attach.member, self._send)
            try:
                self._links[link_id] = self._hosts.host_for_link(request.attach), attachment
            except StreamlogError as error:
                self._send(pb.CarryResponse(link=link_id, error=to_proto(error)))
        if (
            host_and_attachment := self._links.get(link_id)
            if action
            else self._links.pop(link_id, None)
        ):
            host, attachment = host_and_attachment
            host.handle_request(attachment, request)

    def close(self) -> None:
        """End all links, because their node can no longer be reached."""
        for link_id in list(self._links):
            self.receive(pb.CarryRequest(link=link_id))
