"""One user cannot use up a node's buffers, record ids, subscriptions or logins."""

import asyncio
from contextlib import ExitStack
from typing import Any

import pytest

from jepsen_like.sim.ports.scheduler import silence
from replication.ports import ANONYMOUS, IncomingCall
from streamlog.access import login
from streamlog.model.errors import StreamlogError
from streamlog.partitions import record_ids
from streamlog.protocols.kafka import service
from streamlog.protocols.kafka.connection import SMALL_FRAME_BYTES, KafkaServerConnection
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsRequest
from streamlog.protocols.kafka.messages.fetch import FetchRequest
from streamlog.protocols.native.records import subscribe
from tests.support.kafka_batches import batch
from tests.support.processes.raw_client import good_batch
from tests.support.simulated.kafka_world import ClosedKafkaWorld
from tests.unit.streamlog.partitions.test_deduplication import WINDOW, World
from tests.unit.streamlog.protocols.kafka.records.test_kafka_records import fetching, producing


@pytest.fixture
def make(monkeypatch):
    """The worlds list the arguments of their Kafka connections in `connections`."""
    worlds: list[Any] = []

    def connection(stream, session, handshake, shared):
        worlds[-1].connections.append((stream, shared))
        return KafkaServerConnection(stream, session, handshake, shared)

    monkeypatch.setattr(service, "KafkaServerConnection", connection)

    def making(**settings):
        world: Any = ClosedKafkaWorld(**settings)
        worlds.append(world)
        world.connections = []
        world.call("CreateTopic", world.admin, name="t", partition_count=1, config={WINDOW: "1m"})
        assert world.publish(world.admin, "t") == ""
        world.ann, world.bob = world.user("ann", "ALL topic *"), world.user("bob", "ALL topic *")
        return world

    with silence():
        yield making
        for world in worlds:
            world.dispose()


def native_produce(world, token):
    stream = world.open("Produce", token)
    stream.send(entries=[{"topic_id": 1, "batch": good_batch()}])
    return stream.responses


def kafka_sending(request):
    def send(world, token):
        connection = world.kafka(token=token)
        connection.send(request)
        return connection.answers

    return send


def kafka_budgets(world):
    world.kafka(token=world.admin)
    return world.connections[0][1]


BUDGETS = {
    "produce": (lambda world: world.parts(1).data.produce_budget, native_produce),
    "Kafka's produce": (
        lambda world: world.parts(1).data.produce_budget,
        kafka_sending(producing(batch())),
    ),
    "Kafka's fetch": (lambda world: world.parts(1).data.fetch_budget, kafka_sending(fetching(0))),
    "Kafka's answers": (
        lambda world: kafka_budgets(world).response_budget,
        kafka_sending(fetching(0)),
    ),
    "Kafka's requests": (
        lambda world: kafka_budgets(world).request_budget,
        kafka_sending(producing(bytes(2 * SMALL_FRAME_BYTES))),
    ),
}


@pytest.mark.parametrize("name", BUDGETS)
def test_a_user_who_holds_a_whole_budget_holds_up_only_itself(make, name):
    world, (find, send) = make(), BUDGETS[name]
    budget = find(world)
    budget.overdraw(budget.limit + 1, "ann")
    of_ann, of_bob = send(world, world.ann), send(world, world.bob)
    world.run(2)
    assert (len(of_ann), len(of_bob)) == (0, 1)
    world.loop.call_soon(budget.give_back, budget.limit + 1, "ann")
    world.run(2)
    assert (len(of_ann), budget.used) == (1, 0)


@pytest.mark.long
def test_records_that_wait_for_a_lost_partition_do_not_block_other_publishers(make):
    world = make(nodes=3, publish_buffer_bytes=1 << 20)
    lost = [{"partition": 0, "node_ids": [3]}]
    world.call(
        "CreateTopic",
        world.admin,
        name="u",
        partition_count=1,
        replication_factor=1,
        assignments=lost,
    )
    assert world.publish(world.ann, "u") == ""
    world.cluster.kill(world.node(3), power_cut=True)
    world.run(5)
    assert world.publish(world.bob, "t") == ""
    stream = world.open("PublishStream", world.ann)
    stream.send(topic="u", records=[{"value": bytes(10_000)}] * 150)
    world.run(1)
    began_s = world.scheduler.now
    assert world.publish(world.bob, "t", bytes(20_000)) == ""
    assert world.scheduler.now - began_s < 1
    assert not stream.responses


@pytest.mark.long
@pytest.mark.parametrize("limit", ["PARTITION_IDS_MAX", "NODE_IDS_MAX"])
def test_a_user_who_has_all_record_ids_leaves_room_for_others(make, monkeypatch, limit):
    monkeypatch.setattr(record_ids, limit, 8)
    world = make()

    def produce(token, ids):
        entry = World.raw(world, ids, producer_epoch=len(world.sent))
        world.sent.append(entry)
        return world.open("Produce", token).ask(entries=[entry]).results[0].error.message

    world.sent = []
    world.run(2)
    assert "reading" in produce(world.ann, "a")
    world.run(1)
    assert produce(world.ann, "abcdefgh") == ""
    assert "no room" in produce(world.ann, "i")
    assert produce(world.bob, "z") == ""
    world.run(63)
    assert produce(world.ann, "ijklmnop") == ""


def test_a_user_who_has_all_subscriptions_leaves_room_for_others(make, monkeypatch):
    monkeypatch.setattr(subscribe, "SUBSCRIPTIONS_MAX", 8)
    world = make()
    streams = [world.open("Subscribe", world.ann) for _ in range(9)]
    world.run(1)
    assert [each.end for each in streams if each.end] == ["OVERLOADED"]
    assert world.open("Subscribe", world.bob).ask(topic="t", start=1).records


def test_a_kafka_connection_beyond_its_users_share_is_closed(make):
    """The simulated network has no limit of its own, so one stream is given no room for ann."""
    world = make()
    refused = world.kafka()
    assert refused.ask(ApiVersionsRequest())
    world.connections[0][0].claim = lambda user: user != "ann"
    refused.bearer(world.ann)
    assert refused.ask(ApiVersionsRequest()) is None
    assert world.kafka(token=world.bob).ask(FetchRequest())


def test_a_few_addresses_cannot_take_all_logins(make, monkeypatch):
    monkeypatch.setattr(login, "LOGINS_MAX", 40)
    world = make()
    logins = world.parts(1).access.logins

    async def begin(addresses):
        await asyncio.sleep(0)
        with ExitStack() as under_way:
            for address in addresses:
                under_way.enter_context(
                    logins.occupy_slot(IncomingCall("Login", ANONYMOUS, "", f"{address}:1"))
                )

    world.complete(begin("a" * 20 + "b" * 20 + "c" * 5))
    world.run(1)
    with pytest.raises(StreamlogError, match="too many logins"):
        world.complete(begin("a" * 20 + "b" * 20 + "c" * 6))
