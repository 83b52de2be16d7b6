"""Derives an Avro schema or a JSON Schema from a Python type, such as a dataclass.

The type is first described as a `TypeShape`. The same class always gives the same text, so a
restarted program registers no new version. docs/reference/python-schemas.md has the table of types.
"""

from __future__ import annotations

import json
import re
from dataclasses import MISSING
from datetime import date, datetime, time
from decimal import Decimal
from itertools import combinations
from types import NoneType
from typing import Any, Final
from uuid import UUID

from streamlog.client.schemas.objects import ObjectBuilder, to_plain_value
from streamlog.client.schemas.shapes import ShapeField, TypeShape, shape_of
from streamlog.schemas import InvalidPayload
from streamlog.schemas.avro.logical import encode_logical_value
from streamlog.schemas.avro.types import AvroType
from streamlog.schemas.json_text import as_json_text

_AVRO_TYPES: Final[dict[type, Any]] = {
    NoneType: "null",
    bool: "boolean",
    int: "long",
    float: "double",
    str: "string",
    bytes: "bytes",
    datetime: {"type": "long", "logicalType": "timestamp-micros"},
    date: {"type": "int", "logicalType": "date"},
    time: {"type": "long", "logicalType": "time-micros"},
    Decimal: {"type": "bytes", "logicalType": "decimal", "precision": 38, "scale": 9},
    UUID: {"type": "string", "logicalType": "uuid"},
}
_JSON_TYPES: Final[dict[type, dict[str, str]]] = {
    NoneType: {"type": "null"},
    bool: {"type": "boolean"},
    int: {"type": "integer"},
    float: {"type": "number"},
    str: {"type": "string"},
    bytes: {"type": "string", "contentEncoding": "base64"},
    datetime: {"type": "string", "format": "date-time"},
    date: {"type": "string", "format": "date"},
    time: {"type": "string", "format": "time"},
    Decimal: {"type": "string", "format": "decimal"},
    UUID: {"type": "string", "format": "uuid"},
}
_AVRO_NAME: Final = re.compile("[A-Za-z_][A-Za-z0-9_]*")
_OWN_SCHEMA_HINT: Final = "Change the annotation, or give a SchemaDefinition"


def derive_schema(annotation: Any, schema_type: str) -> str:
    """Derive an "AVRO" or "JSON" schema from a Python type, and return its text. Raises TypeError."""
    shape = shape_of(annotation)
    schema = (
        _AvroSchemaFromTypeBuilder().of(shape, "the value")
        if schema_type == "AVRO"
        else _JsonSchemaFromTypeBuilder(shape).root_schema()
    )
    return json.dumps(schema, default=as_json_text)


class _SchemaFromTypeBuilder:
    """The base class for building an Avro schema or a JSON Schema from a Python type.

    In the methods, `location` names a field in errors.
    """

    def __init__(self) -> None:
        self._classes_by_name: dict[str, type] = {}

    def _register_name(self, shape: TypeShape, name: str | None = None) -> tuple[str, bool]:
        """Reserve a name for a Python class in the schema. Return the name, and whether it is new.

        Raises TypeError if another class has the same name.
        """
        name = re.sub(r"\W", "_", name or shape.python.__name__, flags=re.ASCII)
        is_new = name not in self._classes_by_name
        if self._classes_by_name.setdefault(name, shape.python) is not shape.python:
            raise TypeError(f"Two different classes have the name {name}. Rename one")
        return name, is_new

    def _check_derivable(self, shape: TypeShape, location: str) -> None:
        if shape.kind == "map" and _scalar_type_of(shape.children[0]) is not str:
            raise TypeError(f"The keys of {location} must be strings. {_OWN_SCHEMA_HINT}")
        if shape.kind == "other" or (shape.kind == "choice" and _scalar_type_of(shape) is None):
            type_name = shape.python.__name__ if isinstance(shape.python, type) else shape.python
            raise TypeError(
                f"No schema can be derived for {type_name} in {location}. {_OWN_SCHEMA_HINT}"
            )
        record_shapes = [child for child in shape.children if child.kind == "record"]
        for first_record, second_record in combinations(record_shapes, 2):
            if _distinguishing_fields(first_record) == _distinguishing_fields(second_record):
                raise TypeError(
                    f"{first_record.python.__name__} and {second_record.python.__name__} have the same fields, so a"
                    f" reader of {location} could not tell them apart. Give each a field with a Literal string"
                )


class _AvroSchemaFromTypeBuilder(_SchemaFromTypeBuilder):
    """Derives an Avro schema from a Python type."""

    def of(self, shape: TypeShape, where: str) -> Any:
        self._check_derivable(shape, where)
        if shape.kind == "union":
            return self._union_schema(shape, where)
        if shape.kind == "list":
            return {"type": "array", "items": self.of(shape.children[0], where)}
        if shape.kind == "map":
            return {"type": "map", "values": self.of(shape.children[1], where)}
        if (scalar_type := _scalar_type_of(shape)) and not _is_avro_enum(shape):
            return _AVRO_TYPES[scalar_type]
        # A Literal has no name of its own, so it gets that of its field, as in "Order_state".
        name_from_field = None if isinstance(shape.python, type) else where.rpartition(" ")[2]
        name, is_new = self._register_name(shape, name_from_field)
        if not is_new:
            return name
        if shape.kind == "choice":
            return {"type": "enum", "name": name, "symbols": to_plain_value(shape.choices)}
        fields = [
            self._field_schema(field, f"the field {name}.{field.name}") for field in shape.fields
        ]
        return {"type": "record", "name": name, "fields": fields}

    def _union_schema(self, shape: TypeShape, location: str) -> list[Any]:
        branches: dict[str, tuple[TypeShape, Any]] = {}
        for child in shape.children:
            branch = self.of(child, location)
            avro_type_name = str(
                branch.get("name", branch["type"]) if isinstance(branch, dict) else branch
            )
            earlier_child, earlier_branch = branches.setdefault(avro_type_name, (child, branch))
            if earlier_branch != branch:
                raise TypeError(
                    f"Avro cannot have both {earlier_child.name} and {child.name} in {location}, because it"
                    f" stores both as {avro_type_name}. Keep one of them, or give each its own field"
                )
        return [branch for _, branch in branches.values()]

    def _field_schema(self, field: ShapeField, location: str) -> dict[str, Any]:
        shape = field.shape
        default = _schema_default_of(field)
        if shape.kind == "union":
            # Older Avro libraries need the default's type to be the first of a union.
            default_member = None if default is MISSING else _union_member_for_value(shape, default)
            children = sorted(shape.children, key=lambda child: child is not default_member)
            shape = TypeShape("union", shape.python, tuple(children))
        field_schema = {"name": field.name, "type": self.of(shape, location)}
        if default is not MISSING:
            try:
                ObjectBuilder(is_json=False).build(shape, default)
                field_schema["default"] = _avro_default(shape, default)
            except ValueError as error:
                problem = error.problem if isinstance(error, InvalidPayload) else f"must be {error}"
                raise TypeError(f"The default of {location} {problem}") from None
        return field_schema


class _JsonSchemaFromTypeBuilder(_SchemaFromTypeBuilder):
    """Derives a JSON Schema from a Python type."""

    def __init__(self, root: TypeShape) -> None:
        super().__init__()
        self._root = root
        self._definitions: dict[str, Any] = {}

    def root_schema(self) -> dict[str, Any]:
        root = self._root
        value_schema = (
            self._object_schema(root)
            if root.kind == "record"
            else self._schema_for(root, "the value")
        )
        definitions = {"definitions": self._definitions} if self._definitions else {}
        return {"$schema": "http://json-schema.org/draft-07/schema#", **value_schema, **definitions}

    def _schema_for(self, shape: TypeShape, location: str) -> dict[str, Any]:
        if shape.python is Any:
            return {}
        self._check_derivable(shape, location)
        if shape.kind == "scalar":
            return _JSON_TYPES[shape.python]
        if shape.kind == "choice":
            return {"enum": to_plain_value(shape.choices)}
        if shape.kind == "union":
            return {"anyOf": [self._schema_for(child, location) for child in shape.children]}
        if shape.kind == "list":
            return {"type": "array", "items": self._schema_for(shape.children[0], location)}
        if shape.kind == "map":
            return {
                "type": "object",
                "additionalProperties": self._schema_for(shape.children[1], location),
            }
        if shape is self._root:
            return {"$ref": "#"}
        name, is_new = self._register_name(shape)
        if is_new:
            self._definitions[name] = self._object_schema(shape)
        return {"$ref": f"#/definitions/{name}"}

    def _object_schema(self, shape: TypeShape) -> dict[str, Any]:
        name = shape.python.__name__
        properties = {}
        for field in shape.fields:
            default = _schema_default_of(field)
            field_schema = self._schema_for(field.shape, f"the field {name}.{field.name}")
            properties[field.name] = field_schema | (
                {} if default is MISSING else {"default": default}
            )
        required_fields = [
            field for field in shape.fields if field.is_required and not field.shape.is_optional
        ]
        return {
            "title": name,
            "type": "object",
            "properties": properties,
            "required": [field.name for field in required_fields],
            # Only a closed object can gain a property at the level BACKWARD.
            "additionalProperties": False,
        }


def _scalar_type_of(shape: TypeShape) -> type | None:
    """Return the Python type of a scalar, or the one that all values of an enum or a `Literal` share.

    Return None if there is no such type, or if Avro cannot store it.
    """
    python_types = (
        {shape.python} if shape.kind == "scalar" else set(map(type, to_plain_value(shape.choices)))
    )
    return (
        python_types.pop()
        if len(python_types) == 1 and python_types <= _AVRO_TYPES.keys()
        else None
    )


def _is_avro_enum(shape: TypeShape) -> bool:
    is_enum = shape.kind == "choice"
    symbols = to_plain_value(shape.choices)
    return is_enum and all(
        isinstance(symbol, str) and _AVRO_NAME.fullmatch(symbol) for symbol in symbols
    )


def _distinguishing_fields(record_shape: TypeShape) -> dict[str, tuple[Any, ...]]:
    """Return a class's field names, each with its `Literal` or enum values if it has any.

    Two classes in a union can be told apart only if these differ.
    """
    return {field.name: field.shape.choices for field in record_shape.fields}


def _schema_default_of(field: ShapeField) -> Any:
    return None if field.is_required and field.shape.is_optional else to_plain_value(field.default)


def _union_member_for_value(union: TypeShape, value: Any) -> TypeShape | None:
    for branch in sorted(union.children, key=lambda child: child.python is not type(value)):
        try:
            ObjectBuilder(is_json=False).build(branch, value)
        except InvalidPayload:
            continue
        return branch
    return None


def _avro_default(shape: TypeShape, value: Any) -> Any:
    """Convert a field's default value to the form that an Avro schema needs.

    Logical types such as dates become their underlying types, and bytes become text.
    """
    if shape.kind == "union":
        return _avro_default(_union_member_for_value(shape, value) or shape.children[0], value)
    if shape.kind == "list":
        return [_avro_default(shape.children[0], element) for element in value]
    if shape.kind == "map":
        return {
            key: _avro_default(shape.children[1], entry_value) for key, entry_value in value.items()
        }
    if shape.kind == "record":
        present_fields = [field for field in shape.fields if field.name in value]
        return {
            field.name: _avro_default(field.shape, value[field.name]) for field in present_fields
        }
    if shape.kind == "scalar" and isinstance(avro_type := _AVRO_TYPES[shape.python], dict):
        value = encode_logical_value(
            AvroType(avro_type["type"], properties=avro_type), avro_type["logicalType"], value
        )
    return value.decode("latin-1") if isinstance(value, bytes) else value
