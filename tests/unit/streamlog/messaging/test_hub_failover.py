"""Sessions, messages and wills survive the loss of the hub's node, and of their client's node."""

import pytest

from streamlog.messaging.hub.forwards import HubForwards
from streamlog.messaging.session import ConnectOptions
from streamlog.messaging.transport.hub_client import HubClient
from streamlog.partitions.leader_calls import leader_unavailable_error
from tests.support.simulated.devices import Device, home_of, hub_node, will
from tests.support.simulated.messaging_world import numbered
from tests.support.simulated.queue_world import values


@pytest.fixture(scope="module", params=[0, 2], ids=["one hub", "spread"])
def node_settings(request):
    return {"mqtt_session_partitions": request.param}


def hub_and_another(world):
    """Return the node of the session "d", and one that runs neither its hub nor the catalog."""
    hub = hub_node(world, home_of(world))
    return hub, min({1, 2, 3} - {hub, hub_node(world)})


def wire(world, node, action):
    for other in {1, 2, 3} - {node}:
        for ends in ((node, other), (other, node)):
            getattr(world.fabric, action)(*(world.node(each).host for each in ends))


def test_a_connection_sees_nothing_twice_and_a_dead_nodes_will_once(three):
    hub, other = hub_and_another(three)
    Device(three, "doomed", hub, will=will("a"))
    device = Device(three, node=other, expiry_s=0, receive_max=2)
    device.subscribe()
    device.publish(*numbered(0, 4), retain=1)
    held = device.take()
    three.kill(hub)
    assert (device.publish(b"4"), device.take(1)) == (["OK"], [])
    for each in held:
        device.do(device.client.acknowledge, each.packet_id, 1)
    three.run(11)
    device.subscribe()
    assert (device.drain(), device.ended) == ([*numbered(2, 5), b"gone", b"3"], [])
    assert Device(three, "doomed", other).client.is_resumed


def test_a_delivery_arrives_although_the_hubs_answer_was_lost(three, monkeypatch):
    device, call, lost = Device(three, node=hub_and_another(three)[1]), HubClient.call, []
    device.subscribe()

    async def lose_first_delivery(hub_client, method, *rest):
        response = await call(hub_client, method, *rest)
        if method == "ListenToHub" and response.messages and not lost:
            lost.append(response)
            raise leader_unavailable_error("the answer was lost")
        return response

    monkeypatch.setattr(HubClient, "call", lose_first_delivery)
    device.publish(b"1")  # The call that is already waiting may fetch this one.
    three.run(1)
    device.publish(b"2")
    assert (device.drain(1), len(lost)) == ([b"1", b"2"], 1)


def test_qos_2_is_stored_once_if_the_hub_dies_just_after_forwarding_it(three, monkeypatch):
    hub, other = hub_and_another(three)
    three.create()
    three.connect(other).bind("amq.topic", "topic", "t", "#")
    device, stored, finish = Device(three, node=other), [], HubForwards.finish_batch

    def stall_once(self, *arguments):
        if not stored:
            stored.append(True)
            wire(three, hub, "block")
        return finish(self, *arguments)

    monkeypatch.setattr(HubForwards, "finish_batch", stall_once)
    assert device.publish(*numbered(0, 3), qos=2) == ["OK"] * 3
    assert hub_node(three, home_of(three)) != hub
    wire(three, hub, "unblock")
    three.run(3)
    assert values(three.receive()) == numbered(0, 3)


def test_a_connect_that_was_held_up_does_not_discard_a_later_session(three):
    hub, other = hub_and_another(three)
    core, call = three.parts(other).messaging, three.caller(other, "admin")
    session = three.on(other, core.open_session, call, "/", {}, print)
    listener = Device(three, "bystander", other)
    wire(three, other, "block")
    late = three.node(other).life.loop.create_task(
        session.connect_to_hub("d", listener, ConnectOptions())
    )
    three.run(4)
    device = Device(three, node=hub)
    wire(three, other, "unblock")
    three.wait(late.done)
    assert (late.exception().reason.name, device.ended) == ("SESSION_TAKEN_OVER", [])


def test_a_node_that_is_cut_off_closes_its_clients(three):
    _, other = hub_and_another(three)
    device = Device(three, node=other)
    wire(three, other, "block")
    three.wait(lambda: bool(device.ended), 15)
    assert device.ended == ["LEADER_NOT_AVAILABLE"]


def test_a_message_that_was_held_up_does_not_undo_its_clients_next_one(three):
    hub, other = hub_and_another(three)
    before = Device(three, node=other)
    wire(three, other, "block")
    before.send(b"on", retain=1)
    after = Device(three, node=hub)
    after.publish(b"on", b"off", retain=1)
    wire(three, other, "unblock")
    three.run(5)
    after.subscribe()
    assert (after.drain(), before.outcomes) == ([b"off"], [])


@pytest.mark.long
def test_a_batch_is_applied_once_although_its_node_was_given_up(three):
    hub, other = hub_and_another(three)
    device, sender = Device(three, node=hub), three.connect(other)
    device.subscribe()
    for each in (leaders := {hub, hub_node(three)}):
        three.fabric.block(three.node(each).host, three.node(other).host)
    sender.send(b"m", exchange="amq.topic", key="a")
    assert device.drain(10) == [b"m"]
    for each in leaders:
        three.fabric.unblock(three.node(each).host, three.node(other).host)
    assert (device.drain(10), sender.outcomes) == ([], {1: "OK"})


@pytest.mark.parametrize("outage_s", [0.3, 3])
def test_a_connect_waits_briefly_for_the_disconnect_on_another_node(three, outage_s):
    hub, other = hub_and_another(three)
    watcher, old = Device(three, "watcher", hub), Device(three, node=other, will=will("a"))
    watcher.subscribe()
    wire(three, other, "block")
    old.do(old.client.leave)
    three.loop.call_later(outage_s, wire, three, other, "unblock")
    Device(three, node=hub).publish(b"back")
    three.run(3)
    assert watcher.drain() == [b"gone"] * (outage_s > 1) + [b"back"]
