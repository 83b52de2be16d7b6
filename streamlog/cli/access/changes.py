"""Previews, confirms, applies and reports a change to users, API keys, roles, ACLs or quotas."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import nullcontext
from typing import TYPE_CHECKING, Annotated, Any

import typer

from streamlog.cli.access.new_secret import GeneratedSecret
from streamlog.cli.access.rows import ENTRY_KIND_NAMES, access_entry_row
from streamlog.cli.confirm import confirm
from streamlog.cli.output import OutputFormat, echo, print_result
from streamlog.cli.remote import new_admin_client, run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.access.entries import AccessEntry
from streamlog.model.command_failure import CommandFailed

if TYPE_CHECKING:
    from streamlog.client import AccessChange, Admin

AccessAlteration = Callable[["Admin", bool], Awaitable["AccessChange"]]
"""A function that changes users, API keys, roles, ACLs or quotas through an `Admin` client.

If its second argument is True, it only validates the change.
"""

ForceFlag = Annotated[
    bool,
    typer.Option("--force", help="Make the change even if it leaves you unable to manage access."),
]


def make_access_alteration(
    *, put: Sequence[AccessEntry] = (), remove: Sequence[AccessEntry] = (), force: bool = False
) -> AccessAlteration:
    """Return a function that calls `Admin.alter_access` to add `put` and to remove `remove`."""
    return lambda admin, validate_only: admin.alter_access(
        put=put, remove=remove, force=force, validate_only=validate_only
    )


def apply_access_change(
    target: TargetCluster,
    alter: AccessAlteration,
    output: OutputFormat,
    *,
    dry_run: bool,
    yes: bool = True,
    secret: GeneratedSecret | None = None,
) -> None:
    """Apply a change to users, API keys, roles, ACLs or quotas, and print the result.

    Unless `yes` is set, the user must confirm the change first. `secret` is a password or key that
    was generated for this change. Raises CommandFailed or typer.Abort.
    """
    from streamlog.client import ClientError

    async def work() -> AccessChange:
        async with new_admin_client(target) as admin:
            if dry_run:
                return await alter(admin, True)
            if not yes:
                echo(
                    "\n".join(_format_change_lines(await alter(admin, True), done=False)), err=True
                )
                await confirm(f"apply these changes at {target.bootstrap}?", yes=False)
            try:
                with secret.preserve_on_failure() if secret else nullcontext():
                    return await alter(admin, False)
            except ClientError as error:
                if error.indefinite:
                    raise CommandFailed(
                        f"{error}; the change may still have been applied"
                    ) from error
                raise

    _print_change(
        run_command(work(), target),
        {} if dry_run or not secret else secret.output_fields,
        dry_run,
        output,
    )


def _print_change(
    access_change: AccessChange,
    secret_output_fields: dict[str, str],
    dry_run: bool,
    output: OutputFormat,
) -> None:
    lines = _format_change_lines(access_change, done=not dry_run)
    lines += [f"{name.replace('_', ' ')}: {value}" for name, value in secret_output_fields.items()]
    json_result = {
        "added": _entry_rows(access_change.added),
        "removed": _entry_rows(access_change.removed),
        "unconfirmed_nodes": access_change.unconfirmed_node_ids,
        "dry_run": dry_run,
        **secret_output_fields,
    }
    print_result("\n".join(lines), json_result, output)
    warn_of_unconfirmed_nodes(access_change)


def warn_of_unconfirmed_nodes(access_change: AccessChange) -> None:
    """Warn about each node that has not confirmed an access change, and may still use the old rules."""
    for node_id in access_change.unconfirmed_node_ids:
        echo(
            f"warning: node {node_id} has not confirmed the change; if that node is running "
            "but cut off, it uses the old rules until it catches up (see 'streamlog "
            "cluster status')",
            err=True,
        )


def _entry_rows(entries: Sequence[AccessEntry]) -> list[dict[str, Any]]:
    return [{"kind": ENTRY_KIND_NAMES[type(entry)], **access_entry_row(entry)} for entry in entries]


def _format_change_lines(access_change: AccessChange, *, done: bool) -> list[str]:
    """Return one line of text for each added, removed or changed entry. `done` is False in a preview."""
    added_entries, removed_entries = (
        dict.fromkeys(map(str, entries)) for entries in (access_change.added, access_change.removed)
    )
    remove_verb, add_verb, alter_verb = (
        ("removed", "added", "changed") if done else ("would remove", "would add", "would change")
    )
    lines = [f"{remove_verb}: {text}" for text in removed_entries if text not in added_entries]
    lines += [
        f"{alter_verb if text in removed_entries else add_verb}: {text}" for text in added_entries
    ]
    return lines or ["nothing to change: it is so already"]
