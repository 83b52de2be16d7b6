"""Backups have MQTT's retained messages and persistent sessions."""

import pytest

from streamlog.backup.v1.backup_service_pb2 import RestoreStateRequest, RestoreStateResponse
from streamlog.backup.v1.state_pb2 import State
from streamlog.client import ClientError
from streamlog.messaging.hub import chunks, spill
from streamlog.messaging.hub.rows import MailboxChunk
from streamlog.model.command_failure import CommandFailed
from streamlog.model.internal_topics import MAILBOXES_TOPIC
from tests.support.cluster_versions import release_with
from tests.support.simulated.devices import Device, hub_state, will
from tests.support.simulated.messaging_world import Client, subscribe_durably
from tests.unit.streamlog.backup import test_saved_messaging
from tests.unit.streamlog.messaging.test_backlogs import incompressible, offline, rows_of

make_world = test_saved_messaging.make_world


def send(world, pieces):
    request = RestoreStateRequest(state=State(hub=pieces).SerializeToString())
    world.complete(world.calls.call_any_node(request, RestoreStateResponse))


def test_sessions_continue_in_a_new_cluster(world, make_world, monkeypatch):
    monkeypatch.setattr("streamlog.messaging.hub.backup.COPIES_PER_PIECE", 2)
    lamp, worker = Device(world, will=will("a"), receive_max=1), Device(world, "worker")
    brief, early = Device(world, "brief", expiry_s=0), Device(world, "early")
    for each, group in ((lamp, ""), (early, ""), (worker, "g"), (brief, "g")):
        each.subscribe(group=group)
    worker.drop()
    lamp.publish(b"1", b"2", qos=2, retain=1)
    lamp.publish(b"old", key="b", retain=1)
    world.save()

    target = make_world(source=world)
    early = Device(target, "early")
    early.publish(b"new", key="b", retain=1)
    send(target, target.restore().state.hub)  # A repeated request adds nothing.
    assert not Device(target, "brief").client.is_resumed
    lamp = Device(target)
    lamp.publish(b"3", qos=2)  # Its packet id was in use at the time of the backup.
    assert lamp.drain() == Device(target, "worker").drain() == [b"1", b"2", b"3"]
    early.subscribe("#")
    assert early.drain() == [b"2", b"new"]


@pytest.mark.long
def test_a_restore_says_what_the_cluster_cannot_take(world, make_world, monkeypatch):
    world.user("d1")
    Device(world, user="d1")
    Device(world).publish(b"m", retain=1)
    world.save()
    target = make_world(source=world)
    notes = str(target.restore(kinds=["messaging"]).notes)
    assert "sessions of d1 are left out" in notes
    assert "only as the same user" in notes
    assert list(hub_state(target).by_vhost["/"]) == [("admin", "d")]
    release_with(monkeypatch, 14)
    with pytest.raises(CommandFailed, match="need cluster version 15"):
        make_world(source=world).restore()


def test_invalid_pieces_are_refused(world):
    for piece in (
        {},
        {"message": {"record": b"\xff"}},
        {"message": {}, "copies": [{"qos": 1}]},
        {"session": {}, "subscriptions": [{"pattern": "#.a"}]},
        {"session": {}, "subscriptions": [{"pattern": "a"}] * 2},
    ):
        with pytest.raises(ClientError, match=r"INVALID_REQUEST|MALFORMED_MESSAGE"):
            send(world, [piece])


@pytest.mark.long
def test_durable_subscriptions_and_delayed_messages_return_with_their_user(world, make_world):
    world.user("u", "ALL mqtt_topic #", "CREATE topic mq.default.amq.user.*")
    subscribe_durably(client := Client(world, 1, "u", "/"))
    client.publish(b"m", exchange="amq.topic", key="a", delay_ms=20_000)
    world.save()
    target = make_world(source=world)
    with pytest.raises(CommandFailed, match="lacks the user u"):
        target.restore(kinds=["messaging"])
    target.restore()
    subscribe_durably(client := Client(target, 1, "u", "/"))
    assert [each.body for each in client.take(40)] == [b"m"]


def test_backlogs_on_disk_are_saved_while_their_subscribers_take_them(
    world, make_world, monkeypatch
):
    monkeypatch.setattr(spill, "SPILL_THRESHOLD_BYTES", 4_000)
    monkeypatch.setattr(chunks, "CHUNK_COPIES_MAX", 7)
    for name, group in (("one", ""), ("two", ""), ("worker", "g")):
        offline(world, name, group=group)
    (sender := Device(world)).publish(*(sent := incompressible(30)))
    world.run(1)
    sender.publish(b"in memory")

    def take_all():
        assert [len(Device(world, name).drain()) for name in ("one", "two", "worker")] == [31] * 3
        world.run(15)

    world.save_around(take_all)
    target = make_world(source=world)
    notes = str(target.restore().notes)
    largest = max(each.size_bytes for each in hub_state(target).mailboxes.non_empty_mailboxes)
    assert f"the largest MQTT backlog has {largest:,} bytes" in notes
    assert MAILBOXES_TOPIC not in target.topics()
    target.run(1)
    assert rows_of(target, MailboxChunk)
    for name in ("one", "two", "worker"):
        assert Device(target, name).drain() == [*sent, b"in memory"]


def test_a_restore_stops_at_a_full_backlog_although_the_cluster_may_drop(world, make_world):
    offline(world)
    Device(world).publish(*(sent := incompressible(9)))
    world.save()
    target = make_world(source=world, mqtt_backlog_max_bytes=5_000, mqtt_backlog_overflow="drop")
    with pytest.raises(ClientError, match=r"mqtt\.backlog\.max\.bytes"):
        target.restore()
    first = (away := Device(target, "away")).drain()
    target.restore()
    assert first + away.drain() == sent


@pytest.mark.long
@pytest.mark.parametrize("partitions", [0, 2])
def test_spread_sessions_return_with_any_number_of_hubs(make_world, monkeypatch, partitions):
    monkeypatch.setattr(spill, "SPILL_THRESHOLD_BYTES", 4_000)
    world, names = make_world(nodes=3, mqtt_session_partitions=3), list("abcdef")
    for name in names:
        offline(world, name)
    (worker := Device(world, "worker", receive_max=2)).subscribe(group="g")
    worker.subscribe("own")
    (sender := Device(world)).publish(*(sent := incompressible(20)), retain=1)
    worker.drop()
    sender.publish(b"own", key="own")
    world.run(1)
    assert len(world.parts(1).cluster.view.topic(MAILBOXES_TOPIC).partitions) > 2
    world.save()

    target = make_world(source=world, nodes=3, mqtt_session_partitions=partitions)
    send(target, target.restore().state.hub)
    target.run(2)
    assert [Device(target, name).drain() for name in names] == [sent] * 6
    assert sorted(Device(target, "worker").drain()) == sorted([*sent, b"own"])
    (late := Device(target, "late")).subscribe()
    assert late.drain() == sent[-1:]
