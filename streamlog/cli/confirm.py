"""Asking before something is destroyed."""

from __future__ import annotations

import asyncio
import sys

import typer

from streamlog.cli.output import echo
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed


async def confirm(question: str, *, yes: bool) -> None:
    """Return when it may be done: `--yes` was given, or somebody at the terminal says so.

    A script is never asked: what it feeds to a command is data, not consent. Raises CommandFailed
    (no terminal), typer.Abort (the answer is no).
    """
    if yes:
        return
    if not sys.stdin.isatty():
        raise CommandFailed(
            f"{question} There is no terminal to confirm at, so this needs --yes", EXIT_USAGE
        )
    if (await answer_to(f"{question} [y/N]")).lower() not in {"y", "yes"}:
        raise typer.Abort


async def answer_to(question: str) -> str:
    """The line that is typed at the terminal; connections are served meanwhile, and Ctrl-C ends it."""
    # On standard error: standard output may be JSON for a program.
    echo(f"{question} ", err=True, nl=False)
    loop, typed = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(sys.stdin, typed.set)
    try:
        await typed.wait()
    finally:
        loop.remove_reader(sys.stdin)
    return sys.stdin.readline().strip()
