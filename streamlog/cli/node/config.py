"""The `streamlog config` commands, which inspect a node's settings without starting it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Any

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.node.settings import given, with_options
from streamlog.cli.output import Output, OutputOption, counted, show, show_json
from streamlog.model.command_failure import CommandFailed
from streamlog.model.redaction import redact_urls
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.model.settings.setting import readable
from streamlog.node.process.resolved_settings import check_settings, resolve, unknown_variables
from streamlog.node.process.setting_names import ENVIRONMENT_PREFIX

_IGNORED = typer.Option(
    help="Accepted for compatibility with 'streamlog server', and ignored.", hidden=True
)


def show_settings(
    *,
    config: Annotated[
        Path | None,
        typer.Option(envvar=f"{ENVIRONMENT_PREFIX}CONFIG", help="TOML file of settings."),
    ] = None,
    changed: Annotated[
        bool, typer.Option("--changed", help="Show only settings that differ from their default.")
    ] = False,
    output: OutputOption = Output.TABLE,
    data_dir: Annotated[Path | None, _IGNORED] = None,
    log_format: Annotated[str | None, _IGNORED] = None,
    log_level: Annotated[str | None, _IGNORED] = None,
    **settings: Any,
) -> None:
    """Show each setting of a node, and where it comes from.

    The command takes the options of 'streamlog server' and shows the settings that a node would run
    with. A change to a live setting takes effect on SIGHUP. Other changes take effect at the next
    start.
    """
    del data_dir, log_format, log_level
    resolved = resolve(given(settings), os.environ, config)
    for note in unknown_variables(os.environ):
        typer.echo(f"note: {note}", err=True)
    chosen = [each for each in resolved.settings.values() if each.changed or not changed]
    if output is Output.JSON:
        show_json(
            [
                {
                    "setting": each.key,
                    "value": redact_urls(each.value),
                    "default": each.default,
                    "live": NODE_SETTINGS[each.key].live,
                    "origin": {"kind": each.origin.kind, "name": each.origin.name or None},
                }
                for each in chosen
            ]
        )
        return
    show(
        [
            {
                "setting": each.key,
                "value": readable(NODE_SETTINGS, each.key, redact_urls(each.value)) or '""',
                "change": "live" if NODE_SETTINGS[each.key].live else "restart",
                "from": str(each.origin),
            }
            for each in chosen
        ],
        output,
        none="every setting is at its default",
    )


def check(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="TOML file of settings.")],
    *,
    output: OutputOption = Output.TABLE,
    **settings: Any,
) -> None:
    """Check a node's configuration file.

    The command reports every problem, and exits with code 1 if there is one. It also checks that
    the files that the settings name exist and can be read, so run it as the node's user and in the
    node's working directory. Options and environment variables apply as they do for 'streamlog
    server'.
    """
    found, notes, count = check_settings(given(settings), os.environ, file)
    for note in notes:
        typer.echo(f"note: {note}", err=True)
    if output is Output.JSON:
        show_json({"file": str(file), "problems": found})
    else:
        for problem in found:
            typer.echo(problem)
    if found:
        raise CommandFailed(f"{file}: {counted(len(found), 'problem')}")
    if output is Output.TABLE:
        typer.echo(f"{file}: {counted(count, 'setting')}, nothing wrong")


CONFIG = Group(
    "config",
    "Show and check the settings of a node.",
    Command(
        "show",
        with_options(show_settings),
        "streamlog config show",
        "streamlog config show --changed",
        "streamlog config show --config node.toml --election-timeout-ms 500 -o json",
    ),
    Command(
        "check",
        with_options(check),
        "streamlog config check node.toml",
        "streamlog config check node.toml --node-id 2",
    ),
)
