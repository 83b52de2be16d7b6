"""Implements the interface of a schema for Protobuf."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import cache, cached_property
from typing import Any, Final, Self

from google.protobuf.descriptor_pb2 import EDITION_2023, FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, EncodeError, Message

from streamlog.schemas.errors import InvalidPayload, InvalidSchema, short_repr, shorten
from streamlog.schemas.limits import (
    CHECK_STEPS_MAX,
    PAYLOAD_STEPS_MAX,
    LimitExceeded,
    StepBudget,
    payload_budget,
)
from streamlog.schemas.protobuf import evolution, linking, options, values, wire
from streamlog.schemas.protobuf.fields import is_repeated, message_class
from streamlog.schemas.protobuf.grammar import EDITION_UNSUPPORTED, parse_file
from streamlog.schemas.protobuf.imports import (
    CONFLUENT_FILES,
    LinkedProtoFile,
    google_file,
    visible_imports,
    with_transitive_imports,
)
from streamlog.schemas.protobuf.printing import to_text
from streamlog.schemas.protobuf.tokens import invalid_protobuf_error
from streamlog.schemas.schema import CompatibilityCheckContext, Schema, SchemaType, check_size

_FILE_NAME: Final = "default"
"""The file name given to every Protobuf schema's descriptor, so its original name has no effect."""
_EXTRA_STEPS_FOR_DEFAULT_FIELDS: Final = 100_000
_BASE64: Final = re.compile(r"[A-Za-z0-9+/=\r\n]*+")


class ProtobufSchema(Schema):
    """A schema that is a .proto file. Each payload starts with indexes that select its message type."""

    schema_type = SchemaType.PROTOBUF

    def __init__(self, text: str, references: Mapping[str, Self]) -> None:
        super().__init__(references)
        is_serialized = _BASE64.fullmatch(text.strip())
        self._load_descriptor(_descriptor_from_base64(text) if is_serialized else parse_file(text))
        self.canonical = self._format_text(normalize=False)
        if self.canonical != text:
            # Whatever the spelling was, the descriptor is that of the text which gets stored.
            check_size(self.canonical, "The schema's canonical form")
            self._load_descriptor(parse_file(self.canonical))
            self.canonical = self._format_text(normalize=False)
        self.normalized = self._format_text(normalize=True)

    def _load_descriptor(self, descriptor: FileDescriptorProto) -> None:
        descriptor.name = _FILE_NAME
        direct_imports = {name: self._find_import(name) for name in descriptor.dependency}
        if len(direct_imports) < len(descriptor.dependency):
            raise invalid_protobuf_error(
                "the imports", "a file is imported twice. Remove one import"
            )
        self.file = LinkedProtoFile(descriptor, with_transitive_imports(direct_imports))
        try:
            self._pool = _link_descriptor(descriptor, self.file.imports)
        except LimitExceeded as error:
            raise InvalidSchema(
                f"Resolving the schema's names {error}. Use absolute names."
            ) from None
        self._descriptor = self._pool.FindFileByName(_FILE_NAME)
        self._class_by_indexes: dict[tuple[int, ...], Any] = {}

    def _find_import(self, name: str) -> LinkedProtoFile:
        if name in CONFLUENT_FILES:
            return _builtin_confluent_proto_file(name)
        if file := google_file(name):
            return file
        if name not in self.references:
            problem = "the schema has no reference with that name. Register the file, and add one"
            raise invalid_protobuf_error(f"the import {short_repr(name)}", problem)
        return self.references[name].file

    def _format_text(self, *, normalize: bool) -> str:
        try:
            return to_text(self.file.descriptor, self._pool, normalize=normalize)
        except InvalidSchema:
            raise
        except (ValueError, LookupError, TypeError) as error:
            # The library accepts some descriptors that no .proto file can describe.
            raise invalid_protobuf_error(
                "its descriptor", f"a part is damaged ({shorten(repr(error))})"
            ) from None

    @cached_property
    def serialized(self) -> str:
        return base64.b64encode(self.file.descriptor.SerializeToString()).decode()

    def decode(self, payload: bytes, *, native: bool = False) -> Any:
        # Fields with their default take no bytes, so even a short payload can have many.
        budget = payload_budget(len(payload), extra=_EXTRA_STEPS_FOR_DEFAULT_FIELDS)
        try:
            return values.message_to_value(self._parse_payload(payload), budget, native=native)
        except LimitExceeded as error:
            raise InvalidPayload(str(error)) from None

    def decode_message(self, payload: bytes, generated_class: Any) -> Any:
        indexes, position = wire.read_message_indexes(payload)
        payload_descriptor = self._message_class_for_indexes(tuple(indexes)).DESCRIPTOR
        expected_descriptor = generated_class.DESCRIPTOR
        if payload_descriptor.full_name != expected_descriptor.full_name:
            raise InvalidPayload(
                f"is a {shorten(payload_descriptor.full_name)}, not a {expected_descriptor.full_name}"
            )
        try:
            message = generated_class.FromString(payload[position:])
        except DecodeError:
            raise InvalidPayload(f"is not a valid {expected_descriptor.full_name}") from None
        _check_required_fields(message)
        return message

    def validate(self, payload: bytes) -> None:
        self._parse_payload(payload)

    def _parse_payload(self, payload: bytes) -> Any:
        indexes, position = wire.read_message_indexes(payload)
        message = self._message_class_for_indexes(tuple(indexes))()
        wire.check_wire_format(message.DESCRIPTOR, payload, position)
        try:
            message.MergeFromString(payload[position:])
        except DecodeError:
            raise InvalidPayload(f"is not a valid {message.DESCRIPTOR.full_name}") from None
        _check_required_fields(message)
        return message

    def encode(self, value: Any, message: str | None = None, *, native: bool = False) -> bytes:
        if isinstance(value, Message):
            return self._encode_message(value)
        indexes = (0,) if message is None else self.message_indexes(message)
        proto_message = self._message_class_for_indexes(indexes)()
        try:
            values.fill_message(proto_message, value, StepBudget(PAYLOAD_STEPS_MAX), native=native)
            _check_required_fields(proto_message)
            return wire.write_message_indexes(indexes) + bytes(
                proto_message.SerializeToString(deterministic=True)
            )
        except LimitExceeded as error:
            raise InvalidPayload(str(error)) from None
        except EncodeError:
            raise InvalidPayload("is nested too deeply for Protobuf") from None

    def _encode_message(self, message: Message) -> bytes:
        """Encode an instance of a generated class, which may come from another version of the schema."""
        _check_required_fields(message)
        encoded_indexes = wire.write_message_indexes(
            self.message_indexes(message.DESCRIPTOR.full_name)
        )
        payload = encoded_indexes + message.SerializeToString(deterministic=True)
        self.validate(payload)
        return payload

    def _message_class_for_indexes(self, indexes: tuple[int, ...]) -> Any:
        if indexes not in self._class_by_indexes:
            names = [self.file.descriptor.package]
            messages = self.file.descriptor.message_type
            for index in indexes:
                if index >= len(messages) or messages[index].options.map_entry:
                    problem = (
                        f"needs the message at {short_repr(list(indexes))}, which the schema lacks"
                    )
                    raise InvalidPayload(problem)
                names.append(messages[index].name)
                messages = messages[index].nested_type
            descriptor = self._pool.FindMessageTypeByName(".".join(names).removeprefix("."))
            self._class_by_indexes[indexes] = message_class(descriptor)
        return self._class_by_indexes[indexes]

    def message_indexes(self, name: str) -> tuple[int, ...]:
        """Return the indexes that select a message in a payload, given the message's name.

        The name may include the package. Raises InvalidPayload.
        """
        indexes = []
        messages = self.file.descriptor.message_type
        local_name = name.removeprefix(".").removeprefix(f"{self.file.descriptor.package}.")
        for part in local_name.split("."):
            names = [message.name for message in messages]
            if part not in names:
                message_names_text = (
                    shorten(", ".join(_message_names(self.file.descriptor.message_type))) or "none"
                )
                problem = f"needs the message {short_repr(name)}, but the schema's messages are: {message_names_text}"
                raise InvalidPayload(problem)
            indexes.append(names.index(part))
            messages = messages[indexes[-1]].nested_type
        return tuple(indexes)

    def problems_reading(self, writer: Self, comparison: CompatibilityCheckContext) -> list[str]:
        return evolution.find_problems(self._descriptor, writer._descriptor, comparison)


def _message_names(messages: Iterable[Any], prefix: str = "") -> Iterator[str]:
    """Yield the names of messages and of their nested messages, except for the entries of maps."""
    for message in messages:
        if not message.options.map_entry:
            yield prefix + message.name
            yield from _message_names(message.nested_type, f"{prefix}{message.name}.")


def _link_descriptor(
    descriptor: FileDescriptorProto, imports: Mapping[str, LinkedProtoFile]
) -> DescriptorPool:
    name_resolver = linking.ProtoNameResolver(
        [*visible_imports(descriptor, imports), descriptor], StepBudget(CHECK_STEPS_MAX)
    )
    options.interpret_options(descriptor, name_resolver, None)
    linking.resolve_types(descriptor, name_resolver)
    linking.check_numbers_names_and_maps(descriptor)
    pool = linking.build_pool(descriptor, imports)
    options.interpret_options(descriptor, name_resolver, pool)
    return pool


def _descriptor_from_base64(text: str) -> FileDescriptorProto:
    try:
        descriptor = FileDescriptorProto.FromString(base64.b64decode(text))
        descriptor.SerializeToString()
    except (ValueError, DecodeError, EncodeError):
        descriptor = FileDescriptorProto()
    if not descriptor.ListFields():
        raise InvalidSchema(
            "The schema is neither a .proto file nor a FileDescriptorProto in base64."
        )
    if descriptor.syntax == "editions" and descriptor.edition != EDITION_2023:
        raise invalid_protobuf_error("its edition", EDITION_UNSUPPORTED)
    descriptor.ClearField("source_code_info")
    list(
        linking.iterate_declarations(descriptor)
    )  # This checks the limits before the slower pass below.
    _check_strings_are_utf8(descriptor)
    return descriptor


def _check_strings_are_utf8(message: Any) -> None:
    """Raise InvalidSchema if a descriptor has a string that is not valid UTF-8.

    The protobuf library would return such a string as bytes.
    """
    for field, value in message.ListFields():
        if field.message_type or field.type == field.TYPE_STRING:
            for element in value if is_repeated(field) else [value]:
                if field.message_type:
                    _check_strings_are_utf8(element)
                elif isinstance(element, bytes):
                    raise invalid_protobuf_error(
                        f"the text {short_repr(element)}", "it is not valid UTF-8"
                    )


@cache
def _builtin_confluent_proto_file(name: str) -> LinkedProtoFile:
    return ProtobufSchema(CONFLUENT_FILES[name], {}).file


def _check_required_fields(message: Any) -> None:
    if not message.IsInitialized():
        raise InvalidPayload(
            "is required, but it is missing", message.FindInitializationErrors()[:1]
        )
