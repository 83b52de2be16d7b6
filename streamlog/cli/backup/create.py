"""The `streamlog backup create` command."""

from __future__ import annotations

import os
import secrets
import socket
from dataclasses import asdict
from functools import cache, partial
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.backup.session import Excluded, Location, calls_to, repository_at, shown
from streamlog.cli.output import (
    Output,
    OutputOption,
    counted,
    echo,
    json_line,
    note,
    size_text,
    time_text,
)
from streamlog.cli.remote import run
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.quantity import parse_quantity
from streamlog.tools.backup.tally import Tally

if TYPE_CHECKING:
    from streamlog.tools.backup.saving import Saved

INTERVAL_MS: Final = 5_000


def _duration_ms(text: str) -> int:
    """Parse a duration of at least one second that has a unit.

    A bare number is refused, because `--keep 30` would otherwise remove nearly every backup.
    """
    duration_ms = parse_quantity(text, "ms")
    if duration_ms is None or text.isdigit() or duration_ms < 1_000:
        raise typer.BadParameter(
            f"{text!r} is not a duration of at least 1s, such as 10s, 12h or 30d"
        )
    return duration_ms


def create(
    target: Target,
    location: Location,
    keep_ms: Annotated[
        int | None,
        typer.Option(
            "--keep",
            metavar="DURATION",
            parser=_duration_ms,
            help="Afterwards, remove the backups that are older than this, such as 30d. Default: keep them all.",
        ),
    ] = None,
    excluded: Excluded = None,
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
            parser=_duration_ms,
            help="The time between the backups of --follow. Default: 5s.",
        ),
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Back up the cluster while it runs.

    A backup has the records at their offsets, topic settings, group offsets, queues, scheduled
    messages, schemas, users, ACLs and quotas. It copies only what the last backup at the location
    lacks. It never has half of a transaction.

    For S3, set AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. For another server that is
    compatible with S3, also set AWS_ENDPOINT_URL.
    """
    from streamlog.tools.backup.following import follow
    from streamlog.tools.backup.housekeeping import Catalog, locked
    from streamlog.tools.backup.saving import Saver

    if interval_ms is not None and not follows:
        raise CommandFailed("--interval needs --follow", EXIT_USAGE)
    holder, report = f"process {os.getpid()} on {socket.gethostname()}", partial(_report, output)

    async def work() -> None:
        tally, catalog = Tally(), Catalog(repository)
        async with (
            calls_to(target) as calls,
            locked(repository.store, secrets.token_hex(8), holder, note),
        ):
            saver = Saver(calls, repository, excluded or (), tally, cache(note))
            async with shown(tally, lambda: calls.trouble):
                saved = await saver.save(full=full)
            report(saved)
            if removed := await catalog.prune(keep_ms):
                note(f"removed {counted(len(removed), 'older backup')}")
            if follows:
                await follow(saver, catalog, (interval_ms or INTERVAL_MS) / 1_000, keep_ms, report)

    with repository_at(location) as repository:
        run(work(), target)


def _report(output: Output, result: Saved | Exception) -> None:
    from streamlog.tools.backup.housekeeping import Summary

    if isinstance(result, Exception):
        note(f"the backup is falling behind, and will be tried again: {result}")
        return
    summary = Summary.of(result.manifest)
    if output is Output.JSON:
        echo(json_line({**asdict(summary), "written_bytes": result.written_bytes}))
    else:
        echo(
            f"backup {summary.backup} has the cluster as of {time_text(summary.taken_at_ms)}:"
            f" {counted(summary.topics, 'topic')}, {counted(summary.records, 'record', grouped=True)},"
            f" {size_text(summary.size_bytes)} ({size_text(result.written_bytes)} written now)"
        )
