"""Transactional users of the client library, whose calls can be lost, on nodes in virtual time."""

import asyncio
from dataclasses import replace
from typing import Any

from jepsen_like.sim.ports.network import SimNetwork
from streamlog.client import CallPolicy, Client, Security
from streamlog.client.transport import TransportError
from streamlog.model.errors import UNAVAILABLE
from tests.support.simulated.client_world import PASSWORD, ClientWorld
from tests.support.simulated.closed_world import acl

RIGHTS = ("ALL topic *", "ALL group *", "WRITE transactional_id pay*")


class Faults:
    """A connector, or a channel of it. `rules` maps a method to "request" or "answer", which is lost."""

    def __init__(self, inner, rules):
        self._inner, self.rules = inner, rules

    def connect(self, address):
        return Faults(self._inner.connect(address), self.rules)

    async def unary(self, method, *arguments, **options):
        lost = self.rules.get(method.rpartition("/")[2])
        if lost != "request":
            answer = await self._inner.unary(method, *arguments, **options)
            if lost is None:
                return answer
        raise TransportError(UNAVAILABLE, f"the {lost} was lost")

    def stream(self, method, **options):
        return self._inner.stream(method, **options)

    async def close(self):
        await self._inner.close()


class TransactionalClients(ClientWorld):
    """The topics "in" and "out" have two partitions each. `alice` may use ids that begin with "pay"."""

    def __init__(self, nodes=1):
        super().__init__(nodes, groups_partitions=1)
        self.complete(self.grant(*(acl("alice", each) for each in RIGHTS)))
        for name in ("in", "out"):
            config = {"retention.ms": -1}
            self.complete(
                self.admin.create_topic(name, partitions=2, replication_factor=nodes, config=config)
            )

    def user(self, host="client", name="alice"):
        """Return a client on its own host. Its attribute `lose` has the rules of its `Faults`."""
        environment = self._environment(SimNetwork(self.fabric, host, self.loop))
        faults = Faults(environment.connector, {})
        client: Any = Client(
            [node.address for node in self.cluster.nodes.values()],
            security=Security(user=name, password=PASSWORD),
            policy=CallPolicy(total_timeout_ms=8_000),
            environment=replace(environment, connector=faults),
        )
        client.lose = faults.rules
        self._clients.append(client)
        return client

    def cut_off(self, host="client"):
        """Separate a host from all nodes, until `fabric.unblock_all`."""
        for node in self.cluster.nodes.values():
            self.fabric.block(host, node.address.partition(":")[0])
            self.fabric.block(node.address.partition(":")[0], host)

    async def feed(self, numbers):
        async with self.root.producer() as producer:
            for number in numbers:
                producer.send_nowait("in", b"%d" % number, partition=number % 2)

    async def run_pipelines(self, pipelines, offsets):
        """Run pipelines until the group "pay" has committed these offsets."""
        async with asyncio.TaskGroup() as tasks:
            for pipeline in pipelines:
                tasks.create_task(pipeline.run())
            while await self.offsets("pay") != offsets:
                await asyncio.sleep(1)
            for pipeline in pipelines:
                pipeline.stop()

    async def values(self, topic="out"):
        """Return what a reader gets within a second, sorted."""
        found = []
        async with self.root.consumer() as consumer:
            consumer.assign([(topic, 0), (topic, 1)], start="earliest")
            while (record := await consumer.getone(timeout_ms=1_000)) is not None:
                found.append(record.value)
        return sorted(found)

    async def offsets(self, group="g"):
        async with self.root.consumer(group=group, auto_commit_ms=None) as consumer:
            found = await consumer.committed([("in", 0), ("in", 1)])
        return [at and at.offset for at in found.values()]


async def take(consumer, count):
    """Return the values of the next records."""
    found = []
    async with asyncio.timeout(30):
        while len(found) < count:
            arrived = await consumer.getmany(max_records=count - len(found), timeout_ms=100)
            found += [record.value for records in arrived.values() for record in records]
    return sorted(found)
