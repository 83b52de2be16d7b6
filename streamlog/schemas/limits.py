"""Bounds the work that a schema or a payload can cause.

Work is counted in steps and not in time, so every node reaches the same result for the same input.
The limits on the size and the references of a schema are in `streamlog.model.subjects`.
"""

from __future__ import annotations

from typing import Final

DEPTH_MAX: Final = 100
"""The most levels of nesting in a schema, in a comparison of two schemas, and in a payload."""
CHECK_STEPS_MAX: Final = 500_000
"""The most units of work (`StepBudget` steps) of one compatibility check, over all compared versions."""
PROBLEMS_MAX: Final = 20
"""The most incompatibilities that one check reports."""
PAYLOAD_STEPS_MAX: Final = 2_000_000
"""The most units of work (`StepBudget` steps) that decoding or encoding one payload may take."""
PAYLOAD_STEPS_BASE: Final = 256
PAYLOAD_STEPS_PER_BYTE: Final = 16


class LimitExceeded(Exception):
    """Processing a schema or a payload was stopped, because it took too many steps or nested too deep.

    The message names the limit. It is the end of a sentence, such as "takes more than …", and the
    caller adds the beginning. This is not an `InvalidPayload`, so that code that tries the branches of
    a union does not take it for a mismatch.
    """


class StepBudget:
    """Limits the CPU work for an untrusted schema or payload, by counting down the allowed steps."""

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
    """Return the budget of steps for decoding or validating a payload of this size.

    The budget grows with the size, so many tiny payloads cannot cost much more than one large one.
    """
    steps = PAYLOAD_STEPS_BASE + PAYLOAD_STEPS_PER_BYTE * size_bytes + extra
    return StepBudget(min(steps, PAYLOAD_STEPS_MAX))
