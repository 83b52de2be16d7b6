"""Opens the backup location and the cluster for a command, and shows its progress."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.options import number_option
from streamlog.cli.output import format_size, print_note
from streamlog.cli.progress import REFRESH_INTERVAL_S, StatusLine
from streamlog.cli.remote import new_command_client
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.object_store import StoreFailed
from streamlog.tools.backup.progress import BackupProgress

if TYPE_CHECKING:
    from streamlog.tools.backup.calls import BackupClient
    from streamlog.tools.backup.repository import BackupRepository

RETRY_TIMEOUT_MS: Final = 60_000
"""How long one call to the cluster is retried, so that a backup outlasts an election or a restart."""
REPORT_INTERVAL_S: Final = 10.0
"""How often progress is printed when there is no terminal."""

LocationArgument = Annotated[
    str, typer.Argument(metavar="LOCATION", help="A folder, or s3://BUCKET/PREFIX.")
]
BackupNumberOption = Annotated[
    int | None, number_option("--backup", meaning="The number of the backup. Default: the newest.")
]
ExcludeOption = Annotated[
    list[str] | None,
    typer.Option(
        "--exclude",
        metavar="PATTERN",
        help="Leave out the topics with this name or shell pattern. You can repeat it.",
    ),
]


@contextmanager
def open_backup_repository(location: str) -> Iterator[BackupRepository]:
    """Open the folder or S3 bucket that holds backups. Its errors in the block become CommandFailed."""
    from streamlog.adapters.object_stores.location import open_store
    from streamlog.tools.backup.repository import BackupRepository
    from streamlog.tools.backup.retrying_store import RetryingStore

    try:
        store = open_store(location, os.environ)
    except ValueError as error:
        raise CommandFailed(str(error), EXIT_USAGE) from None
    try:
        yield BackupRepository(RetryingStore(store, print_note))
    except StoreFailed as error:
        raise CommandFailed(str(error)) from None


@asynccontextmanager
async def connect_for_backup(target: TargetCluster) -> AsyncIterator[BackupClient]:
    """Yield a client with timeouts long enough for a backup. Errors in the block get advice added."""
    from streamlog.client import ClientError
    from streamlog.client.connections.cluster_metadata import ClusterMetadata
    from streamlog.model.errors import UNIMPLEMENTED
    from streamlog.tools.backup.calls import BackupClient

    async with new_command_client(
        target, request_timeout_ms=RETRY_TIMEOUT_MS // 2, total_timeout_ms=RETRY_TIMEOUT_MS
    ) as client:
        metadata = ClusterMetadata(**client.settings)
        try:
            yield BackupClient(metadata)
        except ClientError as error:
            if error.code == UNIMPLEMENTED:
                raise CommandFailed(
                    "the cluster's release has no backups yet; upgrade its nodes"
                ) from error
            if error.retriable:
                advice = "'streamlog doctor' shows what is wrong with the cluster"
                raise CommandFailed(f"gave up on the cluster: {error}; {advice}") from error
            raise
        finally:
            await metadata.connections.close()


@asynccontextmanager
async def showing_progress(
    tally: BackupProgress, trouble: Callable[[], object] = lambda: None
) -> AsyncIterator[None]:
    """Display the progress of a backup, restore or verification while the block runs.

    `tally` holds the counts to display. `trouble` returns why the work is stalled, or None.
    """

    async def refresh_forever(status: StatusLine) -> None:
        reported_at_s = time.monotonic()
        while True:
            await asyncio.sleep(REFRESH_INTERVAL_S)
            line = tally.phase
            if tally.total:
                records_text = f"{tally.records:,} records, " if tally.records else ""
                line += f": {tally.done / tally.total:.0%}, {records_text}{format_size(tally.size_bytes)}"
            if (stall_cause := trouble()) is not None:
                line += f"; waiting, because of {stall_cause}"
            status.show(line)
            if not sys.stderr.isatty() and time.monotonic() - reported_at_s >= REPORT_INTERVAL_S:
                print_note(line)
                reported_at_s = time.monotonic()

    with StatusLine() as status:
        refresh_task = asyncio.create_task(refresh_forever(status))
        try:
            yield
        finally:
            refresh_task.cancel()
            await asyncio.wait([refresh_task])
