"""Clusters of real nodes in virtual time are made sick. The doctor names each sickness and nothing
else, and after its remedy finds nothing."""

import asyncio
import json
import random
import re

import pytest

from jepsen_like.sim.ports.disk import UNLIMITED_BYTES
from streamlog.client import ClientError, Security
from streamlog.cluster import membership_rules
from streamlog.model.cluster_version import VERSION_WITH_ACLS, VERSION_WITH_COMPACTION
from streamlog.model.node_security import NodeSecurity
from streamlog.tools.doctor import Severity
from streamlog.tools.doctor.protection import ClusterSecurityState
from streamlog.tools.doctor.stalls import UNKNOWN_CAUSE_TEXT
from streamlog.tools.doctor.survey import TOTAL_TIMEOUT_MS
from tests.support.cluster_versions import release_with
from tests.support.doctor_commands import proves
from tests.support.simulated.closed_world import acl

PAIR = ("orders", 0)
RESERVE_BYTES = 4 << 20
HOUR_MS = 3_600_000
SLOW = {"heartbeat_interval_ms": 1_000, "election_timeout_ms": 5_000}
"""Minutes pass cheaply."""


@pytest.mark.long
def test_a_healthy_cluster_at_work_has_no_finding_and_is_not_changed(cluster_of):
    world = cluster_of(3)
    world.finds()
    assert [each.name for each in world.complete(world.admin.list_topics())] == ["orders"]
    world.complete(world.admin.create_queue("work", topic="orders"))
    world.complete(world.admin.reset_group_offsets("billing", {PAIR: 0}, create=True))
    world.write(3)
    world.finds()
    assert world.type("streamlog doctor --fail-on notice").startswith("nothing is wrong")


@pytest.mark.long
@proves("under_replicated", "topic describe")
def test_a_node_is_down(cluster_of):
    world = cluster_of(3)
    world.cluster.kill(world.node(2), power_cut=True)
    down, few = world.finds("node_down", "under_replicated")
    assert "node 2 (node2:9092)" in down.problem
    assert (few.remedy, few.problem[-8:]) == ("Start node 2.", "orders/0")
    (partition,) = json.loads(world.type(f"{few.command} -o json"))["partitions"]
    assert (sorted(partition["replicas"]), sorted(partition["in_sync"])) == ([1, 2, 3], [1, 3])
    assert down.problem in world.type("streamlog cluster status", exit_code=1)
    told = json.loads(world.type("streamlog doctor -o json", exit_code=1))
    assert (told[0]["severity"], told[0]["check"]) == ("warning", "node_down")
    world.type("streamlog doctor --fail-on critical")
    world.cluster.start(world.node(2))
    world.finds()


@pytest.mark.long
@proves("no_majority", "cluster force-recover")
@proves("partitions_without_leader", "cluster partitions")
def test_no_majority(cluster_of):
    world = cluster_of(3)
    for number in (1, 3):
        world.cluster.kill(world.node(number), power_cut=False)
    majority, leaders, *_ = world.finds(
        "no_majority", "partitions_without_leader", "node_down", "node_down", "under_replicated"
    )
    assert majority.severity is Severity.CRITICAL
    assert majority.remedy.startswith("Start nodes 1, 3")
    assert leaders.problem == "1 partition without a leader: orders/0"
    assert "orders" in world.type(leaders.command)
    world.run(5)
    assert "would" in world.type(majority.command)
    assert world.findings()[0].check == "no_majority", "a preview changes nothing"
    for number in (1, 3):
        world.cluster.start(world.node(number))
    world.finds()


@pytest.mark.parametrize("how", ["killed", "frozen"])
def test_all_nodes_are_dead(cluster_of, how):
    world = cluster_of(1)
    if how == "killed":
        world.cluster.kill(world.node(1), power_cut=False)
    else:
        world.cluster.pause(world.node(1))
    began_s = world.scheduler.now
    (finding,) = world.findings()
    assert (finding.check, finding.severity) == ("cluster_unreachable", Severity.CRITICAL)
    assert world.scheduler.now - began_s < TOTAL_TIMEOUT_MS / 1_000
    world.cluster.resume(world.node(1))


@pytest.mark.long
def test_a_node_is_cut_off_from_the_client_only(cluster_of):
    world = cluster_of(3)
    world.fabric.block("client", "node3")
    silent, groups = world.finds("node_silent", "not_checked")
    assert groups.problem.startswith("not checked: groups")
    assert "node3:9092" in silent.remedy
    assert "node 3 does not answer" in world.type("streamlog cluster status", exit_code=1)


def filled_disk(cluster_of, free_bytes):
    """A node whose topic takes 8 MB, and whose disk has `free_bytes` left, its reserve included."""
    world = cluster_of(1, disk_reserve_bytes=RESERVE_BYTES)
    world.complete(world.admin.alter_topic("orders", config={"segment.bytes": "1MiB"}))
    *_, last = world.write(16, value=random.Random(1).randbytes(500_000))
    faults = world.node(1).disk.faults
    faults.capacity_bytes = 1 << 30
    world.run(30)
    now = world.complete(world.admin.describe_node(world.node(1).address))
    faults.capacity_bytes -= now.disk_free_bytes - free_bytes
    return world, last


@pytest.mark.long
@proves("disk_low", "topic list", "topic trim")
def test_a_disk_runs_low(cluster_of):
    world, last = filled_disk(cluster_of, 254 << 20)
    (low,) = world.finds("disk_low")
    assert re.match(r"node 1 has only [\d.]+ MiB free", low.problem)
    assert re.search(r"orders .* [\d.]+ MiB", world.type(low.command))
    world.follow(low, "topic trim", "--yes", TOPIC="orders", OFFSET=last)
    world.finds()


@pytest.mark.long
@proves("disk_full", "topic list", "topic trim")
def test_a_disk_fills(cluster_of):
    world, last = filled_disk(cluster_of, RESERVE_BYTES)
    with pytest.raises(ClientError):
        world.write(100, value=random.Random(1).randbytes(100_000))
    (full,) = world.finds("disk_full")
    assert full.problem.startswith("node 1: the disk is full")
    assert re.search(r"orders .* [\d.]+ MiB", world.type(full.command))
    world.follow(full, "topic trim", "--yes", TOPIC="orders", OFFSET=last)
    world.finds("disk_low")
    world.write()
    world.node(1).disk.faults.capacity_bytes = UNLIMITED_BYTES
    world.finds()


@pytest.mark.long
def test_a_clock_is_wrong(cluster_of):
    world = cluster_of(3)
    world.cluster.jump_clock(world.node(3), HOUR_MS)
    (clock,) = world.finds("clock_wrong")
    assert clock.problem.startswith("node 3: the clock is 3600.0 s ahead")
    world.cluster.jump_clock(world.node(3), 0)
    world.finds()


def test_data_is_damaged(cluster_of):
    world = cluster_of(1, scrub_interval_ms=1_000)
    world.complete(world.admin.alter_topic("orders", config={"segment.bytes": "16KiB"}))
    value = random.Random(1).randbytes(5_000)
    world.write(12, value=value)
    node = world.node(1)
    world.cluster.stop(node)
    world.wait(lambda: node.life is None)
    path = min(p for p in node.disk.files() if "groups/" in p and value in node.disk.content(p))
    node.disk.flip_bits(path, node.disk.content(path).index(value))
    world.cluster.start(node)
    (damage,) = world.finds("data_damaged")
    assert damage.problem == "node 1 has 1 damaged range awaiting repair in orders/0"
    world.type("streamlog topic trim orders --before end --yes")
    world.finds()


@pytest.mark.long
@proves("single_replica", "topic alter")
def test_a_topic_has_one_replica(cluster_of):
    """Its name looks like an option."""
    world = cluster_of(3)
    world.complete(world.admin.create_topic("-f", partitions=1, replication_factor=1))
    (single,) = world.finds("single_replica")
    world.type(single.command)
    world.finds()


@pytest.mark.long
def test_the_offsets_of_groups_have_one_replica(cluster_of):
    """As in a cluster that grew from one node."""
    world = cluster_of(3)
    world.complete(world.admin.reset_group_offsets("billing", {PAIR: 0}, create=True))
    world.complete(world.admin.set_replication_factor("__consumer_offsets", 1))
    (single,) = world.finds("single_replica")
    world.type(single.command)
    world.finds()


@pytest.mark.long
@proves("node_out_of_service", "node maintenance")
def test_a_node_is_left_in_maintenance(cluster_of):
    world = cluster_of(3)
    world.type("streamlog node maintenance 2 on")
    (left,) = world.finds("node_out_of_service")
    assert left.problem == "node 2 is in maintenance"
    world.type("streamlog doctor")
    world.type("streamlog doctor --fail-on notice", exit_code=1)
    world.type(left.command)
    world.finds()


@pytest.mark.long
@proves("few_controllers", "cluster controllers")
def test_three_nodes_have_one_controller(cluster_of):
    world = cluster_of(3)
    world.complete(world.admin.set_controllers([2]))
    (few,) = world.finds("few_controllers")
    world.type(few.command)
    world.finds()


@proves("version_not_raised", "cluster raise-version")
@proves("cluster_open", "cluster raise-version")
def test_the_cluster_version_was_not_raised(cluster_of, monkeypatch):
    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_ACLS - 1)
    world = cluster_of(1)
    world.cluster.kill(world.node(1), power_cut=False)
    monkeypatch.undo()
    world.cluster.start(world.node(1))

    def next_step():
        """What `cluster_open` advises. Simulated nodes do not report their security."""
        version = world.complete(world.admin.describe_cluster()).cluster_version
        return ClusterSecurityState(
            version, {1: NodeSecurity("off", "off", {"clients": "grpc"})}
        ).next_step

    (old,) = world.finds("version_not_raised")
    assert old.command in world.type("streamlog cluster status")
    assert old.command == next_step()
    world.type(old.command)
    world.finds()
    assert next_step().startswith("restart node 1")


@pytest.mark.long
@proves("group_without_members", "group delete")
def test_a_group_has_no_members(cluster_of):
    world = cluster_of(1, **SLOW)
    world.write(3)

    async def read_one():
        async with world.client.consumer(group="billing") as consumer:
            await consumer.subscribe(["orders"])
            for _ in range(3):
                await consumer.getone()
            await consumer.commit()

    world.complete(read_one())
    world.run(70)
    world.finds()  # Nothing waits for it.
    world.write(2)
    (empty,) = world.finds("group_without_members")
    assert re.fullmatch(
        "group billing has had no members for .*, and is 2 records behind", empty.problem
    )
    world.type(f"{empty.command} --yes")
    world.finds()


@pytest.mark.long
@pytest.mark.parametrize("how", ["hangs", "crashes"])
@proves("group_stuck", "group reset")
def test_a_group_is_stuck_on_a_record(cluster_of, how):
    world = cluster_of(1, **SLOW)
    world.write(2)
    (poison,) = world.write(value=b"poison")
    world.write(2)
    reached = []

    async def consume():
        async with world.client.consumer(group="billing", auto_commit_ms=None) as consumer:
            await consumer.subscribe(["orders"])
            async for record in consumer:
                if record.value == b"poison":
                    reached.append(record.offset)
                    await asyncio.sleep(350 if how == "hangs" else 20)
                    return
                await consumer.commit({PAIR: record.offset + 1})

    async def supervise():
        while True:
            await consume()

    task = world.loop.create_task(supervise())
    world.run(200)
    assert reached
    world.finds()
    world.run(105)
    for _ in range(20):  # A member that has just started has not reported its record yet.
        (stuck,) = world.finds("group_stuck")
        if UNKNOWN_CAUSE_TEXT not in stuck.problem:
            break
        assert "reset" not in stuck.command
        world.run(1)
    assert f"has held the record at offset {poison} of orders/0" in stuck.problem
    world.type(stuck.command)
    world.finds("group_stuck")  # That was the preview.
    world.type(f"{stuck.command} --yes")
    assert world.complete(world.admin.group_offsets("billing"))[PAIR].offset >= poison + 1
    world.run(60)
    world.finds()
    assert world.complete(world.admin.describe_group("billing")).lag_records == 0
    task.cancel()
    world.wait(task.done)


@proves("group_problem", "group describe")
def test_a_group_subscribes_to_a_topic_that_is_missing(cluster_of):
    world = cluster_of(1)

    async def consume():
        async with world.client.consumer(group="billing") as consumer:
            await consumer.subscribe(["orders"])
            async for _ in consumer:
                pass

    task = world.loop.create_task(consume())
    world.run(2)
    world.complete(world.admin.delete_topic("orders"))
    (missing,) = world.finds("group_problem")
    assert "subscribes to orders, which does not exist" in missing.problem
    (member,) = world.complete(world.admin.describe_group("billing")).members
    assert re.search(rf"{member.client_id} +{member.client_host}", world.type(missing.command))
    task.cancel()
    world.wait(task.done)


@pytest.mark.parametrize("setting", ["retention.ms=1h", "retention.bytes=16KiB"])
@proves("group_near_retention", "topic alter")
def test_a_lag_is_near_retention(cluster_of, setting, monkeypatch):
    release_with(monkeypatch, VERSION_WITH_COMPACTION)
    world = cluster_of(1)
    now_ms = world.connection["environment"].clock.wall_ms()
    world.write(10, value=random.Random(1).randbytes(1_000), timestamp_ms=now_ms - HOUR_MS * 2 // 3)
    world.complete(world.admin.reset_group_offsets("billing", {PAIR: 0}, create=True))
    world.finds()
    world.type(f"streamlog topic alter orders --set {setting}")
    (near,) = world.finds("group_near_retention")
    assert re.search("behind in orders/0, which keeps (1.0 h|16.0 KiB)", near.problem)
    compact = f"streamlog topic alter orders --set cleanup.policy=compact --set {setting}"
    for line in (compact, "streamlog topic describe orders"):
        assert "retention.bytes do not apply" in world.type(line)
    assert world.findings() == []
    world.type("streamlog topic alter orders --unset cleanup.policy --yes")
    world.type(near.command)
    assert world.findings() == []


@proves("group_missed_records", "group reset")
def test_records_were_deleted_before_a_group_read_them(cluster_of):
    world = cluster_of(1)
    offsets = world.write(5)
    world.complete(world.admin.reset_group_offsets("billing", {PAIR: offsets[0]}, create=True))
    world.complete(world.admin.trim({PAIR: offsets[3]}))
    (missed,) = world.finds("group_missed_records")
    assert missed.problem.startswith("group billing missed 3 records")
    world.type(f"{missed.command} --yes")
    assert world.complete(world.admin.group_offsets("billing"))[PAIR].offset == offsets[3]
    assert world.findings() == []


@proves("queue_paused", "queue delete")
def test_the_subscription_of_a_deleted_topic_is_deleted_and_not_resumed(cluster_of):
    world = cluster_of(1)
    left = {"settings": {"paused": "true"}, "labels": {"pubsub.topic_deleted": "true"}}
    world.complete(world.admin.create_queue("work", topic="orders", **left))
    (paused,) = world.finds("queue_paused")
    world.type(f"{paused.command} --yes")
    assert not world.complete(world.admin.list_queues())


@proves("queue_paused", "queue alter")
def test_a_queue_is_paused(cluster_of):
    world = cluster_of(1)
    world.complete(world.admin.create_queue("work", topic="orders", settings={"paused": "true"}))
    (paused,) = world.finds("queue_paused")
    world.type(paused.command)
    world.finds()


@pytest.mark.long
@proves("queue_without_workers", "queue delete")
def test_a_queue_has_no_workers(cluster_of):
    world = cluster_of(1, **SLOW)
    world.complete(world.admin.create_queue("work", topic="orders"))
    world.write(2)
    world.run(300)
    (alone,) = world.finds("queue_without_workers")
    world.type(f"{alone.command} --yes")
    world.finds()


@pytest.mark.parametrize("holds", [False, True])
def test_what_an_idle_queue_risks_depends_on_its_hold(cluster_of, monkeypatch, holds):
    monkeypatch.setattr("streamlog.tools.doctor.checks.queues.UNATTENDED_MS", 0)
    world = cluster_of(1)
    world.type("streamlog topic alter orders --set cleanup.policy=compact")
    world.type(f"streamlog queue create work --topic orders --set hold.retention={holds}")
    world.write(2, key=b"k")
    (alone,) = world.finds("queue_without_workers")
    world.type("streamlog queue alter work --set paused=true")
    (paused,) = world.finds("queue_paused")
    for text in map(str, (alone, paused)):
        assert ("may remove" in text or "may delete" in text) != holds
        assert ("keeps retention and compaction from" in text) == holds
    assert "up to 2 messages ready" in alone.problem


@proves("queue_problem", "queue describe")
def test_the_topic_of_a_queue_is_gone(cluster_of):
    world = cluster_of(1)
    world.complete(world.admin.create_queue("work", topic="orders"))
    world.complete(world.admin.delete_topic("orders"))
    (gone,) = world.finds("queue_problem")
    assert gone.problem == "queue work: topic orders does not exist"
    assert "topic orders does not exist" in world.type(gone.command)
    world.type("streamlog topic create orders")
    world.finds()


@proves("queue_problem", "queue alter")
def test_the_owner_of_a_queue_has_lost_a_permission(cluster_of):
    world = cluster_of(1, authentication="optional")
    keys = {}
    for user in ("ada", "bob"):
        world.complete(world.admin.create_user(user, None))
        allowed = [acl(user, f"ALL {kind}") for kind in ("topic", "group", "cluster")]
        world.complete(world.admin.alter_access(put=allowed))
        keys[user] = Security(token=world.complete(world.admin.create_api_key(user)).token)
    world.connection["security"] = keys["bob"]
    world.type("streamlog queue create work --topic orders")
    world.complete(world.admin.alter_access(remove=[acl("bob", "ALL topic")]))
    world.write()
    (held,) = world.finds("queue_problem")
    assert "streamlog queue alter with --take-ownership" in held.remedy
    world.connection["security"] = keys["ada"]
    world.type("streamlog queue alter work --take-ownership")
    world.finds()
    assert world.type("streamlog queue receive work --timeout 5").startswith("x")


@proves("queue_paused", "queue alter")
def test_the_breaker_of_a_queue_has_tripped(cluster_of):
    world = cluster_of(1)
    settings = {"breaker.pause.ms": "1h", "backoff.ms": 0}
    world.complete(world.admin.create_queue("work", topic="orders", settings=settings))
    world.write(100)
    queue = world.client.queue("work")
    world.complete(queue.nack(world.complete(queue.receive(100, timeout_ms=5_000))))
    (paused,) = world.finds("queue_paused")
    assert world.complete(queue.receive(1, timeout_ms=2_000)) == []
    world.type(paused.command)
    assert len(world.complete(queue.receive(1, timeout_ms=2_000))) == 1
    world.finds()


@proves("dead_letters", "queue dlq list", "queue dlq redrive", "queue dlq purge")
def test_a_queue_has_dead_letters(cluster_of):
    world = cluster_of(1)
    world.complete(world.admin.create_queue("work", topic="orders"))
    world.write(2)
    queue = world.client.queue("work")

    def reject_both():
        messages = world.complete(queue.receive(2, timeout_ms=5_000))
        world.complete(queue.reject(messages, "no stamp"))
        (dead,) = world.finds("dead_letters")
        assert dead.problem == "queue work has 2 dead letters"
        return dead

    dead = reject_both()
    world.finds("dead_letters")  # Counting them redrives none.
    assert world.follow(dead, "queue dlq list").count("no stamp") == 2
    world.type(f"{dead.command} --yes")
    world.finds()
    world.follow(reject_both(), "queue dlq purge", "work --yes")
    world.finds()
    assert world.complete(queue.receive(2, timeout_ms=1_000)) == []
