"""A tiered topic on whole nodes in virtual time, with a simulated object store."""

import random
from dataclasses import replace

from jepsen_like.sim.ports.object_store import SimObjectStore
from tests.support.simulated.doctor_world import DoctorWorld
from tests.support.simulated.kafka_world import KafkaWorld

TOPIC = "orders"
PAIR = (TOPIC, 0)
TIERED = {"remote.storage.enable": "true", "local.retention.bytes": "0", "segment.bytes": "20000"}
"""Every closed segment moves at once."""


class TieredWorld(DoctorWorld, KafkaWorld):
    """The topic has one partition. `written` has the offset, key and value of what `fill` stored."""

    store: SimObjectStore

    def __init__(self, config=(), *, nodes=1, **settings):
        super().__init__(nodes=nodes, leader_return_ms=0, **settings)
        self.written, self._rng = [], random.Random(1)
        self.topic_id = self.cluster.topic_id(TOPIC)
        self.configure({**TIERED, **dict(config)})

    def configured(self, number, config):
        if number == 1:
            self.store = SimObjectStore(self.scheduler)
        self.node(number).store = self.store
        config = replace(config, remote_storage_location=self.store.location)
        return super().configured(number, config)

    def configure(self, config):
        self.complete(self.admin.alter_topic(TOPIC, config=config))

    def fill(self, batches=12, *, wait_s=2, timestamps=None):
        """Store batches of five records, of which three fill a segment. The keys are key-0 to key-4."""

        async def work():
            async with self.client.producer(compression="none") as producer:
                for _ in range(batches):
                    pairs = [(b"key-%d" % n, self._rng.randbytes(1_000)) for n in range(5)]
                    sent = [(*each, next(timestamps)) for each in pairs] if timestamps else pairs
                    first = await producer.append_batch(TOPIC, 0, sent)
                    self.written += [(first.offset + n, *each) for n, each in enumerate(pairs)]

        self.complete(work())
        self.run(wait_s)

    async def reading(self, **options):
        return [(r.offset, r.key, r.value) async for r in self.client.read(TOPIC, **options)]

    def read(self, **options):
        return self.complete(self.reading(**options))

    def objects(self):
        """Return the names of the objects with records, in the order of their offsets."""
        return sorted(n for n in self.store.contents if n.rpartition("/")[2].startswith("000"))

    def store_has(self, data):
        return any(data in content for content in self.store.contents.values())

    def replica(self, number):
        return self.parts(number).data.partitions.find(self.topic_id, 0)

    def local_start(self, number=1):
        return self.replica(number).log.records.local_start

    def up(self):
        return [number for number, node in self.cluster.nodes.items() if node.is_serving]

    def leader(self):
        self.wait(lambda: any(self.replica(n).group.is_established_leader for n in self.up()))
        return next(n for n in self.up() if self.replica(n).group.is_established_leader)

    def follower(self):
        return next(number for number in self.up() if number != self.leader())

    def hand_over(self, to):
        life = self.node(leader := self.leader()).life
        assert life is not None
        work = life.loop.create_task(self.replica(leader).group.transfer_leadership(to))
        self.scheduler.complete(work, 60)
        self.wait(lambda: self.replica(to).group.is_established_leader)

    def kill(self, *numbers):
        for number in numbers:
            self.cluster.kill(self.node(number), power_cut=True)

    def revive(self, *numbers):
        for number in numbers:
            self.cluster.start(self.node(number))
        self.wait(lambda: set(numbers) <= set(self.up()))
        self.run(2)

    def problems(self, check="object_store_failing"):
        return [each.problem for each in self.findings() if each.check == check]

    def erase(self, *keys):
        self.written = [each for each in self.written if each[1] not in keys]
        return self.complete(self.admin.erase_keys(TOPIC, keys))

    def report(self, receipt):
        return self.complete(self.admin.check_erasure(TOPIC, receipt))

    def await_erasure(self, receipt):
        for _ in range(100):
            if self.report(receipt).complete:
                return
            self.run(0.2)
        raise AssertionError(self.report(receipt))
