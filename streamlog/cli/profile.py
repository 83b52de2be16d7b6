"""The `streamlog profile` commands, which save connection settings under a name."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Annotated, Any

import typer

from streamlog.cli import profiles, security
from streamlog.cli.command import Command, Group
from streamlog.cli.completion import complete_profiles
from streamlog.cli.confirm import confirm
from streamlog.cli.options import Yes
from streamlog.cli.output import Cell, Output, OutputOption, say, show, table
from streamlog.cli.target import parse_addresses, resolve_target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

Name = Annotated[
    str,
    typer.Argument(metavar="NAME", help="Name of the profile.", autocompletion=complete_profiles),
]


def _path() -> Path:
    return profiles.profiles_file(os.environ)


def _row(known: profiles.Profiles, name: str) -> dict[str, Any]:
    return {
        "profile": name,
        "bootstrap": known.bootstraps[name],
        "current": Cell(known.current == name, "*" if known.current == name else ""),
    }


def create(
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
    ca_file: Annotated[str | None, security.option("ca_file")] = None,
    tls: Annotated[bool | None, security.option("tls")] = None,
    cert_file: Annotated[str | None, security.option("cert_file")] = None,
    key_file: Annotated[str | None, security.option("key_file")] = None,
    user: Annotated[str | None, security.option("user")] = None,
    password_file: Annotated[str | None, security.option("password_file")] = None,
    mechanism: Annotated[str | None, security.option("mechanism")] = None,
    token_file: Annotated[str | None, security.option("token_file")] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Save a cluster's addresses and login under a name."""
    texts = _checked(security.texts_of(locals()))
    profiles.check_name(name)
    addresses = parse_addresses(bootstrap, "--bootstrap")
    known = profiles.load(_path())
    if name in known.bootstraps and not replace:
        raise CommandFailed(
            f"the profile {name!r} exists already ({known.bootstraps[name]}); --replace changes it",
            EXIT_USAGE,
        )
    changed = known.with_profile(name, ",".join(addresses), use=use_it, security=texts)
    profiles.save(_path(), changed)
    current = ", the current profile" if changed.current == name else ""
    say(f"{name} is {changed.bootstraps[name]}{current}", _row(changed, name), output)


def _checked(texts: dict[str, str]) -> dict[str, str]:
    """Validate the security options, and make their paths absolute. Raises CommandFailed."""
    if not texts:
        return texts
    from streamlog.client.connections.credential_files import located
    from streamlog.client.connections.real_environment import environment_of

    at_hand = {key: text for key, text in texts.items() if key != "user"}
    try:
        given = at_hand if security.lacks_password(texts) else texts
        environment_of("", security.security_of(given, ask=False), None)
    except ValueError as error:
        raise CommandFailed(security.with_flags(str(error)), EXIT_USAGE) from None
    return {key: str(located(text)) if "_file" in key else text for key, text in texts.items()}


def list_profiles(output: OutputOption = Output.TABLE) -> None:
    """List profiles."""
    known = profiles.load(_path())
    rows = [_row(known, name) for name in sorted(known.bootstraps)]
    show(
        rows,
        output,
        none="no profiles; make one: streamlog profile create NAME --bootstrap HOST:PORT",
    )


def use(name: Name, output: OutputOption = Output.TABLE) -> None:
    """Make a profile the current one."""
    known = profiles.load(_path()).using(name)
    profiles.save(_path(), known)
    say(f"commands talk to {name} ({known.bootstraps[name]})", _row(known, name), output)


def show_profile(
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="[NAME]",
            help="The profile to show. Default: the cluster that commands use now, and why.",
            autocompletion=complete_profiles,
        ),
    ] = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Show a profile, or which cluster commands use."""
    row: dict[str, Any]
    if name is None:
        target = resolve_target(None, None, os.environ)
        if target.note:
            typer.echo(f"note: {target.note}", err=True)
        row = {"bootstrap": target.bootstrap, "from": target.source}
        texts = security.merged({}, os.environ, target.of_profile)
    else:
        known = profiles.load(_path())
        known.bootstrap(name)
        row, texts = _row(known, name), dict(known.security.get(name, {}))
    lines = [table([row]), *(f"{security.flag_of(key)} {text}" for key, text in texts.items())]
    say("\n".join(lines), row | texts, output)


def delete(name: Name, yes: Yes = False, output: OutputOption = Output.TABLE) -> None:
    """Delete a profile. The cluster is not affected."""
    known = profiles.load(_path())
    rest = known.without(name)
    asyncio.run(confirm(f"delete the profile {name} ({known.bootstraps[name]})?", yes=yes))
    profiles.save(_path(), rest)
    current = ", the current profile" if known.current == name else ""
    say(f"deleted {name}{current}", _row(known, name), output)


PROFILE = Group(
    "profile",
    "Manage profiles, which are saved connection settings.",
    Command(
        "create",
        create,
        "streamlog profile create local --bootstrap 127.0.0.1:9092",
        "streamlog profile create prod -b 10.0.0.1:9092,10.0.0.2:9092 --use",
        "streamlog profile create prod -b 10.0.0.1:9092 --ca-file ca.crt --token-file prod.key",
    ),
    Command("list", list_profiles, "streamlog profile list", "streamlog profile list -o json"),
    Command("use", use, "streamlog profile use prod"),
    Command("show", show_profile, "streamlog profile show", "streamlog profile show prod -o json"),
    Command("delete", delete, "streamlog profile delete prod --yes"),
)
