"""The `streamlog backup` group, and its commands that need no cluster."""

from __future__ import annotations

import asyncio
import secrets
from dataclasses import asdict
from typing import TYPE_CHECKING, Final

from streamlog.cli.backup.create import create
from streamlog.cli.backup.restore import restore
from streamlog.cli.backup.session import Location, Number, repository_at, shown
from streamlog.cli.command import Command, Group
from streamlog.cli.output import Output, OutputOption, counted, echo, say, show, size_text
from streamlog.model.command_failure import CommandFailed
from streamlog.model.internal_topics import MESSAGING, SESSIONS, is_internal
from streamlog.tools.backup.tally import Tally

if TYPE_CHECKING:
    from streamlog.backup.v1.manifest_pb2 import Manifest
    from streamlog.tools.backup.repository import Repository

_COLUMNS: Final = ("backup", "taken_at_ms", "kind", "topics", "records", "size_bytes")


def list_backups(location: Location, output: OutputOption = Output.TABLE) -> None:
    """List the backups at a location, oldest first.

    The size includes the data that a backup shares with others. An 'interim' backup was made by
    --follow, and is removed a few minutes after a newer one exists.
    """
    from streamlog.tools.backup.housekeeping import Catalog

    with repository_at(location) as repository:
        rows = list(map(asdict, asyncio.run(Catalog(repository).summaries())))
    show(rows, output, none=f"there is no backup in {repository.location}", columns=_COLUMNS)


def describe(
    location: Location, number: Number = None, output: OutputOption = Output.TABLE
) -> None:
    """Show the topics in a backup."""
    with repository_at(location) as repository:
        manifest, mqtt = asyncio.run(_described(repository, number))
    rows = []
    for saved in [each for each in manifest.topics if not is_internal(each.topic.name)]:
        chunks = [chunk for each in saved.partitions for chunk in each.chunks]
        rows.append(
            {
                "topic": saved.topic.name,
                "partitions": len(saved.partitions),
                "replicas": saved.topic.replication_factor,
                "records": sum(each.records for each in chunks),
                "size_bytes": sum(each.part.length for each in chunks),
            }
        )
    show(rows, output, none=f"backup {manifest.number} has no topics")
    if mqtt:
        echo(f"It also has {mqtt}.", err=True)


async def _described(repository: Repository, number: int | None) -> tuple[Manifest, str]:
    """Return a backup's manifest, and a phrase that counts its MQTT sessions and retained messages."""
    manifest, sessions, retained = await repository.choose(number), set[tuple[str, ...]](), 0
    for source, saved in manifest.states.items():
        if source.partition("/")[0] in (MESSAGING, SESSIONS):
            pieces = (await repository.state(saved.pages, f"the state of {source}")).hub
            found = [each.session for each in pieces if each.HasField("session")]
            sessions |= {(each.vhost, each.user, each.client_id) for each in found}
            retained += sum(each.HasField("retained") for each in pieces)
    counts = {"MQTT session": len(sessions), "retained message": retained}
    return manifest, " and ".join(counted(n, noun, grouped=True) for noun, n in counts.items() if n)


def verify(location: Location, number: Number = None, output: OutputOption = Output.TABLE) -> None:
    """Read a whole backup and check its checksums.

    The exit code is 1 if an object is missing or damaged. Later backups may share that object, so then
    make a new one with 'streamlog backup create --full'.
    """
    with repository_at(location) as repository:
        asyncio.run(_verify(repository, number, output))


async def _verify(repository: Repository, number: int | None, output: Output) -> None:
    from streamlog.tools.backup.housekeeping import Summary, held
    from streamlog.tools.backup.verifying import damaged_objects

    manifest, tally = await repository.choose(number), Tally()
    async with held(repository.store, manifest.number, secrets.token_hex(8)), shown(tally):
        problems = sorted(set(map(str, await damaged_objects(repository, manifest, tally))))
    summary = Summary.of(manifest)
    intact = f"backup {summary.backup} is intact: {counted(summary.records, 'record', grouped=True)}, {size_text(summary.size_bytes)}"
    say("\n".join(problems) or intact, {**asdict(summary), "problems": problems}, output)
    if problems:
        raise CommandFailed(
            f"backup {summary.backup} is damaged; make a new one with 'streamlog backup create --full'"
        )


BACKUP: Final = Group(
    "backup",
    "Back up a running cluster, and restore it.",
    Command(
        "create",
        create,
        "streamlog backup create /mnt/backups/production --keep 30d",
        "streamlog backup create s3://backups/production --follow --keep 7d",
    ),
    Command("list", list_backups, "streamlog backup list s3://backups/production"),
    Command("describe", describe, "streamlog backup describe s3://backups/production --backup 12"),
    Command("verify", verify, "streamlog backup verify s3://backups/production"),
    Command(
        "restore",
        restore,
        "streamlog backup restore s3://backups/production",
        "streamlog backup restore ./backups --backup 12 --topic orders",
        "streamlog backup restore ./backups --topic orders --as orders-old",
    ),
)
