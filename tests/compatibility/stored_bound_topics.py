"""The topics of an archive that are bound to NATS's subjects, to MQTT's topics and to an exchange."""

import asyncio

from streamlog.client import Client
from tests.nats.client import flush, nats_client
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import WAIT_SECONDS

SUBJECTS, DEVICES, COPIES = "own.subjects", "own.devices", "own.copies"


async def _publish(cluster, body):
    nats = await nats_client(cluster.listeners["nats"][1])
    await nats.publish("stored.nats.eu", body, headers={"Region": "eu"})
    await flush(nats)
    await nats.close()


async def _expect(client, bodies):
    """The binding from a topic delivers at least once, so COPIES may have a record twice."""
    for topic in (SUBJECTS, DEVICES):
        assert [each.value async for each in client.read(topic)] == bodies
    async with asyncio.timeout(WAIT_SECONDS):
        while list(dict.fromkeys([each.value async for each in client.read(COPIES)])) != bodies:
            await asyncio.sleep(0.05)


async def fill_bound_topics(cluster):
    async with Client(cluster.bootstrap, policy=PATIENT) as client:
        admin = client.admin()
        for topic in (SUBJECTS, DEVICES, COPIES):
            await admin.create_topic(topic, partitions=1, config={"retention.ms": "-1"})
        await admin.declare_binding(
            "amq.topic", SUBJECTS, key="stored.nats.*.#", destination_kind="topic"
        )
        await admin.bind_mqtt("stored/nats/+", to_topic=DEVICES)
        await admin.create_virtual_host("copies")
        await admin.declare_binding("amq.fanout", COPIES, vhost="copies", destination_kind="topic")
        await admin.declare_binding(
            SUBJECTS, "amq.fanout", vhost="copies", source_kind="topic", destination_kind="exchange"
        )
        await _publish(cluster, b"old")
        await _expect(client, [b"old"])


async def check_bound_topics(cluster):
    await _publish(cluster, b"new")
    async with Client(cluster.bootstrap, policy=PATIENT) as client:
        await _expect(client, [b"old", b"new"])
        async for record in client.read(SUBJECTS):
            assert (record.key, dict(record.headers)["Region"]) == (b"stored.nats.eu", b"eu")
