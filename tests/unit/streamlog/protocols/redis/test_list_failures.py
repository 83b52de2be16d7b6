"""Shows that neither a failover nor the deletion of an empty list loses an element."""

import asyncio

import pytest

from streamlog.messaging.hosts.log_store import NativeQueueStore
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE_IF_UNUSED, ACTION_FENCE
from tests.support.simulated.redis_world import command

three_nodes = pytest.mark.parametrize("world", [3], indirect=True)


@pytest.fixture(autouse=True)
def short_lives(monkeypatch):
    monkeypatch.setattr("streamlog.messaging.hosts.lifetime.EMPTY_LIST_KEPT_MS", 2_000)


def mirror(world, node=1):
    return world.parts(node).messaging.core.mirror


def delay(world, node, delayed):
    """Hold up one kind of a node's commands to the catalog for a second, and collect their entries."""
    execute, entries = mirror(world, node).execute, []

    async def slowly(action, entry=None):
        if action == delayed:
            entries.append(entry)
            await asyncio.sleep(1)
        return await execute(action, entry)

    mirror(world, node).execute = slowly
    return entries


def test_only_empty_lists_that_nobody_needs_are_deleted(world):
    client, amqp = world.redis(), world.connect()
    client.pipeline("RPUSH full a", "RPUSH held a", "RPUSH done a", "LPOP done")
    amqp.get("held")
    client.ask("BLPOP declared bound unused 1")
    amqp.queue("declared")
    amqp.bind("amq.direct", "queue", "bound", "k")
    client.send("BLPOP awaited 0").take(6)
    names = {name for _, name in mirror(world).topology.queues}
    assert names == {"full", "held", "declared", "bound", "awaited"}
    assert world.parts(1).messaging.core.view.topic("mq.default.done") is None


@pytest.mark.parametrize("step", [ACTION_FENCE, ACTION_DELETE_IF_UNUSED])
def test_pushes_survive_each_step_of_a_deletion(world, step):
    client, amqp, entries = world.redis(), world.connect(), delay(world, 1, step)
    client.pipeline("RPUSH q a", "LPOP q")
    world.wait(lambda: entries)
    amqp.send(b"amqp")
    client.pipeline("RPUSH q b", "RPUSH q c")
    world.run(3)
    client.ask("RPUSH q d")
    assert client.ask("LPOP q 9") == ["amqp"] * (amqp.outcomes[1] == "OK") + ["b", "c", "d"]


@three_nodes
def test_the_late_deletion_by_a_former_host_has_no_effect(world):
    world.redis().pipeline("RPUSH q a", "LPOP q")
    host = world.host_of("q")
    client, entries = world.redis(node=host % 3 + 1), delay(world, host, ACTION_DELETE_IF_UNUSED)
    world.wait(lambda: entries)
    world.kill(host)
    assert client.ask("RPUSH q b") == 1
    world.on(host % 3 + 1, mirror(world, host % 3 + 1).execute, ACTION_DELETE_IF_UNUSED, entries[0])
    assert client.ask("LPOP q") == "b"


@three_nodes
@pytest.mark.parametrize("kills_host", [True, False])
def test_a_killed_node_is_invisible_to_the_clients_of_the_others(world, kills_host):
    world.redis().pipeline("RPUSH q a", "LPOP q")
    victim = world.host_of("q") if kills_host else world.host_of("q") % 3 + 1
    pusher, worker = (world.redis(node=each) for each in (1, 2, 3) if each != victim)
    world.redis(node=victim).send("BLPOP q 0").take(0.1)
    worker.write(command("BLPOP q 0") * 40).take(0.1)
    host = world.parts(world.host_of("q")).messaging.core.hosts.running["mq.default.q"]
    pushes = b"".join(command("RPUSH", "q", number) for number in range(40))
    world.loop.create_task(pusher.stream.send(pushes))
    world.wait(lambda: host.ready_count > 0)  # The pushes are stored, but not yet confirmed.
    world.kill(victim)
    assert all(pusher.next() >= 1 for _ in range(40))
    assert sorted(int(worker.next()[1]) for _ in range(40)) == list(range(40))
    assert pusher.pipeline("LLEN q", "RPUSH q a") == [0, 1]


def test_a_slow_append_is_not_confirmed_behind_the_last_check_of_a_deletion(world, monkeypatch):
    client, entries = world.redis(), delay(world, 1, ACTION_DELETE_IF_UNUSED)
    client.pipeline("RPUSH q a", "LPOP q")
    append = NativeQueueStore.append

    async def late(*arguments):
        await asyncio.sleep(0 if entries else 2.5)
        await append(*arguments)

    monkeypatch.setattr(NativeQueueStore, "append", late)
    assert client.send("RPUSH q b").take(6) == [1]
    assert client.ask("LPOP q 9") == ["b"]
