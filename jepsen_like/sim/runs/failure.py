"""This module formats a failed seed: its violations, replay command, options and trace.

A failing seed is shrunk first, so that there is as little as possible to read.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from jepsen_like.sim.options import draw_options
from jepsen_like.sim.runs.narrowing import Narrowing, replay_command
from jepsen_like.sim.runs.shrink import Run, shrink
from jepsen_like.sim.trace import LINES_SHOWN_MAX

VIOLATIONS_SHOWN_MAX: Final = 8


@dataclass(frozen=True, slots=True)
class Failure:
    """A failure describes a failed seed or its smallest case. Its `str` is the printed report."""

    seed: int
    violations: list[str]
    trace: list[str]
    narrowing: Narrowing = Narrowing()
    """What was left out of the seed. It is empty if the seed was not shrunk."""
    shrunk: str = ""
    """A description of how the seed was shrunk."""

    def __str__(self) -> str:
        options = self.narrowing.apply(draw_options(self.seed))
        shown = self.trace[-LINES_SHOWN_MAX:]
        return "\n".join(
            [
                *violations_shown(self.seed, self.violations),
                f"  replay: {replay_command(self.seed)}",
                *(
                    [f"  {self.shrunk}: {replay_command(self.seed, self.narrowing)}"]
                    if self.shrunk
                    else []
                ),
                f"its options:\n{options}",
                f"the last {len(shown)} lines of its trace:",
                *shown,
            ]
        )


def violations_shown(seed: int, violations: list[str]) -> list[str]:
    """Return a heading and the first few violations, one per line."""
    more = len(violations) - VIOLATIONS_SHOWN_MAX
    return [
        f"FAILED seed {seed}: {len(violations)} violations",
        *(f"  - {violation}" for violation in violations[:VIOLATIONS_SHOWN_MAX]),
        *([f"  - and {more} more"] if more > 0 else []),
    ]


def shrink_failure(seed: int, run: Run, within_s: float) -> Failure | None:
    """Return the smallest failing case that is found in time, or None if the seed passes."""
    shrunk = shrink(seed, run, within_s=within_s)
    if shrunk is None:
        return None
    how = f"the smallest case of {shrunk.runs} runs"
    if not shrunk.finished:
        how += ", when the time was over"
    return Failure(seed, shrunk.violations, shrunk.trace, shrunk.narrowing, how)
