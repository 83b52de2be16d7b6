"""Reads the message indexes of a payload, and checks the bytes that follow them.

A payload starts with a count and that many indexes, all as zigzag varints. The first index selects
a message of the file, and each further one selects a nested message. A count of 0 means `[0]`.

The bytes are checked before the library parses them, for three reasons. The library does not say
which field is damaged. It silently skips a field with the wrong wire type. And it allocates a whole
message for two bytes of input, however many fields the message has.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from streamlog.schemas.errors import InvalidPayload
from streamlog.schemas.limits import DEPTH_MAX, LimitExceeded, StepBudget, payload_budget
from streamlog.schemas.protobuf.fields import field_kind, is_repeated
from streamlog.schemas.protobuf.grammar import FIELD_NUMBER_MAX

_VARINT, _FIXED64, _LENGTH_DELIMITED, _GROUP_START, _GROUP_END, _FIXED32 = range(6)
_BYTES_BY_WIRE_TYPE: Final = {_FIXED64: 8, _FIXED32: 4}
_WIRE_TYPES: Final = {
    **dict.fromkeys(("double", "fixed64", "sfixed64"), _FIXED64),
    **dict.fromkeys(("float", "fixed32", "sfixed32"), _FIXED32),
    **dict.fromkeys(("string", "bytes", "message"), _LENGTH_DELIMITED),
    "group": _GROUP_START,
}
_FIELDS_PER_STEP: Final = 8
_TRUNCATED_PROBLEM: Final = "is cut off before its end"


def read_message_indexes(payload: bytes) -> tuple[list[int], int]:
    """Parse the indexes with which a payload selects its message type, in Confluent's wire format.

    Return them, and the position at which the message itself begins.
    """
    try:
        zigzag_count, position = _read_varint(payload, 0, len(payload))
        zigzag_indexes = []
        for _ in range(min(zigzag_count // 2, DEPTH_MAX)):
            zigzag_number, position = _read_varint(payload, position, len(payload))
            zigzag_indexes.append(zigzag_number)
        if zigzag_count // 2 <= DEPTH_MAX and not any(
            number & 1 for number in (zigzag_count, *zigzag_indexes)
        ):
            return [number // 2 for number in zigzag_indexes] or [0], position
    except InvalidPayload:
        pass
    raise InvalidPayload("does not start with valid message indexes")


def write_message_indexes(indexes: Sequence[int]) -> bytes:
    """Encode the message indexes with which a Protobuf payload starts."""
    output = bytearray()
    for index in [0] if list(indexes) == [0] else [len(indexes), *indexes]:
        zigzag_number = index * 2
        while zigzag_number > 127:
            output.append(zigzag_number & 127 | 128)
            zigzag_number >>= 7
        output.append(zigzag_number)
    return bytes(output)


def check_wire_format(message_descriptor: Any, payload: bytes, position: int) -> None:
    """Raise `InvalidPayload` unless the rest of the payload is a well-formed message.

    Fields with unknown numbers are allowed, as they are for any reader.
    """
    _WireChecker(payload, payload_budget(len(payload))).check_fields(
        message_descriptor, position, len(payload), 0
    )


class _WireChecker:
    def __init__(self, payload: bytes, budget: StepBudget) -> None:
        self._payload = payload
        self._budget = budget

    def check_fields(
        self,
        message_descriptor: Any,
        position: int,
        end: int,
        depth: int,
        group_field_number: int = 0,
    ) -> int:
        """Validate the encoded fields of a message up to `end`, and return the position after them.

        If `group_field_number` is the field number of a proto2 group, stop at that group's end tag instead.
        """
        fields_by_number = message_descriptor.fields_by_number if message_descriptor else {}
        try:
            self._budget.spend(len(fields_by_number) // _FIELDS_PER_STEP if depth else 0, depth)
        except LimitExceeded as error:
            raise InvalidPayload(str(error)) from None
        while position < end:
            tag, position = _read_varint(self._payload, position, end)
            field_number = tag >> 3
            wire_type = tag & 7
            if group_field_number and (field_number, wire_type) == (group_field_number, _GROUP_END):
                return position
            if not 0 < field_number <= FIELD_NUMBER_MAX or wire_type in (_GROUP_END, 6, 7):
                raise InvalidPayload(f"has the invalid tag {tag}")
            field = fields_by_number.get(field_number)
            if field is None and message_descriptor and message_descriptor.extension_ranges:
                field = _find_extension(message_descriptor, field_number)
            try:
                position = self._check_value(field, field_number, wire_type, position, end, depth)
            except InvalidPayload as error:
                error.path.insert(0, field.name if field else f"number {field_number}")
                raise
        if group_field_number:
            raise InvalidPayload(_TRUNCATED_PROBLEM)
        return position

    def _check_value(
        self, field: Any, field_number: int, wire_type: int, position: int, end: int, depth: int
    ) -> int:
        type_name = field_kind(field) if field else ""
        expected_wire_type = _WIRE_TYPES.get(type_name, _VARINT) if field else wire_type
        is_packed = wire_type == _LENGTH_DELIMITED and expected_wire_type not in (
            _LENGTH_DELIMITED,
            _GROUP_START,
        )
        if wire_type != expected_wire_type and not (is_packed and is_repeated(field)):
            raise InvalidPayload(
                f"has the wire type {wire_type}, which does not fit its {type_name} type"
            )
        if wire_type == _VARINT:
            return _read_varint(self._payload, position, end)[1]
        if wire_type == _GROUP_START:
            return self.check_fields(
                field and field.message_type, position, end, depth + 1, field_number
            )
        size_bytes = _BYTES_BY_WIRE_TYPE.get(wire_type)
        if size_bytes is None:
            size_bytes, position = _read_varint(self._payload, position, end)
        value_end = position + size_bytes
        if value_end > end:
            raise InvalidPayload(_TRUNCATED_PROBLEM)
        if type_name == "message":
            self.check_fields(field.message_type, position, value_end, depth + 1)
        elif type_name == "string":
            try:
                self._payload[position:value_end].decode()
            except UnicodeDecodeError:
                raise InvalidPayload("is not valid UTF-8") from None
        elif is_packed and expected_wire_type == _VARINT:
            while position < value_end:
                _, position = _read_varint(self._payload, position, value_end)
        elif is_packed and size_bytes % _BYTES_BY_WIRE_TYPE[expected_wire_type]:
            raise InvalidPayload(_TRUNCATED_PROBLEM)
        return value_end


def _find_extension(message_descriptor: Any, field_number: int) -> Any:
    try:
        return message_descriptor.file.pool.FindExtensionByNumber(message_descriptor, field_number)
    except KeyError:
        return None


def _read_varint(payload: bytes, position: int, end: int) -> tuple[int, int]:
    number = shift = 0
    while position < end:
        byte = payload[position]
        position += 1
        number |= (byte & 127) << shift
        if byte < 128:
            return number, position
        shift += 7
        if shift == 70:
            raise InvalidPayload("has a number that does not fit into 64 bits")
    raise InvalidPayload(_TRUNCATED_PROBLEM)
