"""Gives typed access to the parameters of a request, in either protocol.

A parameter of the wrong type or outside its range raises AwsError.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, NoReturn, TypeVar

from streamlog.client.arguments import is_utf8_encodable
from streamlog.gateways.sqs.errors import invalid_parameter, missing_parameter

T = TypeVar("T")


class AwsParameters:
    """The parameters of an SQS or SNS request, with typed getters that raise AwsError.

    They have the names of AWS's JSON protocol. An empty parameter counts as absent, unless a number is
    expected.
    """

    def __init__(self, values: Mapping[str, Any]) -> None:
        self._values = values

    def has(self, name: str) -> bool:
        """Return whether the request names the parameter at all, even with an empty value."""
        return self._values.get(name) is not None

    def text(self, name: str) -> str:
        """Return a string parameter, or "" if it is absent."""
        return _require_text(name, self._get(name, str))

    def required_text(self, name: str) -> str:
        """Return a string parameter that must be present."""
        if not (text := self.text(name)):
            raise missing_parameter(name)
        return text

    def number(self, name: str, least: int, most: int) -> int | None:
        """Return an integer parameter within the bounds, or None if it is absent."""
        if (value := self._values.get(name)) is None:
            return None
        if (number := parse_bounded_int(value, least, most)) is None:
            raise invalid_parameter(name, value, f"{name} must be >= {least} and <= {most}")
        return number

    def text_list(self, name: str) -> list[str]:
        """Return a parameter that is a list of strings."""
        return [_require_text(name, element) for element in self._get(name, list)]

    def text_map(self, name: str) -> dict[str, str]:
        """Return a parameter that maps names to strings."""
        return {
            _require_text(name, key): _require_text(key, value)
            for key, value in self._get(name, dict).items()
        }

    def structures(self, name: str) -> list[AwsParameters]:
        """Return a parameter that is a list of nested objects, such as the Entries of a batch."""
        return [
            AwsParameters(_require_type(name, element, dict)) for element in self._get(name, list)
        ]

    def structure_map(self, name: str) -> dict[str, AwsParameters]:
        """Return a parameter that maps names to nested objects, such as MessageAttributes."""
        entries = self._get(name, dict).items()
        return {
            _require_text(name, key): AwsParameters(_require_type(key, value, dict))
            for key, value in entries
        }

    def _get(self, name: str, expected_type: type[T]) -> T:
        value = self._values.get(name)
        return expected_type() if value in (None, "") else _require_type(name, value, expected_type)


def parse_bounded_int(value: object, minimum: int, maximum: int) -> int | None:
    """Convert an integer or its text. Return None if it is invalid or outside the bounds."""
    is_integer = isinstance(value, str | int) and re.fullmatch("-?[0-9]{1,18}", str(value))
    return number if is_integer and minimum <= (number := int(str(value))) <= maximum else None


def parse_json(text: str | bytes) -> Any:
    """Parse JSON, or return None if the text is invalid."""
    try:
        return json.loads(text, parse_constant=_refuse_constant)
    except (ValueError, RecursionError):
        return None


def _refuse_constant(constant: str) -> NoReturn:
    raise ValueError(constant)


def _require_type(name: str, value: object, expected_type: type[T]) -> T:
    if not isinstance(value, expected_type):
        type_description = {"str": "a string", "list": "a list", "dict": "a map"}[
            expected_type.__name__
        ]
        raise invalid_parameter(name, value, f"It must be {type_description}")
    return value


def _require_text(name: str, value: object) -> str:
    if not is_utf8_encodable(text := _require_type(name, value, str)):
        raise invalid_parameter(name, ascii(text), "It must be Unicode without unpaired surrogates")
    return text
