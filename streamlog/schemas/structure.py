"""Exposes the structure of parsed schemas to code that derives its own types, such as Arrow's.

The results belong to their schema, so callers must not change them. Importing this module needs the
extra `schemas`.
"""

from __future__ import annotations

from typing import Any

from streamlog.schemas.avro.schema import AvroSchema
from streamlog.schemas.avro.types import AvroType
from streamlog.schemas.json_schema.nodes import JsonSchemaNode
from streamlog.schemas.json_schema.schema import JsonSchema
from streamlog.schemas.protobuf import wire
from streamlog.schemas.protobuf.schema import ProtobufSchema
from streamlog.schemas.schema import Schema


def structure_of(schema: Schema, payload: bytes) -> AvroType | JsonSchemaNode | Any:
    """Return the Avro type, the JSON Schema node or the Protobuf descriptor of a payload.

    Only Protobuf looks at the payload, whose first bytes select one of the schema's messages.

    Raises:
        InvalidPayload: The payload selects no message of the schema.
    """
    if isinstance(schema, AvroSchema | JsonSchema):
        return schema._root  # noqa: SLF001  # This module is a part of the formats.
    assert isinstance(schema, ProtobufSchema)
    return schema._message_class_for_indexes(  # noqa: SLF001
        tuple(wire.read_message_indexes(payload)[0])
    ).DESCRIPTOR


def message_of(schema: Schema, payload: bytes) -> Any:
    """Return the payload of a Protobuf schema as a message object, or raise `InvalidPayload`."""
    assert isinstance(schema, ProtobufSchema)
    return schema._parse_payload(payload)  # noqa: SLF001
