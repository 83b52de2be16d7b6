"""Generates `docs/reference/commands.md` from the commands' help.

`docs/developers/command-line.md` describes what the commands have in common. Options that are node
settings are left out, because `docs/reference/configuration.md` lists them.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import typer.main

from streamlog.cli.main import build
from streamlog.cli.remote import CONNECTION_OPTIONS
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.node.process.setting_names import setting_flag

_HEAD: Final = """# Commands

This page lists every command with its options, as `--help` prints them.
[The command line](../developers/command-line.md) explains what all commands have in common: choosing a cluster, TLS and login, exit codes, positions in a log, templates and JSON output.
`[CONNECTION]` stands for `--bootstrap`, `--profile` and the [options for TLS and login](../developers/command-line.md#tls-and-login).
"""
_SETTINGS: Final = """Every node setting in [Configuration](configuration.md) is also an option. Replace each `.` in its
name with `-`, so that `retention.check.ms` becomes `--retention-check-ms`.
"""
_SETTING_FLAGS: Final = frozenset(map(setting_flag, NODE_SETTINGS))
_SETTINGS_MANY: Final = 10
"""A command with more setting options than this is taken to have all node settings."""
_EVERYWHERE: Final = frozenset({"--help"})
_ADDED_BY_TYPER: Final = re.compile(r" +\[(?=required|default: |env var: )")


def render() -> str:
    """Return the whole page as Markdown."""
    root: Any = typer.main.get_command(build())
    commands = list(leaves(root))
    contents = [
        f"| [{path}](#{path.replace(' ', '-')}) | {_short(each)} |" for path, each in commands
    ]
    sections = [_section(path, command) for path, command in commands]
    return "\n".join([_HEAD, "| command | what it does |", "|---|---|", *contents, "", *sections])


def leaves(command: Any, path: str = "streamlog") -> Iterator[tuple[str, Any]]:
    """Yield the full name and the object of every runnable command, in the order of the help."""
    if not hasattr(command, "commands"):
        yield path, command
        return
    for name, each in command.commands.items():
        if not each.hidden:
            yield from leaves(each, f"{path} {name}")


def _short(command: Any) -> str:
    return str(command.get_short_help_str(limit=1_000))


def _section(path: str, command: Any) -> str:
    context = command.make_context(path, [], resilient_parsing=True)
    parameters = [each for each in command.params if not _EVERYWHERE & set(each.opts)]
    arguments = [each for each in parameters if each.param_type_name == "argument"]
    options = [each for each in parameters if each.param_type_name == "option"]
    settings = [each for each in options if _SETTING_FLAGS & set(each.opts)]
    has_settings = len(settings) > _SETTINGS_MANY
    if has_settings:
        options = [each for each in options if each not in settings]
    connects = any(each.name == "profile" for each in options)
    if connects:
        # --user is hidden unless the command defines it.
        shared = CONNECTION_OPTIONS.keys() - {"user"}
        options = [each for each in options if each.name not in shared]
    usage = " ".join([path, *(each.metavar or each.name.upper() for each in arguments)])
    usage += " [OPTIONS] [CONNECTION]" if connects else " [OPTIONS]"
    parts = [f"## {path}", f"    {usage}", "", _prose(command.help or ""), ""]
    rows = [row for each in [*arguments, *options] if (row := _row(each, context))]
    if rows:
        parts += ["| option | meaning |", "|---|---|", *rows, ""]
    if has_settings:
        parts.append(_SETTINGS)
    for block in (command.epilog or "").split("\b\n")[1:]:
        title, _, lines = block.strip("\n").partition("\n")
        parts += [
            title,
            "```",
            *(line.removeprefix("  ") for line in lines.splitlines()),
            "```",
            "",
        ]
    return "\n".join(parts)


def _prose(text: str) -> str:
    """Put each paragraph on one line, and turn preformatted paragraphs into code blocks."""
    paragraphs = []
    for paragraph in text.split("\n\n"):
        laid_out = paragraph.startswith("\b\n")
        paragraphs.append(
            "```\n" + paragraph.removeprefix("\b\n") + "\n```"
            if laid_out
            else " ".join(paragraph.split())
        )
    return "\n\n".join(paragraphs)


def _row(parameter: Any, context: Any) -> str | None:
    """Return the table row for a parameter, or None if the help hides it."""
    record = parameter.get_help_record(context)
    if record is None:
        return None
    names, meaning = record
    if parameter.param_type_name == "argument":
        names = parameter.metavar or parameter.name.upper()
    meaning = _ADDED_BY_TYPER.sub(" [", " ".join(meaning.split()))
    return f"| `{_cell(names)}` | {_cell(meaning)} |"


def _cell(text: str) -> str:
    return text.replace("|", "\\|").replace("*", "\\*")
