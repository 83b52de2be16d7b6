"""Administration of queues, on a node in virtual time."""

import pytest

from streamlog.client import Binding, HeaderCondition, QueueExists, QueueUnknown, TopicUnknown
from tests.support.simulated.client_world import simulated


@simulated
async def test_a_queue_is_described_as_it_was_made(world):
    admin = world.admin
    conditions = [
        HeaderCondition("a", equals=""),
        HeaderCondition("b", least=0),
        HeaderCondition("c"),
    ]
    binding = Binding("orders", key="eu.#", any_of=conditions)
    made = {"topic": "orders", "bindings": [binding], "settings": {"lease.ms": "5s"}}
    assert [await admin.create_queue("q", **made) for _ in range(2)] == [True, False]
    with pytest.raises(QueueExists):
        await admin.create_queue("q", topic="orders")
    await admin.alter_queue("q", reset=["lease.ms"], labels={"team": "x"})
    told = await admin.describe_queue("q")
    assert (told.bindings, told.ready) == ((Binding("orders"), binding), 1)
    assert (told.settings, told.labels) == ({"dead.letter.topic": "q.dlq"}, {"team": "x"})
    await admin.delete_queue("q")
    with pytest.raises(QueueUnknown):
        await admin.purge_queue("q")


@simulated
async def test_a_refused_queue_leaves_no_topic_behind(world):
    with pytest.raises(TopicUnknown, match="ordres"):
        await world.admin.create_queue("q", topic="ordres")
    with pytest.raises(TopicUnknown):
        await world.admin.describe_topic("q.dlq")
