"""The `streamlog quota` commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.access.changes import apply_access_change, make_access_alteration
from streamlog.cli.access.rows import access_entry_row, entries_of_type
from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.options import RATE_MAX, DryRunFlag, number_option
from streamlog.cli.output import OutputFormat, OutputOption, print_rows
from streamlog.cli.target import TargetCluster
from streamlog.model.access.entries import Quota
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.quantity import parse_quantity

if TYPE_CHECKING:
    from streamlog.client import AccessChange, Admin

BYTES_PER_SECOND_MAX: Final = 1 << 40

_UserArgument = Annotated[
    str,
    typer.Argument(
        metavar="USER", help="A user name, or '*' for every user without a quota of its own."
    ),
]


def _parse_bytes_per_second(text: str) -> int:
    rate = parse_quantity(text, "bytes/s")
    if rate is None or not 0 <= rate <= BYTES_PER_SECOND_MAX:
        raise typer.BadParameter(f"{text!r} is not a size from 0 to 1TiB, such as 500KB or 10MiB")
    return rate


def _byte_rate_option(help_text: str) -> Any:
    return typer.Option(metavar="SIZE", parser=_parse_bytes_per_second, help=help_text)


def _count_rate_option(help_text: str) -> Any:
    return number_option(low=0, high=RATE_MAX, meaning=help_text)


def set_quota(
    target: TargetCluster,
    name: _UserArgument,
    produce: Annotated[
        int | None, _byte_rate_option("Bytes per second that the user may write, such as 10MiB.")
    ] = None,
    fetch: Annotated[
        int | None, _byte_rate_option("Bytes per second that the user may read.")
    ] = None,
    calls: Annotated[int | None, _count_rate_option("Calls per second.")] = None,
    changes: Annotated[int | None, _count_rate_option("Metadata changes per second.")] = None,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Set a user's rate limits on each node.

    0 means unlimited. Rates that you leave out keep their value in the user's own quota. The quota
    of '*' does not apply to a user that has its own.
    """
    requested_rates = (produce, fetch, calls, changes)
    if all(rate is None for rate in requested_rates):
        raise CommandFailed("name a rate: --produce, --fetch, --calls or --changes", EXIT_USAGE)

    async def alter(admin: Admin, dry: bool) -> AccessChange:
        quotas_by_user = {
            quota.user: quota for quota in entries_of_type(Quota, await admin.describe_access())
        }
        current_rates = quotas_by_user.get(name, Quota(name)).rates.values()
        rates = (
            old_rate if new_rate is None else new_rate
            for old_rate, new_rate in zip(current_rates, requested_rates, strict=True)
        )
        return await admin.alter_access(put=[Quota(name, *rates)], validate_only=dry)

    apply_access_change(target, alter, output, dry_run=dry_run)


async def list_quotas(admin: Admin, output: OutputOption = OutputFormat.TABLE) -> None:
    """List quotas."""
    rows = [
        access_entry_row(quota) for quota in entries_of_type(Quota, await admin.describe_access())
    ]
    print_rows(rows, output, none="no quotas; 'streamlog quota set' makes one")


def delete_quota(
    target: TargetCluster,
    name: _UserArgument,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a user's quota, so that the quota of '*' applies."""
    apply_access_change(
        target, make_access_alteration(remove=[Quota(name)]), output, dry_run=dry_run
    )


COMMANDS = CommandGroup(
    "quota",
    "Manage the rate limits of users.",
    CliCommand(
        "set",
        set_quota,
        "streamlog quota set shop --produce 10MiB --fetch 50MiB",
        "streamlog quota set '*' --changes 5",
    ),
    CliCommand("list", list_quotas, "streamlog quota list"),
    CliCommand("delete", delete_quota, "streamlog quota delete shop"),
)
