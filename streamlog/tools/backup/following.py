"""Keeps a backup a few seconds behind the cluster."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Final, NoReturn

from streamlog.client import ClientError
from streamlog.model.object_store import StoreFailed
from streamlog.tools.backup.housekeeping import BackupCatalog
from streamlog.tools.backup.saving import BackupSaver, SavedBackup

REGULAR_BACKUP_INTERVAL_S: Final = 3_600.0
"""The interval between the backups that a continuous backup keeps long-term.

The backups in between are called interim, and are soon pruned.
"""
PRUNE_INTERVAL_S: Final = 300.0


async def back_up_continuously(
    saver: BackupSaver,
    catalog: BackupCatalog,
    interval_s: float,
    retention_ms: int | None,
    report: Callable[[SavedBackup | Exception], None],
) -> NoReturn:
    """Make a backup every `interval_s` until the task is cancelled, and pass each outcome to `report`.

    The caller must just have made a backup that is not an interim one. During an outage of the cluster or
    the object store, the attempts continue. Any other failure is raised.
    """
    clock_s = asyncio.get_running_loop().time
    began_s = last_regular_backup_s = clock_s()
    last_prune_s = -math.inf
    while True:
        await asyncio.sleep(max(began_s + interval_s - clock_s(), interval_s / 5))
        began_s = clock_s()
        try:
            saved_backup = await saver.save(
                interim=began_s - last_regular_backup_s < REGULAR_BACKUP_INTERVAL_S
            )
            report(saved_backup)
            if not saved_backup.manifest.is_interim:
                last_regular_backup_s = began_s
            if began_s - last_prune_s >= PRUNE_INTERVAL_S:
                last_prune_s = began_s
                await catalog.prune(retention_ms)
        except (StoreFailed, ClientError) as error:
            if isinstance(error, ClientError) and not error.retriable:
                raise
            report(error)
