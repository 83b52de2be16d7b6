"""Converts between the JSON of Confluent's API and the client's values."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, TypeVar

from streamlog.client import RegisteredSchema, SchemaDefinition, SchemaReference
from streamlog.client.arguments import is_utf8_encodable
from streamlog.client.operate.schemas import SCHEMA_TYPES
from streamlog.gateways.registry.errors import ConfluentErrorCode, RestError
from streamlog.model.subjects import ID_AND_VERSION_MAX

ValueT = TypeVar("ValueT", str, int, bool, list[Any])
_TYPE_NAMES: Mapping[type, str] = {
    str: "a string",
    int: "a whole number",
    bool: "true or false",
    list: "an array",
}


def decode_body(body: bytes) -> dict[str, Any]:
    """Parse the body of a request. Raises RestError."""
    try:
        fields = json.loads(body)
    except (ValueError, RecursionError) as error:
        raise RestError(
            ConfluentErrorCode.BAD_REQUEST, f"The body is not valid JSON: {error}."
        ) from None
    if not isinstance(fields, dict):
        raise RestError(ConfluentErrorCode.BAD_REQUEST, "The body must be a JSON object.")
    return fields


def typed_field(
    fields: Mapping[str, Any],
    name: str,
    expected_type: type[ValueT],
    error_code: ConfluentErrorCode,
) -> ValueT | None:
    """Return a field of a JSON request, or None if it is absent or null.

    Raises RestError with `error_code` if the field is not of the type `expected_type`.
    """
    value = fields.get(name)
    if value is None or (
        type(value) is expected_type and (not isinstance(value, str) or is_utf8_encodable(value))
    ):
        return value
    raise RestError(error_code, f'The field "{name}" must be {_TYPE_NAMES[expected_type]}.')


def choice_field(
    fields: Mapping[str, Any], name: str, choices: tuple[str, ...], error_code: ConfluentErrorCode
) -> str | None:
    """Return a request's field in upper case, or None. Raises RestError unless it is one of `choices`."""
    value = typed_field(fields, name, str, error_code)
    if value is not None and value.upper() not in choices:
        error_message = f'The field "{name}" is {value[:50]!r}. Use one of {", ".join(choices)}.'
        raise RestError(error_code, error_message)
    return value and value.upper()


def number_field(
    fields: Mapping[str, Any], name: str, error_code: ConfluentErrorCode
) -> int | None:
    """Return a request's field that holds a schema id or a version number, or None if it has none.

    -1 and 0 also give None, because clients send them for "none" and for "the latest".
    """
    value = typed_field(fields, name, int, error_code)
    if value is not None and not -1 <= value <= ID_AND_VERSION_MAX:
        raise RestError(
            error_code, f'The field "{name}" must be between 1 and {ID_AND_VERSION_MAX}.'
        )
    return value if value and value > 0 else None


def parse_schema(fields: Mapping[str, Any]) -> SchemaDefinition:
    """Return the schema in a request. Raises RestError."""
    # Ignoring a rule could leave fields unencrypted that their producer wants encrypted.
    for name, code in (
        ("ruleSet", ConfluentErrorCode.INVALID_RULE_SET),
        ("metadata", ConfluentErrorCode.INVALID_SCHEMA),
    ):
        if has_content(fields.get(name)):
            raise RestError(code, f'This registry does not support "{name}". Remove the field.')
    invalid_schema_code = ConfluentErrorCode.INVALID_SCHEMA
    if not (text := typed_field(fields, "schema", str, invalid_schema_code)):
        raise RestError(
            invalid_schema_code, 'The schema is empty. Give its text in the field "schema".'
        )
    references = map(
        _parse_reference, typed_field(fields, "references", list, invalid_schema_code) or ()
    )
    schema_type = choice_field(fields, "schemaType", SCHEMA_TYPES, invalid_schema_code) or "AVRO"
    return SchemaDefinition(text, schema_type, tuple(references))


def has_content(value: object) -> bool:
    """Return whether an optional JSON field is really set. An object of empty fields is not."""
    return any(value.values()) if isinstance(value, dict) else bool(value)


def schema_json(schema: SchemaDefinition) -> dict[str, Any]:
    """Return a schema as a JSON object of Confluent's API, without fields that have their defaults."""
    fields: dict[str, Any] = {}
    if schema.schema_type != "AVRO":
        fields["schemaType"] = schema.schema_type
    if schema.references:
        fields["references"] = [
            {"name": reference.name, "subject": reference.subject, "version": reference.version}
            for reference in schema.references
        ]
    return {**fields, "schema": schema.text}


def version_json(registered_schema: RegisteredSchema) -> dict[str, Any]:
    """Return a subject's version, with its schema, as a JSON object of Confluent's API."""
    fields = {
        "subject": registered_schema.subject,
        "version": registered_schema.version,
        "id": registered_schema.schema_id,
    }
    return {
        **fields,
        **schema_json(registered_schema.schema),
        **({"deleted": True} if registered_schema.deleted else {}),
    }


def _parse_reference(fields: object) -> SchemaReference:
    invalid_schema_code = ConfluentErrorCode.INVALID_SCHEMA
    if isinstance(fields, dict):
        name, subject = (
            typed_field(fields, field_name, str, invalid_schema_code)
            for field_name in ("name", "subject")
        )
        if name and subject:
            return SchemaReference(
                name, subject, number_field(fields, "version", invalid_schema_code)
            )
    raise RestError(
        invalid_schema_code,
        'Each reference must be an object with "name", "subject" and "version".',
    )
