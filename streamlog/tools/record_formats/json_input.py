"""Reads JSON for `produce`: one object per line, an array of objects, or indented objects.

An object is one of two things. A *record* has the fields that `consume -o json` or `kcat -J` prints,
and is taken apart into key, value, headers and time. Any other object is a *value*, and is stored
whole, with the digits and escapes that it was written with.

Invariant: no field is left out without a note or an error, except a record's place in the topic
that it was read from.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Any, Final, NoReturn

from streamlog.model.json_problems import hint_for_json_mistake
from streamlog.tools.record_formats.input_lines import BLOCK_BYTES, InputSplitter, LineSplitter
from streamlog.tools.record_formats.input_text import Utf8Converter
from streamlog.tools.record_formats.json_objects import JsonObjectSplitter
from streamlog.tools.record_formats.json_records import (
    has_record_position,
    record_of_json,
    schema_decoded_parts,
    unknown_fields,
    user_fields_named_like_metadata,
)
from streamlog.tools.record_formats.parser import LineUnreadable, ParsedRecord, quote_names
from streamlog.tools.record_formats.record_fields import KeyAndTimestampFields, find_field_name

_LINE_BREAK: Final = re.compile(rb"[\r\n][ \t\r\n]*")
DROPPED_NAMES_MAX: Final = 100
"""The most names of JSON fields about which the user is warned that they are not stored."""


def dict_without_duplicates(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object from its pairs. Raises LineUnreadable if a name occurs twice."""
    fields = dict(members)
    if len(fields) < len(members):
        seen_names: set[str] = set()
        for name, _ in members:
            if name in seen_names:
                raise LineUnreadable(f"it has the field {quote_names([name])} twice")
            seen_names.add(name)
    return fields


def refuse_nan_and_infinity(name: str) -> NoReturn:
    raise LineUnreadable(f"it holds {name}, which JSON does not allow; write null or a string")


_RECORD_DECODER: Final = json.JSONDecoder(object_pairs_hook=dict_without_duplicates)
_VALUE_DECODER: Final = json.JSONDecoder(
    object_pairs_hook=dict_without_duplicates,
    parse_int=str,
    parse_float=str,
    parse_constant=refuse_nan_and_infinity,
)
"""The decoder for objects that are stored whole. Numbers stay text, so a key keeps its digits."""


class JsonInput(InputSplitter):
    """Splits JSON input into its objects, and converts each object to a record."""

    def __init__(
        self,
        fields: KeyAndTimestampFields,
        note: Callable[[str], None],
        *,
        encoding: str | None = None,
        raw: bool = False,
        are_records: bool | None = None,
        encoded: Collection[str] = (),
    ) -> None:
        """Choose how JSON input is read. Raises CommandFailed for an unknown encoding.

        Args:
            fields: The fields of an object that give its record's key and timestamp.
            note: Called with warnings for the user.
            encoding: The input's character encoding, if the user named one.
            raw: Whether to leave the bytes of lines unconverted.
            are_records: Whether each object describes a whole record, with a key, a value and headers,
                or is itself the value. With None the first object decides for all, so that one topic
                does not get a mix.
            encoded: Which of "key" and "value" the caller encodes with a schema. For those, the JSON
                fields are used, even if the object also has the raw bytes in base64.
        """
        self._schema_encoded_parts = encoded
        self._warned_base64_parts: set[str] = set()
        """The parts ("key", "value") for which the user was warned that their base64 bytes are stored.

        The warning says that changes to the part's decoded JSON field have no effect.
        """
        self._fields = fields
        self._notify_user = note
        self._objects_are_records = are_records
        self._may_drop_unknown_fields = bool(are_records)
        self._dropped_fields: set[str] = set()
        self._utf8_converter = Utf8Converter(encoding)
        self._line_splitter = LineSplitter(
            self._on_line_warning, encoding=encoding, windows=True, raw=raw
        )
        self._object_splitter: JsonObjectSplitter | None = None
        self._first_blocks: list[bytes] | None = []
        """The first blocks of input, buffered until it is clear whether each line is one JSON object.

        It is None once that is known.
        """
        self._first_text = b""
        self._item_count = 0
        """The number of objects that `feed` has returned."""

    def _on_line_warning(self, warning_text: str) -> None:
        if (
            self._objects_are_records
        ):  # A value that is not UTF-8 is refused, and not stored as it is.
            self._notify_user(warning_text)

    def feed(self, block: bytes) -> list[bytes]:
        """Add a block of input, and return the text of each JSON object or line that it completes.

        An empty block ends the input.
        """
        if self._first_blocks is not None:
            object_texts = self._detect_layout(block)
        elif self._object_splitter is not None:
            object_texts = self._split_objects(self._utf8_converter.feed(block), final=not block)
        else:
            object_texts = self._line_splitter.feed(block)
        self.error = self._line_splitter.error or self.error
        self._item_count += len(object_texts)
        if self._objects_are_records is None:
            self._detect_object_kind(object_texts)
        return object_texts

    def _detect_layout(self, block: bytes) -> list[bytes]:
        assert self._first_blocks is not None
        self._first_blocks.append(block)
        self._first_text += self._utf8_converter.feed(block)
        first_line, newline, _ = self._first_text.lstrip().partition(b"\n")
        is_layout_known = (
            newline or first_line.startswith(b"[") or len(self._first_text) > BLOCK_BYTES
        )
        if block and not is_layout_known and not self._utf8_converter.error:
            return []
        blocks = self._first_blocks
        text = self._first_text
        self._first_blocks = None
        self._first_text = b""
        is_multiline_object = first_line.startswith(b"{") and first_line.rstrip().endswith(
            (b"{", b"[", b",")
        )
        if first_line.startswith(b"[") or (is_multiline_object and newline):
            self._object_splitter = JsonObjectSplitter()
            self.unit = "object"
            return self._split_objects(text, final=not block)
        return [
            line for buffered_block in blocks for line in self._line_splitter.feed(buffered_block)
        ]

    def _split_objects(self, text: bytes, *, final: bool) -> list[bytes]:
        assert self._object_splitter is not None
        objects = self._object_splitter.feed(text, final=final and not self._utf8_converter.error)
        self.error = self._object_splitter.error or self._utf8_converter.error
        return objects

    def place(self, number: int) -> str:
        """Return an item's location for an error message, such as "object 3 (line 7)".

        The item must be one that the last `feed` returned, or the one that follows them.
        """
        if self._object_splitter is None:
            return super().place(number)
        lines = [*self._object_splitter.lines, self._object_splitter.line]
        return f"object {number} (line {lines[number - self._item_count - 2]})"

    def _detect_object_kind(self, object_texts: list[bytes]) -> None:
        """Decide from the first valid object whether objects describe whole records or are values.

        That object decides even if `--from-line` skips it.
        """
        for object_text in object_texts:
            with suppress(LineUnreadable):
                json_object = self._decode_object(
                    _RECORD_DECODER, object_text.decode(errors="surrogateescape")
                )
                has_value = "value" in json_object or "payload" in json_object
                non_record_fields, metadata_like_fields = (
                    unknown_fields(json_object),
                    user_fields_named_like_metadata(json_object),
                )
                self._may_drop_unknown_fields = has_value and has_record_position(json_object)
                self._objects_are_records = has_value and (
                    self._may_drop_unknown_fields or not non_record_fields + metadata_like_fields
                )
                if has_value and not self._objects_are_records:
                    reason = (
                        f"a record has no field {quote_names(non_record_fields)}"
                        if non_record_fields
                        else f"{quote_names(metadata_like_fields)} would be lost otherwise"
                    )
                    self._notify_user(
                        f"each object is stored whole, because {reason};"
                        " -f json-records stores only the value"
                    )
                return

    def parse(self, item: bytes) -> ParsedRecord:
        """Convert the text of one JSON object to a record. Raises LineUnreadable."""
        if self._objects_are_records:
            return self._to_record(
                self._decode_object(_RECORD_DECODER, item.decode(errors="surrogateescape"))
            )
        try:
            content = self._decode_object(_VALUE_DECODER, item.decode())
            value = item.strip() if self._object_splitter is None else _LINE_BREAK.sub(b"", item)
            return self._fields.record(value, partial(_field_text, content))
        except UnicodeError:
            raise LineUnreadable(
                "it is not UTF-8; --encoding names another encoding, such as windows-1252"
            ) from None

    def _decode_object(self, decoder: json.JSONDecoder, text: str) -> dict[str, Any]:
        try:
            content = decoder.decode(text)
        except json.JSONDecodeError as error:
            line_text = f"line {error.lineno} of the object, " if "\n" in text else ""
            advice = hint_for_json_mistake(text[error.pos : error.pos + 80])
            raise LineUnreadable(
                f"it is not JSON: {error.msg.removesuffix(' at')} at {line_text}column {error.colno}"
                + (advice or "; -f json reads one object per line, or an array of objects")
            ) from None
        except (ValueError, RecursionError) as error:
            raise LineUnreadable(f"it is not JSON: {error}") from None
        if not isinstance(content, dict):
            raise LineUnreadable("it is not a JSON object")
        return content

    def _to_record(self, content: dict[str, Any]) -> ParsedRecord:
        json_values_hint = "-f json-values stores each object whole"
        if "value" not in content and "payload" not in content:
            raise LineUnreadable(f'its "value" is missing; {json_values_hint}')
        dropped_fields = unknown_fields(content) + user_fields_named_like_metadata(content)
        if dropped_fields and not self._may_drop_unknown_fields:
            raise LineUnreadable(
                f"it has {_fields_phrase(dropped_fields)}, which would be lost, because the objects"
                f" before it were read as records; {json_values_hint}"
            )
        base64_parts = [
            part for part in schema_decoded_parts(content) if part not in self._schema_encoded_parts
        ]
        for part in base64_parts:
            if part not in self._warned_base64_parts:
                self._warned_base64_parts.add(part)
                self._notify_user(
                    f'the bytes of "{part}_base64" are stored, so changes to "{part}" have no effect;'
                    f' --{part}-subject encodes "{part}" instead'
                )
        try:
            record = record_of_json(content, base64_parts)
        except LineUnreadable as error:
            raise LineUnreadable(f"{error}; {json_values_hint}") from None
        if dropped_fields and (
            unreported_fields := [
                name for name in dropped_fields if name not in self._dropped_fields
            ]
        ):
            self._warn_of_dropped_fields(unreported_fields, json_values_hint)
        return record

    def _warn_of_dropped_fields(self, names: list[str], advice: str) -> None:
        if len(self._dropped_fields) < DROPPED_NAMES_MAX:
            self._dropped_fields.update(names)
            verb = "is" if len(names) == 1 else "are"
            self._notify_user(f"{_fields_phrase(names)} {verb} not stored; {advice}")


def _fields_phrase(names: list[str]) -> str:
    return f"the {'field' if len(names) == 1 else 'fields'} {quote_names(names)}"


def _field_text(content: dict[str, Any], name: str) -> str | None:
    """Return the text of a field. A name with dots may lead into nested objects."""
    outer_name, dot, inner_name = name.partition(".")
    if dot and name not in content and isinstance(content.get(outer_name), dict):
        return _field_text(content[outer_name], inner_name)
    value = content[find_field_name(name, content)]
    if isinstance(value, dict | list):
        raise LineUnreadable(f"its {name!r} is an object or an array; name a text or a number")
    return str(value).lower() if isinstance(value, bool) else value
