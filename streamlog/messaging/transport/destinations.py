"""Keeps one node's writers to queues and topics, and accounts for the messages not yet stored."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import count
from typing import Final

from replication.group import GroupHost
from replication.ports import Clock, Random
from replication.tasks import TaskOwner
from streamlog.cluster.cluster import Cluster
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.catalog.topology import unknown_queue_error
from streamlog.messaging.transport.hub_client import HubClients
from streamlog.messaging.transport.hub_directory import hub_of_destination
from streamlog.messaging.transport.link import LinkServices, QueueLink
from streamlog.messaging.transport.link_transport import LinkTransport, LinkTransports
from streamlog.messaging.transport.live_relay import LiveRelay, LiveWriter
from streamlog.messaging.transport.stream import TopicStream
from streamlog.messaging.transport.stream_writer import RedisStreamWriter
from streamlog.messaging.transport.writers import (
    MESSAGE_OVERHEAD_BYTES,
    SENDING_BYTES_MAX,
    BatchWriter,
    DelayWriter,
    ProducerEpochs,
    Refusals,
    TopicBatchWriter,
    WriterResources,
    WriterStartLimiter,
)
from streamlog.messaging.waiting import ChangeSignal
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogRateLimiter
from streamlog.model.messaging import names
from streamlog.model.messaging.entries import (
    HUB_KINDS,
    LIVE,
    QUEUE,
    TOPIC,
    CatalogBinding,
    CatalogEntry,
    CatalogQueue,
)
from streamlog.model.shares import SharedLimit
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.queues import QueueSubsystem
from streamlog.serving.budget import ByteBudget

UNSTORED_BYTES_MAX: Final = 128 << 20
"""The most bytes of published messages that a node has not stored yet. At the limit, publishers wait."""
REFUSAL_MEMORY_MS: Final = 600_000
"""How long a node remembers that a destination has refused a message.

It is longer than the longest pause that common clients make before they send the message again.
"""

_LOG = logging.getLogger(__name__)


def destination_key(binding: CatalogBinding) -> tuple[str, str, str]:
    """Return a key that is equal for all bindings with the same destination."""
    return binding.kind, "" if binding.kind == TOPIC else binding.vhost, binding.destination


class DestinationWriters:
    """One node's writers, one for each queue, topic or stream that its clients publish to.

    A writer is created on demand, and dropped when it is idle.
    """

    def __init__(
        self,
        cluster: Cluster,
        raft: GroupHost,
        data: DataPlane,
        queues: QueueSubsystem,
        mirror: CatalogMirror,
        transports: LinkTransports,
        hub_clients: HubClients,
        relay: LiveRelay,
        clock: Clock,
        random: Random,
        tasks: TaskOwner,
    ) -> None:
        self._raft_host = raft
        self._data_plane = data
        self._queues = queues
        self._mirror = mirror
        self._transports = transports
        self._clock = clock
        self._random = random
        self.ids = count(1)
        self._hub_clients = hub_clients
        self._relay = relay
        writer_resources = WriterResources(
            tasks, ByteBudget(SENDING_BYTES_MAX), WriterStartLimiter(tasks)
        )
        self._link_services = LinkServices(
            cluster.view, writer_resources, ProducerEpochs(cluster), self.ids, self._connect_to_host
        )
        self._links: dict[tuple[str, str, int], QueueLink] = {}
        self._non_queue_writers: dict[tuple[str, str, str], BatchWriter[bytes]] = {}
        self._stream_writers: dict[str, RedisStreamWriter] = {}
        self._stream_producer_epochs = ProducerEpochs(cluster)
        self.unstored_bytes = SharedLimit(UNSTORED_BYTES_MAX)
        self.changes = ChangeSignal()
        self.last_refusal_ms: dict[tuple[str, ...], float] = {}
        """The time of each destination's last refusal, by `destination_key`."""
        self.counters: Counter[str] = Counter()
        """The number of messages since the node started, by what has happened to them."""
        self._log_limit = LogRateLimiter(lambda: clock.monotonic_ms() / 1_000)
        mirror.watchers.append(self._on_catalog_change)

    @property
    def has_unconfirmed(self) -> bool:
        """Whether any message or settlement of this node's clients may not be committed yet."""
        is_sending = bool(
            self.unstored_bytes.used
            or any(hub_client.pending_operations for hub_client in self._hub_clients.values())
        )
        return is_sending or any(link.has_unconfirmed for link in self._links.values())

    def link_to(self, queue: CatalogQueue) -> QueueLink:
        """Return this node's link to the host of a queue, and create the link if there is none.

        Use the link before the next `await`, because an idle link may be discarded.
        """
        if (link := self._links.get(queue.identity)) is None or link.failure:
            link = self._links[queue.identity] = QueueLink(queue, self._link_services)
        return link

    def put(
        self,
        to: CatalogBinding,
        records: Sequence[bytes],
        user: str,
        done: Callable[[Refusals], None],
    ) -> int:
        """Begin to store records in a binding's destination, and call `done` with any refusals.

        Return the number of bytes that count against the user's limit of unstored bytes until `done` is
        called.
        """
        size_bytes = sum(map(len, records)) + MESSAGE_OVERHEAD_BYTES * len(records)

        def stored(refusals: Refusals) -> None:
            self.unstored_bytes.release(user, size_bytes)
            if refusals:
                self.report_refusal(to, len(refusals), next(iter(refusals.values())))
            done(refusals)
            self.changes.notify_soon()

        self.unstored_bytes.take(user, size_bytes)
        if to.kind in HUB_KINDS:
            self._hub_clients[hub_of_destination(to)].publish(to, user, records, stored)
        else:
            self.writer_for(to).put(records, stored)
        return size_bytes

    async def store(self, binding: CatalogBinding, records: Sequence[bytes], user: str) -> Refusals:
        """Store records in a binding's destination, and return the refusals.

        Cancelling the call does not stop the storing.
        """
        refusal_queue: asyncio.Queue[Refusals] = asyncio.Queue()
        self.put(binding, records, user, refusal_queue.put_nowait)
        return await refusal_queue.get()

    def report_refusal(
        self, binding: CatalogBinding, message_count: int, error: StreamlogError
    ) -> None:
        """Count and log that a destination has refused messages.

        The log matters because a publisher without confirms never learns of the refusal.
        """
        self.counters["refused"] += message_count
        self.remember_refusal(binding)
        if self._log_limit.allows(binding.destination, error.reason.name):
            _LOG.warning(
                "messages_refused",
                extra={
                    "vhost": binding.vhost,
                    "destination": binding.destination,
                    "reason": error.message,
                },
            )

    def remember_refusal(self, binding: CatalogBinding) -> None:
        """Record that a destination has just refused a message.

        When a client repeats a refused message, such destinations are tried first.
        """
        self.last_refusal_ms[destination_key(binding)] = self._clock.monotonic_ms()

    async def partition_count(self, binding: CatalogBinding) -> int:
        """Return the number of a destination's partitions."""
        return (
            await writer.partition_count()
            if isinstance(writer := self.writer_for(binding), TopicBatchWriter)
            else 1
        )

    def writer_for(self, binding: CatalogBinding) -> BatchWriter[bytes]:
        """Return the writer for a destination. Use it before the next `await`, or it may be discarded."""
        name = binding.destination
        if binding.kind == QUEUE:
            queue = self._mirror.topology.queues.get((binding.vhost, name))
            return self.link_to(
                queue or CatalogQueue(binding.vhost, name, node=names.node_of_reply_queue(name))
            )
        if (key := destination_key(binding)) not in self._non_queue_writers:
            self._non_queue_writers[key] = self._new_writer(binding)
        return self._non_queue_writers[key]

    def stream_writer(self, stream: TopicStream) -> RedisStreamWriter:
        """Return the writer for a Redis stream.

        Use it before the next `await`, or it may be discarded.
        """
        if (writer := self._stream_writers.get(stream.topic.name)) is None:
            writer = self._stream_writers[stream.topic.name] = RedisStreamWriter(
                stream, self._link_services.sending, self._stream_producer_epochs, self._clock
            )
        return writer

    def _new_writer(self, binding: CatalogBinding) -> BatchWriter[bytes]:
        name = binding.destination
        writer_resources = self._link_services.sending
        if binding.kind == TOPIC:
            writer_dependencies = (
                self._queues,
                self._data_plane.appender,
                self._link_services.epochs,
                self._clock,
            )
            return TopicBatchWriter(name, writer_resources, *writer_dependencies)
        if binding.kind == LIVE:
            return LiveWriter(binding.vhost, writer_resources, self._relay, self.counters)
        return DelayWriter(
            names.stored_name(binding.vhost, name), writer_resources, self._queues, self._random
        )

    def discard_idle(self) -> None:
        """Discard the idle writers and links, and forget old refusals."""
        cutoff_ms = self._clock.monotonic_ms() - REFUSAL_MEMORY_MS
        self.last_refusal_ms = {
            key: refused_at_ms
            for key, refused_at_ms in self.last_refusal_ms.items()
            if refused_at_ms > cutoff_ms
        }
        self._non_queue_writers = {
            key: writer for key, writer in self._non_queue_writers.items() if not writer.is_idle
        }
        self._stream_writers = {
            name: writer for name, writer in self._stream_writers.items() if not writer.is_idle
        }
        for key in [key for key, link in self._links.items() if link.is_idle]:
            self._links.pop(key).end(StreamlogError(Reason.UNKNOWN_QUEUE, "the link was idle"))

    async def _connect_to_host(self, queue: CatalogQueue) -> tuple[LinkTransport, int]:
        """Return the transport to a queue's host, and this node's member id. Raises StreamlogError."""
        if queue.queue_id:
            catalog_queue = self._mirror.topology.queues.get(queue.key)
            exists = catalog_queue is not None and catalog_queue.queue_id == queue.queue_id
        else:
            is_native = queue.name.startswith(names.NATIVE_PREFIX)
            exists = is_native or queue.node in self._raft_host.live_nodes()
        if not exists:
            raise unknown_queue_error(queue.vhost, queue.name)
        node_id = queue.node or self._data_plane.leader_calls.leader_of(
            await self._queues.coordinators.topic.partition_for(queue.native_name)
        )
        if node_id is None:
            raise leader_unavailable_error(
                f"no node coordinates queue {queue.name!r} at the moment"
            )
        return self._transports.to_node(node_id), self._mirror.caller.member

    def _on_catalog_change(
        self, old_entry: CatalogEntry | None, new_entry: CatalogEntry | None
    ) -> None:
        """End the link to a queue that was deleted or replaced."""
        if not isinstance(old_entry, CatalogQueue):
            return
        still_exists = (
            isinstance(new_entry, CatalogQueue) and new_entry.identity == old_entry.identity
        )
        if not still_exists and (link := self._links.pop(old_entry.identity, None)):
            link.end(unknown_queue_error(old_entry.vhost, old_entry.name))
