"""The `streamlog apply` and `streamlog dump` commands."""

from __future__ import annotations

import os
import sys
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.access.changes import warn_of_unconfirmed_nodes
from streamlog.cli.command import CliCommand
from streamlog.cli.confirm import confirm
from streamlog.cli.escaping import printable
from streamlog.cli.options import DryRunFlag, YesFlag
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    echo,
    format_count,
    print_note,
    print_result,
)
from streamlog.cli.progress import StatusLine
from streamlog.cli.remote import new_admin_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.files.small_files import UnusableFile, decode_text, read_bytes, read_stream
from streamlog.model.command_failure import EXIT_DRIFT, EXIT_USAGE, CommandFailed
from streamlog.model.errors import FORCE_ADVICE
from streamlog.model.text import join_first_few
from streamlog.tools.concurrency import map_concurrently

if TYPE_CHECKING:
    from streamlog.client import Admin
    from streamlog.tools.cluster_file.changes import LayoutChange, PlanStep
    from streamlog.tools.cluster_file.layout import ClusterLayout
    from streamlog.tools.cluster_file.plan import LayoutPlan

FILE_BYTES_MAX: Final = 16 << 20
_SECTIONS_HELP: Final = "topics, queues, acls or quotas, separated by commas or repeated"


class ClusterFileFormat(StrEnum):
    """The formats that `dump` writes and `apply` reads."""

    YAML = "yaml"
    JSON = "json"


def apply_cluster_file(
    target: TargetCluster,
    files: Annotated[
        list[str],
        typer.Option(
            "--file", "-f", metavar="FILE", help="The YAML or JSON file, or - for standard input."
        ),
    ],
    prune: Annotated[
        list[str] | None,
        typer.Option(
            metavar="SECTIONS",
            help=f"Delete what the file does not list in these sections: {_SECTIONS_HELP}.",
        ),
    ] = None,
    allow_data_loss: Annotated[
        bool,
        typer.Option(
            "--allow-data-loss",
            help="Allow changes that remove records or messages, such as a shorter retention.",
        ),
    ] = False,
    check: Annotated[
        bool,
        typer.Option("--check", help="Only compare, and exit with code 3 if the cluster differs."),
    ] = False,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Make topics, queues, ACLs and quotas match a file.

    The command validates the whole file, shows the changes, and asks for confirmation. A setting
    that the file leaves out returns to its default. Nothing is deleted without --prune. If the
    command is interrupted, run it again. 'streamlog dump' writes a file to start from.
    """
    from streamlog.tools.cluster_file.plan import make_plan

    if (
        len(files) > 1
    ):  # Typer would keep the last one, and --prune would delete the others' topics.
        raise CommandFailed(f"--file is given {len(files)} times; give one file", EXIT_USAGE)
    source_name = "standard input" if files == ["-"] else files[0]
    pruned_sections = _parse_section_names("--prune", prune)
    desired_layout = _read_cluster_file(files[0], source_name)
    for name in pruned_sections:
        if name not in desired_layout.sections:
            empty_section = f"{name}: {'[]' if name == 'acls' else '{}'}"
            error_message = f"--prune {name} needs that section in {source_name}; to delete all, write '{empty_section}'"
            raise CommandFailed(error_message, EXIT_USAGE)

    async def work() -> LayoutPlan:
        async with new_admin_client(target) as admin:
            plan = await make_plan(admin, desired_layout, pruned_sections)
            if not check:
                await _validate_plan(plan, source_name)
            if output is OutputFormat.TABLE or not (yes or check or dry_run):
                _print_plan(plan, err=output is OutputFormat.JSON)
            if not (allow_data_loss or check):
                _refuse_data_loss(plan, source_name, dry_run=dry_run)
            if plan.steps and not (check or dry_run):
                changes_text = format_count(len(plan.changes), "change")
                await confirm(f"make {changes_text} at {target.bootstrap}?", yes=yes)
                if (
                    not yes
                    and (await make_plan(admin, desired_layout, pruned_sections)).changes
                    != plan.changes
                ):
                    raise CommandFailed(
                        "the cluster has changed since the preview, so nothing was done; run the"
                        " command again"
                    )
                await _apply_plan(plan)
            return plan

    plan = run_command(work(), target)
    rows = list(map(_planned_change_json, plan.changes))
    is_preview = check or dry_run
    text = f"{'would make' if is_preview else 'made'} {format_count(len(rows), 'change')}"
    json_result = {"changes": rows, "kept": plan.kept, "dry_run": is_preview}
    print_result(
        text if rows else f"nothing to change: the cluster matches {source_name}",
        json_result,
        output,
    )
    if check and rows:
        raise typer.Exit(EXIT_DRIFT)


async def dump_cluster_file(
    admin: Admin,
    file: Annotated[
        str,
        typer.Option(
            "--file", "-f", metavar="FILE", help="The file to write, or - for standard output."
        ),
    ] = "-",
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="Replace the file if it exists.")
    ] = False,
    only: Annotated[
        list[str] | None,
        typer.Option(metavar="SECTIONS", help=f"Write only these sections: {_SECTIONS_HELP}."),
    ] = None,
    output: Annotated[
        ClusterFileFormat, typer.Option("--output", "-o", help="Write YAML, or JSON for programs.")
    ] = ClusterFileFormat.YAML,
) -> None:
    """Write the topics, queues, ACLs and quotas to a file.

    'streamlog apply' reads the file. It has the topics and queues that you may describe, and no
    records, users or passwords.
    """
    from streamlog.client import PermissionDenied
    from streamlog.tools.cluster_file.layout import MANAGED_PREFIXES, SECTIONS, read_layout
    from streamlog.tools.cluster_file.writing import json_text, yaml_text

    try:
        layout = await read_layout(admin, _parse_section_names("--only", only) or SECTIONS)
    except PermissionDenied as error:
        raise CommandFailed(f"{error}; --only topics,queues needs fewer permissions") from error
    content = (json_text if output is ClusterFileFormat.JSON else yaml_text)(layout).encode()
    if file == "-":
        typer.echo(content, nl=False)
    else:
        _write_atomically(Path(file), content, overwrite=overwrite)
    names = sorted({*layout.topics, *layout.queues})
    if omitted_names := [name for name in names if name.startswith(MANAGED_PREFIXES)]:
        print_note(
            f"left out the topics and queues of SQS and AMQP clients: {join_first_few(omitted_names)}"
        )


def _parse_section_names(option_name: str, option_values: list[str] | None) -> list[str]:
    from streamlog.tools.cluster_file.layout import SECTIONS

    names = [
        word.strip() for option_value in option_values or () for word in option_value.split(",")
    ]
    for name in names:
        if name not in SECTIONS:
            raise CommandFailed(f"{option_name} is {name!r}; give {_SECTIONS_HELP}", EXIT_USAGE)
    return names


def _read_cluster_file(file: str, source_name: str) -> ClusterLayout:
    from streamlog.tools.cluster_file.parsing import parse_layout
    from streamlog.tools.cluster_file.yaml_values import InvalidClusterFile

    try:
        if file == "-":
            content = read_stream(sys.stdin.buffer, bytes_max=FILE_BYTES_MAX)
        else:
            content, _ = read_bytes(Path(file), bytes_max=FILE_BYTES_MAX, pipe=True)
        return parse_layout(decode_text(content))
    except UnusableFile as error:
        raise CommandFailed(error.message_for(source_name), EXIT_USAGE) from error
    except InvalidClusterFile as error:
        raise CommandFailed(f"{source_name}, {error}", EXIT_USAGE) from error


def _write_atomically(path: Path, content: bytes, *, overwrite: bool) -> None:
    """Write the output of `streamlog dump` to a file, either completely or not at all.

    If the file were truncated, `apply --prune` would delete the entries that are missing from it.
    """
    if path.exists() and not (overwrite and path.is_file()):
        reason = "add --overwrite to replace it" if path.is_file() else "it is not a regular file"
        raise CommandFailed(f"{path} exists; {reason}", EXIT_USAGE)
    temporary_path = Path(f"{path.resolve()}.{os.getpid()}.tmp")
    try:
        temporary_path.write_bytes(content)
        temporary_path.replace(path.resolve())
    except OSError as error:
        raise CommandFailed(f"cannot write {path}: {error.strerror}") from error
    finally:
        temporary_path.unlink(missing_ok=True)


async def _validate_plan(plan: LayoutPlan, source_name: str) -> None:
    """Check each change that `streamlog apply` plans, without making it.

    Raises CommandFailed if a change is impossible, or if the cluster would refuse it.
    """
    from streamlog.client import ClientError
    from streamlog.tools.cluster_file.layout import CALLS_AT_ONCE

    for change in plan.changes:
        if change.obstacle:
            reason = (
                f"{_error_location_prefix(source_name, change)}cannot {change}: {change.obstacle}"
            )
            raise CommandFailed(f"{reason}; nothing was changed", EXIT_USAGE)

    async def validate(step: PlanStep) -> None:
        try:
            if step.validate is not None:
                await step.validate()
        except ClientError as error:
            if error.retriable:
                raise
            location_prefix = (
                _error_location_prefix(source_name, step.changes[0])
                if len(step.changes) == 1
                else ""
            )
            reason = str(error).removesuffix(FORCE_ADVICE)  # This command has no such option.
            raise CommandFailed(
                f"{location_prefix}cannot {step}: {reason}; nothing was changed"
            ) from error

    await map_concurrently(plan.steps, validate, CALLS_AT_ONCE)


def _error_location_prefix(source_name: str, change: LayoutChange) -> str:
    return f"{source_name}, line {change.line}: " if change.line else ""


def _refuse_data_loss(plan: LayoutPlan, source_name: str, *, dry_run: bool) -> None:
    """Raise CommandFailed if a change that `streamlog apply` plans would lose data.

    In a dry run, only print a note. Deletions are allowed, because the user has asked for them with
    `--prune`.
    """
    for change in plan.changes:
        if change.losses and change.action != "delete":
            message = f"{_error_location_prefix(source_name, change)}altering {change.kind} {change.name} needs"
            message += f" --allow-data-loss, because {change.losses[0]}"
            if not dry_run:
                raise CommandFailed(f"{message}; nothing was changed", EXIT_USAGE)
            print_note(message)


async def _apply_plan(plan: LayoutPlan) -> None:
    from streamlog.client import AccessChange

    applied_count = 0
    change_count = len(plan.changes)
    try:
        with StatusLine() as status:
            for step in plan.steps:
                status.show(f"change {applied_count + 1} of {change_count}: {step}")
                if isinstance(result := await step.apply(), AccessChange):
                    warn_of_unconfirmed_nodes(result)
                applied_count += len(step.changes)
    finally:
        if applied_count < change_count:
            print_note(
                f"stopped after {applied_count} of {format_count(change_count, 'change')}, while trying to"
                f" {plan.changes[applied_count]}; run the command again to make the rest"
            )


def _print_plan(plan: LayoutPlan, *, err: bool) -> None:
    for change in plan.changes:
        lines = [str(change), *(f"  {difference}" for difference in change.differences)]
        lines += (f"  LOSES DATA: {loss}" for loss in change.losses)
        lines += (f"  warning: {warning}" for warning in change.warnings)
        if change.obstacle:
            lines.append(f"  not possible: {change.obstacle}")
        echo("\n".join(map(printable, lines)), err=err)
    for section, names in plan.kept.items():
        print_note(
            f"keeping the {section} that the file does not list (see --prune): {join_first_few(names)}"
        )


def _planned_change_json(change: LayoutChange) -> dict[str, Any]:
    return {
        "action": change.action,
        "kind": change.kind,
        "name": change.name,
        "line": change.line or None,
        "fields": {
            difference.name: {"before": difference.before, "after": difference.after}
            for difference in change.differences
        },
        "data_loss": change.losses,
        "warnings": change.warnings,
        "not_possible": change.obstacle or None,
    }


APPLY = CliCommand(
    "apply",
    apply_cluster_file,
    "streamlog apply -f cluster.yaml --dry-run",
    "streamlog apply -f cluster.yaml --prune acls,quotas --yes",
    "streamlog apply -f cluster.yaml --check -o json",
)
DUMP = CliCommand(
    "dump",
    dump_cluster_file,
    "streamlog dump -f cluster.yaml",
    "streamlog dump --only acls -o json",
)
