"""Writes the messages for the ways in which one JSON schema refuses values of another."""

from __future__ import annotations

from typing import Final

from streamlog.schemas.errors import format_field_path
from streamlog.schemas.schema import CompatibilityCheckContext

FieldPath = tuple[str | int, ...]
_PHRASE_BY_KIND: Final = {
    "null": "null",
    "boolean": "a boolean",
    "integer": "an integer",
    "number": "a number with a fraction",
    "string": "a string",
    "array": "an array",
    "object": "an object",
}


class IncompatibilityMessages:
    """Writes the messages that explain why two JSON schemas are not backward or forward compatible."""

    def __init__(self, comparison: CompatibilityCheckContext) -> None:
        self._is_backward_check = comparison.is_backward
        names = ("the new schema", comparison.earlier_name)
        self._reader_name, self._writer_name = names if comparison.is_backward else reversed(names)

    def describe_refused_type(self, path: FieldPath, json_type: str) -> str:
        return self.describe_refused_value(path, _PHRASE_BY_KIND[json_type])

    def describe_refused_value(self, path: FieldPath, value_text: str) -> str:
        advice = "Keep allowing that." if self._is_backward_check else "Keep refusing that."
        return f"{_field_phrase(path)} may be {value_text} in {self._writer_name}, but not in {self._reader_name}. {advice}"

    def describe_stricter_rule(self, path: FieldPath, rule_text: str) -> str:
        advice = "Remove or loosen it." if self._is_backward_check else "Keep that rule."
        problem = f"has a rule in {self._reader_name} that {self._writer_name} does not ensure: {rule_text}"
        return f"{_field_phrase(path)} {problem}. {advice}"

    def describe_newly_required(self, path: FieldPath) -> str:
        advice = (
            "Make it optional, or give it a default."
            if self._is_backward_check
            else "Keep requiring it."
        )
        return f"{_field_phrase(path)} is required in {self._reader_name}, but not in {self._writer_name}. {advice}"

    def describe_closed_content_model(self, path: FieldPath) -> str:
        advice = (
            "Keep allowing it."
            if self._is_backward_check
            else "Leave it out, or use a BACKWARD level."
        )
        problem = f"is allowed in {self._writer_name}, but the content model of {self._reader_name} is closed"
        return f"{_field_phrase(path)} {problem} to it. {advice}"

    def describe_open_content_model(self, path: FieldPath) -> str:
        advice = "Use a FORWARD level, or start a subject that sets additionalProperties to false."
        problem = f"is declared only in {self._reader_name}, and the open content model of {self._writer_name}"
        return f"{_field_phrase(path)} {problem} allows any value for it. {advice if self._is_backward_check else 'Keep it.'}"


def _field_phrase(path: FieldPath) -> str:
    return f"The field '{format_field_path(path)}'" if path else "The value"
