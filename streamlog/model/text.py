"""Formats numbers and user-supplied text for display.

The command line, the console and the doctor share these functions.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Sequence
from difflib import get_close_matches
from typing import Final

SUGGESTIONS_MAX: Final = 3
LISTED_NAMES_MAX: Final = 5
"""The most names, such as those of partitions, that `join_first_few` lists in an error message."""
_HIDDEN_CHARACTERS: Final = (
    r"\x00-\x1f\x7f-\x9f\u2028\u2029"  # Control characters and line breaks.
    r"\u061c\u200e\u200f\u202a-\u202e\u2066-\u206f"  # Marks that change the direction of text.
    r"\xad\u034f\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b\u2060-\u2065\u3164\ufeff\uffa0"
    r"\ufff0-\ufffb\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e0fff"  # No width.
    r"\ud800-\udfff"  # Halves of surrogate pairs, which UTF-8 cannot encode.
)
_JOINERS: Final = r"\u200c\u200d"
_VARIATION_SELECTORS: Final = r"\ufe00-\ufe0f"
_CHARACTER_TO_ESCAPE: Final = re.compile(f"[{_HIDDEN_CHARACTERS}{_JOINERS}{_VARIATION_SELECTORS}]")
_MEANINGFUL_INVISIBLE: Final = re.compile(
    f"(?<=[^ -~{_HIDDEN_CHARACTERS}{_JOINERS}])[{_JOINERS}](?=[^ -~{_HIDDEN_CHARACTERS}{_JOINERS}])"
    f"|(?<=[^ -~{_HIDDEN_CHARACTERS}{_JOINERS}{_VARIATION_SELECTORS}])[{_VARIATION_SELECTORS}]"
)
"""Matches an invisible character that emoji, Persian or Indic text needs, and that is not escaped.

Such a character is a zero-width joiner or non-joiner, or a variation selector.
"""


def printable(text: str | bytes, kept: str = "", *, exact: bool = False) -> str:
    """Return the text with an escape for each character that could hide or reorder other text.

    These are control characters, direction marks, characters without width, and bytes that are not
    UTF-8. A JSON document stays valid and keeps its meaning, because the escapes have JSON's form
    for every character that JSON allows inside a string.

    Args:
        text: What a user wrote.
        kept: Characters that are not escaped, such as a newline.
        exact: Also escape joiners, unusual spaces and unassigned characters, for a reader who
            needs to know exactly what is stored.
    """

    def escape(match: re.Match[str]) -> str:
        is_kept = match[0] in kept or _MEANINGFUL_INVISIBLE.match(match.string, match.start())
        return match[0] if is_kept else _escape_character(match[0])

    decoded_text = text if isinstance(text, str) else text.decode(errors="backslashreplace")
    escaped_text = _CHARACTER_TO_ESCAPE.sub(escape, decoded_text)
    if exact and not escaped_text.isprintable():
        return "".join(
            character
            if character.isprintable() or character in kept
            else _escape_character(character)
            for character in escaped_text
        )
    return escaped_text


def _escape_character(character: str) -> str:
    return ascii(character)[1:-1] if character < " " else json.dumps(character)[1:-1]


def format_count(number: int, noun: str, *, grouped: bool = False) -> str:
    """Return a number with a regular noun: "1 record", "3000 records", or `grouped` "3,000 records"."""
    return f"{number:{',' if grouped else ''}} {noun}{'' if number == 1 else 's'}"


def format_size(size_bytes: float) -> str:
    """Format a size with three significant digits, such as "1.50 MiB"."""
    size = float(size_bytes)
    for unit in ("B", "KiB", "MiB", "GiB", "TiB"):
        if size < 1_000 or unit == "TiB":
            break
        size /= 1_024
    decimal_places = 0 if unit == "B" or size >= 100 else 1 if size >= 10 else 2
    return f"{size:.{decimal_places}f} {unit}"


def format_duration(duration_ms: float) -> str:
    """Format a duration, such as "0", "850 ms", "12.3 s", "4.0 min", "2.5 h" or "3.1 d"."""
    if duration_ms == 0:
        return "0"
    if duration_ms < 1_000:
        return f"{duration_ms:.0f} ms"
    for limit_ms, unit_ms, unit in (
        (60_000, 1_000, "s"),
        (3_600_000, 60_000, "min"),
        (172_800_000, 3_600_000, "h"),
    ):
        if duration_ms < limit_ms:
            return f"{duration_ms / unit_ms:.1f} {unit}"
    return f"{duration_ms / 86_400_000:.1f} d"


def similar_names(name: str, known_names: Sequence[str]) -> list[str]:
    """Return up to three known names that resemble `name`, ignoring case, with the closest first."""
    names_by_lowercase: dict[str, list[str]] = {}
    for known_name in known_names:
        names_by_lowercase.setdefault(known_name.lower(), []).append(known_name)
    close_matches = get_close_matches(name.lower(), names_by_lowercase, n=SUGGESTIONS_MAX)
    return [
        known_name
        for lowercase_name in close_matches
        for known_name in names_by_lowercase[lowercase_name]
    ][:SUGGESTIONS_MAX]


def join_first_few(names: Sequence[str]) -> str:
    """Join the first few names for an error message, and say how many more there are."""
    omitted_count = len(names) - LISTED_NAMES_MAX
    return ", ".join(names[:LISTED_NAMES_MAX]) + (
        f" and {omitted_count} more" if omitted_count > 0 else ""
    )


def bytes_as_json_field(field: str, value: bytes | None) -> dict[str, str | None]:
    """Return {field: text} for JSON output, with the bytes decoded as UTF-8.

    Other bytes are given in base64, and a second entry, `<field>_encoding`, says so.
    """
    if value is None:
        return {field: None}
    try:
        return {field: value.decode()}
    except UnicodeDecodeError:
        return {field: base64.b64encode(value).decode(), f"{field}_encoding": "base64"}


def format_record_count(count: int, is_upper_bound: bool) -> str:
    """Return a number of records, such as "3 records" or "up to 3 records"."""
    return f"{'up to ' if is_upper_bound else ''}{format_count(count, 'record')}"
