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
    level: Compatibility,
    new_schema: Schema,
    earlier_schemas: Sequence[Schema],
    version_names: Sequence[str] = (),
) -> list[str]:
    """Return the reasons why a new schema breaks a compatibility level.

    The reasons concern the most recent version that conflicts with the new schema. A check that
    exceeds its limit also gives a reason, so an empty list always means that the check passed.

    Args:
        level: The rule to apply.
        new_schema: The schema to be registered.
        earlier_schemas: The subject's versions, oldest first.
        version_names: The names of those versions in messages, such as "version 3".
    """
    if level == Compatibility.NONE:
        return []
    budget = StepBudget(CHECK_STEPS_MAX)
    versions = list(
        zip(
            earlier_schemas,
            version_names or ["the earlier schema"] * len(earlier_schemas),
            strict=True,
        )
    )
    for old_schema, version_name in reversed(versions if level.transitive else versions[-1:]):
        try:
            problems = _compare_with_version(level, new_schema, old_schema, version_name, budget)
        except LimitExceeded as error:
            advice = "Simplify the schema, or use a compatibility level that checks less."
            return [f"The comparison with {version_name} {error}. {advice}"]
        if problems:
            return list(dict.fromkeys(problems))[:PROBLEMS_MAX]
    return []


def _compare_with_version(
    level: Compatibility,
    new_schema: Schema,
    old_schema: Schema,
    version_name: str,
    budget: StepBudget,
) -> list[str]:
    if new_schema.schema_type != old_schema.schema_type:
        change = f"The new schema has the type {new_schema.schema_type}, but {version_name} has {old_schema.schema_type}."
        return [f"{change} Use another subject, or set the compatibility level to NONE."]
    if new_schema.fingerprint == old_schema.fingerprint:
        return []
    problems = []
    if not level.startswith("FORWARD"):
        problems += new_schema.problems_reading(
            old_schema, CompatibilityCheckContext(True, version_name, budget)
        )
    if not level.startswith("BACKWARD"):
        problems += old_schema.problems_reading(
            new_schema, CompatibilityCheckContext(False, version_name, budget)
        )
    return problems
