"""A group of options looks like separate options to the user, and like one object to the command."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import typer
from typer.testing import CliRunner

from streamlog.cli.command import CliCommand
from streamlog.cli.option_groups import OptionGroup, expand_option_groups


@dataclass(frozen=True, slots=True, kw_only=True)
class PageOptions(OptionGroup):
    limit: Annotated[int, typer.Option("--limit")] = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class SearchOptions(OptionGroup):
    text: Annotated[str, typer.Argument()]
    page: PageOptions


def search(first: bool = False, *, options: SearchOptions, last: bool = False) -> None:
    """Search for a text."""
    typer.echo(f"{first} {options.text} {options.page.limit} {last}")


def invoke(line: str):
    application = typer.Typer(rich_markup_mode=None)
    CliCommand("search", search).register(application)
    return CliRunner().invoke(application, line)


def test_a_command_receives_nested_groups_with_their_defaults() -> None:
    assert invoke("cats").output == "False cats 100 False\n"
    assert invoke("cats --limit 3 --last").output == "False cats 3 True\n"


def test_a_field_without_a_default_is_required() -> None:
    assert invoke("--limit 3").exit_code == 2


def test_the_help_lists_a_group_in_its_place() -> None:
    text = invoke("--help").output
    assert "Search for a text." in text
    assert text.index("--first") < text.index("--limit") < text.index("--last")


def test_a_command_without_groups_is_not_wrapped() -> None:
    assert expand_option_groups(invoke) is invoke
