"""Finds out, for an operator, which transactions the cluster has and where they are open.

Coordinators know the transactions that they will end. Partitions and consumer groups know the
transactions that are open in them, and each such record is an *opening*. A transaction is *lost* if
it has an opening that its coordinator does not know, which only a forced recovery can cause.

Invariant: an opening counts as lost only if it was seen both before and after its coordinator was
asked. A transaction that begins or ends during the search is therefore never taken for a lost one.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

from replication.ports import Clock
from replication.types import NodeId
from streamlog.access.owners import why_owner_denied
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.groups.groups import GroupCoordinators
from streamlog.model import cluster_version
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.transactions.coordinator import TransactionCoordinator
from streamlog.transactions.state import Entry
from streamlog.transactions.transactions import TransactionCoordinators
from streamlog.transactions.v1 import inspection_pb2 as pb
from streamlog.transactions.v1 import transactions_mapping as mapping
from streamlog.v1.transaction_admin_service_pb2 import TransactionSummary

OPENINGS_MAX: Final = 3_000
"""The most openings that one node reports. It keeps the oldest, so lost ones are not hidden for long."""
ENTRIES_AT_ONCE: Final = 20
"""The most transactional ids in one request to a coordinator. Each may name 10,000 partitions."""
STEPS_PER_YIELD: Final = 200
"""The number of partitions or groups to visit before yielding to the event loop."""
SEARCH_TIMEOUT_S: Final = 2.0
_ENTRIES = "TransactionEntries"
_PAGE = "TransactionPage"
_SEARCH = "SearchTransactions"


class TransactionPart(NamedTuple):
    """Identifies one transaction in one partition or consumer group."""

    transactional_id: str
    producer_id: int
    serial: int
    partition: PartitionId
    """The partition. For a consumer group, it is the partition of the group's coordinator."""
    group: str

    def belongs_to(self, entry: Entry | None) -> bool:
        """Return whether this is the latest transaction of the id whose state is `entry`."""
        return entry is not None and entry.is_latest_transaction(self.producer_id, self.serial)


@dataclass(frozen=True, slots=True)
class TransactionSearchResult:
    """The open transactions that a search of all partitions and consumer groups has found.

    A transaction is *lost* if its coordinator does not know it, which only a forced recovery can cause.
    """

    openings: Mapping[TransactionPart, pb.Opening]
    entries: Mapping[str, Entry]
    """The coordinators' state of each transactional id that was requested or found."""
    lost: list[TransactionPart]
    unchecked_partitions: int
    """The number of partitions whose leaders did not answer."""


def summary_of(entry: Entry, now_ms: int) -> TransactionSummary:
    """Summarize the latest transaction of a transactional id, given the coordinator's state for it."""
    return TransactionSummary(
        transactional_id=entry.transactional_id,
        state=f"TRANSACTION_STATE_{entry.phase.name}",
        producer_id=(entry.writer or entry.producer).producer_id,
        serial=entry.serial,
        open_ms=max(1, now_ms - entry.began_at_ms) if entry.phase.is_active else 0,
        timeout_ms=entry.timeout_ms,
        partition_count=len(entry.partitions),
        group_count=len(entry.groups),
        user=entry.user,
    )


class TransactionInspector(CoordinatorForwarder[TransactionCoordinator]):
    """Searches the cluster for transactions, and answers other nodes' searches. Raises StreamlogError."""

    def __init__(
        self,
        view: ClusterView,
        data: DataPlane,
        transactions: TransactionCoordinators,
        groups: GroupCoordinators,
        clock: Clock,
    ) -> None:
        calls = data.leader_calls
        super().__init__(
            "transactions", view, calls, transactions, cluster_version.VERSION_WITH_TRANSACTIONS
        )
        self._partitions = data.partitions
        self._groups = groups
        self._clock = clock
        calls.register(_ENTRIES, pb.EntriesRequest, self._serve_entries)
        calls.register_with_owner(_PAGE, pb.PageRequest, self._serve_page)
        calls.register(_SEARCH, pb.SearchRequest, self._serve_search)

    async def list_page(
        self, coordinator: PartitionId, request: pb.PageRequest, owner: Owner | None
    ) -> pb.PageResponse:
        """Return the next transactions of a coordinator that the owner may describe."""
        return await self._call_coordinator(coordinator, _PAGE, request, pb.PageResponse, owner)

    async def find(self, name: str = "") -> TransactionSearchResult:
        """Find the open transactions of one transactional id, or of all."""
        open_transactions, unchecked_count = await self._search_open_transactions(name)
        entries = await self._fetch_entries(
            [name] if name else (part.transactional_id for part in open_transactions)
        )
        members_by_id = {
            transactional_id: frozenset((*entry.partitions, *entry.groups))
            for transactional_id, entry in entries.items()
        }
        lost_parts = [
            part
            for part in open_transactions
            if not part.belongs_to(entries.get(part.transactional_id))
            or (part.group or part.partition) not in members_by_id[part.transactional_id]
        ]
        if lost_parts:
            open_transactions, unchecked_count = await self._search_open_transactions(name)
        return TransactionSearchResult(
            open_transactions,
            entries,
            [part for part in lost_parts if part in open_transactions],
            unchecked_count,
        )

    async def _fetch_entries(self, names: Iterable[str]) -> dict[str, Entry]:
        names_by_coordinator: dict[PartitionId, list[str]] = {}
        for name in dict.fromkeys(names):
            names_by_coordinator.setdefault(await self._partition_of(name), []).append(name)
        entries: dict[str, Entry] = {}
        for coordinator_partition, transactional_ids in names_by_coordinator.items():
            for batch_start in range(0, len(transactional_ids), ENTRIES_AT_ONCE):
                request = pb.EntriesRequest(
                    transactional_ids=transactional_ids[batch_start : batch_start + ENTRIES_AT_ONCE]
                )
                for entry_proto in (
                    await self._call_coordinator(
                        coordinator_partition, _ENTRIES, request, pb.EntriesResponse
                    )
                ).entries:
                    entries[entry_proto.transactional_id] = mapping.entry_from_proto(entry_proto)
        return entries

    async def _search_open_transactions(
        self, name: str
    ) -> tuple[dict[TransactionPart, pb.Opening], int]:
        """Ask all leaders which transactions are open in their partitions and consumer groups.

        Also return the number of partitions for which no leader answered.
        """
        partitions = await self._all_partitions()
        partition_by_leader: dict[NodeId | None, PartitionId] = {}
        for count, partition in enumerate(partitions, start=1):
            await _yield_periodically(count)
            partition_by_leader.setdefault(self._calls.leader_of(partition), partition)
        partition_by_leader.pop(None, None)

        async def ask(to: PartitionId) -> pb.SearchResponse:
            with suppress(StreamlogError, TimeoutError):
                async with asyncio.timeout(SEARCH_TIMEOUT_S):
                    request = pb.SearchRequest(transactional_id=name)
                    return await self._calls.call(to, _SEARCH, request, pb.SearchResponse)
            return pb.SearchResponse()

        responses = await asyncio.gather(*map(ask, partition_by_leader.values()))
        open_transactions = {
            TransactionPart(
                transaction.transactional_id,
                transaction.producer_id,
                transaction.serial,
                (transaction.topic_id, transaction.partition),
                transaction.group,
            ): transaction
            for response in responses
            for transaction in response.openings
        }
        return open_transactions, max(
            0, len(partitions) - sum(response.partition_count for response in responses)
        )

    async def _all_partitions(self) -> list[PartitionId]:
        partition_ids: list[PartitionId] = []
        for count, topic in enumerate(self._view.topics(), start=1):
            await _yield_periodically(count)
            partition_ids += [(topic.topic_id, number) for number in range(len(topic.partitions))]
        return partition_ids

    # Answers to other nodes.

    async def _serve_entries(
        self, partition: LocalPartition, request: pb.EntriesRequest
    ) -> pb.EntriesResponse:
        state = await self._local_coordinator(partition).current_state()
        response = pb.EntriesResponse()
        for entry in filter(None, map(state.get, request.transactional_ids)):
            mapping.entry_to_proto(entry, response.entries.add())
        return response

    async def _serve_page(
        self, partition: LocalPartition, request: pb.PageRequest, owner: Owner | None
    ) -> pb.PageResponse:
        buckets = (await self._local_coordinator(partition).current_state()).buckets
        response = pb.PageResponse()
        now_ms = self._clock.wall_ms()
        kind = ResourceType.TRANSACTIONAL_ID
        for bucket_index in range(request.bucket, len(buckets)):
            after_id = request.after if bucket_index == request.bucket else ""
            for name, entry in sorted(buckets[bucket_index].items()):
                should_list = name > after_id and (request.include_idle or entry.phase.is_active)
                if should_list and not why_owner_denied(
                    self._view, owner, Operation.DESCRIBE, kind, name
                ):
                    response.transactions.append(summary_of(entry, now_ms))
                    if len(response.transactions) == request.limit:
                        response.bucket = bucket_index
                        return response
            if buckets[bucket_index]:
                await asyncio.sleep(0)
        return response

    async def _serve_search(
        self, _: LocalPartition, request: pb.SearchRequest
    ) -> pb.SearchResponse:
        response = pb.SearchResponse()
        oldest_transactions = _OldestOpenTransactions(request.transactional_id)
        for count, partition_id in enumerate(await self._all_partitions(), start=1):
            await _yield_periodically(count)
            with suppress(StreamlogError):
                if await self._search_partition(partition_id, oldest_transactions):
                    response.partition_count += 1
        response.openings.extend(oldest_transactions.sorted())
        return response

    async def _search_partition(
        self, partition_id: PartitionId, oldest_transactions: _OldestOpenTransactions
    ) -> bool:
        """Add a partition's open transactions to `oldest_transactions`. Return False unless this node leads it."""
        partition = self._partitions.find(*partition_id)
        if not (partition.is_leader and partition.group.is_established_leader):
            return False
        for transaction in partition.transactions.table().open.values():
            offset = partition.creation.offset_at(transaction.position)
            part = TransactionPart(
                transaction.transactional_id,
                transaction.producer_id,
                transaction.serial,
                partition_id,
                "",
            )
            oldest_transactions.add(part, transaction.began_at_ms, offset)
        if partition.transactions.table().open:
            await asyncio.sleep(0)
        if (coordinator := self._groups.coordinator(partition.creation.group_id)) is None:
            return True
        if not coordinator.is_leading:
            return False
        for count, group in enumerate(coordinator.state.groups.values(), start=1):
            await _yield_periodically(count)
            for staged_offsets in group.staged:
                part = TransactionPart(
                    staged_offsets.transactional_id,
                    staged_offsets.producer_id,
                    staged_offsets.serial,
                    partition_id,
                    group.name,
                )
                oldest_transactions.add(part, staged_offsets.staged_at_ms, 0)
        return True


class _OldestOpenTransactions:
    """Collects the OPENINGS_MAX oldest transactions that are open in partitions or consumer groups.

    If a transactional id is given, only that id's transactions count.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._heap: list[tuple[int, TransactionPart, int]] = []

    def add(self, place: TransactionPart, began_at_ms: int, first_offset: int) -> None:
        if self._name in {"", place.transactional_id}:
            push = heapq.heappush if len(self._heap) < OPENINGS_MAX else heapq.heappushpop
            push(self._heap, (-began_at_ms, place, first_offset))

    def sorted(self) -> list[pb.Opening]:
        return [
            pb.Opening(
                transactional_id=part.transactional_id,
                producer_id=part.producer_id,
                serial=part.serial,
                topic_id=part.partition[0],
                partition=part.partition[1],
                group=part.group,
                first_offset=first_offset,
                began_at_ms=-negative_ms,
            )
            for negative_ms, part, first_offset in sorted(self._heap, reverse=True)
        ]


async def _yield_periodically(count: int) -> None:
    if count % STEPS_PER_YIELD == 0:
        await asyncio.sleep(0)
