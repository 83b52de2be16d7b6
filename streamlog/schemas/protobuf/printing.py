"""Writes a file descriptor with resolved type names as .proto text, in a layout like Confluent's.

Messages always keep their order, because payloads select them by index.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from typing import Any, Final

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    ServiceDescriptorProto,
)
from google.protobuf.descriptor_pool import DescriptorPool

from streamlog.schemas.json_text import shortest_float32
from streamlog.schemas.protobuf.grammar import (
    ENUM_NUMBER_MAX,
    FIELD_NUMBER_MAX,
    LABELS,
    SCALAR_TYPES,
    camel_case,
    map_entry_name,
)
from streamlog.schemas.protobuf.options import format_options
from streamlog.schemas.protobuf.tokens import quote_literal, unescape

_SCALAR_NAMES: Final = {number: name for name, number in SCALAR_TYPES.items()}
_LABEL_NAMES: Final = {number: name for name, number in LABELS.items()}


def to_text(file: FileDescriptorProto, pool: DescriptorPool, *, normalize: bool) -> str:
    """Return a file descriptor as .proto text.

    With `normalize`, imports, fields, enums and their values are sorted.
    """
    return "\n".join(_Printer(file, pool, normalize).format_file()) + "\n"


class _Printer:
    """Formats a file descriptor as .proto text. Each method returns the lines of one declaration."""

    def __init__(self, file: FileDescriptorProto, pool: DescriptorPool, normalize: bool) -> None:
        self._file = file
        self._pool = pool
        self._normalize = normalize

    def format_file(self) -> list[str]:
        file = self._file
        is_edition = file.syntax == "editions"
        header_lines = [
            'edition = "2023";' if is_edition else f'syntax = "{file.syntax or "proto2"}";'
        ]
        if file.package:
            header_lines.append(f"package {file.package};")
        modifiers = dict.fromkeys(file.weak_dependency, "weak ")
        modifiers |= dict.fromkeys(file.public_dependency, "public ")
        imports = [
            f"import {modifiers.get(index, '')}{quote_literal(name)};"
            for index, name in enumerate(file.dependency)
        ]
        scope = f".{file.package}" if file.package else ""
        return _join_sections(
            header_lines,
            sorted(imports) if self._normalize else imports,
            self._format_options(file),
            [
                line
                for message in file.message_type
                for line in self._format_message(message, scope)
            ],
            self._format_enums(file.enum_type),
            self._format_extensions(file.extension),
            [line for service in file.service for line in self._format_service(service)],
        )

    def _format_message(self, message: DescriptorProto, scope: str) -> list[str]:
        scope = f"{scope}.{message.name}"
        map_entry_types = _entry_types_printed_as_maps(message, scope)
        lines_by_oneof: dict[int | None, list[str]] = {None: []}
        for field in self._sort_if_normalizing(message.field, "number"):
            is_in_oneof = field.HasField("oneof_index") and not field.proto3_optional
            line = self._format_field(
                field, map_entry_types.get(field.type_name), in_oneof=is_in_oneof
            )
            lines_by_oneof.setdefault(field.oneof_index if is_in_oneof else None, []).append(line)
        field_lines = lines_by_oneof.pop(None)
        oneof_lines = []
        for index, lines in lines_by_oneof.items():
            oneof = message.oneof_decl[index or 0]
            oneof_lines += _format_block(f"oneof {oneof.name}", self._format_options(oneof), lines)
        nested_lines = [
            line
            for nested_message in message.nested_type
            if f"{scope}.{nested_message.name}" not in map_entry_types
            for line in self._format_message(nested_message, scope)
        ]
        range_lines = self._format_reserved(message, FIELD_NUMBER_MAX, end_offset=1) + [
            f"extensions {_format_range(span.start, span.end - 1, FIELD_NUMBER_MAX)};"
            for span in self._sort_if_normalizing(message.extension_range, "start")
        ]
        # A map field declares its entry, which has to come after the other nested messages.
        body_sections = (
            (nested_lines, field_lines, oneof_lines)
            if map_entry_types
            else (field_lines, oneof_lines, nested_lines)
        )
        return _format_block(
            f"message {message.name}",
            self._format_options(message),
            range_lines,
            *body_sections,
            self._format_enums(message.enum_type),
            self._format_extensions(message.extension),
        )

    def _format_field(
        self,
        field: FieldDescriptorProto,
        map_entry_type: DescriptorProto | None = None,
        *,
        in_oneof: bool = False,
    ) -> str:
        can_omit_label = field.label == field.LABEL_OPTIONAL and self._file.syntax not in (
            "",
            "proto2",
        )
        if map_entry_type is not None:
            label_and_type = (
                f"map<{_type_name(map_entry_type.field[0])}, {_type_name(map_entry_type.field[1])}>"
            )
        elif in_oneof or (can_omit_label and not field.proto3_optional):
            label_and_type = _type_name(field)
        else:
            label_and_type = f"{_LABEL_NAMES[field.label]} {_type_name(field)}"
        options = format_options(field, self._pool)
        if field.HasField("json_name") and field.json_name != camel_case(field.name):
            options.insert(0, f"json_name = {quote_literal(field.json_name)}")
        if field.HasField("default_value"):
            options.insert(0, f"default = {_format_default(field)}")
        return (
            f"{label_and_type} {field.name} = {field.number}{_format_bracketed_options(options)};"
        )

    def _format_enums(self, enums: Iterable[EnumDescriptorProto]) -> list[str]:
        lines = []
        for enum in self._sort_if_normalizing(enums, "name"):
            # The first value is the default, so it keeps its place.
            value_lines = [
                f"{value.name} = {value.number}{_format_bracketed_options(format_options(value, self._pool))};"
                for value in (*enum.value[:1], *self._sort_if_normalizing(enum.value[1:], "number"))
            ]
            reserved_lines = self._format_reserved(enum, ENUM_NUMBER_MAX, end_offset=0)
            lines += _format_block(
                f"enum {enum.name}", self._format_options(enum), reserved_lines, value_lines
            )
        return lines

    def _format_extensions(self, extensions: Iterable[FieldDescriptorProto]) -> list[str]:
        ordered_extensions = self._sort_if_normalizing(
            self._sort_if_normalizing(extensions, "number"), "extendee"
        )
        return [
            line
            for extendee, fields in groupby(ordered_extensions, lambda field: field.extendee)
            for line in _format_block(
                f"extend {extendee}", [self._format_field(field) for field in fields]
            )
        ]

    def _format_service(self, service: ServiceDescriptorProto) -> list[str]:
        lines = []
        for method in service.method:
            request = "stream " * method.client_streaming + method.input_type
            response = "stream " * method.server_streaming + method.output_type
            rpc_signature = f"rpc {method.name} ({request}) returns ({response})"
            options = self._format_options(method)
            lines += _format_block(rpc_signature, options) if options else [f"{rpc_signature};"]
        return _format_block(f"service {service.name}", self._format_options(service), lines)

    def _format_reserved(self, descriptor: Any, maximum: int, *, end_offset: int) -> list[str]:
        names = [
            str(name) if self._file.syntax == "editions" else quote_literal(name)
            for name in descriptor.reserved_name
        ]
        range_texts = [
            _format_range(reserved_range.start, reserved_range.end - end_offset, maximum)
            for reserved_range in self._sort_if_normalizing(descriptor.reserved_range, "start")
        ]
        return [
            f"reserved {name_or_range};"
            for name_or_range in range_texts + (sorted(names) if self._normalize else names)
        ]

    def _format_options(self, declaration: Any) -> list[str]:
        return [f"option {text};" for text in format_options(declaration, self._pool)]

    def _sort_if_normalizing(self, descriptors: Iterable[Any], attribute_name: str) -> list[Any]:
        return (
            sorted(descriptors, key=lambda descriptor: getattr(descriptor, attribute_name))
            if self._normalize
            else list(descriptors)
        )


def _entry_types_printed_as_maps(
    message: DescriptorProto, scope: str
) -> dict[str, DescriptorProto]:
    """Return the nested map entry types that are printed as `map<…>` fields, by their full names.

    A payload selects its message by index. Clients that work from the descriptor count map entry types,
    but clients that work from the text count only the messages that are written out. Both agree if the
    entry types come last. Otherwise the result is empty, so the entry types are printed as ordinary
    messages, as Confluent's registry does.
    """
    map_entry_flags = [nested_message.options.map_entry for nested_message in message.nested_type]
    if map_entry_flags != sorted(map_entry_flags):
        return {}
    entry_types = {
        f"{scope}.{nested_message.name}": nested_message
        for nested_message in message.nested_type
        if nested_message.options.map_entry
    }
    map_fields = [field for field in message.field if field.type_name in entry_types]
    has_standard_entry_names = all(
        entry_types[field.type_name].name == map_entry_name(field.name) for field in map_fields
    )
    return entry_types if has_standard_entry_names and len(map_fields) == len(entry_types) else {}


def _type_name(field: FieldDescriptorProto) -> str:
    return field.type_name or _SCALAR_NAMES[field.type]


def _format_default(field: FieldDescriptorProto) -> str:
    text = field.default_value
    if field.type == field.TYPE_STRING:
        return quote_literal(text)
    if field.type == field.TYPE_BYTES:
        return quote_literal(unescape(text))
    if field.type == field.TYPE_FLOAT:
        return repr(shortest_float32(float(text)))
    return repr(float(text)) if field.type == field.TYPE_DOUBLE else text


def _format_range(first_number: int, last_number: int, maximum: int) -> str:
    return (
        str(first_number)
        if first_number == last_number
        else f"{first_number} to {'max' if last_number == maximum else last_number}"
    )


def _format_bracketed_options(options: list[str]) -> str:
    return f" [{', '.join(options)}]" if options else ""


def _join_sections(*sections: list[str]) -> list[str]:
    """Join lists of lines, with a blank line between them."""
    return [line for section in sections if section for line in ("", *section)][1:]


def _format_block(head: str, *sections: list[str]) -> list[str]:
    return [f"{head} {{", *(line and f"  {line}" for line in _join_sections(*sections)), "}"]
