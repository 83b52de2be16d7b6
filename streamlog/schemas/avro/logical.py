"""Converts Avro's logical types to Python's types and to text, and back.

As the specification demands, a logical type that is unknown or does not fit its underlying type is
ignored. A stored value that Python's type cannot hold, such as the year 10000, stays as it is.
"""

from __future__ import annotations

from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

from streamlog.schemas.avro.types import AvroType

_PRECISION_MAX: Final = 1000
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_LOCAL_EPOCH: Final = _EPOCH.replace(tzinfo=None)
_UNDERLYING_KINDS: Final = {
    "date": ("int",),
    "time-millis": ("int",),
    "time-micros": ("long",),
    "timestamp-millis": ("long",),
    "timestamp-micros": ("long",),
    "local-timestamp-millis": ("long",),
    "local-timestamp-micros": ("long",),
    "decimal": ("bytes", "fixed"),
    "uuid": ("string", "fixed"),
}


def logical_type(avro_type: AvroType) -> str | None:
    """Return an Avro type's `logicalType`, such as "date", or None if it is missing or invalid."""
    logical_type_name = avro_type.properties.get("logicalType")
    if not isinstance(logical_type_name, str) or avro_type.kind not in _UNDERLYING_KINDS.get(
        logical_type_name, ()
    ):
        return None
    if logical_type_name == "decimal":
        precision = avro_type.properties.get("precision")
        scale = avro_type.properties.get("scale", 0)
        if type(precision) is not int or type(scale) is not int:
            return None
        return (
            logical_type_name
            if 0 <= scale <= precision and 1 <= precision <= _PRECISION_MAX
            else None
        )
    return None if avro_type.kind == "fixed" and avro_type.size != 16 else logical_type_name


def decode_logical_value(
    avro_type: AvroType, logical_type_name: str, raw_value: Any, *, native: bool
) -> Any:
    """Convert the raw Avro value of a logical type, such as a date's day count, to a Python object.

    Without `native`, return the object's text instead. A value out of range is returned unchanged.
    """
    try:
        value = _python_value(avro_type, logical_type_name, raw_value)
    except (ValueError, OverflowError):
        return raw_value
    if native:
        return value
    if isinstance(value, datetime | time):
        timespec = "milliseconds" if logical_type_name.endswith("millis") else "microseconds"
        return value.isoformat(timespec=timespec).replace("+00:00", "Z")
    return format(value, "f") if isinstance(value, Decimal) else str(value)


def _python_value(avro_type: AvroType, logical_type_name: str, raw_value: Any) -> Any:
    if logical_type_name == "decimal":
        if len(raw_value) > _PRECISION_MAX:
            raise OverflowError
        unscaled_value = int.from_bytes(raw_value, signed=True)
        return Decimal(f"{unscaled_value}E-{avro_type.properties.get('scale', 0)}")
    if logical_type_name == "uuid":
        value = UUID(raw_value) if avro_type.kind == "string" else UUID(bytes=raw_value)
        return value if avro_type.kind == "fixed" or str(value) == raw_value else raw_value
    if logical_type_name == "date":
        return _EPOCH.date() + timedelta(days=raw_value)
    elapsed_time = raw_value * _time_unit_of(logical_type_name)
    if logical_type_name.startswith("time-"):
        if elapsed_time.days:
            raise OverflowError
        return (_LOCAL_EPOCH + elapsed_time).time()
    return (_LOCAL_EPOCH if logical_type_name.startswith("local") else _EPOCH) + elapsed_time


def encode_logical_value(avro_type: AvroType, logical_type_name: str, value: Any) -> Any:
    """Convert a date, time, decimal or UUID, or its text, to the raw value that Avro stores for it.

    Any other value is returned unchanged, so the raw number of a date or a time is also accepted.

    Raises:
        ValueError: The value does not fit. The message says what is expected.
    """
    if logical_type_name == "decimal":
        is_number = isinstance(value, str | int | float | Decimal) and not isinstance(value, bool)
        return _decimal_bytes(avro_type, value) if is_number else value
    if logical_type_name == "uuid":
        if avro_type.kind == "string":
            return str(value) if isinstance(value, UUID) else value
        return (
            _parse_or_raise(UUID, value, "a UUID").bytes if isinstance(value, str | UUID) else value
        )
    if not isinstance(value, str | date | time):
        return value
    if logical_type_name == "date":
        day = _parse_or_raise(date.fromisoformat, value, "a date such as 2030-01-31")
        return (day - _EPOCH.date()).days
    if logical_type_name.startswith("time-"):
        time_of_day = _parse_or_raise(time.fromisoformat, value, "a time such as 23:59:00")
        if time_of_day.tzinfo is not None:
            raise ValueError("a time without a time zone, such as 23:59:00")
        parsed_datetime = datetime.combine(_EPOCH.date(), time_of_day)
        return (parsed_datetime - _LOCAL_EPOCH) // _time_unit_of(logical_type_name)
    parsed_datetime = _parse_or_raise(
        datetime.fromisoformat, value, "a time such as 2030-01-31T23:59:00Z"
    )
    if logical_type_name.startswith("local"):
        if parsed_datetime.tzinfo is not None:
            raise ValueError("a time without a time zone, such as 2030-01-31T23:59:00")
        return (parsed_datetime - _LOCAL_EPOCH) // _time_unit_of(logical_type_name)
    if parsed_datetime.tzinfo is None:
        raise ValueError("a time with a time zone, such as 2030-01-31T23:59:00Z")
    return (parsed_datetime - _EPOCH) // _time_unit_of(logical_type_name)


def _time_unit_of(logical_type_name: str) -> timedelta:
    return timedelta(microseconds=1000 if logical_type_name.endswith("millis") else 1)


def _parse_or_raise(parse: Any, value: Any, expected_format: str) -> Any:
    try:
        return parse(str(value))
    except ValueError:
        raise ValueError(expected_format) from None


def _decimal_bytes(avro_type: AvroType, value: str | int | float | Decimal) -> bytes:
    precision = avro_type.properties["precision"]
    scale = avro_type.properties.get("scale", 0)
    refusal = ValueError(
        f"a decimal with at most {precision - scale} digits before the point and {scale} after it"
    )
    try:
        number = Decimal(str(value))
        # Comparing the exponent first avoids the huge integers of values such as 1e999999999.
        if number and not -scale <= number.adjusted() < precision - scale:
            raise refusal
        numerator, denominator = number.as_integer_ratio()
        unscaled_value, remainder = divmod(numerator * 10**scale, denominator)
        if remainder:
            raise refusal
        minimum_size_bytes = (
            ~unscaled_value if unscaled_value < 0 else unscaled_value
        ).bit_length() // 8 + 1
        size_bytes = (
            min(avro_type.size, _PRECISION_MAX) if avro_type.kind == "fixed" else minimum_size_bytes
        )
        return int(unscaled_value).to_bytes(size_bytes, signed=True)
    except (ArithmeticError, ValueError):
        raise refusal from None
