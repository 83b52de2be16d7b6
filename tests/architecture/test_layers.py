"""Dependencies point one way."""

from __future__ import annotations

import re
from pathlib import Path

import grimp
import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize("package", ["streamlog", "replication", "consumer_groups", "jepsen_like"])
def test_no_imports_go_in_a_circle(package: str) -> None:
    """Those for type checkers included."""
    graph = grimp.build_graph(package, cache_dir=None)
    left = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    while done := [module for module, imported in left.items() if not imported & left.keys()]:
        for module in done:
            del left[module]
    assert sorted(left) == []


def test_the_public_stubs_stand_alone() -> None:
    """`streamlog/v1` has no `__init__.py`, so the import contract cannot see it."""
    stubs = [path for path in (ROOT / "streamlog" / "v1").iterdir() if path.is_file()]
    assert stubs
    assert [path.name for path in stubs if not path.stem.endswith("_pb2")] == []
    imported = {
        module
        for path in stubs
        for module in re.findall(
            r"^from ((?:streamlog|replication|consumer_groups)\S*)", path.read_text(), re.MULTILINE
        )
    }
    assert imported == {"streamlog.v1"}
