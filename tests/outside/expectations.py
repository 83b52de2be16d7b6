"""Reads a suite's file of expected failures, and compares the outcomes of a run with it."""

from __future__ import annotations

import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

from tests.outside.suite import FAILED, PASSED, SKIPPED, Outcomes, as_regex

FAULT, LIMIT, ORIGINAL = "fault", "limit", "original"
KINDS = {FAULT: "our fault", LIMIT: "a stated limit", ORIGINAL: "also fails on the original"}
"""The kinds of reason, each with its name in the manual."""


@dataclass(frozen=True)
class ExpectedFailure:
    """A `[[failure]]` table of `expected.toml`, which gives some tests one reason to fail."""

    kind: str
    reason: str
    tests: list[str]
    """Patterns for test ids, in which `*` matches any text."""
    page: str = ""
    """The page that states a limit, relative to `docs/`."""
    message: str = ""
    """A regular expression that each failure must contain, so that no other fault hides here."""
    run: bool = True
    """This is false for tests that would hang, disturb others, or pass only sometimes."""

    def __post_init__(self) -> None:
        if self.kind not in KINDS:
            raise ValueError(f"The kind {self.kind!r} is not one of {', '.join(KINDS)}.")
        if self.kind == LIMIT and not self.page:
            raise ValueError(f"The limit {self.reason!r} needs the page that states it.")
        if isinstance(self.tests, str) or not self.tests:
            raise ValueError(f"The reason {self.reason!r} needs a list of tests.")
        try:
            re.compile(self.message)
        except re.error as error:
            raise ValueError(f"{self.message!r} is not a regular expression: {error}.") from None


def read(folder: Path) -> list[ExpectedFailure]:
    """Return a suite's expected failures. Raises ValueError if the file has a mistake."""
    path = folder / "expected.toml"
    try:
        tables = tomllib.loads(path.read_text())
        expected = [ExpectedFailure(**table) for table in tables.pop("failure", [])]
    except (OSError, TypeError, ValueError) as error:
        raise ValueError(f"{path}: {error}") from error
    if tables:
        raise ValueError(f"{path}: Only [[failure]] is allowed, and not {', '.join(tables)}.")
    return expected


def not_run(expected: list[ExpectedFailure], *, original: bool) -> str:
    """Return a regular expression for the tests that must not be started on this broker."""
    return as_regex(
        [test for each in _holding(expected, original) if not each.run for test in each.tests]
    )


def _holding(expected: list[ExpectedFailure], original: bool) -> list[ExpectedFailure]:
    return [each for each in expected if each.kind == ORIGINAL or not original]


@dataclass
class Comparison:
    """The differences between a run and the expectations, and the run's score."""

    passed: int = 0
    total: int = 0
    failed_by_kind: dict[str, int] = field(default_factory=lambda: dict.fromkeys(KINDS, 0))
    unexpected_failures: list[str] = field(default_factory=list)
    unexpected_passes: list[str] = field(default_factory=list)
    unused_patterns: list[str] = field(default_factory=list)


def compare(outcomes: Outcomes, expected: list[ExpectedFailure], *, original: bool) -> Comparison:
    """Compare a run with the expectations. The first table that matches a test applies to it.

    On the original broker, only the failures of the kind "original" are expected.
    """
    patterns = [
        (test, re.compile(as_regex([test])), each)
        for each in _holding(expected, original)
        for test in each.tests
    ]
    result, used = Comparison(), set()
    for test, outcome in sorted(outcomes.items()):
        if outcome.status == SKIPPED:
            continue
        matches = ((pattern, each) for pattern, regex, each in patterns if regex.match(test))
        pattern, failure = next(matches, ("", None))
        used.add(pattern)
        result.total += 1
        if outcome.status == PASSED:
            result.passed += 1
            if failure is not None:
                result.unexpected_passes.append(test)
        elif failure is None or (
            outcome.status == FAILED
            and not original
            and not re.search(failure.message, outcome.text)
        ):
            result.unexpected_failures.append(test)
        else:
            result.failed_by_kind[failure.kind] += 1
    result.unused_patterns = [pattern for pattern, _, _ in patterns if pattern not in used]
    return result
