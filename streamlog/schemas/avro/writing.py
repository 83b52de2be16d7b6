"""Checks a value against an Avro type, and converts it to the form that fastavro writes.

The result has every default filled in and every union's branch chosen, so fastavro has nothing left
to search or to refuse.
"""

from __future__ import annotations

import struct
from collections.abc import Mapping
from contextlib import suppress
from datetime import date, time
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from streamlog.schemas.avro.logical import encode_logical_value, logical_type
from streamlog.schemas.avro.types import AvroType
from streamlog.schemas.errors import InvalidPayload, short_repr, shorten
from streamlog.schemas.json_text import NON_FINITE_FLOAT_NAMES, from_base64
from streamlog.schemas.limits import StepBudget

_INTEGER_BITS: Final = {"int": 32, "long": 64}
_EXPECTED_VALUE_BY_KIND: Final = {
    "null": "null",
    "boolean": "true or false",
    "int": "an integer of 32 bits",
    "long": "an integer of 64 bits",
    "float": "a number in the range of a float",
    "double": "a number",
    "string": "a string of valid Unicode",
    "array": "a list",
    "map": "an object",
    "record": "an object",
}
_BYTES_PER_STEP: Final = 64


class AvroValueConverter:
    """Validates values against an Avro type, and converts them to the form that fastavro writes.

    Its methods raise `LimitExceeded` once the budget of steps is used up.
    """

    def __init__(self, budget: StepBudget, *, defaults: bool = False, native: bool = False) -> None:
        """Create a converter for payload values, or with `defaults` for the defaults of fields.

        As Avro specifies, a default gives a logical type as its raw value, and bytes as a string with
        one character per byte. `Schema.encode` describes `native`.
        """
        self._budget = budget
        self._converts_defaults = defaults
        self._takes_python_types = native

    def convert(self, node: AvroType, value: Any, depth: int = 0) -> Any:
        """Return fastavro's form of a value, or raise `InvalidPayload`."""
        size = len(value) if isinstance(value, str | bytes) else node.size
        self._budget.spend(1 + size // _BYTES_PER_STEP, depth)
        if node.kind == "union":
            return self._convert_union(node, value, depth)
        if node.kind == "record" and isinstance(value, Mapping):
            return self._convert_record(node, value, depth)
        if node.kind == "array" and isinstance(value, list | tuple):
            (element_type,) = node.children
            return [
                self._convert_child(index, element_type, element, depth)
                for index, element in enumerate(value)
            ]
        if node.kind == "map" and isinstance(value, Mapping):
            (element_type,) = node.children
            return {
                _validate_map_key(key): self._convert_child(key, element_type, element, depth)
                for key, element in value.items()
            }
        raw_value = value
        if (
            node.properties
            and not self._converts_defaults
            and (logical_type_name := logical_type(node))
        ):
            try:
                raw_value = encode_logical_value(node, logical_type_name, value)
            except ValueError as error:
                raise InvalidPayload(f"must be {error}, but it is {short_repr(value)}") from None
        try:
            return self._convert_scalar(node, raw_value)
        except (ValueError, OverflowError):
            expected_description = _describe_expected(node, self._takes_python_types)
            raise InvalidPayload(
                f"must be {expected_description}, but it is {short_repr(value)}"
            ) from None

    def _convert_child(
        self, path_element: str | int, node: AvroType, value: Any, depth: int
    ) -> Any:
        try:
            return self.convert(node, value, depth + 1)
        except InvalidPayload as error:
            error.path.insert(0, path_element)
            raise

    def _convert_record(
        self, node: AvroType, value: Mapping[Any, Any], depth: int
    ) -> dict[str, Any]:
        self._budget.spend(len(value) // 16)
        for name in value:
            if name not in node.fields and not self._converts_defaults:
                raise InvalidPayload(f"is not in the {node}", [str(name)])
        record = {}
        for name, field in node.fields.items():
            if name in value:
                record[name] = self._convert_child(name, field.type, value[name], depth)
            elif field.has_default:
                default_converter = AvroValueConverter(self._budget, defaults=True)
                record[name] = default_converter.convert(field.type, field.default, depth + 1)
            elif any(branch.kind == "null" for branch in field.type.branches):
                record[name] = self._convert_child(name, field.type, None, depth)
            else:
                raise InvalidPayload("is missing, and it has no default", [name])
        return record

    def _convert_union(self, node: AvroType, value: Any, depth: int) -> tuple[str, Any]:
        self._budget.spend(len(node.children) // 4)
        branch_value_pairs = [(branch, value) for branch in node.children]
        if not self._converts_defaults:
            branch_value_pairs.sort(
                key=lambda attempt: _would_branch_alter_value(
                    attempt[0], value, self._takes_python_types
                )
            )
            if isinstance(value, Mapping):
                # A record with exactly these fields is a better match than one that has defaults.
                branch_value_pairs.sort(
                    key=lambda attempt: not _has_exactly_these_fields(attempt[0], value)
                )
            if isinstance(value, Mapping) and len(value) == 1:
                # Avro's JSON encoding names the branch, as in {"string": "text"}.
                named_branches = (branch for branch in node.children if branch.label in value)
                branch_value_pairs += [(branch, value[branch.label]) for branch in named_branches]
        errors = []
        for branch, candidate in branch_value_pairs:
            try:
                return branch.label, self.convert(branch, candidate, depth)
            except InvalidPayload as error:
                if branch.kind != "null":
                    errors.append(error)
        deepest_error = max(reversed(errors), key=lambda error: len(error.path), default=None)
        if deepest_error and (deepest_error.path or len(errors) == 1):
            raise deepest_error
        raise InvalidPayload(f"must have one of the types {node}, but it is {short_repr(value)}")

    def _convert_scalar(self, node: AvroType, value: Any) -> Any:
        """Convert a scalar to the value that fastavro writes, or raise ValueError or OverflowError."""
        kind = node.kind
        if value is None or isinstance(value, bool):
            if kind == ("null" if value is None else "boolean"):
                return value
        elif kind in _INTEGER_BITS:
            bound = 1 << (_INTEGER_BITS[kind] - 1)
            if isinstance(value, int) and -bound <= value < bound:
                return value
        elif kind in ("float", "double"):
            if isinstance(value, int | float) or (
                isinstance(value, str) and value in NON_FINITE_FLOAT_NAMES
            ):
                struct.pack("<f" if kind == "float" else "<d", float(value))
                return float(value)
        elif kind in ("bytes", "fixed"):
            if isinstance(value, str) and not self._takes_python_types:
                value = value.encode("latin-1") if self._converts_defaults else from_base64(value)
            if isinstance(value, bytes | bytearray) and (
                kind == "bytes" or len(value) == node.size
            ):
                return bytes(value)
        elif isinstance(value, str) and (kind == "string" or value in node.symbol_set):
            value.encode()
            return value
        raise ValueError


def _has_exactly_these_fields(branch: AvroType, value: Mapping[Any, Any]) -> bool:
    return branch.kind == "record" and branch.fields.keys() == value.keys()


def _would_branch_alter_value(branch: AvroType, value: Any, has_python_types: bool) -> bool:
    """Return whether a union's branch should be tried last, because it would alter the value.

    For example, a float branch would round the number.
    """
    if has_python_types and logical_type(branch):
        return not isinstance(value, date | time | Decimal | UUID)
    if branch.kind in ("bytes", "fixed"):
        return not isinstance(value, bytes | bytearray) and not logical_type(branch)
    return branch.kind == "float" or (branch.kind == "double" and not isinstance(value, float))


def _validate_map_key(key: Any) -> str:
    if isinstance(key, str):
        with suppress(UnicodeEncodeError):
            key.encode()
            return key
    raise InvalidPayload(f"has the key {short_repr(key)}, which is not a string of valid Unicode")


def _describe_expected(node: AvroType, has_python_types: bool) -> str:
    if node.kind == "enum":
        return f"one of the symbols {shorten(', '.join(node.symbols[:50]))}"
    if node.kind in ("bytes", "fixed"):
        size_prefix = f"{node.size} " if node.kind == "fixed" else ""
        return (
            f"{size_prefix}bytes"
            if has_python_types
            else f"{size_prefix}bytes, or their base64 text"
        )
    return _EXPECTED_VALUE_BY_KIND[node.kind]
