"""Lays out the text of a schema for reading, and compares two such texts line by line.

A schema can have 1 MiB, so the pages call these functions in a thread. All results are plain text.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Sequence
from difflib import Match, SequenceMatcher
from itertools import islice
from typing import Any, Final, Literal, NamedTuple

from streamlog.client import SchemaDefinition
from streamlog.tools.console.values import INDENT_LEVELS_MAX

WIDTH: Final = 84
"""An object or a list stays on one line if that line has at most this many characters."""
LINES_MAX: Final = 3_000
"""The most lines that a page shows."""
CONTEXT_LINES: Final = 3
COMPARED_LINES_MAX: Final = 20_000
COMPARE_TIMEOUT_S: Final = 1.0
"""The time limit of a comparison. Beyond it or COMPARED_LINES_MAX, whole stretches count as replaced."""
_dumps: Final = json.JSONEncoder(ensure_ascii=False).encode


class DiffLine(NamedTuple):
    """A line in the diff of two schemas. An added line has no old number, and a removed one no new."""

    kind: Literal["same", "removed", "added", "skipped"]
    old_number: int | None
    new_number: int | None
    text: str


def schema_lines(schema: SchemaDefinition) -> list[str]:
    """Return a schema's text as lines for display. JSON, which is stored on one line, is indented."""
    if schema.schema_type == "PROTOBUF":
        return schema.text.rstrip("\n").split("\n")
    return list(_indented_json_lines("", json.loads(schema.text), "", 0))


def lines_with_references(schema: SchemaDefinition) -> list[str]:
    """Return a schema's lines for a diff, preceded by a line for each reference to another schema.

    Two versions may differ only in their references.
    """
    return [
        *(
            f"// {each.name} refers to version {each.version} of {each.subject}"
            for each in schema.references
        ),
        *schema_lines(schema),
    ]


def diff_lines(old: Sequence[str], new: Sequence[str]) -> list[DiffLine]:
    """Return the diff of two texts, with some lines of context, or [] if they are equal.

    The result is cut at LINES_MAX + 1 lines, so that the caller can tell whether it is too long to show.
    """
    return [] if old == new else list(islice(_iter_diff_lines(old, new), LINES_MAX + 1))


def _indented_json_lines(label: str, value: Any, end: str, depth: int) -> Iterator[str]:
    start = "  " * min(depth, INDENT_LEVELS_MAX)
    line = f"{start}{label}{_dumps(value)}"
    # The top levels always break, so that each field has a line of its own in every version.
    is_outline = depth == 0 or label in ('"fields": ', '"properties": ')
    if not (value and isinstance(value, dict | list)) or (len(line) <= WIDTH and not is_outline):
        yield line + end
        return
    if isinstance(value, dict):
        brackets = "{}"
        items = [(f"{_dumps(name)}: ", item) for name, item in value.items()]
    else:
        brackets = "[]"
        items = [("", item) for item in value]
    yield f"{start}{label}{brackets[0]}"
    for number, (name, item) in enumerate(items, 1):
        yield from _indented_json_lines(name, item, "," * (number < len(items)), depth + 1)
    yield f"{start}{brackets[1]}{end}"


def _iter_diff_lines(old: Sequence[str], new: Sequence[str]) -> Iterator[DiffLine]:
    # A line does not count as changed if it only got a comma, because an item was added after it.
    matcher = _BoundedMatcher(*([line.removesuffix(",") for line in lines] for lines in (old, new)))
    shown_end = 0
    for group in matcher.get_grouped_opcodes(CONTEXT_LINES):
        if group[0][3] > shown_end:
            yield _skipped_lines_marker(group[0][3] - shown_end)
        for tag, old_start, old_end, new_start, shown_end in group:
            olds = range(old_start, old_end)
            news = range(new_start, shown_end)
            if tag == "equal":
                pairs = zip(olds, news, strict=True)
                yield from (DiffLine("same", a + 1, b + 1, new[b]) for a, b in pairs)
            else:
                yield from (DiffLine("removed", a + 1, None, old[a]) for a in olds)
                yield from (DiffLine("added", None, b + 1, new[b]) for b in news)
    if len(new) > shown_end:
        yield _skipped_lines_marker(len(new) - shown_end)


def _skipped_lines_marker(count: int) -> DiffLine:
    return DiffLine("skipped", None, None, f"{count:,} unchanged line{'s' * (count > 1)}")


class _BoundedMatcher(SequenceMatcher[str]):
    """A difflib matcher with limits on time and size, since difflib's search can take cubic time.

    Beyond a limit, the diff is still correct, but longer than necessary.
    """

    def __init__(self, old: list[str], new: list[str]) -> None:
        super().__init__(None, old, new)
        self._old_lines = old
        self._new = new
        self._deadline_s = time.monotonic() + COMPARE_TIMEOUT_S

    def find_longest_match(
        self, alo: int = 0, ahi: int | None = None, blo: int = 0, bhi: int | None = None
    ) -> Match:
        """Return the common prefix or suffix of the two ranges if there is one, which is cheap.

        Otherwise run difflib's search, or report no match if the time or size limit is exceeded.
        """
        old = self._old_lines[alo:ahi]
        new = self._new[blo:bhi]
        if size := _common_prefix_length(old, new):
            return Match(alo, blo, size)
        if size := _common_prefix_length(old[::-1], new[::-1]):
            return Match(alo + len(old) - size, blo + len(new) - size, size)
        if max(len(old), len(new)) > COMPARED_LINES_MAX or time.monotonic() > self._deadline_s:
            return Match(alo, blo, 0)
        return super().find_longest_match(alo, ahi, blo, bhi)


def _common_prefix_length(old: list[str], new: list[str]) -> int:
    differing = (n for n, (a, b) in enumerate(zip(old, new, strict=False)) if a != b)
    return next(differing, min(len(old), len(new)))
