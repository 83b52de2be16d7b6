"""Parses a schema's text with the parser for its format, and checks the limits that all formats share."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any

from streamlog.model.subjects import REFERENCED_BYTES_MAX, REFERENCES_MAX
from streamlog.schemas.errors import InvalidSchema, short_repr
from streamlog.schemas.schema import Schema, SchemaType, check_size


def parse(
    schema_type: SchemaType | str,
    text: str,
    references: Mapping[str, Schema] = MappingProxyType({}),
    *,
    lenient: bool = False,
) -> Schema:
    """Parse a schema.

    Args:
        schema_type: The format of the text.
        text: The schema. For Protobuf, it is a .proto file or a FileDescriptorProto in base64.
        references: The schemas that the text refers to, by the names that it uses for them.
        lenient: If True, treat an Avro default of the wrong type as absent, keep it in the text,
            and report it in `Schema.flaw`. Other registries hold such schemas.

    Raises:
        InvalidSchema: The schema breaks a rule of its format, or a limit.
        ModuleNotFoundError: The `schemas` extra is not installed.
    """
    check_size(text, "The schema")
    _check_references(schema_type, references)
    try:
        schema = _schema_class_for(schema_type)(text, references)
    except ModuleNotFoundError as error:
        advice = "It is in the extra `schemas`. In a clone of streamlog, run: pip install '.[all]'"
        raise ModuleNotFoundError(
            f"{error.name} is not installed. {advice}", name=error.name
        ) from error
    if schema.flaw and not lenient:
        raise InvalidSchema(schema.flaw)
    # Stored texts are parsed again later, so they must be within the limit too.
    check_size(schema.canonical, "The schema's canonical form")
    check_size(schema.normalized, "The schema's normalized form")
    return schema


def _schema_class_for(schema_type: str) -> Callable[[str, Mapping[str, Any]], Schema]:
    if schema_type == SchemaType.AVRO:
        from streamlog.schemas.avro.schema import AvroSchema

        return AvroSchema
    if schema_type == SchemaType.PROTOBUF:
        from streamlog.schemas.protobuf.schema import ProtobufSchema

        return ProtobufSchema
    if schema_type == SchemaType.JSON:
        from streamlog.schemas.json_schema.schema import JsonSchema

        return JsonSchema
    name = short_repr(str(schema_type))
    raise InvalidSchema(f"The schema type {name} is not supported. Use AVRO, PROTOBUF or JSON.")


def _check_references(schema_type: str, references: Mapping[str, Schema]) -> None:
    for name, referenced_schema in references.items():
        if referenced_schema.schema_type != schema_type:
            raise InvalidSchema(
                f"The reference {short_repr(name)} has the type {referenced_schema.schema_type}. "
                f"It must have the type {schema_type}, like the schema that refers to it."
            )
    bytes_by_reference: dict[tuple[str, bytes], int] = {}
    unvisited_references = list(references.items())
    while unvisited_references:
        name, referenced_schema = unvisited_references.pop()
        if (name, referenced_schema.fingerprint) not in bytes_by_reference:
            bytes_by_reference[name, referenced_schema.fingerprint] = len(
                referenced_schema.canonical.encode()
            )
            unvisited_references += referenced_schema.references.items()
        if len(bytes_by_reference) > REFERENCES_MAX:
            raise InvalidSchema(
                f"The schema refers to more than the limit of {REFERENCES_MAX} schemas, "
                "directly or through others. Merge some of them."
            )
    if sum(bytes_by_reference.values()) > REFERENCED_BYTES_MAX:
        raise InvalidSchema(
            f"The schemas that this one refers to have {sum(bytes_by_reference.values()):,} bytes in all, "
            f"and the limit is {REFERENCED_BYTES_MAX:,}. Refer to fewer or smaller schemas."
        )
