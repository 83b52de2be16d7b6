"""Writes a graph of Avro types as JSON, with attributes in the order of Avro's Java library.

Confluent's registry returns schemas in that form. Unlike the specification's Parsing Canonical
Form, it keeps documentation, defaults and properties.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from streamlog.schemas.avro.types import AvroField, AvroType, relative_name
from streamlog.schemas.json_text import dumps


def to_text(root: AvroType, referenced_names: Iterable[str], *, normalize: bool) -> str:
    """Return an Avro type as JSON schema text. The types in `referenced_names` appear only by name.

    With `normalize`, properties, aliases and the keys of defaults are sorted.
    """
    return dumps(_Printer(set(referenced_names), normalize).type_to_json(root, ""))


class _Printer:
    def __init__(self, defined: set[str], normalize: bool) -> None:
        self._defined_names = defined
        self._normalize = normalize

    def type_to_json(self, node: AvroType, namespace: str) -> Any:
        if node.kind == "union":
            return [self.type_to_json(branch, namespace) for branch in node.children]
        if node.name in self._defined_names:
            return relative_name(node.name, namespace)
        if node.name:
            return self._definition_to_json(node, namespace)
        result: dict[str, Any] = {"type": node.kind}
        if node.children:
            key = "items" if node.kind == "array" else "values"
            result[key] = self.type_to_json(node.children[0], namespace)
        result |= self._normalize_value(node.properties)
        return result if len(result) > 1 else node.kind

    def _definition_to_json(self, node: AvroType, outer_namespace: str) -> dict[str, Any]:
        self._defined_names.add(node.name)
        namespace, _, name = node.name.rpartition(".")
        result: dict[str, Any] = {"type": "error" if node.is_error else node.kind, "name": name}
        if namespace != outer_namespace:
            result["namespace"] = namespace
        if node.doc is not None:
            result["doc"] = node.doc
        if node.kind == "record":
            result["fields"] = [
                self._field_to_json(field, namespace) for field in node.fields.values()
            ]
        elif node.kind == "enum":
            result["symbols"] = node.symbols
            if node.default_symbol is not None:
                result["default"] = node.default_symbol
        else:
            result["size"] = node.size
        result |= self._normalize_value(node.properties)
        if node.aliases:
            result["aliases"] = self._ordered_names(node.aliases)
        return result

    def _field_to_json(self, field: AvroField, namespace: str) -> dict[str, Any]:
        result = {"name": field.name, "type": self.type_to_json(field.type, namespace)}
        if field.doc is not None:
            result["doc"] = field.doc
        if field.has_default:
            result["default"] = self._normalize_value(field.default)
        if field.order != "ascending":
            result["order"] = field.order
        if field.aliases:
            result["aliases"] = self._ordered_names(field.aliases)
        result |= self._normalize_value(field.properties)
        return result

    def _ordered_names(self, names: Iterable[str]) -> list[str]:
        return sorted(names) if self._normalize else list(names)

    def _normalize_value(self, value: Any) -> Any:
        if self._normalize and isinstance(value, dict):
            return {key: self._normalize_value(value[key]) for key in sorted(value)}
        if self._normalize and isinstance(value, list):
            return [self._normalize_value(element) for element in value]
        return value
