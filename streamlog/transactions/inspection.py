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
from streamlog.access.owners import lacking
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.forwarding import Forwarding
from streamlog.groups.groups import Groups
from streamlog.model import cluster_version
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.errors import StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.partition import Partition
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.transactions.coordinator import TransactionCoordinator
from streamlog.transactions.state import Entry
from streamlog.transactions.transactions import Transactions
from streamlog.transactions.v1 import inspection_pb2 as pb
from streamlog.transactions.v1 import transactions_mapping as mapping
from streamlog.v1.transaction_admin_service_pb2 import TransactionSummary

OPENINGS_MAX: Final = 3_000
"""The most openings that one node reports. It keeps the oldest, so lost ones are not hidden for long."""
ENTRIES_AT_ONCE: Final = 20
"""The most transactional ids in one request to a coordinator. Each may name 10,000 partitions."""
STEPS_AT_ONCE: Final = 200
"""The number of partitions or groups to visit before yielding to the event loop."""
SEARCH_TIMEOUT_S: Final = 2.0
_ENTRIES, _PAGE, _SEARCH = "TransactionEntries", "TransactionPage", "SearchTransactions"


class Place(NamedTuple):
    """Identifies one transaction in one partition or consumer group."""

    transactional_id: str
    producer_id: int
    serial: int
    partition: PartitionId
    """The partition. For a consumer group, it is the partition of the group's coordinator."""
    group: str

    def belongs_to(self, entry: Entry | None) -> bool:
        """Return whether this is a part of the entry's latest transaction."""
        return entry is not None and entry.is_about(self.producer_id, self.serial)


@dataclass(frozen=True, slots=True)
class Found:
    """The open and the lost transactions that a search of the cluster has found."""

    openings: Mapping[Place, pb.Opening]
    entries: Mapping[str, Entry]
    """The coordinators' state of each transactional id that was requested or found."""
    lost: list[Place]
    unchecked: int
    """The number of partitions whose leaders did not answer."""


def summary_of(entry: Entry, now_ms: int) -> TransactionSummary:
    """Describe the latest transaction of an entry."""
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


class Inspection(Forwarding[TransactionCoordinator]):
    """Searches the cluster for transactions, and answers other nodes' searches. Raises StreamlogError."""

    def __init__(
        self,
        view: ClusterView,
        data: DataPlane,
        transactions: Transactions,
        groups: Groups,
        clock: Clock,
    ) -> None:
        calls = data.leader_calls
        super().__init__("transactions", view, calls, transactions, cluster_version.TRANSACTIONS)
        self._partitions, self._groups, self._clock = data.partitions, groups, clock
        calls.register(_ENTRIES, pb.EntriesRequest, self._serve_entries)
        calls.register_with_owner(_PAGE, pb.PageRequest, self._serve_page)
        calls.register(_SEARCH, pb.SearchRequest, self._serve_search)

    async def page(
        self, coordinator: PartitionId, request: pb.PageRequest, owner: Owner | None
    ) -> pb.PageResponse:
        """Return the next transactions of a coordinator that the owner may describe."""
        return await self._ask(coordinator, _PAGE, request, pb.PageResponse, owner)

    async def find(self, name: str = "") -> Found:
        """Find the open transactions of one transactional id, or of all."""
        openings, unchecked = await self._search(name)
        entries = await self._entries([name] if name else (p.transactional_id for p in openings))
        awaited = {
            key: frozenset((*entry.partitions, *entry.groups)) for key, entry in entries.items()
        }
        lost = [
            each
            for each in openings
            if not each.belongs_to(entries.get(each.transactional_id))
            or (each.group or each.partition) not in awaited[each.transactional_id]
        ]
        if lost:
            openings, unchecked = await self._search(name)
        return Found(openings, entries, [each for each in lost if each in openings], unchecked)

    async def _entries(self, names: Iterable[str]) -> dict[str, Entry]:
        asked: dict[PartitionId, list[str]] = {}
        for name in dict.fromkeys(names):
            asked.setdefault(await self._partition_of(name), []).append(name)
        entries: dict[str, Entry] = {}
        for to, some in asked.items():
            for first in range(0, len(some), ENTRIES_AT_ONCE):
                request = pb.EntriesRequest(transactional_ids=some[first : first + ENTRIES_AT_ONCE])
                for each in (await self._ask(to, _ENTRIES, request, pb.EntriesResponse)).entries:
                    entries[each.transactional_id] = mapping.entry_from_proto(each)
        return entries

    async def _search(self, name: str) -> tuple[dict[Place, pb.Opening], int]:
        """Collect the open transactions from all leaders. Also return how many partitions were missed."""
        partitions = await self._all_partitions()
        one_of_each: dict[NodeId | None, PartitionId] = {}
        for count, partition in enumerate(partitions, start=1):
            await _yield_at(count)
            one_of_each.setdefault(self._calls.leader_of(partition), partition)
        one_of_each.pop(None, None)

        async def ask(to: PartitionId) -> pb.SearchResponse:
            with suppress(StreamlogError, TimeoutError):
                async with asyncio.timeout(SEARCH_TIMEOUT_S):
                    request = pb.SearchRequest(transactional_id=name)
                    return await self._calls.call(to, _SEARCH, request, pb.SearchResponse)
            return pb.SearchResponse()

        answers = await asyncio.gather(*map(ask, one_of_each.values()))
        openings = {
            Place(
                o.transactional_id, o.producer_id, o.serial, (o.topic_id, o.partition), o.group
            ): o
            for answer in answers
            for o in answer.openings
        }
        return openings, max(0, len(partitions) - sum(each.partition_count for each in answers))

    async def _all_partitions(self) -> list[PartitionId]:
        found: list[PartitionId] = []
        for count, topic in enumerate(self._view.topics(), start=1):
            await _yield_at(count)
            found += [(topic.topic_id, number) for number in range(len(topic.partitions))]
        return found

    # Answers to other nodes.

    async def _serve_entries(self, at: Partition, request: pb.EntriesRequest) -> pb.EntriesResponse:
        state, response = await self._coordinator(at).inspect(), pb.EntriesResponse()
        for entry in filter(None, map(state.get, request.transactional_ids)):
            mapping.entry_to_proto(entry, response.entries.add())
        return response

    async def _serve_page(
        self, at: Partition, request: pb.PageRequest, owner: Owner | None
    ) -> pb.PageResponse:
        buckets = (await self._coordinator(at).inspect()).buckets
        response, now_ms = pb.PageResponse(), self._clock.wall_ms()
        kind = ResourceType.TRANSACTIONAL_ID
        for number in range(request.bucket, len(buckets)):
            after = request.after if number == request.bucket else ""
            for name, entry in sorted(buckets[number].items()):
                is_wanted = name > after and (request.include_idle or entry.phase.is_active)
                if is_wanted and not lacking(self._view, owner, Operation.DESCRIBE, kind, name):
                    response.transactions.append(summary_of(entry, now_ms))
                    if len(response.transactions) == request.limit:
                        response.bucket = number
                        return response
            if buckets[number]:
                await asyncio.sleep(0)
        return response

    async def _serve_search(self, _: Partition, request: pb.SearchRequest) -> pb.SearchResponse:
        response, oldest = pb.SearchResponse(), _Oldest(request.transactional_id)
        for count, key in enumerate(await self._all_partitions(), start=1):
            await _yield_at(count)
            with suppress(StreamlogError):
                if await self._search_partition(key, oldest):
                    response.partition_count += 1
        response.openings.extend(oldest.sorted())
        return response

    async def _search_partition(self, key: PartitionId, oldest: _Oldest) -> bool:
        """Add a partition's open transactions to `oldest`. Return False unless this node leads it."""
        partition = self._partitions.find(*key)
        if not (partition.leads and partition.group.established):
            return False
        for each in partition.transactions.table().open.values():
            offset = partition.creation.offset_at(each.position)
            place = Place(each.transactional_id, each.producer_id, each.serial, key, "")
            oldest.add(place, each.began_at_ms, offset)
        if partition.transactions.table().open:
            await asyncio.sleep(0)
        if (coordinator := self._groups.coordinator(partition.creation.group_id)) is None:
            return True
        if not coordinator.leads:
            return False
        for count, group in enumerate(coordinator.state.groups.values(), start=1):
            await _yield_at(count)
            for one in group.staged:
                place = Place(one.transactional_id, one.producer_id, one.serial, key, group.name)
                oldest.add(place, one.staged_at_ms, 0)
        return True


class _Oldest:
    """Keeps the OPENINGS_MAX oldest openings of one transactional id, or of all if that is empty."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._heap: list[tuple[int, Place, int]] = []

    def add(self, place: Place, began_at_ms: int, first_offset: int) -> None:
        if self._name in {"", place.transactional_id}:
            push = heapq.heappush if len(self._heap) < OPENINGS_MAX else heapq.heappushpop
            push(self._heap, (-began_at_ms, place, first_offset))

    def sorted(self) -> list[pb.Opening]:
        return [
            pb.Opening(
                transactional_id=place.transactional_id,
                producer_id=place.producer_id,
                serial=place.serial,
                topic_id=place.partition[0],
                partition=place.partition[1],
                group=place.group,
                first_offset=first_offset,
                began_at_ms=-negative_ms,
            )
            for negative_ms, place, first_offset in sorted(self._heap, reverse=True)
        ]


async def _yield_at(count: int) -> None:
    if count % STEPS_AT_ONCE == 0:
        await asyncio.sleep(0)
