"""MQTT's sessions are spread over several hubs, and clients notice nothing of that."""

import asyncio
from functools import partial
from itertools import count

import pytest

from streamlog.messaging.hub import retained
from streamlog.messaging.hub.rows import HubMessage
from streamlog.messaging.session import SubscribeOptions
from streamlog.messaging.transport.hub_client import HubClient
from streamlog.messaging.transport.hub_directory import HubDirectory
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE
from streamlog.model.access.entries import User
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import SUBSCRIBERS, CatalogBinding
from streamlog.partitions.leader_calls import leader_unavailable_error
from tests.support.simulated.devices import Device, envelope, home_of, hub_node, hub_state, will
from tests.support.simulated.messaging_world import numbered, reason_of
from tests.support.simulated.sharing import is_shared
from tests.unit.streamlog.messaging.test_bundle import commit

pytestmark = pytest.mark.usefixtures("shared_cluster")

HUBS = (1, 2, 3)


@pytest.fixture(scope="module")
def node_settings():
    return {"mqtt_session_partitions": 3, "mqtt_backlog_max_bytes": 50_000}


@pytest.fixture
def world(request, three):
    """On the shared cluster, `at` uses a virtual host whose deletion ends the test's sessions."""
    three.vhost = "/"
    if is_shared(request):
        three.vhost = "test"
        three.on(1, three.definitions(three.vhost).create_vhost)
    return three


def name_at(world, hub, prefix="d", user="admin"):
    names = (f"{prefix}{number}" for number in count())
    return next(name for name in names if home_of(world, name, user, world.vhost) == hub)


def at(world, hub, prefix="d", **options):
    """Connect a device whose home is this hub."""
    name = name_at(world, hub, prefix, options.get("user", "admin"))
    return Device(world, name, vhost=world.vhost, **options)


def subscribers(world, pattern="a", **options):
    for each in (devices := [at(world, hub) for hub in HUBS]):
        assert each.subscribe(pattern, **options) == "OK"
    return devices


def hold(monkeypatch, is_held):
    """Fail the calls to hubs for which `is_held(hub, method, request)` is true, until it is cleared."""
    call, held = HubClient.call, [True]

    async def calling(uplink, method, request, *rest):
        if held and is_held(uplink.hub, method, request):
            raise leader_unavailable_error("held up")
        return await call(uplink, method, request, *rest)

    monkeypatch.setattr(HubClient, "call", calling)
    return held


@pytest.mark.usefixtures("own_cluster")
def test_each_node_keeps_its_share_and_its_death_disturbs_only_that(world):
    for number in range(30):
        Device(world, f"fleet{number}")
    assert sorted(hub_node(world, hub) for hub in HUBS) == [1, 2, 3]
    assert [hub_state(world, hub).session_count > 5 for hub in (0, *HUBS)] == [
        False,
        True,
        True,
        True,
    ]
    lost = next(hub for hub in HUBS if hub_node(world, hub) != hub_node(world))
    dead = hub_node(world, lost)
    devices = {hub: at(world, hub, node=dead % 3 + 1) for hub in HUBS}
    for hub, each in devices.items():
        each.subscribe(f"k{hub}")
    world.kill(dead)
    for hub, each in devices.items():
        each.send(b"m", key=f"k{hub}")
    world.run(0.05)
    assert {hub: len(each.take(0)) for hub, each in devices.items()} == {
        hub: int(hub != lost) for hub in HUBS
    }
    world.wait(lambda: bool(devices[lost].outcomes), 5)
    assert devices[lost].drain(1) == [b"m"]


def test_a_publishers_messages_keep_their_order_on_all_ways(world):
    devices, sender = subscribers(world, "#", qos=2), at(world, 1, "s")
    kinds = [(1, 0), (1, 1), (0, 0), (2, 0), (1, 0), (0, 1), (2, 1), (2, 0), (1, 0), (0, 0)] * 2

    def send():
        for number, (qos, retain) in enumerate(kinds, 1):
            message = (
                envelope(f"k{number % 3}", qos, **{"retain": 1} if retain else {}),
                b"%d" % number,
            )
            if qos == 2:
                sender.client.publish_exactly_once(number, *message, print)
            else:
                sender.client.publisher.publish(*message)

    sender.do(send)
    assert [each.drain() for each in devices] == [numbered(1, 21)] * 3


@pytest.mark.parametrize("retain", [{}, {"retain": 1}])
def test_a_will_does_not_overtake_its_clients_last_message(world, monkeypatch, retain):
    (watcher := at(world, 2)).subscribe()
    sender = at(world, 1, will=will("a", **retain))
    held = hold(
        monkeypatch, lambda hub, method, r: method == "TellHub" and hub == 2 and r.member > 99
    )
    sender.send(b"1")
    sender.send(b"2", **retain)
    sender.send(b"3")
    sender.drop()
    held.clear()
    assert watcher.drain() == [b"1", b"2", b"3", b"gone"]
    assert not world.parts(1).messaging.core.destinations.unstored_bytes.used


def test_retained_messages_come_in_pages_and_are_kept_once(world, monkeypatch):
    monkeypatch.setattr(retained, "PAGE_BYTES", 1_000)
    sender = at(world, 1)
    for number in range(7):
        sender.publish(b"%d" % number, key=f"k.{number}", retain=1)
    devices = [at(world, 2, name) for name in "xyz"]
    for each in devices:
        each.subscribe("k.*")
    assert (
        sum(isinstance(each, HubMessage) for each in hub_state(world, 2).rows.by_number.values())
        == 7
    )
    assert [each.drain() for each in devices] == [numbered(0, 7)] * 3


@pytest.mark.parametrize("body", [b"new", b""])
def test_a_message_that_is_retained_during_a_subscription_replaces_the_fetched_one(
    world, monkeypatch, body
):
    sender, device = at(world, 1), at(world, 2)
    sender.publish(b"old", retain=1)

    def brings_retained(_, method, request):
        return method == "TellHub" and any(
            e.subscribe.HasField("retained") for e in request.operations
        )

    held = hold(monkeypatch, brings_retained)
    task = world.node(1).life.loop.create_task(
        device.client.subscribe([SubscribeOptions("a", qos=1)])
    )
    world.run(0.5)
    assert (sender.publish(body, retain=1), task.done()) == (["OK"], False)
    held.clear()
    assert [(each.message.body, each.retain) for each in device.take()] == [(body, True)] * bool(
        body
    )


@pytest.mark.usefixtures("own_cluster")
def test_a_retained_message_that_was_fetched_does_not_come_again(world, monkeypatch):
    sender, device = at(world, 1), at(world, 2)
    (earlier := at(world, 2, "e")).subscribe()
    held = hold(
        monkeypatch, lambda hub, method, r: method == "TellHub" and (hub, r.member) == (2, 2)
    )
    sender.send(b"m", retain=1)
    world.run(0.5)
    device.subscribe()
    held.clear()
    assert device.drain() == earlier.drain() == [b"m"]


def test_members_at_different_hubs_share_messages_within_their_receive_maximum(world):
    one, two = at(world, 1, receive_max=2), at(world, 2)
    for each in (one, two):
        each.subscribe(group="g")
    one.subscribe("own")
    two.publish(b"own", key="own")
    two.publish(*numbered(0, 4))
    held = one.take()
    assert ([each.message.body for each in held], two.drain()) == ([b"own", b"0"], [b"1", b"3"])
    one.do(one.client.acknowledge, held[0].packet_id, 1)
    assert [each.message.body for each in one.take()] == [b"2"]
    one.drop()
    assert at(world, 1, node=2).drain() == [b"0", b"2"]


@pytest.mark.parametrize("how", ["expiry", "clean start", "disconnect"])
def test_a_guest_ends_with_its_session_and_returns_its_messages(world, how):
    one, two = at(world, 1, expiry_s=2), at(world, 2)
    one.subscribe(group="g")
    two.publish(b"m")
    two.subscribe(group="g")
    if how == "disconnect":
        one.do(one.client.leave, expiry_s=0)
    one.drop()
    if how == "clean start":
        at(world, 1, clean_start=True)
    world.run(0.8)
    assert two.drain() == [b"m"] * (how != "expiry")
    world.run(3)
    assert two.drain() == [b"m"] * (how == "expiry")
    assert len(hub_state(world).guests) == 1


def test_a_full_subscriber_refuses_on_every_way_and_a_commit_as_a_whole(world):
    full, other, third = subscribers(world, qos=2)
    full.drop()
    (sender := at(world, 3, "s")).publish(bytes(60_000))
    assert other.drain() == third.drain()
    assert reason_of(world.on, 1, commit, world.connect(vhost=world.vhost), "a") == "HUB_FULL"
    assert other.drain() == []
    for options in ({}, {"retain": 1}, {"qos": 2}, {"qos": 2}):
        assert sender.publish(b"m", **options) == ["HUB_FULL"]
    for options in ({}, {"retain": 1}):  # Their repetitions do not fill the other subscribers.
        again = sender.client.publisher.publish_repeated, envelope("a", **options), b"m"
        assert reason_of(sender.do, *again) == "HUB_FULL"
    full = at(world, 1)
    assert len(full.drain()) == 1
    world.run(2)
    assert sender.publish(b"m", qos=2) == ["OK"]
    assert (full.drain(), other.drain()) == ([b"m"], [b"m"] * 3)  # QoS 2 came once.
    world.on(1, commit, world.connect(vhost=world.vhost), "a", "a")
    assert full.drain() == other.drain() == [b"a", b"a"]


@pytest.mark.usefixtures("own_cluster")
def test_a_message_between_hubs_arrives_once_although_its_answer_is_lost(world, monkeypatch):
    home_of(world)
    sender_hub = next(hub for hub in HUBS if hub_node(world, hub) != 1)
    (device := at(world, sender_hub % 3 + 1)).subscribe(qos=2)
    sender, insist = at(world, sender_hub), HubClient.forward_until_answered

    async def lose_answer(uplink, request):
        monkeypatch.undo()
        await insist(uplink, request)
        world.scheduler.call_later(0, partial(world.kill, doomed))
        await world.node(doomed).life.loop.create_future()

    doomed = hub_node(world, sender_hub)
    monkeypatch.setattr(HubClient, "forward_until_answered", lose_answer)
    assert sender.publish(*numbered(0, 3), qos=2) == ["OK"] * 3
    assert (device.drain(), hub_node(world, sender_hub) != doomed) == (numbered(0, 3), True)


def test_a_late_deletion_does_not_remove_a_route_that_was_declared_since(world):
    (device := at(world, 2)).subscribe()
    mirror = world.parts(1).messaging.core.mirror
    (route,) = [
        e
        for e in mirror.topology.entries.values()
        if isinstance(e, CatalogBinding) and e.kind == SUBSCRIBERS
    ]
    late = route._replace(stamp=(route.stamp[0] - 1, 99))
    assert not world.on(1, mirror.execute, ACTION_DELETE, late)
    assert (device.publish(b"m"), device.drain()) == (["OK"], [b"m"])


@pytest.mark.usefixtures("own_cluster")
def test_older_sessions_stay_at_the_central_hub_until_they_end(world, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(HubDirectory, "_is_creation_due", lambda _: False)
        (old := Device(world, "old")).subscribe()
        (stays := Device(world, "stays", 2)).subscribe(group="g")
        old.drop()
    (new := Device(world, "new")).subscribe()
    new.publish(b"1", retain=1)
    stays.publish(b"2", retain=1)
    assert new.drain() == stays.drain() == Device(world, "old", 3).drain() == [b"1", b"2"]
    assert hub_state(world).session_count == 2
    for name in ("old", "stays"):
        assert not Device(world, name, clean_start=True).client.is_resumed
    assert (
        hub_state(world).session_count,
        sum(hub_state(world, hub).session_count for hub in HUBS),
    ) == (0, 3)
    held = hold(monkeypatch, lambda hub, *_: hub == 0)
    assert Device(world, "old").client.is_resumed  # It no longer needs the central hub.
    held.clear()


@pytest.mark.usefixtures("own_cluster")
def test_clients_connect_although_the_sessions_cannot_be_spread_yet(world, monkeypatch):
    monkeypatch.setattr("streamlog.messaging.transport.hub_directory.CREATION_RETRY_MS", 1_000)
    world.connect()
    world.kill(dead := hub_node(world) % 3 + 1)
    world.run(15)
    Device(world, node=dead % 3 + 1).drop()
    world.cluster.start(world.node(dead))
    world.run(4)
    assert home_of(world)
    assert Device(world).client.is_resumed


@pytest.mark.usefixtures("own_cluster")
def test_a_client_does_not_wait_long_for_controllers_that_do_not_answer(world, monkeypatch):
    world.connect()
    monkeypatch.setattr(world.parts(1).cluster, "create_topic", lambda *_, **__: asyncio.sleep(100))
    began_s = world.scheduler.now
    for name in "ab":
        Device(world, name)
    assert (world.scheduler.now - began_s < 3, hub_state(world).session_count) == (True, 2)


@pytest.mark.usefixtures("own_cluster")
def test_a_new_user_or_virtual_host_inherits_no_session_at_any_hub(world, monkeypatch):
    monkeypatch.setattr("streamlog.messaging.transport.hub_client.CLEANUP_TIMEOUT_S", 2)
    world.user("u", "READ mqtt_topic a")
    world.on(1, world.definitions("v").create_vhost)
    at(world, 2, user="u").drop()
    Device(world, vhost="v").drop()
    running = [world.parts(n).messaging.core.hub_runner.hubs for n in HUBS]
    paused = [{hub: each.pop(hub) for hub in HUBS if hub in each} for each in running]
    world.alter(remove=[User("u", ())])
    world.on(1, world.definitions("v").delete_vhost)
    with pytest.raises(StreamlogError, match="only while all MQTT sessions have leaders"):
        world.on(1, world.definitions("v").create_vhost)
    for hubs, each in zip(running, paused, strict=True):
        world.scheduler.call_later(1, partial(hubs.update, each))
    world.alter(User("u", ()))
    world.on(1, world.definitions("v").create_vhost)
    assert [hub_state(world, hub).session_count for hub in HUBS] == [0, 0, 0]


def test_a_member_that_ends_returns_the_qos_2_messages_that_it_was_never_sent(world):
    one, two = at(world, 1, expiry_s=0, receive_max=2), at(world, 2)
    one.subscribe("own")
    two.publish(b"own", key="own")
    for each in (one, two):
        each.subscribe(qos=2, group="g")
    two.publish(*numbered(0, 4), qos=2)
    assert [each.message.body for each in one.take()] == [b"own", b"0"]
    one.drop()
    assert two.drain() == [b"1", b"3", b"2"]
    assert [each.dropped for each in hub_state(world).subscriptions.shared.values()] == [1]


def test_only_a_delivery_that_was_sent_before_is_marked_as_repeated(world):
    (device := at(world, 1)).subscribe()
    device.publish(b"sent")
    device.take()
    device.publish(b"not sent")
    device.drop()
    at(world, 1).drop()
    assert [each.is_repeated for each in at(world, 1).take()] == [True, False]
