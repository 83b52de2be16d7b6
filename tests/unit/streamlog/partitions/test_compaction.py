"""Compaction, exact trims and erasure on whole nodes in virtual time."""

import asyncio
import random
from dataclasses import replace

import pytest

from jepsen_like.sim.ports.network import SimNetwork
from jepsen_like.sim.ports.scheduler import silence
from replication.errors import LogCorrupt, OffsetOutOfRange
from streamlog.extensions import compiled_sieve
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions import cleaner
from streamlog.storage.group import cleaning
from streamlog.storage.history.history_copy import OutgoingHistory
from tests.support.simulated.compacted_world import RARE_HEARTBEATS, CompactedWorld
from tests.support.tiers import tiered

NOT_COMPACTED = {"cleanup.policy": "delete", "max.compaction.lag.ms": None}


@pytest.fixture
def make_world():
    worlds = []

    def make(*arguments, **options):
        worlds.append(CompactedWorld(*arguments, **options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


def fill(world, keys=40, batches=12, size=300, first=0):
    """Write random keys with values that do not compress, and return all the records."""
    rng, written = random.Random(first), []
    for _ in range(batches):
        pairs = [(b"k%d" % (first + rng.randrange(keys)), rng.randbytes(size)) for _ in range(20)]
        written += [(at, *pair) for at, pair in zip(world.put(*pairs), pairs, strict=True)]
    return written


def latest(written):
    return sorted({key: (at, key, value) for at, key, value in written}.values())


def files(world, number, part):
    group = f"groups/{world.replica(number).creation.group_id:016x}/"
    return [path for path in world.node(number).disk.files() if group in path and part in path]


def installs(world, number):
    return world.parts(number).raft.counters.installs_received


@pytest.mark.parametrize("slot_bits", tiered([12, 2, 0], quick=1))
def test_every_replica_keeps_the_latest_record_of_each_key_at_its_offset(make_world, slot_bits):
    world, written = make_world(nodes=3, slot_bits=slot_bits), []
    for _ in range(3):
        written += fill(world)
        world.run(5)
        assert [world.records(number) for number in world.up()] == [latest(written)] * 3
        world.restart()
    assert world.records() == latest(written)
    assert world.replica(world.leader()).start == 0
    assert [installs(world, number) for number in world.up()] == [0, 0, 0]


@pytest.mark.long
def test_compaction_frees_the_disk_of_every_replica(make_world):
    world = make_world(nodes=3)
    fill(world, keys=2)
    world.run(5)
    for number in world.up():
        disk = world.node(number).disk
        assert sum(len(disk.content(path)) for path in files(world, number, ".segment")) < 4_000


def test_more_keys_than_fit_into_memory_take_several_passes(make_world):
    world = make_world({"max.compaction.lag.ms": None, **NOT_COMPACTED}, cleaner_memory_bytes=1024)
    written = fill(world, keys=100)
    world.configure(cleanup_policy="compact")
    world.run(20)
    assert world.records() == latest(written)
    assert world.parts(1).data.cleaner.passes > 3


def test_nothing_is_compacted_before_a_segment_is_closed_or_within_the_minimum_lag(make_world):
    world = make_world(
        {"max.compaction.lag.ms": None, "min.compaction.lag.ms": "1m"}, **RARE_HEARTBEATS
    )
    written = fill(world, batches=1)
    world.run(120)
    written += fill(world)
    world.run(50)
    assert [each for each in world.records() if each[0] >= 20] == written[20:]
    world.run(15)
    assert world.records() == latest(written)


def test_only_records_within_the_ordered_range_replace_older_ones(make_world):
    """A later record may be uncommitted, and would then take the key's last value with it."""
    world = make_world({"min.compaction.lag.ms": "10s", "max.compaction.lag.ms": "10s"})
    world.put((b"k", b"1"), (b"k", b"2"))
    world.run(9)
    world.put((b"filler", random.Random(0).randbytes(20_000)))  # It closes the segment.
    world.put((b"k", b"3"))
    world.run(4)
    assert [value for _, key, value in world.records() if key == b"k"] == [b"2", b"3"]


def test_the_dirty_ratio_decides_when_to_compact_again(make_world):
    world = make_world({"max.compaction.lag.ms": None, "min.cleanable.dirty.ratio": "0.4"})
    written = fill(world, keys=10_000)
    world.run(5)
    passes = world.parts(1).data.cleaner.passes
    written += fill(world, batches=3)
    world.run(5)
    assert world.parts(1).data.cleaner.passes == passes
    written += fill(world)
    world.run(5)
    assert len(world.records()) < len(written)


@pytest.mark.long
def test_a_tombstone_stays_for_its_retention_and_then_goes(make_world):
    world = make_world({"delete.retention.ms": "20s"}, nodes=3)
    world.put((b"gone", b"1"), (b"gone", None), (b"kept", b"2"))
    world.run(38)  # The grace period and the retention take 20 seconds each.
    assert world.records() == [(1, b"gone", None), (2, b"kept", b"2")]
    world.run(10)
    assert [world.records(number) for number in world.up()] == [[(2, b"kept", b"2")]] * 3


def test_the_last_record_stays_until_another_follows_even_if_it_is_a_tombstone(make_world):
    world = make_world({"delete.retention.ms": "1s"})
    world.put((b"a", None), (b"b", None))
    world.run(8)
    end = world.replica(1).log.end
    world.run(3)
    assert (world.records(), world.replica(1).log.end) == ([(1, b"b", None)], end)
    world.put((b"c", b"1"))
    world.run(5)
    assert world.records() == [(2, b"c", b"1")]


@pytest.mark.long
def test_a_deleted_key_does_not_come_back_from_a_replica_that_was_away(make_world, monkeypatch):
    monkeypatch.setattr(cleaner, "FOLLOWER_WAIT_MS", 2_000)
    world = make_world({"delete.retention.ms": "2s"}, nodes=3)
    written = [(world.put((b"gone", b"old"))[0], b"gone", b"old"), *fill(world, keys=1_000)]
    world.run(5)
    world.stop(away := world.follower())
    world.put((b"gone", None))
    written = [*written[1:], *fill(world, first=5_000)]
    world.run(12)
    world.start(away)
    world.run(10)
    assert installs(world, away) == 1
    assert len(files(world, away, ".history/0")) > 3
    for _ in range(2):
        assert world.records(away) == latest(written)
        world.restart()


@pytest.mark.long
def test_a_copy_whose_history_ends_early_is_not_installed(make_world, monkeypatch):
    monkeypatch.setattr(cleaner, "FOLLOWER_WAIT_MS", 1_000)
    world = make_world(nodes=3)
    world.stop(away := world.follower())
    written = fill(world, keys=1_000)
    world.run(6)
    read = OutgoingHistory.read

    async def without_the_last_file(copy, max_bytes):
        return await read(copy, max_bytes) if len(copy._unsent_files) > 1 else b""

    monkeypatch.setattr(OutgoingHistory, "read", without_the_last_file)
    world.start(away)
    world.wait(lambda: bool(files(world, away, ".history/0")))
    world.run(2)
    assert installs(world, away) == 0
    monkeypatch.setattr(OutgoingHistory, "read", read)
    world.run(10)
    assert (installs(world, away), world.records(away)) == (1, latest(written))


def interrupted_copy(make_world, monkeypatch):
    """Cut a returning replica off after three files of its copy. Also return the offsets that are sent."""
    monkeypatch.setattr(cleaner, "FOLLOWER_WAIT_MS", 1_000)
    world = make_world({"delete.retention.ms": "2s"}, nodes=3)
    world.stop(away := world.follower())
    written = fill(world, keys=1_000)
    world.run(6)
    read, sent = OutgoingHistory.read, []

    async def slowly(copy, max_bytes):
        await asyncio.sleep(0.1)
        if len(sent) == 3:
            for other in (1, 2, 3):
                world.fabric.block(f"node{other}", f"node{away}")
        sent.append(copy._offset)
        return await read(copy, max_bytes)

    monkeypatch.setattr(OutgoingHistory, "read", slowly)
    world.start(away)
    world.wait(lambda: len(sent) > 3)
    return world, away, written, sent


@pytest.mark.long
@pytest.mark.parametrize(
    "can_skip", [True, False], ids=["new leader", "leader of an older release"]
)
def test_an_interrupted_copy_continues_within_its_history(make_world, monkeypatch, can_skip):
    world, away, written, sent = interrupted_copy(make_world, monkeypatch)
    if not can_skip:
        monkeypatch.setattr(OutgoingHistory, "skip_to", lambda *_: None)
    world.run(40)
    world.fabric.unblock_all()
    world.run(20)
    assert (installs(world, away), sent.count(sent[1])) == (1, 1 if can_skip else 2)
    world.restart()
    assert world.records(away) == latest(written)


@pytest.mark.long
def test_an_interrupted_copy_is_not_joined_to_a_later_history(make_world, monkeypatch):
    world, away, written, sent = interrupted_copy(make_world, monkeypatch)
    world.run(40)
    gone = latest(written)[0][1]
    world.put((gone, None))
    written = [*(each for each in written if each[1] != gone), *fill(world, first=5_000)]
    world.run(20)
    before = len(sent)
    world.fabric.unblock_all()
    world.run(20)
    assert len(set(sent[before:])) == len(sent[before:])  # The first attempt has succeeded.
    assert (installs(world, away), world.records(away)) == (1, latest(written))


@pytest.mark.long
def test_the_part_of_a_copy_that_nobody_continues_is_deleted(make_world, monkeypatch):
    world, away, _, _ = interrupted_copy(make_world, monkeypatch)
    world.run(60)
    assert files(world, away, ".history/0")
    world.run(150)
    assert not files(world, away, ".history/0")


def test_a_replica_that_returns_soon_needs_no_copy(make_world):
    world = make_world(nodes=3)
    world.stop(away := world.follower())
    written = fill(world)
    world.run(30)
    world.start(away)
    world.run(10)
    assert (installs(world, away), world.records(away)) == (0, latest(written))


@pytest.mark.long
def test_a_replica_serves_no_value_whose_tombstone_others_may_have_removed(make_world):
    world = make_world({"delete.retention.ms": "2s"}, nodes=3)
    slow = world.follower()
    slow_cleaner = world.parts(slow).data.cleaner
    slow_cleaner._pacer.charge(30 * slow_cleaner._settings.current.cleaner_bytes_per_second)
    world.put((b"gone", b"old"), (b"gone", None), (b"new", b"0"))
    world.run(15)
    assert world.records() == [(2, b"new", b"0")]
    with pytest.raises(StreamlogError) as refused:
        world.records(slow)
    assert refused.value.reason is Reason.OFFSET_NOT_AVAILABLE
    world.put((b"new", b"1"))
    world.run(1)
    assert b"new" in world.at(slow, world.replica(slow).read(3, 1_000))
    world.run(20)
    assert world.records(slow) == [(3, b"new", b"1")]


@pytest.mark.long
@pytest.mark.parametrize("damaged", [".segment", "manifest"])
def test_a_damaged_history_is_never_served_and_is_replaced_as_a_whole(make_world, damaged):
    world = make_world(nodes=3)
    written = fill(world, keys=1_000)
    world.run(5)
    number = world.follower()
    path = next(path for path in files(world, number, ".history/") if path.endswith(damaged))
    world.node(number).disk.flip_bits(path, 100)
    if damaged == ".segment":
        with pytest.raises(LogCorrupt):
            world.records(number)
    else:
        world.stop(number)
        world.start(number)
    world.run(8)
    assert (installs(world, number), world.records(number)) == (1, latest(written))
    assert not world.parts(number).store.damage.unrepaired


def test_a_lost_history_is_an_error_and_not_a_gap(make_world):
    world = make_world()
    fill(world)
    world.run(5)
    (path,) = files(world, 1, "manifest")
    world.stop(1)
    world.node(1).disk.flip_bits(path, 30)
    world.start(1)
    world.run(5)
    with pytest.raises(LogCorrupt, match="has no records from offset 0 to 240"):
        world.records()
    assert files(world, 1, ".history/0")


@pytest.mark.parametrize("damaged", [".segment", "manifest"])
def test_a_trim_gives_up_the_damaged_part_of_an_only_replica(make_world, damaged):
    world = make_world()
    written = fill(world, keys=1_000_000)
    world.run(5)
    path = next(path for path in files(world, 1, ".history/") if path.endswith(damaged))
    world.node(1).disk.flip_bits(path, 100)
    world.restart()
    with pytest.raises(LogCorrupt):
        world.records()
    (report,) = world.parts(1).store.damage.unrepaired.values()
    start = world.trim(world.replica(1).creation.offset_at(report.end))
    assert report.offsets == {"start": 0, "end": start}
    written += fill(world, keys=1_000_000, first=1_000_000)
    world.run(5)
    assert (world.records(), world.parts(1).store.damage.unrepaired) == (written[start:], {})
    assert start == 240 if damaged == "manifest" else 0 < start < 240


@pytest.mark.long
@pytest.mark.parametrize("damaged", [".segment", "manifest"])
def test_scrubbing_finds_damage_in_a_history(make_world, damaged):
    world = make_world(nodes=3, scrub_interval_ms=10_000)
    written = fill(world)
    world.run(5)
    number = world.follower()
    path = next(path for path in files(world, number, ".history/") if path.endswith(damaged))
    world.node(number).disk.flip_bits(path, 100)
    world.run(30)
    assert installs(world, number) == (damaged == ".segment")
    world.restart()
    assert (world.records(number), installs(world, number)) == (latest(written), 0)


def test_records_are_found_by_time_and_by_offset_across_holes(make_world):
    world = make_world()
    now_ms = world.parts(1).clock.wall_ms()
    sent = [
        {"key": key, "value": b"v", "timestamp_ms": now_ms + n}
        for n, key in enumerate([b"a", b"b", b"a"])
    ]
    world.call("Publish", world.admin, topic="c", records=sent)
    world.run(5)
    world.call(
        "Publish", world.admin, topic="c", records=[{"key": b"c", "timestamp_ms": now_ms + 9}]
    )
    partition = world.replica(1)
    found = [world.at(1, partition.offset_for_timestamp(now_ms + n)) for n in (0, 2, 3)]
    assert found == [(1, now_ms + 1), (2, now_ms + 2), (3, now_ms + 9)]
    assert world.at(1, partition.record_at(0)) == (1, now_ms + 1)


@pytest.mark.long
@pytest.mark.parametrize("config", [NOT_COMPACTED, {}], ids=["log", "history"])
def test_a_trim_inside_a_batch_hides_exactly_the_records_before_it(make_world, config):
    world = make_world(config, nodes=3)
    written = fill(world, keys=1_000_000)
    world.run(5)
    assert (world.trim(107), world.trim(50)) == (107, 107)
    for _ in range(2):
        world.run(5)
        for number in world.up():
            assert world.records(number) == written[107:]
        leader = world.replica(world.leader())
        assert world.at(world.leader(), leader.data_start()) == 107
        assert world.at(world.leader(), leader.offset_for_timestamp(0))[0] == 107
        with pytest.raises(OffsetOutOfRange):
            leader.has_data_at(106)
        world.restart()
    assert (world.trim(240), world.put((b"new", b"1"))) == (240, [240])
    world.run(5)
    assert [world.records(number) for number in world.up()] == [[(240, b"new", b"1")]] * 3


@pytest.mark.long
@pytest.mark.parametrize(("policy", "expires"), [("compact", False), ("compact,delete", True)])
def test_retention_applies_only_if_the_policy_deletes(make_world, policy, expires):
    world = make_world({"cleanup.policy": policy, "retention.ms": "10s"}, nodes=3)
    old = fill(world, batches=1)
    for _ in range(9):  # The small history is rewritten again and again.
        world.run(3)
        new = fill(world, batches=1, keys=1, first=100)
    world.run(3)
    for number in world.up():
        assert world.records(number) == latest(new if expires else old + new)


def test_small_batches_of_an_uncompacted_topic_are_merged_on_request(make_world):
    world = make_world({**NOT_COMPACTED, "merge.batches": "true", "segment.ms": "5s"})
    written = [(world.put((b"same", b"v" * 100))[0], b"same", b"v" * 100) for _ in range(50)]
    world.run(10)
    (merged,) = world.headers()
    assert (world.records(), merged.frame_bytes < 1_000) == (written, True)
    world.configure(cleanup_policy="compact")
    world.run(10)
    assert world.records() == written[-1:]


def test_a_producer_and_record_ids_are_remembered_across_a_cleaning(make_world):
    world = make_world({"deduplication.window.ms": "1m"})
    record = {"key": b"k", "value": b"1", "record_id": b"id"}
    world.call("Publish", world.admin, topic="c", records=[record])
    world.put((b"k", b"2"), (b"other", b"3"))
    world.at(1, world.replica(1).orders.erase_keys([b"other"], b"salt"))
    world.run(5)
    world.restart()
    (again,) = world.call("Publish", world.admin, topic="c", records=[record]).results
    assert (again.offset, len(world.records())) == (0, 2)
    world.run(65)
    assert world.records() == [(1, b"k", b"2")]


def test_a_queue_that_holds_retention_back_holds_compaction_back_too(make_world):
    world = make_world()
    world.create(bindings=[{"topic": "c"}], hold_retention="true")
    written = fill(world, keys=2, batches=2)
    world.run(10)
    assert world.records() == written
    assert world.settle("ACK", world.receive()) == "OK"
    world.run(10)
    assert world.records() == latest(written)


@pytest.mark.long
@pytest.mark.parametrize("config", [NOT_COMPACTED, {}], ids=["log", "history"])
def test_an_erasure_removes_the_earlier_records_of_a_key_from_every_replica(make_world, config):
    world = make_world({**config, "compression.type": "none"}, nodes=3)
    world.stop(away := world.follower())
    world.put((b"secret-key", b"secret-value"), (b"other", b"1"))
    world.run(5)
    position = world.at(
        world.leader(), world.replica(world.leader()).orders.erase_keys([b"secret-key"], b"salt")
    )
    world.put((b"later", b"2"))
    world.start(away)
    world.wait(lambda: all(world.replica(n).log.records.has_erased(position) for n in world.up()))
    for number in world.up():
        disk = world.node(number).disk
        assert not any(b"secret" in disk.content(path) for path in files(world, number, ""))
    world.put((b"secret-key", b"new"))
    world.run(5)
    kept = [(1, b"other", b"1"), (2, b"later", b"2"), (3, b"secret-key", b"new")]
    assert [world.records(number) for number in world.up()] == [kept] * 3


def test_the_cleaner_keeps_to_its_rate(make_world):
    world = make_world(NOT_COMPACTED, cleaner_bytes_per_second=65_536)
    fill(world, keys=1_000_000, batches=20, size=2_000)
    world.configure(cleanup_policy="compact")
    world.run(15)
    assert 0.8 < world.parts(1).data.cleaner.read_bytes / (15 * 65_536) < 1.2


def test_a_higher_rate_ends_the_pause_of_the_cleaner(make_world):
    world = make_world(NOT_COMPACTED, cleaner_bytes_per_second=65_536)
    fill(world, keys=1_000_000, batches=2, size=30_000)  # Each batch is worth nine seconds.
    world.configure(cleanup_policy="compact")
    cleaner = world.parts(1).data.cleaner
    world.wait(lambda: cleaner.read_bytes > 0)
    world.run(1)
    settings = cleaner._settings
    settings.apply(replace(settings.current, cleaner_bytes_per_second=1 << 30))
    world.run(2)
    assert cleaner.passes > 0


@pytest.mark.skipif(compiled_sieve.codec is None, reason="Only the compiled table reserves memory.")
def test_the_key_map_gets_its_memory_at_the_same_rate(make_world, monkeypatch):
    monkeypatch.setattr(cleaning, "TOUCH_BYTES", 16_384)
    world = make_world(NOT_COMPACTED, cleaner_bytes_per_second=65_536)
    for _ in range(10):  # The table takes 48 bytes for each record, and so 7 seconds.
        world.put(*((b"%d" % number, b"") for number in range(1_000)))
    world.configure(cleanup_policy="compact")
    cleaner = world.parts(1).data.cleaner
    world.wait(lambda: bool(cleaner.backlog))
    world.run(5)
    assert cleaner.read_bytes == 0
    world.wait(lambda: cleaner.passes > 0)


def test_compressed_records_count_against_the_rate_at_their_full_size(make_world):
    config = {**NOT_COMPACTED, "compression.type": "zstd", "segment.ms": "1000"}
    world = make_world(config, cleaner_bytes_per_second=65_536)
    for _ in range(4):
        world.put(*((b"k%d" % number, bytes(8_192)) for number in range(8)))
    world.configure(cleanup_policy="compact")
    world.wait(lambda: world.parts(1).data.cleaner.passes > 0)
    assert world.parts(1).data.cleaner.read_bytes >= 2 * 4 * 65_536


def test_a_topic_can_be_deleted_while_it_is_cleaned(make_world):
    world = make_world(NOT_COMPACTED, cleaner_bytes_per_second=65_536)
    fill(world, keys=1_000_000, size=1_000)
    group = f"groups/{world.replica(1).creation.group_id:016x}"
    world.configure(cleanup_policy="compact")
    world.wait(lambda: bool(files(world, 1, ".history/0")))
    world.call("DeleteTopic", world.admin, name="c")
    world.run(10)
    assert [path for path in world.node(1).disk.files() if group in path] == []
    assert not world.parts(1).data.cleaner.backlog


@pytest.mark.long
def test_a_leader_that_may_have_missed_a_change_of_the_policy_deletes_nothing(make_world):
    world = make_world({**NOT_COMPACTED, "retention.ms": "10s"}, nodes=3)
    written = fill(world, keys=1_000_000, batches=1)
    leader = world.parts(world.leader())

    async def stop_hearing_metadata():
        leader.cluster.runtime.group.stop(None)

    world.at(world.leader(), stop_hearing_metadata())
    world.run(3)
    world.call(
        "AlterTopic", world.admin, world.follower(), name="c", set={"cleanup.policy": "compact"}
    )
    world.run(10)
    assert (world.parts(world.leader()), world.records()) == (leader, written)


@pytest.mark.long
def test_a_topic_can_be_deleted_while_its_history_is_being_copied(make_world, monkeypatch):
    monkeypatch.setattr(cleaner, "FOLLOWER_WAIT_MS", 1_000)
    world = make_world(nodes=3)
    world.stop(away := world.follower())
    fill(world, keys=1_000_000, batches=40)
    world.run(8)
    group_id = world.replica(leader := world.leader()).creation.group_id
    world.start(away)
    world.wait(lambda: bool(files(world, away, ".history/0")))
    world.at(away, world.parts(away).raft.remove(group_id))  # A deletion's timing is hard to hit.
    world.call("DeleteTopic", world.admin, leader, name="c")
    world.run(3)
    assert world.node(away).is_serving
    assert [path for path in world.node(away).disk.files() if f"/{group_id:016x}/" in path] == []


@pytest.mark.long
def test_a_forced_recovery_keeps_the_history_and_reports_its_start(make_world):
    world = make_world(nodes=3)
    written = fill(world)
    world.run(5)
    world.stop(2, 3)
    world.run(10)
    with_node_certificate = SimNetwork(world.fabric, "operator", world.loop, node_id=1)
    world.channels[1] = with_node_certificate.connect(world.node(1).address)
    answer = world.call("ForceRecoverPartition", "", topic="c", node_id=1, accept_data_loss="c/0")
    assert (answer.start_offset, answer.end_offset, world.records()) == (0, 240, latest(written))


def test_a_file_that_has_lost_all_its_records_does_not_count_as_expired(make_world):
    world = make_world({"cleanup.policy": "compact,delete"})
    written = fill(world, keys=2)
    world.run(5)
    assert (world.replica(1).start, world.records()) == (0, latest(written))


def test_offsets_expire_by_the_age_of_their_removed_records_too(make_world):
    world = make_world({"cleanup.policy": "compact,delete", "retention.ms": "1h"})
    old = {"key": b"old", "value": b"1", "timestamp_ms": world.parts(1).clock.wall_ms() - 7_200_000}
    world.call("Publish", world.admin, topic="c", records=[old, {"key": b"new", "value": b"2"}])
    world.at(1, world.replica(1).orders.erase_keys([b"new"], b"salt"))
    world.run(5)
    assert (world.replica(1).start, world.records()) == (0, [(0, b"old", b"1")])


def test_a_queue_skips_the_waiting_messages_that_were_compacted_in_one_call(make_world):
    world = make_world()
    world.create(bindings=[{"topic": "c"}])
    written = fill(world, keys=3, batches=5, size=5)
    world.run(5)
    world.parts(1).queues.evict_topic(world.topic_id)
    assert world.status().ready == 100
    assert [each.offset for each in world.receive(1)] == [latest(written)[0][0]]
    status = world.status()
    assert (status.ready, status.totals.deleted, status.totals.deliveries) == (2, 97, 2)
