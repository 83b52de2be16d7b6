"""Live subscriptions get each message at most once and in order, on whichever node they are."""

import random
from functools import partial

import pytest

from streamlog.messaging.connection import live_subscriber as subscriber
from streamlog.messaging.session import EXACT, GLOB, WORDS
from streamlog.messaging.transport import live_relay as relay
from streamlog.messaging.transport import live_routes as routes
from streamlog.messaging.v1.links_pb2 import CarryResponse
from tests.support.simulated.closed_world import acl
from tests.support.simulated.devices import Device, hub_node
from tests.support.simulated.messaging_world import numbered, reason_of


class Reader:
    def __init__(self, world, node=1, key="a", kind=EXACT, group="", **login):
        self.client, self.do = world.connect(node, **login), partial(world.on, node)
        self.live, self.ended = self.client.open_live_subscriber(lambda: None), self.client.ended
        self.subscription = self.subscribe(kind, key, group)

    def subscribe(self, *terms):
        subscription = self.do(self.live.subscribe, *terms)
        self.do(self.live.wait_until_announced)
        return subscription

    def take(self):
        return self.do(lambda: [message.body for _, message in iter(self.live.take, None)])


def publish(client, *bodies, key="a", **properties):
    assert set(client.publish(*bodies, exchange="amq.topic", key=key, **properties)) == {"OK"}


def routes_of(world, node=1):
    return world.parts(node).messaging.core.mirror.topology.live_indexes


@pytest.mark.usefixtures("shared_cluster")
def test_a_confirmed_message_has_reached_the_matching_subscriptions_of_all_nodes(three):
    sender, terms = three.connect(2), [("a.b", EXACT), ("*.b", WORDS), ("a?[b-c]", GLOB)]
    literal = Reader(three, 1, "*.b")
    readers = [Reader(three, node, *each) for node in (1, 2, 3, 3) for each in terms]
    publish(sender, *numbered(0, 300), key="a.b")
    assert [each.take() for each in readers] == [numbered(0, 300)] * 12
    assert (literal.take(), literal.live.count_receivers("a.b")) == ([], 12)
    assert literal.do(literal.live.subscription_counts, EXACT) == {"*.b": 1, "a.b": 4}
    for each in (literal, *readers):
        each.client.close()
    three.wait(lambda: not routes_of(three, 2))
    assert not sender.send(b"m", exchange="amq.topic", key="a.b")


@pytest.mark.usefixtures("shared_cluster")
def test_a_group_shares_evenly_and_loses_nothing_while_members_leave(three):
    members = [Reader(three, node, group="g") for node in (1, 2, 2)]
    members.append(Reader(three, 3, "#", WORDS, "g"))
    publish(sender := three.connect(), *numbered(0, 1_000))
    assert all(200 < len(each.take()) < 300 for each in members)
    for each in members[1:]:
        each.do(each.live.unsubscribe, each.subscription, each.subscription.received + 3)
    publish(sender, *numbered(0, 200))
    taken = [each.take() for each in members]
    assert list(map(len, taken)) == [191, 3, 3, 3]
    assert sorted((body for each in taken for body in each), key=int) == numbered(0, 200)


@pytest.mark.usefixtures("shared_cluster")
def test_a_connection_can_leave_out_its_own_messages(world):
    own, other = Reader(world, group="g"), Reader(world, group="g")
    own.live.not_from = "me"
    publish(own.client, b"1", b"2", client_id="me")
    assert (own.take(), other.take()) == ([], [b"1", b"2"])


def test_messages_also_come_from_the_hub_from_topics_and_from_other_exchanges(world, client):
    reader = Reader(world)
    assert Device(world).publish(b"hub", qos=2) == ["OK"]
    client.bind("amq.fanout", "exchange", "amq.topic", "")
    client.publish(b"exchange", exchange="amq.fanout", key="a")
    client.bind("streamlog.topic.t", "exchange", "amq.topic", "")
    world.send({"key": b"a", "value": b"topic"})
    world.run(1)
    assert reader.take() == [b"hub", b"exchange", b"topic"]


@pytest.mark.parametrize("limit", [(subscriber, "WAITING_BYTES_MAX"), (relay, "NODE_BYTES_MAX")])
@pytest.mark.usefixtures("shared_cluster")
def test_only_the_slow_subscriber_is_closed(world, client, monkeypatch, limit):
    monkeypatch.setattr(*limit, 20_000)
    fast, slow = Reader(world), Reader(world)
    for _ in range(10):
        publish(client, bytes(4_000))
        assert len(fast.take()) == 1
    assert (fast.ended, slow.ended) == ([], ["QUEUE_FULL"])
    assert world.parts(1).messaging.core.relay.waiting_bytes == 0


def test_a_node_limits_its_globs_and_frees_their_room(world, monkeypatch):
    monkeypatch.setattr(routes, "GLOB_WEIGHT", routes.ROUTES_MAX)
    reader = Reader(world, 1, "a*", GLOB)
    assert reason_of(reader.subscribe, GLOB, "b*") == "CATALOG_FULL"
    reader.do(reader.live.unsubscribe, reader.subscription)
    reader.do(reader.live.wait_until_announced)
    assert reason_of(reader.subscribe, GLOB, "b*") == "OK"


@pytest.mark.usefixtures("shared_cluster")
def test_a_user_sees_only_what_its_permissions_allow_now(world, client):
    world.user("ann", "READ mqtt_topic news/#")
    Reader(world, 1, "secret")
    ann = Reader(world, 1, "news.*", GLOB, user="ann")
    for terms in ((GLOB, "news*"), (GLOB, "n?ws.a"), (WORDS, "*.a"), (EXACT, "secret")):
        assert reason_of(ann.subscribe, *terms) == "PERMISSION_DENIED"
    assert ann.do(ann.live.subscription_counts, EXACT) == {}
    publish(client, b"1", key="news.a")
    assert ann.take() == [b"1"]
    world.alter(acl("ann", "READ mqtt_topic news/a", deny=True))
    publish(client, b"2", key="news.a")
    assert (ann.take(), ann.ended) == ([], ["PERMISSION_DENIED"])


def test_virtual_hosts_are_apart_and_take_their_subscriptions_with_them(world, client):
    world.on(1, world.definitions("shop").create_vhost)
    reader, _ = Reader(world, vhost="shop"), Reader(world)
    publish(client, b"m")
    assert reader.take() == []
    world.on(1, world.definitions("shop").delete_vhost)
    world.run(1)
    assert (reader.ended, list(routes_of(world))) == (["UNKNOWN_VIRTUAL_HOST"], ["/"])


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_the_other_nodes_miss_nothing_when_the_leader_of_the_catalog_dies(three, seed):
    three.connect()
    dead = hub_node(three)
    here, there = (node for node in (1, 2, 3) if node != dead)
    sender, reader, member = (
        three.connect(here),
        Reader(three, there),
        Reader(three, there, group="g"),
    )
    Reader(three, dead), Reader(three, dead, group="g")
    last = random.Random(seed).randrange(20)
    for number, body in enumerate(numbered(0, 40)):
        sender.send(body, exchange="amq.topic", key="a")
        if number == last:
            reader.do(reader.live.subscribe, EXACT, "b")
            three.kill(dead)
        three.run(0.5 * (number >= last))
    three.wait(lambda: reader.live.count_receivers("a") == 2)
    assert (reader.take(), reader.live.count_receivers("b")) == (numbered(0, 40), 1)
    assert member.take()[-10:] == numbered(30, 40)


@pytest.mark.long
def test_the_routes_of_a_node_return_after_it_was_given_up(three):
    sender = three.connect(1)
    node = next(each for each in (2, 3) if each != hub_node(three))
    reader = Reader(three, node)
    three.cluster.pause(three.node(node))
    three.wait(lambda: not routes_of(three))
    three.cluster.resume(three.node(node))
    three.wait(lambda: bool(routes_of(three)))
    publish(sender, b"m")
    assert reader.take() == [b"m"]


@pytest.mark.long
def test_a_node_without_a_majority_closes_its_subscribers(three):
    reader = Reader(three)
    three.kill(2)
    three.kill(3)
    three.run(25)
    assert reader.ended == ["LEADER_NOT_AVAILABLE"]


def test_a_batch_that_its_sender_has_given_up_does_not_follow_a_newer_one(three, monkeypatch):
    reader, sender = Reader(three, 2), three.connect(1)
    receiving_relay, delayed_requests = three.parts(2).messaging.core.relay, []

    def delay(request, respond):
        delayed_requests.append(request)
        respond(CarryResponse(link=request.link, error={}))

    with monkeypatch.context() as patch:
        patch.setattr(receiving_relay, "handle_batch", delay)
        publish(sender, b"old")
    publish(sender, b"new")
    three.on(2, receiving_relay.handle_batch, *delayed_requests, lambda _: None)
    assert reader.take() == [b"new"]
