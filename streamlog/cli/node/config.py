"""The `streamlog config` commands, which inspect a node's settings without starting it."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated, Any

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.node.settings import settings_from_options, with_setting_options
from streamlog.cli.output import OutputFormat, OutputOption, format_count, print_json, print_rows
from streamlog.model.command_failure import CommandFailed
from streamlog.model.redaction import redact_urls
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.model.settings.setting import format_for_display
from streamlog.node.process.resolved_settings import (
    check_settings,
    resolve_settings,
    unknown_variable_notes,
)
from streamlog.node.process.setting_names import ENVIRONMENT_PREFIX

_IGNORED_SERVER_OPTION = typer.Option(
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
    output: OutputOption = OutputFormat.TABLE,
    data_dir: Annotated[Path | None, _IGNORED_SERVER_OPTION] = None,
    log_format: Annotated[str | None, _IGNORED_SERVER_OPTION] = None,
    log_level: Annotated[str | None, _IGNORED_SERVER_OPTION] = None,
    **settings: Any,
) -> None:
    """Show each setting of a node, and where it comes from.

    The command takes the options of 'streamlog server' and shows the settings that a node would run
    with. A change to a live setting takes effect on SIGHUP. Other changes take effect at the next
    start.
    """
    del data_dir, log_format, log_level
    resolved_settings = resolve_settings(settings_from_options(settings), os.environ, config)
    for note in unknown_variable_notes(os.environ):
        typer.echo(f"note: {note}", err=True)
    shown_settings = [
        setting
        for setting in resolved_settings.settings.values()
        if setting.differs_from_default or not changed
    ]
    if output is OutputFormat.JSON:
        print_json(
            [
                {
                    "setting": setting.key,
                    "value": redact_urls(setting.value),
                    "default": setting.default,
                    "live": NODE_SETTINGS[setting.key].live,
                    "origin": {"kind": setting.origin.kind, "name": setting.origin.name or None},
                }
                for setting in shown_settings
            ]
        )
        return
    print_rows(
        [
            {
                "setting": setting.key,
                "value": format_for_display(NODE_SETTINGS, setting.key, redact_urls(setting.value))
                or '""',
                "change": "live" if NODE_SETTINGS[setting.key].live else "restart",
                "from": str(setting.origin),
            }
            for setting in shown_settings
        ],
        output,
        none="every setting is at its default",
    )


def check_config_file(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="TOML file of settings.")],
    *,
    output: OutputOption = OutputFormat.TABLE,
    **settings: Any,
) -> None:
    """Check a node's configuration file.

    The command reports every problem, and exits with code 1 if there is one. It also checks that
    the files that the settings name exist and can be read, so run it as the node's user and in the
    node's working directory. Options and environment variables apply as they do for 'streamlog
    server'.
    """
    problems, notes, setting_count = check_settings(
        settings_from_options(settings), os.environ, file
    )
    for note in notes:
        typer.echo(f"note: {note}", err=True)
    if output is OutputFormat.JSON:
        print_json({"file": str(file), "problems": problems})
    else:
        for problem in problems:
            typer.echo(problem)
    if problems:
        raise CommandFailed(f"{file}: {format_count(len(problems), 'problem')}")
    if output is OutputFormat.TABLE:
        typer.echo(f"{file}: {format_count(setting_count, 'setting')}, nothing wrong")


CONFIG = CommandGroup(
    "config",
    "Show and check the settings of a node.",
    CliCommand(
        "show",
        with_setting_options(show_settings),
        "streamlog config show",
        "streamlog config show --changed",
        "streamlog config show --config node.toml --election-timeout-ms 500 -o json",
    ),
    CliCommand(
        "check",
        with_setting_options(check_config_file),
        "streamlog config check node.toml",
        "streamlog config check node.toml --node-id 2",
    ),
)
