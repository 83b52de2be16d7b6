"""A record is named only when a member reports that it holds it, and skipping drops no other."""

import asyncio
import json

import pytest

from streamlog.client import Worker
from streamlog.groups.held import (
    IN_PROGRESS_RANGES_MAX,
    InProgressOffsetRange,
    InProgressRecordsTracker,
)
from streamlog.tools.doctor.stalls import UNKNOWN_CAUSE_TEXT
from tests.support.doctor_commands import proves

ALARM = {"groups_alarm_no_progress_ms": 30_000}
SLOW = {"heartbeat_interval_ms": 1_000, "election_timeout_ms": 5_000}


def start(world, work, **options):
    """Run `work` with a member of the group billing, until the test's cluster ends."""

    async def member():
        async with world.client.consumer(group="billing", topics=["orders"], **options) as consumer:
            await work(consumer)

    world.start(member())


async def one_by_one(consumer):
    async for record in consumer:
        if record.value == b"poison":
            await asyncio.Event().wait()


async def by_getone(consumer):
    while (await consumer.getone()).value != b"poison":
        pass
    await asyncio.Event().wait()


@pytest.mark.long
@proves("group_stuck", "consume")
@pytest.mark.parametrize("work", [one_by_one, by_getone])
def test_the_held_record_is_named_and_not_an_older_one_that_waits(cluster_of, work):
    world = cluster_of(1, **ALARM)
    world.complete(world.admin.add_partitions("orders", 2))
    world.write(2, partition=0)
    (poison,) = world.write(value=b"poison", partition=0)
    world.write(2, partition=0)
    start(world, work)
    world.run(5)
    now_ms = world.connection["environment"].clock.wall_ms()
    world.write(value=b"healthy", partition=1, timestamp_ms=now_ms - 600_000)
    (stuck,) = world.finds("group_stuck")
    holds = f"has held the record at offset {poison} of orders/0"
    assert holds in stuck.problem
    assert stuck.command.endswith(f"--topic orders:0 --to {poison + 1}")
    assert world.type(stuck.remedy.split("(")[1].split(")")[0]) == "poison\n"
    assert holds in world.type("streamlog group describe billing").split("! stuck: ")[1]
    (member,) = json.loads(world.type("streamlog group describe billing -o json"))["members"]
    assert [(each["partition"], each["start_offset"]) for each in member["held"]] == [(0, poison)]


@pytest.mark.long
def test_skipping_is_not_offered_while_earlier_records_are_uncommitted(cluster_of):
    world = cluster_of(1, **ALARM)
    first, _ = world.write(2)
    (poison,) = world.write(value=b"poison")
    world.complete(world.admin.reset_group_offsets("billing", {("orders", 0): first}, create=True))
    start(world, one_by_one, auto_commit_ms=None)
    (stuck,) = world.finds("group_stuck")
    assert f"the record at offset {poison} of" in stuck.problem
    assert "reset" not in stuck.command + stuck.remedy
    assert world.type(stuck.command) == "poison\n"


@pytest.mark.long
def test_no_single_record_of_a_batch_is_blamed(cluster_of):
    world = cluster_of(1, **ALARM)

    async def take_all(consumer):
        await consumer.getmany(timeout_ms=60_000)
        await asyncio.Event().wait()

    async def write():
        await world.client.producer().append_batch("orders", 0, [b"a", b"poison", b"c"])

    world.complete(write())
    start(world, take_all)
    (stuck,) = world.finds("group_stuck")
    assert "has held the records at offsets 0 to 2 of orders/0" in stuck.problem
    assert world.type(stuck.command) == "a\npoison\nc\n"


@pytest.mark.long
def test_records_of_two_partitions_that_were_taken_together_are_not_blamed(cluster_of):
    """Nor is the one that is left after an operator has moved the group past the other."""
    world = cluster_of(1, **ALARM)
    world.complete(world.admin.add_partitions("orders", 2))
    world.write(value=b"healthy", partition=0)
    (poison,) = world.write(value=b"poison", partition=1)
    taken = {}

    async def take_both(consumer):
        await asyncio.sleep(5)
        taken.update(await consumer.getmany(timeout_ms=60_000))
        await asyncio.Event().wait()

    start(world, take_both)
    (stuck,) = world.finds("group_stuck")
    assert (len(taken), stuck.problem.endswith(UNKNOWN_CAUSE_TEXT)) == (2, True)
    world.complete(world.admin.reset_group_offsets("billing", {("orders", 1): poison + 1}))
    world.run(40)
    (stuck,) = world.finds("group_stuck")
    assert stuck.problem.endswith(UNKNOWN_CAUSE_TEXT)


@pytest.mark.long
@proves("group_stuck", "group describe")
def test_a_member_that_hangs_between_records_gets_no_record_blamed(cluster_of):
    world = cluster_of(1, **ALARM)
    world.write(3)

    async def hang_after_a_commit(consumer):
        await consumer.getone()
        await consumer.commit()
        await asyncio.Event().wait()

    start(world, hang_after_a_commit, client_id="till-7")
    (stuck,) = world.finds("group_stuck")
    assert stuck.problem.endswith(UNKNOWN_CAUSE_TEXT)
    described = world.type(stuck.command)
    assert UNKNOWN_CAUSE_TEXT in described
    assert "till-7" in described


@pytest.mark.long
def test_a_worker_names_the_record_in_its_handler_and_not_one_that_waits_for_it(cluster_of):
    world = cluster_of(1, **SLOW)
    world.complete(world.admin.add_partitions("orders", 2))
    world.write(partition=0)
    world.write(partition=1)

    async def handle(record):
        if record.value == b"poison":
            await asyncio.Event().wait()

    start(world, lambda member: Worker(member, handle, concurrency=1).run(), auto_commit_ms=None)
    world.run(10)
    (poison,) = world.write(value=b"poison", partition=1)
    world.run(1)
    now_ms = world.connection["environment"].clock.wall_ms()
    world.write(value=b"healthy", partition=0, timestamp_ms=now_ms - 600_000)
    world.run(300)
    (stuck,) = world.finds("group_stuck")
    assert stuck.command.endswith(f"--topic orders:1 --to {poison + 1}")
    (member,) = world.complete(world.admin.describe_group("billing")).members
    assert len(member.held) == 1


def test_a_slow_member_is_not_stuck_and_one_that_keeps_up_reports_nothing(cluster_of):
    world = cluster_of(1)
    pause_s = 25

    async def work(consumer):
        async for _ in consumer:
            await asyncio.sleep(pause_s)

    world.write(30)
    start(world, work)
    world.run(20)
    assert world.findings() == []
    assert "! slow: " in world.type("streamlog group describe billing")
    pause_s = 1
    world.run(15)
    group = world.complete(world.admin.describe_group("billing"))
    assert (group.members[0].held, bool(group.lag_records)) == ((), True)


def test_a_coordinator_keeps_few_entries_and_counts_only_confirmed_time():
    kept, many = (
        InProgressRecordsTracker(),
        [InProgressOffsetRange(1, number, 5, 6) for number in range(2 * IN_PROGRESS_RANGES_MAX)],
    )
    kept.report(many, 1_000)
    assert len(kept.durations_ms()) == IN_PROGRESS_RANGES_MAX
    kept.report([many[0], InProgressOffsetRange(1, 1, 6, 7)], 6_000)
    assert list(kept.durations_ms().values()) == [5_000, 0]
