"""Links the JSON of an Avro schema into a graph of types.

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
_NAMED_KEYS: Final = ("name", "namespace", "doc", "aliases")
_KEYS_BY_KIND: Final = {
    "record": (*_NAMED_KEYS, "fields"),
    "enum": (*_NAMED_KEYS, "symbols", "default"),
    "fixed": (*_NAMED_KEYS, "size"),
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
    source: Any, known: Mapping[str, AvroType]
) -> tuple[AvroType, dict[str, AvroType]]:
    """Build the `AvroType` graph from a schema's JSON. Return its root, and all named types by name.

    `known` has the named types of the referenced schemas, which the result includes.
    """
    linker = _TypeGraphBuilder(dict(known))
    try:
        return linker.link(source, "", "the top level"), linker.named_types
    except InvalidSchema as error:
        if not _resembles_json_schema(source):
            raise
        raise InvalidSchema(
            f"{error} If this is a JSON Schema, set schemaType to JSON (schema_type in Python)."
        ) from None


def _resembles_json_schema(source: Any) -> bool:
    if not isinstance(source, dict):
        return False
    kind = source.get("type")
    return (
        any(each in _JSON_SCHEMA_TYPES for each in (kind if isinstance(kind, list) else [kind]))
        or any(key in source for key in _JSON_SCHEMA_KEYS)
        or _resembles_json_schema(source.get("items"))
    )


def invalid_avro_error(where: str, problem: str) -> InvalidSchema:
    """Return an InvalidSchema error that says where an Avro schema is wrong, and how."""
    return InvalidSchema(f"The Avro schema is invalid at {shorten(where)}: {problem}.")


@dataclass(slots=True)
class _TypeGraphBuilder:
    named_types: dict[str, AvroType]

    def link(self, source: Any, namespace: str, where: str) -> AvroType:
        if isinstance(source, str):
            return self._look_up_type(source, namespace, where)
        if isinstance(source, list):
            return self._build_union(source, namespace, where)
        if not isinstance(source, dict):
            raise invalid_avro_error(
                where, f"{short_repr(source)} is not a type. Use a name, an object or a list"
            )
        written_kind = _required_attribute(source, "type", str, where)
        kind = "record" if written_kind == "error" else written_kind
        if kind not in _KEYS_BY_KIND and kind not in PRIMITIVES:
            return self._look_up_type(kind, namespace, where)
        own_keys = ("type", *_KEYS_BY_KIND.get(kind, ()))
        result = AvroType(kind, is_error=written_kind == "error")
        result.properties = {key: value for key, value in source.items() if key not in own_keys}
        if kind in ("array", "map"):
            child = _required_attribute(source, _KEYS_BY_KIND[kind][0], object, where)
            result.children = (self.link(child, namespace, where),)
        elif kind not in PRIMITIVES:
            self._define_named_type(result, source, namespace, where)
        return result

    def _look_up_type(self, name: str, namespace: str, where: str) -> AvroType:
        if name in PRIMITIVES:
            return AvroType(name)
        full_name = _qualified_name(name, namespace)
        if full_name not in self.named_types:
            advice = "Define it before its first use, or add a reference to its schema"
            raise invalid_avro_error(
                where, f"the type {short_repr(full_name)} is unknown. {advice}"
            )
        return self.named_types[full_name]

    def _build_union(self, source: list[Any], namespace: str, where: str) -> AvroType:
        branches: dict[tuple[str, str], AvroType] = {}
        for item in source:
            branch = self.link(item, namespace, where)
            if branch.kind == "union":
                raise invalid_avro_error(
                    where, "a union directly contains another union. Merge the two"
                )
            if (branch.kind, branch.name) in branches:
                raise invalid_avro_error(where, f"a union contains {branch} twice. Remove one")
            branches[branch.kind, branch.name] = branch
        return AvroType("union", children=tuple(branches.values()))

    def _define_named_type(
        self, result: AvroType, source: dict[str, Any], namespace: str, where: str
    ) -> None:
        if source.get("namespace") is not None:
            namespace = _required_attribute(source, "namespace", str, where)
        result.name = _qualified_name(_required_attribute(source, "name", str, where), namespace)
        namespace, _, short_name = result.name.rpartition(".")
        # Like Avro's Java library, this accepts any namespace. Connectors put hyphens there.
        _check_name(short_name, where)
        if len(result.name) > NAME_CHARACTERS_MAX:
            raise invalid_avro_error(
                where, f"a name exceeds the limit of {NAME_CHARACTERS_MAX} characters"
            )
        if result.name in PRIMITIVES or result.name in self.named_types:
            advice = "Refer to it by its name, or choose another name"
            raise invalid_avro_error(
                where, f"the type {short_repr(result.name)} is already defined. {advice}"
            )
        self.named_types[result.name] = result
        where = f"the {result.kind} '{result.name}'"
        result.doc = _doc_of(source)
        result.aliases = dict.fromkeys(
            relative_name(_qualified_name(alias, namespace), namespace)
            for alias in _aliases_of(source, where)
        )
        if result.kind == "record":
            for item in _required_attribute(source, "fields", list, where):
                self._add_field(result, item, namespace, where)
        elif result.kind == "enum":
            _add_enum_symbols(result, source, where)
        else:
            result.size = _required_attribute(source, "size", int, where)
            if isinstance(result.size, bool) or not 0 <= result.size < 2**31:
                raise invalid_avro_error(where, f"'size' must be between 0 and {2**31 - 1}")

    def _add_field(self, record: AvroType, source: Any, namespace: str, where: str) -> None:
        if not isinstance(source, dict):
            raise invalid_avro_error(where, f"the field {short_repr(source)} must be an object")
        name = _check_name(_required_attribute(source, "name", str, where), where)
        if name in record.fields:
            raise invalid_avro_error(
                where, f"two fields have the name {short_repr(name)}. Rename one"
            )
        where = f"the field '{record.name}.{name}'"
        order = source.get("order", "ascending")
        if not isinstance(order, str) or order.lower() not in ("ascending", "descending", "ignore"):
            raise invalid_avro_error(where, "'order' must be ascending, descending or ignore")
        record.fields[name] = AvroField(
            name=name,
            type=self.link(_required_attribute(source, "type", object, where), namespace, where),
            doc=_doc_of(source),
            has_default="default" in source,
            default=source.get("default"),
            order=order.lower(),
            aliases=tuple(dict.fromkeys(_aliases_of(source, where))),
            properties={key: value for key, value in source.items() if key not in _FIELD_KEYS},
        )


def _add_enum_symbols(enum: AvroType, source: dict[str, Any], where: str) -> None:
    enum.symbols = tuple(
        _check_name(item, where) for item in _required_attribute(source, "symbols", list, where)
    )
    enum.symbol_set = frozenset(enum.symbols)
    if len(enum.symbol_set) < len(enum.symbols):
        raise invalid_avro_error(where, "a symbol is listed twice. Remove one")
    enum.default_symbol = source.get("default")
    if enum.default_symbol is not None and enum.default_symbol not in enum.symbols:
        raise invalid_avro_error(
            where, f"the default {short_repr(enum.default_symbol)} must be one of the symbols"
        )


def _required_attribute(source: dict[str, Any], key: str, expected: type, where: str) -> Any:
    if key not in source:
        raise invalid_avro_error(where, f"the attribute '{key}' is missing")
    if not isinstance(source[key], expected):
        noun = {str: "a string", list: "a list", int: "an integer"}[expected]
        raise invalid_avro_error(
            where, f"'{key}' must be {noun}, but it is {short_repr(source[key])}"
        )
    return source[key]


def _check_name(name: Any, where: str) -> str:
    if not isinstance(name, str) or not _NAME_PATTERN.fullmatch(name):
        raise invalid_avro_error(where, f"{short_repr(name)} is not a valid name. {_NAME_RULE}")
    if len(name) > NAME_CHARACTERS_MAX:
        raise invalid_avro_error(
            where, f"a name exceeds the limit of {NAME_CHARACTERS_MAX} characters"
        )
    return name


def relative_name(full_name: str, namespace: str) -> str:
    """Return the shortest way to write a name within a namespace."""
    own_namespace, _, name = full_name.rpartition(".")
    return name if own_namespace == namespace else f"{own_namespace}.{name}"


def _qualified_name(name: str, namespace: str) -> str:
    return f"{namespace}.{name}" if namespace and "." not in name else name.removeprefix(".")


def _doc_of(source: dict[str, Any]) -> str | None:
    doc = source.get("doc")
    return doc if isinstance(doc, str) else None


def _aliases_of(source: dict[str, Any], where: str) -> list[str]:
    aliases = source.get("aliases", [])
    if not isinstance(aliases, list) or not all(isinstance(alias, str) for alias in aliases):
        raise invalid_avro_error(where, "'aliases' must be a list of strings")
    return aliases
