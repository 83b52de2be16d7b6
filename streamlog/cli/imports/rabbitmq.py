"""The `streamlog import rabbitmq` command."""

from __future__ import annotations

import sys
import textwrap
from collections import Counter
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import Command
from streamlog.cli.confirm import confirm
from streamlog.cli.options import DryRun, Yes
from streamlog.cli.output import Output, OutputOption, counted, echo, note, say, table
from streamlog.cli.remote import admin_of, run
from streamlog.cli.target import Target
from streamlog.files.small_files import UnusableFile, read_bytes, read_stream
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import printable
from streamlog.tools.rabbitmq_import.plan import KINDS, Plan

if TYPE_CHECKING:
    from streamlog.tools.rabbitmq_import.definitions import Definitions

SHOWN_MAX: Final = 50
"""The most subjects that the text shows under one heading. The JSON output has all of them."""


class PolicyChoice(StrEnum):
    """The ways in which an import can treat RabbitMQ's policies."""

    APPLY = "apply"
    IGNORE = "ignore"


def rabbitmq(
    target: Target,
    file: Annotated[
        Path,
        typer.Argument(metavar="FILE", help="The exported definitions, or - for standard input."),
    ],
    policies: Annotated[
        PolicyChoice | None,
        typer.Option(
            help="Turn policies into arguments of their queues and exchanges, or ignore them. This is"
            " required if a policy sets a TTL, a limit or dead-lettering."
        ),
    ] = None,
    vhost: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Import only this virtual host. The export of a single virtual host needs this.",
        ),
    ] = None,
    users: Annotated[
        bool, typer.Option("--users/--no-users", help="Also import users and their permissions.")
    ] = True,
    dry_run: DryRun = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Import RabbitMQ's exchanges, queues and users.

    FILE comes from 'rabbitmqctl export_definitions FILE', or from RabbitMQ's management pages. The
    command reports everything that it cannot take over, such as passwords, streams and shovels. It
    copies no messages.

    Nothing that exists is changed, so you can repeat the command. The exit code is 1 if the cluster
    refuses a definition, or already has a different one.
    """
    from streamlog.tools.rabbitmq_import.importer import carry_out, compare
    from streamlog.tools.rabbitmq_import.translation import plan_of

    applies = policies is PolicyChoice.APPLY
    plan = plan_of(_read(file, vhost), applies_policies=applies, with_users=users)
    if plan.has_policies and policies is None and not dry_run:
        raise CommandFailed(
            f"policies in {file} set TTLs, limits or dead-lettering; see them with --dry-run, and"
            " then choose --policies apply or --policies ignore",
            EXIT_USAGE,
        )

    async def work() -> None:
        async with admin_of(target) as admin:
            await compare(admin, plan)
            if dry_run or not (new := sum(step.state == "new" for step in plan.steps)):
                return
            if not yes:
                echo(_text(plan, "new"), err=True)
            await confirm(f"create {counted(new, 'definition')} at {target.bootstrap}?", yes=yes)
            try:
                await carry_out(admin, plan)
            except BaseException:
                note("the import is incomplete; run the command again to finish it")
                raise

    run(work(), target)
    say(_text(plan, "new" if dry_run else "created"), _content(plan) | {"dry_run": dry_run}, output)
    if failed := sum(step.state == "failed" for step in plan.steps):
        raise CommandFailed(f"{counted(failed, 'definition')} cannot be created")


def _read(file: Path, vhost: str | None) -> Definitions:
    from streamlog.tools.rabbitmq_import.definitions import FILE_BYTES_MAX, read_definitions

    try:
        if str(file) == "-":
            return read_definitions(read_stream(sys.stdin.buffer, bytes_max=FILE_BYTES_MAX), vhost)
        return read_definitions(read_bytes(file, bytes_max=FILE_BYTES_MAX, pipe=True)[0], vhost)
    except UnusableFile as error:
        name = "the input" if str(file) == "-" else file
        raise CommandFailed(f"{name} {error}", EXIT_USAGE) from error


def _text(plan: Plan, state: str) -> str:
    sections = {
        "These would be created.": [step.label for step in plan.steps if step.state == "new"],
        **{explanation: list(subjects) for explanation, subjects in plan.remarks.items()},
        "These cannot be created.": [f"{e.label}: {e.error}" for e in plan.steps if e.error],
    }
    parts = []
    for heading, subjects in sections.items():
        lines = [f"  {printable(each)}" for each in subjects[:SHOWN_MAX]]
        if len(subjects) > SHOWN_MAX:
            lines.append(f"  and {len(subjects) - SHOWN_MAX:,} more, which -o json lists")
        if lines:
            parts.append("\n".join([textwrap.fill(heading, 100, break_on_hyphens=False), *lines]))
    counts = Counter[tuple[str, str]]((each.kind, each.state) for each in plan.steps)
    states = state, "existing", "failed"
    rows = [{"kind": kind, **{each: counts[kind, each] for each in states}} for kind in KINDS]
    return "\n\n".join([*parts, table(rows)])


def _content(plan: Plan) -> dict[str, Any]:
    return {
        "definitions": [
            {"kind": e.kind, "subject": e.label, "state": e.state, "error": e.error}
            for e in plan.steps
        ],
        "remarks": [{"explanation": k, "subjects": list(v)} for k, v in plan.remarks.items()],
    }


RABBITMQ = Command(
    "rabbitmq",
    rabbitmq,
    "streamlog import rabbitmq definitions.json --dry-run",
    "streamlog import rabbitmq definitions.json --policies apply --yes",
    "streamlog import rabbitmq shop.json --vhost shop --no-users",
)
