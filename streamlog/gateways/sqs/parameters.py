"""The parameters of a request, whichever protocol brought them. What does not fit raises AwsError."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, NoReturn, TypeVar

from streamlog.client.arguments import is_text
from streamlog.gateways.sqs.errors import invalid, missing

T = TypeVar("T")


class Parameters:
    """By the names of the JSON protocol. An empty one counts as absent, unless it is a number."""

    def __init__(self, values: Mapping[str, Any]) -> None:
        self._values = values

    def has(self, name: str) -> bool:
        """Return whether the request names the parameter at all, even with an empty value."""
        return self._values.get(name) is not None

    def text(self, name: str) -> str:
        """Empty if it is absent."""
        return _text(name, self._get(name, str))

    def required(self, name: str) -> str:
        """A text."""
        if not (text := self.text(name)):
            raise missing(name)
        return text

    def number(self, name: str, least: int, most: int) -> int | None:
        """None if it is absent."""
        if (value := self._values.get(name)) is None:
            return None
        if (number := whole_number(value, least, most)) is None:
            raise invalid(name, value, f"{name} must be >= {least} and <= {most}")
        return number

    def texts(self, name: str) -> list[str]:
        """A list of texts."""
        return [_text(name, each) for each in self._get(name, list)]

    def text_map(self, name: str) -> dict[str, str]:
        """Texts by their names."""
        return {_text(name, key): _text(key, each) for key, each in self._get(name, dict).items()}

    def structures(self, name: str) -> list[Parameters]:
        """A list of structures."""
        return [Parameters(_typed(name, each, dict)) for each in self._get(name, list)]

    def structure_map(self, name: str) -> dict[str, Parameters]:
        """Structures by their names."""
        given = self._get(name, dict).items()
        return {_text(name, key): Parameters(_typed(key, each, dict)) for key, each in given}

    def _get(self, name: str, kind: type[T]) -> T:
        value = self._values.get(name)
        return kind() if value in (None, "") else _typed(name, value, kind)


def whole_number(value: object, least: int, most: int) -> int | None:
    """Of a number or its text; None unless it is within the range."""
    is_whole = isinstance(value, str | int) and re.fullmatch("-?[0-9]{1,18}", str(value))
    return number if is_whole and least <= (number := int(str(value))) <= most else None


def parse_json(text: str | bytes) -> Any:
    """None if it is no JSON."""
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
