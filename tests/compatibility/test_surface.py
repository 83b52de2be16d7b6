"""Whatever users of an earlier version can have built on is still there."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import typer.main

from contract.pages.commands import leaves
from streamlog.cli.main import build
from streamlog.model.settings.setting import resolve_renamed_key
from tests.compatibility.surface import SETTINGS, Facts, breaks, of_signature, surface
from tests.support.cases import for_each

pytestmark = pytest.mark.quick

RECORDED = {
    commit: json.loads((Path(__file__).parent / f"surface-{commit}.json").read_text())
    for commit in ("3487d84", "1133edc", "f8101eb9")
}
SURFACES = {
    commit: {subject: Facts(*facts) for subject, facts in recorded["surface"].items()}
    for commit, recorded in RECORDED.items()
}

NO_BREAKS = {
    "streamlog dev: no more: default of --nodes is 3": "it is, but for a directory that has others",
}
"""What looks like a break and is none, with the reason."""

current_surface = cache(surface)


@cache
def commands() -> dict[str, Any]:
    return dict(leaves(typer.main.get_command(build())))


@pytest.mark.parametrize("commit", RECORDED)
def test_nothing_is_missing(commit: str) -> None:
    """Names, arguments, their defaults and places, commands, options, settings, metrics, events."""
    missed = [each for each in breaks(SURFACES[commit], current_surface()) if each not in NO_BREAKS]
    assert not missed, "\n".join(missed)


@pytest.mark.parametrize("commit", RECORDED)
def test_settings_take_the_values_they_took(commit: str) -> None:
    """From the lowest to the highest."""
    settings = {key: each for kind in SETTINGS.values() for key, each in kind.items()}
    for key, values in RECORDED[commit]["ranges"].items():
        for value in values:
            settings[resolve_renamed_key(key)].parse(str(value))


@for_each(
    (commit, path)
    for commit in SURFACES
    for path in SURFACES[commit]
    if path.startswith("streamlog ")
)
def test_commands_are_parsed(case: tuple[str, str]) -> None:
    """With each option by each of its names."""
    commit, path = case
    words: dict[str, list[str]] = {}
    for fact in SURFACES[commit][path].offers:
        name, _, told = fact.partition(" takes ")
        if told == "a value":
            needs_unit = name == "--expires-in" or (
                path == "streamlog backup create" and name in {"--keep", "--interval"}
            )
            words[name] = [name, "1d" if needs_unit else "1"]
        elif told:
            words[name] = [name]
        elif " accepts " in fact:
            name, _, value = fact.partition(" accepts ")
            words[name] = [name, value]
    typed = [
        word
        for name, option in words.items()
        for word in (option[1:] if name.startswith("argument ") else option)
    ]
    commands()[path].make_context(path, typed)


def before(topic: str, value: int = 1, *, key: str = "") -> None: ...


def removed(topic: str, value: int = 1) -> None: ...
def renamed(topic: str, value: int = 1, *, name: str = "") -> None: ...
def required(topic: str, value: int = 1, *, key: str) -> None: ...
def changed(topic: str, value: int = 2, *, key: str = "") -> None: ...
def by_keyword(topic: str, *, value: int = 1, key: str = "") -> None: ...
def shifted(topic: str, more: int = 0, value: int = 1, *, key: str = "") -> None: ...
def demanding(topic: str, value: int = 1, *, key: str = "", more: int) -> None: ...
def grown(
    topic: str = "", value: int = 1, more: int = 0, *, key: str = "", last: int = 0
) -> None: ...


@pytest.mark.parametrize(
    ("after", "message"),
    [
        (removed, "send: no more: takes key="),
        (renamed, "send: no more: takes key="),
        (required, "send now needs key"),
        (changed, "send: no more: default of value is 1"),
        (by_keyword, "send: no more: argument 2 is value"),
        (shifted, "send: no more: argument 2 is value"),
        (demanding, "send now needs more"),
        (grown, None),
        (None, "send is gone"),
    ],
)
def test_a_break_is_named(after: Callable[..., None] | None, message: str | None) -> None:
    """Each kind of it; what is only added is none."""
    then = {"send": of_signature(inspect.signature(before))}
    now = {} if after is None else {"send": of_signature(inspect.signature(after))}
    found = breaks(then, now)
    assert message in found if message else not found
