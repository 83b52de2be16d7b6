"""The `streamlog key` commands."""

from __future__ import annotations

import re
import secrets
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.access.changes import altering, change
from streamlog.cli.access.new_secret import NewSecret, SaveTo
from streamlog.cli.access.rows import only, row_of
from streamlog.cli.access.users import UserName
from streamlog.cli.command import Command, Group
from streamlog.cli.options import DryRun, Yes
from streamlog.cli.output import Output, OutputOption, show
from streamlog.cli.target import Target
from streamlog.model.access.entries import API_KEY_RANDOM_BYTES, KEY_ID, ApiKey, new_api_key
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.quantity import parse_quantity

if TYPE_CHECKING:
    from streamlog.client import Admin

LIFETIME_MS_MAX: Final = 36_500 * 86_400_000


def _lifetime_ms(text: str) -> int:
    lifetime_ms = None if text.isdigit() else parse_quantity(text, "ms")
    if lifetime_ms is None or not 1_000 <= lifetime_ms <= LIFETIME_MS_MAX:
        raise typer.BadParameter(
            f"{text!r} is not a duration from 1s to 36500d with a unit, such as 90d"
        )
    return lifetime_ms


def create(
    target: Target,
    name: UserName,
    expires_in: Annotated[
        int | None,
        typer.Option(
            metavar="TIME",
            parser=_lifetime_ms,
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
    save_to: SaveTo = None,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Create an API key with the permissions of a user.

    Clients read its token from a file (--token-file). The cluster stores only a hash of the token.
    """
    key, token = new_api_key(name, secrets.token_bytes(API_KEY_RANDOM_BYTES))
    until_ms = time.time_ns() // 1_000_000 + expires_in if expires_in else 0
    key = replace(key, expires_at_ms=until_ms, description=description, shared_access=shared_access)
    change(
        target,
        altering(put=[key]),
        output,
        dry_run=dry_run,
        secret=NewSecret("token", token, save_to),
    )
    if shared_access and not dry_run:
        login = f"SharedAccessKeyName={key.key_id};SharedAccessKey=TOKEN"
        typer.echo(f"Service Bus clients connect with Endpoint=sb://HOST:PORT;{login}", err=True)


async def list_keys(
    admin: Admin,
    name: Annotated[
        str | None, typer.Argument(metavar="[USER]", help="List only this user's keys.")
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """List API keys."""
    keys = only(ApiKey, await admin.describe_access())
    rows = [row_of(key) for key in keys if name in (None, key.user)]
    show(rows, output, none=f"no API keys; make one: streamlog key create {name or 'USER'}")


def delete(
    target: Target,
    ids: Annotated[
        list[str],
        typer.Argument(metavar="KEY...", help="Key ids, as shown by 'streamlog key list'."),
    ],
    yes: Yes = False,
    dry_run: DryRun = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Revoke API keys and end the streams that use them."""
    if not all(re.fullmatch(KEY_ID, each) for each in ids):
        # The value may be a whole token, so it is neither printed nor sent.
        raise CommandFailed(
            "a key id has 16 hexadecimal digits; it is the ID in slk_ID_SECRET", EXIT_USAGE
        )
    change(target, altering(remove=list(map(ApiKey, ids))), output, dry_run=dry_run, yes=yes)


COMMANDS = Group(
    "key",
    "Manage API keys, the tokens that programs log in with.",
    Command("create", create, "streamlog key create shop --expires-in 90d --save-to shop.key"),
    Command("list", list_keys, "streamlog key list", "streamlog key list shop -o json"),
    Command("delete", delete, "streamlog key delete 3f9c2a7d51e08b64"),
)
