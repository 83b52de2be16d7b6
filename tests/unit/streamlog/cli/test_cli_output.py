"""Tables, sizes, progress, names, and questions."""

from __future__ import annotations

import asyncio
import io
import json
import os
import sys
from collections.abc import Iterator

import pytest
import typer

from streamlog.cli.confirm import confirm
from streamlog.cli.names import unknown_name_hint
from streamlog.cli.output import (
    Cell,
    OutputFormat,
    format_count,
    format_duration,
    format_size,
    format_table,
    print_rows,
)
from streamlog.cli.progress import ProgressDisplay
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import similar_names


def test_a_table_is_never_cut() -> None:
    """Columns are as wide as their widest value; absent values are a dash."""
    rows: list[dict[str, object]] = [
        {"topic": "x" * 200, "set_at": None, "live": True, "replicas": [1, 2]},
        {"topic": "y", "set_at": 5, "live": False, "replicas": []},
    ]
    lines = format_table(rows).splitlines()
    assert lines[0].split() == ["topic", "set", "at", "live", "replicas"]
    assert lines[1].split() == ["x" * 200, "-", "yes", "1,2"]
    assert lines[2].split() == ["y", "5", "NO"]


def test_one_row_for_people_and_programs(capsys: pytest.CaptureFixture[str]) -> None:
    """Programs are told the unit by the name, people by the value; a cell has words of its own."""
    row = {
        "topic": "orders",
        "size_bytes": 1_536,
        "lag_records": 4,
        "lag_seconds": 12.34,
        "committed_at_ms": 1_769_817_600_000,
        "moving": Cell(value=True, text="yes, leaves 3"),
        "id": "f00",
    }
    print_rows([row], OutputFormat.JSON, none="nothing")
    assert json.loads(capsys.readouterr().out) == [{**row, "moving": True}]
    print_rows([row], OutputFormat.TABLE, columns=list(row)[:-1], none="nothing")
    assert capsys.readouterr().out == (
        "topic   size      lag  lag time  committed             moving\n"
        "orders  1.50 KiB  4    12.3 s    2026-01-31T00:00:00Z  yes, leaves 3\n"
    )
    print_rows([], OutputFormat.TABLE, none="nothing")
    print_rows([], OutputFormat.JSON, none="nothing")
    assert capsys.readouterr().out == "nothing\n[]\n"


@pytest.mark.parametrize(
    ("duration_ms", "text"),
    [
        (0, "0"),
        (999, "999 ms"),
        (1_000, "1.0 s"),
        (90_000, "1.5 min"),
        (7_200_000, "2.0 h"),
        (864_000_000, "10.0 d"),
    ],
)
def test_durations(duration_ms: float, text: str) -> None:
    """In the unit that fits."""
    assert format_duration(duration_ms) == text


@pytest.mark.parametrize(
    ("size", "text"),
    [
        (0, "0 B"),
        (999, "999 B"),
        (1_000, "0.98 KiB"),
        (1_024, "1.00 KiB"),
        (15 * 1_024, "15.0 KiB"),
        (200 * 1_024 * 1_024, "200 MiB"),
        (3 * 2**40, "3.00 TiB"),
        (5_000 * 2**40, "5000 TiB"),
    ],
)
def test_sizes(size: int, text: str) -> None:
    """Three digits and a unit."""
    assert format_size(size) == text


def test_numbers_of_things() -> None:
    """One record, and two records."""
    assert [format_count(n, "record") for n in (0, 1, 2)] == ["0 records", "1 record", "2 records"]


def test_names_that_are_like_it() -> None:
    """Whatever their case; a suggestion, or how to go on."""
    known = ["orders", "Orders-2", "payments"]
    assert similar_names("ordres", known) == ["orders", "Orders-2"]
    assert similar_names("PAYMENTS", known) == ["payments"]
    assert unknown_name_hint("topic", "order", known) == "did you mean 'orders' or 'Orders-2'?"
    assert "first message" in unknown_name_hint("topic", "mq.default.q39", ["mq.default.q9"])
    assert (
        unknown_name_hint("topic", "xyz", known) == "'streamlog topic list' shows the existing ones"
    )
    assert "first needs it" in unknown_name_hint("topic", "__sessions", [])
    assert (
        unknown_name_hint("group", "xyz", known) == "'streamlog group list' shows the existing ones"
    )
    assert "streamlog topic create xyz" in unknown_name_hint("topic", "xyz", [])


@pytest.fixture
def keyboard(monkeypatch: pytest.MonkeyPatch) -> Iterator[int]:
    """Of a terminal that is standard input: what is written there is typed."""
    keyboard, terminal = os.openpty()
    with os.fdopen(terminal) as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        yield keyboard
    os.close(keyboard)


async def test_a_script_is_not_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    """It needs --yes, whatever it is fed; --yes asks nobody."""
    monkeypatch.setattr(sys, "stdin", io.StringIO("y\n"))
    with pytest.raises(CommandFailed, match="this needs --yes") as caught:
        await confirm("delete all?", yes=False)
    assert caught.value.exit_code == EXIT_USAGE
    await confirm("delete all?", yes=True)


async def test_questions(keyboard: int, capsys: pytest.CaptureFixture[str]) -> None:
    """A terminal is asked, on standard error, and whatever else there is to do goes on meanwhile."""
    os.write(keyboard, b"y\n")
    await confirm("delete all?", yes=False)
    os.write(keyboard, b"n\n")
    with pytest.raises(typer.Abort):
        await confirm("delete all?", yes=False)
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await confirm("delete all?", yes=False)
    asked = capsys.readouterr()
    assert asked.out == ""
    assert asked.err.count("delete all?") == 3


async def test_progress(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Rates are those since the line before; on what is no terminal nothing is printed."""
    async with ProgressDisplay(total=200) as progress:
        begun_s, _, _ = progress._previous_sample
        progress.records, progress.size_bytes = 100, 2_048
        assert progress.render_line(begun_s + 2) == (
            "100 records (50%), 2.00 KiB; 50 records/s, 1.00 KiB/s"
        )
        progress.records += 10
        assert progress.render_line(begun_s + 3).endswith("10 records/s, 0 B/s")
    assert capsys.readouterr() == ("", "")
    monkeypatch.setattr("streamlog.cli.progress.REFRESH_INTERVAL_S", 0)
    async with ProgressDisplay(shown=True) as shown:
        shown.records = 77_000
        await asyncio.sleep(0.01)
    printed = capsys.readouterr()
    assert "77,000 records" in printed.err
    assert printed.out == ""


async def test_progress_tells_why_nothing_goes_on(monkeypatch, capsys):
    """Without a terminal, too: once, then now and then."""
    monkeypatch.setattr("streamlog.cli.progress.REFRESH_INTERVAL_S", 0)
    monkeypatch.setattr("streamlog.cli.progress.STALL_REPORT_DELAY_S", 0)
    async with ProgressDisplay(shown=False) as progress:
        await asyncio.sleep(0.01)
        assert capsys.readouterr().err == ""
        progress.trouble = lambda: "DISK_FULL: make room"
        await asyncio.sleep(0.01)
    assert capsys.readouterr().err == "note: waiting for 0 s: DISK_FULL: make room\n"
