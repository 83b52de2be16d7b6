"""Parses and formats the options that filter messages by key and header."""

from __future__ import annotations

import os
import re
import shlex
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli.escaping import printable
from streamlog.cli.option_groups import OptionGroup
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Binding, HeaderCondition

_CONDITION_SYNTAX: Final = (
    "NAME (it exists), NAME=VALUE, NAME^=PREFIX, or NAME~=10..20 (one end may be open)"
)
_FLAGS_BY_FIELD: Final = {"all_of": "--header", "any_of": "--any-header", "none_of": "--not-header"}


def _header_condition_option(field_name: str, help_text: str) -> Any:
    return typer.Option(_FLAGS_BY_FIELD[field_name], metavar="CONDITION", help=help_text)


@dataclass(frozen=True, slots=True, kw_only=True)
class FilterOptions(OptionGroup):
    """The options that select messages by their key and headers."""

    key: Annotated[
        str | None,
        typer.Option(
            "--key",
            metavar="PATTERN",
            help="Only keys that match this pattern. * matches one word between dots, and # "
            "matches any number of words.",
        ),
    ] = None
    all_of: Annotated[
        list[str] | None,
        _header_condition_option(
            "all_of",
            f"A header condition that must hold; may be repeated. The forms are {_CONDITION_SYNTAX}.",
        ),
    ] = None
    any_of: Annotated[
        list[str] | None,
        _header_condition_option("any_of", "Header conditions of which at least one must hold."),
    ] = None
    none_of: Annotated[
        list[str] | None,
        _header_condition_option("none_of", "Header conditions of which none may hold."),
    ] = None

    def as_arguments(self) -> dict[str, Any]:
        """Parse the key and header filters into keyword arguments for `Binding` or `DeadLetterFilter`.

        Raises CommandFailed if a header condition is invalid.
        """
        return {
            "key": self.key or "",
            "all_of": list(map(_parse_header_condition, self.all_of or ())),
            "any_of": list(map(_parse_header_condition, self.any_of or ())),
            "none_of": list(map(_parse_header_condition, self.none_of or ())),
        }


def format_filter_as_options(binding: Binding) -> str:
    """Return the command-line options that would create the binding's filter."""
    option_arguments = ["--key", binding.key] if binding.key else []
    for field_name, flag in _FLAGS_BY_FIELD.items():
        for condition in getattr(binding, field_name):
            option_arguments += flag, _format_header_condition(condition)
    return printable(shlex.join(option_arguments))


def _parse_header_condition(text: str) -> HeaderCondition:
    from streamlog.client import HeaderCondition

    match re.split("([~^!<>]?=)", text, maxsplit=1):
        case [name] if name:
            return HeaderCondition(name)
        case [name, "=", value] if name:
            return HeaderCondition(name, equals=os.fsencode(value))
        case [name, "^=", value] if name:
            return HeaderCondition(name, prefix=os.fsencode(value))
        case [name, "~=", value] if name and value != "..":
            number_pattern = r"(-?\d+(?:\.\d+)?(?:e[-+]?\d+)?)?"
            if range_match := re.fullmatch(rf"{number_pattern}\.\.{number_pattern}", value):
                minimum, maximum = (
                    float(bound_text) if bound_text else None for bound_text in range_match.groups()
                )
                return HeaderCondition(name, least=minimum, most=maximum)
    raise CommandFailed(f"{text!r} is not a valid condition; use {_CONDITION_SYNTAX}", EXIT_USAGE)


def _format_header_condition(condition: HeaderCondition) -> str:
    for operator_text, value in (("=", condition.equals), ("^=", condition.prefix)):
        if value is not None:
            return f"{condition.name}{operator_text}{printable(value)}"
    bound_texts = [
        "" if bound is None else str(bound).removesuffix(".0")
        for bound in (condition.least, condition.most)
    ]
    return f"{condition.name}~={'..'.join(bound_texts)}" if any(bound_texts) else condition.name
