"""The `streamlog import rabbitmq` command."""

from __future__ import annotations

import sys
import textwrap
from collections import Counter
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.command import CliCommand
from streamlog.cli.confirm import confirm
from streamlog.cli.options import DryRunFlag, YesFlag
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    echo,
    format_count,
    format_table,
    print_note,
    print_result,
)
from streamlog.cli.remote import new_admin_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.files.small_files import UnusableFile, read_bytes, read_stream
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import printable
from streamlog.tools.rabbitmq_import.plan import DEFINITION_KINDS, RabbitImportPlan

if TYPE_CHECKING:
    from streamlog.tools.rabbitmq_import.definitions import Definitions

ITEMS_PER_HEADING_MAX: Final = 50
"""The most items, such as queues or users, that the import's report lists under one heading.

The JSON output has all of them.
"""


class PolicyChoice(StrEnum):
    """The ways in which an import can treat RabbitMQ's policies."""

    APPLY = "apply"
    IGNORE = "ignore"


def import_rabbitmq(
    target: TargetCluster,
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
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Import RabbitMQ's exchanges, queues and users.

    FILE comes from 'rabbitmqctl export_definitions FILE', or from RabbitMQ's management pages. The
    command reports everything that it cannot take over, such as passwords, streams and shovels. It
    copies no messages.

    Nothing that exists is changed, so you can repeat the command. The exit code is 1 if the cluster
    refuses a definition, or already has a different one.
    """
    from streamlog.tools.rabbitmq_import.importer import apply_import_plan, compare_with_cluster
    from streamlog.tools.rabbitmq_import.translation import build_import_plan

    should_apply_policies = policies is PolicyChoice.APPLY
    plan = build_import_plan(
        _read_definitions_file(file, vhost),
        applies_policies=should_apply_policies,
        with_users=users,
    )
    if plan.has_policies and policies is None and not dry_run:
        raise CommandFailed(
            f"policies in {file} set TTLs, limits or dead-lettering; see them with --dry-run, and"
            " then choose --policies apply or --policies ignore",
            EXIT_USAGE,
        )

    async def work() -> None:
        async with new_admin_client(target) as admin:
            await compare_with_cluster(admin, plan)
            if dry_run or not (new_count := sum(step.state == "new" for step in plan.steps)):
                return
            if not yes:
                echo(_plan_as_text(plan, "new"), err=True)
            await confirm(
                f"create {format_count(new_count, 'definition')} at {target.bootstrap}?", yes=yes
            )
            try:
                await apply_import_plan(admin, plan)
            except BaseException:
                print_note("the import is incomplete; run the command again to finish it")
                raise

    run_command(work(), target)
    print_result(
        _plan_as_text(plan, "new" if dry_run else "created"),
        _plan_as_json(plan) | {"dry_run": dry_run},
        output,
    )
    if failed_count := sum(step.state == "failed" for step in plan.steps):
        raise CommandFailed(f"{format_count(failed_count, 'definition')} cannot be created")


def _read_definitions_file(file: Path, vhost: str | None) -> Definitions:
    from streamlog.tools.rabbitmq_import.definitions import FILE_BYTES_MAX, read_definitions

    try:
        if str(file) == "-":
            return read_definitions(read_stream(sys.stdin.buffer, bytes_max=FILE_BYTES_MAX), vhost)
        return read_definitions(read_bytes(file, bytes_max=FILE_BYTES_MAX, pipe=True)[0], vhost)
    except UnusableFile as error:
        name = "the input" if str(file) == "-" else file
        raise CommandFailed(f"{name} {error}", EXIT_USAGE) from error


def _plan_as_text(plan: RabbitImportPlan, displayed_state: str) -> str:
    items_by_heading = {
        "These would be created.": [step.label for step in plan.steps if step.state == "new"],
        **{explanation: list(item_labels) for explanation, item_labels in plan.remarks.items()},
        "These cannot be created.": [
            f"{step.label}: {step.error}" for step in plan.steps if step.error
        ],
    }
    paragraphs = []
    for heading, subjects in items_by_heading.items():
        lines = [f"  {printable(item_label)}" for item_label in subjects[:ITEMS_PER_HEADING_MAX]]
        if len(subjects) > ITEMS_PER_HEADING_MAX:
            lines.append(
                f"  and {len(subjects) - ITEMS_PER_HEADING_MAX:,} more, which -o json lists"
            )
        if lines:
            paragraphs.append(
                "\n".join([textwrap.fill(heading, 100, break_on_hyphens=False), *lines])
            )
    counts_by_kind_and_state = Counter[tuple[str, str]](
        (step.kind, step.state) for step in plan.steps
    )
    state_columns = displayed_state, "existing", "failed"
    rows = [
        {
            "kind": kind,
            **{
                step_state: counts_by_kind_and_state[kind, step_state]
                for step_state in state_columns
            },
        }
        for kind in DEFINITION_KINDS
    ]
    return "\n\n".join([*paragraphs, format_table(rows)])


def _plan_as_json(plan: RabbitImportPlan) -> dict[str, Any]:
    return {
        "definitions": [
            {"kind": step.kind, "subject": step.label, "state": step.state, "error": step.error}
            for step in plan.steps
        ],
        "remarks": [
            {"explanation": explanation, "subjects": list(item_labels)}
            for explanation, item_labels in plan.remarks.items()
        ],
    }


RABBITMQ = CliCommand(
    "rabbitmq",
    import_rabbitmq,
    "streamlog import rabbitmq definitions.json --dry-run",
    "streamlog import rabbitmq definitions.json --policies apply --yes",
    "streamlog import rabbitmq shop.json --vhost shop --no-users",
)
