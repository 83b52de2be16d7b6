"""Reads and replaces the parameters from which typer builds a command's options."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar

ResultT = TypeVar("ResultT")


def command_parameters(handler: Callable[..., Any]) -> Mapping[str, inspect.Parameter]:
    """Return a command's parameters by name, with their annotations evaluated.

    `Admin` evaluates to None, because commands import it only for type checking.
    """
    return inspect.signature(handler, eval_str=True, locals={"Admin": None}).parameters


def wrap_command(
    handler: Callable[..., Any],
    parameters: Iterable[inspect.Parameter],
    run: Callable[[dict[str, Any]], ResultT],
) -> Callable[..., ResultT]:
    """Return a command that has the help text of `handler` and the given parameters.

    The command calls `run` with the parsed value of each parameter, by name.
    """

    def wrapped(**values: Any) -> ResultT:
        return run(values)

    wrapped.__doc__ = handler.__doc__
    wrapped.__signature__ = inspect.Signature(list(parameters))  # type: ignore[attr-defined]
    return wrapped
