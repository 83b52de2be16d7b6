"""Offsets, queues, scheduled messages, schemas and users come back, and conflicts change nothing."""

import asyncio
import json

import pytest

from streamlog.backup import sources
from streamlog.backup.cuts import BackupCutTaker
from streamlog.backup.v1.state_pb2 import State
from streamlog.client import ClientError
from streamlog.model.cluster_version import VERSION_WITH_RESTORE
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.backup import restoring
from tests.support.cluster_versions import release_with
from tests.support.simulated.queue_world import values


def commit(world, offset):
    offsets = [{"topic_id": world.id_of("t"), "offset": offset, "metadata": "m", "leader_term": 9}]
    world.call("CommitOffsets", world.admin, group="g", offsets=offsets)


def committed(world):
    offsets = world.call("FetchOffsets", world.admin, group="g").offsets
    return [
        (o.offset, o.metadata, o.leader_term) for o in offsets if o.topic_id == world.id_of("t")
    ]


def schedule(world, *ids, delay_ms=30_000):
    due = {"at_ms": world.store.now_ms() + delay_ms}
    for each in ids:
        world.call("Schedule", world.admin, topic="dlq", id=each, value=each.encode(), due=due)


def avro(name, field="int", **more):
    text = json.dumps({"type": "record", "name": name, "fields": [{"name": "f", "type": field}]})
    return {"schema_type": "SCHEMA_TYPE_AVRO", "text": text, **more}


def register(world, subject):
    return world.call(
        "RegisterSchema", world.admin, subject=subject, schema=avro(subject)
    ).version.schema_id


def test_a_queue_keeps_what_was_done_and_delivers_the_rest(make_world, world):
    world.create(lease_ms="1h")
    world.send(b"leased", b"done", b"delayed", b"dead")
    leased, done, delayed, dead = world.receive()
    world.settle("ACK", [done])
    world.settle("NACK", [delayed], duration_ms=20_000)
    world.settle("REJECT", [dead])
    world.run(2)
    world.send(b"unread")
    world.save()

    target = make_world(source=world)
    target.restore()
    target.run(2)
    assert target.settle("ACK", [leased]) != "OK"
    assert [(m.record.value, m.deliveries) for m in target.receive()] == [
        (b"leased", 1),
        (b"unread", 1),
    ]
    target.run(30)
    (again,) = target.receive()
    assert (again.record.value, again.deliveries) == (b"delayed", 2)
    target.settle("REJECT", [again])
    assert values(target.dead_letters()) == [b"dead", b"delayed"]


def test_offsets_scheduled_messages_and_users_come_back_through_many_pages(
    make_world, world, monkeypatch
):
    monkeypatch.setattr(sources, "PAGE_BYTES", 1)
    commit(world, 3)
    schedule(world, "z", "a", "cancelled", "m")
    world.call("CancelScheduled", world.admin, topic="dlq", id="cancelled")
    key = world.user("alice", "WRITE topic t")
    world.save()
    world.save()  # This one takes the unchanged states over.

    target = make_world(source=world)
    target.restore()
    assert committed(target) == [(3, "m", 0)]
    for token in (key, target.login("alice")):
        assert [target.publish(token, each) for each in "tc"] == ["", "PERMISSION_DENIED"]
    assert target.read("dlq") == []
    target.run(40)
    assert [value for *_, value in target.read("dlq")] == [b"z", b"a", b"m"]
    assert any(each["method"].endswith("TakeCut") for each in world.events("change"))


def test_neither_a_queue_nor_a_group_is_saved_ahead_of_the_records(make_world, world, monkeypatch):
    bounds, delays_s = BackupCutTaker._fetch_bounds, [2]

    async def slowly(self, metadata, partitions, *, is_probe=False):
        found = await bounds(self, metadata, partitions, is_probe=is_probe)
        await asyncio.sleep(delays_s.pop() if delays_s and found and not is_probe else 0)
        return found

    monkeypatch.setattr(BackupCutTaker, "_fetch_bounds", slowly)
    world.create()
    saving = world.loop.create_task(world.saver().save())
    world.wait(lambda: not delays_s)
    world.send(b"after the cut")
    assert world.settle("ACK", world.receive(wait_ms=1_000)) == "OK"
    commit(world, 1)
    world.scheduler.complete(saving, 60)

    target = make_world(source=world)
    target.restore()
    target.send(b"at the same offset")
    assert (values(target.receive(wait_ms=2_000)), committed(target)) == (
        [b"at the same offset"],
        [],
    )


def test_schemas_keep_their_ids_and_a_deleted_id_is_not_used_again(make_world, world):
    world.call("AlterSubjectConfig", world.admin, subject="*", set={"mode": "SUBJECT_MODE_IMPORT"})
    outer = avro("outer", "inner", references=[{"name": "inner", "subject": "inner", "version": 1}])
    for subject, schema_id, schema in (("inner", 9, avro("inner")), ("outer", 1, outer)):
        world.call(
            "ImportSchema",
            world.admin,
            subject=subject,
            schema_id=schema_id,
            version=1,
            schema=schema,
        )
    world.call(
        "AlterSubjectConfig", world.admin, subject="*", set={"mode": "SUBJECT_MODE_READWRITE"}
    )
    assert register(world, "gone") == 10
    for permanent in (False, True):
        world.call("DeleteSubjectVersions", world.admin, subject="gone", permanent=permanent)
    world.save()

    target = make_world(source=world)
    target.restore()
    states = [
        each.complete(each.calls.take_cut([], {})).state("__schemas/0") for each in (world, target)
    ]
    assert states[0] == states[1]
    assert register(target, "new") == 11

    other = make_world(source=world)
    register(other, "different")
    with pytest.raises(CommandFailed, match="another schema with the id 1"):
        other.restore()
    assert other.topics() == {}


def test_one_deleted_topic_comes_back_once_nothing_is_in_its_way(world):
    world.create()
    world.send(b"done", b"waiting")
    world.settle("ACK", world.receive(1))
    commit(world, 1)
    world.save()
    consumer = world.client.consumer(group="g", topics=["c"])
    world.put((b"k", b"v"))
    world.complete(consumer.__aenter__())
    world.complete(consumer.getone())
    for why, remedy in (
        ("already has the topic t", lambda: world.delete("t")),
        ("group g has members", lambda: world.complete(consumer.close())),
        ("already has the queue q", lambda: world.ask("DeleteQueue")),
    ):
        before = world.topics()
        with pytest.raises(CommandFailed, match=why):
            world.restore(topics=["t"])
        assert world.topics() == before
        remedy()
    with pytest.raises(CommandFailed, match="has no topic 'tt'; it has c, dlq, t"):
        world.restore(topics=["tt"])
    with pytest.raises(CommandFailed, match="--replication-factor"):
        world.restore(topics=["t"], replication_factor=3)
    world.restore(topics=["t"])
    assert (values(world.receive(wait_ms=2_000)), committed(world)) == ([b"waiting"], [(1, "m", 0)])
    with pytest.raises(CommandFailed, match="already has the topic t"):
        world.restore(topics=["t"])


def test_a_restore_that_is_interrupted_after_each_change_ends_like_any_other(
    make_world, world, monkeypatch
):
    monkeypatch.setattr(restoring, "REQUEST_BYTES", 1)
    world.create()
    for value in (b"done", b"b", b"c"):
        world.send(value)
    world.settle("ACK", world.receive(1))
    commit(world, 2)
    schedule(world, "once", delay_ms=1_000)
    world.user("alice")
    world.save()
    target, seen = make_world(source=world), set()

    def interrupted(call):
        async def calling(*arguments, **options):
            answer, request = await call(*arguments, **options), repr(arguments)
            is_last = "AlterTopicResponse" in request and '"t"' in request
            if request not in seen and not is_last:
                seen.add(request)
                raise InterruptedError
            return answer

        return calling

    target.calls.call_any_node, target.calls.call_leader = map(
        interrupted, (target.calls.call_any_node, target.calls.call_leader)
    )
    while "restore.in.progress" in target.topics().get("t", "restore.in.progress"):
        if "t" in target.topics():
            assert target.publish(target.admin, "t") == "RESTORE_IN_PROGRESS"
        try:
            target.restore()
        except InterruptedError:
            target.run(0.3)
    assert len(seen) > 15
    target.run(5)
    assert (target.read("t"), committed(target)) == (world.read("t"), [(2, "m", 0)])
    assert (values(target.receive()), target.read("dlq")) == ([b"b", b"c"], [(0, None, b"once")])


def test_a_restore_outlasts_the_loss_of_a_leader(make_world, monkeypatch):
    monkeypatch.setattr(restoring, "REQUEST_BYTES", 1)
    world = make_world(nodes=3)
    for number in range(30):
        world.put((b"k", b"%d" % number))
    world.save()
    work = world.loop.create_task(world.restoring(topics=["c"], new_name="copy", kinds=()))
    world.topic_id = world.parts(1).cluster.view.state.next_topic_id

    def halfway():
        groups = (
            group for number in world.up() for group in world.parts(number).raft.groups.values()
        )
        return any(
            each.creation.topic_id == world.topic_id and each.commit_end >> 12 > 10
            for each in groups
        )

    world.wait(halfway)
    assert not work.done()
    world.stop(world.leader())
    world.scheduler.complete(work, 60)
    assert world.read("copy") == world.read("c")


def test_retention_deletes_neither_an_old_backups_records_nor_those_of_an_unfinished_topic(
    make_world,
):
    world = make_world({"retention.ms": "10s", "segment.ms": "1s"})
    world.put((b"k", b"old"))
    world.save()
    world.restore(topics=["c"], new_name="fresh", kinds=())
    world.configure(restore_in_progress="true")
    world.run(15)
    (note,) = world.restore(topics=["c"], new_name="old", kinds=()).notes
    world.run(5)
    assert "topic alter old --set retention.ms=10000" in note
    assert [len(world.read(name)) for name in ("fresh", "old", "c")] == [0, 1, 1]
    assert "c" not in [each.topic.name for each in world.save().manifest.topics]


def test_a_queue_that_could_not_be_replayed_is_refused(world):
    queue = {
        "head": {"name": "q"},
        "definition": {"bindings": [{"topic": "t"}]},
        "opened": {"id": [1, 2], "offset": [1]},
    }
    world.create("other")
    assert (
        world.outcome("RestoreState", world.admin, state=State(queues=[queue]).SerializeToString())
        == "INVALID_REQUEST"
    )


def test_an_older_cluster_erases_without_the_list_and_refuses_backups(make_world, monkeypatch):
    release_with(monkeypatch, VERSION_WITH_RESTORE - 1)
    world = make_world()
    world.complete(world.client.admin().erase_keys("c", [b"k"]))
    assert world.parts(1).cluster.view.topic("__erasures") is None
    with pytest.raises(ClientError, match="backups need cluster version 13"):
        world.save()


def test_a_topic_is_not_silently_restored_without_its_schemas(make_world, world):
    world.call("RegisterSchema", world.admin, subject="c-value", schema=avro("payment"))
    world.save()
    assert world.saved() == []  # Its own cluster has them.
    target = make_world(source=world)
    with pytest.raises(CommandFailed, match="lacks the schemas of c-value"):
        target.saved()
    register(target, "refund")
    with pytest.raises(CommandFailed, match=r"another schema with the id 1.*the wrong schema"):
        target.saved()
    target.restore(topics=["t"], kinds=())
    target.restore(topics=["c"], kinds=(), ignores_schemas=True)
    assert sorted(target.topics()) == ["c", "t"]
