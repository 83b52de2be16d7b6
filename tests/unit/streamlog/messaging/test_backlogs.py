"""The messages that wait for MQTT subscribers go to the disk, and all come back in order."""

import random

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.messaging.hub import chunks, spill
from streamlog.messaging.hub.rows import MailboxChunk, MailboxCopy
from streamlog.model.cluster_version import VERSION_WITH_MAILBOXES_ON_DISK
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import MAILBOXES_TOPIC
from tests.support.cluster_versions import release_with
from tests.support.simulated.devices import Device, home_of, hub_node, hub_state, will
from tests.support.simulated.messaging_world import MessagingWorld, reason_of
from tests.unit.streamlog.messaging.test_bundle import commit


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(spill, "SPILL_THRESHOLD_BYTES", 4_000)
    monkeypatch.setattr(spill, "TRIM_INTERVAL_S", 0.5)
    for name, value in (("CHUNK_COPIES_MAX", 7), ("CHUNK_BYTES_MAX", 5_000), ("STEP_COPIES", 16)):
        monkeypatch.setattr(chunks, name, value)


@pytest.fixture
def make():
    worlds = []

    def new(**settings):
        worlds.append(MessagingWorld(nodes=1, **settings))
        return worlds[-1]

    with silence():
        yield new
        for each in worlds:
            each.dispose()


def offline(world, name="away", pattern="a", **options):
    (device := Device(world, name)).subscribe(pattern, **options)
    device.drop()


def incompressible(count, size_bytes=1_000):
    return [random.Random(n).randbytes(size_bytes) for n in range(count)]


def rows_of(world, kind):
    return [each for each in hub_state(world).rows.by_number.values() if isinstance(each, kind)]


def log_of(world):
    """Return the bounds and the size of `__mailboxes`."""
    parts = world.parts(node := hub_node(world))
    at = parts.cluster.view.topic(MAILBOXES_TOPIC).topic_id, 0
    return world.on(node, parts.queues.topic_access.bounds, at)


def is_trimmed(world):
    return log_of(world).end - log_of(world).start == 1  # The trim has an offset of its own.


def counted(world, outcome):
    return world.parts(hub_node(world)).messaging.core.destinations.counters[outcome]


@pytest.mark.parametrize(("group", "qos"), [("", 1), ("", 2), ("g", 1)])
def test_a_backlog_leaves_memory_and_arrives_in_order(world, group, qos):
    offline(world, group=group, qos=qos)
    sender, sent = Device(world), incompressible(60)
    for first in range(0, 60, 5):
        sender.publish(*sent[first : first + 5], qos=qos, first_id=first + 1)
    world.run(1)
    assert len(rows_of(world, MailboxCopy)) < 15
    back = Device(world, "away")
    sender.publish(b"later")
    assert back.drain() == [*sent, b"later"]
    world.run(2)
    mailboxes = hub_state(world).mailboxes
    assert (mailboxes.memory.used, mailboxes.disk_bytes, is_trimmed(world)) == (0, 0, True)


def test_messages_in_flight_are_repeated_before_those_from_the_disk(world):
    slow = Device(world, "slow", receive_max=2)
    slow.subscribe()
    Device(world).publish(*(sent := incompressible(40)))
    first = [each.packet_id for each in slow.take(1)]
    assert rows_of(world, MailboxChunk)
    assert [each.packet_id for each in Device(world, "slow", receive_max=2).take()] == first
    assert Device(world, "slow").drain() == sent


@pytest.mark.long
def test_a_backlog_survives_the_loss_of_the_hub_while_it_is_written_and_read(three):
    offline(three)
    sent, home = incompressible(60), home_of(three, "away")
    for part in (sent[:30], sent[30:]):
        assert set(Device(three, node=hub_node(three, home) % 3 + 1).publish(*part)) == {"OK"}
        three.kill(lost := hub_node(three, home))
        three.run(8)
        three.cluster.start(three.node(lost))
        three.run(5)
    back = Device(three, "away", node=hub_node(three, home) % 3 + 1, receive_max=3)
    first = back.take()
    for each in first:
        back.do(back.client.acknowledge, each.packet_id, 1)
    three.kill(hub_node(three, home))
    three.run(8)
    assert [each.message.body for each in first] + back.drain() == sent


def test_a_message_for_a_fleet_is_written_once(world):
    for name in range(20):
        offline(world, str(name))
    Device(world).publish(*(sent := incompressible(20)))
    world.run(1)
    assert len(rows_of(world, MailboxCopy)) < 40
    assert log_of(world).end <= 21  # One offset is that of the leader's first entry.
    assert [Device(world, name).drain() for name in ("0", "19")] == [sent, sent]


def test_subscribers_get_their_backlogs_when_memory_is_scarce(world):
    for name in "123":
        offline(world, name)
    sender, sent = Device(world), incompressible(40)
    sender.publish(*sent[:5])
    world.run(1)
    hub_state(world).mailboxes.memory.limit = 40_000
    assert {sender.publish(each)[0] for each in sent[5:]} == {"OK"}
    devices = [Device(world, name) for name in "123"]
    assert [each.drain() for each in devices] == [sent] * 3


def test_a_full_subscriber_makes_its_publishers_wait_and_misses_nothing(make):
    world = make(mqtt_backlog_max_bytes=10_000)
    offline(world)
    (present := Device(world)).subscribe()
    outcomes = [present.publish(each, retain=1)[0] for each in incompressible(12)]
    assert outcomes == ["OK"] * 10 + ["HUB_FULL"] * 2
    assert (present.publish(b"2", qos=2), present.step("release_packet_id", 1)) == (
        ["HUB_FULL"],
        False,
    )
    assert reason_of(world.on, 1, commit, world.connect(), "a") == "HUB_FULL"
    assert present.publish(b"0", qos=0) == present.publish(b"b", key="b") == ["OK"]
    assert present.drain() == [*incompressible(10), b"0"]
    assert (Device(world, "away").drain(), counted(world, "dropped")) == (incompressible(10), 0)
    present.subscribe()
    assert (present.drain(), present.publish(b"again")) == (incompressible(10)[-1:], ["OK"])


def test_an_operator_may_choose_that_a_full_subscriber_misses_messages(make):
    world = make(mqtt_backlog_max_bytes=10_000, mqtt_backlog_overflow="drop")
    offline(world)
    (present := Device(world)).subscribe()
    for each in incompressible(13):
        assert (present.publish(each), present.drain()) == (["OK"], [each])
    assert hub_state(world).by_vhost["/"]["admin", "away"].dropped == counted(world, "dropped") == 3
    assert Device(world, "away").drain() == incompressible(10)


def test_a_will_is_published_although_a_subscriber_is_full(make):
    world = make(mqtt_backlog_max_bytes=1_024)
    offline(world)
    Device(world).publish(*incompressible(1))
    (watcher := Device(world)).subscribe()
    Device(world, "lamp", will=will("a")).drop()
    assert (watcher.drain(), counted(world, "dropped")) == ([b"gone"], 1)


@pytest.mark.parametrize("others", [[], [b"kept"]])
def test_messages_expire_on_disk_and_are_counted(world, others):
    offline(world)
    (sender := Device(world)).publish(*others)
    sender.publish(*incompressible(30), expiration="2000")
    world.run(4)
    assert bool(rows_of(world, MailboxChunk)) == bool(others)
    assert (Device(world, "away").drain(), counted(world, "expired")) == (others, 30)


def test_a_deleted_session_frees_the_disk(world):
    offline(world)
    Device(world, expiry_s=0).publish(*incompressible(30))
    Device(world, "away", clean_start=True, expiry_s=0).drop()
    world.run(3)
    assert (is_trimmed(world), rows_of(world, MailboxChunk)) == (True, [])
    assert counted(world, "expired") == 30


@pytest.mark.long
def test_a_forgotten_session_does_not_keep_the_disk_from_being_freed(make, monkeypatch):
    monkeypatch.setattr(spill, "GARBAGE_ALLOWANCE_BYTES", 0)
    world = make(snapshot_bytes=16 << 10)
    offline(world, "forgotten", "old")
    offline(world, "also forgotten", "old")
    (sender := Device(world)).publish(*(old := incompressible(10)), key="old")
    for _ in range(10):
        offline(world)
        sender.publish(*incompressible(50))
        assert len(Device(world, "away").drain()) == 50
        world.run(2)
    assert log_of(world).size_bytes < 120_000
    assert Device(world, "forgotten").drain() == Device(world, "also forgotten").drain() == old


def test_records_that_were_lost_are_counted_and_the_rest_arrives(world):
    offline(world)
    Device(world).publish(*(sent := incompressible(30)))
    world.run(1)
    parts = world.parts(1)
    at = parts.cluster.view.topic(MAILBOXES_TOPIC).topic_id, 0
    world.on(
        1, parts.queues.topic_access.trim, at, rows_of(world, MailboxChunk)[0].first_offset + 9
    )
    assert (Device(world, "away").drain(), counted(world, "dropped")) == (sent[9:], 9)


def test_messages_stay_in_memory_while_their_topic_fails(world, monkeypatch, caplog):
    async def fail(*_):
        raise StreamlogError(Reason.OVERLOADED, "no room")

    offline(world)
    with monkeypatch.context() as patch:
        patch.setattr(spill.MailboxLog, "write", fail)
        assert set(Device(world).publish(*(sent := incompressible(30)))) == {"OK"}
        world.run(30)
    assert [r.reason for r in caplog.records if r.message == "mailbox_log_failed"] == ["no room"]
    world.run(1)
    assert not rows_of(world, MailboxCopy)
    assert Device(world, "away").drain() == sent


def test_an_older_cluster_keeps_its_backlogs_in_memory(make, monkeypatch):
    release_with(monkeypatch, VERSION_WITH_MAILBOXES_ON_DISK - 1)
    offline(world := make())
    Device(world).publish(*(sent := incompressible(30)))
    assert (rows_of(world, MailboxChunk), world.parts(1).cluster.view.topic(MAILBOXES_TOPIC)) == (
        [],
        None,
    )
    assert Device(world, "away").drain() == sent
