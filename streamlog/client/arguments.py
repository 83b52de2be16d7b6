"""Validates the arguments of public methods at the point where they enter the client.

An invalid argument fails only the call that passed it. It never reaches shared state such as
metadata, batches or streams. Each error names the argument, its value and what is allowed. A wrong
type raises TypeError, and a value out of range raises ValueError.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime, timedelta
from inspect import iscoroutinefunction
from numbers import Real
from operator import index
from typing import Any, Final, overload

from streamlog.client.records import TopicPartition
from streamlog.model.time_units import check_is_milliseconds

_PAIR_TYPES: Final = (tuple, list)
OFFSET_MAX: Final = 2**63 - 1

Partitions = tuple[str, int] | Collection[tuple[str, int]]
"""One partition as a (topic name, partition number) pair, or a collection of such pairs."""

TimeMs = int | datetime
"""Unix milliseconds, or a datetime that knows its time zone."""

Milliseconds = float | timedelta
"""A duration in an argument whose name ends in `_ms`: a number of milliseconds, or a timedelta."""

_LIKELY_DURATIONS_MS: Final = range(1_000, 10**11)
"""The numbers that are refused as expiry times, because they were probably meant as durations.

As Unix milliseconds, they would be before March 1973.
"""


@overload
def as_ms(duration: Milliseconds) -> float: ...
@overload
def as_ms(duration: Milliseconds | None) -> float | None: ...
def as_ms(duration: Milliseconds | None) -> float | None:
    """Convert a timedelta to whole milliseconds, rounding up. Return anything else unchanged."""
    if isinstance(duration, timedelta):
        whole_ms, remainder = divmod(duration, timedelta(milliseconds=1))
        return whole_ms + bool(remainder)
    return duration


def check_range(
    name: str, value: Any, low: float, high: float, *, zero: bool = False, none: bool = False
) -> None:
    """Raise TypeError or ValueError unless the argument called `name` is a number from `low` to `high`.

    With `zero`, 0 is allowed too. With `none`, None is allowed too.
    """
    if (none and value is None) or (zero and value == 0):
        return
    extra_values_text = "None and " * none + "0 and " * zero
    allowed_text = f"allowed are {extra_values_text}{low:,} to {high:,}"
    is_number = isinstance(value, Real) and not isinstance(value, bool)
    if not is_number:
        raise TypeError(f"{name} is {value!r}, of type {type(value).__name__}; {allowed_text}")
    if not low <= value <= high:
        raise ValueError(f"{name} is {value}; {allowed_text}")


def checked_int(name: str, value: Any, low: int, high: int, *, zero: bool = False) -> int:
    """Return an argument as an int. Raise unless it is a whole number that passes `check_range`."""
    check_range(name, value, low, high, zero=zero)
    if value != int(value):
        raise ValueError(f"{name} is {value}; give a whole number")
    return int(value)


def checked_offset(value: object) -> int:
    """Validate a record's offset, and return it as an int."""
    return checked_int("offset", value, 0, OFFSET_MAX)


def checked_uint32(name: str, value: Any) -> int:
    """Return an argument as an int, if it fits in an unsigned 32-bit field. The node may allow less."""
    return checked_int(name, value, 0, 2**32 - 1)


def checked_list(name: str, values: object, what: str = "a list") -> list[Any]:
    """Copy an iterable into a list. Raises TypeError for a string or a non-iterable."""
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        raise TypeError(f"{name} are {values!r}; give {what}")
    return list(values)


def checked_uint32_list(name: str, values: object) -> list[int]:
    """Validate a list of non-negative whole numbers, such as node ids."""
    return [
        checked_uint32(name, value) for value in checked_list(name, values, "a list of numbers")
    ]


def checked_settings(values: object) -> dict[str, str]:
    """Validate a dict of settings, and return its values as text.

    Numbers, booleans and timedeltas are converted.
    """
    if values is None:
        return {}
    texts_by_key: dict[str, str] = {}
    try:
        values_by_key = dict(values)  # type: ignore[call-overload]
    except (TypeError, ValueError):
        raise TypeError(
            f"config is {values!r}, of type {type(values).__name__}; give a dict"
        ) from None
    for key, value in values_by_key.items():
        check_text(**{"a setting's name": key})
        if isinstance(value, timedelta):
            if not key.endswith(".ms"):
                raise TypeError(f"{key} is {value!r}; only settings named *.ms take a timedelta")
            if value < timedelta(0):  # -1 ms would mean "unlimited".
                raise ValueError(f"setting {key} is {value!r}; a duration must not be negative")
            value = as_ms(value)
        if isinstance(value, bool):
            value = str(value).lower()
        if not isinstance(value, str | int | float):
            raise TypeError(
                f"setting {key} is {value!r}, of type {type(value).__name__}; give a str"
            )
        texts_by_key[key] = str(value)
    return texts_by_key


def checked_string_list(name: str, values: object) -> list[str]:
    """Validate a list of strings. A single string counts as a list of one."""
    strings = [values] if isinstance(values, str) else checked_list(name, values)
    for value in strings:
        check_text(**{name: value})
    return strings


def check_text(**texts: object) -> None:
    """Raise TypeError for a value that is not a str, or ValueError if UTF-8 cannot encode it."""
    for name, text in texts.items():
        if not isinstance(text, str):
            raise TypeError(f"{name} is {text!r}, of type {type(text).__name__}; give a str")
        if not is_utf8_encodable(text):
            raise ValueError(
                f"{name} is {text!r}, which has a lone surrogate and is not valid text"
            )


def check_functions(*, coroutines: bool = False, **functions: object) -> None:
    """Raise TypeError for a value that is neither a function nor None.

    Coroutine functions are refused unless `coroutines` is set, because nobody would await them.
    """
    for name, function in functions.items():
        if function is not None and not callable(function):
            raise TypeError(
                f"{name} is {function!r}, of type {type(function).__name__}; give a function"
            )
        if not coroutines and iscoroutinefunction(function):
            raise TypeError(f"{name} is a coroutine function, which nobody awaits; use a plain one")


def topic_name(topic: object) -> str:
    """Validate the name of a topic."""
    if not isinstance(topic, str):
        hint = f"; did you mean {topic.decode()!r}?" if isinstance(topic, bytes) else ""
        raise TypeError(f"topic is {topic!r}, of type {type(topic).__name__}; give a str{hint}")
    if not topic:
        raise ValueError("topic is empty; name one")
    check_text(topic=topic)
    return topic


def is_utf8_encodable(value: str) -> bool:
    """Return whether UTF-8 can encode the string. Text read with "surrogateescape" may fail."""
    try:
        value.encode()
    except UnicodeEncodeError:
        return False
    return True


def checked_topic_partition(topic_partition: object) -> TopicPartition:
    """Validate a (topic, number) pair, and return it as a `TopicPartition`.

    A valid pair takes little time, because some callers check one for every record.
    """
    if not isinstance(topic_partition, _PAIR_TYPES) or len(topic_partition) != 2:
        raise TypeError(f"a partition is {topic_partition!r}; give a pair (topic, number)")
    topic, number = topic_partition
    if type(topic) is not str or not topic:
        topic = topic_name(topic)
    if type(number) is not int or number < 0:
        number = checked_partition_number(number)
    return TopicPartition(topic, number)


def checked_partition_number(number: object) -> int:
    """Validate the number of a partition."""
    try:
        partition_number = index(number)  # type: ignore[arg-type]
    except TypeError:
        raise TypeError(
            f"partition is {number!r}, of type {type(number).__name__}; give a whole number"
        ) from None
    if partition_number < 0:
        raise ValueError(f"partition is {partition_number}; it must not be negative")
    return partition_number


def topic_partitions(partitions: Iterable[object]) -> list[TopicPartition]:
    """Validate (topic, number) pairs, and unwrap a single collection of pairs.

    This lets `pause([("orders", 0)])` mean the same as `pause(("orders", 0))`.
    """
    partition_pairs = checked_list("partitions", partitions, "pairs (topic, number)")
    if len(partition_pairs) == 1 and _is_collection_of_pairs(partition_pairs[0]):
        partition_pairs = list(partition_pairs[0])
    return [checked_topic_partition(topic_and_number) for topic_and_number in partition_pairs]


def checked_partition_mapping(name: str, values: object) -> dict[TopicPartition, Any]:
    """Validate a mapping whose keys are (topic, number) pairs."""
    if not isinstance(values, Mapping):
        raise TypeError(
            f"{name} are {values!r}; give a dict with pairs (topic, number) as its keys"
        )
    return {
        checked_topic_partition(topic_and_number): value
        for topic_and_number, value in values.items()
    }


def _is_collection_of_pairs(value: object) -> bool:
    return (
        isinstance(value, Iterable)
        and not isinstance(value, str | bytes | Mapping)
        and all(isinstance(element, tuple | list) for element in value)
    )


def checked_time_ms(name: str, time: object) -> int:
    """Convert a datetime or a number to Unix milliseconds.

    Raises ValueError for a number whose size shows that it is in another unit, such as seconds.
    """
    time_ms = to_unix_ms(name, time)
    if not isinstance(time, datetime):
        check_is_milliseconds(name, time_ms)
    return time_ms


def checked_expiry_ms(name: str, time: object) -> int:
    """Convert an expiry time to Unix milliseconds, as `checked_time_ms` does.

    Also raises ValueError for a number so small that it was probably meant as a duration.
    """
    expiry_ms = checked_time_ms(name, time)
    if expiry_ms in _LIKELY_DURATIONS_MS and not isinstance(time, datetime):
        raise ValueError(
            f"{name} is {expiry_ms}, which was decades ago in Unix milliseconds; give a point in time"
            " and not a duration, such as datetime.now(UTC) + timedelta(minutes=5)"
        )
    return expiry_ms


def to_unix_ms(name: str, time: object, bits: int = 63) -> int:
    """Convert a datetime or a number to Unix milliseconds, without checking that the time is plausible.

    A number's absolute value must be below 2 to the power of `bits`.
    """
    if isinstance(time, datetime):
        if time.tzinfo is None:
            raise ValueError(
                f"{name} is {time!r}, which has no time zone;"
                " give one, as in datetime.now(timezone.utc), or Unix milliseconds"
            )
        return int(time.timestamp() * 1_000)
    try:
        time_ms = index(time)  # type: ignore[arg-type]
    except TypeError:
        raise TypeError(
            f"{name} is {time!r}, of type {type(time).__name__};"
            " give whole milliseconds since 1970 or a datetime with a time zone"
        ) from None
    if abs(time_ms) >= 1 << bits:
        raise ValueError(f"{name} is {time_ms}; allowed are -2^{bits} + 1 to 2^{bits} - 1")
    return time_ms
