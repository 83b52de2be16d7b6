"""Each test is the smallest case of a defect that shows only under faults."""

from tests.support.simulated.messaging_world import bodies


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
