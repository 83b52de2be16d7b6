"""Reads JSON as leniently as .NET reads its configuration files.

Comments and trailing commas are allowed, keys ignore case, and numbers and flags may be in quotes.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from streamlog.files.small_files import UnusableFile, decode_text, read_bytes, read_stream
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import similar_names

FILE_BYTES_MAX: Final = 8 << 20
_STRING: Final = r'("(?>[^"\\\n]|\\.)*+"?)'
_COMMENT: Final = re.compile(_STRING + r"|//.*|/\*(?s:.*?)(?:\*/|\Z)|[\xa0\u200b]")
_TRAILING_COMMA: Final = re.compile(_STRING + r"|,(?=\s*+[]}])")
_DECIMAL: Final = r"([0-9]{1,15}(?:\.[0-9]+)?)"
_DURATION_PATTERNS: Final = (
    re.compile(
        rf"P(?=.)(?:{_DECIMAL}D)?(?:T(?=.)(?:{_DECIMAL}H)?(?:{_DECIMAL}M)?(?:{_DECIMAL}S)?)?",
        re.IGNORECASE,
    ),
    re.compile(rf"(?:([0-9]{{1,8}})\.)?([0-9][0-9]?):([0-9][0-9]):{_DECIMAL}"),
)
"""The patterns for ISO 8601 and .NET's TimeSpan. Both capture days, hours, minutes and seconds."""
_UNITS_MS: Final = (86_400_000, 3_600_000, 60_000, 1_000)
_TYPE_NAMES: Final = {
    str: "text", bool: "true or false", int: "a whole number", dict: "an object", list: "a list",
}  # fmt: skip


def load_document(file: Path) -> Any:
    """Read and parse a JSON file, or standard input for `-`. Raises CommandFailed."""
    try:
        if is_stdin := str(file) == "-":
            return parse_lenient_json(read_stream(sys.stdin.buffer, bytes_max=FILE_BYTES_MAX))
        return parse_lenient_json(read_bytes(file, bytes_max=FILE_BYTES_MAX, pipe=True)[0])
    except UnusableFile as error:
        raise CommandFailed(f"{'the input' if is_stdin else file} {error}", EXIT_USAGE) from error


def parse_lenient_json(content: bytes) -> Any:
    """Parse JSON that may have comments and trailing commas. Raises UnusableFile."""
    text = decode_text(content)
    for pattern in (_COMMENT, _TRAILING_COMMA):  # Spaces keep the positions of errors right.
        text = pattern.sub(lambda match: match[1] or re.sub(".", " ", match[0]), text)
    if not text.strip():
        raise UnusableFile("is empty")
    try:
        return json.loads(text, object_pairs_hook=_dict_without_duplicates)
    except json.JSONDecodeError as error:
        error_location = f"line {error.lineno}, column {error.colno}"
        raise UnusableFile(f"is not valid JSON at {error_location}: {error.msg}") from None
    except UnusableFile:
        raise
    except (ValueError, RecursionError):
        raise UnusableFile("has a value that is too long or too deep") from None


def _dict_without_duplicates(members: list[tuple[str, Any]]) -> dict[str, Any]:
    seen_keys = set()
    for key, _ in members:
        if key.lower() in seen_keys:
            raise UnusableFile(f"has the key {key!r} twice in one object")
        seen_keys.add(key.lower())
    return dict(members)


class ConfigSection:
    """A JSON object in the emulator's Config.json, with typed access to its fields.

    An invalid value is added to the list `problems`, and is then treated as absent.
    """

    def __init__(
        self, label: str, raw_value: object, keys: Iterable[str], problems: list[str]
    ) -> None:
        self.label = label
        self._problems = problems
        self._values = dict[str, Any]()
        keys_by_lowercase = {key.lower(): key for key in keys}
        if not isinstance(raw_value, dict):
            self.add_problem(f"it is {json.dumps(raw_value):.60}, but must be an object")
            return
        for key, value in raw_value.items():
            if key.lower() in keys_by_lowercase:
                self._values[keys_by_lowercase[key.lower()]] = value
            elif not key.startswith(("$", "_", "//")):  # These name schemas or hold comments.
                suggestions = similar_names(key, list(keys_by_lowercase.values()))
                advice = (
                    f"did you mean {suggestions[0]}?"
                    if suggestions
                    else f"use {', '.join(keys_by_lowercase.values())}"
                )
                self.add_problem(f"{key!r} is not known here; {advice}")

    def add_problem(self, problem: str) -> None:
        """Record why this part of the configuration file is invalid."""
        self._problems.append(f"{self.label}: {problem}")

    def get(self, key: str, kind: type, default: Any = None) -> Any:
        """Return the field `key` as the type `kind`, or `default` if it is absent, null or ""."""
        if (value := self._values.get(key)) in (None, ""):
            return default
        if kind in (bool, int) and (
            match := re.fullmatch(r"(true|false|0|[1-9][0-9]{0,17})(\.0+)?", str(value).lower())
        ):
            value = json.loads(match[1])
        if type(value) is kind:
            return value
        self.add_problem(f"{key} is {json.dumps(value):.60}, but must be {_TYPE_NAMES[kind]}")
        return default

    def section(self, key: str, allowed_keys: Iterable[str]) -> ConfigSection:
        """Return the nested JSON object under `key`, in which only `allowed_keys` are allowed."""
        return ConfigSection(self.label, self.get(key, dict, {}), allowed_keys, self._problems)

    def duration_ms(self, key: str, default: int) -> int:
        """Parse the field `key` as a positive duration, such as "PT30S", and return milliseconds.

        Return `default` if the field is absent or invalid.
        """
        if (value := self._values.get(key)) in (None, ""):
            return default
        for pattern in _DURATION_PATTERNS:
            if match := pattern.fullmatch(str(value).strip()):
                parts = zip(match.groups("0"), _UNITS_MS, strict=True)
                if total_ms := round(
                    sum(float(unit_count_text) * unit_ms for unit_count_text, unit_ms in parts)
                ):
                    return total_ms
        expected_format = 'a positive duration such as "PT30S", "PT5M" or "P14D"'
        self.add_problem(f"{key} is {json.dumps(value):.60}, but must be {expected_format}")
        return default
