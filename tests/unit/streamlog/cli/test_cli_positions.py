"""Places and ranges as people write them."""

from __future__ import annotations

import time
from datetime import UTC, datetime

import pytest

from streamlog.cli.records.positions import parse_position_option, parse_position_range, parse_time
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import PositionRange, PositionSpec

NOW_MS = 1_700_000_000_000
HOUR_MS = 3_600_000
JANUARY_MS = int(datetime(2026, 1, 31, tzinfo=UTC).timestamp() * 1_000)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("start", PositionRange(PositionSpec("start"))),
        ("end", PositionRange(PositionSpec("end"))),
        ("42", PositionRange(PositionSpec("offset", 42))),
        ("-10", PositionRange(PositionSpec("last", 10))),
        ("-10:end", PositionRange(PositionSpec("last", 10), PositionSpec("end"))),
        ("start:end", PositionRange(PositionSpec("start"), PositionSpec("end"))),
        ("start:7", PositionRange(PositionSpec("start"), PositionSpec("offset", 7))),
        ("100:200", PositionRange(PositionSpec("offset", 100), PositionSpec("offset", 200))),
        ("100:end", PositionRange(PositionSpec("offset", 100), PositionSpec("end"))),
        ("@1767225600000", PositionRange(PositionSpec("time", 1_767_225_600_000))),
        ("@2026-01-31T00:00:00Z", PositionRange(PositionSpec("time", JANUARY_MS))),
        (
            "@2026-01-31T00:00:00Z:end",
            PositionRange(PositionSpec("time", JANUARY_MS), PositionSpec("end")),
        ),
        (
            "@2026-01-31T01:00:00+01:00:end",
            PositionRange(PositionSpec("time", JANUARY_MS), PositionSpec("end")),
        ),
        (
            "@2026-01-31T00:00:00Z:@2026-01-31T00:00:01Z",
            PositionRange(
                PositionSpec("time", JANUARY_MS), PositionSpec("time", JANUARY_MS + 1_000)
            ),
        ),
        ("@-1h", PositionRange(PositionSpec("time", NOW_MS - HOUR_MS))),
        ("@-1h30m", PositionRange(PositionSpec("time", NOW_MS - HOUR_MS * 3 // 2))),
        (
            "@-1h:@-30m",
            PositionRange(
                PositionSpec("time", NOW_MS - HOUR_MS), PositionSpec("time", NOW_MS - HOUR_MS // 2)
            ),
        ),
        (
            "@-2d:end",
            PositionRange(PositionSpec("time", NOW_MS - 48 * HOUR_MS), PositionSpec("end")),
        ),
        ("@-1w", PositionRange(PositionSpec("time", NOW_MS - 7 * 24 * HOUR_MS))),
        ("@-250ms", PositionRange(PositionSpec("time", NOW_MS - 250))),
        ("start:@now", PositionRange(PositionSpec("start"), PositionSpec("time", NOW_MS))),
        ("earliest", PositionRange(PositionSpec("start"))),
        ("beginning", PositionRange(PositionSpec("start"))),
        ("Oldest", PositionRange(PositionSpec("start"))),
        ("latest", PositionRange(PositionSpec("end"))),
        ("newest", PositionRange(PositionSpec("end"))),
        ("earliest:latest", PositionRange(PositionSpec("start"), PositionSpec("end"))),
        ("oldest:7", PositionRange(PositionSpec("start"), PositionSpec("offset", 7))),
        ("-15", PositionRange(PositionSpec("last", 15))),
        ("-15m", PositionRange(PositionSpec("time", NOW_MS - HOUR_MS // 4))),
        (
            "-2h:-1h",
            PositionRange(
                PositionSpec("time", NOW_MS - 2 * HOUR_MS), PositionSpec("time", NOW_MS - HOUR_MS)
            ),
        ),
        (
            "-1d:end",
            PositionRange(PositionSpec("time", NOW_MS - 24 * HOUR_MS), PositionSpec("end")),
        ),
        ("2026-01-31T00:00Z", PositionRange(PositionSpec("time", JANUARY_MS))),
        (
            "2026-01-31T02:00+02:00:end",
            PositionRange(PositionSpec("time", JANUARY_MS), PositionSpec("end")),
        ),
        (
            "2026-01-31T00:00Z:2026-01-31T01:00Z",
            PositionRange(
                PositionSpec("time", JANUARY_MS), PositionSpec("time", JANUARY_MS + HOUR_MS)
            ),
        ),
        ("10:30", PositionRange(PositionSpec("offset", 10), PositionSpec("offset", 30))),
        ("20260131", PositionRange(PositionSpec("offset", 20_260_131))),
    ],
)
def test_every_form_of_a_range(text: str, expected: PositionRange) -> None:
    """A place, or two with a colon between; a time keeps its own colons."""
    assert parse_position_range("--from", text, NOW_MS) == expected


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("noon", "none of start, end, an offset"),
        ("", "none of"),
        ("1.5", "none of"),
        ("99999999999999999999", "none of"),
        ("0:99999999999999999999", "none of"),
        ("end:5", "none of"),
        ("end:start", "ends before it begins"),
        ("lastest", "start, end, an offset, -N (the last N records of each partition) or a time"),
        ("01/02/2026", "2026-01-31T12:00 (local time"),
        ("-15min", "-15m, -2h or -1d12h (that long ago)"),
        ("now", "or @now"),
        ("@noon", "'@noon' is not a time. Use -15m"),
        ("@-3600", "is not a time"),
        ("@-1y", "is not a time"),
        ("@-", "is not a time"),
        ("@-999999999w", "is not a time"),
        ("@9999999999999999", "is not a time"),
        ("start:@", "'@' is not a time"),
        ("200:100", "ends before it begins"),
        ("@-1h:@-2h", "ends before it begins"),
    ],
)
def test_what_is_refused(text: str, words: str) -> None:
    """With the text, and what is allowed."""
    with pytest.raises(CommandFailed) as caught:
        parse_position_range("--from", text, NOW_MS)
    assert caught.value.exit_code == EXIT_USAGE
    assert words in caught.value.message
    assert caught.value.message.startswith("--from ")


def test_times_without_a_zone_are_local(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """As a clock on the wall shows them; that and the zone are told."""
    monkeypatch.setenv("TZ", "Europe/Paris")
    time.tzset()
    try:
        parse_position_option("--from", "2026-06-30T12:00")
        parse_position_option("--from", "2026-06-30T12:00Z")
    finally:
        monkeypatch.undo()
        time.tzset()
    assert capsys.readouterr().err == (
        "note: 2026-06-30T12:00 is taken as local time: 2026-06-30T12:00:00+02:00 (CEST)\n"
    )
    local = int(datetime(2026, 1, 31, 12).timestamp() * 1_000)  # noqa: DTZ001
    assert parse_time("--at", "@2026-01-31T12:00") == local
    assert parse_time("--at", "@2026-01-31") == local - 12 * HOUR_MS
    assert parse_time("--at", "2026-01-31") == local - 12 * HOUR_MS
    for no_time in ("17", "start", "-3"):
        with pytest.raises(CommandFailed, match=f"--at '{no_time}' is not a time"):
            parse_time("--at", no_time)


def test_one_place() -> None:
    """Of a command that takes no range."""
    assert parse_position_option("--before", "17") == PositionSpec("offset", 17)
    assert parse_position_option("--before", "@-1h", NOW_MS) == PositionSpec(
        "time", NOW_MS - HOUR_MS
    )
    assert parse_position_option("--to", "-3") == PositionSpec("last", 3)
    for text in ("start:end", "x"):
        with pytest.raises(CommandFailed, match=f"--before '{text}' is none of"):
            parse_position_option("--before", text)
