"""This module reads the planted bugs from their patch files, which look like this example.

    Breaks: the rule, in words
    Seeds-from: 6
    Seeds-at-most: 200

    --- a/streamlog/storage/group/group_files.py
    +++ b/streamlog/storage/group/group_files.py
    ...

The header above the diff has lines of the form `Key: value`. Besides `Breaks`, it has the keys of
exactly one way to find the bug:

- `Seeds-from` and `Seeds-at-most`
- `Crash-states-of` (a workload) and `States`
- `Test` (path::name)
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from jepsen_like.planted.patch import (
    Patch,
    PatchDoesNotFit,
    UnreadablePatch,
    apply_patch,
    parse_patch,
)

PATCHES: Final = Path(__file__).parent


@dataclass(frozen=True, slots=True)
class BySeeds:
    """The bug is found by simulating successive seeds until one fails."""

    first: int
    """The first seed. To save time, it lies at or just below a seed that shows the bug."""
    at_most: int
    """The number of seeds within which the bug must be caught."""

    @property
    def seeds(self) -> range:
        """The seeds that may be tried."""
        return range(self.first, self.first + self.at_most)


@dataclass(frozen=True, slots=True)
class ByCrashStates:
    """The bug is found by checking the disk states that a crash could leave."""

    workload: str
    """The name of the workload that runs before the crash."""
    states: int
    """The number of states to check."""


@dataclass(frozen=True, slots=True)
class ByTest:
    """The bug is found by one failing test, because few seeds or none would reach it."""

    test: str
    """The test's id, as path::name."""


@dataclass(frozen=True, slots=True)
class PlantedBug:
    """A planted bug is a patch that breaks one rule, together with the way to find it."""

    name: str
    breaks: str
    """A description of the rule that the bug breaks."""
    patch: Patch
    way: BySeeds | ByCrashStates | ByTest
    """The way to find the bug."""

    @property
    def module(self) -> str:
        """The name of the module that the patch changes."""
        return self.patch.path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")

    def planted(self, source: str) -> str:
        """Return the module's source with the bug applied.

        Raises PatchDoesNotFit if the source has changed since the patch was written.
        """
        try:
            return apply_patch(self.patch, source)
        except PatchDoesNotFit as error:
            raise PatchDoesNotFit(
                f"jepsen_like/planted/{self.name}.patch: {error}\n"
                "Move it along with the code: plant the bug in the source, and put the output of"
                " `git diff` in place of the diff under the patch's head."
            ) from None


def parse_bug(name: str, text: str) -> PlantedBug:
    """Parse a bug from the text of its patch file.

    Raises UnreadablePatch if the diff is not of exactly one file, or if the header has missing or
    extra keys.
    """
    head, patch = parse_patch(text)
    keys = dict(_keys(head))
    breaks = keys.pop("Breaks", "")
    if not breaks:
        raise UnreadablePatch("the head does not say what the bug breaks")
    return PlantedBug(name, breaks, patch, _way(keys))


def _way(keys: Mapping[str, str]) -> BySeeds | ByCrashStates | ByTest:
    match sorted(keys.items()):
        case [("Seeds-at-most", at_most), ("Seeds-from", first)]:
            return BySeeds(int(first), int(at_most))
        case [("Crash-states-of", workload), ("States", states)]:
            return ByCrashStates(workload, int(states))
        case [("Test", test)]:
            return ByTest(test)
        case others:
            raise UnreadablePatch(f"the keys in the head are of no one way to look: {others}")


def _keys(head: str) -> Iterator[tuple[str, str]]:
    """Yield the header's keys and values, and skip git's own lines (`diff --git`, `index`)."""
    for line in head.split("\n"):
        key, colon, value = line.partition(": ")
        if colon:
            yield key, value.strip()


def _read_bug(path: Path) -> PlantedBug:
    try:
        return parse_bug(path.stem, path.read_text(encoding="utf-8"))
    except ValueError as error:
        raise UnreadablePatch(f"{path.name}: {error}") from error


BUGS: Final = tuple(_read_bug(path) for path in sorted(PATCHES.glob("*.patch")))
"""All planted bugs, sorted by name."""
