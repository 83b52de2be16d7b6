"""Decodes Avro's binary encoding, with limits on the work and the nesting that a payload can cause.

fastavro's reader is not used, because it trusts its input. A payload of a few bytes can announce
billions of nulls, or nest a recursive record until the stack overflows. That reader also does not
say which field is damaged.
"""

from __future__ import annotations

import struct
from typing import Any, Final

from streamlog.schemas.avro.logical import decode_logical_value, logical_type
from streamlog.schemas.avro.types import AvroType
from streamlog.schemas.errors import InvalidPayload
from streamlog.schemas.json_text import shortest_float32, to_json_scalar
from streamlog.schemas.limits import LimitExceeded, payload_budget

_FLOAT_STRUCTS: Final = {"float": struct.Struct("<f"), "double": struct.Struct("<d")}
_TRUNCATED_PROBLEM: Final = "is cut off by the end of the payload"


def decode_avro(root: AvroType, payload: bytes, *, native: bool) -> Any:
    """Return the value of a payload, or raise `InvalidPayload`."""
    reader = _Reader(payload, native)
    value = reader.read_value(root, 0)
    if extra_byte_count := len(payload) - reader.position:
        raise InvalidPayload(
            f"is followed by {extra_byte_count:,} extra {'byte' if extra_byte_count == 1 else 'bytes'}"
        )
    return value


class _Reader:
    __slots__ = ("_budget", "_payload", "_returns_python_types", "position")

    def __init__(self, payload: bytes, native: bool) -> None:
        self._payload = payload
        self._returns_python_types = native
        self._budget = payload_budget(len(payload))
        self.position = 0

    def read_value(self, node: AvroType, depth: int) -> Any:
        if node.kind == "union":
            node = node.children[self._read_index(len(node.children), "union branch")]
        kind = node.kind
        value: Any
        if kind == "string":
            value = self._read_string()
        elif kind == "long":
            value = self._read_integer(64)
        elif kind == "int":
            value = self._read_integer(32)
        elif kind == "null":
            return None
        elif kind == "record":
            return self._read_record(node, depth + 1)
        elif kind in _FLOAT_STRUCTS:
            (value,) = _FLOAT_STRUCTS[kind].unpack(self._read_bytes(_FLOAT_STRUCTS[kind].size))
            if kind == "float" and not self._returns_python_types:
                value = shortest_float32(value)
        elif kind == "boolean":
            (byte,) = self._read_bytes(1)
            if byte > 1:
                raise InvalidPayload(f"is a boolean, but its byte is {byte}")
            return byte == 1
        elif kind == "enum":
            return node.symbols[self._read_index(len(node.symbols), "enum symbol")]
        elif node.children:
            return self._read_array_or_map(node, depth + 1)
        else:
            value = self._read_bytes(node.size if kind == "fixed" else self._read_integer(64))
        if node.properties and (logical_type_name := logical_type(node)):
            value = decode_logical_value(
                node, logical_type_name, value, native=self._returns_python_types
            )
        return value if self._returns_python_types else to_json_scalar(value)

    def _read_record(self, node: AvroType, depth: int) -> dict[str, Any]:
        self._spend_budget(len(node.fields), depth)
        record = {}
        for name, field in node.fields.items():
            try:
                record[name] = self.read_value(field.type, depth)
            except InvalidPayload as error:
                error.path.insert(0, name)
                raise
        return record

    def _read_array_or_map(self, node: AvroType, depth: int) -> list[Any] | dict[str, Any]:
        is_map = node.kind == "map"
        values_by_key: dict[Any, Any] = {}
        while block_item_count := self._read_integer(64):
            # A negative count is followed by the size of the block, so that readers can skip it.
            block_size_bytes = self._read_integer(64) if block_item_count < 0 else None
            block_start = self.position
            self._spend_budget(abs(block_item_count), depth)
            for _ in range(abs(block_item_count)):
                key = self._read_string() if is_map else len(values_by_key)
                try:
                    values_by_key[key] = self.read_value(node.children[0], depth)
                except InvalidPayload as error:
                    error.path.insert(0, key)
                    raise
            if block_size_bytes is not None and block_size_bytes != self.position - block_start:
                raise InvalidPayload(
                    f"has a block whose size is not the stated {block_size_bytes:,} bytes"
                )
        return values_by_key if is_map else list(values_by_key.values())

    def _spend_budget(self, steps: int, depth: int) -> None:
        try:
            self._budget.spend(steps, depth)
        except LimitExceeded as error:
            raise InvalidPayload(str(error)) from None

    def _read_integer(self, bits: int) -> int:
        payload = self._payload
        position = self.position
        number = shift = 0
        try:
            while (byte := payload[position]) > 127 and shift < bits:
                number |= (byte & 127) << shift
                shift += 7
                position += 1
        except IndexError:
            raise InvalidPayload(_TRUNCATED_PROBLEM) from None
        number |= byte << shift
        if shift >= bits or number >> bits:
            raise InvalidPayload(f"has a number that does not fit into {bits} bits")
        self.position = position + 1
        return (number >> 1) ^ -(number & 1)

    def _read_index(self, choice_count: int, item_description: str) -> int:
        index = self._read_integer(32)
        if not 0 <= index < choice_count:
            raise InvalidPayload(
                f"selects {item_description} {index}, but the schema has only {choice_count}"
            )
        return index

    def _read_bytes(self, size: int) -> bytes:
        if size < 0:
            raise InvalidPayload(f"has the negative length {size}")
        start = self.position
        self.position = self.position + size
        if self.position > len(self._payload):
            raise InvalidPayload(_TRUNCATED_PROBLEM)
        return self._payload[start : self.position]

    def _read_string(self) -> str:
        try:
            return self._read_bytes(self._read_integer(64)).decode()
        except UnicodeDecodeError:
            raise InvalidPayload("is not valid UTF-8") from None
