"""Each test is the smallest case of a defect that shows only under faults."""

import asyncio

import pytest

from streamlog.messaging.hosts.backlog import QueueBacklog
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.inherited_leases import InheritedLeases
from tests.support.simulated.messaging_world import bodies, numbered


def test_a_message_whose_lease_was_never_committed_returns_as_redelivered(world, client):
    client.queue()
    client.consume()
    client.publish(b"makes the queue busy")
    client.settle(client.take())
    client.flush()
    client.send(b"leased early")
    world.scheduler.run(world.scheduler.now + 5, lambda: bool(client.received))
    world.kill(1)
    world.cluster.start(world.node(1))
    world.run(3)
    (client := world.connect()).consume()
    again = client.take(10)
    assert bodies(again) == [b"leased early"]
    assert again[0].redelivered


def test_an_early_lease_keeps_its_mark_through_a_second_failover(world, client, monkeypatch):
    client.queue()
    client.consume()
    client.publish(b"makes the queue busy")
    client.settle(client.take())
    client.flush()
    client.send(b"leased early")
    world.scheduler.run(world.scheduler.now + 5, lambda: bool(client.received))
    world.kill(1)
    with monkeypatch.context() as patch:
        patch.setattr(
            InheritedLeases, "run", lambda _: asyncio.sleep(100)
        )  # The topic has no leader.
        patch.setattr(
            "streamlog.queues.intake.TopicIntake._run_reader", lambda *_: asyncio.sleep(100)
        )
        world.cluster.start(world.node(1))
        world.run(8)
        (queue,) = world.parts(1).queues.coordinators.running_queues()
        world.on(1, queue.workers.commits.wait_for_commit)
        world.kill(1)
    world.cluster.start(world.node(1))
    world.run(3)
    (client := world.connect()).consume()
    assert [(each.body, each.redelivered) for each in client.take(15)] == [(b"leased early", True)]


def break_connections(world):
    for connection in list(world.fabric.connections.values()):
        connection.break_side(False, "connection reset")
        connection.break_side(True, "connection reset")
    world.run(1)


@pytest.mark.parametrize("transient", [False, True])
@pytest.mark.parametrize("is_taken_again", [False, True])
@pytest.mark.usefixtures("shared_cluster")
def test_an_acknowledgement_counts_after_its_link_has_broken(three, transient, is_taken_again):
    (near := three.connect(1)).queue(transient=transient)
    near.publish(b"once")
    far = three.connect(2 if transient else three.host_of("q") % 3 + 1)
    message = far.get()
    break_connections(three)
    copies = [near.get()] if is_taken_again else []
    far.settle([message])
    far.flush()
    near.settle(copies, "requeued")
    assert near.drain() == []
    assert not three.parts(1).messaging.core.hosts.memory.used


def test_a_connection_ends_if_a_snapshot_shows_that_its_exclusive_queue_is_gone(three, monkeypatch):
    monkeypatch.setattr("streamlog.messaging.catalog.leader.RECENT_CHANGES_BYTES", 0)
    (client := three.connect(3)).declare_queue("own", exclusive=True)
    client.delete_queue("own")
    client.declare_queue("own", exclusive=True)
    assert not client.ended
    three.cluster.pause(three.node(3))
    three.wait(lambda: not three.parts(1).messaging.core.mirror.topology.queues, 20)
    three.cluster.resume(three.node(3))
    three.wait(lambda: bool(client.ended), 10)
    assert client.ended == ["LEADER_NOT_AVAILABLE"]


@pytest.mark.usefixtures("shared_cluster")
def test_a_late_acknowledgement_frees_its_part_of_the_size_limit(three):
    (near := three.connect(1)).queue(max_length_bytes=8)
    near.publish(b"aaaa", b"bbbb")
    message = (far := three.connect(three.host_of("q") % 3 + 1)).get()
    break_connections(three)
    far.settle([message])
    far.flush()
    near.publish(b"cccc")
    assert near.drain() == [b"bbbb", b"cccc"]


def test_later_messages_wait_for_those_that_the_former_host_had_reserved(
    world, client, monkeypatch
):
    async def slow_run(self, run=InheritedLeases.run):
        await asyncio.sleep(4.5)  # The queue's topic cannot be read for longer than the grace.
        await run(self)

    client.queue()
    client.consume(auto_ack=True)
    client.publish(b"makes the queue busy")
    client.take()
    client.flush()
    world.kill(1)
    monkeypatch.setattr(InheritedLeases, "run", slow_run)
    world.cluster.start(world.node(1))
    world.run(2)
    (client := world.connect()).publish(*numbered(0, 50))
    client.consume()
    assert bodies(client.take(10)) == numbered(0, 50)


@pytest.mark.parametrize("transient", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.usefixtures("shared_cluster")
def test_a_copy_that_waits_for_the_channels_prefetch_ends_with_its_acknowledgement(
    three, transient
):
    (near := three.connect(1)).queue(transient=transient)
    near.queue("other")
    far = three.connect(2 if transient else three.host_of("q") % 3 + 1)
    far.do(far.channel.set_prefetch, 2)
    consumer = far.consume()
    near.publish(b"once")
    (message,) = far.take()
    receive, late = consumer.on_delivery, []
    consumer.on_delivery = late.append  # The copy is on its way while the channel fills up.
    break_connections(three)
    near.publish(b"fills the channel", key="other")
    far.get("other")
    consumer.on_delivery = receive
    far.do(receive, *late)
    far.settle([message])
    far.flush()
    near.publish(b"next")
    assert bodies(far.take()) == [b"next"]


@pytest.mark.parametrize("transient", [False, True])
@pytest.mark.parametrize("room", [0, 1, 3], ids="room-{}".format)
@pytest.mark.usefixtures("shared_cluster")
def test_a_repeated_batch_gets_the_answer_of_its_first_attempt(
    world, client, monkeypatch, transient, room
):
    async def lose_first_answer(self, batch, publish=QueueBacklog.publish):
        monkeypatch.undo()
        await publish(self, batch)
        self._length_max += room  # The repetition could store another part than the first did.
        raise leader_unavailable_error("the answer was lost")

    client.queue(transient=transient, max_length=2, overflow="reject-publish")
    monkeypatch.setattr(QueueBacklog, "publish", lose_first_answer)
    assert client.publish(b"a", b"b", b"c") == ["OK", "OK", "QUEUE_FULL"]
    assert client.drain() == [b"a", b"b"]
