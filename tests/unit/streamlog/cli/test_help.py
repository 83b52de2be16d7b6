"""Every command's help teaches: what it does, each option, and lines to copy."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from pprint import pformat
from typing import Any

import pytest

from streamlog.cli.main import USAGE_ERROR
from tests.support.command_trees import command_tree
from tests.support.processes.forked_commands import run_forked

ROOT = Path(__file__).parents[4]
APPLICATION = command_tree()


def leaves(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Every command that does something, with its path."""
    if hasattr(command, "commands"):
        for name, each in command.commands.items():
            yield from leaves(each, (*path, name))
    else:
        yield path, command


COMMANDS = dict(leaves(APPLICATION))

GROUPS = [name for name, each in APPLICATION.commands.items() if hasattr(each, "commands")]
RUN_UNTIL_STOPPED = {
    ("server",),
    ("dev",),
    ("schema", "serve"),
    ("console",),
    ("outbox",),
    ("gateway", "sqs"),
    ("gateway", "pubsub"),
    ("gateway", "rabbitmq"),
    ("queue", "work"),
}
DESTROY = {
    ("import", "rabbitmq"),
    *(("messaging", each, "delete") for each in ("vhost", "exchange", "queue")),
    *(("mqtt", each, "delete") for each in ("session", "retained")),
    ("messaging", "queue", "purge"),
    ("messaging", "connection", "close"),
    ("apply",),
    ("topic", "delete"),
    ("topic", "trim"),
    ("schema", "delete"),
    ("transaction", "abort"),
    ("topic", "erase"),
    ("topic", "add-partitions"),
    ("queue", "delete"),
    ("queue", "purge"),
    ("queue", "seek"),
    ("queue", "dlq", "purge"),
    ("queue", "dlq", "redrive"),
    ("group", "delete"),
    ("group", "delete-offsets"),
    ("partition", "force-recover"),
    ("cluster", "force-recover"),
    ("node", "remove"),
    ("node", "replace"),
    ("user", "delete"),
    ("user", "password"),
    ("key", "delete"),
    ("role", "delete"),
}
PLANS = {("cluster", "rebalance"), ("group", "reset")}
"""Without --yes they only show what would be done."""


def examples_of(command: Any) -> list[str]:
    """The lines of the examples, after a pipe or before a redirection."""
    lines = [line.strip() for line in (command.epilog or "").splitlines()]
    return [line for line in lines if "streamlog " in line]


def option_names(command: Any) -> set[str]:
    return {name for parameter in command.params for name in parameter.opts}


def test_a_command_explains_itself() -> None:
    """A first sentence that a list of commands shows whole, a text for each option, examples."""
    faults: list[tuple[object, ...]] = []
    for path, command in COMMANDS.items():
        summary = command.get_short_help_str(limit=200)
        if not 0 < len(summary) <= 60:
            faults.append((path, "the summary is missing or too long", summary))
        faults += [
            (path, "an option has no help", parameter.name)
            for parameter in command.params
            if parameter.name != "help" and not parameter.help
        ]
        if not examples_of(command):
            faults.append((path, "there is no example"))
    assert not faults, pformat(faults)


def test_its_examples_parse() -> None:
    """They are of this command, and no option in them is wrong."""
    faults = []
    for path, command in COMMANDS.items():
        for line in examples_of(command):
            arguments = shlex.split(re.split(r" < | \| grep", line.rpartition("| ")[2])[0])
            if arguments[: len(path) + 1] != ["streamlog", *path]:
                faults.append((path, line, "it runs another command"))
                continue
            try:
                command.make_context("x", arguments[len(path) + 1 :])
            except USAGE_ERROR as error:
                faults.append((path, line, str(error)))
    assert not faults, pformat(faults)


def test_programs_can_read_what_it_prints() -> None:
    """-o json, everywhere under that name."""
    paths_without_json = [
        path
        for path, command in COMMANDS.items()
        if path not in RUN_UNTIL_STOPPED
        and not re.search(
            r"-o, --output <[a-z|-]*json[a-z|-]*>",
            command.make_context("x", [], resilient_parsing=True).get_help(),
        )
    ]
    assert not paths_without_json, pformat(paths_without_json)


def test_nothing_is_destroyed_unasked() -> None:
    """What can not be undone can be tried first, and asks unless it is told not to."""
    asking = {path for path, command in COMMANDS.items() if "--yes" in option_names(command)}
    trying = {path for path, command in COMMANDS.items() if "--dry-run" in option_names(command)}
    assert DESTROY - (asking & trying) == set()
    others = {("profile", "delete"), ("queue", "alter"), ("topic", "alter"), *PLANS}
    assert asking - DESTROY - others == set()


def test_whoever_talks_to_a_cluster_takes_its_name() -> None:
    """--bootstrap and --profile go together; a node's own --bootstrap is another thing."""
    with_profile = {path for path in COMMANDS if "--profile" in option_names(COMMANDS[path])}
    assert with_profile == {
        path
        for path, command in COMMANDS.items()
        if "--bootstrap" in option_names(command) and path[0] not in {"server", "config", "profile"}
    }


@pytest.mark.long
def test_the_documents_name_only_commands_that_exist() -> None:
    """`streamlog x y` in README, docs and examples is a command, and its options exist."""
    for page in [
        ROOT / "README.md",
        ROOT / "CONTRIBUTING.md",
        *sorted(ROOT.glob("docs/[!a]*/*.md")),
    ]:
        blocks = "".join(re.findall(r"^```.*?^```", page.read_text(), re.MULTILINE | re.DOTALL))
        for line in re.findall(r"^(?:.*\| )?streamlog ([a-z].*)$", blocks, re.MULTILINE):
            arguments = shlex.split(re.split(r" [<|&#]", line)[0])
            path = next((p for p in COMMANDS if tuple(arguments[: len(p)]) == p), None)
            assert path is not None, f"{page.name}: streamlog {line}"
            COMMANDS[path].make_context("x", arguments[len(path) :])


@pytest.mark.parametrize("arguments", [(), *[(name,) for name in GROUPS]])
def test_a_group_without_a_command_shows_its_help(arguments: tuple[str, ...]) -> None:
    """What there is to choose from, and exit code 2, because nothing was done."""
    done = run_forked(arguments)
    assert done.returncode == 2
    assert "Commands:" in done.stdout
    assert "..." not in done.stdout.partition("Commands:")[2]
