"""Collects the messages and acknowledgements of a client's transaction, and stores all or none.

Topics, and queues that are stored in topics, take part directly in a transaction of the log. The
hubs take part on behalf of all other destinations. Before cluster version 18, the hub takes all
messages, and the caller applies its acknowledgements afterwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, TypeVar, cast

from streamlog.messaging.connection.channel import MessagingChannel
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.publisher import ChannelPublisher
from streamlog.messaging.connection.transaction_parts import (
    AcknowledgementPart,
    CommitPart,
    HubPart,
    PartlyStored,
    QueuePart,
    TopicPart,
)
from streamlog.messaging.guard import check_destination
from streamlog.messaging.hub.rows import ROW_OVERHEAD_BYTES
from streamlog.messaging.transport.hub_directory import hub_of_destination
from streamlog.messaging.transport.writers import (
    MESSAGE_OVERHEAD_BYTES,
    AtomicBatch,
    split_into_batches,
)
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.model.access.rules import QuotaKind
from streamlog.model.cluster_version import VERSION_WITH_MQTT, VERSION_WITH_QUEUE_TRANSACTIONS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import LIVE, QUEUE, TOPIC, CatalogBinding, CatalogQueue
from streamlog.model.messaging.envelope import Envelope
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.partitions.per_partition import CONCURRENT_PARTITIONS_MAX
from streamlog.transactions.v1.transactions_pb2 import Writer

HUB_BYTES_MAX: Final = 32 << 20
"""The size limit of a commit's messages that go through the hubs.

Each message counts once for each of its destinations, plus ROW_OVERHEAD_BYTES.
"""
PART_OVERHEAD_BYTES: Final = 16 << 10
"""The memory that a transaction is charged for each of its destinations, besides the messages."""

PartT = TypeVar("PartT", bound=CommitPart)


class CommitBundle:
    """Collects the messages and acknowledgements of one client transaction. Raises StreamlogError."""

    def __init__(self, session: VirtualHostOperations) -> None:
        self._session = session
        self._core = session.core
        self._user = session.guard.user
        self.supports_atomic_acks = self._core.view.has_cluster_version(
            VERSION_WITH_QUEUE_TRANSACTIONS
        )
        """Whether the cluster can make acknowledgements and streams part of a commit."""
        self._parts: dict[tuple[object, ...], CommitPart] = {}
        self._messages_for_hubs: dict[CatalogBinding, list[bytes]] = {}
        """The messages for the destinations that cannot join a transaction by themselves."""
        self._size_bytes = PART_OVERHEAD_BYTES
        self._message_count = 0

    def get_or_add_part(self, create_part: Callable[[], PartT], *key: object) -> PartT:
        """Return the `CommitPart` that collects what the transaction has for the destination `key`.

        If the destination has none yet, `create_part` is called to make it.
        """
        if key not in self._parts:
            self._parts[key], self._size_bytes = (
                create_part(),
                self._size_bytes + PART_OVERHEAD_BYTES,
            )
        return cast(PartT, self._parts[key])

    def queue_part(self, queue: CatalogQueue) -> QueuePart:
        """Return the object that collects the transaction's messages for a queue."""
        return self.get_or_add_part(partial(QueuePart, self._core, queue), QUEUE, queue.name)

    def has_queue(self, name: str) -> bool:
        """Return whether the transaction already has messages for the stored queue of this name."""
        return (QUEUE, name) in self._parts

    def acknowledgement_part(self, native_queue: str) -> AcknowledgementPart:
        """Return the object that collects the transaction's acknowledgements for a native queue."""
        return self.get_or_add_part(
            partial(AcknowledgementPart, self._core, native_queue), None, native_queue
        )

    def charge(self, size_bytes: int, destination_count: int = 1) -> None:
        """Count a message against the user's quota and the node's memory."""
        self._session.guard.charge_quota(QuotaKind.PRODUCE, size_bytes)
        self._message_count += 1
        self._size_bytes += size_bytes + destination_count * MESSAGE_OVERHEAD_BYTES

    def add_message(self, publisher: ChannelPublisher, envelope: Envelope, body: bytes) -> bool:
        """Route a message and add it to the transaction. Return whether it has a destination.

        The caller must first have checked `FlowControl.may_publish`.
        """
        record = publisher.prepare_envelope(envelope).serialize_record(body)
        bindings = publisher.authorize_and_route(envelope)
        for binding in bindings:
            check_destination(self._core.view, binding)
            self._records_for(binding.destination_only()).append(record)
        self.charge(len(record), len(bindings))
        self._core.destinations.counters.update(published=1, unroutable=0 if bindings else 1)
        return bool(bindings)

    def _records_for(self, destination: CatalogBinding) -> list[bytes]:
        queue = self._core.mirror.topology.queues.get((destination.vhost, destination.destination))
        if self.supports_atomic_acks and destination.kind == TOPIC:
            return self.get_or_add_part(
                partial(TopicPart, self._core, destination, self._user), destination
            ).records
        if self.supports_atomic_acks and destination.kind == QUEUE and queue and not queue.node:
            return self.queue_part(queue).records
        return self._messages_for_hubs.setdefault(destination, [])

    def add_acknowledgements(
        self, channel: MessagingChannel, delivery_numbers: Iterable[int]
    ) -> bool:
        """Add the acknowledgements of deliveries, and return whether all are atomic with the commit.

        The caller still settles the deliveries on the channel after the commit. A transient queue has
        no log, so its acknowledgements take effect only then.
        """
        are_all_atomic = True
        for link, receipts in channel.receipts_of(delivery_numbers).items():
            if self.supports_atomic_acks and not link.queue.node:
                self.acknowledgement_part(link.queue.native_name).request.receipts.extend(receipts)
            else:
                are_all_atomic = False
        return are_all_atomic

    async def commit(self, *, may_split: bool = False) -> None:
        """Commit the transaction's messages and acknowledgements, and wait until they take effect.

        Cancelling the call does not stop the commit. After an error, nothing has taken effect, unless
        the error is `PartlyStored`. With `may_split`, messages that are too large for one commit of a
        hub are stored destination by destination, instead of being refused.
        """
        destinations = self._core.destinations
        failures = list[StreamlogError]()
        direct_destinations = self._add_hub_parts(may_split=may_split)

        async def work() -> None:
            try:
                await self._commit_parts(list(self._parts.values()))
                for refusal in filter(
                    None,
                    await asyncio.gather(
                        *map(self._store_without_transaction, direct_destinations)
                    ),
                ):
                    failures.append(refusal if self._is_one_batch() else PartlyStored(refusal))
            except StreamlogError as error:
                failures.append(error)
                destinations.report_refusal(
                    CatalogBinding(self._session.vhost, "", "", ""), self._message_count, error
                )
            destinations.unstored_bytes.release(self._user, self._size_bytes)
            destinations.changes.notify_soon()

        destinations.unstored_bytes.take(self._user, self._size_bytes)
        if (task := self._core.tasks.start(work(), "commit a transaction")) is None:
            raise leader_unavailable_error("the node is stopping")
        await asyncio.shield(task)
        if failures:
            raise failures.pop()

    def _add_hub_parts(self, *, may_split: bool) -> list[CatalogBinding]:
        """Assign the messages for destinations without a log, such as MQTT subscribers, to the hubs.

        Return the destinations that must be written directly instead, outside the transaction.
        """
        records_by_destination = self._messages_for_hubs
        if self._is_one_batch():
            return list(records_by_destination)
        size_bytes = sum(
            [
                len(record) + ROW_OVERHEAD_BYTES
                for records in records_by_destination.values()
                for record in records
            ]
        )
        if size_bytes > HUB_BYTES_MAX or not self._core.view.has_cluster_version(VERSION_WITH_MQTT):
            if may_split or (
                self.supports_atomic_acks
                and all(destination.kind in (QUEUE, LIVE) for destination in records_by_destination)
            ):
                return list(records_by_destination)
            error_message = (
                f"the copies of a transaction's messages may have {HUB_BYTES_MAX:,} bytes"
            )
            raise StreamlogError(Reason.BATCH_TOO_LARGE, f"{error_message}; commit fewer at a time")
        for hub in sorted({*map(hub_of_destination, records_by_destination)}):
            hub_commit = _hub_commit_message(
                {
                    destination: records
                    for destination, records in records_by_destination.items()
                    if hub_of_destination(destination) == hub
                }
            )
            hub_part_arguments = (
                self._core.hub_clients[hub],
                self._session.vhost,
                self._user,
                hub_commit,
            )
            self.get_or_add_part(partial(HubPart, *hub_part_arguments), hub)
        return []

    def _is_one_batch(self) -> bool:
        """Return whether the transaction is just one batch, for one destination that has no log."""
        if self._parts or len(self._messages_for_hubs) != 1:
            return False
        ((destination, records),) = self._messages_for_hubs.items()
        return len(records) == 1 or (
            destination.kind == QUEUE and len(split_into_batches(records)) == 1
        )

    async def _store_without_transaction(
        self, destination: CatalogBinding
    ) -> StreamlogError | None:
        for _, batch in split_into_batches(self._messages_for_hubs[destination]):
            if refusals := await self._core.destinations.store(
                destination, AtomicBatch(batch), self._user
            ):
                return refusals[min(refusals)]
        return None

    async def _commit_parts(self, parts: list[CommitPart]) -> None:
        async def write(writer: Writer) -> bool:
            was_refusable_part_stored = await _store_parts(
                [part for part in parts if part.may_refuse], writer
            )
            return (
                await _store_parts([part for part in parts if not part.may_refuse], writer)
                or was_refusable_part_stored
            )

        if len(parts) == 1 and parts[0].is_atomic_without_transaction:
            await parts[0].store_without_transaction()
        elif parts:
            await self._core.producers.run_transaction(write, self._size_bytes)
            for part in parts:
                await part.after_commit()


async def _store_parts(parts: Sequence[CommitPart], writer: Writer) -> bool:
    """Write each destination's share into a transaction, and return whether any was added to it.

    The writes run concurrently. After a failure no further write starts, and the first error is raised.
    """
    remaining_parts = iter(parts)
    was_part_stored_flags = list[bool]()
    failures = list[StreamlogError]()

    async def work() -> None:
        try:
            while not failures and (part := next(remaining_parts, None)):
                was_part_stored_flags.append(await part.store_in_transaction(writer))
        except StreamlogError as error:
            failures.append(error)

    await asyncio.gather(*[work() for _ in parts[:CONCURRENT_PARTITIONS_MAX]])
    if failures:
        raise failures[0]
    return any(was_part_stored_flags)


def _hub_commit_message(records_by_destination: dict[CatalogBinding, list[bytes]]) -> pb.Commit:
    """Build the `pb.Commit` that gives a hub a transaction's messages and their destinations.

    A message that has several destinations is included once.
    """
    commit = pb.Commit()
    indexes_by_record_id = dict[int, int]()
    for destination_index, (destination, records) in enumerate(records_by_destination.items()):
        commit.destinations.append(destination.destination_label)
        last_message_index = -1
        for record in records:
            if (message_index := indexes_by_record_id.get(id(record), -1)) <= last_message_index:
                # Each destination's messages must stay in order.
                message_index = indexes_by_record_id[id(record)] = len(commit.messages)
                commit.messages.add(record=record)
            commit.messages[last_message_index := message_index].destinations.append(
                destination_index
            )
    return commit
