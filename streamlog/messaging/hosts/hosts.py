"""Starts and ends the hosts of one node, and connects the links of all nodes to them.

A stored queue has a host even while nobody uses it, because its messages may expire. The node that
coordinates a deleted queue also deletes its topic and its native queue.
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
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.catalog.topology import unknown_queue
from streamlog.messaging.forwarding import Forwarder
from streamlog.messaging.hosts.consumers import Attachment
from streamlog.messaging.hosts.fences import Fences, delete_sealed
from streamlog.messaging.hosts.host import Host
from streamlog.messaging.hosts.memory_store import NODE_BYTES_MAX, MemoryStore
from streamlog.messaging.hosts.storage import Storage, native_name
from streamlog.messaging.hosts.store import Store
from streamlog.messaging.live.relay import Relay
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.messaging.waiting import Changes, retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import Entry, Leftover, Queue
from streamlog.model.messaging.names import NATIVE_PREFIX
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.live import LiveSettings
from streamlog.model.shares import Shares
from streamlog.partitions.leader_calls import unavailable
from streamlog.serving.error_mapping import to_proto

LOOK_S: Final = 0.25
STARTS_MAX: Final = 50
"""The most hosts of idle queues that are started in one round, for each coordinator."""
DELETIONS_MAX: Final = 16


class Hosts:
    """Starts and stops the hosts of the queues on one node, and deletes the storage of deleted queues."""

    def __init__(
        self,
        settings: LiveSettings,
        mirror: Mirror,
        storage: Storage,
        forwarder: Forwarder,
        clock: Clock,
        fences: Fences,
    ) -> None:
        self._settings, self._mirror, self._storage = settings, mirror, storage
        self.forwarder, self.clock, self.fences = forwarder, clock, fences
        self.running: dict[str, Host] = {}
        """The running hosts, by the names of their native queues."""
        self.failures: dict[str, str] = {}
        """The error with which each stored queue's host has ended, until the queue has a host again."""
        self.reply_queues: dict[str, Queue] = {}
        """The queues of this node's consumers of direct replies, which the catalog does not have."""
        self.memory = Shares(NODE_BYTES_MAX)
        self._stored: dict[str, Queue | Leftover] = {}
        self._unsorted: dict[str, None] = {}
        """The names in `_stored` whose coordinators have not been looked up yet."""
        self._unhosted: dict[PartitionId, dict[str, None]] = {}
        """The names in `_stored` that may need a host or a deletion, by coordinator partition."""
        self._deleting: dict[str, None] = {}
        self._changes, self._tasks = Changes(), TaskOwner(log_failure)
        mirror.watchers.append(self._follow)

    async def stop(self) -> None:
        """End all hosts. The node must already have given up its lease on the catalog."""
        await self._tasks.stop()
        for host in list(self.running.values()):
            host.end(unavailable("the node is stopping"))
            await self._retire(host)

    def start(self, queue: Queue) -> Host:
        """Return a queue's host, which is started if there is none."""
        if (name := native_name(queue)) not in self.running:
            self.running[name] = Host(queue, self)
        return self.running[name]

    def find(self, told: pb.Attach) -> Host:
        """Return the host of the queue to which a link wants to attach. Raises StreamlogError."""
        mirror, queue = self._mirror, Queue(told.vhost, told.queue)
        if not mirror.is_current:
            raise unavailable("the queue's node cannot reach the messaging catalog")
        if told.queue_id:
            queue = mirror.topology.queues.get(queue.key, queue)
        elif not told.queue.startswith(NATIVE_PREFIX):
            replies = self.reply_queues.get(told.queue)
            if replies is None or replies.vhost != told.vhost:
                raise unknown_queue(told.vhost, told.queue)
            queue = replies
        if queue.queue_id == told.queue_id and queue.member in (0, mirror.caller.member):
            host = self.start(queue)
            if not host.has_ended and host.queue.queue_id == told.queue_id:
                return host
        raise unavailable(f"node {mirror.caller.node} does not host queue {told.queue!r}")

    def check_unowned(self, name: str) -> None:
        """Raise RESOURCE_RESERVED if the topic or native queue of this name belongs to a stored queue."""
        if isinstance(queue := self._stored.get(name), Queue):
            kind = "exchange" if queue.forward_to else "queue"
            raise StreamlogError(
                Reason.RESOURCE_RESERVED,
                f"{name} holds the messages of the {kind} {queue.forward_to or queue.name!r} in the"
                f" virtual host {queue.vhost!r}; manage that with `streamlog messaging {kind}`",
            )

    # The services for hosts.

    async def open_store(self, queue: Queue, wake: Callable[[], None], *, is_first: bool) -> Store:
        if queue.node:
            return MemoryStore(
                queue_options(queue.arguments).max_priority, self.memory, queue.owner
            )
        are_many = len(self._stored) > self._settings.now.messaging_prepared_queues
        may_defer = is_first and are_many and bool(queue.queue_id)
        store = await self._storage.open(queue, wake, may_defer=may_defer)
        self.failures.pop(native_name(queue), None)
        return store

    def fullest_subscription(self, user: str) -> Host:
        sizes = {
            each: each.backlog.store.size_bytes
            for each in self.running.values()
            if each.is_subscription and each.queue.owner == user
            if each.backlog and isinstance(each.backlog.store, MemoryStore)
        }
        return max(sizes, key=sizes.__getitem__)

    def delete_soon(self, queue: Queue, fence: int = 0) -> None:
        """Delete a queue from the catalog, however long that takes, unless its fence is lifted."""

        async def delete() -> None:
            with suppress(StreamlogError):
                await retrying(lambda: delete_sealed(self._mirror, queue, fence), None)

        self._tasks.start(delete(), "delete an unused queue")

    def ended(self, host: Host, error: StreamlogError) -> None:
        if isinstance(self._stored.get(name := native_name(host.queue)), Queue):
            self.failures[name] = error.message
        self._tasks.start(self._retire(host), "end a queue's host")

    async def _retire(self, host: Host) -> None:
        await host.close()
        del self.running[name := native_name(host.queue)]
        self._look_after(name, at_once=isinstance(self._stored.get(name), Leftover))

    # Following the catalog.

    def _follow(self, old: Entry | None, new: Entry | None) -> None:
        if isinstance(old, Queue | Leftover) and self._stored.get(old.stored_name) == old:
            del self._stored[old.stored_name]
            self.failures.pop(old.stored_name, None)
            for names in self._unhosted.values():
                names.pop(old.stored_name, None)
        if isinstance(old, Queue) and (host := self.running.get(old.stored_name)):
            if isinstance(new, Queue) and new.queue_id == host.queue.queue_id:
                host.queue = new
                host.wake()
            else:
                host.end(unknown_queue(old.vhost, old.name))
        if isinstance(new, Leftover) or (isinstance(new, Queue) and not new.node):
            self._stored[new.stored_name] = new
            self._look_after(new.stored_name, at_once=True)

    def _look_after(self, name: str, *, at_once: bool = False) -> None:
        """Have `run` check whether a stored queue needs a host or a deletion on this node."""
        if name in self._stored:
            self._unsorted[name] = None
        if at_once:
            self._changes.notify()

    async def run(self) -> None:
        """Start hosts and delete leftovers for the queues that this node coordinates, until cancelled."""
        while True:
            await self._changes.until(lambda: self._unsorted, LOOK_S)
            try:
                for name in list(self._unsorted):
                    partition = await self._storage.partition_of(name)
                    self._unhosted.setdefault(partition, {})[name] = self._unsorted.pop(name)
            except StreamlogError:
                await asyncio.sleep(LOOK_S)
            for partition, names in self._unhosted.items() if self._mirror.is_current else ():
                if names and self._storage.coordinator(partition):
                    self._start_some(names)
            self._follow_topics()

    def _follow_topics(self) -> None:
        """Wake the hosts whose topics have appeared, as they do in a restore."""
        changed = self._storage.changed_topics()
        for name in self.running if changed is None else changed:
            if (host := self.running.get(name)) and host.needs_store:
                host.wake()

    def _start_some(self, names: dict[str, None]) -> None:
        """Start the hosts or the deletions for up to STARTS_MAX of these names."""
        for name in list(islice(names, STARTS_MAX)):
            del names[name]
            entry, host = self._stored.get(name), self.running.get(name)
            if name in self._deleting or (host and not host.queue.node):
                continue  # The name returns when that work ends.
            if isinstance(entry, Queue):
                self.start(entry)
            elif entry is not None and len(self._deleting) >= DELETIONS_MAX:
                names[name] = None
            elif entry is not None:
                self._deleting[name] = None
                self._tasks.start(self._delete(entry), "delete a queue's topic")

    async def _delete(self, leftover: Leftover) -> None:
        with suppress(StreamlogError):
            await self._storage.delete(leftover)
        del self._deleting[leftover.stored_name]
        self._look_after(leftover.stored_name)


class Switchboard:
    """Passes one node's requests to the hosts of their queues, or to the relay of live messages."""

    def __init__(
        self, hosts: Hosts, relay: Relay, send: Callable[[pb.CarryResponse], None]
    ) -> None:
        self._hosts, self._relay, self._send = hosts, relay, send
        self._links: dict[int, tuple[Host, Attachment]] = {}

    def receive(self, request: pb.CarryRequest) -> None:
        """Pass a request to the host that its link is attached to.

        A request without an action ends the link.
        """
        link, action = request.link, request.WhichOneof("action")
        if action == "live":
            self._relay.receive(request, self._send)
        elif action == "attach":
            attachment = Attachment(link, request.attach.member, self._send)
            try:
                self._links[link] = self._hosts.find(request.attach), attachment
            except StreamlogError as error:
                self._send(pb.CarryResponse(link=link, error=to_proto(error)))
        if found := self._links.get(link) if action else self._links.pop(link, None):
            host, attachment = found
            host.receive(attachment, request)

    def close(self) -> None:
        """End all links, because their node can no longer be reached."""
        for link in list(self._links):
            self.receive(pb.CarryRequest(link=link))
