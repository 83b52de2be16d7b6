"""Parses positions in a log as people write them, such as start, 42, -10, -15m or 2026-01-31.

A Unix time in milliseconds is written as @1767225600000. The command line and the console share
this module. The parsers take these arguments:

    field: The name of the option or input, for error messages.
    now_ms: The time that relative times count back from.
    add_zone: A function that adds a time zone to a time that was written without one.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Final, Literal

from streamlog.model.command_failure import CommandFailed
from streamlog.model.time_units import check_is_milliseconds

RANGES_SHOWN_MAX: Final = 5
OFFSET_MAX: Final = 2**63 - 1
TIME_MS_MAX: Final = 253_402_300_799_999
"""The latest time that a user may give, in Unix milliseconds. It is the end of the year 9999."""
POSITION_KEYWORDS: Final[dict[str, Literal["start", "end"]]] = {
    **dict.fromkeys(("start", "earliest", "beginning", "oldest"), "start"),
    **dict.fromkeys(("end", "latest", "newest"), "end"),
}
_UNIT_MS: Final = {
    "ms": 1,
    "s": 1_000,
    "m": 60_000,
    "h": 3_600_000,
    "d": 86_400_000,
    "w": 604_800_000,
}
RELATIVE_TIME_PATTERN: Final = re.compile(r"-((?:[0-9]{1,9}(?:ms|[smhdw]))+)")
_DURATION_PART_PATTERN: Final = re.compile(r"([0-9]+)(ms|[smhdw])")
TIME_FORMS_HELP: Final = (
    "-15m, -2h or -1d12h (that long ago), 2026-01-31, 2026-01-31T12:00 (local time, unless a zone"
    " such as Z or +02:00 follows), @1767225600000 (Unix milliseconds) or @now"
)
POSITION_FORMS_HELP: Final = (
    "start, end, an offset, -N (the last N records of each partition) or a time. The words earliest,"
    f" beginning and oldest mean start, and latest and newest mean end. Times are written as {TIME_FORMS_HELP}"
)

AddTimeZone = Callable[[datetime], datetime]


@dataclass(frozen=True, slots=True)
class PositionSpec:
    """A position in a log as a user wrote it, before it is resolved to an offset.

    Depending on `kind`, `number` is an offset, a number of records before the end, or a time in Unix
    milliseconds.
    """

    kind: Literal["start", "end", "offset", "last", "time"]
    number: int = 0


def parse_position(option_name: str, text: str, now_ms: int, add_zone: AddTimeZone) -> PositionSpec:
    """Parse a log position as a user writes it, such as start, end, 42, -10, -15m or 2026-01-31.

    Raises ValueError with a message that lists the accepted forms.
    """
    if text.lower() in POSITION_KEYWORDS:
        return PositionSpec(POSITION_KEYWORDS[text.lower()])
    if re.fullmatch(r"-?[0-9]{1,19}", text) and abs(int(text)) <= OFFSET_MAX:
        return PositionSpec("last" if text.startswith("-") else "offset", abs(int(text)))
    if re.fullmatch(r"@[0-9]{1,19}", text):
        check_is_milliseconds(option_name, int(text[1:]))
    try:
        return PositionSpec("time", parse_time_ms(option_name, text, now_ms, add_zone))
    except ValueError:
        if text.startswith("@"):
            raise
        raise ValueError(f"{option_name} {text!r} is none of {POSITION_FORMS_HELP}") from None


def parse_time_ms(option_name: str, text: str, now_ms: int, add_zone: AddTimeZone) -> int:
    """Parse a time as a user writes it, such as -15m, 2026-01-31 or @now, into Unix milliseconds.

    A Unix timestamp needs a leading @, because a bare number means an offset. Raises ValueError if the
    text is not a time, or is outside the years 1970 to 9999.
    """
    time_text = text.removeprefix("@")
    time_ms: int | None = None
    if relative_match := RELATIVE_TIME_PATTERN.fullmatch(time_text):
        time_ms = now_ms - sum(
            int(number) * _UNIT_MS[unit]
            for number, unit in _DURATION_PART_PATTERN.findall(relative_match[1])
        )
    elif text == "@now":
        time_ms = now_ms
    elif re.fullmatch(r"[0-9]+", time_text):
        time_ms = int(time_text) if text.startswith("@") else None
    else:
        with suppress(ValueError, OverflowError):
            moment = datetime.fromisoformat(time_text)
            time_ms = int((moment if moment.tzinfo else add_zone(moment)).timestamp() * 1_000)
    if time_ms is None or not 0 <= time_ms <= TIME_MS_MAX:
        raise ValueError(f"{option_name} {text!r} is not a time. Use {TIME_FORMS_HELP}")
    return time_ms


def clamp_offset(offset: int, bounds: tuple[int, int]) -> int:
    """Return the offset, clamped to the log's start and end."""
    start, end = bounds
    return min(max(offset, start), end)


@dataclass(frozen=True, slots=True)
class PartitionSelection:
    """A selection of a topic's partitions."""

    topic: str
    numbers: tuple[int, ...] | None
    """The distinct partition numbers in ascending order, or None for all partitions."""


@dataclass(frozen=True, slots=True)
class PositionRange:
    """The part of a log from `start` up to but excluding `until`, which is None for an open end."""

    start: PositionSpec
    until: PositionSpec | None = None


def check_offset_in_range(
    position: PositionSpec, bounds: Mapping[tuple[str, int], tuple[int, int]]
) -> None:
    """Raise CommandFailed if the user asked for an offset that is outside every partition's log.

    `bounds` has the start and end offset of each partition. Other kinds of position are not checked.
    """
    if position.kind != "offset" or not bounds:
        return
    if not any(start <= position.number <= end for start, end in bounds.values()):
        ranges = [
            f"{topic}/{partition} has {start} to {end}"
            for (topic, partition), (start, end) in bounds.items()
        ]
        if len(ranges) > RANGES_SHOWN_MAX:
            ranges[RANGES_SHOWN_MAX:] = ["..."]
        raise CommandFailed(f"offset {position.number} is out of range: {', '.join(ranges)}")
