"""The hub keeps sessions within its limits, and works together with the rest of the core."""

import weakref

import pytest

from replication.multiraft.settings import ReplicationSettings
from replication.ports import CallFailed
from streamlog.messaging.catalog.state import CatalogMachine
from streamlog.messaging.connection.mqtt import inbox
from streamlog.messaging.hub import leader, mailboxes
from streamlog.messaging.hub.rows import LastAppliedBatch
from streamlog.messaging.session import SubscribeOptions
from streamlog.model.access.entries import User
from streamlog.model.cluster_version import VERSION_WITH_MQTT
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import limit_with_reserve
from tests.support.cluster_versions import release_with
from tests.support.simulated.closed_world import acl
from tests.support.simulated.devices import Device, hub_state, will
from tests.support.simulated.messaging_world import (
    MessagingWorld,
    numbered,
    reason_of,
    subscribe_durably,
)


def test_a_resumed_session_repeats_what_was_in_flight_with_the_same_packet_ids(world):
    first = Device(world, receive_max=3)
    first.subscribe(qos=2)
    first.publish(*numbered(0, 5), qos=2)
    sent = first.take()
    assert first.step("mark_received", sent[0].packet_id)
    second = Device(world, receive_max=2)
    again = second.take()
    assert (first.ended, second.client.is_resumed) == (["SESSION_TAKEN_OVER"], True)
    assert [(each.packet_id, each.message and each.is_repeated) for each in again] == [
        (sent[0].packet_id, None),
        (sent[1].packet_id, True),
    ]
    assert Device(world).drain() == numbered(1, 5)


def test_users_have_separate_client_ids(world):
    world.user("other")
    mine = Device(world)
    assert not Device(world, user="other").client.is_resumed
    assert (mine.take(), mine.ended) == ([], [])


def test_a_packet_id_stands_for_one_message_until_it_is_released(world, client):
    client.queue()
    client.bind("amq.topic", "queue", "q", "a")
    Device(world).publish(b"1", qos=2)
    device = Device(world)
    assert device.publish(b"1", qos=2) == ["OK"]
    assert [device.step("release_packet_id", 1), device.step("release_packet_id", 1)] == [
        True,
        False,
    ]
    device.publish(b"2", qos=2)
    assert client.drain() == [b"1", b"2"]


def test_a_refused_qos_2_message_is_repeated_only_where_it_was_refused(world, client):
    client.queue(max_length=1, overflow="reject-publish")
    client.bind("amq.topic", "queue", "q", "a")
    client.publish(b"0")
    device = Device(world)
    device.subscribe()
    assert [device.publish(body, qos=2) for body in (b"1", b"1", b"2")] == [["QUEUE_FULL"]] * 3
    assert client.drain() == [b"0"]
    assert device.publish(b"2", qos=2) == ["OK"]
    assert (client.drain(), device.drain()) == ([b"2"], [b"1", b"2"])


def test_abandoned_sessions_leave_room_for_connected_ones(world):
    away, present = Device(world, "away"), Device(world, "present")
    hub_state(world).mailboxes.memory.limit = 2_000
    away.subscribe()
    away.drop()
    assert present.publish(*numbered(0, 9))[2:] == ["HUB_FULL"] * 7
    present.subscribe("b")
    present.publish(*numbered(0, 9), key="b")
    assert present.drain() == numbered(0, 9)
    assert Device(world, "away").drain() == numbered(0, 2)


def test_a_slow_reader_loses_only_qos_0(world, monkeypatch):
    monkeypatch.setattr(inbox, "INBOX_BYTES_MAX", 100_000)
    device = Device(world)
    device.subscribe()
    device.publish(*[bytes(60_000)] * 5, qos=0)
    device.publish(b"kept")
    assert device.drain() == [bytes(60_000), bytes(60_000), b"kept"]
    assert world.parts(1).messaging.core.hub_clients.untaken_bytes == 0


def test_limits_refuse_new_things_and_allow_existing_ones_to_change(world):
    device = Device(world)
    device.subscribe()
    device.publish(b"old", retain=1)
    state = hub_state(world)
    state.session_limit.limit = state.subscriptions.shares.limit = 1
    state.retained.memory.limit = state.forwards.memory.limit = 1
    assert reason_of(Device, world, "new") == "HUB_FULL"
    device = Device(world)
    assert [device.subscribe("b"), device.subscribe("a", 0)] == ["HUB_FULL", "OK"]
    assert [device.publish(b"new", key=key, retain=1) for key in "ba"] == [["HUB_FULL"], ["OK"]]
    assert device.publish(b"x", qos=2) == ["HUB_FULL"]


def test_the_messages_of_a_member_that_ends_go_to_another_one(world):
    one, two = (Device(world, name, expiry_s=0, receive_max=2) for name in "12")
    one.subscribe(group="g")
    two.subscribe(group="g")
    one.publish(*numbered(0, 9))
    assert [each.message.body for each in one.take()] == [b"0", b"2"]
    one.drop()
    assert sorted(two.drain()) == numbered(0, 9)


@pytest.mark.parametrize("group", ["", "g"])
def test_a_subscription_rests_while_its_user_lacks_the_permission(world, group):
    world.user("u", "READ mqtt_topic a")
    admin, device = Device(world), Device(world, user="u")
    assert [device.subscribe(each, group=group) for each in "#a"] == ["PERMISSION_DENIED", "OK"]
    admin.publish(b"waiting")
    world.alter(remove=[acl("u", "READ mqtt_topic a")])
    admin.publish(b"meanwhile")
    assert device.drain() == []
    world.alter(acl("u", "READ mqtt_topic a"))
    admin.publish(b"later")
    assert device.drain() == [b"meanwhile"] * bool(group) + [b"later"]


def test_a_will_needs_its_permission_when_it_is_set_and_when_it_is_published(world):
    world.user("u", "WRITE mqtt_topic status")
    watcher = Device(world)
    watcher.subscribe("#")
    assert reason_of(Device, world, user="u", will=will("other")) == "PERMISSION_DENIED"
    Device(world, user="u", will=will()).drop()
    assert watcher.drain() == [b"gone"]
    device = Device(world, user="u", will=will())
    world.alter(remove=[acl("u", "WRITE mqtt_topic status")])
    device.drop()
    assert watcher.drain() == []


def test_a_dead_letter_does_not_replace_the_retained_message(world, client):
    client.queue(max_length=1, dead_letter_exchange="amq.topic")
    client.bind("amq.topic", "queue", "q", "a")
    device = Device(world)
    device.publish(b"old", b"new", retain=1)
    world.run(1)
    device.subscribe()
    assert device.drain() == [b"new"]


@pytest.mark.parametrize("how", ["expiry", "vhost"])
def test_nothing_is_left_when_sessions_and_messages_have_ended(world, how):
    world.on(1, world.definitions("v").create_vhost)
    device = Device(world, vhost="v", expiry_s=2, receive_max=1, will=will("a", 1))
    device.do(
        device.client.subscribe,
        [SubscribeOptions("#", qos=2), SubscribeOptions("a", "g", 1), SubscribeOptions("b")],
    )
    device.publish(b"1", b"2", qos=2, retain=1, expiration="5000" if how == "expiry" else "900000")
    if how == "vhost":
        world.on(1, world.definitions("v").delete_vhost)
    device.drop()
    world.run(14)
    state, core = hub_state(world), world.parts(1).messaging.core
    assert [type(each) for each in state.rows.by_number.values()] == [LastAppliedBatch]
    parts = (
        state.mailboxes.memory,
        state.retained.memory,
        state.forwards.memory,
        state.session_limit,
    )
    assert not any(each.holdings() for each in (*parts, core.destinations.unstored_bytes))
    assert not core.mirror.topology.matchers


def test_sessions_need_their_cluster_version(monkeypatch):
    release_with(monkeypatch, VERSION_WITH_MQTT - 1)
    world = MessagingWorld()
    assert reason_of(Device, world) == "UNSUPPORTED_VERSION"
    world.dispose()


def test_a_packet_id_is_free_after_its_repetition_was_denied(world):
    world.user("u", "WRITE mqtt_topic a", "WRITE mqtt_topic b")
    watcher = Device(world)
    watcher.subscribe("#")
    Device(world, user="u").publish(b"1", qos=2)
    world.alter(remove=[acl("u", "WRITE mqtt_topic a")])
    device = Device(world, user="u")
    assert reason_of(device.publish, b"1", qos=2) == "PERMISSION_DENIED"
    device.publish(b"2", key="b", qos=2)
    assert watcher.drain() == [b"1", b"2"]


def test_many_large_wills_are_published_in_several_commits(world, monkeypatch):
    sizes, encode = list[int](), CatalogMachine.encode
    for name in "0123456789":
        device = Device(world, name, will=will(name, 1, retain=1)._replace(body=bytes(250_000)))
        device.do(device.session.close)

    def measured(self, change):
        sizes.append(change.ByteSize())
        return encode(self, change)

    monkeypatch.setattr(CatalogMachine, "encode", measured)
    monkeypatch.setattr(leader, "ROUND_BYTES", 1)
    world.run(5)
    assert len(hub_state(world).retained.by_vhost["/"]) == 10
    assert max(sizes) < 300_000


def test_a_replica_accepts_the_snapshot_of_a_full_hub(world):
    Device(world)
    state = hub_state(world)
    limits = [each.memory.limit for each in (state.mailboxes, state.retained, state.forwards)]
    rows = state.session_limit.limit + state.subscriptions.shares.limit
    total = limit_with_reserve(sum(limits) + mailboxes.CONNECTED_RESERVE_BYTES + 1_500 * rows)
    assert total < ReplicationSettings().install_snapshot_bytes_max


def test_an_idle_device_keeps_no_old_policy_alive(world):
    Device(world).publish(b"m")
    old = weakref.ref(world.parts(1).cluster.view.policy)
    world.user("new")
    world.run(1)
    assert old() is None


def test_a_user_who_is_recreated_at_once_inherits_nothing(world):
    grants = "READ mqtt_topic a", "WRITE mqtt_topic a", "CREATE topic mq.default.amq.user.*"
    world.user("u", *grants)
    (old := Device(world, user="u")).subscribe()
    old.drop()
    subscribe_durably(world.connect(user="u"))
    world.run(1)
    queues = world.parts(1).messaging.core.mirror.topology.queues
    world.alter(User("u", ()), replace_users=True)  # This changes only the password.
    assert (hub_state(world).session_limit.holdings(), len(queues)) == ({"u": 1}, 2)
    world.alter(remove=[User("u", ())])
    world.alter(User("u", ()))
    assert not Device(world, user="u").client.is_resumed
    world.run(1)
    assert (hub_state(world).session_limit.holdings(), len(queues)) == ({"u": 1}, 0)


def test_a_user_who_was_deleted_while_no_hub_ran_is_recreated_only_after_its_return(world):
    world.user("u", "READ mqtt_topic a", "WRITE mqtt_topic a", "CREATE topic mq.default.amq.user.*")
    Device(world, user="u").drop()
    subscribe_durably(world.connect(user="u"))
    core = world.parts(1).messaging.core
    hub = core.hub_runner.hubs.pop(0)
    world.alter(remove=[User("u", ())])
    world.alter(User("admin", ()), replace_users=True)
    with pytest.raises(CallFailed, match="only while all MQTT sessions have leaders"):
        world.alter(User("u", ()))
    world.scheduler.call_later(1, lambda: core.hub_runner.hubs.update({0: hub}))
    world.alter(User("u", ()))
    assert (hub.state.session_limit.holdings(), core.mirror.topology.queues) == ({}, {})


def test_a_commit_that_keeps_failing_is_logged(world, monkeypatch, caplog):
    device, replica = Device(world), world.parts(1).messaging.core.hub_runner.hubs[0]._replica

    async def refuse(_):
        raise StreamlogError(Reason.OVERLOADED, "no room")

    with monkeypatch.context() as patch, caplog.at_level("WARNING"):
        patch.setattr(replica, "execute", refuse)
        device.send(b"m", retain=1)
        world.run(5)
    assert [r.reason for r in caplog.records if r.message == "hub_commit_failed"] == ["no room"]
    world.wait(lambda: device.outcomes == ["OK"])


def test_packet_ids_count_from_one_in_each_session(world):
    for name in "ab":
        (device := Device(world, name)).subscribe()
        device.publish(b"1", b"2")
        assert [each.packet_id for each in device.take()] == [1, 2]
