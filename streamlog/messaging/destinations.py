"""Keeps one node's writers to queues and topics, and accounts for the messages not yet stored."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Sequence
from itertools import count
from typing import Any, Final, cast

from replication.group import GroupHost
from replication.ports import Clock, Random
from replication.tasks import TaskOwner
from streamlog.cluster.cluster import Cluster
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.catalog.topology import unknown_queue
from streamlog.messaging.hosts.storage import Storage, native_name
from streamlog.messaging.hub.directory import hub_of
from streamlog.messaging.hub.uplink import Uplinks
from streamlog.messaging.link import Link, Surroundings
from streamlog.messaging.live.relay import LiveOutlet, Relay
from streamlog.messaging.outlets import (
    SENDING_BYTES_MAX,
    DelayOutlet,
    Epochs,
    Outlet,
    Refusals,
    Sending,
    Starter,
    TopicOutlet,
)
from streamlog.messaging.streams.outlet import StreamOutlet
from streamlog.messaging.streams.stream import Stream
from streamlog.messaging.waiting import Changes
from streamlog.messaging.wires import Wire, Wires
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogLimit
from streamlog.model.messaging import names
from streamlog.model.messaging.entries import HUB_KINDS, LIVE, QUEUE, TOPIC, Binding, Entry, Queue
from streamlog.model.shares import Shares
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.queues import Queues
from streamlog.serving.budget import ByteBudget

UNSTORED_BYTES_MAX: Final = 128 << 20
"""The most bytes of published messages that a node has not stored yet. At the limit, publishers wait."""
MESSAGE_OVERHEAD_BYTES: Final = 200
REFUSING_MS: Final = 600_000
"""How long a refusal is remembered. It exceeds the longest pause of common clients between attempts."""

_LOG = logging.getLogger(__name__)


def place_of(to: Binding) -> tuple[str, str, str]:
    """Return a key that is equal for all bindings with the same destination."""
    return to.kind, "" if to.kind == TOPIC else to.vhost, to.destination


class Destinations:
    """One node's writers, one for each destination. They are created on demand and dropped when idle."""

    def __init__(
        self,
        cluster: Cluster,
        raft: GroupHost,
        data: DataPlane,
        queues: Queues,
        mirror: Mirror,
        storage: Storage,
        wires: Wires,
        uplinks: Uplinks,
        relay: Relay,
        clock: Clock,
        random: Random,
        tasks: TaskOwner,
    ) -> None:
        self._raft, self._data, self._queues, self._mirror = raft, data, queues, mirror
        self._storage, self._wires, self._clock, self._random = storage, wires, clock, random
        self.ids, self._uplinks, self._relay = count(1), uplinks, relay
        sending = Sending(tasks, ByteBudget(SENDING_BYTES_MAX), Starter(tasks))
        self._node = Surroundings(cluster.view, sending, Epochs(cluster), self.ids, self._connect)
        self._links: dict[tuple[str, str, int], Link] = {}
        self._others: dict[tuple[str, str, str], Outlet[Any]] = {}
        self._stream_epochs = Epochs(cluster)
        self.unstored, self.changes = Shares(UNSTORED_BYTES_MAX), Changes()
        self.refusing: dict[tuple[str, ...], float] = {}
        """The time of each destination's last refusal, by `place_of`."""
        self.counters: Counter[str] = Counter()
        """The number of messages since the node started, by what has happened to them."""
        self._log_limit = LogLimit(lambda: clock.monotonic_ms() / 1_000)
        mirror.watchers.append(self._follow)

    @property
    def has_unconfirmed(self) -> bool:
        """Whether any message or settlement of this node's clients may not be committed yet."""
        is_sending = bool(
            self.unstored.used or any(each.operations for each in self._uplinks.values())
        )
        return is_sending or any(each.has_unconfirmed for each in self._links.values())

    def link(self, queue: Queue) -> Link:
        """Return the link to a queue. Use it before the next `await`, or it may be discarded."""
        if (link := self._links.get(queue.identity)) is None or link.failure:
            link = self._links[queue.identity] = Link(queue, self._node)
        return link

    def put(
        self,
        to: Binding,
        records: Sequence[bytes],
        user: str,
        done: Callable[[Refusals], None],
    ) -> int:
        """Begin to store records in a binding's destination, and call `done` with any refusals.

        Return the number of bytes that the records are charged as until then.
        """
        size_bytes = sum(map(len, records)) + MESSAGE_OVERHEAD_BYTES * len(records)

        def stored(refusals: Refusals) -> None:
            self.unstored.give(user, size_bytes)
            if refusals:
                self.refused(to, len(refusals), next(iter(refusals.values())))
            done(refusals)
            self.changes.notify_soon()

        self.unstored.take(user, size_bytes)
        if to.kind in HUB_KINDS:
            self._uplinks[hub_of(to)].publish(to, user, records, stored)
        else:
            self.outlet(to).put(records, stored)
        return size_bytes

    async def store(self, to: Binding, records: Sequence[bytes], user: str) -> Refusals:
        """Store records in a binding's destination, and return the refusals.

        Cancelling the call does not stop the storing.
        """
        answers: asyncio.Queue[Refusals] = asyncio.Queue()
        self.put(to, records, user, answers.put_nowait)
        return await answers.get()

    def refused(self, to: Binding, messages: int, error: StreamlogError) -> None:
        """Count and log a refusal, because a publisher without confirms never learns of it."""
        self.counters["refused"] += messages
        self.note_refusing(to)
        if self._log_limit.allows(to.destination, error.reason.name):
            _LOG.warning(
                "messages_refused",
                extra={"vhost": to.vhost, "destination": to.destination, "reason": error.message},
            )

    def note_refusing(self, to: Binding) -> None:
        """Remember a refusal, so that a repeated message goes to this destination first."""
        self.refusing[place_of(to)] = self._clock.monotonic_ms()

    async def partition_count(self, to: Binding) -> int:
        """Return the number of a destination's partitions."""
        return (
            await each.partition_count() if isinstance(each := self.outlet(to), TopicOutlet) else 1
        )

    def outlet(self, to: Binding) -> Outlet[bytes]:
        """Return the writer for a destination. Use it before the next `await`, or it may be discarded."""
        name = to.destination
        if to.kind == QUEUE:
            queue = self._mirror.topology.queues.get((to.vhost, name))
            return self.link(queue or Queue(to.vhost, name, node=names.node_of_reply_queue(name)))
        if (key := place_of(to)) not in self._others:
            self._others[key] = self._new_outlet(to)
        return self._others[key]

    def stream_outlet(self, stream: Stream) -> StreamOutlet:
        """Return the writer for a Redis stream.

        Use it before the next `await`, or it may be discarded.
        """
        if (key := ("stream", "", stream.topic.name)) not in self._others:
            parts = self._node.sending, self._stream_epochs, self._clock
            self._others[key] = StreamOutlet(stream, *parts)
        return cast(StreamOutlet, self._others[key])

    def _new_outlet(self, to: Binding) -> Outlet[bytes]:
        name, sending = to.destination, self._node.sending
        if to.kind == TOPIC:
            parts = self._queues, self._data.appender, self._node.epochs, self._clock
            return TopicOutlet(name, sending, *parts)
        if to.kind == LIVE:
            return LiveOutlet(to.vhost, sending, self._relay, self.counters)
        return DelayOutlet(names.stored_name(to.vhost, name), sending, self._queues, self._random)

    def discard_idle(self) -> None:
        """Discard the idle writers and links, and forget old refusals."""
        since_ms = self._clock.monotonic_ms() - REFUSING_MS
        self.refusing = {key: at_ms for key, at_ms in self.refusing.items() if at_ms > since_ms}
        self._others = {key: each for key, each in self._others.items() if not each.is_idle}
        for key in [key for key, each in self._links.items() if each.is_idle]:
            self._links.pop(key).end(StreamlogError(Reason.UNKNOWN_QUEUE, "the link was idle"))

    async def _connect(self, queue: Queue) -> tuple[Wire, int]:
        """Return the transport to a queue's host, and this node's member id. Raises StreamlogError."""
        if queue.queue_id:
            known = self._mirror.topology.queues.get(queue.key)
            exists = known is not None and known.queue_id == queue.queue_id
        else:
            is_native = queue.name.startswith(names.NATIVE_PREFIX)
            exists = is_native or queue.node in self._raft.live_nodes()
        if not exists:
            raise unknown_queue(queue.vhost, queue.name)
        node_id = queue.node or self._data.leader_calls.leader_of(
            await self._storage.partition_of(native_name(queue))
        )
        if node_id is None:
            raise unavailable(f"no node coordinates queue {queue.name!r} at the moment")
        return self._wires.to(node_id), self._mirror.caller.member

    def _follow(self, old: Entry | None, new: Entry | None) -> None:
        """End the link to a queue that was deleted or replaced."""
        if not isinstance(old, Queue):
            return
        still_exists = isinstance(new, Queue) and new.identity == old.identity
        if not still_exists and (link := self._links.pop(old.identity, None)):
            link.end(unknown_queue(old.vhost, old.name))
