"""The `streamlog backup` group, and its commands that need no cluster."""

from __future__ import annotations

import asyncio
import secrets
from dataclasses import asdict
from typing import TYPE_CHECKING, Final

from streamlog.cli.backup.create import create_backup
from streamlog.cli.backup.restore import restore_backup
from streamlog.cli.backup.session import (
    BackupNumberOption,
    LocationArgument,
    open_backup_repository,
    showing_progress,
)
from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    echo,
    format_count,
    format_size,
    print_result,
    print_rows,
)
from streamlog.model.command_failure import CommandFailed
from streamlog.model.internal_topics import is_internal
from streamlog.tools.backup.progress import BackupProgress

if TYPE_CHECKING:
    from streamlog.backup.v1.manifest_pb2 import Manifest
    from streamlog.tools.backup.repository import BackupRepository

_COLUMNS: Final = ("backup", "taken_at_ms", "kind", "topics", "records", "size_bytes")
_MQTT_COLUMNS: Final = ("mqtt_sessions", "retained_messages")


def list_backups(location: LocationArgument, output: OutputOption = OutputFormat.TABLE) -> None:
    """List the backups at a location, oldest first.

    The size includes the data that a backup shares with others. An 'interim' backup was made by
    --follow, and is removed a few minutes after a newer one exists.

    If a backup has MQTT sessions or retained messages, two more columns count them. A backup from
    an earlier release shows '-' there, and 'streamlog backup describe' counts them.
    """
    from streamlog.tools.backup.housekeeping import BackupCatalog

    with open_backup_repository(location) as repository:
        rows = list(map(asdict, asyncio.run(BackupCatalog(repository).summaries())))
    has_mqtt_state = any(row[column] for row in rows for column in _MQTT_COLUMNS)
    columns = (*_COLUMNS, *(_MQTT_COLUMNS if has_mqtt_state else ()))
    print_rows(rows, output, none=f"there is no backup in {repository.location}", columns=columns)


def describe_backup(
    location: LocationArgument,
    number: BackupNumberOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the topics in a backup."""
    with open_backup_repository(location) as repository:
        manifest, mqtt_summary = asyncio.run(_read_manifest_and_mqtt_counts(repository, number))
    rows = []
    for saved_topic in [topic for topic in manifest.topics if not is_internal(topic.topic.name)]:
        chunks = [chunk for partition in saved_topic.partitions for chunk in partition.chunks]
        rows.append(
            {
                "topic": saved_topic.topic.name,
                "partitions": len(saved_topic.partitions),
                "replicas": saved_topic.topic.replication_factor,
                "records": sum(chunk.records for chunk in chunks),
                "size_bytes": sum(chunk.part.length for chunk in chunks),
            }
        )
    print_rows(rows, output, none=f"backup {manifest.number} has no topics")
    if mqtt_summary:
        echo(f"It also has {mqtt_summary}.", err=True)


async def _read_manifest_and_mqtt_counts(
    repository: BackupRepository, backup_number: int | None
) -> tuple[Manifest, str]:
    """Return a backup's manifest, and a phrase that counts its MQTT sessions and retained messages."""
    from streamlog.tools.backup.mqtt_counts import fetch_mqtt_counts, format_mqtt_counts

    manifest = await repository.choose_manifest(backup_number)
    counts = await fetch_mqtt_counts(repository, manifest)
    return manifest, format_mqtt_counts(counts.sessions, counts.retained_messages)


def verify_backup(
    location: LocationArgument,
    number: BackupNumberOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Read a whole backup and check its checksums.

    The exit code is 1 if an object is missing or damaged. Later backups may share that object, so then
    make a new one with 'streamlog backup create --full'.
    """
    with open_backup_repository(location) as repository:
        asyncio.run(_verify_and_report(repository, number, output))


async def _verify_and_report(
    repository: BackupRepository, backup_number: int | None, output: OutputFormat
) -> None:
    from streamlog.tools.backup.housekeeping import BackupSummary, protect_from_pruning
    from streamlog.tools.backup.verifying import find_damaged_objects

    manifest = await repository.choose_manifest(backup_number)
    progress = BackupProgress()
    async with (
        protect_from_pruning(repository.store, manifest.number, secrets.token_hex(8)),
        showing_progress(progress),
    ):
        problems = sorted(set(map(str, await find_damaged_objects(repository, manifest, progress))))
    summary = BackupSummary.of(manifest)
    intact_message = f"backup {summary.backup} is intact: {format_count(summary.records, 'record', grouped=True)}, {format_size(summary.size_bytes)}"
    print_result(
        "\n".join(problems) or intact_message, {**asdict(summary), "problems": problems}, output
    )
    if problems:
        raise CommandFailed(
            f"backup {summary.backup} is damaged; make a new one with 'streamlog backup create --full'"
        )


BACKUP: Final = CommandGroup(
    "backup",
    "Back up a running cluster, and restore it.",
    CliCommand(
        "create",
        create_backup,
        "streamlog backup create /mnt/backups/production --keep 30d",
        "streamlog backup create s3://backups/production --follow --keep 7d",
    ),
    CliCommand("list", list_backups, "streamlog backup list s3://backups/production"),
    CliCommand(
        "describe", describe_backup, "streamlog backup describe s3://backups/production --backup 12"
    ),
    CliCommand("verify", verify_backup, "streamlog backup verify s3://backups/production"),
    CliCommand(
        "restore",
        restore_backup,
        "streamlog backup restore s3://backups/production",
        "streamlog backup restore ./backups --backup 12 --topic orders",
        "streamlog backup restore ./backups --topic orders --as orders-old",
    ),
)
