"""Recognises a time that was given in another unit than Unix milliseconds."""

from __future__ import annotations

from typing import Final

_PRESENT_DAY_RANGE_S: Final = range(1_500_000_000, 2_500_000_000)
"""The Unix times in seconds that count as the present day, which are the years 2017 to 2049.

The range is narrow enough to exclude numbers such as 0 and 2**63 - 1, which programs use for
"always" and "never".
"""
_UNITS_PER_SECOND: Final = {"seconds": 1, "microseconds": 10**6, "nanoseconds": 10**9}

PLAUSIBLE_FROM_MS: Final = _PRESENT_DAY_RANGE_S.stop
PLAUSIBLE_UNTIL_MS: Final = 10**15
"""The upper end of the record timestamps that are plausible as Unix milliseconds.

A timestamp from `PLAUSIBLE_FROM_MS` up to this value needs no call of `check_timestamp_unit`.
"""
_DAY_S: Final = 86_400


def check_is_milliseconds(name: str, time_ms: int) -> None:
    """Raise ValueError if the number is a present-day time in seconds, micro- or nanoseconds."""
    for unit, units_per_second in _UNITS_PER_SECOND.items():
        if time_ms // units_per_second in _PRESENT_DAY_RANGE_S:
            raise ValueError(
                f"{name} is {time_ms}, which looks like Unix {unit}; give Unix milliseconds"
                f" ({time_ms * 1_000 // units_per_second}), or a date and time"
            )


def check_timestamp_unit(timestamp_ms: int, now_ms: int) -> None:
    """Raise ValueError if a record's timestamp is clearly in seconds, microseconds or nanoseconds.

    A time in seconds, read as milliseconds, falls in January 1970, and archived records may really have
    such a date. It is therefore refused only if, read as seconds, it is within a day of now. That rules
    out just three minutes of 1970.
    """
    if timestamp_ms >= PLAUSIBLE_UNTIL_MS or abs(timestamp_ms - now_ms // 1_000) < _DAY_S:
        check_is_milliseconds("timestamp_ms", timestamp_ms)


def looks_like_other_unit(timestamp_ms: int) -> bool:
    """Return whether the timestamp looks like a present-day time in seconds, micro- or nanoseconds."""
    return any(
        timestamp_ms // units_per_second in _PRESENT_DAY_RANGE_S
        for units_per_second in _UNITS_PER_SECOND.values()
    )
