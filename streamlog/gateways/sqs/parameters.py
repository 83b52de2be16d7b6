"""Gives typed access to the parameters of a request, in either protocol.

A parameter of the wrong type or outside its range raises AwsError.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, NoReturn, TypeVar

from streamlog.client.arguments import is_text
from streamlog.gateways.sqs.errors import invalid, missing

T = TypeVar("T")


class Parameters:
    """The parameters of a request, under their names in the JSON protocol.

    An empty parameter counts as absent, unless a number is expected.
    """

    def __init__(self, values: Mapping[str, Any]) -> None:
        self._values = values

    def has(self, name: str) -> bool:
        """Return whether the request names the parameter at all, even with an empty value."""
        return self._values.get(name) is not None

    def text(self, name: str) -> str:
        """Return a string parameter, or "" if it is absent."""
        return _text(name, self._get(name, str))

    def required(self, name: str) -> str:
        """Return a string parameter that must be present."""
        if not (text := self.text(name)):
            raise missing(name)
        return text

    def number(self, name: str, least: int, most: int) -> int | None:
        """Return an integer parameter within the bounds, or None if it is absent."""
        if (value := self._values.get(name)) is None:
            return None
        if (number := whole_number(value, least, most)) is None:
            raise invalid(name, value, f"{name} must be >= {least} and <= {most}")
        return number

    def texts(self, name: str) -> list[str]:
        """Return a parameter that is a list of strings."""
        return [_text(name, each) for each in self._get(name, list)]

    def text_map(self, name: str) -> dict[str, str]:
        """Return a parameter that maps names to strings."""
        return {_text(name, key): _text(key, each) for key, each in self._get(name, dict).items()}

    def structures(self, name: str) -> list[Parameters]:
        """Return a parameter that is a list of structures."""
        return [Parameters(_typed(name, each, dict)) for each in self._get(name, list)]

    def structure_map(self, name: str) -> dict[str, Parameters]:
        """Return a parameter that maps names to structures."""
        given = self._get(name, dict).items()
        return {_text(name, key): Parameters(_typed(key, each, dict)) for key, each in given}

    def _get(self, name: str, kind: type[T]) -> T:
        value = self._values.get(name)
        return kind() if value in (None, "") else _typed(name, value, kind)


def whole_number(value: object, least: int, most: int) -> int | None:
    """Convert an integer or its text. Return None if it is invalid or outside the bounds."""
    is_whole = isinstance(value, str | int) and re.fullmatch("-?[0-9]{1,18}", str(value))
    return number if is_whole and least <= (number := int(str(value))) <= most else None


def parse_json(text: str | bytes) -> Any:
    """Parse JSON, or return None if the text is invalid."""
    try:
        return json.loads(text, parse_constant=_refuse)
    except (ValueError, RecursionError):
        return None


def _refuse(constant: str) -> NoReturn:
    raise ValueError(constant)


def _typed(name: str, value: object, kind: type[T]) -> T:
    if not isinstance(value, kind):
        wanted = {"str": "a string", "list": "a list", "dict": "a map"}[kind.__name__]
        raise invalid(name, value, f"It must be {wanted}")
    return value


def _text(name: str, value: object) -> str:
    if not is_text(text := _typed(name, value, str)):
        raise invalid(name, ascii(text), "It must be Unicode without unpaired surrogates")
    return text
