"""Collects the messages and the acknowledgements of one commit, and stores all of them or none.

Stored queues and topics take part in a transaction of the log, and so do the hubs on behalf of all
other destinations. Before cluster version 18, the hub takes all messages, and the caller's
acknowledgements follow them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, TypeVar, cast

from streamlog.messaging.channel import Channel
from streamlog.messaging.definitions import Definitions
from streamlog.messaging.destinations import MESSAGE_OVERHEAD_BYTES
from streamlog.messaging.guard import check_destination
from streamlog.messaging.hosts.storage import native_name
from streamlog.messaging.hub.directory import hub_of
from streamlog.messaging.hub.rows import ROW_BYTES
from streamlog.messaging.outlets import Whole, batches_of
from streamlog.messaging.publisher import Publisher
from streamlog.messaging.transactions.parts import (
    AcknowledgedPart,
    HubPart,
    Part,
    PartlyStored,
    QueuePart,
    TopicPart,
)
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.access.rules import Usage
from streamlog.model.cluster_version import DEVICES, QUEUE_TRANSACTIONS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import LIVE, QUEUE, TOPIC, Binding, Queue
from streamlog.model.messaging.envelope import Envelope
from streamlog.partitions.leader_calls import unavailable
from streamlog.partitions.per_partition import WIDTH_MAX
from streamlog.transactions.v1.transactions_pb2 import Writer

HUB_BYTES_MAX: Final = 32 << 20
"""The size limit of a commit's messages that go through the hubs.

Each message counts once for each of its destinations, with ROW_BYTES of overhead.
"""
PART_BYTES: Final = 16 << 10
"""The memory that is charged for each part of a commit, in addition to its messages."""

PartT = TypeVar("PartT", bound=Part)


class Bundle:
    """Collects the messages and acknowledgements of one client transaction. Raises StreamlogError."""

    def __init__(self, session: Definitions) -> None:
        self._session, self._core, self._user = session, session.core, session.guard.user
        self.is_atomic = self._core.view.has_version(QUEUE_TRANSACTIONS)
        """Whether the cluster can make acknowledgements and streams part of a commit."""
        self._parts: dict[tuple[object, ...], Part] = {}
        self._others: dict[Binding, list[bytes]] = {}
        """The messages for the destinations that cannot join a transaction by themselves."""
        self._size_bytes, self._count = PART_BYTES, 0

    def part(self, create: Callable[[], PartT], *key: object) -> PartT:
        """Return the part with this key, which is created on first use."""
        if key not in self._parts:
            self._parts[key], self._size_bytes = create(), self._size_bytes + PART_BYTES
        return cast(PartT, self._parts[key])

    def queue_part(self, queue: Queue) -> QueuePart:
        """Return the part for a queue."""
        return self.part(partial(QueuePart, self._core, queue), QUEUE, queue.name)

    def has_queue(self, name: str) -> bool:
        """Return whether the commit has messages for a stored queue."""
        return (QUEUE, name) in self._parts

    def acknowledged_part(self, native_queue: str) -> AcknowledgedPart:
        """Return the part for the acknowledgements of a native queue."""
        return self.part(partial(AcknowledgedPart, self._core, native_queue), None, native_queue)

    def charge(self, size_bytes: int, copies: int = 1) -> None:
        """Count a message against the user's quota and the node's memory."""
        self._session.guard.charge(Usage.PRODUCE, size_bytes)
        self._count += 1
        self._size_bytes += size_bytes + copies * MESSAGE_OVERHEAD_BYTES

    def add(self, publisher: Publisher, envelope: Envelope, body: bytes) -> bool:
        """Route a message, which needs `Flow.may_publish`, and return whether it has a destination."""
        record, bindings = (
            publisher.prepared(envelope).record(body),
            publisher.destinations_of(envelope),
        )
        for each in bindings:
            check_destination(self._core.view, each)
            self._records_for(each.destination_only()).append(record)
        self.charge(len(record), len(bindings))
        self._core.destinations.counters.update(published=1, unroutable=0 if bindings else 1)
        return bool(bindings)

    def _records_for(self, to: Binding) -> list[bytes]:
        queue = self._core.mirror.topology.queues.get((to.vhost, to.destination))
        if self.is_atomic and to.kind == TOPIC:
            return self.part(partial(TopicPart, self._core, to, self._user), to).records
        if self.is_atomic and to.kind == QUEUE and queue and not queue.node:
            return self.queue_part(queue).records
        return self._others.setdefault(to, [])

    def acknowledge(self, channel: Channel, numbers: Iterable[int]) -> bool:
        """Add acknowledgements of deliveries, and return whether the commit covers all of them.

        The caller settles the deliveries after the commit.

        A transient queue has no log, so its acknowledgements only follow the commit.
        """
        is_covered = True
        for link, receipts in channel.receipts_of(numbers).items():
            if self.is_atomic and not link.queue.node:
                self.acknowledged_part(native_name(link.queue)).request.receipts.extend(receipts)
            else:
                is_covered = False
        return is_covered

    async def store(self, *, may_split: bool = False) -> None:
        """Commit everything, and return once it has taken effect.

        A cancellation does not stop the commit.

        After an error, nothing has taken effect, unless the error is `PartlyStored`. With
        `may_split`, a commit that the hub cannot take is stored piece by piece instead of being
        refused.
        """
        destinations, failures = self._core.destinations, list[StreamlogError]()
        later = self._add_others(may_split=may_split)

        async def work() -> None:
            try:
                await self._commit(list(self._parts.values()))
                for refusal in filter(None, await asyncio.gather(*map(self._store_plainly, later))):
                    failures.append(refusal if self._is_one_batch() else PartlyStored(refusal))
            except StreamlogError as error:
                failures.append(error)
                destinations.refused(Binding(self._session.vhost, "", "", ""), self._count, error)
            destinations.unstored.give(self._user, self._size_bytes)
            destinations.changes.notify_soon()

        destinations.unstored.take(self._user, self._size_bytes)
        if (task := self._core.tasks.start(work(), "commit a transaction")) is None:
            raise unavailable("the node is stopping")
        await asyncio.shield(task)
        if failures:
            raise failures.pop()

    def _add_others(self, *, may_split: bool) -> list[Binding]:
        """Add hub parts for the messages in `_others`.

        Return the destinations to write directly instead.
        """
        others = self._others
        if self._is_one_batch():
            return list(others)
        size_bytes = sum([len(each) + ROW_BYTES for records in others.values() for each in records])
        if size_bytes > HUB_BYTES_MAX or not self._core.view.has_version(DEVICES):
            if may_split or (self.is_atomic and all(to.kind in (QUEUE, LIVE) for to in others)):
                return list(others)
            why = f"the copies of a transaction's messages may have {HUB_BYTES_MAX:,} bytes"
            raise StreamlogError(Reason.BATCH_TOO_LARGE, f"{why}; commit fewer at a time")
        for hub in sorted({*map(hub_of, others)}):
            commit = _routed({to: each for to, each in others.items() if hub_of(to) == hub})
            about = self._core.uplinks[hub], self._session.vhost, self._user, commit
            self.part(partial(HubPart, *about), hub)
        return []

    def _is_one_batch(self) -> bool:
        """Return whether the whole commit is a single batch for one destination in `_others`."""
        if self._parts or len(self._others) != 1:
            return False
        ((to, records),) = self._others.items()
        return len(records) == 1 or (to.kind == QUEUE and len(batches_of(records)) == 1)

    async def _store_plainly(self, to: Binding) -> StreamlogError | None:
        for _, batch in batches_of(self._others[to]):
            if refusals := await self._core.destinations.store(to, Whole(batch), self._user):
                return refusals[min(refusals)]
        return None

    async def _commit(self, parts: list[Part]) -> None:
        async def write(writer: Writer) -> bool:
            first = await _store_all([each for each in parts if each.may_refuse], writer)
            return (
                await _store_all([each for each in parts if not each.may_refuse], writer) or first
            )

        if len(parts) == 1 and parts[0].is_one_step:
            await parts[0].store_alone()
        elif parts:
            await self._core.producers.run(write, self._size_bytes)
            for each in parts:
                await each.finish()


async def _store_all(parts: Sequence[Part], writer: Writer) -> bool:
    """Store parts in a transaction, and return whether any has joined it. None starts after a failure."""
    remaining, joined, failures = iter(parts), list[bool](), list[StreamlogError]()

    async def work() -> None:
        try:
            while not failures and (part := next(remaining, None)):
                joined.append(await part.store_in(writer))
        except StreamlogError as error:
            failures.append(error)

    await asyncio.gather(*[work() for _ in parts[:WIDTH_MAX]])
    if failures:
        raise failures[0]
    return any(joined)


def _routed(others: dict[Binding, list[bytes]]) -> pb.Commit:
    """Build the Commit for a hub. A message that has several destinations is included once."""
    commit, seen = pb.Commit(), dict[int, int]()
    for place, (to, records) in enumerate(others.items()):
        commit.destinations.append(to.destination_label)
        last = -1
        for record in records:
            if (index := seen.get(id(record), -1)) <= last:
                # Each destination's messages must stay in order.
                index = seen[id(record)] = len(commit.messages)
                commit.messages.add(record=record)
            commit.messages[last := index].destinations.append(place)
    return commit
