"""This module looks into the nodes for transactions that hang, and counts their rare states."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from jepsen_like.sim.checks.compacted_replicas import (
    READ_BYTES_MAX,
    READ_WITHIN_S,
    TOPIC,
    CompactedReplicas,
)
from jepsen_like.sim.checks.transactions import Place, Read
from jepsen_like.sim.clients.recorder import name_of
from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.ports.scheduler import Scheduler
from replication.errors import LogCorrupt, OffsetOutOfRange
from replication.types import Offset
from streamlog.model.batch import iterate_frames
from streamlog.model.errors import StreamlogError
from streamlog.model.kafka_records import records_of
from streamlog.partitions import transactions as in_partitions
from streamlog.partitions.partition import LocalPartition
from streamlog.storage.segments.transactions import NO_TRANSACTIONS

OBSERVE_EVERY_S: Final = 0.05


class TransactionReplicas:
    """This class inspects all replicas of the topics that transactions write to."""

    def __init__(
        self,
        scheduler: Scheduler,
        cluster: SimCluster,
        places: Sequence[Place],
        counts: Counter[str],
    ) -> None:
        self._scheduler, self._cluster, self._places = scheduler, cluster, places
        self._counts = counts
        self._topics = {t: CompactedReplicas(scheduler, cluster, counts) for t in dict(places)}
        self.table = self._topics[TOPIC]
        """The replicas of the compacted topic, at which some faults aim."""

    def start(self) -> None:
        """Begin to count. The topics must exist."""
        for topic, replicas in self._topics.items():
            replicas.topic_id = self._cluster.topic_id(topic)
        self._observe()

    def _all(self) -> Iterator[tuple[Place, SimNode, LocalPartition]]:
        for place in self._places:
            for node, _, partition in self._topics[place[0]].of(place[1]):
                yield place, node, partition

    def leaders(self) -> list[tuple[SimNode, LocalPartition]]:
        """Return the replicas that lead."""
        return [(node, partition) for _, node, partition in self._all() if partition.is_leader]

    def follows(self, node_id: int, place: Place) -> bool:
        """Return whether the node has a replica of the partition that does not lead."""
        replicas = self._topics[place[0]].of(place[1])
        return any(node.node_id == node_id and not each.is_leader for node, _, each in replicas)

    def _observe(self) -> None:
        counts = self._counts
        for (topic, _), _, partition in self._all():
            log = partition.log
            if log.needs_install or (table := log.segment_log.state.transactions) is None:
                continue
            oldest = table.oldest
            counts["uncommitted abort marker"] += (
                table.aborted_end >= partition.group.commit_end > 0
            )
            if log.orders and (order := log.records.last_cleaning_order).rewrite_below:
                counts["aborted records cleaned"] += topic != TOPIC and log.start.end > 0
                is_held = oldest is not None and oldest.position < order.rewrite_below
                counts["cleaner held up"] += is_held
        self._scheduler.call_later(OBSERVE_EVERY_S, self._observe)

    def hanging(self, topic: str) -> str | None:
        """Describe a replica of the topic that is behind or holds readers up, or return None."""
        for place, node, partition in self._all():
            where, group = f"{place} on node {node.node_id}", partition.group
            if place[0] != topic:
                continue
            if group.log.needs_install or group.commit_end != group.log.end.end:
                return f"{where} has not caught up"
            if partition.open_transaction_offset is not None:
                return f"{where} holds readers at offset {partition.open_transaction_offset}"
        return None

    def uncleaned(self) -> str | None:
        """Describe a replica whose cleaner or list of aborted transactions is behind, if any."""
        for place, node, partition in self._all():
            assert node.life is not None
            assert node.life.node.parts is not None
            where = f"{place} on node {node.node_id}"
            if partition.log.needs_install:
                return f"{where} waits for a copy"
            table = partition.log.segment_log.state.transactions or NO_TRANSACTIONS
            if backlog := node.life.node.parts.data.cleaner.backlog.get(
                partition.creation.group_id
            ):
                return f"{where} has {backlog}"
            # A follower's segments end elsewhere, so it may keep one that is partly in the store.
            moved = (
                -1 if partition.is_leader else partition.log.records.local_files_dropped_below or -1
            )
            count = sum(
                partition.creation.offset_at(end) > moved for end in table.abort_marker_positions()
            )
            if count >= in_partitions.ABORTED_TO_CLEAN:
                return f"{where} keeps {table.aborted_count} aborted transactions"
        return None

    def read_finals(self, finals: list[Read], topics: Sequence[str]) -> str | None:
        """Put a read of each replica of these topics into `finals`, or describe why that failed."""
        if waiting := next(filter(None, map(self.hanging, topics)), None):
            return waiting
        finals.clear()
        for place, node, partition in [each for each in self._all() if each[0][0] in topics]:
            assert node.life is not None
            task = node.life.loop.create_task(self._read_all(place, node, partition))
            try:
                finals.append(self._scheduler.complete(task, READ_WITHIN_S))
            except (LogCorrupt, OffsetOutOfRange, StreamlogError) as error:
                return f"{place} on node {node.node_id} is unreadable: {error}"
        return None

    async def _read_all(self, place: Place, node: SimNode, partition: LocalPartition) -> Read:
        start = offset = partition.start
        records: list[tuple[int, str]] = []
        while partition.has_data_at(offset):
            frames = await partition.read(offset, READ_BYTES_MAX)
            for at, header in iterate_frames(frames):
                if header.record_count and not header.control:
                    records += (
                        (header.base_offset + each.offset_delta, name_of(each.value))
                        for each in records_of(header, header.payload(frames, at))
                        if header.base_offset + each.offset_delta >= offset
                    )
                offset = Offset(header.end_offset)
        return Read(
            f"node {node.node_id}", self._scheduler.now, place, start, offset, tuple(records)
        )
