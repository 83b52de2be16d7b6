"""This module looks into the replicas of the compacted topic, to gather evidence for `compaction`."""

from __future__ import annotations

import zlib
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import Final, cast

from jepsen_like.sim.checks.compaction import Erased, Evidence, Read, Stored
from jepsen_like.sim.cluster import SimCluster, SimNode
from jepsen_like.sim.ports.scheduler import Scheduler
from replication.errors import LogCorrupt
from replication.group import ReplicatedGroup
from replication.raft.effects import Role
from replication.types import Offset, Position
from streamlog.model.batch import BatchHeader, iterate_frames
from streamlog.model.errors import StreamlogError
from streamlog.model.kafka_records import records_of
from streamlog.node.parts import NodeParts
from streamlog.partitions.partition import LocalPartition
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.segments.orders import cleaning_order_in_frame
from streamlog.storage.segments.segment_logs import staging_directory

TOPIC: Final = "table"
READ_BYTES_MAX: Final = 1 << 22
READ_WITHIN_S: Final = 60.0


def summary_of(value: bytes | None) -> str | None:
    """Return the name with which a value begins, and the checksum of all of it."""
    if value is None:
        return None
    return f"{value.partition(b'|')[0].decode(errors='replace')}/{zlib.crc32(value):08x}"


def stored(
    offset: int,
    key: bytes,
    value: bytes | None,
    timestamp_ms: int,
    headers: Iterable[tuple[str, bytes | None]],
) -> Stored:
    """Describe a record for the checks."""
    return Stored(offset, key, summary_of(value), timestamp_ms, tuple(headers))


def _records(header: BatchHeader, frames: bytes, at: int) -> Iterator[Stored]:
    if header.control or not header.record_count:
        return
    for record in records_of(header, header.payload(frames, at)):
        created_ms = header.first_timestamp_ms + record.timestamp_delta_ms
        yield stored(
            header.base_offset + record.offset_delta,
            record.key,
            record.value if record.HasField("value") else None,
            header.max_timestamp_ms if header.has_append_time else created_ms,
            ((each.name, each.value) for each in record.headers),
        )


def _exists(node: SimNode, directory: str) -> bool:
    try:
        node.disk.volume.directory(directory)
    except OSError:
        return False
    return True


class CompactedReplicas:
    """This class records the committed log of each partition, and inspects its replicas."""

    def __init__(self, scheduler: Scheduler, cluster: SimCluster, counts: Counter[str]) -> None:
        self.topic_id = 0
        """The id of the topic. It must be set before the first record is sent."""
        self.evidence: dict[int, Evidence] = defaultdict(Evidence)
        self.sent_s: dict[bytes, float] = {}
        """When each record was sent, by the name in its header."""
        self.keys_to_erase: dict[bytes, None] = {}
        self.on_erased: Callable[[int, int, bytes, int], None] = lambda *_: None
        """Called with the topic id, partition, key and end offset of each completed erasure."""
        self.inside_batches: dict[int, set[int]] = defaultdict(set)
        """The offsets that are not the first of their batch, by partition."""
        self._scheduler, self._cluster, self._counts = scheduler, cluster, counts
        self._erasure_positions: dict[int, list[Position]] = defaultdict(list)
        self._ordered_ends: set[tuple[int, int]] = set()
        self._starts: Counter[int] = Counter()
        self._recorded_ends: Counter[int] = Counter()
        self._commits: dict[int, list[tuple[Position, float]]] = defaultdict(list)
        """Each end that a partition's commit has reached, with the time."""

    def commit_advanced(self, group: ReplicatedGroup, end: Position) -> None:
        """Note the time of a commit. After a restart, its entries may be readable only later."""
        if group.creation.topic_id == self.topic_id:
            self._commits[group.creation.partition].append((end, self._scheduler.now))

    def committed(self, group: ReplicatedGroup, _base: int, end: int, frame: bytes) -> None:
        """Record a committed entry. This is the `on_committed` of `Invariants`."""
        creation, now_s = group.creation, self._scheduler.now
        if not self.topic_id or creation.topic_id != self.topic_id:
            return
        commits = self._commits[creation.partition]
        if (found := bisect_left(commits, (end,))) < len(commits):
            now_s = commits[found][1]
        evidence, ((_, header),) = self.evidence[creation.partition], iterate_frames(frame)
        self._recorded_ends[creation.partition] = end
        inside = range(header.base_offset + 1, header.end_offset)
        self.inside_batches[creation.partition].update(inside)
        for record in _records(header, frame, 0):
            evidence.log.append(record)
            evidence.committed_s[record.offset] = now_s
            evidence.sent_s[record.offset] = self.sent_s[record.headers[0][1] or b""]
        if (order := cleaning_order_in_frame(header, frame, 0)) is None:
            return
        self._ordered_ends.add((creation.partition, order.compact_below))
        for key in self.keys_to_erase:
            if order.erasure and order.erasure.covers(key):
                evidence.erasures.append(Erased(key, creation.offset_at(order.position), now_s))
                self._erasure_positions[creation.partition].append(order.position)

    def of(self, number: int) -> list[tuple[SimNode, NodeParts, LocalPartition]]:
        """Return the replicas of a partition on all nodes that have a process."""
        found = []
        for node in self._cluster.running():
            if node.life is not None and (parts := node.life.node.parts) is not None:
                try:
                    found.append((node, parts, parts.data.partitions.find(self.topic_id, number)))
                except StreamlogError:
                    continue
        return found

    def is_recorded(self, number: int) -> bool:
        """Return whether every committed entry of the partition was recorded.

        `Invariants` reads only what needs no disk, so a cleaner can remove an entry before that.
        """
        end = self._recorded_ends[number]
        return all(each.group.commit_end <= end for _, _, each in self.of(number))

    def copies(self) -> list[tuple[SimNode, SimNode]]:
        """Return the sender and receiver of each copy of a history that is being staged."""
        return [
            (sender, receiver)
            for sender in self._cluster.running()
            if sender.life is not None
            for group_id, group in sender.life.node.groups.items()
            if group.creation.topic_id == self.topic_id
            and (log := cast("GroupLog", group.log)).orders
            and log.records.history.outgoing_install_count
            for receiver in self._cluster.running()
            if receiver.life is not None and (other := receiver.life.node.groups.get(group_id))
            if _exists(
                receiver, staging_directory(group_id, cast("GroupLog", other.log).generation + 1)
            )
        ]

    def has_deposed_leader(self, number: int) -> bool:
        """Return whether a replica leads although another one knows a later term."""
        groups = [partition.group for _, _, partition in self.of(number)]
        return any(a.role is Role.LEADER and a.term < b.term for a in groups for b in groups)

    def observe(self, number: int) -> None:
        """Count the rare states of a partition's replicas, and note where it starts."""
        replicas = [partition for _, _, partition in self.of(number)]
        for log in (each.log for each in replicas if each.log.orders):
            records, manifest = log.records, log.records.history.manifest
            is_partial = (number, manifest.compacted_below) not in self._ordered_ends
            self._counts["key map full"] += is_partial and manifest.compacted_below > 0
            self._counts["history of several files"] += len(manifest.files) > 1
            self._counts["replica behind required"] += not records.has_required_compaction
            self._counts["tombstones expired"] += records.last_cleaning_order.tombstones_below > 0
        starts = (each.start for each in replicas if not each.log.needs_install)
        now_s, start = self._scheduler.now, max(starts, default=0)
        if start > (before := self._starts[number]):
            # Moving the start claims that no record below it is needed, as an empty response does.
            self._starts[number] = start
            self.evidence[number].reads.append(Read("the start", now_s, now_s, before, start, ()))

    def erased(self, number: int, position: int) -> None:
        """Note that the erasure at this position was reported as complete."""
        erasures = self.evidence[number].erasures
        for index, at in enumerate(self._erasure_positions[number]):
            if at == position:
                erasures[index] = erasures[index]._replace(done_s=self._scheduler.now)
                self.on_erased(self.topic_id, number, *erasures[index][:2])

    def unfinished(self, number: int) -> str | None:
        """Describe the cleaning that a partition still waits for, or return None."""
        evidence = self.evidence[number]
        for node, parts, partition in self.of(number):
            where, group = f"{TOPIC}/{number} on node {node.node_id}", partition.group
            if group.log.needs_install or group.commit_end != group.log.end.end:
                return f"{where} has not caught up"
            if backlog := parts.data.cleaner.backlog.get(group.creation.group_id):
                return f"{where} has {backlog}"
            if evidence.is_fully_compacted and evidence.log and self.is_recorded(number):
                history, last = partition.log.records.history, evidence.log[-1].offset
                if max(history.manifest.compacted_below, partition.start) <= last:
                    return f"{where} is compacted to {history.manifest.compacted_below}, not past {last}"
                if history.first_tombstone not in {None, last}:
                    return f"{where} has a tombstone at {history.first_tombstone}"
        return None

    def read_finals(self, number: int) -> str | None:
        """Read all replicas of a partition as of one moment, or describe what prevented that."""
        replicas = self.of(number)
        ends = {partition.log.end.end for _, _, partition in replicas}
        finals = []
        for node, _, partition in replicas:
            assert node.life is not None
            task = node.life.loop.create_task(self._read_all(node, partition))
            try:
                finals.append(self._scheduler.complete(task, READ_WITHIN_S))
            except (LogCorrupt, StreamlogError) as error:
                return f"{TOPIC}/{number} on node {node.node_id} is unreadable: {error}"
        if len(ends | {partition.log.end.end for _, _, partition in replicas}) != 1:
            return f"{TOPIC}/{number} still grows"
        evidence = self.evidence[number]
        evidence.finals = finals
        # `unfinished` cannot wait for the last record unless it is known now. It may be known later.
        evidence.is_fully_compacted &= self.is_recorded(number)
        return None

    async def _read_all(self, node: SimNode, partition: LocalPartition) -> Read:
        began_s, start, end = self._scheduler.now, partition.start, partition.readable_end
        records: list[Stored] = []
        offset = start
        while offset < end:
            frames = await partition.read(offset, READ_BYTES_MAX)
            for at, header in iterate_frames(frames):
                records += (each for each in _records(header, frames, at) if each.offset >= offset)
                offset = Offset(header.end_offset)
        name = f"node {node.node_id}"
        return Read(name, began_s, self._scheduler.now, start, end, tuple(records))
