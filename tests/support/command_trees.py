"""Builds each part of the command line once, because typer takes longer for that than most commands run."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from typing import Any
from unittest import mock

import typer.main
import typer.testing

from streamlog.cli.main import COMMANDS, build


@cache
def command_tree(*names: str) -> Any:
    """Return the root command with these top-level commands, or else with all. Do not change it."""
    return typer.main.get_command(build(names or COMMANDS))


def invoke_command(tree: Any, words: str | Sequence[str], **options: Any) -> typer.testing.Result:
    """Run a command line as `CliRunner.invoke` does, but on a result of `command_tree`."""
    with mock.patch.object(typer.testing, "_get_command", return_value=tree):
        return typer.testing.CliRunner().invoke(tree, words, **options)
