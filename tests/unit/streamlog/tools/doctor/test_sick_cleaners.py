"""The doctor, `topic describe` and the metrics report a cleaner that is behind, fails or waits."""

import json
import random
import re
from dataclasses import replace

import pytest

from jepsen_like.sim.ports.disk import UNLIMITED_BYTES
from streamlog.node.operations import OperationsHandler
from streamlog.tools.doctor import cleaning
from tests.support.doctor_commands import proves
from tests.support.simulated.compacted_world import EAGER

SLOW = 65_536


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    monkeypatch.setattr(cleaning, "CLEANING_OVERDUE_MS", 5_000)


@pytest.fixture
def world_of(cluster_of):
    return lambda nodes=1, **settings: cluster_of(nodes, retention_check_ms=500, **settings)


def fill(world, topic="orders", count=200, keys=1_000_000, size=300, batch_records=20):
    rng = random.Random(1)

    async def work():
        async with world.client.producer() as producer:
            for first in range(0, count, batch_records):
                records = [
                    (b"%d" % (number % keys), rng.randbytes(size))
                    for number in range(first, first + batch_records)
                ]
                await producer.append_batch(topic, 0, records)

    world.complete(work())


def compact(world, topic="orders", **more):
    world.complete(world.admin.alter_topic(topic, config=EAGER | more))


def described(world, topic="orders"):
    return json.loads(world.type(f"streamlog topic describe {topic} -o json"))


def metrics(world, number=1, topic="orders"):
    """Return the node's values that concern the cleaner and the topic, by their short names."""
    life = world.node(number).life
    answering = life.loop.create_task(
        OperationsHandler(life.node, life.clock).handle_request("/metrics")
    )
    text = world.scheduler.complete(answering, 60).body().decode()
    pattern = rf'^streamlog_(?:cleaner|topic)_(\w+)(?:{{topic="{topic}"}})? (.*)$'
    return {name: float(value) for name, value in re.findall(pattern, text, re.MULTILINE)}


def set_on(world, number, **settings):
    live = world.parts(number).data.cleaner._settings
    live.apply(replace(live.current, **settings))


def test_only_a_cleaned_topic_shows_its_cleaning(world_of):
    world = world_of()
    fill(world, keys=20)
    assert "cleaner" not in world.type("streamlog topic describe orders")
    assert (described(world)["cleaning"], "due_seconds" in metrics(world)) == ([], False)
    compact(world)
    world.run(5)
    text = world.type("streamlog topic describe orders")
    assert re.search(r"compacted below .*\n0 +1 +up to date +200 +6\.\d+ KiB +\d+ B +-\n", text)
    answer, scraped = described(world), metrics(world)
    (row,) = answer["cleaning"]
    assert (scraped["removed_records_total"], scraped["due_seconds"]) == (180, 0)
    assert scraped["cleaned_bytes"] == row["cleaned_bytes"]
    assert scraped["uncleaned_bytes"] == row["uncleaned_bytes"]
    assert scraped["disk_bytes"] == answer["size_bytes"] > row["cleaned_bytes"]
    world.finds()


@proves("cleaner_behind", "topic describe")
def test_a_slow_cleaner_is_behind_with_the_replicas_that_wait_for_it(world_of):
    world = world_of(cleaner_bytes_per_second=SLOW)
    world.complete(world.admin.create_topic("later", partitions=1, config=EAGER))
    fill(world, size=5_000, batch_records=1)
    compact(world)
    world.run(2)
    fill(world, "later", count=20, batch_records=1)
    first, second = world.finds("cleaner_behind", "cleaner_behind")
    assert re.match(
        r"the cleaning of orders/0 on node 1 has been due for .* MiB uncl", first.problem
    )
    assert "later/0" in second.problem
    assert first.remedy.startswith("Raise cleaner.bytes.per.second on node 1")
    assert " behind " in world.type(first.command)
    assert metrics(world)["due_seconds"] > metrics(world, topic="later")["due_seconds"] >= 5
    set_on(world, 1, cleaner_bytes_per_second=1 << 30)
    world.run(5)
    assert world.findings() == []


def test_a_cleaner_with_too_little_memory_is_told_apart(world_of):
    world = world_of(cleaner_bytes_per_second=SLOW, cleaner_memory_bytes=1_024)
    fill(world, count=1_000, size=100)
    compact(world)
    world.run(15)
    (behind,) = world.finds("cleaner_behind")
    assert behind.remedy.startswith("Raise cleaner.memory.bytes on node 1")
    set_on(world, 1, cleaner_memory_bytes=1 << 20)
    world.run(15)
    assert [(row["state"], row["partial_passes"]) for row in described(world)["cleaning"]] == [
        ("up to date", 0)
    ]


@proves("cleaner_failing", "topic describe")
def test_a_cleaner_without_disk_space_fails_until_there_is_some(world_of):
    world = world_of()
    fill(world, size=5_000)
    world.run(5)
    disk, space = world.node(1).disk, world.parts(1).store.space
    spare_bytes = space.free_bytes - world.node(1).config.disk_reserve_bytes
    disk.faults.capacity_bytes -= spare_bytes - 500_000
    world.run(5)
    compact(world, **{"segment.bytes": "16MiB"})
    world.run(5)
    (failing,) = world.finds("cleaner_failing")
    assert failing.problem.startswith("node 1 cannot clean orders/0: disk is full")
    assert failing.remedy.startswith("Free disk space")
    assert "node 1: The last pass failed: disk is full" in world.type(failing.command)
    assert metrics(world)["failing_replicas"] == 1
    disk.faults.capacity_bytes = UNLIMITED_BYTES
    world.finds()
    assert metrics(world)["failing_replicas"] == 0


@proves("compaction_blocks_readers", "topic describe", "node maintenance")
def test_a_leader_that_refuses_readers_is_critical(world_of):
    world = world_of(3, leader_return_ms=1_000)
    compact(world, **{"delete.retention.ms": "1s"})
    (slow,) = (each["leader"] for each in described(world)["partitions"])
    world.type(f"streamlog node maintenance {slow} on")
    slow_cleaner = world.parts(slow).data.cleaner
    slow_cleaner._pacer.charge(600 * slow_cleaner._settings.current.cleaner_bytes_per_second)
    fill(world, count=20)
    world.complete(world.client.producer().send("orders", None, key=b"0"))
    world.run(10)
    behind, _ = world.finds("cleaner_behind", "node_out_of_service")
    assert behind.problem.endswith("and the replica refuses readers of older records")
    assert metrics(world, slow)["unreadable_replicas"] == 1
    world.type(f"streamlog node maintenance {slow} off")
    (blocked,) = world.finds("compaction_blocks_readers")
    assert blocked.problem.startswith(f"node {slow} leads orders/0, but refuses readers")
    assert " refuses readers " in world.type(blocked.command)
    world.follow(blocked, "node maintenance")
    world.finds("cleaner_behind", "node_out_of_service")


@proves("compaction_postponed", "queue describe")
def test_a_queue_postpones_compaction(world_of):
    world = world_of(groups_partitions=1)
    world.type("streamlog queue create jobs --topic orders --set hold.retention=true")
    world.type("streamlog queue create bystander --topic orders")
    world.type("streamlog queue create elsewhere --set hold.retention=true")
    world.write(1, "elsewhere")
    compact(world)
    fill(world, keys=20)
    (postponed,) = world.finds("compaction_postponed")
    assert re.match(r"node 1 .* of orders/0 for .*, because a queue with hold", postponed.problem)
    assert postponed.problem.endswith("still needs the records (jobs)")
    assert world.type(postponed.command).startswith("jobs: RUNNING")
    assert metrics(world)["postponed_seconds"] >= 5
    world.type("streamlog queue alter jobs --unset hold.retention")
    world.run(5)
    assert (world.findings(), metrics(world)["removed_records_total"]) == ([], 180)


def test_a_held_partition_is_not_up_to_date_on_any_replica(world_of, monkeypatch):
    monkeypatch.setattr(cleaning, "CLEANING_OVERDUE_MS", 3_600_000)
    world = world_of(3, groups_partitions=1)
    world.type("streamlog queue create jobs --topic orders --set hold.retention=true")
    compact(world)
    fill(world, count=20, keys=2)
    world.run(4)
    assert [row["state"] for row in described(world)["cleaning"]] == ["waiting"] * 3
    assert "still needs the records (jobs)." in world.type("streamlog topic describe orders")
    assert world.findings() == []


def test_an_uncertain_time_postpones_compaction(world_of):
    world = world_of()
    compact(world)
    world.cluster.jump_clock(world.node(1), 3_600_000)
    world.run(10)
    (postponed,) = (each for each in world.findings() if each.check == "compaction_postponed")
    assert postponed.problem.endswith("because the time is uncertain")
    assert "because the time is uncertain." in world.type("streamlog topic describe orders")


@pytest.mark.parametrize("part", [".segment", "manifest"])
def test_a_trim_past_a_damaged_history_of_a_single_replica_ends_the_report(world_of, part):
    world = world_of(scrub_interval_ms=8_000)
    compact(world)
    fill(world)
    world.run(5)
    node = world.node(1)
    world.cluster.stop(node)
    world.wait(lambda: node.life is None)
    node.disk.flip_bits(min(p for p in node.disk.files() if ".history/" in p and part in p), 100)
    world.cluster.start(node)
    world.run(10)
    damage = world.findings()[0]
    (end,) = re.findall(r"in the cleaned records of orders/0 below offset (\d+)\.", damage.remedy)
    fill(world, count=20)
    assert "No other replica can repair orders." in damage.remedy
    world.type("streamlog topic trim orders --before 10 --yes")
    world.run(5)
    assert world.findings()[0].check == "data_damaged"
    world.type(f"streamlog topic trim orders --partition 0 --before {end} --yes")
    world.finds()
    world.run(5)
    assert [row["compacted_offset"] for row in described(world)["cleaning"]] == [220]
