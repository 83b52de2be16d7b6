"""The messages and the acknowledgements of a commit count together, or not at all."""

import asyncio

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.messaging.connection import transaction as bundle
from streamlog.messaging.transport.transactional_producers import TIMEOUT_MS
from streamlog.model.cluster_version import VERSION_WITH_QUEUE_TRANSACTIONS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.shares import SharedLimit
from streamlog.protocols.messaging.resources import ConnectionMemory
from streamlog.protocols.messaging.transaction import BufferedTransaction
from streamlog.transactions import internal
from streamlog.transactions.internal import InternalTransactions
from streamlog.transactions.markers import TransactionMarkers
from tests.support.cluster_versions import release_with
from tests.support.simulated.devices import Device, hub_node, hub_state
from tests.support.simulated.messaging_world import MessagingWorld, bodies, numbered, reason_of
from tests.unit.streamlog.messaging.test_queue_moves import move

TIMEOUT_S = TIMEOUT_MS / 1_000


async def commit(client, *keys, acknowledged=(), body=None):
    """Send a message to each queue. The key "a" is for subscribers, and "t" for that topic."""
    transaction = BufferedTransaction(client.channel, ConnectionMemory(SharedLimit(1 << 30), ""))
    for key in keys:
        name = f"streamlog.topic.{key}" if key == "t" else key
        transaction.add_message(Envelope("amq.topic" * (key == "a"), name), body or key.encode())
    transaction.add_outcome([each.number for each in acknowledged], "acknowledged")
    await transaction.commit()


def begin(client, node, *keys, **options):
    """Start a commit, and return a list that gets its outcome."""
    outcome = []

    async def work():
        try:
            await commit(client, *keys, **options)
            outcome.append("OK")
        except StreamlogError as error:
            outcome.append(error.reason.name)

    client.world.node(node).life.loop.create_task(work())
    return outcome


def hold_commits(monkeypatch):
    """Make commits wait just before their decision, until the result is cleared."""
    held, decide = ["held"], InternalTransactions.commit

    async def slowly(self, writer):
        held.append(writer)
        while held:
            await asyncio.sleep(0.01)
        return await decide(self, writer)

    async def once(self, writer):
        return await (slowly if held else decide)(self, writer)

    monkeypatch.setattr(InternalTransactions, "commit", once)
    return held


def with_input(client, *queues):
    for name in ("q", *queues):
        client.queue(name)
    client.publish(b"in")
    return [client.get()]


def test_a_commit_reaches_every_kind_of_destination(world, client):
    taken = with_input(client, "r")
    client.queue("transient", transient=True)
    (device := Device(world)).subscribe()
    world.create("reader")
    client.do(commit, client, "q", "r", "t", "a", "transient", "r", acknowledged=taken)
    client.do(client.channel.close)
    other = world.connect()
    found = [other.drain(each) for each in ("q", "r", "transient", "streamlog.queue.reader")]
    assert found == [[b"q"], [b"r", b"r"], [b"transient"], [b"t"]]
    assert device.drain() == [b"a"]
    assert not hub_state(world).forwards.memory.used


def test_a_refusal_leaves_nothing_behind(world, client):
    taken = with_input(client, "r")
    client.queue("full", max_length=1, overflow="reject-publish")
    (device := Device(world)).subscribe()
    keys = "r", "a", "full", "full"
    assert reason_of(client.do, commit, client, *keys, acknowledged=taken) == "QUEUE_FULL"
    assert (client.drain("r"), client.drain("full"), device.drain()) == ([], [], [])
    assert client.drain() == []
    assert world.parts(1).messaging.core.destinations.counters["refused"] == len(keys)
    client.do(commit, client, *keys[:3], acknowledged=taken)
    assert (client.drain("r"), client.drain("full"), device.drain()) == ([b"r"], [b"full"], [b"a"])


@pytest.mark.long
@pytest.mark.parametrize(
    "victim", [1, *(pytest.param(n, marks=pytest.mark.exhaustive) for n in (2, 3))]
)
def test_a_node_that_dies_at_any_moment_of_a_commit_leaves_all_of_it_or_nothing(three, victim):
    """The client is on node 1. Between them, the victims run every part of the transaction."""
    for name in "qrs":
        three.connect().queue(name)
    three.create("reader")
    watcher, seen = 3 if victim != 3 else 2, set()
    (device := Device(three, node=watcher)).subscribe()
    device.drop()
    keys, queues = ("r", "s", "t", "a"), ("r", "s", "streamlog.queue.reader")
    for step in range(20):
        client = three.connect(1)
        client.publish(b"first")
        began = three.scheduler.now
        client.do(commit, client, "r", "s", acknowledged=[client.get()])
        duration_s = three.scheduler.now - began
        client.publish(b"in")
        outcome = begin(client, 1, *keys, acknowledged=[client.get()], body=b"out")
        three.run(duration_s * step / 4)
        was_done = bool(outcome)
        three.kill(victim)
        three.run(TIMEOUT_S + 10)
        other, device = three.connect(watcher), Device(three, node=watcher)
        results = [other.drain(each).count(b"out") for each in queues] + [len(device.drain())]
        counts = not other.drain()
        assert results == [int(counts)] * 4
        assert outcome == ["OK"] or (victim == 1 and not outcome)
        assert counts or not outcome
        seen.add(counts)
        device.drop()
        if was_done:
            break
        three.cluster.start(three.node(victim))
        three.run(3)
    assert seen == ({True, False} if victim == 1 else {True})


@pytest.mark.usefixtures("shared_cluster")
def test_only_one_of_two_deliveries_of_a_message_is_committed(world, client):
    first = with_input(client, "r")
    link = next(iter(client.channel.receipts_of([first[0].number]).items()))
    client.do(link[0].settle, link[1], "requeued")  # A host does this when a link breaks.
    world.run(0.1)
    second = [(other := world.connect()).get()]
    client.do(commit, client, "r", acknowledged=first)
    assert reason_of(other.do, commit, other, "r", acknowledged=second) == "CONDITION_FAILED"
    assert (client.drain("r"), client.drain()) == ([b"r"], [])


@pytest.mark.usefixtures("shared_cluster")
def test_nobody_gets_a_message_while_its_acknowledgement_is_undecided(three, monkeypatch):
    taken = with_input(client := three.connect(), "r")
    held, other = hold_commits(monkeypatch), three.connect(2)
    outcome = begin(client, 1, "r", acknowledged=taken)
    three.wait(lambda: len(held) > 1)
    other.consume(), other.consume("r")
    client.do(client.channel.close)
    move(three)
    assert other.take(5) == []
    held.clear()
    assert (bodies(other.take(1)), outcome) == ([b"r"], ["OK"])


def test_a_commit_that_outlasts_its_transaction_is_repeated(world, client, monkeypatch):
    taken, held = with_input(client, "r"), hold_commits(monkeypatch)
    outcome = begin(client, 1, "r", "r", "q", acknowledged=taken)
    world.run(TIMEOUT_S + 1)
    held.clear()
    world.wait(lambda: bool(outcome))
    assert (outcome, client.drain("r"), client.drain()) == (["OK"], [b"r", b"r"], [b"q"])


@pytest.mark.usefixtures("shared_cluster")
def test_a_confirmed_message_can_be_read_although_a_commit_is_under_way(world, client, monkeypatch):
    with_input(client, "r")
    held, other = hold_commits(monkeypatch), world.connect()
    begin(client, 1, "r", "q")
    world.wait(lambda: len(held) > 1)
    other.publish(b"plain", key="r")
    world.scheduler.call_later(0.3, held.clear)
    assert other.drain("r") == [b"r", b"plain"]


def test_an_aborted_message_displaces_none_from_a_limited_queue(world, client, monkeypatch):
    taken = with_input(client)
    client.queue("short", max_length=2)
    client.publish(b"a", b"b", key="short")
    held = hold_commits(monkeypatch)
    begin(client, 1, "short", "short", acknowledged=taken)
    world.wait(lambda: len(held) > 1)
    client.count_queue("short")
    world.run(TIMEOUT_S + 1)
    assert client.drain("short") == [b"a", b"b"]


@pytest.mark.usefixtures("shared_cluster")
def test_a_queue_that_moves_during_a_commit_does_not_wait_for_its_timeout(three):
    (client := three.connect()).queue()
    client.consume()
    for step in range(8):
        client.publish(b"in")
        began, outcome = three.scheduler.now, begin(client, 1, "q", acknowledged=client.take(0.05))
        three.run(0.001 * step)
        move(three)
        three.wait(lambda: bool(outcome))  # noqa: B023
        results = client.take(0.3)
        assert (outcome, bodies(results)) == (["OK"], [b"q"])
        assert three.scheduler.now - began < 1
        client.settle(results)


@pytest.mark.usefixtures("shared_cluster")
def test_a_large_commit_keeps_its_order(client):
    taken = with_input(client, "r")

    async def large():
        transaction = BufferedTransaction(
            client.channel, ConnectionMemory(SharedLimit(1 << 30), "")
        )
        for body in numbered(0, 2_100):
            transaction.add_message(Envelope("", "r"), body)
        transaction.add_outcome([taken[0].number], "acknowledged")
        await transaction.commit()

    client.do(large)
    client.consume("r")
    assert bodies(client.take(2)) == numbered(0, 2_100)


def test_a_commit_with_one_destination_needs_no_transaction(world, client):
    taken = with_input(client)
    client.do(commit, client, acknowledged=taken)
    client.do(commit, client, "q", "q")
    client.do(client.channel.close)
    assert world.connect().drain() == [b"q", b"q"]
    assert world.parts(1).transactions.topic.known_topic is None


def test_acknowledgements_whose_marker_was_lost_return(world, client, monkeypatch):
    async def lose(*_):
        pass

    taken, held = with_input(client, "r"), hold_commits(monkeypatch)
    begin(client, 1, "a", "q", acknowledged=taken)
    world.wait(lambda: len(held) > 1)
    monkeypatch.setattr(internal, "LOST_AFTER_MS", 2 * TIMEOUT_MS)
    send = TransactionMarkers._send_until_stored
    monkeypatch.setattr(
        TransactionMarkers,
        "_send_until_stored",
        lambda self, to, m: (lose if is_internal(self, to) else send)(self, to, m),
    )
    world.run(TIMEOUT_S + 5)
    assert client.drain() == []
    world.run(2 * TIMEOUT_S)
    assert client.drain() == [b"in"]


def is_internal(markers, partition):
    return markers._view.topic_by_id(partition[0]).name.startswith("__")


def test_clients_cannot_take_the_ids_of_nodes(world):
    fields = {"transactional_id": "__messaging.1.0", "timeout_ms": 1_000}
    world.outcome("FindTransactionCoordinator", world.admin, transactional_id="first")
    world.run(1)
    assert world.outcome("InitTransactions", world.admin, **fields) == "INVALID_REQUEST"


def test_a_commit_beyond_a_limit_stores_nothing(world, client, monkeypatch):
    client.queue()
    Device(world).subscribe()
    hub_state(world).forwards.memory.limit = 300
    assert reason_of(client.do, commit, client, "q", "a") == "HUB_FULL"
    monkeypatch.setattr(bundle, "HUB_BYTES_MAX", 300)
    assert reason_of(client.do, commit, client, "q", "a") == "BATCH_TOO_LARGE"
    assert client.drain() == []


@pytest.fixture
def older(monkeypatch):
    release_with(monkeypatch, VERSION_WITH_QUEUE_TRANSACTIONS - 1)
    with silence():
        world = MessagingWorld(nodes=3)
        yield world
        world.dispose()


@pytest.mark.long
@pytest.mark.parametrize("on_the_hub", [False, True])
def test_an_older_cluster_fills_the_second_queue_although_the_node_dies(older, on_the_hub):
    older.connect()
    doomed = older.connect(node := hub_node(older) if on_the_hub else hub_node(older) % 3 + 1)
    others = sorted({1, 2, 3} - {node}, key=hub_node(older).__ne__)
    near, far = map(older.connect, others)
    near.queue("near", transient=True)
    far.queue("far", transient=True)
    near.consume("near")
    older.fabric.block(older.node(node).host, older.node(others[1]).host)
    begin(doomed, node, "near", "far")
    older.wait(lambda: bool(near.received))
    older.kill(node)
    assert (len(near.take(15)), far.drain("far")) == (1, [b"far"])


def test_an_older_cluster_acknowledges_after_it_has_stored(older):
    taken = with_input(client := older.connect(), "r")
    client.do(commit, client, "q", "r", acknowledged=taken)
    client.do(client.channel.close)
    assert (older.connect().drain(), older.connect().drain("r")) == ([b"q"], [b"r"])
    assert older.parts(1).transactions.topic.known_topic is None
