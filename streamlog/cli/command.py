"""Commands and groups of them, as they are declared: name, function, and lines to copy."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

import typer

from streamlog.cli.options import examples


class Command:
    """One command."""

    def __init__(self, name: str, handler: Callable[..., Any], *lines: str) -> None:
        """Args:
        name: as it is typed.
        handler: carries it out; parameters `admin` and `target` are given by `on_cluster`.
        lines: examples for its help.
        """
        self._name, self._handler, self._lines = name, handler, lines

    def register(self, application: typer.Typer) -> None:
        """Add it."""
        handler = self._handler
        if {"admin", "target"} & inspect.signature(handler).parameters.keys():
            from streamlog.cli.remote import on_cluster  # It loads asyncio.

            handler = on_cluster(handler)
        application.command(self._name, epilog=examples(*self._lines))(handler)


class Group:
    """Commands below one name, in the order of the help."""

    def __init__(self, name: str, help_line: str, *commands: Command | Group) -> None:
        self._name, self._help_line, self._commands = name, help_line, commands

    def register(self, application: typer.Typer) -> None:
        """Add it with its commands."""
        group = typer.Typer(help=self._help_line, no_args_is_help=True)
        for command in self._commands:
            command.register(group)
        application.add_typer(group, name=self._name)
