"""Checks a new schema against earlier versions at one of Confluent's compatibility levels."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum

from streamlog.schemas.limits import CHECK_STEPS_MAX, PROBLEMS_MAX, LimitExceeded, StepBudget
from streamlog.schemas.schema import CompatibilityCheckContext, Schema


class Compatibility(StrEnum):
    """The rule for a new version of a subject.

    BACKWARD means that the new schema can read the data of the latest version, and FORWARD means
    that the latest version can read the data of the new schema. FULL means both. The transitive
    levels apply the same rule to every earlier version.
    """

    NONE = "NONE"
    BACKWARD = "BACKWARD"
    BACKWARD_TRANSITIVE = "BACKWARD_TRANSITIVE"
    FORWARD = "FORWARD"
    FORWARD_TRANSITIVE = "FORWARD_TRANSITIVE"
    FULL = "FULL"
    FULL_TRANSITIVE = "FULL_TRANSITIVE"

    @property
    def transitive(self) -> bool:
        """Whether the level looks at every earlier version, and not only at the latest."""
        return self.endswith("_TRANSITIVE")


def incompatibilities(
    level: Compatibility, new: Schema, earlier: Sequence[Schema], names: Sequence[str] = ()
) -> list[str]:
    """Return the reasons why a new schema breaks a compatibility level.

    The reasons concern the most recent version that conflicts with the new schema. A check that
    exceeds its limit also gives a reason, so an empty list always means that the check passed.

    Args:
        level: The rule to apply.
        new: The schema to be registered.
        earlier: The subject's versions, oldest first.
        names: The names of those versions in messages, such as "version 3".
    """
    if level == Compatibility.NONE:
        return []
    budget = StepBudget(CHECK_STEPS_MAX)
    versions = list(zip(earlier, names or ["the earlier schema"] * len(earlier), strict=True))
    for old, name in reversed(versions if level.transitive else versions[-1:]):
        try:
            problems = _compare_with_version(level, new, old, name, budget)
        except LimitExceeded as error:
            advice = "Simplify the schema, or use a compatibility level that checks less."
            return [f"The comparison with {name} {error}. {advice}"]
        if problems:
            return list(dict.fromkeys(problems))[:PROBLEMS_MAX]
    return []


def _compare_with_version(
    level: Compatibility, new: Schema, old: Schema, name: str, budget: StepBudget
) -> list[str]:
    if new.schema_type != old.schema_type:
        change = f"The new schema has the type {new.schema_type}, but {name} has {old.schema_type}."
        return [f"{change} Use another subject, or set the compatibility level to NONE."]
    if new.fingerprint == old.fingerprint:
        return []
    problems = []
    if not level.startswith("FORWARD"):
        problems += new.problems_reading(old, CompatibilityCheckContext(True, name, budget))
    if not level.startswith("BACKWARD"):
        problems += old.problems_reading(new, CompatibilityCheckContext(False, name, budget))
    return problems
