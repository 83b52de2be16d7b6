"""The messages of a transaction are stored once, and all or none of them."""

import pytest

from streamlog.messaging import bundle
from streamlog.model.messaging.envelope import Envelope
from tests.support.simulated.devices import Device, hub_node, hub_state
from tests.support.simulated.messaging_world import reason_of


async def commit(client, *keys):
    messages = bundle.Bundle(client.channel)
    for key in keys:
        messages.add(Envelope("amq.topic" * (key == "a"), key), key.encode())
    await messages.store()


@pytest.mark.long
@pytest.mark.parametrize("on_the_hub", [False, True])
def test_a_node_that_dies_after_one_queue_has_its_message_still_fills_the_other(three, on_the_hub):
    three.connect()
    doomed = three.connect(node := hub_node(three) if on_the_hub else hub_node(three) % 3 + 1)
    others = sorted({1, 2, 3} - {node}, key=hub_node(three).__ne__)
    near, far = map(three.connect, others)
    near.queue("near", transient=True)
    far.queue("far", transient=True)
    near.consume("near")
    three.fabric.block(three.node(node).host, three.node(others[1]).host)
    three.node(node).life.loop.create_task(commit(doomed, "near", "far"))
    three.wait(lambda: bool(near.received))
    three.kill(node)
    assert (len(near.take(15)), far.drain("far")) == (1, [b"far"])


def test_a_commit_reaches_queues_and_subscribers_and_reports_a_refusal(world, client):
    client.queue(max_length=2, overflow="reject-publish")
    (device := Device(world)).subscribe()
    client.do(commit, client, "q", "a", "q")
    assert (client.count("q").messages, device.drain()) == (2, [b"a"])
    assert reason_of(client.do, commit, client, "q", "a") == "QUEUE_FULL"
    assert not hub_state(world).forwards.memory.used


def test_a_commit_beyond_a_limit_stores_nothing(world, client, monkeypatch):
    client.queue()
    client.queue("r")
    hub_state(world).forwards.memory.limit = 500
    assert reason_of(client.do, commit, client, "q", "r") == "HUB_FULL"
    monkeypatch.setattr(bundle, "BUNDLE_BYTES_MAX", 500)
    assert reason_of(client.do, commit, client, "q", "q") == "BATCH_TOO_LARGE"
    assert client.drain() == []
