"""The three tiers of tests, and the rule that puts each test into exactly one of them.

| tier       | target                 | selection                           |
|------------|------------------------|-------------------------------------|
| quick      | `make test`            | `-m "not long and not exhaustive"`  |
| long       | `make test-long`       | `-m "long and not exhaustive"`      |
| exhaustive | `make test-exhaustive` | `-m exhaustive`                     |

CI runs the first two and a tenth of the third, and `make test-all` runs all three.
docs/internals/testing.md describes them.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterable
from pathlib import Path

import pytest

QUICK = "not long and not exhaustive"
LONG_FOLDERS = {
    "amqp",
    "compatibility",
    "console",
    "integration",
    "jms",
    "mqtt",
    "nats",
    "pairs",
    "pubsub",
    "queues",
    "redis",
    "servicebus",
    "sqs",
    "stomp",
}
"""Folders of tests/ whose tests are long, unless they have the mark `quick`."""
EXHAUSTIVE_FOLDERS = {"clients", "engines", "kafka"}
"""Folders of tests/ whose tests are all exhaustive."""
PART_COUNT = 10
"""The exhaustive tier has this many parts, which the Makefile lists too."""


def part_of(test_id: str) -> int:
    """Return the part to which a test belongs. Adding or removing other tests does not change it."""
    return zlib.crc32(test_id.encode()) % PART_COUNT


def assign_tier(item: pytest.Item) -> None:
    """Give a test the mark that its folder implies.

    A test with a `skipif` mark is long as well, so that `make test` is the same on every machine.
    """
    folder = item.nodeid.removeprefix("tests/").partition("/")[0]
    if folder in EXHAUSTIVE_FOLDERS:
        item.add_marker(pytest.mark.exhaustive)
    elif item.get_closest_marker("skipif") or (
        folder in LONG_FOLDERS and not item.get_closest_marker("quick")
    ):
        item.add_marker(pytest.mark.long)


def has_no_quick_test(path: Path) -> bool:
    """Return whether a file certainly has no quick test, so that `make test` need not import it."""
    if not path.match("test_*.py"):
        return False
    text = path.read_text()
    if path.relative_to(Path(__file__).parents[1]).parts[0] in LONG_FOLDERS:
        return "quick" not in text
    return re.search(r"(?m)^pytestmark = pytest.mark.(long|exhaustive)$", text) is not None


def tiered(cases: Iterable[object], *, quick: int = 0, ci: int | None = None) -> list[object]:
    """Spread the cases of a parametrized test, such as seeds, over the tiers.

    `make test` runs the first `quick` cases, and CI runs the first `ci` cases (by default all).
    """

    def marks(index: int) -> pytest.MarkDecorator:
        if index < quick:
            return pytest.mark.quick
        return pytest.mark.long if ci is None or index < ci else pytest.mark.exhaustive

    return [pytest.param(case, marks=marks(index)) for index, case in enumerate(cases)]
