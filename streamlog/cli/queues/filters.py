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


def _header_condition_option(name: str, meaning: str) -> Any:
    return typer.Option(_FLAGS_BY_FIELD[name], metavar="CONDITION", help=meaning)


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
    words = ["--key", binding.key] if binding.key else []
    for name, flag in _FLAGS_BY_FIELD.items():
        for each in getattr(binding, name):
            words += flag, _format_header_condition(each)
    return printable(shlex.join(words))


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
            number = r"(-?\d+(?:\.\d+)?(?:e[-+]?\d+)?)?"
            if ends := re.fullmatch(rf"{number}\.\.{number}", value):
                least, most = (float(each) if each else None for each in ends.groups())
                return HeaderCondition(name, least=least, most=most)
    raise CommandFailed(f"{text!r} is not a valid condition; use {_CONDITION_SYNTAX}", EXIT_USAGE)


def _format_header_condition(each: HeaderCondition) -> str:
    for sign, value in (("=", each.equals), ("^=", each.prefix)):
        if value is not None:
            return f"{each.name}{sign}{printable(value)}"
    ends = ["" if end is None else str(end).removesuffix(".0") for end in (each.least, each.most)]
    return f"{each.name}~={'..'.join(ends)}" if any(ends) else each.name
