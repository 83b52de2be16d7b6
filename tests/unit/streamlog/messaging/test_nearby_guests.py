"""A session that ends with its connection keeps its subscriptions at a hub on its client's node."""

import pytest

from streamlog.messaging.session import SubscribeOptions
from streamlog.messaging.transport import hub_directory
from streamlog.messaging.transport.hub_client import HubClient
from streamlog.model.cluster_version import NEWEST_VERSION
from tests.support.simulated.devices import home_of, hub_node, hub_state, will
from tests.support.simulated.messaging_world import numbered
from tests.unit.streamlog.messaging.test_spread_sessions import HUBS, at


@pytest.fixture(scope="module")
def node_settings():
    return {"mqtt_session_partitions": 3}


@pytest.fixture
def world(three):
    """`far` is a node that leads neither node 1's hub nor the central one, and `hubs` has each node's hub."""
    three.vhost = "/"
    home_of(three)
    three.hubs = {hub_node(three, hub): hub for hub in HUBS}
    three.far = next(node for node in (2, 3) if node != hub_node(three))
    return three


def clean(world, prefix="d", node=1, **options):
    """Connect a device with a clean session, whose home is on the far node."""
    return at(world, world.hubs[world.far], prefix, node=node, expiry_s=0, **options)


def subscription_counts(world):
    return {
        node: hub_state(world, hub).subscriptions.shares.used for node, hub in world.hubs.items()
    }


@pytest.mark.parametrize("qos", [0, 1])
def test_a_message_goes_from_its_publishers_node_to_its_subscribers(world, monkeypatch, qos):
    (device := clean(world)).subscribe()
    sender, call, hubs_with_messages = clean(world, "s", 5 - world.far), HubClient.call, set()

    async def calling(client, method, request, *rest):
        if method == "TellHub" and any(each.publish for each in request.operations):
            hubs_with_messages.add(client.hub)
        return await call(client, method, request, *rest)

    monkeypatch.setattr(HubClient, "call", calling)
    sender.publish(*numbered(0, 5), qos=qos)
    assert (device.drain(), hubs_with_messages) == (numbered(0, 5), {world.hubs[1]})


def test_the_death_of_its_homes_node_delays_no_message(world):
    (device := clean(world)).subscribe()
    sender = clean(world, "s", 5 - world.far)
    world.kill(world.far)
    sender.send(b"m")
    assert [each.message.body for each in device.take(0.05)] == [b"m"]


def test_every_kind_of_delivery_is_completed_at_the_right_hub(world):
    sender, device = at(world, 1, "s"), clean(world, receive_max=2)
    sender.publish(b"retained", retain=1)
    device.subscribe("other", qos=1)  # The first subscription chooses the hub.
    device.subscribe(qos=2)
    device.subscribe("shared", qos=2, group="g")
    for qos in (1, 2):
        sender.publish(*numbered(0, 3), qos=qos)
    sender.publish(b"shared", key="shared", qos=2, first_id=9)
    assert sorted(device.drain()) == sorted([b"retained", b"shared", *numbered(0, 3) * 2])
    assert [hub_state(world, hub).mailboxes.memory.used for hub in (0, *HUBS)] == [0] * 4
    assert device.do(device.client.unsubscribe, [SubscribeOptions("a")]) == [True]
    sender.publish(b"late")
    assert device.drain() == []


@pytest.mark.parametrize("how", ["drop", "takeover", "takeover on the same node", "crash"])
def test_the_guest_ends_with_its_connection_and_the_will_is_published_once(world, how):
    node = 5 - world.far
    (watcher := at(world, 1, "w")).subscribe("status")
    (device := clean(world, node=node, will=will())).subscribe()
    assert subscription_counts(world)[node] >= 1
    if how == "drop":
        device.drop()
    elif how == "crash":
        world.kill(node)
    else:
        clean(world, node=1 if how == "takeover" else node)
        assert device.ended == ["SESSION_TAKEN_OVER"]
        device.drop()
    world.run(15)
    assert watcher.drain() == [b"gone"]
    assert [len(hub_state(world, hub).guests) for hub in HUBS] == [0, 0, 0]


def test_a_session_that_was_resumed_keeps_its_subscriptions_at_home(world):
    (earlier := at(world, world.hubs[world.far])).subscribe("old")
    earlier.drop()
    clean(world).subscribe("new")
    assert subscription_counts(world) == {node: 2 * (node == world.far) for node in (1, 2, 3)}


def test_a_guest_does_not_count_as_a_session(world):
    (device := clean(world)).subscribe()
    states = [hub_state(world, hub) for hub in HUBS]
    assert sum(each.session_count for each in states) == 1
    assert sum(each.session_limit.used for each in states) == 1
    device.drop()
    assert [each.session_limit.used for each in states] == [0, 0, 0]


def test_older_nodes_are_not_asked_to_keep_a_guest(world, monkeypatch):
    monkeypatch.setattr(hub_directory, "VERSION_WITH_NEARBY_GUESTS", NEWEST_VERSION + 1)
    clean(world).subscribe()
    assert subscription_counts(world) == {node: int(node == world.far) for node in (1, 2, 3)}
