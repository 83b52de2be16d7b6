"""This module looks for each bug in its own process, because a process can have only one bug."""

from __future__ import annotations

import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from jepsen_like.planted.bugs import PlantedBug

_ROOT: Final = Path(__file__).parents[2]
"""The repository's root, to which the paths of tests are relative."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """A verdict is the result of looking for one bug."""

    caught_by: str | None
    """What caught the bug, such as "seed 7, the 2nd of at most 200 from 6", or None."""
    output: str
    """Everything that the process printed."""


def look_for_apart(bug: PlantedBug, *options: str) -> Verdict:
    """Run `python -m jepsen_like.planted NAME` with these options, and return the verdict."""
    done = subprocess.run(
        [sys.executable, "-m", "jepsen_like.planted", bug.name, *options],
        cwd=_ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    output = done.stdout + done.stderr
    found = re.search(rf"^{re.escape(bug.name)}: caught by (.*)$", done.stdout, re.MULTILINE)
    if done.returncode or found is None:
        return Verdict(None, output)
    return Verdict(found[1], output)
