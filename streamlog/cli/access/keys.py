"""The `streamlog key` commands."""

from __future__ import annotations

import re
import secrets
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.access.changes import apply_access_change, make_access_alteration
from streamlog.cli.access.new_secret import GeneratedSecret, SaveToOption
from streamlog.cli.access.rows import access_entry_row, entries_of_type
from streamlog.cli.access.users import UserArgument
from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.options import DryRunFlag, YesFlag
from streamlog.cli.output import OutputFormat, OutputOption, print_rows
from streamlog.cli.target import TargetCluster
from streamlog.model.access.entries import API_KEY_RANDOM_BYTES, KEY_ID_PATTERN, ApiKey, new_api_key
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.quantity import parse_quantity

if TYPE_CHECKING:
    from streamlog.client import Admin

LIFETIME_MS_MAX: Final = 36_500 * 86_400_000


def _parse_lifetime_ms(text: str) -> int:
    lifetime_ms = None if text.isdigit() else parse_quantity(text, "ms")
    if lifetime_ms is None or not 1_000 <= lifetime_ms <= LIFETIME_MS_MAX:
        raise typer.BadParameter(
            f"{text!r} is not a duration from 1s to 36500d with a unit, such as 90d"
        )
    return lifetime_ms


def create_key(
    target: TargetCluster,
    name: UserArgument,
    expires_in: Annotated[
        int | None,
        typer.Option(
            metavar="TIME",
            parser=_parse_lifetime_ms,
            help="How long the key is valid, such as 12h or 90d. Default: forever.",
        ),
    ] = None,
    description: Annotated[
        str, typer.Option(metavar="TEXT", help="A note on the key's purpose.")
    ] = "",
    shared_access: Annotated[
        bool,
        typer.Option(
            "--shared-access",
            help="Let Service Bus clients use the key as a SharedAccessKey. Anyone who can read a"
            " node's disk or a backup can then log in to Service Bus as this key.",
        ),
    ] = False,
    save_to: SaveToOption = None,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create an API key with the permissions of a user.

    Clients read its token from a file (--token-file). The cluster stores only a hash of the token.
    """
    api_key, token = new_api_key(name, secrets.token_bytes(API_KEY_RANDOM_BYTES))
    expires_at_ms = time.time_ns() // 1_000_000 + expires_in if expires_in else 0
    api_key = replace(
        api_key, expires_at_ms=expires_at_ms, description=description, shared_access=shared_access
    )
    apply_access_change(
        target,
        make_access_alteration(put=[api_key]),
        output,
        dry_run=dry_run,
        secret=GeneratedSecret("token", token, save_to),
    )
    if shared_access and not dry_run:
        connection_string_credentials = (
            f"SharedAccessKeyName={api_key.key_id};SharedAccessKey=TOKEN"
        )
        typer.echo(
            f"Service Bus clients connect with Endpoint=sb://HOST:PORT;{connection_string_credentials}",
            err=True,
        )


async def list_keys(
    admin: Admin,
    name: Annotated[
        str | None, typer.Argument(metavar="[USER]", help="List only this user's keys.")
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List API keys."""
    keys = entries_of_type(ApiKey, await admin.describe_access())
    rows = [access_entry_row(key) for key in keys if name in (None, key.user)]
    print_rows(rows, output, none=f"no API keys; make one: streamlog key create {name or 'USER'}")


def delete_keys(
    target: TargetCluster,
    ids: Annotated[
        list[str],
        typer.Argument(metavar="KEY...", help="Key ids, as shown by 'streamlog key list'."),
    ],
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Revoke API keys and end the streams that use them."""
    if not all(re.fullmatch(KEY_ID_PATTERN, key_id) for key_id in ids):
        # The value may be a whole token, so it is neither printed nor sent.
        raise CommandFailed(
            "a key id has 16 hexadecimal digits; it is the ID in slk_ID_SECRET", EXIT_USAGE
        )
    apply_access_change(
        target,
        make_access_alteration(remove=list(map(ApiKey, ids))),
        output,
        dry_run=dry_run,
        yes=yes,
    )


COMMANDS = CommandGroup(
    "key",
    "Manage API keys, the tokens that programs log in with.",
    CliCommand(
        "create", create_key, "streamlog key create shop --expires-in 90d --save-to shop.key"
    ),
    CliCommand("list", list_keys, "streamlog key list", "streamlog key list shop -o json"),
    CliCommand("delete", delete_keys, "streamlog key delete 3f9c2a7d51e08b64"),
)
