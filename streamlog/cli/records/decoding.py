"""Decodes the keys and values that have a registered schema, for the commands that print records.

The client's decoder is imported only when a key or a value begins like a schema's id, so other
records cost neither time nor calls.
"""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import TYPE_CHECKING, Annotated, Any, Final, Self

import typer

from streamlog.cli.output import print_note
from streamlog.model.text import bytes_as_json_field

if TYPE_CHECKING:
    from streamlog.client import Admin
    from streamlog.client.schemas.decoding import DecodedValue, LenientDecoder

REPORTED_SCHEMA_IDS_MAX: Final = 10
"""The most schema ids for which a command tells the user that keys or values could not be decoded."""

NoDecodeFlag = Annotated[
    bool,
    typer.Option(
        "--no-decode",
        help="Print the stored bytes of keys and values that have a registered schema, instead of "
        "their fields.",
    ),
]


class DisplayDecoder:
    """Decodes schema-encoded keys and values for one command's output.

    Call `load_schemas` before each batch is formatted.
    """

    def __init__(self, new_admin: Callable[[], Admin] | None = None) -> None:
        """Create a decoder. If `new_admin` is None, nothing is decoded.

        `new_admin` creates the `Admin` that fetches schemas. Leaving the `async with` block closes it.
        """
        self._admin_factory = new_admin
        self._admin: Admin | None = None
        self._decoder: LenientDecoder | None = None
        self._reported_schema_ids: set[int] = set()
        self.record_fields_to_decode = ["key", "value"]
        """Which of "key" and "value" the output shows decoded."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._admin is not None:
            await self._admin.close()

    async def load_schemas(self, records: Sequence[Any]) -> None:
        """Fetch the schemas of these records or messages."""
        if self._admin_factory is None:
            return
        values_per_field = (
            map(attrgetter(field_name), records) for field_name in self.record_fields_to_decode
        )
        encoded_values = [
            data
            for field_values in values_per_field
            for data in field_values
            if data and not data[0]
        ]
        if not encoded_values:
            return
        if self._decoder is None:
            from streamlog.client.schemas.cache import SchemaCache
            from streamlog.client.schemas.decoding import LenientDecoder

            self._admin = self._admin_factory()
            self._decoder = LenientDecoder(SchemaCache(self._admin))
        await self._decoder.load(encoded_values)

    def as_text(self, data: bytes | None) -> bytes | None:
        """Decode a key or value with its schema, for printing as text.

        A decoded string is returned as UTF-8, and any other decoded value as JSON. Data that cannot be
        decoded is returned unchanged.
        """
        if self._decoder is None or (decode_result := self._try_decode(data)) is None:
            return data
        if isinstance(decode_result.value, str):
            return decode_result.value.encode(errors="backslashreplace")
        return to_json_bytes(decode_result.value)

    def as_json(self, data: bytes | None) -> bytes:
        """Decode a key or value with its schema, and return it as JSON.

        Data that cannot be decoded becomes a JSON string, and None becomes null.
        """
        if decode_result := self._try_decode(data):
            return to_json_bytes(decode_result.value)
        return to_json_bytes(None if data is None else data.decode(errors="replace"))

    def as_json_fields(self, field_name: str, data: bytes | None) -> dict[str, Any]:
        """Return the fields that represent a record's key or value in JSON output.

        Decoded data is accompanied by its schema id and by its original bytes in base64.
        """
        if (
            self._decoder is None
            or data is None
            or (decode_result := self._try_decode(data)) is None
        ):
            return bytes_as_json_field(field_name, data)
        return {
            field_name: decode_result.value,
            f"{field_name}_schema_id": decode_result.schema_id,
            f"{field_name}_base64": base64.b64encode(data).decode(),
        }

    def _try_decode(self, data: bytes | None) -> DecodedValue | None:
        """Decode a key or value with its schema, or return None if that is impossible.

        A decoding error is reported to the user only once for each schema id.
        """
        decode_result: Any = self._decoder and self._decoder.decode(data)
        if not hasattr(decode_result, "problem"):
            return decode_result  # type: ignore[no-any-return]
        # An unknown id usually means a binary value, so only a terminal gets a note about it.
        should_report = decode_result.schema_id not in self._reported_schema_ids and (
            not decode_result.is_unknown or sys.stderr.isatty()
        )
        if should_report and len(self._reported_schema_ids) < REPORTED_SCHEMA_IDS_MAX:
            self._reported_schema_ids.add(decode_result.schema_id)
            print_note(f"a key or a value is printed as it is stored. {decode_result.problem}")
        return None


def to_json_bytes(content: Any) -> bytes:
    """Encode `content` as one line of JSON. Lone surrogates, which JSON may hold, are escaped."""
    return json.dumps(content, ensure_ascii=False).encode(errors="backslashreplace")
