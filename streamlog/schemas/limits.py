"""Bounds the work that a schema or a payload can cause.

Work is counted in steps and not in time, so every node reaches the same result for the same input.
The limits on the size and the references of a schema are in `streamlog.model.subjects`.
"""

from __future__ import annotations

from typing import Final

DEPTH_MAX: Final = 100
"""The most levels of nesting in a schema, in a comparison of two schemas, and in a payload."""
CHECK_STEPS_MAX: Final = 500_000
"""The most steps of one compatibility check, over all the versions that it compares."""
PROBLEMS_MAX: Final = 20
"""The most incompatibilities that one check reports."""
PAYLOAD_STEPS_MAX: Final = 2_000_000
"""The most steps that reading or writing one payload may take."""
PAYLOAD_STEPS_BASE: Final = 256
PAYLOAD_STEPS_PER_BYTE: Final = 16


class LimitExceeded(Exception):
    """Work was stopped at a limit. The message is the end of a sentence that names the limit.

    It is not an `InvalidPayload`, so that code which tries one alternative after another does not
    mistake it for a mismatch and continue.
    """


class StepBudget:
    """Counts down the steps that a piece of work may still take."""

    __slots__ = ("_left", "_steps")

    def __init__(self, steps: int) -> None:
        self._steps = self._left = steps

    def spend(self, steps: int = 1, depth: int = 0) -> None:
        """Subtract `steps`. Raise `LimitExceeded` if the budget is used up or `depth` is too deep."""
        self._left -= steps
        if self._left < 0:
            raise LimitExceeded(f"takes more than the limit of {self._steps:,} steps")
        if depth > DEPTH_MAX:
            raise LimitExceeded(f"is nested deeper than the limit of {DEPTH_MAX} levels")


def payload_budget(size_bytes: int, extra: int = 0) -> StepBudget:
    """Return the budget for reading a payload.

    It grows with the size, so a batch of many tiny payloads cannot cost much more than its bytes.
    """
    steps = PAYLOAD_STEPS_BASE + PAYLOAD_STEPS_PER_BYTE * size_bytes + extra
    return StepBudget(min(steps, PAYLOAD_STEPS_MAX))
