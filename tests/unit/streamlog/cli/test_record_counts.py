"""Counts of records are exact where the offsets are dense, and marked as upper bounds elsewhere."""

import json
import re

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.console.cluster import _collect_storage
from tests.support.simulated.doctor_world import DoctorWorld

PAIR = ("orders", 0)


@pytest.fixture
def world():
    """Its topic has seven records after a trim, and a consumer group has read two of them."""
    with silence():
        made = DoctorWorld(1)
        offsets = made.write(9)
        made.complete(made.admin.trim({PAIR: offsets[3]}))
        made.write(1)
        made.complete(made.admin.reset_group_offsets("billing", {PAIR: offsets[5]}, create=True))
        yield made
        made.dispose()


def counts(world):
    """Return the exact count and the upper bound, on which all commands and the console agree."""
    topic = json.loads(world.type("streamlog topic describe orders -o json"))
    status = json.loads(world.type("streamlog cluster status -o json"))
    (found,) = {(each["records"], each["records_at_most"]) for each in (topic, status)}
    stored = world.complete(_collect_storage(world.admin)).topics["orders"]
    assert (stored.offsets if stored.is_exact else None, stored.offsets) == found
    return found


def test_counts_and_lag_are_exact_after_a_trim(world):
    assert counts(world) == (7, 7)
    assert world.complete(world.admin.describe_group("billing")).lag_records == 5
    assert "\n7 records, " in world.type("streamlog cluster status")
    described = world.type("streamlog topic describe orders")
    assert "\n7 records, " in described
    assert "dense offsets: yes" in described
    assert "at most" not in described


def test_the_count_of_a_compacted_topic_is_an_upper_bound(world):
    world.type("streamlog topic alter orders --set cleanup.policy=compact")
    assert counts(world) == (None, 7)
    assert "\nup to 7 records, " in world.type("streamlog topic describe orders")


def test_holes_stay_after_compaction_is_turned_off(world):
    world.type(
        "streamlog topic alter orders --set cleanup.policy=compact --set max.compaction.lag.ms=1s"
    )
    world.write(3, key=b"k")
    world.run(90)
    world.type("streamlog topic alter orders --unset cleanup.policy --yes")
    assert counts(world) == (None, 10)


@pytest.mark.usefixtures("old_topics")
def test_the_count_of_an_old_topic_is_an_upper_bound(world):
    assert counts(world) == (None, 8)
    described = world.type("streamlog topic describe orders")
    assert "\nup to 8 records, " in described
    assert "dense offsets: no" in described


def test_merging_is_not_said_to_remove_records(world):
    world.type("streamlog topic alter orders --set merge.batches=true --set segment.ms=1s")
    for _ in range(2):
        world.write(3)
        world.run(40)
    described = world.type("streamlog topic describe orders")
    assert "\nup to 13 records, " in described
    assert "Merging removes no record" in described
    assert "removed records leave holes" not in described


@pytest.mark.parametrize(("policy", "amount"), [("delete", "3"), ("compact", "up to 3")])
def test_a_trim_counts_records(world, policy, amount):
    world.type(f"streamlog topic alter orders --set cleanup.policy={policy}")
    trim = "streamlog topic trim orders --before 6"
    assert f"\nwould delete {amount} records\n" in world.type(f"{trim} --dry-run")
    with pytest.raises(CommandFailed, match=f"permanently delete {amount} records of orders"):
        world.type(trim)
    assert f"\ndeleted {amount} records\n" in world.type(f"{trim} --yes")


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_the_backlog_of_a_compacted_topic_is_an_upper_bound_after_it_was_read(world, policy):
    world.type(f"streamlog topic alter orders --set cleanup.policy={policy}")
    world.type("streamlog queue create jobs --topic orders")
    world.run(2)
    is_bound = policy == "compact"
    (listed,) = json.loads(world.type("streamlog queue list -o json"))
    described = json.loads(world.type("streamlog queue describe jobs -o json"))
    (watched,) = json.loads(world.type("streamlog queue watch -n 1 -o json"))["queues"]
    for row in (listed, described, watched):
        assert (row["backlog"], row["unread"], row["backlog_is_upper_bound"]) == (7, 0, is_bound)
    count = "<=7" if is_bound else "7"
    for command in ("list", "describe jobs"):
        assert re.search(rf"\s{count} +{count} +0 +0 +0 ", world.type(f"streamlog queue {command}"))
    assert f"backlog={count} ready={count} " in world.type("streamlog queue watch -n 1")
    assert ("up to 7" in world.type("streamlog queue purge jobs --dry-run")) == is_bound
