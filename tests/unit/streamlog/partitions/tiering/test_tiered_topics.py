"""Tiered topics with a healthy store: moving, reading, deleting, and their settings."""

import asyncio
import itertools
import json
import random
from contextlib import suppress
from dataclasses import replace

import pytest

from jepsen_like.sim.numbering import new_topics_with
from streamlog.client import ClientError
from streamlog.cluster.metadata.checks import apply_override_changes
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.kafka_topic import config_to_kafka_settings, kafka_prefixed_overrides
from streamlog.partitions.tiering import change, garbage
from streamlog.protocols.kafka.messages import list_offsets
from streamlog.storage.tier.cache import RemoteCache
from tests.support.simulated.doctor_world import DoctorWorld
from tests.support.simulated.tiered_world import PAIR, TIERED, TOPIC

OFF = {"remote.storage.enable": "false"}


@pytest.mark.parametrize("slot_bits", [0, 12])
def test_old_segments_leave_the_disk_and_stay_readable(make_world, slot_bits):
    with new_topics_with(slot_bits):
        world = make_world({"local.retention.bytes": "20000"})
    world.fill(30)
    assert 20_000 <= world.replica(1).log.size_bytes < 40_000
    world.kill(1)
    world.revive(1)
    assert world.read() == world.written
    assert world.read(start=world.written[7][0]) == world.written[7:]


@pytest.mark.parametrize("slot_bits", [0, 12])
def test_a_quiet_topic_moves_by_age_and_then_writes_nothing(make_world, slot_bits):
    with new_topics_with(slot_bits):
        world = make_world({"local.retention.bytes": "-2", "local.retention.ms": "4s"})
    world.fill(1)
    assert world.objects() == []
    world.run(4)
    assert world.local_start() > world.written[-1][0]
    puts = world.store.counts["put"]
    world.run(15)
    assert (world.store.counts["put"], world.read()) == (puts, world.written)


def test_a_topic_without_the_setting_never_touches_the_store(make_world):
    world = make_world(OFF)
    world.fill()
    assert world.read() == world.written
    assert (world.store.counts["put"], world.store.counts["get"]) == (0, 0)
    assert world.replica(1).log.orders == []


def test_records_are_found_by_time_although_their_timestamps_are_not_in_order(make_world):
    world, times = make_world({"retention.ms": "-1"}), [10 * n for n in range(1, 61)]
    times = [each + random.Random(each).randrange(90) for each in times]
    world.fill(timestamps=iter(times))
    kafka = world.kafka()

    def look_up(timestamp_ms):
        wanted = [list_offsets.ListOffsetsPartition(0, timestamp=timestamp_ms)]
        topics = [list_offsets.ListOffsetsTopic(TOPIC, wanted)]
        return kafka.ask(list_offsets.ListOffsetsRequest(topics=topics)).topics[0].partitions[0]

    for wanted in range(0, 720, 23):
        assert look_up(wanted).offset == next((n for n, t in enumerate(times) if t >= wanted), -1)
    earliest, newest, earliest_local, last_tiered = (look_up(-n).offset for n in range(2, 6))
    assert (earliest, newest) == (0, times.index(max(times)))
    assert earliest_local == last_tiered + 1 == world.local_start() > 0


@pytest.mark.long
def test_many_partitions_are_read_through_a_small_cache_without_waste(make_world, monkeypatch):
    monkeypatch.setattr("streamlog.storage.tier.blocks.BLOCK_BYTES", 1)
    limit_bytes = 96 * 5_200  # The default has room for as many blocks.
    monkeypatch.setattr(
        "streamlog.node.parts.RemoteCache", lambda s, _: RemoteCache(s, limit_bytes)
    )
    world = make_world()
    world.complete(world.admin.add_partitions(TOPIC, 80))
    for number in range(80):
        world.write(7, value=random.Random(number).randbytes(5_000), partition=number)
    world.run(5)
    cache = world.parts(1).data.remote_cache
    cache.store.read_bytes = 0
    assert len(world.read()) == 560
    assert 0 < cache.used_bytes <= limit_bytes
    assert cache.store.read_bytes < 1.3 * sum(map(len, world.store.contents.values()))
    world.wait(lambda: cache.used_bytes == 0)


def test_retention_and_trims_delete_objects(make_world):
    world = make_world()
    world.fill(30)
    world.complete(world.admin.trim({PAIR: 17}))
    world.run(2)
    assert (world.read(), len(world.objects())) == (world.written[17:], 8)
    world.configure({"retention.bytes": "50000"})
    world.run(2)
    assert (world.read(), len(world.objects())) == (world.written[90:], 3)
    world.configure({"retention.ms": "1s"})
    world.run(3)
    assert (world.read(), world.objects()) == ([], [])
    world.configure({"retention.ms": "1d", "retention.bytes": "-1"})
    world.fill()
    assert (world.read(), len(world.objects())) == (world.written[150:], 3)


def test_a_queue_holds_records_in_the_store_and_gets_them_from_there(make_world):
    world = make_world({"retention.ms": "1s"})
    settings = {"hold.retention": "true"}
    world.complete(world.admin.create_queue("q", topic=TOPIC, settings=settings))
    world.fill(wait_s=3)
    world.kill(1)
    world.revive(1)
    assert world.local_start() == 60
    lines = world.type("streamlog queue receive q -n 60 --then ack --format '%o\\n'")
    assert sorted(int(each) for each in lines.splitlines() if each.isdecimal()) == list(range(60))
    world.wait(lambda: not world.objects())


def test_an_open_transaction_stays_on_the_disk_and_an_aborted_one_is_left_out(make_world):
    world = make_world()

    async def abort_later():
        producer = world.client.producer(transactional_id="t", compression="none")
        with suppress(KeyError):
            async with producer.transaction() as transaction:
                await transaction.send(TOPIC, b"aborted value")
                await asyncio.sleep(5)
                raise KeyError

    world.start(abort_later())
    world.wait(lambda: world.replica(1).readable_end == 1)
    world.fill()
    assert world.objects() == []
    world.fill(wait_s=5)
    assert world.local_start() > 61
    assert (world.read(), world.store_has(b"aborted value")) == (world.written, False)
    assert world.complete(world.admin.describe_replicas(TOPIC))[0].has_holes


def test_records_stay_on_the_disk_while_their_ids_count(make_world):
    world = make_world({"deduplication.window.ms": "10s"})
    first = world.write(record_id="once")
    world.fill()
    world.kill(1)
    world.revive(1)
    assert (world.objects(), world.write(record_id="once")) == ([], first)
    world.wait(lambda: world.local_start() > 0)


def test_an_erasure_rewrites_only_the_objects_that_have_the_key(make_world, monkeypatch):
    monkeypatch.setattr(change, "OBJECTS_PER_CHANGE_MAX", 2)
    world = make_world()
    world.fill()
    world.write(key=b"rare key")
    world.fill()
    before = set(world.objects())
    assert world.store_has(b"rare key")
    world.await_erasure(world.erase(b"rare key"))
    assert (len(before - set(world.objects())), world.store_has(b"rare key")) == (1, False)
    world.await_erasure(world.erase(b"key-3"))
    assert not world.store_has(b"key-3")
    world.fill()  # Later records of the key stay.
    assert world.read() == world.written


def test_a_higher_rate_of_the_cleaner_ends_the_pause_between_erasures(make_world, monkeypatch):
    erase = change.TierChange.erase

    async def erase_in_large_objects(self):
        return await erase(self) + (1 << 27)  # This is worth half an hour at the first rate.

    monkeypatch.setattr(change.TierChange, "erase", erase_in_large_objects)
    world = make_world(cleaner_bytes_per_second=65_536)
    world.fill()
    world.await_erasure(world.erase(b"key-1"))
    receipt = world.erase(b"key-2")
    world.run(5)
    assert world.store_has(b"key-2")
    settings = world.parts(1).data.cleaner._settings
    settings.apply(replace(settings.current, cleaner_bytes_per_second=1 << 30))
    world.await_erasure(receipt)


def test_a_deleted_topic_leaves_the_store_and_other_clusters_stay(make_world, monkeypatch):
    monkeypatch.setattr(garbage, "SWEEP_INTERVAL_MS", 3_000)
    world = make_world()
    world.fill()
    contents, late = world.store.contents, world.objects()[0]
    foreign = {"f" * 32 + name[32:]: content for name, content in contents.items()}
    contents |= foreign
    world.complete(world.admin.delete_topic(TOPIC))
    world.run(2)
    assert world.objects() == sorted(foreign)[:3]
    contents[late] = b"a write that arrives late"
    world.run(4)
    assert contents == foreign


def test_switching_off_keeps_the_objects_and_compaction_waits_for_them(make_world):
    world = make_world()
    world.fill()
    objects, moved = world.objects(), world.local_start()
    world.configure({**OFF, "cleanup.policy": "compact", "max.compaction.lag.ms": "1s"})
    world.fill(wait_s=3)
    assert (world.objects(), world.read()) == (objects, world.written)
    assert "still has records in the object store" in world.type("streamlog topic describe orders")
    world.complete(world.admin.trim({PAIR: moved}))
    world.run(3)
    world.configure({**TIERED, "cleanup.policy": "delete"})
    world.fill()
    assert (world.read(), world.replica(1).log.records.history.files) == (world.written[115:], ())


def test_topic_describe_counts_the_store_apart_from_the_disks(make_world):
    world = make_world()
    world.fill()
    described = json.loads(world.type("streamlog topic describe orders -o json"))
    size_bytes = sum(len(world.store.contents[name]) for name in world.objects())
    (tier,) = described["tiers"]
    assert (described["records"], tier["remote_bytes"], tier["object_count"]) == (60, size_bytes, 3)
    assert "in the object store, shared" in world.type("streamlog topic describe orders")


@pytest.mark.exhaustive
def test_a_lookup_among_thousands_of_objects_takes_few_requests(make_world, monkeypatch):
    monkeypatch.setattr("streamlog.storage.tier.blocks.BLOCK_BYTES", 1)
    monkeypatch.setattr(change, "OBJECT_BYTES", 1)
    world = make_world({"retention.ms": "-1"})
    world.fill(3_000, wait_s=60, timestamps=itertools.count(1))
    assert len(world.objects()) > 2_990
    gets = world.store.counts["get"]
    assert "7776" in world.type("streamlog offsets orders --at 1970-01-01T00:00:07.777Z -o json")
    assert world.store.counts["get"] - gets <= 4
    assert world.read() == world.written
    world.configure({"retention.bytes": "1"})
    world.wait(lambda: not world.objects())


def test_a_cluster_without_a_store_refuses_the_setting(make_world):
    world = make_world(1, kind=DoctorWorld)
    for config in (TIERED, kafka_prefixed_overrides(TIERED)):
        with pytest.raises(ClientError, match=r"set remote\.storage\.location on every node"):
            world.complete(world.admin.create_topic("new", config=config))
    assert [each.name for each in world.complete(world.admin.list_topics())] == [TOPIC]


@pytest.mark.parametrize("written", [dict, kafka_prefixed_overrides])
@pytest.mark.parametrize(
    ("more", "version", "why"),
    [
        ({"cleanup.policy": "compact,delete"}, 13, "cannot have both"),
        ({}, 12, "cluster version 13"),
    ],
)
def test_the_setting_is_refused_where_it_cannot_work(written, more, version, why):
    with pytest.raises(StreamlogError, match=why):
        apply_override_changes((), written(TIERED) | more, (), version)


def test_kafkas_clients_set_and_see_the_settings():
    wanted = TIERED | {"local.retention.ms": "-2", "local.retention.bytes": "5"}
    del wanted["segment.bytes"]
    _, config = apply_override_changes((), kafka_prefixed_overrides(wanted), (), 13)
    assert (config.local_retention_ms, config.local_retention_bytes) == (-1, 5)
    assert wanted.items() <= config_to_kafka_settings(config, 3).items()
