"""This module builds the Go program that searches for a linearization, runs it, and reads its
verdicts.

Go fetches the program's modules through its own cache and proxy, pinned by `search/go.sum`. A
search can take practically forever, so it has a time limit. When time runs out, the verdict is
`unknown`, never `linearizable`.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal

SOURCE: Final = Path(__file__).parent / "search"
PROGRAM: Final = Path(__file__).parents[2] / "var" / "linearizability" / "search"
"""The path of the built program, which git ignores."""
BUILD_SECONDS_MAX: Final = 300.0
"""The time limit of a build. The first build also compiles Go's standard library."""
GRACE_SECONDS: Final = 10.0
"""The time for input and output, in addition to the search's own limit."""
HOW_TO_GET_GO: Final = (
    "Go 1.22 or newer is missing: install it from https://go.dev/dl or with apt-get install"
    " golang-go, and see that `go` is on PATH"
)

Model = Literal["append", "topic"]
Result = Literal["linearizable", "violated", "unknown"]


class GoMissing(Exception):
    """The search cannot be built here. The message says why, and what to do."""


class SearchFailed(Exception):
    """The search program rejected its input, crashed or hung."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """A verdict is the search's result for one key."""

    key: str
    operations: int
    result: Result
    """The result, which is `unknown` if time ran out."""
    explained: int
    """The number of operations in the longest valid order that was found."""
    left: tuple[int, ...]
    """The lines of the earliest-ending operations that this order leaves out."""
    seconds: float

    def __str__(self) -> str:
        text = f"key {self.key}: {self.operations:,} operations, {self.result}"
        if self.result == "violated":
            lines = ", ".join(str(line) for line in self.left)
            text += f": the longest order explains {self.explained:,}, not those of lines {lines}"
        elif self.result == "unknown":
            text += f": no answer after {self.seconds:.1f} s, {self.explained:,} explained"
        return text


def find_go() -> str:
    """Return the path of the `go` command. Raises GoMissing."""
    found = shutil.which("go") or shutil.which("go", path="/usr/local/go/bin:/usr/lib/go/bin")
    if found is None:
        raise GoMissing(HOW_TO_GET_GO)
    return found


def build(program: Path = PROGRAM) -> Path:
    """Build the search program and return its path. A rebuild is quick. Raises GoMissing."""
    program.parent.mkdir(parents=True, exist_ok=True)
    own = program.with_name(f"{program.name}.{os.getpid()}")
    try:
        done = subprocess.run(
            [find_go(), "build", "-buildvcs=false", "-o", str(own), "."],
            cwd=SOURCE,
            capture_output=True,
            text=True,
            timeout=BUILD_SECONDS_MAX,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise GoMissing(f"go build took more than {BUILD_SECONDS_MAX:.0f} s") from error
    if done.returncode:
        raise GoMissing(
            f"go build failed; it needs Go 1.22 and, the first time, Go's module proxy:"
            f" {done.stderr.strip()}"
        )
    own.replace(program)  # A process that is running the old program is unaffected.
    return program


def ready(program: Path = PROGRAM) -> Path:
    """Return the search program, and build it if it is missing or outdated. Raises GoMissing."""
    newest = max(path.stat().st_mtime for path in SOURCE.iterdir())
    if program.exists() and program.stat().st_mtime >= newest:
        return program
    return build(program)


def search(program: Path, model: Model, operations: str, timeout_s: float) -> list[Verdict]:
    """Check the operations on each key separately, and return one verdict per key.

    Args:
        program: The path that `build` returned.
        model: The specification to check against.
        operations: The JSON lines from `operations.to_json_lines`.
        timeout_s: The time limit for all keys together. It must be above 0.

    Raises:
        SearchFailed: The program rejected its input, crashed or hung.
    """
    try:
        done = subprocess.run(
            [str(program), f"-model={model}", f"-timeout={timeout_s}s"],
            input=operations,
            capture_output=True,
            text=True,
            timeout=timeout_s + GRACE_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise SearchFailed(f"no answer {GRACE_SECONDS:.0f} s after its limit") from error
    if done.returncode:
        raise SearchFailed(done.stderr.strip())
    return [
        Verdict(
            key=entry["key"],
            operations=entry["operations"],
            result=entry["result"],
            explained=entry["explained"],
            left=tuple(entry["left"]),
            seconds=entry["seconds"],
        )
        for entry in json.loads(done.stdout)
    ]
