"""Syntax trees of the project's source, which several tests inspect. Each file is parsed once."""

import ast
import re
from collections.abc import Iterable
from functools import cache
from pathlib import Path


def mentioning(paths: Iterable[Path], *patterns: str) -> list[Path]:
    """Return the files whose text matches a pattern, so that the others need not be parsed.

    The search is much faster for a pattern that begins with plain text.
    """
    searches = [re.compile(pattern).search for pattern in patterns]
    return [path for path in paths if any(search(text_of(path)) for search in searches)]


@cache
def text_of(path: Path) -> str:
    return path.read_text()


@cache
def tree_of(path: Path) -> ast.Module:
    return ast.parse(text_of(path))


@cache
def nodes_of(path: Path) -> tuple[ast.AST, ...]:
    """Return all nodes of a file's tree, as `ast.walk` does in twice the time."""
    nodes: list[ast.AST] = [tree_of(path)]
    for node in nodes:
        for field in node._fields:
            value = getattr(node, field, None)
            if isinstance(value, list):
                nodes += [child for child in value if isinstance(child, ast.AST)]
            elif isinstance(value, ast.AST):
                nodes.append(value)
    return tuple(nodes)
