"""A node with many queues seldom collects old garbage, so a queue that ends must leave no cycles."""

import gc
import weakref

import pytest


@pytest.fixture(autouse=True)
def _without_the_collector():
    gc.disable()
    yield
    gc.enable()


def parts_of_a_used_queue(world, client, **options):
    """Declare "q", deliver a message, and return weak references to the parts of its host."""
    client.queue(**options)
    client.consume()
    client.publish(b"m")
    assert client.take()
    return parts_on(world, 1 if options.get("transient") else world.host_of("q"))


def parts_on(world, node):
    """This is apart because tracebacks keep the variables of a function that runs the world."""
    (host,) = world.parts(node).messaging.core.hosts.running.values()
    parts = [host, host.backlog.store]
    parts += [each._dispatcher for each in world.parts(node).queues.coordinators.running_queues()]
    return weakref.WeakSet(parts)


@pytest.mark.parametrize("transient", [False, True])
def test_a_deleted_queue_is_freed(world, client, transient):
    parts = parts_of_a_used_queue(world, client, transient=transient)
    client.delete_queue("q")
    world.run(2)
    assert list(parts) == []


def test_a_deleted_queue_with_a_held_session_is_freed(world, client):
    client.queue(requires_session=True)
    client.publish(b"m", group_id="a")
    client.accept()
    parts = parts_on(world, 1)
    client.delete_queue("q")
    world.run(2)
    assert (list(parts), client.ended) == ([], ["cancelled"])


def test_a_queue_whose_node_stops_leading_is_freed(three):
    parts = parts_of_a_used_queue(three, three.connect())
    for other in sorted({1, 2, 3} - {three.host_of("q")}):
        three.kill(other)
    three.wait(lambda: not parts, 10)


def test_an_idle_publisher_does_not_keep_a_large_envelope(client):
    class Headers(dict[str, str]):
        """Unlike a plain dictionary, this can have a weak reference."""

    client.queue()
    kept = weakref.ref(headers := Headers(large="x" * 100_000))
    client.publish(b"m", headers=headers)
    del headers
    gc.collect()
    assert kept() is None
