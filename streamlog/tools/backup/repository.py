"""Reads and writes the manifests and the data at a backup location.

docs/internals/formats-backup.md describes the objects.

Invariants:
- A manifest is written after all data that it lists, and never changes.
- A manifest lists only objects that its predecessor lists, or that were written for it.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

import google_crc32c
import zstandard

from streamlog.backup.v1.manifest_pb2 import Manifest, Part
from streamlog.backup.v1.state_pb2 import State
from streamlog.client.transport import Environment
from streamlog.model.command_failure import CommandFailed
from streamlog.model.object_store import (
    ExclusiveWriteUnsupported,
    ObjectExists,
    ObjectMissing,
    ObjectStore,
    StoreFailed,
)

FORMAT_VERSION: Final = 1
MANIFESTS = "backups"
DATA = "data"
UNFINISHED = "unfinished"
PACKED_PART_BYTES_MAX: Final = 1 << 20
"""The largest piece of backup data that is packed into a shared object instead of getting its own.

Packing saves money, because an object store charges for each request.
"""
PACK_BYTES: Final = 4 << 20
_MAGIC: Final = b"streamlog backup\n"


class BackupDamaged(CommandFailed):
    """An object of a backup is missing, or does not have the content that was written."""


def manifest_name(backup_number: int) -> str:
    """Return the name of the object that holds the manifest of the backup with this number."""
    return f"{MANIFESTS}/{backup_number:012}"


def object_name(part: Part) -> str:
    """Return the name of the object in the store that contains this byte range of backup data."""
    return f"{DATA}/{part.backup:012}-{part.object_id:016x}"


def parts_of(manifest: Manifest) -> Iterator[tuple[Part, str]]:
    """Yield each byte range of stored data that a manifest lists, with a description for errors."""
    for saved_topic in manifest.topics:
        for partition_id, partition in enumerate(saved_topic.partitions):
            description = f"records of partition {partition_id} of topic {saved_topic.topic.name}"
            yield from ((chunk.part, description) for chunk in partition.chunks)
    for source in sorted(manifest.states):
        yield from ((part, f"the state of {source}") for part in manifest.states[source].pages)
    yield from ((part, "a list of erasures") for part in manifest.erasures)


async def create_object_if_absent(store: ObjectStore, name: str, content: bytes) -> bool:
    """Write an object unless it exists, and return whether the store supports such conditional writes.

    A store without that support overwrites an existing object.
    """
    try:
        with suppress(ObjectExists):  # A retry may have met its own first attempt.
            await store.put(name, content, exclusive=True)
    except ExclusiveWriteUnsupported:
        await store.put(name, content)
        return False
    return True


class BackupRepository:
    """Reads and writes the backups at one location. The methods raise StoreFailed or CommandFailed."""

    def __init__(self, store: ObjectStore) -> None:
        self.store = store
        self.location = store.location

    async def backup_numbers(self) -> list[int]:
        """Return the numbers of all backups, in ascending order."""
        names = (
            manifest_object.name.removeprefix(f"{MANIFESTS}/")
            for manifest_object in await self.store.list_objects(MANIFESTS)
        )
        return [int(name) for name in names if re.fullmatch("[0-9]{12}", name)]

    async def choose_manifest(self, backup_number: int | None) -> Manifest:
        """Return the manifest of the backup with this number, or of the newest backup for None."""
        if not (backup_numbers := await self.backup_numbers()):
            raise CommandFailed(f"there is no backup in {self.location}")
        if backup_number is not None and backup_number not in backup_numbers:
            raise CommandFailed(
                f"there is no backup {backup_number} in {self.location}; the newest is {backup_numbers[-1]}, and"
                " 'streamlog backup list' shows them all"
            )
        return await self.read_manifest(backup_number or backup_numbers[-1])

    async def read_manifest(self, backup_number: int) -> Manifest:
        """Return a backup's manifest. Raises BackupDamaged, or ObjectMissing if the backup was pruned."""
        return await self._load_manifest(manifest_name(backup_number))

    async def newest_intact_manifest(self, backup_numbers: list[int]) -> Manifest | None:
        """Return the newest undamaged manifest among these backup numbers, or None."""
        for backup_number in reversed(backup_numbers):
            with suppress(BackupDamaged):
                return await self.read_manifest(backup_number)
        return None

    async def read_partial_manifest(self, backup_number: int) -> Manifest | None:
        """Return the partial manifest that an interrupted run saved for this backup number, if any."""
        with suppress(ObjectMissing, BackupDamaged):
            if (manifest := await self._load_manifest(UNFINISHED)).number == backup_number:
                return manifest
        return None

    async def save_partial_manifest(self, manifest: Manifest) -> None:
        """Store the partial manifest of a running backup, so that it can resume if interrupted."""
        await self.store.put(UNFINISHED, _encode_manifest(manifest))

    async def commit_manifest(self, manifest: Manifest) -> None:
        """Store a backup's manifest. Raises CommandFailed if another process made a backup meanwhile."""
        name = manifest_name(manifest.number)
        content = _encode_manifest(manifest)
        if max(await self.backup_numbers(), default=0) == manifest.number - 1:
            await create_object_if_absent(self.store, name, content)
            if await self.store.get(name) == content:
                return
        raise CommandFailed(
            f"another process has changed the backups in {self.location} meanwhile, so this one was"
            " not stored; run only one backup at a time for each location"
        )

    async def read(self, part: Part, description: str) -> bytes:
        """Download a byte range of backup data, and verify its checksum. Raises BackupDamaged."""
        try:
            content = await self.store.get(object_name(part), part.start, part.length)
        except ObjectMissing:
            raise self.damage_error(part, description, "is missing") from None
        if len(content) != part.length or google_crc32c.value(content) != part.crc32c:
            raise self.damage_error(part, description, "fails its checksum")
        return content

    async def state(self, parts: Iterable[Part], description: str) -> State:
        """Download and merge pages of backed-up cluster state. Raises BackupDamaged."""
        state = State()
        for part in parts:
            state.MergeFromString(zstandard.decompress(await self.read(part, description)))
        return state

    def damage_error(self, part: Part, description: str, problem_text: str) -> BackupDamaged:
        """Return a BackupDamaged error that names the missing or corrupt object, and what it holds."""
        return BackupDamaged(
            f"the object {object_name(part)} in {self.location} {problem_text}; it holds {description}"
        )

    async def _load_manifest(self, name: str) -> Manifest:
        content = await self.store.get(name)
        if content != _with_checksum_header(body := content[len(_MAGIC) + 4 :]):
            raise BackupDamaged(f"the manifest {name} in {self.location} fails its checksum")
        manifest = Manifest.FromString(zstandard.decompress(body))
        if manifest.format_version != FORMAT_VERSION:
            raise CommandFailed(
                f"the manifest {name} in {self.location} has format version {manifest.format_version},"
                f" and this release reads {FORMAT_VERSION}; use the release that made it"
            )
        return manifest


def _encode_manifest(manifest: Manifest) -> bytes:
    return _with_checksum_header(
        zstandard.compress(manifest.SerializeToString(deterministic=True), 1)
    )


def _with_checksum_header(body: bytes) -> bytes:
    return _MAGIC + int(google_crc32c.value(body)).to_bytes(4, "little") + body


class BackupDataWriter:
    """Writes the data of one backup to the object store, and packs small pieces into shared objects.

    Each piece is located by a `Part`, and is durable after the next `flush`.
    """

    def __init__(self, store: ObjectStore, number: int, environment: Environment) -> None:
        self._store = store
        self._backup_number = number
        self._environment = environment
        self._small_parts_buffer = bytearray()
        self._buffer_object_id = self._new_object_id()
        self._lock = asyncio.Lock()
        self._unreferenced_objects: list[str] = []
        """The stored objects that no manifest, complete or partial, refers to yet."""
        self.size_bytes = 0
        """The total size of the backup data that was added to this writer so far."""

    async def add(self, content: bytes) -> Part:
        """Store a piece of backup data, and return the `Part` that names its object and byte range.

        A small piece is only buffered until the next `flush`.
        """
        part = Part(
            backup=self._backup_number, length=len(content), crc32c=google_crc32c.value(content)
        )
        self.size_bytes += len(content)
        if len(content) > PACKED_PART_BYTES_MAX:
            part.object_id = self._new_object_id()
            await self._put_object(object_name(part), content)
            return part
        async with self._lock:
            part.object_id = self._buffer_object_id
            part.start = len(self._small_parts_buffer)
            self._small_parts_buffer += content
        if len(self._small_parts_buffer) >= PACK_BYTES:
            await self.flush()
        return part

    async def add_state(self, serialized_state: bytes) -> Part:
        """Compress and store a page of serialized cluster state, and return its location."""
        return await self.add(zstandard.compress(serialized_state, 1))

    async def flush(self) -> None:
        """Upload the buffered small pieces, so that everything that was added so far is in the store."""
        async with self._lock:
            if self._small_parts_buffer:
                name = object_name(
                    Part(backup=self._backup_number, object_id=self._buffer_object_id)
                )
                await self._put_object(name, bytes(self._small_parts_buffer))
                self._small_parts_buffer, self._buffer_object_id = (
                    bytearray(),
                    self._new_object_id(),
                )

    def keep(self) -> None:
        """Mark the objects written so far as listed in a partial manifest, so they are not deleted."""
        self._unreferenced_objects.clear()

    async def discard_unreferenced(self) -> None:
        """Try to delete the objects that this writer stored and that no manifest lists yet.

        Never call this once `commit_manifest` has been called, because the final manifest may list them.
        """
        with suppress(StoreFailed):
            for name in self._unreferenced_objects:
                await self._store.delete(name)

    async def _put_object(self, name: str, content: bytes) -> None:
        self._unreferenced_objects.append(name)
        await self._store.put(name, content)

    def _new_object_id(self) -> int:
        return int.from_bytes(self._environment.random_bytes(8))
