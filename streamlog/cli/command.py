"""Declares commands and groups of commands, and registers them with typer."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

import typer

from streamlog.cli.option_groups import expand_option_groups
from streamlog.cli.options import format_help_examples


class CliCommand:
    """A command with its name, its handler and the examples for its help."""

    def __init__(
        self, name: str, handler: Callable[..., Any], *lines: str, reference: str = ""
    ) -> None:
        """Declare a command.

        Args:
            name: The name that the user types.
            handler: The function to run. `with_connection_options` supplies its `admin` and `target`
                parameters. A parameter that is an `OptionGroup` stands for that group's options.
            lines: Example command lines for the help.
            reference: Text that the help shows above the examples.
        """
        self._name = name
        self._handler = handler
        self._epilog = reference + format_help_examples(*lines)

    def register(self, application: typer.Typer) -> None:
        """Add the command to `application`."""
        handler = expand_option_groups(self._handler)
        if {"admin", "target"} & inspect.signature(handler).parameters.keys():
            from streamlog.cli.remote import with_connection_options  # It loads asyncio.

            handler = with_connection_options(handler)
        application.command(self._name, epilog=self._epilog)(handler)


class CommandGroup:
    """A CLI command that only groups subcommands, such as `streamlog topic`.

    The help lists the subcommands in the order in which they are given.
    """

    def __init__(self, name: str, help_line: str, *commands: CliCommand | CommandGroup) -> None:
        self._name = name
        self._help_line = help_line
        self._commands = commands

    def register(self, application: typer.Typer) -> None:
        """Add the group and its commands to `application`."""
        group = typer.Typer(help=self._help_line, no_args_is_help=True)
        for command in self._commands:
            command.register(group)
        application.add_typer(group, name=self._name)
