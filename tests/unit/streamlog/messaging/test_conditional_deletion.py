"""A deletion that depends on a condition never takes effect after a new host has broken it."""

import asyncio

import pytest

from streamlog.messaging.hosts.log_store import NativeQueueStore
from streamlog.messaging.transport.link import QueueLink
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE, ACTION_DELETE_IF_UNUSED
from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from tests.support.cluster_versions import release_with
from tests.support.simulated.messaging_world import bodies, reason_of


class HeldDeletions:
    """Holds up all nodes' deletions in the catalog, as a slow network would."""

    def __init__(self, world):
        self.world, self.commands, self.is_released = world, [], False
        for node in world.cluster.running():
            mirror = world.parts(node.node_id).messaging.core.mirror
            mirror.execute = self._holding(mirror.execute)

    def _holding(self, execute):
        async def held(action, entry=None):
            if action in (ACTION_DELETE, ACTION_DELETE_IF_UNUSED) and not self.is_released:
                self.commands.append((action, entry))
                while not self.is_released:
                    await asyncio.sleep(0.1)
            return await execute(action, entry)

        return held

    def release(self, client):
        """Let the commands arrive, including those of a node that has died since."""
        self.is_released = True
        for each in self.commands:
            client.do(client.session.core.mirror.execute, *each)
        self.world.run(1)


def in_background(client, coroutine):
    return client.do(lambda: [asyncio.get_running_loop().create_task(coroutine)])[0]


def beside_the_host(world, **declaration):
    world.connect().declare_queue("q", **declaration)
    host = world.host_of("q")
    return host, world.connect(host % 3 + 1)


@pytest.mark.long
@pytest.mark.parametrize(
    "declaration", [{"arguments": {"x-expires": 2_000}}, {"auto_delete": True}], ids=str
)
def test_a_queue_that_is_used_again_at_the_next_host_does_not_end(three, declaration):
    host, client = beside_the_host(three, **declaration)
    held = HeldDeletions(three)
    client.do(client.channel.remove_consumer, client.consume())
    three.wait(lambda: held.commands)
    three.kill(host)
    client.consume()
    assert client.publish(b"m") == ["OK"]
    held.release(client)
    assert (bodies(client.take()), client.ended) == ([b"m"], [])


@pytest.mark.long
@pytest.mark.parametrize("condition", ["if_empty", "if_unused"])
def test_a_clients_condition_is_checked_again_after_a_failover(three, condition):
    host, client = beside_the_host(three)
    held = HeldDeletions(three)
    deletion = in_background(client, client.session.delete_queue("q", **{condition: True}))
    three.wait(lambda: held.commands)
    three.kill(host)
    assert client.publish(b"m") == ["OK"]
    client.do(client.channel.consume, "q", "")
    held.release(client)
    three.wait(deletion.done)
    assert (reason_of(deletion.result), client.drain()) == ("DECLARATION_CONFLICT", [b"m"])


@pytest.mark.long
def test_a_queue_is_not_unused_while_its_consumers_look_for_the_next_host(three, monkeypatch):
    host, client = beside_the_host(three)
    client.consume()
    attach = QueueLink._attach

    async def slowly(link):
        await asyncio.sleep(8 * bool(link.consumers))
        await attach(link)

    monkeypatch.setattr(QueueLink, "_attach", slowly)
    three.kill(host)
    other = three.connect((host + 1) % 3 + 1)
    assert reason_of(other.delete_queue, "q", if_unused=True) == "DECLARATION_CONFLICT"


def test_a_former_host_cannot_delete_a_queue(client, monkeypatch):
    def never_committed(store, call, **_):
        store._worker.commits.has_ended = True
        call()

    client.queue()
    held = HeldDeletions(client.world)
    monkeypatch.setattr(NativeQueueStore, "call_when_committed", never_committed)
    deletion = in_background(client, client.session.delete_queue("q", if_empty=True))
    client.world.run(1)
    client.do(deletion.cancel)
    assert not held.commands


def test_an_older_cluster_deletes_without_fences(monkeypatch, request):
    release_with(monkeypatch, VERSION_WITH_STREAMS)
    client = request.getfixturevalue("client")
    client.queue("a"), client.queue("b", expires=1_000)
    client.delete_queue("a", if_empty=True)
    client.world.run(2)
    assert not client.session.core.mirror.topology.queues
