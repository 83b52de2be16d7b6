"""Tiered topics while the store, a node or a majority fails."""

import asyncio
from unittest.mock import Mock

import pytest

from jepsen_like.kafka_wire import fetched_batches
from jepsen_like.sim.ports.object_store import AWAY, FULL, SLOW, TORN, SimObjectStore
from streamlog.client import ClientError
from streamlog.partitions import orders
from streamlog.partitions.tiering import garbage, replica
from streamlog.protocols.kafka.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from streamlog.protocols.native.log import fetch
from tests.support.simulated.tiered_world import PAIR, TOPIC


def slow_down(world, seconds):
    world.store.faults, world.store.slow_s = {SLOW: 1.0}, seconds


@pytest.mark.parametrize(
    ("fault", "cause"), [(AWAY, "cannot be reached"), (FULL, "is full"), (TORN, "is damaged")]
)
def test_while_the_store_fails_records_stay_on_the_disk_and_the_doctor_says_why(
    make_world, fault, cause
):
    world = make_world()
    world.fill()
    world.store.faults[fault], moved = 1.0, world.local_start()
    world.fill(wait_s=12)
    assert (world.local_start(), world.read(start=moved)) == (moved, world.written[moved:])
    assert cause in world.problems()[0]
    reading = world.loop.create_task(world.reading())
    world.run(2)
    world.store.faults.clear()
    world.run(3)
    assert (reading.result(), world.problems(), len(world.objects())) == (world.written, [], 7)


@pytest.mark.parametrize("fault", [SLOW, AWAY])
def test_a_reader_of_the_store_does_not_hold_up_recent_records(make_world, monkeypatch, fault):
    """Not even on its own stream or in its own request, and with room for only one read."""
    monkeypatch.setattr(fetch, "DISK_READS_PER_STREAM_MAX", 1)
    world = make_world(fetch_buffer_bytes=1 << 20)
    world.fill()
    world.complete(world.admin.create_topic("recent"))
    world.write(topic="recent")
    world.store.faults, world.store.slow_s = {fault: 1.0}, 15
    world.complete(world.admin.create_queue("q", topic=TOPIC))
    consumer, kafka = world.client.consumer(), world.kafka()
    world.complete(consumer.__aenter__())

    async def poll():
        consumer.assign([PAIR, ("recent", 0)], start=0)
        return await consumer.getmany(timeout_ms=5_000)

    wanted = [FetchPartition(0, -1, 0, partition_max_bytes=1 << 20)]
    topics = [FetchTopic(name, partitions=wanted) for name in (TOPIC, "recent")]
    for _ in range(3):
        began_s = world.scheduler.now
        old, recent = kafka.ask(FetchRequest(max_wait_ms=500, min_bytes=1, topics=topics)).responses
        assert (old.partitions[0].records, bool(recent.partitions[0].records)) == (b"", True)
        world.write(topic="recent")
        assert list(world.complete(poll())) == [("recent", 0)]
        assert world.scheduler.now - began_s < 0.3
        world.run(0.7)


def test_short_fetches_get_through_a_slow_store_and_the_doctor_says_that_it_is_slow(make_world):
    world = make_world()
    world.fill()
    slow_down(world, 11)
    topics = [FetchTopic(TOPIC, partitions=[FetchPartition(0, -1, 0, partition_max_bytes=1)])]
    kafka, request = world.kafka(), FetchRequest(max_wait_ms=500, min_bytes=1, topics=topics)
    answers = (kafka.ask(request).responses[0].partitions[0] for _ in range(70))
    records, _ = fetched_batches(next(each.records for each in answers if each.records))
    assert [each[:3] for each in records] == world.written[:5]
    assert "a request has taken 11" in world.problems("object_store_slow")[0]


def test_one_failed_read_raises_no_alarm_later(make_world):
    world = make_world()
    world.fill()
    world.store.faults[AWAY] = 1.0
    topics = [FetchTopic(TOPIC, partitions=[FetchPartition(0, -1, 0, partition_max_bytes=1)])]
    answer = world.kafka().ask(FetchRequest(max_wait_ms=500, min_bytes=1, topics=topics))
    assert answer.responses[0].partitions[0].error_code
    world.store.faults.clear()
    world.run(15)
    assert world.problems() == []


def test_lag_is_known_while_the_store_hangs(make_world):
    world = make_world()
    world.fill()
    slow_down(world, 50)
    task = world.node(1).life.loop.create_task(world.replica(1).record_at(3))
    assert world.scheduler.complete(task, 2)[0] == 3


@pytest.mark.parametrize("harm", ["missing", "changed", "swapped"])
def test_a_lost_object_is_never_served_and_can_be_put_back(make_world, harm):
    world = make_world()
    world.fill()
    contents, (other, name, _) = world.store.contents, world.objects()
    intact = contents.pop(name)
    if harm != "missing":
        changed = intact[:999] + bytes([intact[999] ^ 1]) + intact[1_000:]
        contents[name] = changed if harm == "changed" else contents[other]
    with pytest.raises(ClientError, match=name):
        world.read()
    assert name in world.problems()[0]
    assert world.read(start=30) == world.written[30:]
    contents[name] = intact
    world.run(2)
    assert (world.read(), world.problems()) == (world.written, [])


def test_a_missing_object_is_noticed_without_a_reader_and_a_trim_ends_that(make_world, monkeypatch):
    monkeypatch.setattr(garbage, "SWEEP_INTERVAL_MS", 1_000)
    world = make_world()
    world.fill()
    del world.store.contents[world.objects()[1]]
    world.run(13)
    assert "trim the partition to offset 30" in world.problems()[0]
    world.complete(world.admin.trim({PAIR: 30}))
    world.run(3)
    assert (world.read(), world.problems()) == (world.written[30:], [])


@pytest.mark.parametrize("is_missing", [True, False])
def test_a_lost_catalog_is_rebuilt_from_the_newest_objects(make_world, is_missing):
    world = make_world()
    world.fill()
    contents = world.store.contents
    replaced = {name: contents[name] for name in world.objects()}
    world.await_erasure(world.erase(b"key-1"))
    world.run(2)
    (name,) = (each for each in contents if "catalog" in each)
    contents |= {**replaced, name: b"damaged"}
    if is_missing:
        del contents[name]
    assert world.read() == world.written
    world.run(2)
    assert not world.store_has(b"key-1")


def test_a_partition_whose_store_was_emptied_continues_after_a_trim(make_world):
    world = make_world()
    world.fill()
    world.store.contents.clear()
    world.fill(wait_s=12)
    assert "neither the catalog nor the records before offset 45" in world.problems()[0]
    world.complete(world.admin.trim({PAIR: 45}))
    world.run(3)
    assert (world.read(), world.problems()) == (world.written[45:], [])
    assert world.local_start() >= 105


def test_an_erasure_waits_for_the_store_even_after_its_order_has_left_the_log(make_world):
    world = make_world()
    world.fill()
    world.store.faults[FULL] = 1.0
    receipt = world.erase(b"key-1")
    for key in (b"key-2", b"key-3"):
        world.run(2)
        world.erase(key)
    world.run(7)
    world.kill(1)
    world.revive(1)
    assert [each.state for each in world.report(receipt).replicas] == ["remote"]
    assert (world.read(), world.store_has(b"key-1")) == (world.written, True)
    world.store.faults.clear()
    world.await_erasure(receipt)
    assert (world.read(), world.store_has(b"key-1")) == (world.written, False)
    world.kill(1)
    world.revive(1)
    assert world.report(receipt).complete


def test_the_keys_that_wait_for_the_store_are_limited(make_world, monkeypatch):
    monkeypatch.setattr(orders, "UNERASED_KEYS_MAX", 2)
    world = make_world()
    world.fill()
    world.store.faults[AWAY] = 1.0
    world.erase(b"a", b"b")
    with pytest.raises(ClientError, match="2 keys still wait"):
        world.erase(b"c")


@pytest.mark.long
def test_an_erasure_waits_for_the_upload_of_a_deposed_leader(make_world, monkeypatch):
    world = make_world(nodes=3)
    world.fill()
    put = world.store.put

    async def stalled(name, content):
        monkeypatch.setattr(world.store, "put", put)
        await asyncio.sleep(12)
        await put(name, content)

    monkeypatch.setattr(world.store, "put", stalled)
    world.fill(3)
    world.hand_over(world.follower())
    world.await_erasure(world.erase(b"key-1"))
    assert not world.scheduler.run(world.scheduler.now + 12, lambda: world.store_has(b"key-1"))
    assert world.read() == world.written


@pytest.mark.long
def test_a_deposed_leader_deletes_nothing_of_its_successor(make_world, monkeypatch):
    monkeypatch.setattr(garbage, "SWEEP_INTERVAL_MS", 500)
    world = make_world(nodes=3)
    world.fill()
    objects = world.store.list_objects

    async def stalled(folder):
        if not folder.endswith("partitions"):
            monkeypatch.setattr(world.store, "list_objects", objects)
            await asyncio.sleep(5)
        return await objects(folder)

    monkeypatch.setattr(world.store, "list_objects", stalled)
    world.run(2)
    world.hand_over(world.follower())
    world.fill(wait_s=6)
    assert world.read() == world.written


@pytest.mark.long
def test_a_new_or_returning_replica_copies_only_the_local_part(make_world, monkeypatch):
    monkeypatch.setattr(replica, "FOLLOWER_WAIT_MS", 1_000)
    world = make_world(nodes=3)
    world.kill(away := world.follower())
    world.fill(60, wait_s=5)
    world.store.faults[AWAY] = 1.0  # So the replica can neither download nor drop anything.
    world.revive(away)
    world.hand_over(away)
    assert (world.replica(away).start, world.local_start(away)) == (0, 285)
    world.store.faults.clear()
    assert world.read() == world.written


@pytest.mark.long
@pytest.mark.parametrize("has_store", [True, False])
def test_a_node_with_another_store_or_none_keeps_its_copy(make_world, has_store):
    world = make_world(nodes=3)
    world.kill(odd := world.follower())
    world.node(odd).store = SimObjectStore(world.scheduler, "sim://other") if has_store else None
    world.revive(odd)
    world.fill(wait_s=12)
    (problem,) = world.problems()
    assert (f"on node {odd} " in problem, world.local_start(odd)) == (True, 0)
    objects = world.objects()
    world.hand_over(odd)
    world.fill()
    assert (world.read(), world.objects()) == (world.written, objects)
    world.hand_over(world.follower())
    assert world.read() == world.written


@pytest.mark.long
def test_a_forced_recovery_finds_the_objects_of_a_catalog_that_was_replaced(make_world):
    world = make_world(nodes=3)
    world.fill()
    world.kill(survivor := world.follower())
    world.fill()
    world.erase(b"key-1")
    world.wait(lambda: not world.store_has(b"key-1"))
    world.kill(*world.up())
    world.cluster.start(world.node(survivor))
    world.run(15)
    address, admin = world.node(survivor).address, world.admin
    cluster_id = f"{world.parts(survivor).cluster.view.cluster_id:032x}"
    world.complete(admin.force_recover_cluster(address, accept_data_loss=cluster_id))
    world.run(15)
    world.complete(admin.force_recover(address, TOPIC, 0, accept_data_loss="orders/0"))
    world.written = [each for each in world.written if each[0] < 60]
    with pytest.raises(ClientError, match="erasure has begun"):  # __erasures has no majority.
        world.erase(b"key-1")
    world.fill(wait_s=4)
    assert world.read() == world.written


def test_readers_and_queues_name_the_store_that_holds_them_up(make_world, monkeypatch):
    world = make_world()
    world.fill()
    world.store.faults[AWAY] = 1.0
    monkeypatch.setattr("streamlog.client.consume.fetcher.LOG", log := Mock())
    world.complete(world.admin.create_queue("q", topic=TOPIC))
    reading = world.loop.create_task(world.reading())
    world.run(15)
    (warning,) = log.warning.call_args_list
    assert "object store" in warning.kwargs["extra"]["error"]
    assert "object store" in world.type("streamlog queue describe q")
    world.store.faults.clear()
    assert world.scheduler.complete(reading, 60) == world.written


def test_records_that_the_cleaner_joins_to_a_due_segment_keep_their_own_age(make_world):
    world = make_world({"local.retention.bytes": "-1", "local.retention.ms": "-1"})
    world.fill(1)
    world.await_erasure(world.erase(b"key-0"))  # This leaves a small, closed file.
    world.run(100)
    world.fill(1)
    slow_down(world, 3)
    world.configure({"local.retention.ms": "50s"})
    world.wait(lambda: world.parts(1).data.tiering.status(world.replica(1).group).due_bytes > 0)
    receipt = world.erase(b"key-1", b"key-2", b"key-3")
    world.store.faults.clear()
    world.run(5)
    world.await_erasure(receipt)
    world.configure({"retention.ms": "60s"})
    world.run(3)
    assert world.read()[-2:] == world.written[-2:]
