"""Parses a line of input as a value, as a key and a value, or by a template.

Templates have the syntax of the module `template`, with the fields that a producer can set. A field
ends at the first occurrence of the text that follows it. The last field ends with the line.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Collection
from itertools import islice
from typing import Final, NamedTuple

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.record_formats.template import (
    TemplateField,
    TemplateLiteral,
    TemplatePiece,
    parse_template,
)

Headers = list[tuple[str, bytes | None]]

TEMPLATE_LETTERS: Final = {
    "k": "key; also %k{hex}, %k{base64}",
    "v": "value; as the key",
    "p": "partition",
    "T": "time in Unix milliseconds",
    "h": "value of a header: %h{NAME}",
}
SHOWN_CHARACTERS_MAX: Final = 60
LISTED_NAMES_MAX: Final = 12
_FORMAT_OPTION_NAME: Final = "--format"
_NUMBER: Final = rb"([0-9]{1,18})"
_BINARY_ENCODINGS: Final = ("hex", "base64")


class ParsedRecord(NamedTuple):
    """A record that was parsed from one line of input. A field is None if it is missing or null."""

    key: bytes | None
    value: bytes | None
    headers: Headers | None = None
    partition: int | None = None
    timestamp_ms: int | None = None


class LineUnreadable(Exception):
    """A line cannot be read as a record. The message says why, and does not repeat the line."""


Parser = Callable[[bytes], ParsedRecord | None]
"""A function that converts an input item to a record, or returns None if the item has no data."""


def quote_shortened(text: str) -> str:
    """Quote a piece of the input for a message, and shorten it if it is long."""
    return repr(text if len(text) <= SHOWN_CHARACTERS_MAX else f"{text[:SHOWN_CHARACTERS_MAX]}…")


def quote_names(names: Collection[str]) -> str:
    """Quote the first few names for a message."""
    ellipsis = ", …" if len(names) > LISTED_NAMES_MAX else ""
    return ", ".join(map(quote_shortened, islice(names, LISTED_NAMES_MAX))) + ellipsis


def value_parser(key: bytes | None) -> Parser:
    """Return a parser that takes the whole line as the value, and gives every record this key."""
    return lambda line: ParsedRecord(key, line)


def separator_parser(separator: bytes) -> Parser:
    """Return a parser that splits a line into key and value. A line without the separator has no
    key.
    """

    def parse(line: bytes) -> ParsedRecord:
        key, matched_separator, value = line.partition(separator)
        return ParsedRecord(key, value) if matched_separator else ParsedRecord(None, line)

    return parse


def with_null_marker(parse: Parser, marker: bytes) -> Parser:
    """Return a parser that turns keys and values that equal the marker into null."""

    def parse_nulls(line: bytes) -> ParsedRecord | None:
        if (record := parse(line)) is None:
            return None
        if record.key == marker:
            record = record._replace(key=None)
        return record._replace(value=None) if record.value == marker else record

    return parse_nulls


def with_defaults(
    parse: Parser, headers: Headers, partition: int | None, timestamp_ms: int | None
) -> Parser:
    """Return a parser that adds these headers, and fills in a missing partition or timestamp."""

    def parse_with_defaults(line: bytes) -> ParsedRecord | None:
        if (record := parse(line)) is None:
            return None
        return record._replace(
            headers=[*(record.headers or ()), *headers] or None,
            partition=partition if record.partition is None else record.partition,
            timestamp_ms=timestamp_ms if record.timestamp_ms is None else record.timestamp_ms,
        )

    return parse_with_defaults


def template_parser(template: str) -> Parser:
    """Return a function that parses an input line by a template such as `%k=%v`.

    Raises CommandFailed for an invalid template. The function raises LineUnreadable for a line that
    does not match.
    """
    pieces = _parse_checked_template(template)
    fields = [
        template_piece for template_piece in pieces if isinstance(template_piece, TemplateField)
    ]
    pattern = re.compile(b"".join(map(_piece_pattern, pieces)), re.DOTALL)

    def parse(line: bytes) -> ParsedRecord:
        match = pattern.fullmatch(line)
        if match is None:
            raise LineUnreadable(f"it does not look like {template!r}")
        record = ParsedRecord(None, None)
        headers: Headers = []
        for field, text in zip(fields, match.groups(), strict=True):
            match field.letter:
                case "k":
                    record = record._replace(key=_decode_field(text, field))
                case "v":
                    record = record._replace(value=_decode_field(text, field))
                case "p":
                    record = record._replace(partition=int(text))
                case "T":
                    record = record._replace(timestamp_ms=int(text))
                case _:
                    headers.append((field.argument or "", text))
        return record._replace(headers=headers) if headers else record

    return parse


def _parse_checked_template(template: str) -> list[TemplatePiece]:
    """Validate a template, and return its pieces without the final newline. Raises CommandFailed."""
    pieces = parse_template(_FORMAT_OPTION_NAME, template, TEMPLATE_LETTERS)
    if pieces and isinstance(pieces[-1], TemplateLiteral) and pieces[-1].text.endswith(b"\n"):
        last_literal = TemplateLiteral(pieces[-1].text[:-1].removesuffix(b"\r"))
        pieces = [*pieces[:-1], *([last_literal] if last_literal.text else [])]
    problem = ""
    for previous_piece, template_piece in zip([None, *pieces], pieces, strict=False):
        if isinstance(template_piece, TemplateLiteral):
            problem = problem or (
                "each line is one record, so \\n may only be at the end"
                * (b"\n" in template_piece.text)
            )
        elif isinstance(previous_piece, TemplateField):
            problem = (
                problem
                or f"there must be a separator between {previous_piece} and {template_piece}"
            )
        elif template_piece.letter == "h" and not template_piece.argument:
            problem = problem or "%h needs the header's name: %h{NAME}"
        elif template_piece.letter in "kv" and template_piece.argument not in {
            None,
            *_BINARY_ENCODINGS,
        }:
            problem = problem or f"{template_piece} must use hex or base64"
    placeholders = [
        str(template_piece)
        for template_piece in pieces
        if isinstance(template_piece, TemplateField)
    ]
    field_identifiers = [
        placeholder[:2] if placeholder[1] in "kv" else placeholder for placeholder in placeholders
    ]
    if not placeholders:
        problem = (
            problem
            or "it has no field; give a format's name, such as json, or a template such as '%k=%v'"
        )
    if len(set(field_identifiers)) < len(field_identifiers):
        problem = problem or "a field occurs twice"
    if problem:
        raise CommandFailed(f"{_FORMAT_OPTION_NAME} {template!r}: {problem}", EXIT_USAGE)
    return pieces


def ends_with_raw_field(template: str) -> bool:
    """Return whether a template ends with a header, or with a key or value that is not hex or base64.

    A carriage return at the end of a line may then be part of that field.
    """
    last_piece = _parse_checked_template(template)[-1]
    return isinstance(last_piece, TemplateField) and (
        last_piece.letter == "h"
        or (last_piece.letter in "kv" and last_piece.argument not in _BINARY_ENCODINGS)
    )


def _piece_pattern(template_piece: TemplatePiece) -> bytes:
    if isinstance(template_piece, TemplateLiteral):
        return re.escape(template_piece.text)
    return _NUMBER if template_piece.letter in "pT" else b"(.*?)"


def _decode_field(text: bytes, field: TemplateField) -> bytes:
    try:
        if field.argument == "hex":
            return bytes.fromhex(text.decode())
        return base64.b64decode(text, validate=True) if field.argument == "base64" else text
    except ValueError:
        raise LineUnreadable(
            f"its {TEMPLATE_LETTERS[field.letter].partition(';')[0]} is not {field.argument}"
        ) from None
