"""The `streamlog role` commands. A role exists as long as it has members or ACLs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.access.changes import Force, altering, change
from streamlog.cli.access.rows import names_cell, only
from streamlog.cli.command import Command, Group
from streamlog.cli.names import hint
from streamlog.cli.options import DryRun, Yes
from streamlog.cli.output import Output, OutputOption, show
from streamlog.cli.target import Target
from streamlog.model.access.entries import ROLE, AccessEntry, Acl, RoleMember
from streamlog.model.command_failure import CommandFailed

if TYPE_CHECKING:
    from streamlog.client import AccessChange, Admin

_Role = Annotated[str, typer.Argument(metavar="ROLE", help="Name of the role.")]
_Users = Annotated[
    list[str],
    typer.Argument(
        metavar="USER...",
        help="One or more users. Write oidc:NAME for a user of the OpenID provider.",
    ),
]


async def _roles(admin: Admin) -> dict[str, list[AccessEntry]]:
    """Return the members and ACLs of each role."""
    roles: dict[str, list[AccessEntry]] = {}
    for entry in await admin.describe_access():
        if isinstance(entry, RoleMember):
            roles.setdefault(entry.role, []).append(entry)
        elif isinstance(entry, Acl) and entry.principal.startswith(ROLE):
            roles.setdefault(entry.principal.removeprefix(ROLE), []).append(entry)
    return roles


async def list_roles(admin: Admin, output: OutputOption = Output.TABLE) -> None:
    """List roles and their members."""
    rows = [
        {
            "role": role,
            "acls": len(only(Acl, entries)),
            "members": names_cell([member.user for member in only(RoleMember, entries)]),
        }
        for role, entries in sorted((await _roles(admin)).items())
    ]
    show(rows, output, none="no roles; make one: streamlog role assign ROLE USER")


def assign(
    target: Target,
    role: _Role,
    users: _Users,
    force: Force = False,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Give users a role, creating the role if necessary."""
    members = [RoleMember(role, user) for user in users]
    change(target, altering(put=members, force=force), output, dry_run=dry_run)


def unassign(
    target: Target,
    role: _Role,
    users: _Users,
    force: Force = False,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Remove a role from users."""
    members = [RoleMember(role, user) for user in users]
    change(target, altering(remove=members, force=force), output, dry_run=dry_run)


def delete(
    target: Target,
    role: _Role,
    force: Force = False,
    yes: Yes = False,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Remove a role from all users, and delete its ACLs."""

    async def alter(admin: Admin, dry: bool) -> AccessChange:
        roles = await _roles(admin)
        if role not in roles:
            raise CommandFailed(f"there is no role {role!r}; {hint('role', role, list(roles))}")
        return await admin.alter_access(remove=roles[role], force=force, validate_only=dry)

    change(target, alter, output, dry_run=dry_run, yes=yes)


COMMANDS = Group(
    "role",
    "Manage roles, which let users share ACLs.",
    Command("list", list_roles, "streamlog role list"),
    Command("assign", assign, "streamlog role assign analysts alice bob"),
    Command("unassign", unassign, "streamlog role unassign analysts bob"),
    Command("delete", delete, "streamlog role delete analysts --dry-run"),
)
