"""The simulator catches nodes that break a promise: what it never catches, it does not test."""

from __future__ import annotations

import importlib.util
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from jepsen_like.planted.apart import look_for_apart
from jepsen_like.planted.bugs import BUGS, BySeeds, PlantedBug
from jepsen_like.sim.options import RANGES
from tests.integration.test_simulation import SEEDS

ROOT = Path(__file__).parents[2]
ONE_OF_EACH = {bug.name: bug for bug in BUGS}
BY_SEEDS = [bug for bug in BUGS if isinstance(bug.way, BySeeds)]
IN_CI = [
    ONE_OF_EACH["aborted-records-served"],
    ONE_OF_EACH["acks-before-commit"],
    ONE_OF_EACH["cached-right-outlives-revocation"],
    ONE_OF_EACH["commit-without-epoch-check"],
    ONE_OF_EACH["compacted-topic-expires"],
    ONE_OF_EACH["hub-receipt-ignored"],
    ONE_OF_EACH["jms-ack-follows-commit"],
    ONE_OF_EACH["journal-not-fsynced"],
    ONE_OF_EACH["kafka-retry-stored-twice"],
    ONE_OF_EACH["messaging-retry-stored-twice"],
    ONE_OF_EACH["nats-pong-before-stored"],
    ONE_OF_EACH["queue-settled-before-commit"],
    ONE_OF_EACH["servicebus-session-granted-twice"],
    *{type(bug.way): bug for bug in BUGS}.values(),
]
"""At least one bug for each of the simulator's workloads, and one for each way to look for a bug."""


@pytest.mark.parametrize(
    "bug",
    [
        pytest.param(bug, id=bug.name, marks=() if bug in IN_CI else pytest.mark.exhaustive)
        for bug in BUGS
    ],
)
def test_a_planted_bug_is_caught(
    bug: PlantedBug, record_property: Callable[[str, object], None]
) -> None:
    """Within a bounded number of seeds, in a process of its own, whose modules are changed. What
    caught it is told at the end of the test run."""
    verdict = look_for_apart(bug)
    assert verdict.caught_by is not None, verdict.output
    record_property("planted", f"{bug.name}: caught by {verdict.caught_by}")


@pytest.mark.parametrize("bug", BUGS, ids=list(ONE_OF_EACH))
def test_a_bug_changes_the_source(bug: PlantedBug) -> None:
    """Its lines are there at one place; code that moves takes its bug along."""
    spec = importlib.util.find_spec(bug.module)
    assert spec is not None
    assert spec.origin is not None
    assert Path(spec.origin) == ROOT / bug.patch.path
    source = Path(spec.origin).read_text(encoding="utf-8")
    assert bug.planted(source) != source


def test_enough_bugs_are_caught_by_few_seeds() -> None:
    """Twenty and more, each within 200 seeds, which are green without the bug: they are among those
    that `test_simulation` runs."""
    assert len(BY_SEEDS) >= 20
    for bug in BY_SEEDS:
        assert isinstance(bug.way, BySeeds)
        assert bug.way.at_most <= 200, bug.name
        last = bug.way.seeds[-1]
        assert last < SEEDS or any(0 <= last - each.start < 100 for each in RANGES.values()), (
            bug.name
        )


@pytest.mark.exhaustive
def test_the_seed_that_shows_a_planted_bug_is_shrunk() -> None:
    """A journal that is not fsynced needs one power cut and one record to be seen."""
    verdict = look_for_apart(ONE_OF_EACH["journal-not-fsynced"], "--shrink", "900")
    assert verdict.caught_by is not None, verdict.output
    found = re.search(r"smallest case of .*: make sim SEED=\d+ (.*?)  ", verdict.output)
    assert found is not None, verdict.output
    settings = dict(setting.split("=") for setting in found[1].split())
    skipped = settings.get("SKIP", "").split(",")
    assert int(settings["STRIKES"]) - len(skipped) <= 3, found[0]
    assert int(settings["OPERATIONS"]) <= 50, found[0]
