"""Derives the docstrings of the blocking client from those of the asyncio client.

Each long text is written once. The blocking classes and methods get it at import time, with its
examples rewritten to blocking code. Under `python -OO` there are no docstrings to derive.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import update_wrapper
from typing import Final, TypeVar

FunctionT = TypeVar("FunctionT", bound=Callable[..., object])

_EXAMPLE_HEADING: Final = "Example:\n"
_ASYNC_KEYWORD: Final = re.compile(r"\b(?:async|await) ")
_CLASS_IMPORT: Final = re.compile(r"(?<=from streamlog\.client)(?= import \w+\n)")


def blocking_class_docstring(own: str | None, counterpart: str | None) -> str | None:
    """Build the docstring of a blocking class from its `own` text and that of its asyncio class.

    The asyncio class contributes everything from "Args:" on, with the example as blocking code.
    """
    if own is None or counterpart is None:
        return own
    sections = counterpart[counterpart.rindex("\n", 0, counterpart.index("Args:")) :]
    return f"{own.rstrip()}\n{_CLASS_IMPORT.sub('.sync', _with_blocking_example(sections))}"


def documented_as(counterpart: Callable[..., object]) -> Callable[[FunctionT], FunctionT]:
    """Return a decorator that gives a blocking method the docstring of the matching asyncio method."""

    def document(method: FunctionT) -> FunctionT:
        method.__doc__ = counterpart.__doc__ and _with_blocking_example(counterpart.__doc__)
        return method

    return document


def wrapper_of(counterpart: Callable[..., object]) -> Callable[[FunctionT], FunctionT]:
    """Return a decorator that copies an asyncio method's name and docstring to its blocking wrapper."""

    def describe(method: FunctionT) -> FunctionT:
        update_wrapper(method, counterpart)
        return documented_as(counterpart)(method)

    return describe


def _with_blocking_example(docstring: str) -> str:
    """Rewrite the example, which is the last section of a docstring, to blocking code."""
    text, heading, example = docstring.partition(_EXAMPLE_HEADING)
    return text + heading + _ASYNC_KEYWORD.sub("", example)
