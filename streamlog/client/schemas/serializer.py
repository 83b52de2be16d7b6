"""Converts an application's objects to keys and values that carry the id of their schema.

A serializer finds its schema once, when it is created. After that it makes no calls, so it is an
ordinary function that works wherever the client takes one, and in any thread.
"""

from __future__ import annotations

import base64
from typing import Any, get_origin

from google.protobuf.message import Message

from streamlog.client.arguments import check_text
from streamlog.client.errors import SchemaMismatch
from streamlog.client.operate.schemas import (
    RegisteredSchema,
    SchemaDefinition,
    SchemaReference,
    SchemaRegistryMethods,
    SubjectVersion,
)
from streamlog.client.schemas.cache import SchemaCache
from streamlog.client.schemas.derivation import derive_schema
from streamlog.client.schemas.objects import to_plain_value
from streamlog.client.schemas.round_trip import RoundTripChecker
from streamlog.client.schemas.shapes import TypeShape, shape_of
from streamlog.schemas import InvalidPayload, Schema, join_header


class SchemaSerializer:
    """A function that converts an object to bytes in Confluent's wire format.

    `Client.serializer` creates it. Pass it to a producer as its `key_serializer` or
    `value_serializer`, or call it. It needs no connection, and threads may share it.

    Attributes:
        subject: The name of the subject.
        version: The number of the version that it writes.
        schema_id: The id of that version's schema.
        schema_type: "AVRO", "PROTOBUF" or "JSON".
    """

    def __init__(
        self,
        found: SubjectVersion | RegisteredSchema,
        schema: Schema,
        message: str | None,
        shape: TypeShape | None = None,
    ) -> None:
        self.subject = found.subject
        self.version = found.version
        self.schema_id = found.schema_id
        self.schema_type = str(schema.schema_type)
        self._schema = schema
        self._message_name = message
        self._round_trip_checker = None if shape is None else RoundTripChecker(shape, schema)
        self._schema_id_header = join_header(found.schema_id, b"")

    def __call__(self, value: Any) -> bytes:
        """Return the bytes for a key or a value.

        Args:
            value: A dict, a dataclass, a Pydantic model, a Protobuf message, or a single value such
                as a string.

        Returns:
            The header with the schema's id, followed by the payload.

        Raises:
            SchemaMismatch: The value does not match the schema.
        """
        return self._encode(value, native=True)

    def encode_json(self, value: Any) -> bytes:
        """Return the bytes for a key or a value that was parsed from JSON.

        Args:
            value: The result of `json.loads`. A string in a field of bytes is read as base64.

        Returns:
            The header with the schema's id, followed by the payload.

        Raises:
            SchemaMismatch: The value does not match the schema.
        """
        return self._encode(value, native=False)

    def _encode(self, value: Any, *, native: bool) -> bytes:
        try:
            plain_value = to_plain_value(value)
            payload = self._schema.encode(plain_value, self._message_name, native=native)
            if self._round_trip_checker is not None:
                self._round_trip_checker.check(value, plain_value, payload, native=native)
        except InvalidPayload as error:
            raise SchemaMismatch(
                f"{error} The schema is version {self.version} of subject {self.subject!r}.",
                error.field,
            ) from None
        return self._schema_id_header + payload

    def __repr__(self) -> str:
        return f"<SchemaSerializer of subject {self.subject!r}, version {self.version}>"


def is_protobuf_class(kind: object) -> bool:
    """Return whether `kind` is a Protobuf message class."""
    return isinstance(kind, type) and issubclass(kind, Message)


def check_class(name: str, kind: object, wanted: str) -> None:
    """Raise TypeError unless the argument is a class, or an annotation such as `list[int]`."""
    if not isinstance(kind, type) and get_origin(kind) is None:
        raise TypeError(f"{name} is {kind!r:.100}; give {wanted}")


async def make_serializer(
    admin: SchemaRegistryMethods,
    subject: str,
    schema: Any = None,
    *,
    schema_type: str | None = None,
    register: bool = True,
    version: int | str | None = None,
    message: str | None = None,
) -> SchemaSerializer:
    """Register or look up a schema, and return its serializer. See `Client.serializer`."""
    check_text(subject=subject, message=message or "", schema_type=schema_type or "")
    if not isinstance(register, bool):
        raise TypeError(f"register is {register!r:.100}; give True or False")
    if schema is not None and version is not None:
        raise ValueError("schema and version exclude each other; a version already has a schema")
    subject_version: SubjectVersion | RegisteredSchema | None = None
    shape = None
    if schema is None:
        subject_version = await admin.get_subject_version(
            subject, "latest" if version is None else version
        )
        definition = subject_version.schema
    elif isinstance(schema, SchemaDefinition):
        definition = schema
    elif is_protobuf_class(schema):
        _check_schema_type(schema_type, "PROTOBUF")
        definition = await _proto_file_definition(schema.DESCRIPTOR.file, admin, register, {})
        message = message or schema.DESCRIPTOR.full_name
    else:
        check_class("schema", schema, "a class, or a SchemaDefinition with the text of a schema")
        derived_schema_type = (schema_type or "AVRO").upper()
        if derived_schema_type not in ("AVRO", "JSON"):
            raise ValueError(
                f"schema_type is {schema_type!r}; a schema is derived as 'AVRO' or 'JSON'. For"
                " Protobuf, give a generated class or a SchemaDefinition"
            )
        definition = SchemaDefinition(
            derive_schema(schema, derived_schema_type), derived_schema_type
        )
        shape = shape_of(schema)
    _check_schema_type(schema_type, definition.schema_type)
    parsed_schema = await SchemaCache(admin).parse_definition(definition)
    if message is not None:
        _check_message_name(parsed_schema, message)
    subject_version = subject_version or await _register_or_find_schema(
        admin, subject, definition, register
    )
    return SchemaSerializer(subject_version, parsed_schema, message, shape)


def _check_schema_type(requested_type: str | None, actual_type: str) -> None:
    if requested_type is not None and requested_type.upper() != actual_type.upper():
        raise ValueError(
            f"schema_type is {requested_type!r}, but the schema has the type {actual_type}"
        )


def _check_message_name(schema: Schema, message_name: str) -> None:
    from streamlog.schemas.protobuf.schema import ProtobufSchema

    if not isinstance(schema, ProtobufSchema):
        raise ValueError(  # noqa: TRY004 - the arguments contradict each other
            f"a message name is only for Protobuf, but the schema has the type {schema.schema_type}"
        )
    try:
        schema.message_indexes(message_name)
    except InvalidPayload as error:
        raise ValueError(f"the serializer {error.problem}") from None


async def _register_or_find_schema(
    admin: SchemaRegistryMethods, subject: str, definition: SchemaDefinition, register: bool
) -> SubjectVersion | RegisteredSchema:
    if register:
        return await admin.register_schema(subject, definition)
    return await admin.find_schema(subject, definition)


async def _proto_file_definition(
    file_descriptor: Any,
    admin: SchemaRegistryMethods,
    register: bool,
    versions_by_path: dict[str, int],
) -> SchemaDefinition:
    """Build the schema definition of a .proto file, registering or looking up its imports.

    Each imported file has a subject that is named by its path.
    """
    from streamlog.schemas.protobuf.imports import CONFLUENT_FILES, google_file

    references = []
    for imported_file in file_descriptor.dependencies:
        path = imported_file.name
        if path not in CONFLUENT_FILES and google_file(path) is None:
            if path not in versions_by_path:
                definition = await _proto_file_definition(
                    imported_file, admin, register, versions_by_path
                )
                versions_by_path[path] = (
                    await _register_or_find_schema(admin, path, definition, register)
                ).version
            references.append(SchemaReference(path, path, versions_by_path[path]))
    text = base64.b64encode(file_descriptor.serialized_pb).decode()
    return SchemaDefinition(text, "PROTOBUF", tuple(references))
