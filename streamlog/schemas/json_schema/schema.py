"""Implements the interface of a schema for JSON Schema."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final, Self

from streamlog.schemas.errors import InvalidPayload, shorten
from streamlog.schemas.json_schema.documents import JsonSchemaDocument
from streamlog.schemas.json_schema.inclusion import JsonSchemaSubsetChecker
from streamlog.schemas.json_schema.nodes import compile_schema_graph
from streamlog.schemas.json_schema.validation import JsonValueValidator
from streamlog.schemas.json_text import (
    InvalidJson,
    as_json_text,
    dumps,
    load_schema,
    loads,
)
from streamlog.schemas.limits import LimitExceeded, payload_budget
from streamlog.schemas.schema import CompatibilityCheckContext, Schema, SchemaType

_STEPS_PER_SUBSCHEMA: Final = 8


class JsonSchema(Schema):
    """A JSON schema. Its payloads are JSON in UTF-8."""

    schema_type = SchemaType.JSON

    def __init__(self, text: str, references: Mapping[str, Self]) -> None:
        super().__init__(references)
        source = load_schema(text)
        documents = {
            name: referenced_schema.document for name, referenced_schema in references.items()
        }
        self.document: JsonSchemaDocument = JsonSchemaDocument(source, documents)
        self._root, self._steps_per_validation_pass = compile_schema_graph(self.document)
        self.canonical = dumps(source)
        self.normalized = dumps(source, sort_keys=True)

    def decode(self, payload: bytes, *, native: bool = False) -> Any:
        try:
            value = loads(payload.decode())
            # Even a short payload may have to be tried against each of many alternatives.
            budget = payload_budget(
                len(payload), extra=_STEPS_PER_SUBSCHEMA * self._steps_per_validation_pass
            )
            JsonValueValidator(budget).check(self._root, value)
        except UnicodeDecodeError:
            raise InvalidPayload("is not valid UTF-8") from None
        except (InvalidJson, LimitExceeded) as error:
            raise InvalidPayload(str(error)) from None
        return value

    def encode(self, value: Any, message: str | None = None, *, native: bool = False) -> bytes:
        try:
            payload = json.dumps(
                value,
                separators=(",", ":"),
                ensure_ascii=False,
                allow_nan=False,
                default=as_json_text,
            ).encode()
        except (ValueError, TypeError, RecursionError) as error:
            raise InvalidPayload(f"cannot be written as JSON ({shorten(str(error))})") from None
        self.validate(payload)
        return payload

    def problems_reading(self, writer: Self, comparison: CompatibilityCheckContext) -> list[str]:
        return JsonSchemaSubsetChecker(comparison).find_problems(self._root, (writer._root,))
