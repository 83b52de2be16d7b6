"""What an installed streamlog shows is enough by itself: it has no pages to send people to."""

from __future__ import annotations

import ast
import pydoc
import re
from pathlib import Path
from typing import Any

import typer.main

from contract.pages.commands import leaves
from streamlog import client
from streamlog.cli.main import build
from streamlog.client import sync
from tests.support.source import mentioning, nodes_of

ROOT = Path(__file__).parents[2]
FILES = ("README", "ARCHITECTURE", "CONTRIBUTING")
FOLDERS = ("docs/", "examples/", "deploy/", "benchmarks/", "proto/", "tests/")
PAGE = re.compile(rf"[\w-]\.md\b|\b({'|'.join(FILES)})\b|(?<![\w./-])({'|'.join(FOLDERS)})")
MAKE_PAGES = re.compile(r"model/errors\.py$")
"""Their texts become pages of docs, beside those that they name."""
SHOWN = [
    path
    for package in ("streamlog", "replication", "consumer_groups")
    for path in sorted((ROOT / package).rglob("*.py"))
    if not path.name.endswith("_pb2.py") and not MAKE_PAGES.search(str(path))
]


def test_messages_name_no_file_of_the_repository() -> None:
    """Errors, log events, metrics, help of options: every text that is no docstring."""
    named = []
    for path in mentioning(SHOWN, r"\.md", *FILES, *FOLDERS):
        docstrings = {id(node.value) for node in nodes_of(path) if isinstance(node, ast.Expr)}
        named += [
            f"{path.relative_to(ROOT)}:{node.lineno}: {node.value}"
            for node in nodes_of(path)
            if isinstance(node, ast.Constant)
            and isinstance(node.value, str)
            and id(node) not in docstrings
            and PAGE.search(node.value)
        ]
    assert not named


def test_help_names_no_file_of_the_repository() -> None:
    """Commands are explained by docstrings."""
    application: Any = typer.main.get_command(build())
    helps = {
        path: command.make_context(path, [], resilient_parsing=True).get_help()
        for path, command in leaves(application)
    }
    assert len(helps) > 30
    assert [path for path, shown in helps.items() if PAGE.search(shown)] == []


def test_help_of_the_client_names_no_file_of_the_repository() -> None:
    """Programmers read docstrings of classes, where no page is."""
    for face in (client, sync):
        for name in face.__all__:
            assert PAGE.findall(pydoc.plain(pydoc.render_doc(getattr(face, name)))) == [], name


def test_files_that_operators_copy_name_no_file_of_the_repository() -> None:
    """They are read under /etc."""
    copied = [ROOT / "deploy" / "node.toml", *(ROOT / "deploy" / "systemd").iterdir()]
    assert [path.name for path in copied if PAGE.search(path.read_text())] == []
