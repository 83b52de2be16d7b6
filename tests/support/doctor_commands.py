"""Ties each command that the doctor can print to a test that runs it.

`printable_commands` finds the commands in the doctor's source. A test claims one with `@proves`,
and fails unless it really runs that command. tests/unit/streamlog/tools/doctor/test_commands.py fails when
a command has no claim.
"""

from __future__ import annotations

import ast
import functools
import re
import shlex
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

from typer.testing import CliRunner

from streamlog.tools.doctor import Finding, checks
from tests.support.command_trees import command_tree
from tests.support.processes.cli_shell import Shell

ROOT = Path(__file__).parents[2]


def proves(check: str, *commands: str):
    """Mark a test that runs these commands of a check, such as "group reset", and asserts their effect.

    The test must run each through `CliRunner` or `Shell`. If the doctor ran in the test's process and
    gave a complete command, the test must run that very command, to which it may add options.
    """

    def decorate(test):
        @functools.wraps(test)
        def watched(*arguments, **options):
            with (
                _spy(CliRunner, "invoke") as invoked,
                _spy(Shell, "run") as started,
                mock.patch.object(checks, "Finding", wraps=Finding) as found,
            ):
                test(*arguments, **options)
            lines = [list(words) for _, words in invoked] + [list(words) for words in started]
            given = [shlex.split(c.args[5])[1:] for c in found.call_args_list if c.args[1] == check]
            for words in map(str.split, commands):
                wanted = [each for each in given if each[: len(words)] == words] or [words]
                is_run = any(line[: len(each)] == each for line in lines for each in wanted)
                assert is_run, f"the test never ran: streamlog {shlex.join(wanted[0])}"

        return watched

    return decorate


@contextmanager
def _spy(owner: type, name: str):
    """Record the arguments of each call of a method, in the list that the block is given."""
    calls, method = [], getattr(owner, name)

    def recorded(instance, *arguments, **options):
        calls.append(arguments)
        return method(instance, *arguments, **options)

    with mock.patch.object(owner, name, recorded):
        yield calls


def proved_commands() -> set[tuple[str, str]]:
    """Return the pairs of check and command that tests claim."""
    texts = (path.read_text() for path in (ROOT / "tests").rglob("test_*.py"))
    return {
        (ast.literal_eval(call.args[0]), ast.literal_eval(each))
        for text in texts
        if "@proves(" in text
        for function in ast.walk(ast.parse(text))
        for call in getattr(function, "decorator_list", ())
        if isinstance(call, ast.Call) and ast.unparse(call.func) == "proves"
        for each in call.args[1:]
    }


@functools.cache
def printable_commands() -> set[tuple[str, str]]:
    """Return the pairs of check and command that the doctor can print, also inside a sentence."""
    return {
        (check.name, each)
        for check in checks.CHECKS
        for text in (check.impact, *_texts_reached(check.find.__module__, check.name))
        for each in commands_in(text)
    }


@functools.cache
def _definitions(module: str) -> dict[str, ast.stmt]:
    """Return the top-level statements of a module of the doctor, by the names that they bind."""
    path, named = ROOT / f"{module.replace('.', '/')}.py", dict[str, ast.stmt]()
    is_doctor = module.startswith("streamlog.tools.doctor.") and path.exists()
    for node in ast.parse(path.read_text()).body if is_doctor else ():
        match node:
            case ast.FunctionDef(name=name) | ast.ClassDef(name=name):
                named[name] = node
            case ast.AnnAssign(target=target) | ast.Assign(targets=[target]):
                named[ast.unparse(target)] = node
            case ast.ImportFrom(names=names):
                named |= {each.name: node for each in names if each.name != "command"}
    return named


def _texts_reached(module: str, name: str) -> list[str]:
    """Return the strings of a definition and of all that it uses, without their docstrings."""
    texts, reached = [], [(module, name)]
    for place, each in reached:
        if (definition := _definitions(place).get(each)) is None:
            continue
        nodes, used = list(ast.walk(definition)), []
        docstrings = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            match node:
                case ast.Call(func=ast.Name(id="command"), args=[words, *_]):
                    texts.append(f"streamlog {ast.literal_eval(words)}")
                case ast.Constant(value=str(text)) if id(node) not in docstrings:
                    texts.append(text)
                case ast.Name(id=other):
                    used.append((place, other))
                case ast.ImportFrom(module=str(origin)):
                    used.append((origin, each))
        reached += [pair for pair in dict.fromkeys(used) if pair not in reached]
    return texts


def commands_in(text: str) -> list[str]:
    """Return the commands that a text names. Raises KeyError for one that does not exist."""
    found = []
    for mention in re.findall(r"streamlog((?: [a-z][a-z-]*)+)", text):
        words, path = mention.split(), []
        command: Any = command_tree(words[0])
        while hasattr(command, "commands"):
            path.append(words.pop(0))
            command = command.commands[path[-1]]
        found.append(" ".join(path))
    return found
