"""Converts the nodes' protobuf messages to the immutable values that `Admin` returns."""

from __future__ import annotations

from dataclasses import fields
from typing import Any, TypeVar

from google.protobuf.message import Message

ViewT = TypeVar("ViewT")


def dataclass_from_proto(kind: type[ViewT], message: Message, **others: Any) -> ViewT:
    """Build a dataclass from a protobuf message's fields of the same names. `others` override them."""
    dataclass: Any = kind
    for field in fields(dataclass):
        if field.name not in others:
            value = getattr(message, field.name)
            others[field.name] = value if isinstance(value, int | str | bytes) else tuple(value)
    return kind(**others)
