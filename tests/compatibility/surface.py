"""The public surface as a list of facts, so that those of two versions can be compared.

    cd TREE_OF_COMMIT && .venv/bin/python PATH_TO/surface.py > PATH_TO/surface-COMMIT.json

A subject is what somebody uses: a call, a command, a setting. It offers facts that users may have
built on, and demands what they have to give. A later version offers at least as much, and demands no
more. `proto/baseline.binpb` holds the RPCs in the same way (`make buf`).
"""

from __future__ import annotations

import dis
import inspect
import json
import re
from collections.abc import Callable, Iterator, Mapping
from enum import Enum
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple

import typer.main

import streamlog.client
import streamlog.client.sync
from contract.pages.commands import leaves
from streamlog.cli.main import build
from streamlog.model.errors import Reason
from streamlog.model.settings.node import NODE_SETTINGS
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.setting import FORMER_KEYS, IntegerSetting
from streamlog.model.settings.topic import TOPIC_SETTINGS
from streamlog.node.metrics.catalog import SECTIONS

SETTINGS = {"node": NODE_SETTINGS, "topic": TOPIC_SETTINGS, "queue": QUEUE_SETTINGS}
LOG_EVENTS = Path(streamlog.client.__file__).parents[2] / "docs" / "reference" / "log-events.md"


class Facts(NamedTuple):
    """Of one subject."""

    offers: list[str]
    demands: list[str]


def surface() -> dict[str, Facts]:
    """Facts by subject."""
    found: dict[str, Facts] = {}
    for module in (streamlog.client, streamlog.client.sync):
        for name in module.__all__:
            found |= _of_class(module, name)
    root: Any = typer.main.get_command(build())
    for path, command in [("streamlog", root), *leaves(root)]:
        found[path] = _of_command(command)
    for kind, settings in SETTINGS.items():
        for key, setting in settings.items():
            live = ["live"] if setting.live else []
            choices = [f"accepts {each}" for each in getattr(setting, "choices", ())]
            for name in {key, FORMER_KEYS.get(key, key)}:
                found[f"{kind} setting {name}"] = Facts(
                    [f"default {setting.default!r}", *live, *choices], []
                )
    for _, metrics in SECTIONS:
        for metric in metrics:
            labels = [f"label {label}" for label in metric.labels]
            found[f"metric {metric.name}"] = Facts([metric.kind.value, *labels], [])
    for event in re.findall(r"^\| `(\w+)` \|", LOG_EVENTS.read_text(), re.MULTILINE):
        found[f"log event {event}"] = Facts([], [])
    for reason in Reason:
        metadata = [f"metadata {key}" for key in reason.value.metadata]
        found[f"reason {reason.name}"] = Facts(metadata, [])
    return found


def ranges() -> dict[str, list[int]]:
    """Lowest and highest value of each setting that is a number."""
    return {
        key: [setting.minimum, setting.maximum]
        for settings in SETTINGS.values()
        for key, setting in settings.items()
        if isinstance(setting, IntegerSetting)
    }


def _of_class(module: ModuleType, name: str) -> Iterator[tuple[str, Facts]]:
    kind: type[Any] = getattr(module, name)
    subject = f"{module.__name__}.{name}"
    if issubclass(kind, Enum):
        yield subject, Facts([f"{member.name} is {member.value!r}" for member in kind], [])
        return
    signature = inspect.signature(kind)
    if list(signature.parameters) == ["args", "kwargs"]:
        signature = inspect.signature(getattr(streamlog.client, name))  # its twin gets them
    offers, demands = of_signature(signature)
    exported = {getattr(streamlog.client, each) for each in streamlog.client.__all__}
    bases = [base for base in kind.__mro__[1:] if base in exported]
    offers += [f"is a {base.__name__}" for base in bases]
    if issubclass(kind, tuple):
        offers.append(f"unpacks to {', '.join(kind._fields)}")  # type: ignore[attr-defined]
    told = {each for base in (Exception, tuple, *bases) for each in _attributes(base)}
    for attribute in sorted(_attributes(kind) - told):
        value = getattr(kind, attribute, None)
        if inspect.isfunction(value):
            yield f"{subject}.{attribute}", _of_method(value)
        else:
            offers.append(f"has {attribute}")
    yield subject, Facts(offers, demands)


def _attributes(kind: type[Any]) -> set[str]:
    """Public ones, those that an error's constructors set included."""
    makers = [vars(each).get("__init__") for each in kind.__mro__ if issubclass(each, Exception)]
    set_by_makers = {
        str(instruction.argval)
        for maker in filter(inspect.isfunction, makers)
        for instruction in dis.get_instructions(maker)
        if instruction.opname == "STORE_ATTR"
    }
    return {each for each in {*dir(kind), *set_by_makers} if not each.startswith("_")}


def _of_method(method: Callable[..., Any]) -> Facts:
    offers, demands = of_signature(inspect.signature(method), skip=1)
    how = "called"
    if inspect.iscoroutinefunction(method):
        how = "awaited"
    elif inspect.isasyncgenfunction(method):
        how = "iterated over"
    return Facts([f"is {how}", *offers], demands)


def of_signature(signature: inspect.Signature, skip: int = 0) -> Facts:
    offers, demands = [], []
    for place, (name, parameter) in enumerate([*signature.parameters.items()][skip:], 1):
        if parameter.kind in {parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD}:
            offers.append(f"argument {place} is {name}")
        if parameter.kind in {parameter.KEYWORD_ONLY, parameter.POSITIONAL_OR_KEYWORD}:
            offers.append(f"takes {name}=")
        if parameter.kind in {parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD}:
            offers.append(f"takes any number of {name}")
        elif parameter.default is parameter.empty:
            demands.append(name)
        else:
            default = getattr(parameter.default, "__name__", repr(parameter.default))
            default = re.sub(r"<(?:[\w.]+\.)?(\w+) object at \w+>", r"a \1", default)
            offers.append(f"default of {name} is {default}")
    return Facts(offers, demands)


def _of_command(command: Any) -> Facts:
    offers, demands = [], []
    arguments = [each for each in command.params if each.param_type_name == "argument"]
    for parameter in command.params:
        names = [*parameter.opts, *parameter.secondary_opts]
        if parameter in arguments:
            names = [f"argument {arguments.index(parameter) + 1}"]
        if parameter.required:
            demands.append(" or ".join(names))
        default = getattr(parameter.default, "value", parameter.default)
        choices = getattr(parameter.type, "choices", ())
        for name in names:
            takes = "no value" if getattr(parameter, "is_flag", False) else "a value"
            offers.append(f"{name} takes {takes}")
            if not parameter.required:
                offers.append(f"default of {name} is {default}")
            offers += [f"{name} accepts {getattr(choice, 'value', choice)}" for choice in choices]
            if parameter.multiple or parameter.nargs == -1:
                offers.append(f"{name} may be repeated")
            if parameter.envvar:
                offers.append(f"{parameter.envvar} stands for {name}")
    return Facts(offers, demands)


def breaks(then: Mapping[str, Facts], now: Mapping[str, Facts]) -> list[str]:
    """What users of an earlier version would miss, one line each."""
    found = []
    for subject, before in then.items():
        if subject not in now:
            found.append(f"{subject} is gone")
            continue
        after = now[subject]
        found += [
            f"{subject}: no more: {each}" for each in before.offers if each not in after.offers
        ]
        given = {name for each in before.demands for name in each.split(" or ")}
        found += [
            f"{subject} now needs {each}"
            for each in after.demands
            if not given & set(each.split(" or "))
        ]
    return found


if __name__ == "__main__":
    lines: dict[str, Mapping[str, object]] = {"surface": surface(), "ranges": ranges()}
    print("{")
    print(
        ",\n".join(
            f'"{part}": {{\n'
            + ",\n".join(f"{json.dumps(key)}: {json.dumps(value)}" for key, value in told.items())
            + "\n}"
            for part, told in lines.items()
        )
    )
    print("}")
