"""This module sums how often each fault took effect, over seeds that run in several processes.

If a fault silently never happened, passing seeds would prove nothing about it. These counts are
therefore checked like the seeds themselves.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

from jepsen_like.sim.options import COUNTED


def never_struck(struck: Mapping[str, int], names: Sequence[str] = COUNTED) -> list[str]:
    """Return the faults that never took effect."""
    return [name for name in names if not struck.get(name)]


def struck_shown(struck: Mapping[str, int], names: Sequence[str] = COUNTED) -> str:
    """Return the counts as one line of text."""
    return ", ".join(f"{name} {struck.get(name, 0)}" for name in names)


def add_struck(
    folder: Path, part: int, struck: Mapping[str, int], parts: Sequence[int]
) -> Counter[str] | None:
    """Write one part's counts to a shared folder, and return the sum once all `parts` are there.

    The last caller gets the sum, or several callers if they finish together. The others get None. A
    part that runs again replaces its earlier counts.
    """
    unfinished = folder / f"{part}.unfinished"
    unfinished.write_text(json.dumps(struck), encoding="utf-8")
    unfinished.rename(folder / f"{part}.json")
    files = [folder / f"{each}.json" for each in parts]
    if not all(file.exists() for file in files):
        return None
    total: Counter[str] = Counter()
    for file in files:
        total.update(json.loads(file.read_text(encoding="utf-8")))
    return total
