"""Deletes unused objects from the object store of tiered topics.

An object is unused if no present or future catalog can list it, or its topic was deleted. Neither
rule depends on a clock or on being the leader. Each follows from something committed, so it holds
however stale the node is, and however late its request reaches the store.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from streamlog.cluster.metadata.state import MetadataState
from streamlog.storage.segments.orders import TierStamp
from streamlog.storage.tier.folder import TierFolder, TierStore
from streamlog.storage.tier.formats import TierCatalog, catalog_name, parse_object_name

SWEEP_INTERVAL_MS: Final = 3_600_000
"""How often partitions' folders in the object store are routinely checked.

The check finds objects that are missing, and unused objects whose upload arrived late.
"""


def find_garbage_objects(
    sizes_by_name: Mapping[str, int],
    catalog: TierCatalog,
    catalog_stamp: TierStamp,
    last_decided_change: tuple[int, int],
) -> list[str]:
    """Return the names of a partition's objects that no present or future catalog can list.

    `sizes_by_name` has the names of all objects, and `catalog_stamp` identifies the committed `catalog`. `last_decided_change` is a
    (term, serial number) up to which every change of the objects had committed or failed for good while
    that catalog was current. The objects of later changes are kept, because those changes may still
    commit.
    """
    listed_names = {catalog_name(catalog_stamp), *(entry.name for entry in catalog)}
    unlisted_objects = (
        (name, parse_object_name(name)) for name in sizes_by_name if name not in listed_names
    )
    unlisted_names_and_stamps = (
        (name, parsed_name.stamp)
        for name, parsed_name in unlisted_objects
        if parsed_name is not None
    )
    return [
        name
        for name, object_stamp in unlisted_names_and_stamps
        if (object_stamp.term, object_stamp.serial) <= last_decided_change
    ]


def describe_lost_objects(
    sizes_by_name: Mapping[str, int], catalog: TierCatalog, location: str
) -> str:
    """Return a message about the catalog's objects that are missing or have the wrong size, or ""."""
    if not (
        lost_objects := [
            entry for entry in catalog if sizes_by_name.get(entry.name) != entry.size_bytes
        ]
    ):
        return ""
    earlier_objects_note = (
        f", and so are {len(lost_objects) - 1:,} earlier objects" if len(lost_objects) > 1 else ""
    )
    return (
        f"{location}/{lost_objects[-1].name} is missing or incomplete{earlier_objects_note}; restore what is lost, or trim"
        f" the partition to offset {lost_objects[-1].end}"
    )


class DeletedTopicSweeper:
    """Deletes the objects of deleted topics. The metadata leader does this for the whole cluster."""

    def __init__(self, store: TierStore) -> None:
        self._store = store
        self._deleted_topic_count = 0
        self._next_sweep_ms = 0.0
        self._folder_emptied_at_ms: dict[tuple[int, int], float] = {}
        """When the objects of each deleted topic's partition were deleted, by topic id and partition.

        The folder's marker object stays until a second sweep, which deletes uploads that arrived late.
        """

    async def sweep_if_due(self, state: MetadataState, now_ms: float) -> None:
        """Delete the objects of all deleted topics, after a topic's deletion or else once an hour.

        Raises StoreFailed.
        """
        deleted_count = state.next_topic_id - len(state.topics)
        if deleted_count == self._deleted_topic_count and now_ms < self._next_sweep_ms:
            return
        for partition_id in await self._store.list_partitions():
            if partition_id[0] in state.topics or partition_id[0] >= state.next_topic_id:
                continue
            emptied_ms = self._folder_emptied_at_ms.get(partition_id)
            if emptied_ms is not None and now_ms < emptied_ms + SWEEP_INTERVAL_MS:
                continue
            folder = TierFolder(self._store, *partition_id)
            for name in filter(parse_object_name, await folder.list_object_sizes()):
                await folder.delete(name)
            if emptied_ms is None:
                self._folder_emptied_at_ms[partition_id] = now_ms
            else:
                await folder.delete_marker()
                del self._folder_emptied_at_ms[partition_id]
        self._deleted_topic_count = deleted_count
        self._next_sweep_ms = now_ms + SWEEP_INTERVAL_MS
