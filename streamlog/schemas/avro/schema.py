"""Implements the interface of a schema for Avro."""

from __future__ import annotations

import io
import json
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final, Self

import fastavro
from fastavro.schema import SchemaParseException, UnknownType

from streamlog.schemas.avro.logical import decode_logical_value, logical_type
from streamlog.schemas.avro.printing import to_text
from streamlog.schemas.avro.reading import decode_avro
from streamlog.schemas.avro.resolution import AvroCompatibilityChecker
from streamlog.schemas.avro.types import AvroType, build_type_graph, invalid_avro_error
from streamlog.schemas.avro.writing import AvroValueConverter
from streamlog.schemas.errors import InvalidPayload, InvalidSchema, short_repr, shorten
from streamlog.schemas.json_text import load_schema, to_json_scalar
from streamlog.schemas.limits import CHECK_STEPS_MAX, PAYLOAD_STEPS_MAX, LimitExceeded, StepBudget
from streamlog.schemas.schema import CompatibilityCheckContext, Schema, SchemaType

_WRAPPER_RECORD_NAME: Final = "__streamlog_payload"


class AvroSchema(Schema):
    """An Avro schema.

    If the whole schema is `bytes`, the payload is those bytes without a length in front. Confluent's
    serializers make that exception.
    """

    schema_type = SchemaType.AVRO

    def __init__(self, text: str, references: Mapping[str, Self]) -> None:
        super().__init__(references)
        self._schema_by_type_name: dict[str, AvroSchema] = {}
        """The schema that defines each named type that comes from a referenced schema, by the type's name."""
        for name, referenced_schema in references.items():
            self._import_referenced_type_names(name, referenced_schema)
        referenced_types = {
            name: defining_schema._named_types[name]  # noqa: SLF001
            for name, defining_schema in self._schema_by_type_name.items()
        }
        self._root, types_by_name = build_type_graph(load_schema(text), referenced_types)
        self._named_types: dict[str, AvroType] = {
            name: types_by_name[name] for name in types_by_name if name not in referenced_types
        }
        self.canonical = to_text(self._root, referenced_types, normalize=False)
        self.normalized = to_text(self._root, referenced_types, normalize=True)
        self._drop_invalid_defaults()
        self._fastavro_named_types: dict[str, Any] = {
            name: defining_schema._fastavro_named_types[name]  # noqa: SLF001
            for name, defining_schema in self._schema_by_type_name.items()
        }
        self._fastavro_schema = self._parse_with_fastavro()

    def _import_referenced_type_names(
        self, reference_name: str, referenced_schema: AvroSchema
    ) -> None:
        for name, defining_schema in (
            referenced_schema._schema_by_type_name
            | dict.fromkeys(referenced_schema._named_types, referenced_schema)
        ).items():
            if (
                self._schema_by_type_name.setdefault(name, defining_schema).fingerprint
                != defining_schema.fingerprint
            ):
                raise InvalidSchema(
                    f"The reference {short_repr(reference_name)} and another one define the type "
                    f"{short_repr(name)} in different schemas. Refer to one version of it."
                )

    def _drop_invalid_defaults(self) -> None:
        converter = AvroValueConverter(StepBudget(CHECK_STEPS_MAX), defaults=True)
        for record in self._named_types.values():
            for field in list(record.fields.values()):
                location = f"the field '{record.name}.{field.name}'"
                try:
                    if field.has_default:
                        converter.convert(field.type, field.default)
                except LimitExceeded as error:
                    raise invalid_avro_error(location, f"its default {error}") from None
                except InvalidPayload as error:
                    field_prefix = f"'{error.field}' in " if error.path else ""
                    problem = f"{field_prefix}its default {error.problem}"
                    self.flaw = self.flaw or str(invalid_avro_error(location, problem))
                    record.fields[field.name] = replace(field, has_default=False, default=None)

    def _parse_with_fastavro(self) -> Any:
        # fastavro refuses invalid logical types, which the specification says to ignore.
        # It needs no defaults, because the converter fills them in.
        schema_json = json.loads(self.canonical, object_hook=_without_logical_type_and_default)
        # It also remembers the types of references only for a record, which adds no bytes.
        wrapper_record = {
            "type": "record",
            "name": _WRAPPER_RECORD_NAME,
            "fields": [{"name": "value", "type": schema_json}],
        }
        try:
            return fastavro.parse_schema(wrapper_record, self._fastavro_named_types)
        except (SchemaParseException, UnknownType) as error:
            raise InvalidSchema(f"The Avro schema is invalid: {shorten(str(error))}.") from None

    def decode(self, payload: bytes, *, native: bool = False) -> Any:
        if self._is_raw_bytes:
            logical_type_name = logical_type(self._root)
            value = (
                decode_logical_value(self._root, logical_type_name, payload, native=native)
                if logical_type_name
                else payload
            )
            return value if native else to_json_scalar(value)
        return decode_avro(self._root, payload, native=native)

    def validate(self, payload: bytes) -> None:
        self.decode(payload, native=True)

    def encode(self, value: Any, message: str | None = None, *, native: bool = False) -> bytes:
        try:
            datum = AvroValueConverter(StepBudget(PAYLOAD_STEPS_MAX), native=native).convert(
                self._root, value
            )
        except LimitExceeded as error:
            raise InvalidPayload(str(error)) from None
        if self._is_raw_bytes:
            return bytes(datum)
        output = io.BytesIO()
        fastavro.schemaless_writer(output, self._fastavro_schema, {"value": datum})
        return output.getvalue()

    @property
    def _is_raw_bytes(self) -> bool:
        return self._root.kind == "bytes"

    def problems_reading(self, writer: Self, comparison: CompatibilityCheckContext) -> list[str]:
        return AvroCompatibilityChecker(comparison).find_problems(
            self._root, writer._root, "The value"
        )


def _without_logical_type_and_default(schema_json: dict[str, Any]) -> dict[str, Any]:
    return {
        key: value for key, value in schema_json.items() if key not in ("logicalType", "default")
    }
