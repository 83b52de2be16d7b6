"""Finds out, for an operator, which transactions the cluster has and where they are open.

Coordinators know the transactions that they will end. Partitions and consumer groups know the
transactions that are open in them, and report each one as an `Opening` message. A transaction is
*lost* if it is open somewhere but its coordinator does not know that, which only a forced recovery
can cause.

Invariant: a transaction counts as lost only if it was seen open both before and after its
coordinator was asked. One that begins or ends during the search therefore never counts as lost.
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

REPORTED_OPEN_TRANSACTIONS_MAX: Final = 3_000
"""The most open transactions that one node reports to a search, counted once per partition or group.

The node reports the oldest, so a transaction that its coordinator has lost is not hidden for long.
"""
TRANSACTIONAL_IDS_PER_REQUEST_MAX: Final = 20
"""The most transactional ids in one request to a coordinator. Each may name 10,000 partitions."""
STEPS_PER_YIELD: Final = 200
"""The number of partitions or groups to visit before yielding to the event loop."""
SEARCH_TIMEOUT_S: Final = 2.0
_FETCH_ENTRIES_METHOD = "TransactionEntries"
_LIST_PAGE_METHOD = "TransactionPage"
_SEARCH_TRANSACTIONS_METHOD = "SearchTransactions"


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
        leader_calls = data.leader_calls
        super().__init__(
            "transactions",
            view,
            leader_calls,
            transactions,
            cluster_version.VERSION_WITH_TRANSACTIONS,
        )
        self._partitions = data.partitions
        self._groups = groups
        self._clock = clock
        leader_calls.register(_FETCH_ENTRIES_METHOD, pb.EntriesRequest, self._serve_entries)
        leader_calls.register_with_owner(_LIST_PAGE_METHOD, pb.PageRequest, self._serve_page)
        leader_calls.register(_SEARCH_TRANSACTIONS_METHOD, pb.SearchRequest, self._serve_search)

    async def list_page(
        self, coordinator_partition: PartitionId, request: pb.PageRequest, owner: Owner | None
    ) -> pb.PageResponse:
        """Return one page of the transactions of a coordinator, for ListTransactions.

        Transactional ids that the requesting user, `owner`, may not describe are left out.
        """
        return await self._call_coordinator(
            coordinator_partition, _LIST_PAGE_METHOD, request, pb.PageResponse, owner
        )

    async def find(self, wanted_transactional_id: str = "") -> TransactionSearchResult:
        """Find the open transactions of one transactional id, or of all."""
        open_transactions, unchecked_count = await self._search_open_transactions(
            wanted_transactional_id
        )
        entries = await self._fetch_entries(
            [wanted_transactional_id]
            if wanted_transactional_id
            else (part.transactional_id for part in open_transactions)
        )
        partitions_and_groups_by_id = {
            transactional_id: frozenset((*entry.partitions, *entry.groups))
            for transactional_id, entry in entries.items()
        }
        lost_parts = [
            part
            for part in open_transactions
            if not part.belongs_to(entries.get(part.transactional_id))
            or (part.group or part.partition)
            not in partitions_and_groups_by_id[part.transactional_id]
        ]
        if lost_parts:
            open_transactions, unchecked_count = await self._search_open_transactions(
                wanted_transactional_id
            )
        return TransactionSearchResult(
            open_transactions,
            entries,
            [part for part in lost_parts if part in open_transactions],
            unchecked_count,
        )

    async def _fetch_entries(self, requested_ids: Iterable[str]) -> dict[str, Entry]:
        ids_by_coordinator: dict[PartitionId, list[str]] = {}
        for transactional_id in dict.fromkeys(requested_ids):
            ids_by_coordinator.setdefault(await self._partition_of(transactional_id), []).append(
                transactional_id
            )
        entries: dict[str, Entry] = {}
        for coordinator_partition, transactional_ids in ids_by_coordinator.items():
            for batch_start in range(0, len(transactional_ids), TRANSACTIONAL_IDS_PER_REQUEST_MAX):
                request = pb.EntriesRequest(
                    transactional_ids=transactional_ids[
                        batch_start : batch_start + TRANSACTIONAL_IDS_PER_REQUEST_MAX
                    ]
                )
                for entry_proto in (
                    await self._call_coordinator(
                        coordinator_partition, _FETCH_ENTRIES_METHOD, request, pb.EntriesResponse
                    )
                ).entries:
                    entries[entry_proto.transactional_id] = mapping.entry_from_proto(entry_proto)
        return entries

    async def _search_open_transactions(
        self, transactional_id: str
    ) -> tuple[dict[TransactionPart, pb.Opening], int]:
        """Ask all leaders which transactions are open in their partitions and consumer groups.

        Also return the number of partitions for which no leader answered.
        """
        partitions = await self._all_partitions()
        partition_by_leader: dict[NodeId | None, PartitionId] = {}
        for visited_count, partition in enumerate(partitions, start=1):
            await _yield_periodically(visited_count)
            partition_by_leader.setdefault(self._calls.leader_of(partition), partition)
        partition_by_leader.pop(None, None)

        async def ask(to: PartitionId) -> pb.SearchResponse:
            with suppress(StreamlogError, TimeoutError):
                async with asyncio.timeout(SEARCH_TIMEOUT_S):
                    request = pb.SearchRequest(transactional_id=transactional_id)
                    return await self._calls.call(
                        to, _SEARCH_TRANSACTIONS_METHOD, request, pb.SearchResponse
                    )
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
        for visited_count, topic in enumerate(self._view.topics(), start=1):
            await _yield_periodically(visited_count)
            partition_ids += [
                (topic.topic_id, partition_number)
                for partition_number in range(len(topic.partitions))
            ]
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
        resource_type = ResourceType.TRANSACTIONAL_ID
        for bucket_index in range(request.bucket, len(buckets)):
            after_id = request.after if bucket_index == request.bucket else ""
            for transactional_id, entry in sorted(buckets[bucket_index].items()):
                should_list = transactional_id > after_id and (
                    request.include_idle or entry.phase.is_active
                )
                if should_list and not why_owner_denied(
                    self._view, owner, Operation.DESCRIBE, resource_type, transactional_id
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
        for visited_count, partition_id in enumerate(await self._all_partitions(), start=1):
            await _yield_periodically(visited_count)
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
            first_offset = partition.creation.offset_at(transaction.position)
            part = TransactionPart(
                transaction.transactional_id,
                transaction.producer_id,
                transaction.serial,
                partition_id,
                "",
            )
            oldest_transactions.add(part, transaction.began_at_ms, first_offset)
        if partition.transactions.table().open:
            await asyncio.sleep(0)
        if (coordinator := self._groups.coordinator(partition.creation.group_id)) is None:
            return True
        if not coordinator.is_leading:
            return False
        for visited_count, group in enumerate(coordinator.state.groups.values(), start=1):
            await _yield_periodically(visited_count)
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
    """Collects the REPORTED_OPEN_TRANSACTIONS_MAX oldest transactions that are open in partitions or consumer groups.

    If a transactional id is given, only that id's transactions count.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._heap: list[tuple[int, TransactionPart, int]] = []

    def add(self, place: TransactionPart, began_at_ms: int, first_offset: int) -> None:
        if self._name in {"", place.transactional_id}:
            push_to_heap = (
                heapq.heappush
                if len(self._heap) < REPORTED_OPEN_TRANSACTIONS_MAX
                else heapq.heappushpop
            )
            push_to_heap(self._heap, (-began_at_ms, place, first_offset))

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
                began_at_ms=-negated_began_at_ms,
            )
            for negated_began_at_ms, part, first_offset in sorted(self._heap, reverse=True)
        ]


async def _yield_periodically(visited_count: int) -> None:
    if visited_count % STEPS_PER_YIELD == 0:
        await asyncio.sleep(0)
