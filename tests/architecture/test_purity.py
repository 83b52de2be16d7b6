"""Pure packages stay pure, and node code reaches the world through its ports only.

Read from the syntax tree, so that it also holds for code no test runs.
"""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from tests.support.cases import for_each
from tests.support.source import nodes_of

ROOT = Path(__file__).parents[2]

PURE_PACKAGES = (
    "replication/raft",
    "consumer_groups",
    "streamlog/model",
    "streamlog/schemas",
    "streamlog/cluster/metadata",
    "streamlog/queues/core",
    "streamlog/tools/doctor/checks",
)
"""No I/O, time, randomness, asyncio or logging: values in, values out."""

PURE_MODULES = (
    "streamlog/cluster/membership_rules.py",
    *(f"streamlog/queues/schedule/{name}.py" for name in ("decisions", "state")),
    *(f"streamlog/registry/{name}.py" for name in ("decisions", "lookups", "state")),
    *(
        f"streamlog/messaging/catalog/{name}.py"
        for name in ("decisions", "matchers", "router", "state", "topology")
    ),
)
"""The same, in packages that are not."""

NODE_PACKAGES = (
    "replication",
    "consumer_groups",
    "streamlog/storage",
    "streamlog/cluster",
    "streamlog/access",
    "streamlog/coordinators",
    "streamlog/partitions",
    "streamlog/serving",
    "streamlog/groups",
    "streamlog/protocols",
    "streamlog/queues",
    "streamlog/registry",
    "streamlog/messaging",
    "streamlog/transactions",
    "streamlog/backup",
    "streamlog/node",
)
"""What the simulator runs: asyncio is allowed, the world is not."""

WORLD = {
    "concurrent",
    "ctypes",
    "fcntl",
    "grpc",
    "mmap",
    "multiprocessing",
    "os",
    "pathlib",
    "pickle",
    "queue",
    "random",
    "secrets",
    "select",
    "selectors",
    "shelve",
    "signal",
    "socket",
    "subprocess",
    "tempfile",
    "threading",
    "time",
    "uuid",
    "uvloop",
}
ONLY_IN_NODES = {"asyncio", "logging"}
WORLD_CALLS = {"open", "input", "print", "exec", "eval"}
WORLD_ATTRIBUTES = {"run_in_executor", "to_thread", "now", "utcnow", "today", "TaskGroup"}
LOOPS = (ast.For, ast.comprehension)


def modules(packages: tuple[str, ...]) -> list[Path]:
    """Source files of the packages, without generated code."""
    return sorted(
        path
        for package in packages
        for path in (ROOT / package).rglob("*.py")
        if not path.name.endswith("_pb2.py")
    )


SIMULATED = sorted(set(modules(NODE_PACKAGES)) - set(modules(("streamlog/node/process",))))


def imported(path: Path) -> Iterator[str]:
    """Top-level names of everything the module imports."""
    for node in nodes_of(path):
        if isinstance(node, ast.Import):
            yield from (alias.name.split(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module and node.level == 0:
            if ast.unparse(node) == "from uuid import UUID":  # The class draws no random numbers.
                continue
            yield node.module.split(".")[0]


def name_of(path: Path) -> str:
    return str(path.relative_to(ROOT))


@for_each([*modules(PURE_PACKAGES), *(ROOT / name for name in PURE_MODULES)], name_of)
def test_pure_packages_import_no_world(path: Path) -> None:
    """Nothing pure can even name a clock, a file, a loop or a logger."""
    assert sorted(set(imported(path)) & (WORLD | ONLY_IN_NODES)) == []


@for_each(SIMULATED, name_of)
def test_node_code_uses_ports(path: Path) -> None:
    """Threads, executors, files, sockets, clocks and randomness exist behind the ports only."""
    assert sorted(set(imported(path)) & WORLD) == []
    for node in nodes_of(path):
        if isinstance(node, ast.Call):
            function = node.func
            if isinstance(function, ast.Name):
                assert function.id not in WORLD_CALLS, f"line {node.lineno}: {function.id}()"
            elif isinstance(function, ast.Attribute):
                assert function.attr not in WORLD_ATTRIBUTES, f"line {node.lineno}"


@for_each(SIMULATED, name_of)
def test_node_code_never_iterates_a_set(path: Path) -> None:
    """The order of a set is not the same in the next run: sort it, or use a dict."""
    for node in nodes_of(path):
        loops = [node.iter] if isinstance(node, LOOPS) else []
        for iterable in loops:
            is_set = isinstance(iterable, ast.Set | ast.SetComp) or (
                isinstance(iterable, ast.Call)
                and isinstance(iterable.func, ast.Name)
                and iterable.func.id in {"set", "frozenset"}
            )
            assert not is_set, f"line {iterable.lineno}"
