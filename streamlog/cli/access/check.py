"""The `streamlog access` commands."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.access.acl_options import ResourceOptions
from streamlog.cli.access.rows import access_entry_row, name_list_cell
from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    OutputOption,
    format_table,
    print_note,
    print_result,
    print_rows,
)
from streamlog.model.access.entries import USER_PREFIX
from streamlog.model.command_failure import CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Admin

_NOTES_BY_UNSECURED_MODE: Final = {
    "off": "everybody may do everything",
    "optional": "clients that do not log in may do everything",
}
"""The authentication modes in which ACLs do not restrict every client, each with what it allows."""


async def check_access(
    admin: Admin,
    user: Annotated[
        str,
        typer.Option(
            "--user",
            metavar="NAME",
            help="The user to check. In this command, use --login to log in. Default: every "
            "principal that an ACL names.",
        ),
    ] = "",
    *,
    options: ResourceOptions,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show who may do what with a resource, and why.

    The resource does not have to exist. Roles that come from a JWT are not taken into account.
    """
    from streamlog.client import ClientError

    resources = options.to_resources()
    try:
        decisions = [
            (resource_type, name, decision)
            for resource_type, name in resources
            for decision in await admin.check_access(
                resource_type, name, user=user.removeprefix(USER_PREFIX)
            )
        ]
    except ClientError as error:
        if error.reason not in ("AUTHENTICATION_FAILED", "AUTHENTICATION_REQUIRED"):
            raise
        raise CommandFailed(
            f"{error}; in this command, --user only names the user to check, so give --login NAME"
            " to log in with a password"
        ) from error
    rows = [
        {
            "resource": kind.name.lower(),
            "name": name,
            "principal": decision.principal,
            "operation": decision.operation.name,
            "allowed": decision.allowed,
            "acl": Cell(
                decision.acl and access_entry_row(decision.acl),
                str(decision.acl or "none allows it"),
            ),
        }
        for kind, name, decision in decisions
    ]
    print_rows(rows, output, none="no ACL allows anybody anything there")
    authentication_mode = (await admin.who_am_i()).authentication
    if authentication_mode in _NOTES_BY_UNSECURED_MODE:
        print_note(
            f"authentication is {authentication_mode}: {_NOTES_BY_UNSECURED_MODE[authentication_mode]}"
        )


async def whoami(admin: Admin, output: OutputOption = OutputFormat.TABLE) -> None:
    """Show the identity that you are logged in with."""
    identity = await admin.who_am_i()
    row = {**asdict(identity), "roles": name_list_cell(list(identity.roles))}
    print_result(format_table([row]), row, output)


COMMANDS = CommandGroup(
    "access",
    "Check permissions and show your identity.",
    CliCommand(
        "check",
        check_access,
        "streamlog access check --user alice --topic orders",
        "streamlog access check --cluster",
    ),
    CliCommand("whoami", whoami, "streamlog access whoami"),
)
