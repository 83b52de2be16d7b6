"""Keeps a second writer out of a backup location, lists its backups, and removes old ones.

The lock only saves work and gives an early error. No backup is harmed if it fails, because manifests
are created exclusively, and data is removed only once a manifest with its number or a later one exists.
In a store without exclusive writes, however, only the lock keeps two writers apart.
"""

from __future__ import annotations

import asyncio
import re
from bisect import bisect_left
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

from streamlog.backup.v1.manifest_pb2 import Manifest
from streamlog.model.command_failure import CommandFailed
from streamlog.model.internal_topics import is_internal
from streamlog.model.object_store import ObjectMissing, ObjectStore, StoreFailed
from streamlog.model.settings.topic import DAY_MS
from streamlog.tools.backup.mqtt_counts import stored_mqtt_counts
from streamlog.tools.backup.repository import (
    DATA,
    BackupDamaged,
    BackupRepository,
    create_object_if_absent,
    manifest_name,
    object_name,
    parts_of,
)
from streamlog.tools.concurrency import map_concurrently

LOCKS = "locks"
HOLDS = "holds"
LOCK_EXPIRY_MS: Final = 60_000
"""A lock expires if it is not renewed for this long, because its process has died."""
LOCK_RENEW_INTERVAL_S: Final = 10.0
LOCK_POLL_INTERVAL_S: Final = 2.0
"""How often a waiting process checks another process's lock."""
PRUNE_PROTECTION_EXPIRY_MS: Final = 7 * DAY_MS
"""An interrupted restore keeps its backup from being removed for this long."""


@asynccontextmanager
async def lock_location(
    store: ObjectStore, lock_id: str, holder_description: str, note: Callable[[str], None]
) -> AsyncIterator[None]:
    """Hold the write lock of a backup location during the block.

    `lock_id` is a random name for the lock object. `holder_description` describes this process to others that find it.
    """
    lock_object_name = f"{LOCKS}/{lock_id}"
    content = holder_description.encode()
    renewal_lock = asyncio.Lock()

    async def renew() -> None:
        while True:
            await asyncio.sleep(LOCK_RENEW_INTERVAL_S)
            with suppress(StoreFailed):
                async with renewal_lock:
                    await store.put(lock_object_name, content)

    # The lock is written like a manifest, so that a store refuses that before anything is copied.
    if not await create_object_if_absent(store, lock_object_name, content):
        note(
            f"{store.location} has no conditional writes, so only the lock keeps two backups apart;"
            " do not start two at the same time"
        )
    renewal_task = asyncio.create_task(renew())
    try:
        await _wait_for_other_locks(store, lock_object_name, note)
        yield
    finally:
        try:  # A cancelled renewal could reach the store after the deletion, and restore the lock.
            with suppress(TimeoutError):
                async with asyncio.timeout(LOCK_RENEW_INTERVAL_S):
                    await renewal_lock.acquire()
        finally:
            renewal_task.cancel()
        await asyncio.wait([renewal_task])
        with suppress(StoreFailed):
            await store.delete(lock_object_name)


async def _wait_for_other_locks(
    store: ObjectStore, own_lock_name: str, note: Callable[[str], None]
) -> None:
    """Wait until other processes' locks on the location expire. Raise CommandFailed if one is renewed.

    Waiting is needed because a scheduler such as Kubernetes restarts a killed backup long before the
    killed process's lock has expired.
    """
    clock = asyncio.get_running_loop().time
    first_seen_times_by_lock: dict[str, tuple[int, float]] = {}
    while True:
        locks = await store.list_objects(LOCKS)
        must_wait = False
        now_ms = max((lock.modified_at_ms for lock in locks), default=0)  # The store's own time.
        for other_lock in (lock for lock in locks if not lock.name.startswith(own_lock_name)):
            is_new = other_lock.name not in first_seen_times_by_lock
            written_ms, seen_s = first_seen_times_by_lock.setdefault(
                other_lock.name, (other_lock.modified_at_ms, clock())
            )
            if other_lock.modified_at_ms != written_ms:
                with suppress(ObjectMissing):
                    lock_holder = (await store.get(other_lock.name))[:200].decode(errors="replace")
                    raise CommandFailed(
                        f"another backup is writing to {store.location} ({lock_holder}); wait until it ends"
                    )
            elif max(now_ms - written_ms, (clock() - seen_s) * 1_000) > LOCK_EXPIRY_MS:
                await store.delete(other_lock.name)
            else:
                must_wait = True
                if is_new:
                    note(
                        f"another backup has locked {store.location}; waiting for up to"
                        f" {LOCK_EXPIRY_MS // 1_000} s to see whether it still runs"
                    )
        if not must_wait:
            return
        await asyncio.sleep(LOCK_POLL_INTERVAL_S)


@asynccontextmanager
async def protect_from_pruning(
    store: ObjectStore, backup_number: int, reader_id: str, *, until_success: bool = False
) -> AsyncIterator[None]:
    """Protect a backup from pruning during the block, by writing a marker object to the store.

    A store that cannot be written to gives no protection. With `until_success`, the marker stays if the
    block fails.
    """
    marker_name = f"{HOLDS}/{backup_number:012}-{reader_id}"
    has_succeeded = False
    with suppress(StoreFailed):
        await store.put(marker_name, b"")
    try:
        yield
        has_succeeded = True
    finally:
        if has_succeeded or not until_success:
            with suppress(StoreFailed):
                await store.delete(marker_name)


@dataclass(frozen=True, slots=True)
class BackupSummary:
    """The time, kind and size of one backup, for listings. A damaged backup has only its number."""

    backup: int
    kind: str
    """The kind of backup: "regular", "interim" or "damaged".

    An interim backup is a short-lived one that a continuous backup makes between two regular ones.
    """
    taken_at_ms: int = 0
    topics: int = 0
    records: int = 0
    size_bytes: int = 0
    """The size of all data that the backup needs, including data that it shares with other backups."""
    cluster_id: str = ""
    mqtt_sessions: int | None = None
    """The number of MQTT sessions, or None if the manifest does not count them."""
    retained_messages: int | None = None
    """The number of MQTT's retained messages, or None if the manifest does not count them."""

    @classmethod
    def of(cls, manifest: Manifest) -> BackupSummary:
        """Summarize a backup from its manifest."""
        topics = [
            saved_topic
            for saved_topic in manifest.topics
            if not is_internal(saved_topic.topic.name)
        ]
        partitions = (partition for topic in topics for partition in topic.partitions)
        mqtt_counts = stored_mqtt_counts(manifest)
        return cls(
            manifest.number,
            "interim" if manifest.is_interim else "regular",
            manifest.taken_at_ms,
            len(topics),
            sum(chunk.records for partition in partitions for chunk in partition.chunks),
            sum(part.length for part, _ in parts_of(manifest)),
            manifest.cluster_id,
            None if mqtt_counts is None else mqtt_counts.sessions,
            None if mqtt_counts is None else mqtt_counts.retained_messages,
        )


class BackupCatalog:
    """Lists and prunes the backups at a location, and caches the summaries of their manifests."""

    def __init__(self, repository: BackupRepository) -> None:
        self._repository = repository
        self._store = repository.store
        self._summaries: dict[int, BackupSummary] = {}
        self._predecessors_at_last_prune: dict[int, int] = {}
        """For each backup, the number of the backup before it when unused data was last deleted."""

    async def summaries(self) -> list[BackupSummary]:
        """Return a summary of each backup at the location, oldest first."""
        summaries_by_number = {}
        for backup_number in await self._repository.backup_numbers():
            try:
                cached_summary = self._summaries.get(backup_number)
                summaries_by_number[backup_number] = cached_summary or BackupSummary.of(
                    await self._repository.read_manifest(backup_number)
                )
            except BackupDamaged:
                summaries_by_number[backup_number] = BackupSummary(backup_number, "damaged")
            except ObjectMissing:
                continue
        self._summaries = summaries_by_number
        return list(summaries_by_number.values())

    async def prune(self, keep_ms: int | None) -> list[int]:
        """Delete the short-lived (interim) backups, and all that are over `keep_ms` older than the newest.

        Return the numbers of the deleted backups. The newest backup always stays, and so do the backups
        that `protect_from_pruning` protects.
        """
        *older_summaries, newest_summary = await self.summaries()
        cutoff_ms = 0 if keep_ms is None else newest_summary.taken_at_ms - keep_ms
        last_expired_number = max(
            (summary.backup for summary in older_summaries if 0 < summary.taken_at_ms < cutoff_ms),
            default=0,
        )
        protected_numbers = await self._protected_backups(newest_summary.taken_at_ms)
        pruned_numbers = [
            summary.backup
            for summary in older_summaries
            if (summary.kind == "interim" or summary.backup <= last_expired_number)
            and summary.backup not in protected_numbers
        ]
        await map_concurrently(map(manifest_name, pruned_numbers), self._store.delete)
        await self._delete_unused_data(sorted(self._summaries.keys() - pruned_numbers))
        return pruned_numbers

    async def _protected_backups(self, now_ms: int) -> list[int]:
        """Return the numbers of the backups that `protect_from_pruning` protects. Delete expired markers."""
        backup_numbers = []
        for marker in await self._store.list_objects(HOLDS):
            if match := re.match(rf"{HOLDS}/([0-9]{{12}})-", marker.name):
                if now_ms - marker.modified_at_ms > PRUNE_PROTECTION_EXPIRY_MS:
                    await self._store.delete(marker.name)
                else:
                    backup_numbers.append(int(match[1]))
        return backup_numbers

    async def _delete_unused_data(self, kept_backup_numbers: list[int]) -> None:
        """Delete the data objects that no manifest of the kept backups refers to.

        An object is used by consecutive backups, beginning with the backup that wrote it. So for each
        object, only one manifest has to be read: that of the oldest kept backup that is not older than
        the object.
        """
        names_by_backup: dict[int, set[str]] = {}
        predecessors = dict(zip(kept_backup_numbers, [0, *kept_backup_numbers], strict=False))
        for data_object in await self._store.list_objects(DATA):
            match = re.match(rf"{DATA}/([0-9]{{12}})-[0-9a-f]{{16}}", data_object.name)
            if match and int(match[1]) <= kept_backup_numbers[-1]:
                names_by_backup.setdefault(
                    kept_backup_numbers[bisect_left(kept_backup_numbers, int(match[1]))], set()
                ).add(data_object.name)
        for backup_number, names in names_by_backup.items():
            if self._predecessors_at_last_prune.get(backup_number) != predecessors[backup_number]:
                with suppress(BackupDamaged):
                    manifest = await self._repository.read_manifest(backup_number)
                    unused_names = names.difference(
                        object_name(part) for part, _ in parts_of(manifest)
                    )
                    await map_concurrently(sorted(unused_names), self._store.delete)
        self._predecessors_at_last_prune = predecessors
