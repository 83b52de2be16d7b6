"""The types with which a folder of `suites/` describes its suite to the runner. See README.md."""

from __future__ import annotations

import re
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import NamedTuple

SUITES = Path(__file__).with_name("suites")
PASSED, FAILED, SKIPPED, NOT_RUN = "passed", "failed", "skipped", "not run"


class Outcome(NamedTuple):
    """The result of one test. A test that the suite itself skips does not count."""

    status: str
    text: str = ""
    """The message of a failure."""


Outcomes = dict[str, Outcome]
"""The outcome of each test, by its id."""


def as_regex(patterns: list[str]) -> str:
    """Return a regular expression for the test ids that match a pattern. Only `*` is special."""
    choices = (".*".join(map(re.escape, each.split("*"))) for each in patterns)
    return rf"(?s)\A(?:{'|'.join(choices)})\Z"


@dataclass(frozen=True)
class Job:
    """One installation or run of a suite."""

    folder: Path
    """The suite's folder in the repository."""
    downloads: Path
    """The folder that `install` fills. It is kept until a pinned version or `install` changes."""
    scratch: Path
    """An empty folder for the servers' data and logs."""
    original: bool = False
    """Whether the tests run against the original broker instead of streamlog."""
    only: str = ""
    """Only the tests whose ids contain a match of this regular expression have an outcome."""
    not_run: str = as_regex([])
    """The tests whose ids match this regular expression are not started, and count as failures."""

    def is_wanted(self, test: str) -> bool:
        """Return whether the test needs an outcome."""
        return re.search(self.only, test) is not None

    def may_run(self, test: str) -> bool:
        """Return whether the test may be started. If it may not, its status is NOT_RUN."""
        return re.search(self.not_run, test) is None


@dataclass(frozen=True)
class Original:
    """The broker for which a suite was written."""

    name: str
    install: Callable[[], Coroutine[object, object, object]]


@dataclass(frozen=True)
class Suite:
    """Another project's tests, and the way to run them. A `suite.py` names it `SUITE`."""

    title: str
    version: str
    protocol: str
    covers: str
    """A sentence for the manual that says which of the project's tests are counted."""
    install: Callable[[Job], object]
    """Downloads and builds the suite in `Job.downloads`. Only this step has the network."""
    run: Callable[[Job], Outcomes]
    """Starts the broker and runs the tests, in a network that has only loopback."""
    original: Original | None = None
    """This is None if the original cannot run on one machine, as with a cloud's service."""
    quick: bool = False
    """Whether CI always runs the suite. It must take under a minute, and pass on a busy machine."""
    timeout_s: float = 1_800


def names() -> list[str]:
    """Return the names of all suites."""
    return sorted(each.parent.name.replace("_", "-") for each in SUITES.glob("*/suite.py"))


def folder_of(name: str) -> Path:
    """Return the folder of the suite with this name."""
    return SUITES / name.replace("-", "_")


def load(name: str) -> Suite:
    """Return the suite with this name."""
    suite: Suite = import_module(f"tests.outside.suites.{folder_of(name).name}.suite").SUITE
    return suite
