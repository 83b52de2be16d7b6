"""Parses and formats times and sizes with units, such as 7d, 1h30m, 64 MiB and 1GB.

| unit of the setting | what may follow a number |
|---|---|
| ms | ms, s, m, h, d, w; several in a row add up |
| bytes, bytes/s | B; KB, MB, GB, TB, PB, EB of 1000; KiB, MiB, GiB, TiB, PiB, EiB of 1024; in any case |

A number without a unit is in the setting's own unit. Ambiguous units are refused. For example, M
could mean a million bytes, 2**20 bytes, or months.

Invariant: `parse_quantity(format_quantity(value, unit), unit) == value`.
"""

from __future__ import annotations

import re
from fractions import Fraction
from typing import Final

KIB: Final = 1_024
MIB: Final = 1_024 * KIB
GIB: Final = 1_024 * MIB
DIGITS_MAX: Final = 19
_MS_BY_UNIT: Final = {
    "w": 604_800_000,
    "d": 86_400_000,
    "h": 3_600_000,
    "m": 60_000,
    "s": 1_000,
    "ms": 1,
}
_BINARY_SIZE_UNITS: Final = {
    f"{letter}iB": 1_024**power for power, letter in enumerate("KMGTPE", start=1)
}
_DECIMAL_SIZE_UNITS: Final = {
    f"{letter}B": 1_000**power for power, letter in enumerate("KMGTPE", start=1)
}
_BYTES_BY_UNIT: Final = {
    name.lower(): size
    for name, size in {**_BINARY_SIZE_UNITS, **_DECIMAL_SIZE_UNITS, "B": 1}.items()
}
_NUMBER_WITH_UNIT: Final = re.compile(
    rf"([0-9]{{1,{DIGITS_MAX}}}(?:\.[0-9]{{1,6}})?) ?([A-Za-z]+) ?"
)


def parse_quantity(text: str, unit: str) -> int | None:
    """Return the text's value as a whole number of `unit`, or None if it is not one."""
    # int() alone would take "1_000", " 5" and digits of other scripts.
    if re.fullmatch(rf"-?[0-9]{{1,{DIGITS_MAX}}}", text):
        return int(text)
    if unit == "ms":
        factors_by_unit = _MS_BY_UNIT
    elif unit in {"bytes", "bytes/s"}:
        text = text.lower().removesuffix(unit.removeprefix("bytes"))
        factors_by_unit = _BYTES_BY_UNIT
    else:
        return None
    parts = _NUMBER_WITH_UNIT.findall(text)
    if (
        not parts
        or _NUMBER_WITH_UNIT.sub("", text)
        or any(name not in factors_by_unit for _, name in parts)
    ):
        return None
    if len(parts) > 1 and unit != "ms":
        return None
    total = sum(Fraction(number) * factors_by_unit[name] for number, name in parts)
    return int(total) if total.denominator == 1 else None


def format_quantity(value: int, unit: str) -> str:
    """Format the value exactly, in the largest units that fit, such as "7d", "1h30m" or "64 MiB"."""
    if value <= 0 or unit not in {"ms", "bytes", "bytes/s"}:
        return str(value)
    if unit == "ms":
        text = ""
        for unit_name, size in _MS_BY_UNIT.items():
            if unit_name != "w" and value >= size:
                text += f"{value // size}{unit_name}"
                value %= size
        return text
    unit_name = "B"
    size = 1
    for candidate_unit, candidate_unit_bytes in _BINARY_SIZE_UNITS.items():
        if value % candidate_unit_bytes == 0:
            unit_name = candidate_unit
            size = candidate_unit_bytes
    return f"{value // size} {unit_name}{unit.removeprefix('bytes')}"
