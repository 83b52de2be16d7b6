"""The public API is fully documented, because `help()` and the manual show its docstrings."""

from __future__ import annotations

import dataclasses
import inspect
import re
from typing import Any

import pytest

from streamlog import client
from streamlog.client import sync

PUBLIC = {
    f"{module.__name__}.{name}": getattr(module, name)
    for module in (client, sync)
    for name in module.__all__
}
ONLY_RETURNED = (
    "Pipeline",
    "Reading",
    "SchemaDeserializer",
    "SchemaSerializer",
    "TableWatch",
    "Transaction",
)
"""Applications do not construct these classes."""


def entries(documented: Any, section: str) -> list[str]:
    """Return the names that a section of a Google-style docstring lists."""
    found = re.search(
        rf"^{section}:\n((?: .*\n?)+)", inspect.getdoc(documented) or "", re.MULTILINE
    )
    return re.findall(r"^    \**(\w+):", found[1], re.MULTILINE) if found else []


def arguments(function: Any) -> list[str]:
    return [name for name in inspect.signature(function).parameters if name != "self"]


def own_members(kind: type) -> dict[str, Any]:
    """Return the public methods and properties that the client's own code gives a class."""
    return {
        name: getattr(kind, name)
        for base in kind.__mro__
        if base.__module__.startswith("streamlog.client")
        for name, member in vars(base).items()
        if not name.startswith("_")
        and (inspect.isfunction(member) or isinstance(member, property | classmethod))
    }


def test_every_class_documents_its_arguments_or_fields() -> None:
    for name, kind in PUBLIC.items():
        assert kind.__doc__, name
        if not kind.__module__.startswith("streamlog.client"):
            continue
        if dataclasses.is_dataclass(kind) or issubclass(kind, tuple):
            assert entries(kind, "Args") + entries(kind, "Attributes") == arguments(kind), name
        elif not issubclass(kind, BaseException | str) and kind.__name__ not in ONLY_RETURNED:
            assert entries(kind, "Args") == arguments(kind), name


def test_every_method_documents_exactly_its_arguments() -> None:
    for class_name, kind in PUBLIC.items():
        for name, member in own_members(kind).items():
            assert member.__doc__, f"{class_name}.{name}"
            if not isinstance(member, property):
                assert entries(member, "Args") == arguments(member), f"{class_name}.{name}"


@pytest.mark.parametrize("name", sync.__all__)
def test_examples_of_the_blocking_client_are_blocking_code(name: str) -> None:
    kind = getattr(sync, name)
    assert "Example:" in kind.__doc__
    for documented in (kind, *own_members(kind).values()):
        for example in re.findall(r"```python\n(.*?)```", documented.__doc__, re.DOTALL):
            assert not re.search(rf"\b(async|await)\b|client import {name}\b", example)
            compile(inspect.cleandoc("\n" + example), name, "exec")
