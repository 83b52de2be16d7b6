"""Writes a linked descriptor as a .proto file, in a layout like that of Confluent's registry.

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
    SCALARS,
    camel_case,
    entry_name,
)
from streamlog.schemas.protobuf.options import option_texts
from streamlog.schemas.protobuf.tokens import quoted, unescape

_SCALAR_NAMES: Final = {number: name for name, number in SCALARS.items()}
_LABEL_NAMES: Final = {number: name for name, number in LABELS.items()}


def to_text(file: FileDescriptorProto, pool: DescriptorPool, *, normalize: bool) -> str:
    """Write a file. With `normalize`, imports, fields, enums and their values are sorted."""
    return "\n".join(_Printer(file, pool, normalize).file()) + "\n"


class _Printer:
    """Formats a file descriptor as .proto text. Each method returns the lines of one declaration."""

    def __init__(self, file: FileDescriptorProto, pool: DescriptorPool, normalize: bool) -> None:
        self._file = file
        self._pool = pool
        self._normalize = normalize

    def file(self) -> list[str]:
        file = self._file
        is_edition = file.syntax == "editions"
        head = ['edition = "2023";' if is_edition else f'syntax = "{file.syntax or "proto2"}";']
        if file.package:
            head.append(f"package {file.package};")
        modifiers = dict.fromkeys(file.weak_dependency, "weak ")
        modifiers |= dict.fromkeys(file.public_dependency, "public ")
        imports = [
            f"import {modifiers.get(index, '')}{quoted(name)};"
            for index, name in enumerate(file.dependency)
        ]
        scope = f".{file.package}" if file.package else ""
        return _sections(
            head,
            sorted(imports) if self._normalize else imports,
            self._options(file),
            [line for item in file.message_type for line in self._message(item, scope)],
            self._enums(file.enum_type),
            self._extensions(file.extension),
            [line for item in file.service for line in self._service(item)],
        )

    def _message(self, message: DescriptorProto, scope: str) -> list[str]:
        scope = f"{scope}.{message.name}"
        maps = _maps(message, scope)
        members: dict[int | None, list[str]] = {None: []}
        for field in self._ordered(message.field, "number"):
            in_oneof = field.HasField("oneof_index") and not field.proto3_optional
            line = self._field(field, maps.get(field.type_name), in_oneof=in_oneof)
            members.setdefault(field.oneof_index if in_oneof else None, []).append(line)
        fields = members.pop(None)
        oneofs = []
        for index, lines in members.items():
            oneof = message.oneof_decl[index or 0]
            oneofs += _block(f"oneof {oneof.name}", self._options(oneof), lines)
        nested = [
            line
            for item in message.nested_type
            if f"{scope}.{item.name}" not in maps
            for line in self._message(item, scope)
        ]
        ranges = self._reserved(message, FIELD_NUMBER_MAX, end_offset=1) + [
            f"extensions {_span(span.start, span.end - 1, FIELD_NUMBER_MAX)};"
            for span in self._ordered(message.extension_range, "start")
        ]
        # A map field declares its entry, which has to come after the other nested messages.
        middle = (nested, fields, oneofs) if maps else (fields, oneofs, nested)
        return _block(
            f"message {message.name}",
            self._options(message),
            ranges,
            *middle,
            self._enums(message.enum_type),
            self._extensions(message.extension),
        )

    def _field(
        self,
        field: FieldDescriptorProto,
        entry: DescriptorProto | None = None,
        *,
        in_oneof: bool = False,
    ) -> str:
        is_implicit = field.label == field.LABEL_OPTIONAL and self._file.syntax not in (
            "",
            "proto2",
        )
        if entry is not None:
            kind = f"map<{_type(entry.field[0])}, {_type(entry.field[1])}>"
        elif in_oneof or (is_implicit and not field.proto3_optional):
            kind = _type(field)
        else:
            kind = f"{_LABEL_NAMES[field.label]} {_type(field)}"
        options = option_texts(field, self._pool)
        if field.HasField("json_name") and field.json_name != camel_case(field.name):
            options.insert(0, f"json_name = {quoted(field.json_name)}")
        if field.HasField("default_value"):
            options.insert(0, f"default = {_default(field)}")
        return f"{kind} {field.name} = {field.number}{_brackets(options)};"

    def _enums(self, enums: Iterable[EnumDescriptorProto]) -> list[str]:
        lines = []
        for enum in self._ordered(enums, "name"):
            # The first value is the default, so it keeps its place.
            values = [
                f"{value.name} = {value.number}{_brackets(option_texts(value, self._pool))};"
                for value in (*enum.value[:1], *self._ordered(enum.value[1:], "number"))
            ]
            reserved = self._reserved(enum, ENUM_NUMBER_MAX, end_offset=0)
            lines += _block(f"enum {enum.name}", self._options(enum), reserved, values)
        return lines

    def _extensions(self, extensions: Iterable[FieldDescriptorProto]) -> list[str]:
        ordered = self._ordered(self._ordered(extensions, "number"), "extendee")
        return [
            line
            for extendee, fields in groupby(ordered, lambda field: field.extendee)
            for line in _block(f"extend {extendee}", [self._field(field) for field in fields])
        ]

    def _service(self, service: ServiceDescriptorProto) -> list[str]:
        lines = []
        for method in service.method:
            request = "stream " * method.client_streaming + method.input_type
            response = "stream " * method.server_streaming + method.output_type
            head = f"rpc {method.name} ({request}) returns ({response})"
            options = self._options(method)
            lines += _block(head, options) if options else [f"{head};"]
        return _block(f"service {service.name}", self._options(service), lines)

    def _reserved(self, owner: Any, highest: int, *, end_offset: int) -> list[str]:
        names = [
            str(name) if self._file.syntax == "editions" else quoted(name)
            for name in owner.reserved_name
        ]
        spans = [
            _span(span.start, span.end - end_offset, highest)
            for span in self._ordered(owner.reserved_range, "start")
        ]
        return [
            f"reserved {item};" for item in spans + (sorted(names) if self._normalize else names)
        ]

    def _options(self, item: Any) -> list[str]:
        return [f"option {text};" for text in option_texts(item, self._pool)]

    def _ordered(self, items: Iterable[Any], key: str) -> list[Any]:
        return (
            sorted(items, key=lambda item: getattr(item, key)) if self._normalize else list(items)
        )


def _maps(message: DescriptorProto, scope: str) -> dict[str, DescriptorProto]:
    """Return the entries to write as `map<…>` fields, by their absolute names.

    Clients that count nested messages in a descriptor count the entries too, and clients that count
    them in the text see only those that are written out. Both get the same indexes if the entries
    come last. Otherwise the entries are written out as messages, as Confluent's registry does.
    """
    is_entry = [item.options.map_entry for item in message.nested_type]
    if is_entry != sorted(is_entry):
        return {}
    entries = {
        f"{scope}.{item.name}": item for item in message.nested_type if item.options.map_entry
    }
    users = [field for field in message.field if field.type_name in entries]
    is_regular = all(entries[field.type_name].name == entry_name(field.name) for field in users)
    return entries if is_regular and len(users) == len(entries) else {}


def _type(field: FieldDescriptorProto) -> str:
    return field.type_name or _SCALAR_NAMES[field.type]


def _default(field: FieldDescriptorProto) -> str:
    text = field.default_value
    if field.type == field.TYPE_STRING:
        return quoted(text)
    if field.type == field.TYPE_BYTES:
        return quoted(unescape(text))
    if field.type == field.TYPE_FLOAT:
        return repr(shortest_float32(float(text)))
    return repr(float(text)) if field.type == field.TYPE_DOUBLE else text


def _span(start: int, last: int, highest: int) -> str:
    return str(start) if start == last else f"{start} to {'max' if last == highest else last}"


def _brackets(options: list[str]) -> str:
    return f" [{', '.join(options)}]" if options else ""


def _sections(*sections: list[str]) -> list[str]:
    """Join lists of lines, with a blank line between them."""
    return [line for section in sections if section for line in ("", *section)][1:]


def _block(head: str, *sections: list[str]) -> list[str]:
    return [f"{head} {{", *(line and f"  {line}" for line in _sections(*sections)), "}"]
