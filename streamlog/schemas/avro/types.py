"""Parses the JSON of an Avro schema into a graph of `AvroType`s, and resolves the names of types.

It also checks the rules that fastavro's parser leaves out, such as those for names, unions and
duplicate fields, and says where in the schema a rule is broken.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from streamlog.schemas.errors import InvalidSchema, short_repr, shorten

PRIMITIVES: Final = ("null", "boolean", "int", "long", "float", "double", "bytes", "string")
_NAME_PATTERN: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_NAME_RULE: Final = "Use letters, digits and underscores, and do not start with a digit"
NAME_CHARACTERS_MAX: Final = 500
_NAMED_TYPE_ATTRIBUTES: Final = ("name", "namespace", "doc", "aliases")
_ATTRIBUTES_BY_AVRO_KIND: Final = {
    "record": (*_NAMED_TYPE_ATTRIBUTES, "fields"),
    "enum": (*_NAMED_TYPE_ATTRIBUTES, "symbols", "default"),
    "fixed": (*_NAMED_TYPE_ATTRIBUTES, "size"),
    "array": ("items",),
    "map": ("values",),
}
_JSON_SCHEMA_TYPES: Final = ("object", "integer", "number")
_JSON_SCHEMA_KEYS: Final = ("$schema", "$ref", "properties", "allOf", "anyOf", "oneOf")
_FIELD_KEYS: Final = ("name", "type", "doc", "default", "order", "aliases")


@dataclass(eq=False, slots=True, repr=False)
class AvroType:
    """One type in a parsed Avro schema. Its `kind`, such as record or array, says which fields apply."""

    kind: str
    """The name of a primitive type, or record, enum, fixed, array, map or union."""
    name: str = ""
    """The full name of a record, an enum or a fixed type."""
    doc: str | None = None
    aliases: dict[str, None] = field(default_factory=dict)
    """The aliases relative to the type's namespace, as an ordered set."""
    properties: dict[str, Any] = field(default_factory=dict)
    """The attributes that do not affect the encoding, such as `logicalType`."""
    is_error: bool = False
    fields: dict[str, AvroField] = field(default_factory=dict)
    symbols: tuple[str, ...] = ()
    symbol_set: frozenset[str] = frozenset()
    default_symbol: str | None = None
    size: int = 0
    children: tuple[AvroType, ...] = ()
    """The branches of a union, or the one type of an array's items or a map's values."""

    @property
    def label(self) -> str:
        """The name of a named type, or else its kind, such as "int". It identifies a union's branch."""
        return self.name or self.kind

    @property
    def branches(self) -> tuple[AvroType, ...]:
        """The branches of a union. For any other type, a tuple with only that type."""
        return self.children if self.kind == "union" else (self,)

    def __str__(self) -> str:
        if self.kind == "union":
            return shorten(f"[{', '.join(branch.label for branch in self.children[:20])}]")
        return shorten(f"{self.kind} {self.name}".rstrip())


@dataclass(frozen=True, slots=True)
class AvroField:
    """A field of a record."""

    name: str
    type: AvroType
    doc: str | None
    has_default: bool
    default: Any
    order: str
    aliases: tuple[str, ...]
    properties: dict[str, Any]


def build_type_graph(
    schema_json: Any, referenced_types: Mapping[str, AvroType]
) -> tuple[AvroType, dict[str, AvroType]]:
    """Build the `AvroType` graph from a schema's JSON. Return its root, and all named types by name.

    `referenced_types` has the named types of the referenced schemas, which the result includes.
    """
    builder = _TypeGraphBuilder(dict(referenced_types))
    try:
        return builder.link(schema_json, "", "the top level"), builder.named_types
    except InvalidSchema as error:
        if not _resembles_json_schema(schema_json):
            raise
        raise InvalidSchema(
            f"{error} If this is a JSON Schema, set schemaType to JSON (schema_type in Python)."
        ) from None


def _resembles_json_schema(schema_json: Any) -> bool:
    if not isinstance(schema_json, dict):
        return False
    declared_type = schema_json.get("type")
    return (
        any(
            type_name in _JSON_SCHEMA_TYPES
            for type_name in (declared_type if isinstance(declared_type, list) else [declared_type])
        )
        or any(key in schema_json for key in _JSON_SCHEMA_KEYS)
        or _resembles_json_schema(schema_json.get("items"))
    )


def invalid_avro_error(location: str, problem: str) -> InvalidSchema:
    """Return an InvalidSchema error that says where an Avro schema is wrong, and how."""
    return InvalidSchema(f"The Avro schema is invalid at {shorten(location)}: {problem}.")


@dataclass(slots=True)
class _TypeGraphBuilder:
    named_types: dict[str, AvroType]

    def link(self, type_json: Any, namespace: str, location: str) -> AvroType:
        if isinstance(type_json, str):
            return self._look_up_type(type_json, namespace, location)
        if isinstance(type_json, list):
            return self._build_union(type_json, namespace, location)
        if not isinstance(type_json, dict):
            raise invalid_avro_error(
                location, f"{short_repr(type_json)} is not a type. Use a name, an object or a list"
            )
        written_kind = _required_attribute(type_json, "type", str, location)
        kind = "record" if written_kind == "error" else written_kind
        if kind not in _ATTRIBUTES_BY_AVRO_KIND and kind not in PRIMITIVES:
            return self._look_up_type(kind, namespace, location)
        standard_attributes = ("type", *_ATTRIBUTES_BY_AVRO_KIND.get(kind, ()))
        avro_type = AvroType(kind, is_error=written_kind == "error")
        avro_type.properties = {
            key: value for key, value in type_json.items() if key not in standard_attributes
        }
        if kind in ("array", "map"):
            element_type_json = _required_attribute(
                type_json, _ATTRIBUTES_BY_AVRO_KIND[kind][0], object, location
            )
            avro_type.children = (self.link(element_type_json, namespace, location),)
        elif kind not in PRIMITIVES:
            self._define_named_type(avro_type, type_json, namespace, location)
        return avro_type

    def _look_up_type(self, name: str, namespace: str, location: str) -> AvroType:
        if name in PRIMITIVES:
            return AvroType(name)
        full_name = _qualified_name(name, namespace)
        if full_name not in self.named_types:
            advice = "Define it before its first use, or add a reference to its schema"
            raise invalid_avro_error(
                location, f"the type {short_repr(full_name)} is unknown. {advice}"
            )
        return self.named_types[full_name]

    def _build_union(self, union_json: list[Any], namespace: str, location: str) -> AvroType:
        branches: dict[tuple[str, str], AvroType] = {}
        for branch_json in union_json:
            branch = self.link(branch_json, namespace, location)
            if branch.kind == "union":
                raise invalid_avro_error(
                    location, "a union directly contains another union. Merge the two"
                )
            if (branch.kind, branch.name) in branches:
                raise invalid_avro_error(location, f"a union contains {branch} twice. Remove one")
            branches[branch.kind, branch.name] = branch
        return AvroType("union", children=tuple(branches.values()))

    def _define_named_type(
        self, named_type: AvroType, type_json: dict[str, Any], namespace: str, location: str
    ) -> None:
        if type_json.get("namespace") is not None:
            namespace = _required_attribute(type_json, "namespace", str, location)
        named_type.name = _qualified_name(
            _required_attribute(type_json, "name", str, location), namespace
        )
        namespace, _, short_name = named_type.name.rpartition(".")
        # Like Avro's Java library, this accepts any namespace. Connectors put hyphens there.
        _check_name(short_name, location)
        if len(named_type.name) > NAME_CHARACTERS_MAX:
            raise invalid_avro_error(
                location, f"a name exceeds the limit of {NAME_CHARACTERS_MAX} characters"
            )
        if named_type.name in PRIMITIVES or named_type.name in self.named_types:
            advice = "Refer to it by its name, or choose another name"
            raise invalid_avro_error(
                location, f"the type {short_repr(named_type.name)} is already defined. {advice}"
            )
        self.named_types[named_type.name] = named_type
        location = f"the {named_type.kind} '{named_type.name}'"
        named_type.doc = _doc_of(type_json)
        named_type.aliases = dict.fromkeys(
            relative_name(_qualified_name(alias, namespace), namespace)
            for alias in _aliases_of(type_json, location)
        )
        if named_type.kind == "record":
            for field_json in _required_attribute(type_json, "fields", list, location):
                self._add_field(named_type, field_json, namespace, location)
        elif named_type.kind == "enum":
            _add_enum_symbols(named_type, type_json, location)
        else:
            named_type.size = _required_attribute(type_json, "size", int, location)
            if isinstance(named_type.size, bool) or not 0 <= named_type.size < 2**31:
                raise invalid_avro_error(location, f"'size' must be between 0 and {2**31 - 1}")

    def _add_field(self, record: AvroType, field_json: Any, namespace: str, location: str) -> None:
        if not isinstance(field_json, dict):
            raise invalid_avro_error(
                location, f"the field {short_repr(field_json)} must be an object"
            )
        name = _check_name(_required_attribute(field_json, "name", str, location), location)
        if name in record.fields:
            raise invalid_avro_error(
                location, f"two fields have the name {short_repr(name)}. Rename one"
            )
        location = f"the field '{record.name}.{name}'"
        order = field_json.get("order", "ascending")
        if not isinstance(order, str) or order.lower() not in ("ascending", "descending", "ignore"):
            raise invalid_avro_error(location, "'order' must be ascending, descending or ignore")
        record.fields[name] = AvroField(
            name=name,
            type=self.link(
                _required_attribute(field_json, "type", object, location), namespace, location
            ),
            doc=_doc_of(field_json),
            has_default="default" in field_json,
            default=field_json.get("default"),
            order=order.lower(),
            aliases=tuple(dict.fromkeys(_aliases_of(field_json, location))),
            properties={key: value for key, value in field_json.items() if key not in _FIELD_KEYS},
        )


def _add_enum_symbols(enum: AvroType, enum_json: dict[str, Any], location: str) -> None:
    enum.symbols = tuple(
        _check_name(symbol, location)
        for symbol in _required_attribute(enum_json, "symbols", list, location)
    )
    enum.symbol_set = frozenset(enum.symbols)
    if len(enum.symbol_set) < len(enum.symbols):
        raise invalid_avro_error(location, "a symbol is listed twice. Remove one")
    enum.default_symbol = enum_json.get("default")
    if enum.default_symbol is not None and enum.default_symbol not in enum.symbols:
        raise invalid_avro_error(
            location, f"the default {short_repr(enum.default_symbol)} must be one of the symbols"
        )


def _required_attribute(
    json_object: dict[str, Any], key: str, expected_type: type, location: str
) -> Any:
    if key not in json_object:
        raise invalid_avro_error(location, f"the attribute '{key}' is missing")
    if not isinstance(json_object[key], expected_type):
        type_description = {str: "a string", list: "a list", int: "an integer"}[expected_type]
        raise invalid_avro_error(
            location,
            f"'{key}' must be {type_description}, but it is {short_repr(json_object[key])}",
        )
    return json_object[key]


def _check_name(name: Any, location: str) -> str:
    if not isinstance(name, str) or not _NAME_PATTERN.fullmatch(name):
        raise invalid_avro_error(location, f"{short_repr(name)} is not a valid name. {_NAME_RULE}")
    if len(name) > NAME_CHARACTERS_MAX:
        raise invalid_avro_error(
            location, f"a name exceeds the limit of {NAME_CHARACTERS_MAX} characters"
        )
    return name


def relative_name(full_name: str, namespace: str) -> str:
    """Return the shortest way to write a name within a namespace."""
    own_namespace, _, name = full_name.rpartition(".")
    return name if own_namespace == namespace else f"{own_namespace}.{name}"


def _qualified_name(name: str, namespace: str) -> str:
    return f"{namespace}.{name}" if namespace and "." not in name else name.removeprefix(".")


def _doc_of(json_object: dict[str, Any]) -> str | None:
    doc = json_object.get("doc")
    return doc if isinstance(doc, str) else None


def _aliases_of(json_object: dict[str, Any], location: str) -> list[str]:
    aliases = json_object.get("aliases", [])
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise invalid_avro_error(location, "'aliases' must be a list of strings")
    return aliases
