"""A node is killed while clients on all nodes publish to a subject that is bound to a topic.

No client repeats a message or reconnects. Those on the surviving nodes must notice nothing.
"""

import asyncio
from contextlib import AsyncExitStack

import pytest

from streamlog.client import Client
from tests.nats.client import arrived, catch_up, flush, nats_client, subscribe
from tests.support.patience import PATIENT, until
from tests.support.tiers import tiered

ROLES = "topic-leader", "topic-follower", "metadata-leader"
WINDOW = 10
"""A publisher flushes after this many messages."""
MESSAGES_PER_PHASE = 200


async def node_with(role, admin, topic):
    if role == "metadata-leader":
        return (await admin.describe_cluster()).metadata_leader_node_id
    leader = (await admin.describe_topic(topic)).partitions[0].leader_node_id
    return leader if role == "topic-leader" else leader % 3 + 1


def sent_through(node, values):
    return [each for each in values if each.startswith(b"%d/" % node)]


@pytest.mark.parametrize("role", tiered(ROLES, ci=1))
async def test_flushed_messages_are_stored_and_subscribers_continue(cluster, subject, role):
    async def publish(node):
        values = [b"%d/%d" % (node, len(flushed[node]) + n) for n in range(WINDOW)]
        for value in values:
            await clients[node].publish(subject, value)
        await flush(clients[node])
        flushed[node] += values

    async def publish_until_stopped(node):
        while not stop.is_set():
            await publish(node)

    async with Client(cluster.bootstrap, policy=PATIENT) as native, AsyncExitStack() as stack:
        admin, stop = native.admin(), asyncio.Event()
        await admin.create_topic(subject, partitions=1)
        await admin.declare_binding("amq.topic", subject, key=subject, destination_kind="topic")
        clients = {
            node: await stack.enter_async_context(await nats_client(address))
            for node, address in cluster.listeners["nats"].items()
        }
        subscriptions = {node: await subscribe(clients[node], subject) for node in clients}
        flushed = {node: [] for node in clients}
        await asyncio.gather(*map(publish, clients))
        victim = await node_with(role, admin, subject)
        survivors = clients.keys() - {victim}

        async with asyncio.TaskGroup() as tasks:
            for node in survivors:
                tasks.create_task(publish_until_stopped(node))
            while len(flushed[victim]) < MESSAGES_PER_PHASE:
                await publish(victim)
            # The node dies directly after a PONG, so it cannot make up for one that came early.
            cluster.kill(victim)
            stack.push_async_callback(cluster.restart, victim)
            goals = {node: len(flushed[node]) + MESSAGES_PER_PHASE for node in survivors}
            await until(lambda: all(len(flushed[node]) >= goals[node] for node in survivors))
            stop.set()

        stored = [record.value async for record in native.read(subject)]
        for node in clients:
            assert sent_through(node, stored) == flushed[node], f"stored through node {node}"
        for node in survivors:
            await catch_up(clients[node], *(clients[each] for each in survivors))
        for receiver in survivors:
            received = await arrived(subscriptions[receiver])
            assert len(set(received)) == len(received)
            for node in survivors:
                assert sent_through(node, received) == flushed[node], f"from {node} to {receiver}"
