"""Syntax trees of the project's source, which several tests inspect. Each file is parsed once."""

import ast
import re
from collections.abc import Iterable
from functools import cache
from pathlib import Path


def mentioning(paths: Iterable[Path], *patterns: str) -> list[Path]:
    """Return the files whose text matches a pattern, so that the others need not be parsed."""
    wanted = re.compile("|".join(patterns))
    return [path for path in paths if wanted.search(path.read_text())]


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(path.read_text())


@cache
def nodes_of(path: Path) -> tuple[ast.AST, ...]:
    """Return all nodes of a file's tree."""
    return tuple(ast.walk(tree_of(path)))
