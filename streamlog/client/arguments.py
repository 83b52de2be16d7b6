"""What public methods are given, checked where it comes in.

A wrong argument is the error of the call that brought it, and of no other: it never gets as far as
what calls share (metadata, batches, streams). Errors name the argument, its value and what is
allowed: TypeError for a value of a wrong kind, ValueError for one out of its range.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from datetime import datetime, timedelta
from inspect import iscoroutinefunction
from numbers import Real
from operator import index
from typing import Any, Final, overload

from streamlog.client.records import TopicPartition
from streamlog.model.time_units import check_unit

_PAIRS: Final = (tuple, list)
OFFSET_MAX: Final = 2**63 - 1

Partitions = tuple[str, int] | Collection[tuple[str, int]]
"""Of several: one pair, or a collection of pairs."""

TimeMs = int | datetime
"""Unix milliseconds, or a datetime that knows its time zone."""

Milliseconds = float | timedelta
"""A duration in an argument whose name ends in `_ms`: a number of milliseconds, or a timedelta."""

_DURATIONS_MS: Final = range(1_000, 10**11)
"""As times, these numbers are before March 1973."""


@overload
def as_ms(duration: Milliseconds) -> float: ...
@overload
def as_ms(duration: Milliseconds | None) -> float | None: ...
def as_ms(duration: Milliseconds | None) -> float | None:
    """Convert a timedelta to whole milliseconds, rounding up. Return anything else unchanged."""
    if isinstance(duration, timedelta):
        whole_ms, rest = divmod(duration, timedelta(milliseconds=1))
        return whole_ms + bool(rest)
    return duration


def check_range(
    name: str, value: Any, low: float, high: float, *, zero: bool = False, none: bool = False
) -> None:
    """Raises when the number is out of its range; `zero`, `none`: these are allowed besides."""
    if (none and value is None) or (zero and value == 0):
        return
    besides = "None and " * none + "0 and " * zero
    allowed = f"allowed are {besides}{low:,} to {high:,}"
    is_number = isinstance(value, Real) and not isinstance(value, bool)
    if not is_number:
        raise TypeError(f"{name} is {value!r}, of type {type(value).__name__}; {allowed}")
    if not low <= value <= high:
        raise ValueError(f"{name} is {value}; {allowed}")


def whole_number(name: str, value: Any, low: int, high: int, *, zero: bool = False) -> int:
    """As `check_range`; without a fraction, as an int: 1e3 is 1,000."""
    check_range(name, value, low, high, zero=zero)
    if value != int(value):
        raise ValueError(f"{name} is {value}; give a whole number")
    return int(value)


def offset_number(value: object) -> int:
    """Of a record."""
    return whole_number("offset", value, 0, OFFSET_MAX)


def count(name: str, value: Any) -> int:
    """A number whose range a node knows: whole, and not negative."""
    return whole_number(name, value, 0, 2**32 - 1)


def several(name: str, values: object, what: str = "a list") -> list[Any]:
    """In a list of the client's own; neither one text in their place nor what is no collection."""
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        raise TypeError(f"{name} are {values!r}; give {what}")
    return list(values)


def counts(name: str, values: object) -> list[int]:
    """Several, as ids of nodes are."""
    return [count(name, value) for value in several(name, values, "a list of numbers")]


def settings(values: object) -> dict[str, str]:
    """Return settings by name as text. Numbers, booleans and timedeltas are converted."""
    if values is None:
        return {}
    found: dict[str, str] = {}
    try:
        given = dict(values)  # type: ignore[call-overload]
    except (TypeError, ValueError):
        raise TypeError(
            f"config is {values!r}, of type {type(values).__name__}; give a dict"
        ) from None
    for key, value in given.items():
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
        found[key] = str(value)
    return found


def texts(name: str, values: object) -> list[str]:
    """Several; one in their place is understood."""
    found = [values] if isinstance(values, str) else several(name, values)
    for value in found:
        check_text(**{name: value})
    return found


def check_text(**texts: object) -> None:
    """Raises TypeError when one of these is no str, ValueError when one has no form in UTF-8."""
    for name, text in texts.items():
        if not isinstance(text, str):
            raise TypeError(f"{name} is {text!r}, of type {type(text).__name__}; give a str")
        if not is_text(text):
            raise ValueError(f"{name} is {text!r}, which is no text: it has half a character")


def check_functions(*, coroutines: bool = False, **functions: object) -> None:
    """Raises TypeError when one of these is neither a function nor None.

    `coroutines`: it may be a coroutine function. What is only called would never run.
    """
    for name, function in functions.items():
        if function is not None and not callable(function):
            raise TypeError(
                f"{name} is {function!r}, of type {type(function).__name__}; give a function"
            )
        if not coroutines and iscoroutinefunction(function):
            raise TypeError(f"{name} is a coroutine function, which nobody awaits; use a plain one")


def topic_name(topic: object) -> str:
    """The name of one topic."""
    if not isinstance(topic, str):
        hint = f"; did you mean {topic.decode()!r}?" if isinstance(topic, bytes) else ""
        raise TypeError(f"topic is {topic!r}, of type {type(topic).__name__}; give a str{hint}")
    if not topic:
        raise ValueError("topic is empty; name one")
    check_text(topic=topic)
    return topic


def is_text(value: str) -> bool:
    """Whether it has a form in UTF-8; what is read with "surrogateescape" may have none."""
    try:
        value.encode()
    except UnicodeEncodeError:
        return False
    return True


def topic_partition(pair: object) -> TopicPartition:
    """One partition: (topic, number). Some ask for each record, so what is right costs little."""
    if not isinstance(pair, _PAIRS) or len(pair) != 2:
        raise TypeError(f"a partition is {pair!r}; give a pair (topic, number)")
    topic, number = pair
    if type(topic) is not str or not topic:
        topic = topic_name(topic)
    if type(number) is not int or number < 0:
        number = partition_number(number)
    return TopicPartition(topic, number)


def partition_number(number: object) -> int:
    """The number of a partition."""
    try:
        found = index(number)  # type: ignore[arg-type]
    except TypeError:
        raise TypeError(
            f"partition is {number!r}, of type {type(number).__name__}; give a whole number"
        ) from None
    if found < 0:
        raise ValueError(f"partition is {found}; it must not be negative")
    return found


def topic_partitions(pairs: Iterable[object]) -> list[TopicPartition]:
    """Partitions: pairs (topic, number). One collection of pairs in their place is understood, as
    `pause([("orders", 0)])` has it where `pause(("orders", 0))` is meant."""
    given = several("partitions", pairs, "pairs (topic, number)")
    if len(given) == 1 and _is_collection_of_pairs(given[0]):
        given = list(given[0])
    return [topic_partition(pair) for pair in given]


def by_partition(name: str, values: object) -> dict[TopicPartition, Any]:
    """Something for each partition."""
    if not isinstance(values, Mapping):
        raise TypeError(
            f"{name} are {values!r}; give a dict with pairs (topic, number) as its keys"
        )
    return {topic_partition(pair): value for pair, value in values.items()}


def _is_collection_of_pairs(value: object) -> bool:
    return (
        isinstance(value, Iterable)
        and not isinstance(value, str | bytes | Mapping)
        and all(isinstance(each, tuple | list) for each in value)
    )


def milliseconds(name: str, time: object) -> int:
    """Return the Unix milliseconds of a time. Refuse a number that is plainly in another unit."""
    found = any_milliseconds(name, time)
    if not isinstance(time, datetime):
        check_unit(name, found)
    return found


def expiry_ms(name: str, time: object) -> int:
    """Return the Unix milliseconds of an expiry. Also refuse a number that is a duration."""
    found = milliseconds(name, time)
    if found in _DURATIONS_MS and not isinstance(time, datetime):
        raise ValueError(
            f"{name} is {found}, which was decades ago in Unix milliseconds; give a point in time"
            " and not a duration, such as datetime.now(UTC) + timedelta(minutes=5)"
        )
    return found


def any_milliseconds(name: str, time: object, bits: int = 63) -> int:
    """Return the Unix milliseconds of a time in any era, below 2 to the `bits` either way."""
    if isinstance(time, datetime):
        if time.tzinfo is None:
            raise ValueError(
                f"{name} is {time!r}, which has no time zone;"
                " give one, as in datetime.now(timezone.utc), or Unix milliseconds"
            )
        return int(time.timestamp() * 1_000)
    try:
        found = index(time)  # type: ignore[arg-type]
    except TypeError:
        raise TypeError(
            f"{name} is {time!r}, of type {type(time).__name__};"
            " give whole milliseconds since 1970 or a datetime with a time zone"
        ) from None
    if abs(found) >= 1 << bits:
        raise ValueError(f"{name} is {found}; allowed are -2^{bits} + 1 to 2^{bits} - 1")
    return found
