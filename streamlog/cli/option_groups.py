"""Lets several commands share a series of options, which each command receives as one object.

Typer builds a command from its function's parameters, so shared options would otherwise be repeated
in every signature and passed on one by one.

    @dataclass(frozen=True, slots=True, kw_only=True)
    class PageOptions(OptionGroup):
        limit: Annotated[int, typer.Option(help="List at most this many.")] = 100

    def list_things(*, page: PageOptions, output: OutputOption = OutputFormat.TABLE) -> None: ...

The help lists a group's options where its parameter stands in the signature.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Iterator
from dataclasses import MISSING, dataclass, fields
from typing import Any, TypeGuard, get_type_hints

from streamlog.cli.signatures import command_parameters, wrap_command


@dataclass(frozen=True, slots=True)
class OptionGroup:
    """The base class for a dataclass of command-line options that a command receives as one object.

    Each field is a typer option, a typer argument or another `OptionGroup`.
    """


def expand_option_groups(handler: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a command so that typer sees each `OptionGroup` parameter as separate options, one per field.

    Such a parameter must be annotated with the plain name of its class. A command that has none is
    returned unchanged.
    """
    # Looking the names up is much faster than evaluating the annotations of every loaded command.
    annotations = handler.__annotations__.values()
    if not any(
        _is_option_group(handler.__globals__.get(annotation, annotation))
        for annotation in annotations
    ):
        return handler
    parameters = command_parameters(handler)
    group_classes_by_parameter = {
        name: parameter.annotation
        for name, parameter in parameters.items()
        if _is_option_group(parameter.annotation)
    }

    def run(values: dict[str, Any]) -> Any:
        for name, group_class in group_classes_by_parameter.items():
            values[name] = _pop_option_group(group_class, values)
        return handler(**values)

    return wrap_command(handler, _flatten_option_groups(parameters.values()), run)


def _is_option_group(annotation: object) -> TypeGuard[type[OptionGroup]]:
    return isinstance(annotation, type) and issubclass(annotation, OptionGroup)


def _field_parameters(group: type[OptionGroup]) -> list[inspect.Parameter]:
    """Return a function parameter for each field of an `OptionGroup`, with its annotation and default."""
    annotations = get_type_hints(group, include_extras=True)
    return [
        inspect.Parameter(
            field.name,
            inspect.Parameter.KEYWORD_ONLY,
            default=inspect.Parameter.empty if field.default is MISSING else field.default,
            annotation=annotations[field.name],
        )
        for field in fields(group)
    ]


def _flatten_option_groups(parameters: Iterable[inspect.Parameter]) -> Iterator[inspect.Parameter]:
    """Yield a command's parameters in order, with each `OptionGroup` replaced by its fields."""
    for parameter in parameters:
        if _is_option_group(parameter.annotation):
            yield from _flatten_option_groups(_field_parameters(parameter.annotation))
        else:
            yield parameter.replace(kind=inspect.Parameter.KEYWORD_ONLY)


def _pop_option_group(group: type[OptionGroup], option_values: dict[str, Any]) -> OptionGroup:
    """Build an `OptionGroup` from the parsed options in `option_values`, and remove those from `option_values`."""
    arguments: dict[str, Any] = {}
    for field in _field_parameters(group):
        if _is_option_group(field.annotation):
            arguments[field.name] = _pop_option_group(field.annotation, option_values)
        else:
            arguments[field.name] = option_values.pop(field.name)
    return group(**arguments)
