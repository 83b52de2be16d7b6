"""Nodes in virtual time with the topic `accounts`, and a client that opens tables of it."""

import asyncio
from dataclasses import replace

from streamlog.client import Operation
from tests.support.simulated.client_world import ClientWorld, on_topic

TOPIC = "accounts"
MAY_READ = on_topic(Operation.READ, TOPIC)


class TableWorld(ClientWorld):
    """The user alice reads from the host "client", and `root` writes from another host."""

    def __init__(self, nodes=1):
        super().__init__(nodes)
        self.reader = self.client()
        self.complete(self.grant(MAY_READ))

    def configured(self, number, config):
        return replace(config, retention_check_ms=1_000)

    async def create(self, partitions=1, **config):
        settings = {name.replace("_", "."): value for name, value in config.items()}
        await self.admin.create_topic(
            TOPIC,
            partitions=partitions,
            replication_factor=len(self.cluster.nodes),
            config={"cleanup.policy": "compact", **settings},
        )

    async def write(self, *pairs, **options):
        """Store (key, value) pairs in order, and wait for their acknowledgements."""
        async with self.root.producer() as producer:
            for key, value in pairs:
                producer.send_nowait(TOPIC, value, key=key, **options)

    async def table(self, **options):
        return await self.reader.table(TOPIC, **options).__aenter__()

    def cut_off(self):
        """Separate the reader from all nodes, until `fabric.unblock_all`."""
        for node in self.cluster.nodes.values():
            host = node.address.partition(":")[0]
            self.fabric.block("client", host)
            self.fabric.block(host, "client")


async def waiting_changes(watch):
    """Return the changes that wait in a watch, as (key, previous, value)."""
    changes = []
    while change := await watch.get(timeout_ms=0):
        assert change.deleted == (change.value is None)
        changes.append((change.key, change.previous, change.value))
    return changes


async def until(condition):
    while not condition():
        await asyncio.sleep(0.1)
