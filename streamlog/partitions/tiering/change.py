"""Uploads, rewrites or drops a partition's objects in the object store, at its leader.

Each such change commits a new catalog, which lists the objects. Safety depends on this order:

1. The new objects and the new catalog are written under names that were never used, and read back.
2. A cleaning order that names the catalog is committed. It is issued only in the term in which the
   change began, and only if the tier is still the one that the change began with.
3. The old catalog and the objects that it alone listed are deleted.

A change that stops anywhere leaves only unlisted objects, which `garbage` deletes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from replication.errors import NotLeader
from replication.ports import ComputeWorker
from replication.types import Offset, Position
from streamlog.model.batch import read_size_and_offsets
from streamlog.model.object_store import ObjectMissing, StoreFailed
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.tiering.plan import SegmentToUpload
from streamlog.storage.history.sieve import Rules
from streamlog.storage.segments.orders import CleaningOrder, Tier, TierStamp, pending_tier_erasures
from streamlog.storage.segments.segment_index import NO_TIMESTAMP
from streamlog.storage.tier import blocks, formats
from streamlog.storage.tier.folder import ObjectDamaged, TierFolder
from streamlog.storage.tier.formats import TierCatalog, TierCatalogEntry

OBJECT_BYTES: Final = 16 << 20
"""The target size of an object in tiered storage.

An object ends after the block that brings it to this size, or at the end of its segment.
"""
BLOCKS_MAX: Final = 1_000
INDEX_BYTES_MAX: Final = 32 << 10
"""The most bytes that are read for an object's index. It is enough for BLOCKS_MAX blocks."""
OBJECTS_PER_CHANGE_MAX: Final = 16
"""The most objects that one `TierChange` uploads or rewrites, so that partitions take turns."""
EXPIRED_OBJECTS_MAX: Final = 256
"""One round of retention lets this many objects of a partition expire at most."""
OBJECTS_MAX: Final = 250_000


class TierChange:
    """One attempt of a leader to upload, rewrite or drop a partition's objects in the object store.

    The attempt ends by committing a new list of the objects (the catalog). Methods raise StoreFailed,
    ReplicationError or StreamlogError.
    """

    def __init__(
        self, partition: LocalPartition, folder: TierFolder, worker: ComputeWorker, attempt: int
    ) -> None:
        """Prepare a change, without any I/O.

        The replica must be an established leader, and the previous change of its objects must be
        committed.
        """
        self._partition = partition
        self._folder = folder
        self._worker = worker
        self._records = records = partition.log.records
        self._identity = records.segments.directory.identity
        self._previous_order = records.last_cleaning_order
        self._start = partition.start
        self._committed_orders = [
            order for order in records.orders if order.position < partition.group.commit_end
        ]
        self._transactions = records.transactions
        previous_tier = self._previous_order.tier
        self.stamp = TierStamp(
            partition.group.term, previous_tier.stamp.serial + 1 if previous_tier else 1, attempt
        )
        self._tier = replace(previous_tier, stamp=self.stamp) if previous_tier else Tier(self.stamp)
        self._dropped_object_names = (
            [formats.catalog_name(previous_tier.stamp)] if previous_tier else []
        )
        self.catalog = TierCatalog()
        self.has_rebuilt_catalog = False
        """Whether `open` found the catalog lost, and rebuilt it from the objects in the object store.

        Such a change only commits the rebuilt catalog. It uploads no segments and erases no keys.
        """
        self.leaves_garbage = False
        """Whether the change leaves unlisted objects in the store, which a later sweep must delete.

        `delete_dropped_objects` does not delete those objects.
        """

    async def open(self) -> None:
        """Load the partition's list of objects, and drop those whose records have all been deleted.

        If the list (the catalog) is lost, it is rebuilt from the objects.
        """
        if (previous_tier := self._previous_order.tier) is None:
            await self._folder.write_marker()
            return
        try:
            catalog = await self._folder.read_catalog(previous_tier.stamp)
        except (ObjectMissing, ObjectDamaged):
            catalog = await self._rebuild_catalog()
            self.has_rebuilt_catalog = True
        expired_count = catalog.index_of_offset(self._start)
        self._dropped_object_names += (
            entry.name
            for entry in catalog.entries_between(0, min(expired_count, EXPIRED_OBJECTS_MAX))
        )
        self.leaves_garbage = self.has_rebuilt_catalog or expired_count > EXPIRED_OBJECTS_MAX
        self.catalog = catalog.entries_between(expired_count, len(catalog))

    async def upload(self, due_segments: Sequence[SegmentToUpload]) -> None:
        """Upload these segments to the object store, oldest first, up to OBJECTS_PER_CHANGE_MAX objects.

        The segments must not contain an open transaction.
        """
        creation = self._partition.creation
        entries = list[TierCatalogEntry]()
        offset = max(self._tier.end, self._start)
        if len(self.catalog) >= OBJECTS_MAX:
            raise StoreFailed(
                f"the partition has {OBJECTS_MAX:,} objects, which is the limit; lower its retention"
            )
        if not self.catalog and offset < creation.offset_at(due_segments[-1].end):
            # A batch that a trim has split stays whole, so that it keeps its producer.
            offset = Offset(
                read_size_and_offsets(
                    await self._records.read_local(offset, due_segments[-1].end, 1), 0
                )[1]
            )
        for segment in due_segments:
            while (
                offset < creation.offset_at(segment.end) and len(entries) < OBJECTS_PER_CHANGE_MAX
            ):
                entry = TierCatalogEntry(
                    *self.stamp, offset, segment.newest_ms, segment.closed_at_ms
                )
                entries.append(
                    await self._upload_object(
                        entry, await self._read_object_blocks(offset, segment.end)
                    )
                )
                offset = entries[-1].end
        object_count = len(self.catalog)
        holes_end = self._tier.holes_end
        if self._transactions is not None:
            holes_end = max(holes_end, creation.offset_at(self._transactions.aborted_end))
        self.catalog = self.catalog.with_replaced_entries(object_count, object_count, entries)
        self._tier = replace(self._tier, end=offset, holes_end=holes_end)

    async def erase(self) -> int:
        """Rewrite the next few objects without the records of erased keys. Return the bytes read.

        Going through all objects takes many changes. Keys whose erasure is ordered meanwhile wait for
        the next pass through the objects.
        """
        tier = self._tier
        catalog = self.catalog
        creation = self._partition.creation
        erasure_orders = pending_tier_erasures(self._committed_orders)
        erasure_position = tier.erasing_through or erasure_orders[-1].position
        erasure_rules = blocks.erasure_rules(erasure_orders, creation)
        start_index = catalog.index_of_offset(tier.erasing_from)
        end_index = min(
            len(catalog), catalog.index_of_offset(creation.offset_at(erasure_position) - 1) + 1
        )
        entries = list(
            catalog.entries_between(
                start_index, min(end_index, start_index + OBJECTS_PER_CHANGE_MAX)
            )
        )
        read_bytes = sum(entry.size_bytes for entry in entries)
        for entry_index, entry in enumerate(entries):
            object_blocks = await self._download_blocks(entry)
            is_changed = False
            for block_index, frames in enumerate(object_blocks):
                object_blocks[block_index] = await self._filter_block(frames, erasure_rules)
                is_changed |= object_blocks[block_index] is not frames
            if is_changed:
                entries[entry_index] = await self._upload_object(
                    entry.with_stamp(self.stamp), object_blocks
                )
                self._dropped_object_names.append(entry.name)
        self.catalog = catalog.with_replaced_entries(
            start_index, start_index + len(entries), entries
        )
        if start_index + len(entries) < end_index:
            self._tier = replace(
                tier, erasing_through=erasure_position, erasing_from=entries[-1].end
            )
        else:
            self._tier = replace(
                tier,
                erased_through=erasure_position,
                erasing_through=Position(0),
                erasing_from=Offset(0),
            )
        return read_bytes

    async def commit(self) -> None:
        """Write the new list of objects (the catalog), and commit a Raft entry that makes it current."""
        tier = await self._worker.run(self._tier_with_totals)
        encoded_catalog = await self._worker.run(partial(self.catalog.encode, self.stamp))
        await self._folder.put(formats.catalog_name(self.stamp), encoded_catalog)

        def plan(last_order: CleaningOrder) -> CleaningOrder:
            self._check_may_still_commit()
            return replace(
                last_order, tier=replace(tier, created_at=tier.created_at or last_order.position)
            )

        await self._partition.orders.issue_order(plan)

    async def delete_dropped_objects(self) -> None:
        """Delete the previous catalog, and the objects that the committed catalog no longer lists."""
        for name in self._dropped_object_names:
            await self._folder.delete(name)

    def _check_may_still_commit(self) -> None:
        """Raise NotLeader if leadership, the tier or the compaction has changed since this change began.

        Compaction matters because it could remove the tombstone for a record that this change has
        uploaded.
        """
        group = self._partition.group
        last_order = self._records.last_cleaning_order
        previous_order = self._previous_order
        if (
            not self._partition.is_leader
            or group.term != self.stamp.term
            or last_order.tier != previous_order.tier
            or last_order.compact_below != previous_order.compact_below
            or last_order.tombstones_below != previous_order.tombstones_below
        ):
            raise NotLeader(group.creation.group_id, group.term, group.leader)

    def _tier_with_totals(self) -> Tier:
        size_bytes = 0
        max_timestamp_ms = NO_TIMESTAMP
        for entry in self.catalog:
            size_bytes += entry.size_bytes
            max_timestamp_ms = max(max_timestamp_ms, entry.max_timestamp_ms, entry.newest_ms)
        object_count = len(self.catalog)
        return replace(
            self._tier,
            size_bytes=size_bytes,
            object_count=object_count,
            max_timestamp_ms=max_timestamp_ms,
        )

    async def _read_object_blocks(self, offset: Offset, end: Position) -> list[bytes]:
        """Read the local records from `offset` on for one new object, without aborted or erased ones.

        Return them as blocks of frames. If the cleaner has merged earlier records into the first batch,
        those are left out.
        """
        records = self._records
        creation = self._partition.creation
        unapplied_orders = [
            order
            for order in self._committed_orders
            if order.position > records.history.manifest.end
        ]
        object_blocks: list[bytes] = []
        remaining_bytes = OBJECT_BYTES
        while (
            offset < creation.offset_at(end)
            and remaining_bytes > 0
            and len(object_blocks) < BLOCKS_MAX
        ):
            frames = await records.read_local(offset, end, blocks.BLOCK_BYTES, self._transactions)
            object_blocks.append(
                await self._filter_block(
                    frames, blocks.erasure_rules(unapplied_orders, creation, offset)
                )
            )
            remaining_bytes -= len(object_blocks[-1])
            offset = await self._worker.run(partial(blocks.end_of, frames))
        if offset > creation.offset_at(end):
            # The object would get the age of the segment, so its later records would expire early.
            raise leader_unavailable_error("the cleaner has joined the segment to a later one")
        return object_blocks

    async def _filter_block(self, frames: bytes, erasure_rules: Rules) -> bytes:
        return await self._worker.run(
            partial(blocks.filter_block, frames, erasure_rules, self._identity)
        )

    async def _download_blocks(self, entry: TierCatalogEntry) -> list[bytes]:
        return await self._folder.get(entry.name, partial(formats.decode_blocks, entry.name))

    async def _upload_object(
        self, entry: TierCatalogEntry, frames: list[bytes]
    ) -> TierCatalogEntry:
        """Upload `frames` as one object, and return its catalog entry.

        The list `frames` is emptied, to free its memory before the wait for the upload.
        """
        entry, content = await self._worker.run(partial(formats.encode_object, entry, frames))
        frames.clear()
        self._check_may_still_commit()
        await self._folder.put(entry.name, content)
        return entry

    async def _rebuild_catalog(self) -> TierCatalog:
        """Rebuild a lost catalog by reading the objects' indexes, from the newest records to the oldest.

        A forced recovery needs this, because the surviving replica may know only a catalog that has
        since been replaced and deleted.
        """
        objects_by_end_offset = await self._worker.run(
            partial(_names_by_end_offset, await self._folder.list_object_sizes())
        )
        entries = []
        end_offset = self._tier.end
        while end_offset > self._start:
            if end_offset not in objects_by_end_offset:
                raise StoreFailed(
                    f"{self._folder.location} has neither the catalog nor the records before offset"
                    f" {end_offset}; check remote.storage.location, restore the objects, or trim the"
                    " partition to that offset"
                )
            _, name = max(
                objects_by_end_offset[end_offset]
            )  # The newest one has had the most erasures.
            decode = partial(formats.decode_index, name)
            entry, _ = await self._folder.get(name, decode, 0, INDEX_BYTES_MAX)
            if (
                len(objects_by_end_offset[end_offset]) > 1
            ):  # It may be garbage that another node is about to delete.
                entry = await self._upload_object(
                    entry.with_stamp(self.stamp), await self._download_blocks(entry)
                )
            entries.append(entry)
            end_offset = entry.base
        await self._folder.write_marker()
        return await self._worker.run(
            partial(TierCatalog().with_replaced_entries, 0, 0, reversed(entries))
        )


def _names_by_end_offset(names: Iterable[str]) -> dict[int | None, list[tuple[TierStamp, str]]]:
    names_by_end_offset: dict[int | None, list[tuple[TierStamp, str]]] = {}
    for name in names:
        if (parsed_name := formats.parse_object_name(name)) is not None:
            names_by_end_offset.setdefault(parsed_name.end, []).append((parsed_name.stamp, name))
    return names_by_end_offset
