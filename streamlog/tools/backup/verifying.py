"""Checks that a backup can be restored. It needs no cluster."""

from __future__ import annotations

from typing import Final

from streamlog.backup.v1.manifest_pb2 import Manifest
from streamlog.tools.backup.progress import BackupProgress
from streamlog.tools.backup.repository import (
    DATA,
    BackupDamaged,
    BackupRepository,
    object_name,
    parts_of,
)
from streamlog.tools.concurrency import map_concurrently

READS_AT_ONCE: Final = 8


async def find_missing_objects(
    repository: BackupRepository, manifest: Manifest
) -> list[BackupDamaged]:
    """Return an error for each piece of a backup whose object is missing or too short.

    Only the objects' sizes are checked, and no data is read.
    """
    sizes_by_name = {
        data_object.name: data_object.size_bytes
        for data_object in await repository.store.list_objects(DATA)
    }
    return [
        repository.damage_error(
            part, description, "is cut short" if name in sizes_by_name else "is missing"
        )
        for part, description in parts_of(manifest)
        if sizes_by_name.get(name := object_name(part), 0) < part.start + part.length
    ]


async def find_damaged_objects(
    repository: BackupRepository, manifest: Manifest, tally: BackupProgress
) -> list[BackupDamaged]:
    """Download all of a backup's data, and return an error for each piece that fails its checksum.

    If objects are missing, return only the errors for those, without downloading anything.
    """
    if problems := await find_missing_objects(repository, manifest):
        return problems
    tally.begin_phase("verifying", sum(part.length for part, _ in parts_of(manifest)))
    remaining_parts = parts_of(manifest)

    async def read(_: int) -> None:
        for part, description in remaining_parts:
            try:
                await repository.read(part, description)
            except BackupDamaged as problem:
                problems.append(
                    BackupDamaged(problem.message)
                )  # Its traceback would keep the bytes.
            tally.add(part.length, 0, part.length)

    await map_concurrently(range(READS_AT_ONCE), read)
    return problems
