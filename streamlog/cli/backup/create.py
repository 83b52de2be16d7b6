"""The `streamlog backup create` command."""

from __future__ import annotations

import os
import secrets
import socket
from dataclasses import asdict
from functools import cache, partial
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.backup.session import (
    ExcludeOption,
    LocationArgument,
    connect_for_backup,
    open_backup_repository,
    showing_progress,
)
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    echo,
    format_count,
    format_size,
    format_utc_time,
    json_line,
    print_note,
)
from streamlog.cli.remote import run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.quantity import parse_quantity
from streamlog.tools.backup.progress import BackupProgress

if TYPE_CHECKING:
    from streamlog.tools.backup.saving import SavedBackup

DEFAULT_INTERVAL_MS: Final = 5_000


def _parse_duration_ms(text: str) -> int:
    """Parse a duration of at least one second that has a unit.

    A bare number is refused, because `--keep 30` would otherwise remove nearly every backup.
    """
    duration_ms = parse_quantity(text, "ms")
    if duration_ms is None or text.isdigit() or duration_ms < 1_000:
        raise typer.BadParameter(
            f"{text!r} is not a duration of at least 1s, such as 10s, 12h or 30d"
        )
    return duration_ms


def create_backup(
    target: TargetCluster,
    location: LocationArgument,
    keep_ms: Annotated[
        int | None,
        typer.Option(
            "--keep",
            metavar="DURATION",
            parser=_parse_duration_ms,
            help="Afterwards, remove the backups that are older than this, such as 30d. Default: keep them all.",
        ),
    ] = None,
    excluded: ExcludeOption = None,
    full: Annotated[
        bool,
        typer.Option(
            "--full", help="Copy everything again, and share no data with earlier backups."
        ),
    ] = False,
    follows: Annotated[
        bool,
        typer.Option(
            "--follow", help="Keep making backups until Ctrl-C. One of each hour is kept."
        ),
    ] = False,
    interval_ms: Annotated[
        int | None,
        typer.Option(
            "--interval",
            metavar="DURATION",
            parser=_parse_duration_ms,
            help="The time between the backups of --follow. Default: 5s.",
        ),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Back up the cluster while it runs.

    A backup has the records at their offsets, topic settings, group offsets, queues, scheduled
    messages, schemas, users, ACLs and quotas. It copies only what the last backup at the location
    lacks. It never has half of a transaction.

    For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. For another server that is
    compatible with S3, also set AWS_ENDPOINT_URL.
    """
    from streamlog.tools.backup.following import back_up_continuously
    from streamlog.tools.backup.housekeeping import BackupCatalog, lock_location
    from streamlog.tools.backup.saving import BackupSaver

    if interval_ms is not None and not follows:
        raise CommandFailed("--interval needs --follow", EXIT_USAGE)
    lock_holder = f"process {os.getpid()} on {socket.gethostname()}"
    print_backup_result = partial(_print_backup_result, output)

    async def work() -> None:
        progress = BackupProgress()
        catalog = BackupCatalog(repository)
        async with (
            connect_for_backup(target) as backup_client,
            lock_location(repository.store, secrets.token_hex(8), lock_holder, print_note),
        ):
            saver = BackupSaver(
                backup_client, repository, excluded or (), progress, cache(print_note)
            )
            async with showing_progress(progress, lambda: backup_client.retry_cause):
                saved_backup = await saver.save(full=full)
            print_backup_result(saved_backup)
            if removed_numbers := await catalog.prune(keep_ms):
                print_note(f"removed {format_count(len(removed_numbers), 'older backup')}")
            if follows:
                await back_up_continuously(
                    saver,
                    catalog,
                    (interval_ms or DEFAULT_INTERVAL_MS) / 1_000,
                    keep_ms,
                    print_backup_result,
                )

    with open_backup_repository(location) as repository:
        run_command(work(), target)


def _print_backup_result(output: OutputFormat, result: SavedBackup | Exception) -> None:
    from streamlog.tools.backup.housekeeping import BackupSummary
    from streamlog.tools.backup.mqtt_counts import format_mqtt_counts

    if isinstance(result, Exception):
        print_note(f"the backup is falling behind, and will be tried again: {result}")
        return
    summary = BackupSummary.of(result.manifest)
    if output is OutputFormat.JSON:
        echo(json_line({**asdict(summary), "written_bytes": result.written_bytes}))
    else:
        mqtt_text = format_mqtt_counts(summary.mqtt_sessions, summary.retained_messages)
        echo(
            f"backup {summary.backup} has the cluster as of {format_utc_time(summary.taken_at_ms)}:"
            f" {format_count(summary.topics, 'topic')}, {format_count(summary.records, 'record', grouped=True)},"
            + (f" {mqtt_text}," if mqtt_text else "")
            + f" {format_size(summary.size_bytes)} ({format_size(result.written_bytes)} written now)"
        )
