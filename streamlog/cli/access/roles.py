"""The `streamlog role` commands. A role exists as long as it has members or ACLs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.access.changes import ForceFlag, apply_access_change, make_access_alteration
from streamlog.cli.access.rows import entries_of_type, name_list_cell
from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.names import unknown_name_hint
from streamlog.cli.options import DryRunFlag, YesFlag
from streamlog.cli.output import OutputFormat, OutputOption, print_rows
from streamlog.cli.target import TargetCluster
from streamlog.model.access.entries import ROLE_PREFIX, AccessEntry, Acl, RoleMember
from streamlog.model.command_failure import CommandFailed

if TYPE_CHECKING:
    from streamlog.client import AccessChange, Admin

_RoleArgument = Annotated[str, typer.Argument(metavar="ROLE", help="Name of the role.")]
_UsersArgument = Annotated[
    list[str],
    typer.Argument(
        metavar="USER...",
        help="One or more users. Write oidc:NAME for a user of the OpenID provider.",
    ),
]


async def _fetch_entries_by_role(admin: Admin) -> dict[str, list[AccessEntry]]:
    """Return the members and ACLs of each role."""
    entries_by_role: dict[str, list[AccessEntry]] = {}
    for entry in await admin.describe_access():
        if isinstance(entry, RoleMember):
            entries_by_role.setdefault(entry.role, []).append(entry)
        elif isinstance(entry, Acl) and entry.principal.startswith(ROLE_PREFIX):
            entries_by_role.setdefault(entry.principal.removeprefix(ROLE_PREFIX), []).append(entry)
    return entries_by_role


async def list_roles(admin: Admin, output: OutputOption = OutputFormat.TABLE) -> None:
    """List roles and their members."""
    rows = [
        {
            "role": role,
            "acls": len(entries_of_type(Acl, entries)),
            "members": name_list_cell(
                [member.user for member in entries_of_type(RoleMember, entries)]
            ),
        }
        for role, entries in sorted((await _fetch_entries_by_role(admin)).items())
    ]
    print_rows(rows, output, none="no roles; make one: streamlog role assign ROLE USER")


def assign_role(
    target: TargetCluster,
    role: _RoleArgument,
    users: _UsersArgument,
    force: ForceFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Give users a role, creating the role if necessary."""
    members = [RoleMember(role, user) for user in users]
    apply_access_change(
        target, make_access_alteration(put=members, force=force), output, dry_run=dry_run
    )


def unassign_role(
    target: TargetCluster,
    role: _RoleArgument,
    users: _UsersArgument,
    force: ForceFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Remove a role from users."""
    members = [RoleMember(role, user) for user in users]
    apply_access_change(
        target, make_access_alteration(remove=members, force=force), output, dry_run=dry_run
    )


def delete_role(
    target: TargetCluster,
    role: _RoleArgument,
    force: ForceFlag = False,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Remove a role from all users, and delete its ACLs."""

    async def alter(admin: Admin, dry: bool) -> AccessChange:
        entries_by_role = await _fetch_entries_by_role(admin)
        if role not in entries_by_role:
            raise CommandFailed(
                f"there is no role {role!r}; {unknown_name_hint('role', role, list(entries_by_role))}"
            )
        return await admin.alter_access(
            remove=entries_by_role[role], force=force, validate_only=dry
        )

    apply_access_change(target, alter, output, dry_run=dry_run, yes=yes)


COMMANDS = CommandGroup(
    "role",
    "Manage roles, which let users share ACLs.",
    CliCommand("list", list_roles, "streamlog role list"),
    CliCommand("assign", assign_role, "streamlog role assign analysts alice bob"),
    CliCommand("unassign", unassign_role, "streamlog role unassign analysts bob"),
    CliCommand("delete", delete_role, "streamlog role delete analysts --dry-run"),
)
