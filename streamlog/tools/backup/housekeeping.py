"""Keeps a second writer out of a backup location, lists its backups, and removes old ones.

The lock only saves work and gives an early error. No backup is harmed if it fails, because manifests
are created exclusively, and data is removed only once a manifest with its number or a later one exists.
"""

from __future__ import annotations

import asyncio
import re
from bisect import bisect_left
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

from streamlog.backup.v1.manifest_pb2 import Manifest
from streamlog.model.command_failure import CommandFailed
from streamlog.model.object_store import ObjectMissing, ObjectStore, StoreFailed
from streamlog.model.settings.topic import DAY_MS
from streamlog.tools.backup.repository import (
    DATA,
    Damaged,
    Repository,
    manifest_name,
    object_name,
    parts_of,
)
from streamlog.tools.concurrency import for_each

LOCKS, HOLDS = "locks", "holds"
LOCK_MS: Final = 60_000
"""A lock that was not renewed for this long is that of a process that has died."""
RENEW_S: Final = 10.0
HOLD_MS: Final = 7 * DAY_MS
"""An interrupted restore keeps its backup from being removed for this long."""


@asynccontextmanager
async def locked(store: ObjectStore, token: str, holder: str) -> AsyncIterator[None]:
    """Be the only writer during the block. `token` is random, and `holder` describes this process."""
    name, content = f"{LOCKS}/{token}", holder.encode()

    async def renew() -> None:
        while True:
            await asyncio.sleep(RENEW_S)
            with suppress(StoreFailed):
                await store.put(name, content)

    await store.put(name, content)
    renewing = asyncio.create_task(renew())
    try:
        locks = await store.objects(LOCKS)
        now_ms = max((each.modified_at_ms for each in locks), default=0)  # The store's own time.
        for other in (each for each in locks if not each.name.startswith(name)):
            if now_ms - other.modified_at_ms > LOCK_MS:
                await store.delete(other.name)
                continue
            with suppress(ObjectMissing):
                who = (await store.get(other.name))[:200].decode(errors="replace")
                raise CommandFailed(
                    f"another backup is writing to {store.location} ({who}); wait until it ends. If it"
                    f" was killed, its lock expires within {LOCK_MS // 1_000} s"
                )
        yield
    finally:
        renewing.cancel()
        await asyncio.wait([renewing])
        with suppress(StoreFailed):
            await store.delete(name)


@asynccontextmanager
async def held(
    store: ObjectStore, number: int, reader: str, *, until_success: bool = False
) -> AsyncIterator[None]:
    """Keep a backup from being removed while the block reads it, if the store can be written to."""
    name, has_succeeded = f"{HOLDS}/{number:012}-{reader}", False
    with suppress(StoreFailed):
        await store.put(name, b"")
    try:
        yield
        has_succeeded = True
    finally:
        if has_succeeded or not until_success:
            with suppress(StoreFailed):
                await store.delete(name)


@dataclass(frozen=True, slots=True)
class Summary:
    """Describes one backup. If its manifest is damaged, only the number is known."""

    backup: int
    kind: str
    """This is "regular", "interim" or "damaged"."""
    taken_at_ms: int = 0
    topics: int = 0
    records: int = 0
    size_bytes: int = 0
    """The size of everything that it needs, including what it shares with other backups."""
    cluster_id: str = ""

    @classmethod
    def of(cls, manifest: Manifest) -> Summary:
        """Describe an intact backup."""
        partitions = (each for topic in manifest.topics for each in topic.partitions)
        return cls(
            manifest.number,
            "interim" if manifest.is_interim else "regular",
            manifest.taken_at_ms,
            len(manifest.topics),
            sum(chunk.records for each in partitions for chunk in each.chunks),
            sum(part.length for part, _ in parts_of(manifest)),
            manifest.cluster_id,
        )


class Catalog:
    """Lists and prunes the backups at a location, and remembers what it has read there."""

    def __init__(self, repository: Repository) -> None:
        self._repository, self._store = repository, repository.store
        self._summaries: dict[int, Summary] = {}
        self._swept: dict[int, int] = {}
        """For each backup, its predecessor at the time when the data between them was last swept."""

    async def summaries(self) -> list[Summary]:
        """Describe all backups, oldest first."""
        found = {}
        for number in await self._repository.numbers():
            try:
                known = self._summaries.get(number)
                found[number] = known or Summary.of(await self._repository.manifest(number))
            except Damaged:
                found[number] = Summary(number, "damaged")
            except ObjectMissing:
                continue
        self._summaries = found
        return list(found.values())

    async def prune(self, keep_ms: int | None) -> list[int]:
        """Remove interim backups, and those that are more than `keep_ms` older than the newest.

        The newest backup and the held ones always stay. Return the numbers of the removed backups.
        """
        *older, newest = await self.summaries()
        limit_ms = 0 if keep_ms is None else newest.taken_at_ms - keep_ms
        expired = max((each.backup for each in older if 0 < each.taken_at_ms < limit_ms), default=0)
        holds = await self._holds(newest.taken_at_ms)
        removed = [
            each.backup
            for each in older
            if (each.kind == "interim" or each.backup <= expired) and each.backup not in holds
        ]
        await for_each(map(manifest_name, removed), self._store.delete)
        await self._sweep(sorted(self._summaries.keys() - removed))
        return removed

    async def _holds(self, now_ms: int) -> list[int]:
        numbers = []
        for each in await self._store.objects(HOLDS):
            if found := re.match(rf"{HOLDS}/([0-9]{{12}})-", each.name):
                if now_ms - each.modified_at_ms > HOLD_MS:
                    await self._store.delete(each.name)
                else:
                    numbers.append(int(found[1]))
        return numbers

    async def _sweep(self, kept: list[int]) -> None:
        """Delete the data that no backup lists.

        The backups that list an object are consecutive, and begin with the one that wrote it. So only
        the first remaining backup from that one on has to be read.
        """
        candidates: dict[int, set[str]] = {}
        predecessors = dict(zip(kept, [0, *kept], strict=False))
        for each in await self._store.objects(DATA):
            found = re.match(rf"{DATA}/([0-9]{{12}})-[0-9a-f]{{16}}", each.name)
            if found and int(found[1]) <= kept[-1]:
                candidates.setdefault(kept[bisect_left(kept, int(found[1]))], set()).add(each.name)
        for number, names in candidates.items():
            if self._swept.get(number) != predecessors[number]:
                with suppress(Damaged):
                    manifest = await self._repository.manifest(number)
                    unused = names.difference(object_name(part) for part, _ in parts_of(manifest))
                    await for_each(sorted(unused), self._store.delete)
        self._swept = predecessors
