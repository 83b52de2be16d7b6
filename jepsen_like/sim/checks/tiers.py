"""This module checks the object store against the tiers that the nodes have committed.

The checks of each workload judge what readers get. These judge what the store holds:
- The newest committed catalog, and every object that it lists, are there and intact.
- When an erasure is reported as complete, no object has an erased record.
- At the end, nothing waits to be uploaded, dropped from a disk or erased, and no garbage is left.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final, cast
from unittest.mock import patch

from jepsen_like.sim.cluster import SimCluster
from jepsen_like.sim.ports.object_store import SimObjectStore
from jepsen_like.sim.ports.scheduler import Scheduler
from replication.group import ReplicatedGroup
from streamlog.model.batch import iterate_frames
from streamlog.model.kafka_records import records_of
from streamlog.node.parts import NodeParts
from streamlog.partitions.tiering import change, garbage, replica
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.sealed_file import DamagedFile
from streamlog.storage.segments.orders import CleaningOrder, newest_committed_order
from streamlog.storage.tier import blocks, cache, folder
from streamlog.storage.tier.formats import TierCatalog, catalog_name, decode_blocks

OBSERVE_EVERY_S: Final = 0.05


@contextmanager
def small_tiers() -> Iterator[None]:
    """Shrink sizes and waits, so that a short run has many objects, sweeps and copies."""
    with (
        patch.multiple(blocks, BLOCK_BYTES=3_000),
        patch.multiple(change, OBJECT_BYTES=8_000, OBJECTS_PER_CHANGE_MAX=3),
        patch.multiple(replica, FOLLOWER_WAIT_MS=500),
        patch.multiple(garbage, SWEEP_INTERVAL_MS=2_000),
        patch.multiple(folder, REQUEST_TIMEOUT_S=1.5),
        patch.multiple(cache, IDLE_CHECK_INTERVAL_S=0.3, FAILURE_CACHED_S=0.1),
    ):
        yield


class Tiers:
    """This class watches the store and the tiered replicas of one simulation."""

    def __init__(self, scheduler: Scheduler, cluster: SimCluster, store: SimObjectStore) -> None:
        self._scheduler, self._cluster, self._store = scheduler, cluster, store
        self.violations: dict[str, None] = {}
        self.counts: Counter[str] = store.counts
        self._newest: dict[str, CleaningOrder] = {}
        """The newest order with a tier that is known to be committed, by the partition's folder."""
        self._intact: set[str] = set()
        store.on_request, store.on_delete = self._note_commits, self._check
        self._observe()

    def erased(self, topic_id: int, number: int, key: bytes, before: int) -> None:
        """Check an erasure that was reported as complete.

        An abandoned write may reach the store at any later time. A later sweep must delete it.
        """
        self.counts["erasure checked in the store"] += 1
        for path, content in self._store.contents.items():
            if f"/{topic_id}/{number}/" not in path or path in self._store.abandoned:
                continue
            with suppress(DamagedFile):  # It is a catalog, or a write that was damaged.
                frames = b"".join(decode_blocks(path.rpartition("/")[2], content))
                if any(
                    record.key == key and header.base_offset + record.offset_delta < before
                    for at, header in iterate_frames(frames)
                    if header.record_count and not header.control
                    for record in records_of(header, header.payload(frames, at))
                ):
                    self.violations[f"erased key in the store: {path} has {key!r}"] = None

    def unfinished(self) -> str | None:
        """Describe the work that is left, or return None."""
        for path, parts, group in self._replicas():
            status, records = parts.data.tiering.status(group), cast("GroupLog", group.log).records
            # A reader's failure stays in the status for two minutes after that reader has left.
            harmless = ("", read.reason if (read := records.tier_reader.failure) else "")
            if status and (
                status.failure not in harmless or status.due_bytes or status.pending_erasures
            ):
                return f"a replica of {path} has {status}"
            if records.local_files_dropped_below < records.last_cleaning_order.tier_end:
                return f"a replica of {path} keeps the records from offset {records.local_files_dropped_below} on"
        self._check()
        needed = {name for path in self._newest for name in self._listed(path, expired=False)}
        left = (name for name in self._store.contents if "/partitions/" not in name)
        return next((f"{name} is garbage" for name in left if name not in needed), None)

    def _replicas(self) -> Iterator[tuple[str, NodeParts, ReplicatedGroup]]:
        for node in self._cluster.running():
            if node.life is not None and (parts := node.life.node.parts) is not None:
                for group in parts.raft.groups.values():
                    orders, creation = cast("GroupLog", group.log).orders, group.creation
                    if orders and orders[-1].tier:
                        root = parts.data.remote_cache.store.root
                        yield f"{root}/{creation.topic_id}/{creation.partition}", parts, group

    def _observe(self) -> None:
        self._check()
        self._scheduler.call_later(OBSERVE_EVERY_S, self._observe)

    def _note_commits(self) -> None:
        """Learn the newest committed tiers, before a crash can make every node forget the commit."""
        for path, _, group in self._replicas():
            log = cast("GroupLog", group.log)
            order, known = (
                newest_committed_order(log.orders, group.commit_end),
                self._newest.get(path),
            )
            if order.tier and (known is None or order.position > known.position):
                self._newest[path] = order
                self.counts["objects expired"] += 0 < order.start < order.tier.end
                self.counts["erasure took several steps"] += order.tier.erasing_through > 0
                self.counts["aborted records left out"] += order.tier.holes_end > 0
                self.counts["history moved"] += 0 < order.tier.end <= log.records.history.end_offset
                self.counts["copy leads a tier"] += (
                    log.generation > 0 and group.is_established_leader
                )

    def _check(self) -> None:
        self._note_commits()
        for path in self._newest:
            for name in self._listed(path, expired=True)[1:]:
                try:
                    content = self._store.contents[name]
                    if name not in self._intact:
                        decode_blocks(name.rpartition("/")[2], content)
                        self._intact.add(name)
                except (KeyError, DamagedFile):
                    self.violations[f"listed object lost: {name}"] = None

    def _listed(self, path: str, *, expired: bool) -> list[str]:
        """Return the names of the newest catalog and of its objects, maybe without the expired ones."""
        order = self._newest[path]
        assert order.tier is not None
        name = f"{path}/{catalog_name(order.tier.stamp)}"
        try:
            catalog = TierCatalog.decode(order.tier.stamp, self._store.contents[name])
        except (KeyError, DamagedFile):
            self.violations[f"catalog lost: {name}"] = None
            return []
        return [name, *(f"{path}/{e.name}" for e in catalog if expired or e.end > order.start)]
