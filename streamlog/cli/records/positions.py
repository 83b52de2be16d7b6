"""Parses the options that take a log position. `streamlog.model.position_specs` defines the forms.

Every such option is parsed here, and has `POSITION_FORMS_HELP` in its help. A range is a start
position, optionally followed by a colon and an end position: `start:end`, `100:200` or `@-2h:@-1h`. A
range without an end is read forever.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final, TypeVar

import typer

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import (
    POSITION_KEYWORDS,
    RELATIVE_TIME_PATTERN,
    AddTimeZone,
    PositionRange,
    PositionSpec,
    parse_position,
    parse_time_ms,
)

if TYPE_CHECKING:
    from streamlog.client.consume.starting import ResetPolicy

_Read = TypeVar("_Read")
_RANGE_WITH_END: Final = re.compile(
    rf"(.+):({'|'.join(POSITION_KEYWORDS)}|@.*|[0-9]{{4}}-[0-9]{{2}}-.*|{RELATIVE_TIME_PATTERN.pattern})",
    re.IGNORECASE,
)
"""The pattern that splits a range of log positions, such as `-2h:-1h`, into its start and its end.

It must recognize the forms of the end, because times contain colons of their own.
"""
_OFFSET_RANGE: Final = re.compile(
    r"(start|earliest|beginning|oldest|[0-9]+):([0-9]+)", re.IGNORECASE
)


def parse_position_range(option: str, text: str, now_ms: int | None = None) -> PositionRange:
    """Parse the value of `--from`. Relative times count from `now_ms`. Raises CommandFailed."""
    range_match = _OFFSET_RANGE.fullmatch(text) or _RANGE_WITH_END.fullmatch(text)
    start_position = parse_position_option(option, range_match[1] if range_match else text, now_ms)
    end_position = parse_position_option(option, range_match[2], now_ms) if range_match else None
    if end_position is not None and (
        end_position.kind == "start"
        or (
            end_position.kind == start_position.kind and end_position.number < start_position.number
        )
    ):
        raise CommandFailed(f"{option} {text!r} ends before it begins", EXIT_USAGE)
    return PositionRange(start_position, end_position)


def parse_position_option(option: str, text: str, now_ms: int | None = None) -> PositionSpec:
    """Parse a log position, such as an offset, a time or `end`.

    Raises CommandFailed with a list of the valid forms.
    """
    return _parse_with_local_time(parse_position, option, text, now_ms)


def parse_time(option: str, text: str, now_ms: int | None = None) -> int:
    """Parse a time into Unix milliseconds. Raises CommandFailed."""
    return _parse_with_local_time(parse_time_ms, option, text, now_ms)


def group_reset_policy(position_range: PositionRange) -> ResetPolicy:
    """Convert `--from` into a consumer group's reset policy, for partitions without a committed offset.

    Raises CommandFailed for a position that a consumer group cannot use.
    """
    start_position = position_range.start
    now_ms = time.time_ns() // 1_000_000
    if position_range.until is None:
        match start_position.kind:
            case "start":
                return "earliest"
            case "end":
                return "latest"
            case "time" if start_position.number <= now_ms:
                return timedelta(milliseconds=now_ms - start_position.number)
            case _:
                pass
    raise CommandFailed(
        "with --group, --from applies only to partitions without a committed offset, and "
        "must be start, end or a past time such as -1h; use 'streamlog group reset' to "
        "move a group",
        EXIT_USAGE,
    )


def _parse_with_local_time(
    parse_text: Callable[[str, str, int, AddTimeZone], _Read],
    option: str,
    text: str,
    now_ms: int | None,
) -> _Read:
    def local(moment: datetime) -> datetime:
        local_moment = moment.astimezone()
        local_time_text = f"{local_moment.isoformat()} ({local_moment.tzname()})"
        typer.echo(
            f"note: {text.removeprefix('@')} is taken as local time: {local_time_text}", err=True
        )
        return local_moment

    try:
        return parse_text(
            option, text, time.time_ns() // 1_000_000 if now_ms is None else now_ms, local
        )
    except ValueError as error:
        raise CommandFailed(str(error), EXIT_USAGE) from None
