"""Bindings, which select the records of a topic that enter a queue."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from math import inf
from typing import Final

from streamlog.client.arguments import check_range, check_text, checked_list
from streamlog.v1 import queue_service_pb2 as pb

_CONDITION_FIELD_NAMES: Final = ("all_of", "any_of", "none_of")


@dataclass(frozen=True, slots=True)
class HeaderCondition:
    """A test on one header of a record, for a `Binding` or a `DeadLetterFilter`.

    Give `equals`, `prefix`, or a range with `least` and `most`. With none of them, the header only
    has to exist.

    Args:
        name: The name of the header.
        equals: The value that the header must have. Text is encoded as UTF-8.
        prefix: The bytes or text that the value must start with.
        least: The lowest number that the value may be, inclusive.
        most: The highest number that the value may be, inclusive.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: More than one kind of test is given.
    """

    name: str
    _: KW_ONLY
    equals: bytes | str | None = None
    prefix: bytes | str | None = None
    least: float | None = None
    most: float | None = None

    def __post_init__(self) -> None:
        check_text(name=self.name)
        for name in ("least", "most"):
            check_range(name, getattr(self, name), -inf, inf, none=True)
        for name in ("equals", "prefix"):
            if isinstance(value := getattr(self, name), str):
                object.__setattr__(self, name, value.encode())
            elif not isinstance(value, bytes | None):
                raise TypeError(f"{name} is {value!r}; give text or bytes, or least and most")
        given_tests = self.equals, self.prefix, self.most if self.least is None else self.least
        if given_tests.count(None) < 2:
            raise ValueError(f"header {self.name!r}: give one of equals, prefix, least and most")


@dataclass(frozen=True, slots=True)
class Binding:
    """Selects the records of a topic that become messages of a queue.

    A record must pass all the filters that are given. Without filters, every record passes.

    Args:
        topic: The name of the topic.
        key: A pattern for keys that consist of words separated by dots, such as `eu.*.paid` or
            `eu.#`. `*` matches one word, and `#` matches any number of words.
        all_of: Header conditions that must all hold.
        any_of: Header conditions of which at least one must hold.
        none_of: Header conditions of which none may hold.

    Example:
        ```python
        from streamlog.client import Binding, HeaderCondition

        large = Binding("orders", key="eu.#", all_of=[HeaderCondition("amount", least=1_000)])
        await admin.create_queue("large-eu-orders", bindings=[large])
        ```
    """

    topic: str
    _: KW_ONLY
    key: str = ""
    all_of: Sequence[HeaderCondition] = ()
    any_of: Sequence[HeaderCondition] = ()
    none_of: Sequence[HeaderCondition] = ()

    def __post_init__(self) -> None:
        check_text(topic=self.topic, key=self.key)
        for name in _CONDITION_FIELD_NAMES:
            conditions = tuple(checked_list(name, getattr(self, name)))
            if not all(isinstance(condition, HeaderCondition) for condition in conditions):
                raise TypeError(f"{name} is {conditions!r}; give a list of HeaderCondition")
            object.__setattr__(self, name, conditions)


def binding_to_proto(binding: Binding) -> pb.Binding:
    """Convert a binding to its protobuf message. Raises TypeError for anything else."""
    if not isinstance(binding, Binding):
        raise TypeError(f"a binding is {binding!r}; give a Binding")
    message = pb.Binding(topic=binding.topic, filter={"key_pattern": binding.key})
    for name in _CONDITION_FIELD_NAMES:
        for condition in getattr(binding, name):
            bounds = pb.NumberRange(least=condition.least, most=condition.most)
            getattr(message.filter, name).add(
                name=condition.name,
                equals=condition.equals,
                prefix=condition.prefix,
                range=bounds if bounds.ListFields() else None,
            )
    if not message.filter.ListFields():
        message.ClearField("filter")
    return message


def binding_from_proto(message: pb.Binding) -> Binding:
    """Convert a protobuf message to a binding."""
    condition_lists = {
        name: [_condition_from_proto(condition) for condition in getattr(message.filter, name)]
        for name in _CONDITION_FIELD_NAMES
    }
    return Binding(message.topic, key=message.filter.key_pattern, **condition_lists)


def _condition_from_proto(message: pb.HeaderCondition) -> HeaderCondition:
    set_fields = (*message.ListFields(), *message.range.ListFields())
    return HeaderCondition(
        **{field.name: value for field, value in set_fields if field.name != "range"}
    )
