"""Recognises a time that was given in another unit than Unix milliseconds."""

from __future__ import annotations

from typing import Final

_PRESENT_S: Final = range(1_500_000_000, 2_500_000_000)
"""The years 2017 to 2049 in Unix seconds. They are narrow enough to spare numbers such as 0 and
2**63 - 1, which programs use for "always" and "never"."""
_PER_SECOND: Final = {"seconds": 1, "microseconds": 10**6, "nanoseconds": 10**9}

FAR_FUTURE_MS: Final = 10**15
"""A record's timestamp is checked only from here on. Seconds look like January 1970, which is a
date that an archive may hold."""


def check_unit(name: str, time_ms: int) -> None:
    """Raise ValueError if the number is a present-day time in seconds, micro- or nanoseconds."""
    for unit, per_second in _PER_SECOND.items():
        if time_ms // per_second in _PRESENT_S:
            raise ValueError(
                f"{name} is {time_ms}, which looks like Unix {unit}; give Unix milliseconds"
                f" ({time_ms * 1_000 // per_second}), or a date and time"
            )


def is_refused_timestamp(timestamp_ms: int) -> bool:
    """Return whether a producer refuses this timestamp for its unit."""
    in_units = (timestamp_ms // per_second for per_second in _PER_SECOND.values())
    return timestamp_ms >= FAR_FUTURE_MS and any(each in _PRESENT_S for each in in_units)
