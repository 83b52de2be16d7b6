"""Backups have exchanges, bindings and stored queues, whatever the applications do meanwhile."""

import asyncio

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.backup.cuts import BackupCutTaker
from streamlog.backup.v1.backup_service_pb2 import RestoreStateRequest, RestoreStateResponse
from streamlog.backup.v1.state_pb2 import State
from streamlog.client import ClientError
from streamlog.messaging.catalog.state import encode_entry
from streamlog.messaging.hosts.storage import QueueStorage
from streamlog.model.cluster_version import VERSION_WITH_MESSAGING
from streamlog.model.command_failure import CommandFailed
from streamlog.model.messaging.entries import CatalogBinding, CatalogMember, CatalogQueue
from streamlog.queues.core.sessions import STATE_BYTES_MAX, STATES_BYTES_MAX
from streamlog.queues.trim_holds import HOLD_TIMEOUT_S
from tests.support.cluster_versions import release_with
from tests.support.simulated.backup_world import BackupWorld
from tests.support.simulated.messaging_world import Client, MessagingWorld
from tests.unit.streamlog.messaging.test_bundle import begin, commit, hold_commits

TOPIC = "mq.default.q"


class World(BackupWorld, MessagingWorld):  # type: ignore[misc]  # `session` replaces `connect`.
    def session(self, vhost="/"):
        return Client(self, 1, "admin", vhost)

    def entries(self):
        found = self.parts(1).messaging.core.mirror.topology.entries.values()
        return {
            each._replace(queue_id=0) if isinstance(each, CatalogQueue) else each
            for each in found
            if not isinstance(each, CatalogMember)
        }


@pytest.fixture
def make_world():
    worlds = []

    def make(**options):
        worlds.append(World(**options))
        return worlds[-1]

    with silence():
        yield make
        for world in worlds:
            world.dispose()


@pytest.fixture
def client(world):
    """A session whose queue "q" is bound to the exchange "x", and has two messages."""
    client = world.session()
    client.queue()
    client.declare_exchange("x", "fanout")
    client.bind("x", "queue", "q", "")
    client.publish(b"a", b"b")
    return client


def test_a_new_cluster_gets_everything_but_transient_queues(world, client, make_world):
    world.on(1, world.definitions("shop").create_vhost)
    world.session("shop").queue("ü", max_priority=3)
    client.declare_exchange("later", "x-delayed-message", arguments={"x-delayed-type": "fanout"})
    client.bind("later", "exchange", "x", "")
    client.bind("streamlog.topic.t", "exchange", "x", "")
    client.publish(b"delayed", exchange="later", headers={"x-delay": 30_000})
    world.send(b"of a topic")
    client.settle([client.get()])
    assert client.get().body == b"b"
    expected = world.entries()
    client.queue("transient", transient=True)
    client.bind("x", "queue", "transient", "")
    world.run(1)
    world.save()

    target = make_world(source=world)
    target.restore()
    assert target.entries() == expected
    target.send(b"new")
    target.run(5)
    assert target.session().drain() == [b"b", b"of a topic", b"new"]
    target.run(40)
    assert target.session().drain() == [b"delayed"]


def test_one_topic_brings_back_its_queue_and_no_other(world, client):
    expected = world.entries()
    client.queue("other")
    client.bind("x", "queue", "other", "")
    world.save()
    with pytest.raises(CommandFailed, match="delete that queue"):
        world.restore(topics=[TOPIC])
    client.delete_queue("q")
    client.delete_queue("other")
    client.delete_exchange("x")
    world.run(2)
    world.restore(topics=[TOPIC])
    assert world.entries() == expected
    assert client.drain() == [b"a", b"b"]


@pytest.mark.long
def test_messages_do_not_expire_before_their_bindings_are_back(
    world, client, make_world, monkeypatch
):
    client.queue("wait", message_ttl=5_000, dead_letter_exchange="x")
    client.publish(b"expired", key="wait")
    world.save()
    target = make_world(source=world)
    at_any = target.calls.call_any_node

    async def interrupted(request, *arguments, **options):
        if encode_entry(CatalogBinding("/", "x", "queue", "q", owner="admin")) in getattr(
            request, "state", b""
        ):
            raise CommandFailed("interrupted")
        return await at_any(request, *arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr("streamlog.tools.backup.restoring.PIECES_MAX", 1)
        patch.setattr(target.calls, "call_any_node", interrupted)
        with pytest.raises(CommandFailed, match="interrupted"):
            target.restore()
    target.run(20)
    target.restore()
    target.run(5)
    assert target.session().drain() == [b"a", b"b", b"expired"]


@pytest.mark.long
def test_a_queue_keeps_its_messages_until_a_slow_backup_has_them(world, client):
    world.save_around(lambda: (client.drain(), world.run(1.5 * HOLD_TIMEOUT_S)))
    assert [value for *_, value in world.saved(TOPIC)] == [b"a", b"b"]
    world.run(1)
    assert world.read(TOPIC) == []


@pytest.mark.long
def test_the_hold_of_a_killed_backup_expires(world, client):
    world.complete(world.calls.take_cut([], {}, hold_id=7))
    client.drain()
    world.run(HOLD_TIMEOUT_S - 10)
    assert len(world.read(TOPIC)) == 2
    world.run(15)
    assert world.read(TOPIC) == []


@pytest.mark.long
@pytest.mark.parametrize("moment", ["cut", "copy"])
def test_a_queue_is_deleted_during_every_attempt(world, client, make_world, monkeypatch, moment):
    """Each time that the backup turns to a short-lived queue, another one has just replaced it."""
    calls, method = (
        (world.calls, "call_leader")
        if moment == "copy"
        else (world.parts(1).data.leader_calls, "call")
    )
    original, waiting = getattr(calls, method), []

    async def delayed(to, what, *arguments):
        if to == f"mq.default.{name}" or (to, what) == ((topic_id, 0), "CutBounds"):
            waiting.append(to)
            while waiting:
                await asyncio.sleep(0.05)
        return await original(to, what, *arguments)

    name, topic_id, saving = "", 0, None
    monkeypatch.setattr(calls, method, delayed)
    for number in range(6):
        client.queue(name := f"brief-{number}")
        client.publish(b"brief", key=name)
        topic_id = world.id_of(f"mq.default.{name}")
        waiting.clear()
        saving = saving or world.loop.create_task(world.saver().save())
        world.wait(lambda task=saving: waiting or task.done())
        client.delete_queue(name)
        world.run(1)
    assert saving is not None
    saving.result()
    target = make_world(source=world)
    target.restore()
    assert target.session().drain() == [b"a", b"b"]


@pytest.mark.long
def test_what_deleted_queues_have_left_is_not_restored(world, client, make_world, monkeypatch):
    world.call("CreateTopic", world.admin, name="mq.of.user", partition_count=1)
    client.bind("streamlog.topic.t", "exchange", "x", "")
    monkeypatch.setattr(QueueStorage, "delete", lambda *_: asyncio.sleep(1))
    client.delete_queue("q")
    client.delete_exchange("x")
    assert TOPIC in [each.topic.name for each in world.save().manifest.topics]
    target = make_world(source=world)
    assert not target.restore().state.queues
    assert sorted(target.topics()) == ["c", "dlq", "mq.of.user", "t"]


@pytest.mark.long
@pytest.mark.usefixtures("client")
def test_queues_whose_topics_were_not_saved_come_back_empty(world, make_world):
    world.complete(world.saver("mq.*").save())
    target = make_world(source=world)
    target.restore()
    target.session().publish(b"new", exchange="x")
    assert target.session().drain() == [b"new"]


@pytest.mark.long
@pytest.mark.usefixtures("client")
def test_a_cluster_that_cannot_take_the_catalog_gets_nothing(world, make_world, monkeypatch):
    world.save()
    target = make_world(source=world)
    target.session().declare_exchange("x", "topic")
    with pytest.raises(CommandFailed, match="inequivalent arg 'type' for exchange 'x'"):
        target.restore()
    release_with(monkeypatch, VERSION_WITH_MESSAGING - 1)
    old = make_world(source=world)
    with pytest.raises(CommandFailed, match="need cluster version 14"):
        old.restore()
    assert target.topics() == old.topics() == {}
    old.restore(kinds=["queues"])
    assert len(old.read(TOPIC)) == 2


def test_invalid_entries_are_refused(world):
    entries = (
        CatalogMember(1),
        CatalogQueue("/", "q"),
        CatalogQueue("/", "q", 1, arguments="[]"),
        CatalogBinding("/", "", "?", "q"),
    )
    for data in (b"", b"\xff", *(encode_entry(each) for each in entries)):
        request = RestoreStateRequest(state=State(messaging=[data]).SerializeToString())
        with pytest.raises(ClientError, match=r"cannot be read|is not a valid"):
            world.complete(world.calls.call_any_node(request, RestoreStateResponse))


def test_message_sessions_get_back_their_states_but_not_their_locks(world, make_world):
    client, state = world.session(), bytes(STATE_BYTES_MAX - 100)
    client.queue(requires_session=True)
    client.publish(b"m", group_id="0")
    for session in range(STATES_BYTES_MAX // STATE_BYTES_MAX):
        client.do(world.session().accept(str(session)).set_state, state)
    world.save()
    (target := make_world(source=world)).restore()
    client = target.session()
    assert client.do(client.accept().get_state) == state
    assert [(each.body, each.failures) for each in client.take()] == [(b"m", 0)]


@pytest.mark.parametrize("moment", ["before the pause", "undecided"])
def test_a_backup_has_a_commit_with_its_acknowledgement_or_neither(
    world, client, make_world, monkeypatch, moment
):
    client.queue("r")
    client.do(commit, client, "r", acknowledged=[client.get()])
    taken, between = [client.get()], BackupCutTaker._pin_with_commits_paused
    if moment == "undecided":
        held = hold_commits(monkeypatch)
        begin(client, 1, "r", acknowledged=taken)
        world.wait(lambda: len(held) > 1)

    async def after_a_commit(*arguments):
        if moment == "before the pause" and taken:
            await commit(client, "r", acknowledged=[taken.pop()])
        return await between(*arguments)

    monkeypatch.setattr(BackupCutTaker, "_pin_with_commits_paused", after_a_commit)
    world.save()
    (target := make_world(source=world)).restore()
    expected = ([b"b"], [b"r"]) if moment == "undecided" else ([], [b"r", b"r"])
    assert (target.session().drain(), target.session().drain("r")) == expected


def test_queues_without_topics_come_back_with_the_whole_cluster(make_world):
    source = make_world(messaging_prepared_queues=0)
    (client := source.session()).queue()
    client.queue("unused")
    client.bind("amq.fanout", "queue", "unused", "")
    client.publish(b"a")
    source.save()
    (target := make_world(source=source, messaging_prepared_queues=0)).restore()
    assert target.entries() == source.entries()
    (client := target.session()).publish(b"b", exchange="amq.fanout")
    assert (client.drain(), client.drain("unused")) == ([b"a"], [b"b"])


def test_a_restore_brings_its_messages_to_a_queue_that_has_no_topic(world, client, make_world):
    world.save()
    target = make_world(source=world, messaging_prepared_queues=0)
    (early := target.session()).queue()
    early.consume()
    target.restore()
    assert [each.body for each in early.take(3)] == [b"a", b"b"]


@pytest.mark.parametrize("choice", [{"topics": ["mq.default.a*"]}, {"excluded": ["mq.default.b"]}])
def test_a_queue_without_a_topic_is_chosen_by_the_name_of_that_topic(make_world, choice):
    source = make_world(messaging_prepared_queues=0)
    for name in "ab":
        source.session().queue(name)
    source.save()
    (target := make_world(source=source)).restore(**choice)
    assert [each.name for each in target.entries()] == ["a"]
