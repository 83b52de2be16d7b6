"""Finds the Arrow type that holds the values of two types.

Types only widen: null to any type, a number to a larger one, a struct by more fields, and any other
mismatch to string. A string column accepts every value, and stores a nested one as its JSON text.
A mix with bytes widens further to binary, which stores that text in UTF-8. If binary did not win
over every type, the result for three types would depend on their order.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import pyarrow as pa

DECIMAL_DIGITS_MAX: Final = 38
"""The largest decimal precision that query engines support."""
_TIME_UNITS_COARSEST_FIRST: Final = ("s", "ms", "us", "ns")
_INTEGER_DECIMAL_DIGITS_MAX: Final = 20


def common_type(one: pa.DataType, other: pa.DataType) -> pa.DataType:
    """Return the narrowest Arrow type that can store the values of both `one` and `other`."""
    if other in (one, pa.null()):
        return one
    if one == pa.null():
        return other
    if pa.types.is_struct(one) and pa.types.is_struct(other):
        fields = {field.name: field.type for field in one}
        for field in other:
            fields[field.name] = common_type(fields.get(field.name, pa.null()), field.type)
        return pa.struct(fields)
    if pa.types.is_map(one) and pa.types.is_map(other):
        return pa.map_(
            common_type(one.key_type, other.key_type), common_type(one.item_type, other.item_type)
        )
    if pa.types.is_list(one) and pa.types.is_list(other):
        return pa.list_(common_type(one.value_type, other.value_type))
    return _common_scalar_type(one, other)


def parquet_compatible_type(kind: pa.DataType) -> pa.DataType:
    """Replace null and structs without fields by string, because Parquet has no such types."""
    empty_types = (pa.null(), pa.struct([]))
    return replace_leaf_types(kind, lambda leaf: pa.string() if leaf in empty_types else leaf)


def replace_leaf_types(
    kind: pa.DataType, replace: Callable[[pa.DataType], pa.DataType]
) -> pa.DataType:
    """Return a copy of a nested Arrow type in which `replace` has mapped every innermost type."""
    if not kind.num_fields:
        return replace(kind)
    if pa.types.is_map(kind):
        return pa.map_(replace(kind.key_type), replace_leaf_types(kind.item_type, replace))
    if pa.types.is_list(kind):
        return pa.list_(replace_leaf_types(kind.value_type, replace))
    return pa.struct({field.name: replace_leaf_types(field.type, replace) for field in kind})


def field_count(kind: pa.DataType) -> int:
    """Return the number of fields in a type, including the nested ones."""
    return sum(1 + field_count(kind.field(index).type) for index in range(kind.num_fields))


def decimal_type(precision: int, scale: int) -> pa.DataType:
    """Return a decimal type, or string if it has too many digits."""
    return pa.decimal128(precision, scale) if precision <= DECIMAL_DIGITS_MAX else pa.string()


def _common_scalar_type(first_type: pa.DataType, second_type: pa.DataType) -> pa.DataType:
    both_types = (first_type, second_type)
    arrow_type_checks = pa.types
    if all(map(arrow_type_checks.is_integer, both_types)):
        if all(map(arrow_type_checks.is_unsigned_integer, both_types)):
            return pa.uint64()
        return (
            decimal_type(_INTEGER_DECIMAL_DIGITS_MAX, 0)
            if pa.uint64() in both_types
            else pa.int64()
        )
    if all(
        arrow_type_checks.is_integer(scalar_type) or arrow_type_checks.is_floating(scalar_type)
        for scalar_type in both_types
    ):
        return pa.float64()
    if all(
        arrow_type_checks.is_integer(scalar_type) or arrow_type_checks.is_decimal(scalar_type)
        for scalar_type in both_types
    ):
        scale = max(
            scalar_type.scale
            for scalar_type in both_types
            if arrow_type_checks.is_decimal(scalar_type)
        )
        integer_digit_counts = (
            scalar_type.precision - scalar_type.scale
            if arrow_type_checks.is_decimal(scalar_type)
            else _INTEGER_DECIMAL_DIGITS_MAX
            for scalar_type in both_types
        )
        return decimal_type(max(integer_digit_counts) + scale, scale)
    if all(map(arrow_type_checks.is_time, both_types)) or (
        all(map(arrow_type_checks.is_timestamp, both_types)) and first_type.tz == second_type.tz
    ):
        return max(
            both_types, key=lambda scalar_type: _TIME_UNITS_COARSEST_FIRST.index(scalar_type.unit)
        )
    return pa.binary() if pa.binary() in both_types else pa.string()
