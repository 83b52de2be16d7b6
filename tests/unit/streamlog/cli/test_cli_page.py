"""The page about the command line is complete."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from streamlog.cli.records import printer
from streamlog.cli.records.positions import parse_position_range
from streamlog.model import command_failure as failure
from streamlog.tools.record_formats import parser
from tests.support.loaded_input import load

PAGE = (Path(__file__).parents[4] / "docs" / "developers" / "command-line.md").read_text()


def section(title: str) -> str:
    """What stands below a heading."""
    return PAGE.partition(f"## {title}\n")[2].partition("\n## ")[0]


def rows(text: str) -> list[str]:
    """First cells of the rows of a section's tables."""
    return [cell for cell in re.findall(r"^\| (.*?) \|", text, re.MULTILINE) if set(cell) != {"-"}]


def test_exit_codes() -> None:
    """All that there are, and no others."""
    codes = {value for name, value in vars(failure).items() if name.startswith("EXIT_")}
    listed = {int(cell) for cell in rows(section("Call commands from scripts")) if cell.isdigit()}
    assert listed == codes | {0}


def test_fields() -> None:
    """Those of `consume` in the table, those of `produce` in the text."""
    cells = " ".join(rows(section("Format records with a template")))
    assert set(re.findall(r"`%(\w)`", cells)) == set(printer.TEMPLATE_FIELDS)
    read = section("Format records with a template").partition("`produce -f`")[2]
    assert set(re.findall(r"`%(\w)", read)) == set(parser.TEMPLATE_LETTERS)


@pytest.mark.parametrize(
    "place",
    [
        place
        for cell in re.findall(
            r"^\| (`.*?) \|.*|^((?:An `@`|To read a range).*)",
            section("Positions in a log"),
            re.MULTILINE,
        )
        for place in re.findall(r"`([^` ]+[^` @])`", "".join(cell))
    ],
)
def test_places(place: str) -> None:
    """Each that is shown can be given."""
    parse_position_range("--from", place)


def test_a_record() -> None:
    """The one that is shown can be read."""
    shown = section("Records in JSON").partition("```json\n")[2].partition("```")[0]
    (record,) = load(json.dumps(json.loads(shown)), "json").records
    assert record.value == b"\x00\xff"
    assert record.headers == [("source", b"app")]
