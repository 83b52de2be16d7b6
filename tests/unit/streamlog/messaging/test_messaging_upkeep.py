"""Stored queues work through a full disk, an erasure and the removal of their node."""

import random

import pytest

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import Admin, Security
from streamlog.messaging.catalog.leader import MEMBER_TIMEOUT_S
from streamlog.model.cluster_version import VERSION_WITH_MESSAGING
from streamlog.model.errors import StreamlogError
from tests.support.cluster_versions import release_with
from tests.support.simulated.devices import Device, home_of, hub_node
from tests.support.simulated.messaging_world import MessagingWorld, bodies, numbered


def administer(world, method, *arguments):
    async def work():
        environment = client_environment(world.network, SimClock(world.loop), random.Random(1))
        security = Security(token=world.admin)
        async with Admin(
            world.cluster.addresses, security=security, environment=environment
        ) as admin:
            return await getattr(admin, method)(*arguments)

    return world.complete(work())


@pytest.mark.long
def test_publishers_wait_until_consumers_have_made_room_on_a_full_disk(world, client):
    client.queue()
    disk, rng, sent = world.node(1).disk, random.Random(1), list[bytes]()
    disk.faults.capacity_bytes = disk.volume.used_bytes() + (4 << 20)
    while client.session.flow.may_publish:
        assert set(client.outcomes.values()) <= {"OK"}
        sent.append(rng.randbytes(50_000))
        client.send(sent[-1])
        world.run(0.5)
    consumer = world.connect()
    consumer.consume(auto_ack=True)
    assert bodies(consumer.take(40)) == sent
    assert list(client.outcomes.values()) == ["OK"] * len(sent)


@pytest.mark.long
def test_the_messages_of_sessions_leave_the_reserve_of_a_full_disk_alone(world):
    device, sender, disk = Device(world), Device(world, "s"), world.node(1).disk
    device.subscribe()
    capacity_bytes, rng = disk.faults.capacity_bytes, random.Random(1)
    disk.faults.capacity_bytes = disk.volume.used_bytes() + (2 << 20)
    sent = list[bytes]()
    while not sent or sender.outcomes == ["OK"]:
        assert len(sent) < 200
        sent.append(rng.randbytes(50_000))
        sender.send(sent[-1])
        world.run(0.5)
    assert sender.outcomes == sender.publish(b"twice", qos=2) == ["HUB_FULL"]
    assert device.drain() == sent[:-1]
    assert (sender.publish(b"live", qos=0), device.drain()) == (["OK"], [b"live"])
    disk.faults.capacity_bytes = capacity_bytes
    world.run(3)
    assert (sender.publish(b"again"), device.drain()) == (["OK"], [b"again"])


def test_the_hub_accepts_messages_as_soon_as_its_own_disk_has_room(world):
    device = Device(world)
    device.subscribe()
    world.parts(1).messaging.core.mirror.full_nodes.add(1)  # The next report corrects it.
    assert device.publish(b"m") == ["OK"]


@pytest.mark.long
def test_a_node_that_has_left_is_no_longer_reported_as_full(three):
    device = Device(three)
    device.subscribe()
    full, other = sorted({1, 2, 3} - {hub_node(three)})  # Hub 0 runs at the catalog's leader.
    disk = three.node(full).disk
    disk.faults.capacity_bytes = disk.volume.used_bytes()
    device.publish(random.Random(1).randbytes(50_000))
    three.run(3)
    mirror = three.parts(other).messaging.core.mirror
    assert mirror.full_nodes == {full}
    three.kill(full)
    three.run(MEMBER_TIMEOUT_S + 3)
    assert mirror.full_nodes == set()


@pytest.mark.long
@pytest.mark.parametrize("second", ["full", "dead"])
def test_messages_are_refused_when_they_would_need_the_reserve_of_a_follower(three, second):
    first, other = sorted({1, 2, 3} - {hub := hub_node(three, home_of(three))})
    device = sender = Device(three, node=hub)
    device.subscribe()
    capacity_bytes = three.node(first).disk.faults.capacity_bytes

    def fill(node):
        disk = three.node(node).disk
        disk.faults.capacity_bytes = disk.volume.used_bytes()

    fill(first)
    three.run(3)
    assert sender.publish(b"1") == ["OK"]
    (fill if second == "full" else three.kill)(other)
    three.run(5)
    assert sender.publish(b"refused") == sender.publish(b"refused", qos=2) == ["HUB_FULL"]
    assert device.drain() == [b"1"]
    three.node(first).disk.faults.capacity_bytes = capacity_bytes
    three.run(3)
    assert (sender.publish(b"2"), device.drain()) == (["OK"], [b"2"])


@pytest.mark.long
@pytest.mark.parametrize("expires", [False, True])
def test_erased_messages_do_not_hold_up_the_others(world, client, expires):
    client.queue("dead")
    client.queue(message_ttl=30_000, dead_letter_exchange="", dead_letter_routing_key="dead")
    client.bind("amq.fanout", "queue", "q", "")
    for key in ("ann", "bob", "ann", "eve"):
        client.publish(key.encode(), exchange="amq.fanout", key=key)
    receipt = administer(world, "erase_keys", "mq.default.q", ["ann"])
    world.run(10)
    administer(world, "check_erasure", "mq.default.q", receipt)
    world.run(30 * expires)
    assert client.drain("dead" if expires else "q") == [b"bob", b"eve"]
    assert client.count_queue("q").messages == 0


@pytest.mark.long
def test_a_consumer_misses_nothing_when_the_node_of_its_queue_is_removed():
    with silence():
        world = MessagingWorld(nodes=4)
        world.connect().queue()
        host = world.host_of("q")
        others = sorted({1, 2, 3, 4} - {host})
        client = world.connect(others[0])
        client.consume()
        administer(world, "set_controllers", others)
        administer(world, "drain_node", host)
        for body in numbered(0, 30):
            assert client.publish(body) == ["OK"]
            world.run(0.5)
        world.kill(host)
        administer(world, "remove_node", host)
        client.publish(b"30")
        assert bodies(client.take(15)) == numbered(0, 31)
        assert not client.ended
        world.dispose()


def test_an_older_cluster_says_which_version_is_needed(monkeypatch, request):
    release_with(monkeypatch, VERSION_WITH_MESSAGING - 1)
    world = request.getfixturevalue("world")
    with pytest.raises(StreamlogError, match=r"need cluster version 14.*raise-version"):
        world.connect()
    assert world.parts(1).cluster.view.topic("__messaging") is None
