"""The `streamlog servicebus` commands."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.options import DryRunFlag
from streamlog.cli.output import OutputFormat, OutputOption, print_note, print_result
from streamlog.cli.remote import new_admin_client, run_command
from streamlog.cli.target import TargetCluster


def apply_emulator_config(
    target: TargetCluster,
    file: Annotated[
        Path,
        typer.Argument(metavar="FILE", help="The emulator's Config.json, or - for standard input."),
    ],
    ignore_unsupported: Annotated[
        bool,
        typer.Option(
            "--ignore-unsupported",
            help="Leave out unsupported settings, such as rule actions, instead of refusing the file.",
        ),
    ] = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create queues, topics, subscriptions and rules.

    FILE has the format of the Config.json of Microsoft's Service Bus emulator. The command checks the
    whole file before it changes anything, and you can repeat it.

    Each subscription in the file ends up with exactly the rules in the file. Entities and messages
    are never deleted. The settings of an existing queue or subscription cannot be changed.
    """
    from streamlog.tools.servicebus.apply import apply_changes, plan_changes
    from streamlog.tools.servicebus.config import parse_config
    from streamlog.tools.servicebus.document import load_document

    config = parse_config(load_document(file), ignore_unsupported=ignore_unsupported)
    for unsupported_note in config.unsupported:
        print_note(f"{unsupported_note}, so it is left out")

    async def work() -> None:
        async with new_admin_client(target) as admin:
            changes = await plan_changes(admin, config)
            try:
                await apply_changes(admin, [] if dry_run else changes)
            except BaseException:
                print_note("the file may be applied only in part; run the command again to finish")
                raise
        lines = [
            f"would {change.verb} {change.label}" if dry_run else f"{change.verb}d {change.label}"
            for change in changes
        ]
        json_result = {"changes": [change._asdict() for change in changes], "dry_run": dry_run}
        print_result(
            "\n".join(lines) or "the cluster already matches the file", json_result, output
        )

    run_command(work(), target)


SERVICEBUS = CommandGroup(
    "servicebus",
    "Create entities for Azure Service Bus clients.",
    CliCommand(
        "apply",
        apply_emulator_config,
        "streamlog servicebus apply Config.json --dry-run",
        "streamlog servicebus apply Config.json",
    ),
)
