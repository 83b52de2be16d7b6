"""Encodes the keys and values that `streamlog produce` has read with schemas from the registry."""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, Self

from streamlog.client.errors import SchemaMismatch
from streamlog.tools.record_formats.json_input import (
    dict_without_duplicates,
    refuse_nan_and_infinity,
)
from streamlog.tools.record_formats.parser import LineUnreadable, ParsedRecord, Parser

if TYPE_CHECKING:
    from streamlog.client import SchemaSerializer


class _FloatWithText(float):
    """A float that keeps its original JSON text, so that a schema's decimal field loses no digits."""

    text: str

    def __new__(cls, text: str) -> Self:
        number = super().__new__(cls, text)
        number.text = text
        return number

    def __str__(self) -> str:
        return self.text


_DECODER: Final = json.JSONDecoder(
    object_pairs_hook=dict_without_duplicates,
    parse_float=_FloatWithText,
    parse_constant=refuse_nan_and_infinity,
)


def with_schema_encoding(
    parse: Parser,
    key_serializer: SchemaSerializer | None,
    value_serializer: SchemaSerializer | None,
    *,
    is_table: bool,
) -> Parser:
    """Wrap a line parser so that it encodes keys and values with their registered schemas.

    `is_table` says that the values come from CSV rows.
    """
    encode_value: Callable[[SchemaSerializer, bytes, str], bytes] = (
        _encode_csv_row if is_table else encode_with_schema
    )

    def parse_encoded(line: bytes) -> ParsedRecord | None:
        if (record := parse(line)) is None:
            return None
        key = record.key
        value = record.value
        if key_serializer is not None and key is not None:
            key = encode_with_schema(key_serializer, key, "key")
        if value_serializer is not None and value is not None:
            value = encode_value(value_serializer, value, "value")
        return record._replace(key=key, value=value)

    return parse_encoded


def encode_with_schema(serializer: SchemaSerializer, data: bytes, part: str) -> bytes:
    """Parse a key or value as JSON, and encode it with its schema. Raises LineUnreadable.

    If that fails, try the text as a plain string, such as a key without quotes. `part` is "key" or
    "value", for error messages.
    """
    try:
        text = data.decode()
    except UnicodeDecodeError:
        raise LineUnreadable(f"its {part} is not UTF-8, so it cannot be read as JSON") from None
    try:
        return serializer.encode_json(_DECODER.decode(text))
    except SchemaMismatch as error:
        problem = _mismatch_text(part, error)
    except (ValueError, RecursionError, LineUnreadable) as error:
        problem = f"its {part} is not JSON: {error}"
    # A JSON Schema without a `type` accepts any string, and would hide a bad object.
    if serializer.schema_type != "JSON" or not text.lstrip().startswith(("{", "[")):
        with suppress(SchemaMismatch):
            return serializer.encode_json(text)
    raise LineUnreadable(problem)


def _encode_csv_row(serializer: SchemaSerializer, data: bytes, part: str) -> bytes:
    """Encode a CSV row without its empty cells, so that those fields get their defaults."""
    cells: dict[str, Any] = _DECODER.decode(data.decode())
    try:
        return serializer.encode_json(
            {name: cell for name, cell in cells.items() if cell is not None}
        )
    except SchemaMismatch as error:
        was_read_as_number = isinstance(cells.get(error.field), int | float)
        advice = f"; --column-type '{error.field}=string' reads that column as text"
        raise LineUnreadable(_mismatch_text(part, error) + advice * was_read_as_number) from None


def _mismatch_text(part: str, error: SchemaMismatch) -> str:
    return f"its {part} does not match the schema. {str(error).removesuffix('.')}"
