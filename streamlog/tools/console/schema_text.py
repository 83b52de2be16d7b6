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
"""The line width up to which a JSON object or list in a displayed schema stays on one line."""
LINES_MAX: Final = 3_000
"""The most lines of a schema, or of a diff of two schemas, that a console page shows."""
CONTEXT_LINES: Final = 3
COMPARED_LINES_MAX: Final = 20_000
COMPARE_TIMEOUT_S: Final = 1.0
"""The time limit for computing the diff of two schemas.

Beyond this limit or COMPARED_LINES_MAX, whole ranges of lines are shown as replaced, instead of
being matched line by line.
"""
_dumps: Final = json.JSONEncoder(ensure_ascii=False).encode


class DiffLine(NamedTuple):
    """A line in the diff of two schemas, with its line numbers in the old and the new text.

    An added line has no old number, and a removed line has no new number.
    """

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
            f"// {reference.name} refers to version {reference.version} of {reference.subject}"
            for reference in schema.references
        ),
        *schema_lines(schema),
    ]


def diff_lines(old_lines: Sequence[str], new_lines: Sequence[str]) -> list[DiffLine]:
    """Return the diff of two texts, with some lines of context, or [] if they are equal.

    The result is cut at LINES_MAX + 1 lines, so that the caller can tell whether it is too long to show.
    """
    return (
        []
        if old_lines == new_lines
        else list(islice(_iter_diff_lines(old_lines, new_lines), LINES_MAX + 1))
    )


def _indented_json_lines(
    key_prefix: str, value: Any, line_suffix: str, depth: int
) -> Iterator[str]:
    indent = "  " * min(depth, INDENT_LEVELS_MAX)
    line = f"{indent}{key_prefix}{_dumps(value)}"
    # The top levels always break, so that each field has a line of its own in every version.
    must_break_lines = depth == 0 or key_prefix in ('"fields": ', '"properties": ')
    if not (value and isinstance(value, dict | list)) or (
        len(line) <= WIDTH and not must_break_lines
    ):
        yield line + line_suffix
        return
    if isinstance(value, dict):
        brackets = "{}"
        children = [(f"{_dumps(name)}: ", child) for name, child in value.items()]
    else:
        brackets = "[]"
        children = [("", child) for child in value]
    yield f"{indent}{key_prefix}{brackets[0]}"
    for child_number, (name, child) in enumerate(children, 1):
        yield from _indented_json_lines(
            name, child, "," * (child_number < len(children)), depth + 1
        )
    yield f"{indent}{brackets[1]}{line_suffix}"


def _iter_diff_lines(old_lines: Sequence[str], new_lines: Sequence[str]) -> Iterator[DiffLine]:
    # A line does not count as changed if it only got a comma, because an item was added after it.
    matcher = _BoundedMatcher(
        *([line.removesuffix(",") for line in lines] for lines in (old_lines, new_lines))
    )
    shown_end = 0
    for hunk in matcher.get_grouped_opcodes(CONTEXT_LINES):
        if hunk[0][3] > shown_end:
            yield _skipped_lines_marker(hunk[0][3] - shown_end)
        for tag, old_start, old_end, new_start, shown_end in hunk:
            old_indexes = range(old_start, old_end)
            new_indexes = range(new_start, shown_end)
            if tag == "equal":
                index_pairs = zip(old_indexes, new_indexes, strict=True)
                yield from (
                    DiffLine("same", old_index + 1, new_index + 1, new_lines[new_index])
                    for old_index, new_index in index_pairs
                )
            else:
                yield from (
                    DiffLine("removed", old_index + 1, None, old_lines[old_index])
                    for old_index in old_indexes
                )
                yield from (
                    DiffLine("added", None, new_index + 1, new_lines[new_index])
                    for new_index in new_indexes
                )
    if len(new_lines) > shown_end:
        yield _skipped_lines_marker(len(new_lines) - shown_end)


def _skipped_lines_marker(skipped_line_count: int) -> DiffLine:
    return DiffLine(
        "skipped",
        None,
        None,
        f"{skipped_line_count:,} unchanged line{'s' * (skipped_line_count > 1)}",
    )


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
        old_lines = self._old_lines[alo:ahi]
        new_lines = self._new[blo:bhi]
        if match_length := _common_prefix_length(old_lines, new_lines):
            return Match(alo, blo, match_length)
        if match_length := _common_prefix_length(old_lines[::-1], new_lines[::-1]):
            return Match(
                alo + len(old_lines) - match_length,
                blo + len(new_lines) - match_length,
                match_length,
            )
        if (
            max(len(old_lines), len(new_lines)) > COMPARED_LINES_MAX
            or time.monotonic() > self._deadline_s
        ):
            return Match(alo, blo, 0)
        return super().find_longest_match(alo, ahi, blo, bhi)


def _common_prefix_length(old_lines: list[str], new_lines: list[str]) -> int:
    differing_indexes = (
        index
        for index, (old_line, new_line) in enumerate(zip(old_lines, new_lines, strict=False))
        if old_line != new_line
    )
    return next(differing_indexes, min(len(old_lines), len(new_lines)))
