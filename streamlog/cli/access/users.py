"""The `streamlog user` commands."""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.access.changes import ForceFlag, apply_access_change, make_access_alteration
from streamlog.cli.access.new_secret import GeneratedSecret, SaveToOption
from streamlog.cli.access.rows import access_entry_row, entries_of_type, name_list_cell
from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.names import unknown_name_hint
from streamlog.cli.option_groups import OptionGroup
from streamlog.cli.options import DryRunFlag, YesFlag
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    format_table,
    print_result,
    print_rows,
)
from streamlog.cli.security import ask_password
from streamlog.cli.target import TargetCluster
from streamlog.model.access.entries import (
    ANY,
    OIDC_PREFIX,
    ROLE_PREFIX,
    USER_PREFIX,
    Acl,
    ApiKey,
    Quota,
    RoleMember,
    User,
)
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import AccessChange, Admin

PASSWORD_BYTES: Final = 16
LIST_QUEUES_TIMEOUT_S: Final = 3

UserArgument = Annotated[str, typer.Argument(metavar="USER", help="Name of the user.")]


@dataclass(frozen=True, slots=True, kw_only=True)
class PasswordOptions(OptionGroup):
    """The options that say where a user's new password comes from. They exclude each other."""

    save_to: SaveToOption = None
    from_file: Annotated[
        Path | None,
        typer.Option("--new-password-file", metavar="FILE", help="Read the password from a file."),
    ] = None
    prompt: Annotated[
        bool, typer.Option("--prompt", help="Ask for the password at the terminal.")
    ] = False
    without: Annotated[
        bool,
        typer.Option(
            "--no-password",
            help="Set no password. The user can then log in only with an API key or a certificate.",
        ),
    ] = False


def create_user(
    target: TargetCluster,
    name: Annotated[
        str, typer.Argument(metavar="USER", help="1 to 128 characters of [a-zA-Z0-9._@-].")
    ],
    roles: Annotated[
        list[str] | None,
        typer.Option("--role", metavar="ROLE", help="Give the user this role; may be repeated."),
    ] = None,
    *,
    password_options: PasswordOptions,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create a user, by default with a generated password.

    The user has no permissions until an ACL grants them to the user or to one of its roles.
    """
    password, secret = _obtain_password(name, password_options)
    apply_access_change(
        target,
        lambda admin, validate_only: admin.create_user(
            name, password, roles=roles or (), validate_only=validate_only
        ),
        output,
        dry_run=dry_run,
        secret=secret,
    )


def set_password(
    target: TargetCluster,
    name: UserArgument,
    password_options: PasswordOptions,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Replace a user's password, by default with a generated one.

    Sessions and streams that were opened with the old password end. API keys remain valid.
    """
    password, secret = _obtain_password(name, password_options)
    apply_access_change(
        target,
        lambda admin, validate_only: admin.set_password(
            name, password, validate_only=validate_only
        ),
        output,
        dry_run=dry_run,
        yes=yes,
        secret=secret,
    )


def _obtain_password(
    user_name: str, options: PasswordOptions
) -> tuple[str | None, GeneratedSecret | None]:
    """Return the password, and a `GeneratedSecret` if it was generated. Raises CommandFailed."""
    from streamlog.client.connections.credential_files import read_password
    from streamlog.client.security import checked_password
    from streamlog.files.small_files import password_warning

    file_option = "--new-password-file"
    if sum(map(bool, (options.save_to, options.from_file, options.prompt, options.without))) > 1:
        raise CommandFailed(
            f"give only one of --save-to, {file_option}, --prompt and --no-password",
            EXIT_USAGE,
        )
    if options.without:
        return None, None
    if options.prompt:
        typed_password = ask_password(f"new password of {user_name}", file_option)
        if ask_password("the same again", file_option) != typed_password:
            raise CommandFailed("the two passwords differ; nothing was changed", EXIT_USAGE)
        return typed_password, None
    if from_file := options.from_file:
        try:
            file_password = read_password(file_option, from_file, once=True)
            if warning := password_warning(file_password):
                typer.echo(f"note: {file_option} {from_file} {warning}", err=True)
            return checked_password(f"{file_option} {from_file}", file_password), None
        except ValueError as error:
            raise CommandFailed(str(error), EXIT_USAGE) from None
    generated_password = secrets.token_hex(PASSWORD_BYTES)
    return generated_password, GeneratedSecret("password", generated_password, options.save_to)


async def list_users(admin: Admin, output: OutputOption = OutputFormat.TABLE) -> None:
    """List users."""
    entries = await admin.describe_access()
    key_counts_by_user = Counter(key.user for key in entries_of_type(ApiKey, entries))
    roles_by_user: dict[str, list[str]] = {}
    for member in entries_of_type(RoleMember, entries):
        roles_by_user.setdefault(member.user, []).append(member.role)
    rows = [
        {
            **access_entry_row(user),
            "keys": key_counts_by_user[user.name],
            "roles": name_list_cell(roles_by_user.get(user.name, [])),
        }
        for user in entries_of_type(User, entries)
    ]
    print_rows(rows, output, none="no users; make one: streamlog user create NAME")


async def describe_user(
    admin: Admin, name: UserArgument, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Show a user's roles, API keys, ACLs and quota.

    The ACLs include those of the user's roles and those that apply to all users.
    """
    entries = await admin.describe_access()
    users_by_name = {user.name: user for user in entries_of_type(User, entries)}
    if name not in users_by_name and not name.startswith(OIDC_PREFIX):
        raise CommandFailed(
            f"there is no user {name!r}; {unknown_name_hint('user', name, list(users_by_name))}"
        )
    roles = [member.role for member in entries_of_type(RoleMember, entries) if member.user == name]
    principals = {USER_PREFIX + name, USER_PREFIX + ANY, *(ROLE_PREFIX + role for role in roles)}
    user_row = {
        **access_entry_row(users_by_name.get(name, User(name))),
        "roles": name_list_cell(roles),
    }
    key_rows = [
        access_entry_row(key) for key in entries_of_type(ApiKey, entries) if key.user == name
    ]
    acl_rows = [
        access_entry_row(acl)
        for acl in entries_of_type(Acl, entries)
        if acl.principal in principals
    ]
    quota_rows_by_user = {
        quota.user: access_entry_row(quota) for quota in entries_of_type(Quota, entries)
    }
    quota_row = quota_rows_by_user.get(name, quota_rows_by_user.get(ANY))
    tables = [
        format_table(rows)
        for rows in ([user_row], key_rows, acl_rows, [quota_row] if quota_row else [])
        if rows
    ]
    print_result(
        "\n\n".join(tables),
        {**user_row, "keys": key_rows, "acls": acl_rows, "quota": quota_row},
        output,
    )


def delete_user(
    target: TargetCluster,
    name: UserArgument,
    force: ForceFlag = False,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a user with its API keys, roles, ACLs and quota.

    The user's sessions and streams end, and its certificates are refused. Its queues and scheduled
    messages are no longer delivered. Its MQTT sessions, and its subscriptions and delayed messages
    in STOMP and JMS, are deleted.
    """
    remove_user = make_access_alteration(remove=[User(name)], force=force)

    async def warn_and_remove(admin: Admin, validate_only: bool) -> AccessChange:
        if validate_only or yes:  # Otherwise the warning came before the question.
            await _warn_of_owned_queues(admin, name)
            await _warn_of_lost_messages(admin, name)
        return await remove_user(admin, validate_only)

    apply_access_change(target, warn_and_remove, output, dry_run=dry_run, yes=yes)


async def _warn_of_owned_queues(admin: Admin, user: str) -> None:
    """Warn about the user's queues, which stop delivering once their owner is deleted.

    The lookup has a short timeout and its errors are ignored, so that it cannot block the deletion.
    """
    from streamlog.client import ClientError

    with suppress(ClientError, TimeoutError):
        async with asyncio.timeout(LIST_QUEUES_TIMEOUT_S):
            owned_queues = [
                queue.name for queue in await admin.list_queues() if queue.owner == user
            ]
        for queue in owned_queues:
            typer.echo(
                f"warning: {user} owns the queue {queue}, which delivers nothing without its owner;"
                f" to keep it running, run 'streamlog queue alter {queue} --take-ownership'",
                err=True,
            )


async def _warn_of_lost_messages(admin: Admin, user: str) -> None:
    """Warn about the durable subscriptions and MQTT sessions that are deleted with the user.

    The lookup has a short timeout and its errors are ignored, so that it cannot block the deletion.
    """
    from streamlog.client import ClientError
    from streamlog.model.messaging.names import user_queue_name

    durable_queue_prefix = user_queue_name(user, "durable", "")
    with suppress(ClientError, TimeoutError):
        async with asyncio.timeout(LIST_QUEUES_TIMEOUT_S):
            queue_count = sum(
                queue.name.startswith(durable_queue_prefix)
                for queue in await admin.list_messaging_queues()
            )
            session_count = sum(
                session.state != "shared" for session in await admin.list_mqtt_sessions(user=user)
            )
        for count, noun in ((queue_count, "durable subscription"), (session_count, "MQTT session")):
            if count:
                loss_text = f"{format_count(count, noun)}, with any waiting messages"
                typer.echo(f"warning: deleting {user} also deletes {loss_text}", err=True)


COMMANDS = CommandGroup(
    "user",
    "Manage users and their passwords.",
    CliCommand(
        "create",
        create_user,
        "streamlog user create alice --role analysts",
        "streamlog user create shop --save-to shop.password",
    ),
    CliCommand("list", list_users, "streamlog user list"),
    CliCommand("describe", describe_user, "streamlog user describe alice"),
    CliCommand("password", set_password, "streamlog user password alice --prompt"),
    CliCommand("delete", delete_user, "streamlog user delete alice --dry-run"),
)
