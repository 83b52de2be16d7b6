"""The `streamlog profile` commands, which save connection settings under a name."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Annotated, Any

import typer

from streamlog.cli import profiles, security
from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.completion import complete_profiles
from streamlog.cli.confirm import confirm
from streamlog.cli.options import YesFlag
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    OutputOption,
    format_table,
    print_result,
    print_rows,
)
from streamlog.cli.target import parse_addresses, resolve_target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

ProfileArgument = Annotated[
    str,
    typer.Argument(metavar="NAME", help="Name of the profile.", autocompletion=complete_profiles),
]


def _profiles_path() -> Path:
    return profiles.profiles_file(os.environ)


def _profile_row(saved_profiles: profiles.Profiles, name: str) -> dict[str, Any]:
    return {
        "profile": name,
        "bootstrap": saved_profiles.bootstraps[name],
        "current": Cell(
            saved_profiles.current == name, "*" if saved_profiles.current == name else ""
        ),
    }


def create_profile(
    name: Annotated[
        str, typer.Argument(metavar="NAME", help="1 to 64 characters of [a-zA-Z0-9._-].")
    ],
    bootstrap: Annotated[
        str,
        typer.Option(
            "--bootstrap",
            "-b",
            metavar="ADDRESSES",
            help="host:port of one or more nodes, separated by commas.",
        ),
    ],
    use_it: Annotated[
        bool,
        typer.Option(
            "--use", help="Make it the current profile. The first profile always becomes current."
        ),
    ] = False,
    replace: Annotated[
        bool, typer.Option("--replace", help="Overwrite the profile if it exists.")
    ] = False,
    ca_file: Annotated[str | None, security.security_option("ca_file")] = None,
    tls: Annotated[bool | None, security.security_option("tls")] = None,
    cert_file: Annotated[str | None, security.security_option("cert_file")] = None,
    key_file: Annotated[str | None, security.security_option("key_file")] = None,
    user: Annotated[str | None, security.security_option("user")] = None,
    password_file: Annotated[str | None, security.security_option("password_file")] = None,
    mechanism: Annotated[str | None, security.security_option("mechanism")] = None,
    token_file: Annotated[str | None, security.security_option("token_file")] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Save a cluster's addresses and login under a name."""
    texts = _validate_security_options(security.security_options_as_text(locals()))
    profiles.check_profile_name(name)
    addresses = parse_addresses(bootstrap, "--bootstrap")
    saved_profiles = profiles.load_profiles(_profiles_path())
    if name in saved_profiles.bootstraps and not replace:
        raise CommandFailed(
            f"the profile {name!r} exists already ({saved_profiles.bootstraps[name]}); --replace changes it",
            EXIT_USAGE,
        )
    updated_profiles = saved_profiles.with_profile(
        name, ",".join(addresses), use=use_it, security=texts
    )
    profiles.save_profiles(_profiles_path(), updated_profiles)
    current_note = ", the current profile" if updated_profiles.current == name else ""
    print_result(
        f"{name} is {updated_profiles.bootstraps[name]}{current_note}",
        _profile_row(updated_profiles, name),
        output,
    )


def _validate_security_options(security_options: dict[str, str]) -> dict[str, str]:
    """Validate a profile's TLS and login options, and return them with absolute file paths.

    Raises CommandFailed.
    """
    if not security_options:
        return security_options
    from streamlog.client.connections.credential_files import absolute_path
    from streamlog.client.connections.real_environment import build_environment

    options_without_user = {key: text for key, text in security_options.items() if key != "user"}
    try:
        options_to_validate = (
            options_without_user if security.lacks_password(security_options) else security_options
        )
        build_environment("", security.build_security(options_to_validate, ask=False), None)
    except ValueError as error:
        raise CommandFailed(security.replace_argument_names(str(error)), EXIT_USAGE) from None
    return {
        key: str(absolute_path(text)) if "_file" in key else text
        for key, text in security_options.items()
    }


def list_profiles(output: OutputOption = OutputFormat.TABLE) -> None:
    """List profiles."""
    saved_profiles = profiles.load_profiles(_profiles_path())
    rows = [_profile_row(saved_profiles, name) for name in sorted(saved_profiles.bootstraps)]
    print_rows(
        rows,
        output,
        none="no profiles; make one: streamlog profile create NAME --bootstrap HOST:PORT",
    )


def use_profile(name: ProfileArgument, output: OutputOption = OutputFormat.TABLE) -> None:
    """Make a profile the current one."""
    updated_profiles = profiles.load_profiles(_profiles_path()).with_current(name)
    profiles.save_profiles(_profiles_path(), updated_profiles)
    print_result(
        f"commands talk to {name} ({updated_profiles.bootstraps[name]})",
        _profile_row(updated_profiles, name),
        output,
    )


def show_profile(
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="[NAME]",
            help="The profile to show. Default: the cluster that commands use now, and why.",
            autocompletion=complete_profiles,
        ),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show a profile, or which cluster commands use."""
    row: dict[str, Any]
    if name is None:
        target = resolve_target(None, None, os.environ)
        if target.note:
            typer.echo(f"note: {target.note}", err=True)
        row = {"bootstrap": target.bootstrap, "from": target.source}
        security_options = security.merge_security_settings({}, os.environ, target.profile_security)
    else:
        saved_profiles = profiles.load_profiles(_profiles_path())
        saved_profiles.bootstrap_of(name)
        row = _profile_row(saved_profiles, name)
        security_options = dict(saved_profiles.security.get(name, {}))
    lines = [
        format_table([row]),
        *(f"{security.flag_name(key)} {text}" for key, text in security_options.items()),
    ]
    print_result("\n".join(lines), row | security_options, output)


def delete_profile(
    name: ProfileArgument, yes: YesFlag = False, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Delete a profile. The cluster is not affected."""
    saved_profiles = profiles.load_profiles(_profiles_path())
    remaining_profiles = saved_profiles.without_profile(name)
    asyncio.run(confirm(f"delete the profile {name} ({saved_profiles.bootstraps[name]})?", yes=yes))
    profiles.save_profiles(_profiles_path(), remaining_profiles)
    current_note = ", the current profile" if saved_profiles.current == name else ""
    print_result(f"deleted {name}{current_note}", _profile_row(saved_profiles, name), output)


PROFILE = CommandGroup(
    "profile",
    "Manage profiles, which are saved connection settings.",
    CliCommand(
        "create",
        create_profile,
        "streamlog profile create local --bootstrap 127.0.0.1:9092",
        "streamlog profile create prod -b 10.0.0.1:9092,10.0.0.2:9092 --use",
        "streamlog profile create prod -b 10.0.0.1:9092 --ca-file ca.crt --token-file prod.key",
    ),
    CliCommand("list", list_profiles, "streamlog profile list", "streamlog profile list -o json"),
    CliCommand("use", use_profile, "streamlog profile use prod"),
    CliCommand(
        "show", show_profile, "streamlog profile show", "streamlog profile show prod -o json"
    ),
    CliCommand("delete", delete_profile, "streamlog profile delete prod --yes"),
)
