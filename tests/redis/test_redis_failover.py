"""A node is killed while clients on all nodes write to lists and streams, and others read them.

No client repeats a command or reconnects. Those on the surviving nodes must notice nothing.
"""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
import redis

from streamlog.client.sync import Client
from streamlog.messaging.connection.streams.names import stream_topic_name
from streamlog.model.messaging.names import DEFAULT_VHOST, stored_name
from tests.redis.client import entries_of, redis_client
from tests.support.patience import PATIENT, wait_until
from tests.support.tiers import tiered

ROLES = "stream-leader", "stream-coordinator", "list-leader", "list-coordinator"
WINDOW = 5
"""A writer sends this many values in one pipeline."""
VALUES_PER_PHASE = 50


class List:
    def __init__(self, key):
        self.key, self.taken = key, []
        self.confirmed = {node: {} for node in (1, 2, 3)}
        """For each node, this maps the values that it confirmed to its replies."""

    def create(self, client):
        client.rpush(self.key, "first")

    def write(self, client, value):
        client.rpush(self.key, value)

    def take(self, client, count):
        """Consume up to `count` values, and return them."""
        return client.lpop(self.key, count) or []

    def check(self, client):
        """Consume the rest, and check that each confirmed value came once and in order."""
        while values := self.take(client, 500):
            self.taken += values
        assert len(set(self.taken)) == len(self.taken), f"{self.key} repeated values"
        for confirmed in self.confirmed.values():
            assert not confirmed.keys() - self.taken, f"{self.key} lost values"
            assert [each for each in self.taken if each in confirmed] == list(confirmed)


class Stream(List):
    """Its consumer leaves the first entry of each reply unacknowledged."""

    def create(self, client):
        client.xgroup_create(self.key, "g", mkstream=True)
        self.pending = []

    def write(self, client, value):
        client.xadd(self.key, {"v": value})

    def take(self, client, count):
        entries = entries_of(client.xreadgroup("g", "worker", {self.key: ">"}, count))
        ids = [entry_id for entry_id, _ in entries]
        self.pending += ids[:1]
        if ids[1:]:
            client.xack(self.key, "g", *ids[1:])
        return [fields[b"v"] for _, fields in entries]

    def check(self, client):
        super().check(client)
        ids = {fields[b"v"]: entry_id for entry_id, fields in client.xrange(self.key)}
        assert list(ids) == self.taken
        assert all(each.items() <= ids.items() for each in self.confirmed.values())
        numbers = [tuple(map(int, each.split(b"-"))) for each in ids.values()]
        assert numbers == sorted(set(numbers))
        pending = client.xpending_range(self.key, "g", "-", "+", len(ids), "worker")
        assert [each["message_id"] for each in pending] == self.pending


def node_with(role, cluster, key):
    """Return the node that has a role for the first list or the first stream."""
    kind, duty = role.split("-")
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        admin, name = client.admin(), f"{key}:{kind.title()}0"
        topic = (
            stored_name(DEFAULT_VHOST, name)
            if kind == "list"
            else stream_topic_name(DEFAULT_VHOST, name.encode())
        )
        if duty == "leader":
            return admin.describe_topic(topic).partitions[0].leader_node_id
        [queue] = (
            each for each in admin.list_queues() if any(b.topic == topic for b in each.bindings)
        )
        return admin.describe_queue(queue.name).coordinator


@pytest.mark.parametrize("role", tiered(ROLES, ci=1))
def test_nothing_confirmed_is_lost_repeated_or_reordered(cluster, key, role):
    addresses, stop = cluster.listeners["redis"], Event()
    stores = [kind(f"{key}:{kind.__name__}{n}") for kind in (List, Stream) for n in range(3)]
    with redis_client(addresses[1]) as client:
        for store in stores:
            store.create(client)
    victim = node_with(role, cluster, key)
    survivors = [node for node in addresses if node != victim]

    def write(store, node):
        with redis_client(addresses[node]) as client:
            pipeline, confirmed = client.pipeline(transaction=False), store.confirmed[node]
            while not stop.wait(0.02):
                values = [b"%d/%d" % (node, len(confirmed) + n) for n in range(WINDOW)]
                for value in values:
                    store.write(pipeline, value)
                confirmed.update(zip(values, pipeline.execute(), strict=True))

    def take(store):
        with redis_client(addresses[survivors[0]]) as client:
            while not stop.wait(0.02):
                store.taken += store.take(client, WINDOW)

    def wait_for_progress(nodes):
        parts = [s.taken for s in stores] + [s.confirmed[node] for s in stores for node in nodes]
        goals = [(part, len(part) + VALUES_PER_PHASE) for part in parts]
        wait_until(
            lambda: any(job.done() for job in jobs) or all(len(part) >= n for part, n in goals)
        )

    with redis_client(addresses[survivors[1]]) as client, ThreadPoolExecutor(24) as threads:
        doomed = [threads.submit(write, store, victim) for store in stores]
        jobs = [threads.submit(write, store, node) for store in stores for node in survivors]
        jobs += [threads.submit(take, store) for store in stores]
        try:
            wait_for_progress(addresses)
            cluster.kill(victim)
            wait_for_progress(survivors)
            stop.set()
            for job in jobs:
                job.result()
            assert all(isinstance(job.exception(), redis.ConnectionError) for job in doomed)
            for store in stores:
                store.check(client)
        finally:
            stop.set()
            asyncio.run(cluster.restart(victim))
