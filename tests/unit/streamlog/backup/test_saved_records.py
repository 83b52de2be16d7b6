"""A restored partition has the records that readers saw at the cut, whatever the cluster did since."""

from random import Random

import pytest

from streamlog.backup import erasures, frames
from streamlog.cli.backup.restore import _print_restore_summary
from streamlog.cli.output import OutputFormat
from streamlog.cluster import membership_rules
from streamlog.tools.backup import partition_copy
from streamlog.tools.backup.repository import manifest_name
from tests.support.simulated.compacted_world import EAGER

FORGETFUL = {**EAGER, "delete.retention.ms": "500"}


def table(records):
    return {key: value for key, value in {key: value for _, key, value in records}.items() if value}


def erase(world, *keys, topic="c"):
    world.complete(world.client.admin().erase_keys(topic, keys))


@pytest.mark.parametrize("slot_bits", [0, 12])
def test_records_of_both_formats_come_back_whole_at_their_offsets(make_world, slot_bits):
    world = make_world(slot_bits=slot_bits)
    world.put((b"trimmed", b"0"), (b"k", b"1"), (b"tombstone", None))
    world.trim(world.read()[1][0])
    world.restart()  # In an older topic, the election takes an offset.
    world.send({"value": b"2", "headers": [{"name": "h", "value": b"v"}]}, topic="c")
    producer = world.producer()
    for commit in (False, True):
        producer.write(b"Kafka's format")
        producer.end(commit)
    world.save()

    target = make_world(source=world)
    target.restore()
    target.restart()
    fields = "offset", "key", "value", "headers", "timestamp_ms"
    found = [
        [[getattr(r, name) for name in fields] for r in each.whole_records("c")]
        for each in (world, target)
    ]
    assert found[0] == found[1]
    assert len(found[0]) == 4
    assert target.topics()["c"].items() - world.topics()["c"].items() == {
        ("restore.id", target.topics()["c"]["restore.id"])
    }
    target.topic_id = target.id_of("c")
    assert target.put((b"k", b"next")) == [world.replica(1).readable_end]


def test_a_new_producer_with_an_old_id_is_not_taken_for_a_retry(make_world, world):
    async def send(at, value):
        await at.client.producer().send("c", value)

    world.complete(send(world, b"old"))
    world.save()
    target = make_world(source=world)
    target.restore()
    target.complete(send(target, b"new"))
    assert target.read() == [(0, None, b"old"), (1, None, b"new")]
    target.topic_id = target.id_of("c")
    assert target.headers()[-1].producer_id == world.headers()[0].producer_id


def test_each_backup_copies_only_what_is_new_and_restores_on_its_own(world):
    states = []
    for number in range(3):
        world.put((b"k", Random(number).randbytes(50_000)))
        assert 50_000 < world.save().written_bytes < 55_000
        states.append(world.read())
    world.call("AddPartitions", world.admin, name="c", partition_count=2)
    assert world.save().written_bytes < 5_000
    assert [world.saved(number=number) for number in (1, 2, 3, 4)] == [*states, states[-1]]


def test_many_small_backups_keep_the_manifest_short(world):
    saver = world.saver()
    for number in range(50):
        world.put((b"k", b"%d" % number))
        manifest = world.complete(saver.save()).manifest
    assert len(manifest.topics[0].partitions[0].chunks) <= 20
    assert world.saved() == world.read()


def test_an_empty_partition_with_a_huge_start_keeps_it(world):
    manifest = world.save().manifest
    bounds = manifest.topics[0].topic.partitions[0]
    bounds.start = bounds.end = 10**12
    del world.store.content[manifest_name(1)]
    world.complete(world.repository.commit_manifest(manifest))
    world.delete("c")
    world.restore(topics=["c"])
    world.send(b"next", topic="c")
    world.restart()
    assert world.read() == [(10**12, None, b"next")]


def test_a_key_that_is_replaced_and_compacted_after_the_cut_is_not_lost(make_world):
    world = make_world(EAGER)
    # Large batches keep their bounds, so only the node's report shows that they were cleaned.
    large = [(b"large-%d" % n, bytes(200_000)) for n in range(2)]
    world.put((b"k", b"old"))
    world.put(large[0])

    def replace():
        world.put(large[1])
        world.put((b"k", b"new"))
        world.run(5)

    world.save_around(replace)
    assert table(world.saved())[b"k"] == b"new"


def test_a_deleted_key_stays_deleted_although_no_backup_saw_its_tombstone(make_world):
    world = make_world(FORGETFUL)
    world.put((b"k", b"deleted later"))
    world.save()
    world.put((b"k", None), (b"last", b"v"))
    world.run(10)
    assert world.read() == [(2, b"last", b"v")]
    world.save()
    assert world.saved() == world.read()


def test_a_backup_continues_inside_a_batch_that_was_merged_since(make_world):
    world = make_world(EAGER)
    world.put((b"a", b"1"))
    world.save()
    world.put((b"b", b"2"))
    world.run(5)
    assert len(world.headers()) == 1
    world.save()
    assert world.saved() == [(0, b"a", b"1"), (1, b"b", b"2")]


def test_the_copy_of_a_compacted_topic_does_not_grow_forever(make_world, monkeypatch):
    monkeypatch.setattr(partition_copy, "CHUNK_BYTES", 1_000)
    world = make_world(EAGER)
    for number in range(10):
        world.put((b"k", Random(number).randbytes(10_000)))
        world.run(4)
        chunks = world.save().manifest.topics[0].partitions[0].chunks
        assert len(chunks) <= 5


def test_a_trim_or_a_deletion_during_the_copy_leads_to_a_later_cut(world):
    world.put((b"k", b"1"))
    world.send(b"doomed")

    def remove():
        world.trim(world.put((b"k", b"2"))[0])
        world.delete("t")

    manifest = world.save_around(remove).manifest
    assert [each.topic.name for each in manifest.topics] == ["c", "dlq"]
    assert world.saved() == [(1, b"k", b"2")]


def test_offsets_of_another_recovery_epoch_are_copied_again(world):
    world.put((b"k", b"1"))
    saved = world.save().manifest.topics[0]
    before = saved.topic.partitions[0]
    after = type(before)(end=5, recovery_epoch=1)
    kept = [
        partition_copy.reusable_chunks(saved.partitions[0], before, now, compacts=False)
        for now in (before, after)
    ]
    assert [len(each.chunks) for each in kept] == [1, 0]


def test_an_erasure_applies_to_every_backup_but_not_to_later_records(make_world, world):
    world.put((b"secret-key", b"erased"), (b"other", b"kept"))
    world.save()
    erase(world, b"secret-key")
    kept = [(1, b"other", b"kept")]
    assert world.saved() == kept  # Only the cluster knows of the erasure so far.
    world.put((b"secret-key", b"later"))
    world.restart()
    world.save()

    target = make_world(source=world)
    assert target.saved(number=1) == kept
    assert target.saved(number=2) == [*kept, (2, b"secret-key", b"later")]
    world.save(full=True)
    assert target.saved(number=1) == kept


def test_a_dry_run_mentions_erasures_only_if_its_topics_have_some(world, capsys):
    def summary(topic, new_name):
        plan = world.restore(topics=[topic], new_name=new_name, kinds=())
        _print_restore_summary(plan, 0, OutputFormat.TABLE, dry_run=True)
        return capsys.readouterr().out

    world.put((b"k", b"erased"))
    world.save()
    assert summary("c", "before").endswith(": 1 topic, 1 record\n")
    erase(world, b"k")
    assert "skips the records of erased keys" in summary("c", "after")
    assert "erased" not in summary("t", "other")


def test_an_erasure_from_a_restored_topic_applies_to_its_backup(world):
    world.put((b"k", b"erased"))
    world.save()
    world.delete("c")
    world.restore(topics=["c"])
    erase(world, b"k")
    assert world.saved() == []


def test_erasures_that_the_cluster_has_forgotten_are_pointed_out(world, monkeypatch):
    monkeypatch.setattr(erasures, "ENTRIES_MAX", 1)
    world.put((b"a", b"1"), (b"b", b"2"), (b"c", b"3"))
    world.save()
    for key in (b"a", b"b"):
        erase(world, key)
    world.run(10)
    world.save()
    assert world.saved() == [(2, b"c", b"3")]
    assert "repeat them all" in world.restore(1, topics=["c"], new_name="old", kinds=()).notes[0]


def test_a_node_stores_only_intact_frames_and_only_in_a_topic_that_is_being_restored(world):
    def refusal(topic, data):
        return world.call(
            "RestoreFrames", world.admin, topic_id=world.id_of(topic), frames=data
        ).error.message

    world.configure(restore_in_progress="true")
    gap, lying = frames.empty_batch_draft(5), frames.empty_batch_draft(5)
    lying.record_count = 2
    assert "not being restored" in refusal("t", gap.frame(0, 1))
    assert "CRC32C" in refusal("c", gap.frame(0, 1).replace(b"\x31\x01", b"\x31\x02"))
    assert "ends at 5" in refusal("c", gap.frame(0, 1) + gap.frame(6, 1))
    assert "2 records" in refusal("c", lying.frame(0, 1))
    assert [refusal("c", gap.frame(0, 1)) for _ in range(2)] == ["", ""]
    assert world.replica(1).readable_end == 5


def test_a_restored_cluster_remembers_the_erasures_for_older_backups(
    make_world, world, monkeypatch
):
    world.put((b"k", b"erased"))
    world.save()
    elsewhere = dict(world.store.content)
    erase(world, b"k")
    world.save()
    new_record = (
        membership_rules.new_bootstrap_record
    )  # All simulated clusters would draw the same id.
    monkeypatch.setattr(
        membership_rules, "new_bootstrap_record", lambda _, *rest: new_record(7, *rest)
    )
    target = make_world(source=world)
    assert len(target.restore().state.erasures) == 1
    assert not target.restore(topics=["c"], new_name="again", kinds=()).state.erasures
    world.store.content = elsewhere
    assert target.saved() == []

    target.store.content = {}
    target.topic_id = target.id_of("c")
    target.put((b"k", b"written later"))
    target.save()
    assert target.saved() == [(1, b"k", b"written later")]


def test_an_erasure_from_a_renamed_copy_applies_when_it_is_restored_again(world):
    world.put((b"k", b"erased"))
    world.save()
    world.restore(topics=["c"], new_name="renamed", kinds=())
    erase(world, b"k", topic="renamed")
    world.delete("renamed")
    world.restore(topics=["c"], new_name="renamed", kinds=())
    assert world.read("renamed") == []
