"""Asks for confirmation before a destructive change."""

from __future__ import annotations

import asyncio
import sys

import typer

from streamlog.cli.output import echo
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed


async def confirm(question: str, *, yes: bool) -> None:
    """Ask the user a yes-or-no question at the terminal, unless `--yes` was given.

    A script is never asked, because its input is data and not consent. Raises CommandFailed if
    there is no terminal, and typer.Abort if the user declines.
    """
    if yes:
        return
    if not sys.stdin.isatty():
        raise CommandFailed(
            f"{question} There is no terminal to confirm at, so this needs --yes", EXIT_USAGE
        )
    if (await prompt_for_line(f"{question} [y/N]")).lower() not in {"y", "yes"}:
        raise typer.Abort


async def prompt_for_line(question: str) -> str:
    """Ask a question and return the typed line. The event loop keeps running, and Ctrl-C works."""
    # The question goes to standard error, because standard output may be JSON for a program.
    echo(f"{question} ", err=True, nl=False)
    loop = asyncio.get_running_loop()
    input_event = asyncio.Event()
    loop.add_reader(sys.stdin, input_event.set)
    try:
        await input_event.wait()
    finally:
        loop.remove_reader(sys.stdin)
    return sys.stdin.readline().strip()
