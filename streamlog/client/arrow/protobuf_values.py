"""Decodes protobuf values into typed columns, using the descriptor of their message."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import pyarrow as pa
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import DecodeError, Message

_ARROW_TYPES_BY_CPP_TYPE: Final = {
    FieldDescriptor.CPPTYPE_BOOL: pa.bool_(),
    FieldDescriptor.CPPTYPE_INT32: pa.int32(),
    FieldDescriptor.CPPTYPE_INT64: pa.int64(),
    FieldDescriptor.CPPTYPE_UINT32: pa.uint32(),
    FieldDescriptor.CPPTYPE_UINT64: pa.uint64(),
    FieldDescriptor.CPPTYPE_FLOAT: pa.float32(),
    FieldDescriptor.CPPTYPE_DOUBLE: pa.float64(),
}

Conversion = tuple[pa.DataType, Callable[[Any], object]]
"""An Arrow type, and a function that converts a protobuf value to a Python value of that type."""
MayExpand = Callable[[int, int], bool]
"""A function that decides whether a nested message is expanded into columns, or stays bytes.

It takes the message's depth and its number of fields.
"""


class ProtobufValueDecoder:
    """Decodes record values of one protobuf message type into Arrow columns, one per field."""

    def __init__(self, message: type[Message]) -> None:
        self._message_class = message
        self._row_type, self._message_to_row = message_type_and_converter(
            message.DESCRIPTOR, lambda *_: True
        )
        self.schema = pa.schema(self._row_type)

    def decode(self, values: pa.BinaryArray) -> tuple[list[pa.Array], dict[int, str]]:
        """Parse protobuf values into one Arrow array per field. Also return the problems by row."""
        rows: list[object] = [None] * len(values)
        problems_by_row = {}
        for row, value in enumerate(values.to_pylist()):
            try:
                if value is not None:
                    rows[row] = self._message_to_row(self._message_class.FromString(value))
            except (DecodeError, ValueError) as error:
                problems_by_row[row] = (
                    f"is not a valid {self._message_class.DESCRIPTOR.full_name} ({error})"
                )
        return pa.array(rows, self._row_type).flatten(), problems_by_row


def message_type_and_converter(descriptor: Any, may_expand: MayExpand) -> Conversion:
    """Return the struct type of a message, and the function that converts a message to a row."""
    return _struct_type_and_converter(descriptor, (), may_expand)


def _struct_type_and_converter(
    descriptor: Any, enclosing_message_names: tuple[str, ...], may_expand: MayExpand
) -> Conversion:
    types_by_field = {}
    field_readers = []
    for field in descriptor.fields:
        types_by_field[field.name], convert = _field_type_and_converter(
            field, (*enclosing_message_names, descriptor.full_name), may_expand
        )
        field_readers.append((field.name, field.has_presence, convert))

    def row(message: Message) -> tuple[object, ...]:
        return tuple(
            None if has_presence and not message.HasField(name) else convert(getattr(message, name))
            for name, has_presence, convert in field_readers
        )

    return pa.struct(types_by_field), row


def _field_type_and_converter(
    field: Any, enclosing_message_names: tuple[str, ...], may_expand: MayExpand
) -> Conversion:
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        entry_fields = field.message_type.fields
        (key_type, _), (value_type, convert) = (
            _element_type_and_converter(entry_field, enclosing_message_names, may_expand)
            for entry_field in entry_fields
        )
        return pa.map_(key_type, value_type), lambda map_entries: [
            (entry_key, convert(map_entries[entry_key])) for entry_key in sorted(map_entries)
        ]
    value_type, convert = _element_type_and_converter(field, enclosing_message_names, may_expand)
    # Protobuf 6 replaces `label` by `is_repeated`.
    if field.is_repeated if hasattr(field, "is_repeated") else field.label == field.LABEL_REPEATED:
        return pa.list_(value_type), lambda elements: list(map(convert, elements))
    return value_type, convert


def _element_type_and_converter(
    field: Any, enclosing_message_names: tuple[str, ...], may_expand: MayExpand
) -> Conversion:
    if field.enum_type is not None:
        names_by_number = {
            enum_value.number: enum_value.name for enum_value in reversed(field.enum_type.values)
        }
        return pa.string(), lambda number: names_by_number.get(number) or str(number)
    if field.type == field.TYPE_STRING:  # proto2 hands out bytes when they are not UTF-8
        return pa.string(), lambda text: text if isinstance(text, str) else text.decode()
    message_type = field.message_type
    if message_type is None:
        return _ARROW_TYPES_BY_CPP_TYPE.get(field.cpp_type, pa.binary()), lambda value: value
    if message_type.full_name == "google.protobuf.Timestamp":
        return pa.timestamp("us", "UTC"), lambda time: time.ToMicroseconds()
    field_count = len(message_type.fields)
    if (
        message_type.full_name in enclosing_message_names
        or not field_count
        or not may_expand(len(enclosing_message_names), field_count)
    ):
        # Arrow has no recursive types, Parquet no empty ones.
        return pa.binary(), lambda message: message.SerializePartialToString()
    return _struct_type_and_converter(message_type, enclosing_message_names, may_expand)
