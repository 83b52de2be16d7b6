"""Backups of whole nodes in virtual time, to a store in memory."""

import asyncio
import random
from dataclasses import replace
from itertools import count
from typing import Any

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.ports.object_store import SimObjectStore
from streamlog.client import Client, Security
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.model.object_store import ObjectExists, ObjectMissing, StoredObject
from streamlog.tools.backup.calls import BackupClient
from streamlog.tools.backup.plan import RestoreOptions
from streamlog.tools.backup.progress import BackupProgress
from streamlog.tools.backup.repository import BackupRepository
from streamlog.tools.backup.restoring import Restorer
from streamlog.tools.backup.saving import BackupSaver
from tests.support.simulated.client_world import _Clock
from tests.support.simulated.transaction_world import TransactionWorld


class MemoryStore:
    """The real stores use threads, which virtual time cannot wait for.

    `before(verb, name)` is awaited ahead of each request, and may be slow or raise.
    """

    location = "memory"

    def __init__(self):
        self.content, self.times_ms = {}, {}
        self.now_ms = lambda: 0
        self.before = lambda verb, name: asyncio.sleep(0.001)

    async def put(self, name, content, *, exclusive=False):
        await self.before("put", name)
        if exclusive and name in self.content:
            raise ObjectExists(name)
        self.content[name], self.times_ms[name] = content, self.now_ms()

    async def get(self, name, start=0, length=None):
        await self.before("get", name)
        if name not in self.content:
            raise ObjectMissing(name)
        return self.content[name][start:][:length]

    async def delete(self, name):
        await self.before("delete", name)
        self.content.pop(name, None)

    async def list_objects(self, folder):
        await self.before("list", folder)
        return [
            StoredObject(each, len(self.content[each]), self.times_ms[each])
            for each in self.names(folder)
        ]

    def names(self, folder):
        return sorted(each for each in self.content if each.startswith(f"{folder}/"))


class BackupWorld(TransactionWorld):
    """Has the topics "c", "t" and "dlq", unless it is made to receive the backups of `source`."""

    def __init__(self, config=(), *, source=None, tiered=False, **options):
        self._is_tiered = tiered
        super().__init__(config, **options)
        self.store = source.store if source else MemoryStore()
        self.store.now_ms = self.now_ms
        self.repository, self.notes, self._copies = (
            BackupRepository(self.store),
            list[str](),
            count(),
        )
        clock: Any = _Clock()
        self.client = Client(
            self.cluster.addresses,
            security=Security(token=self.admin),
            environment=client_environment(self.network, clock, random.Random(1)),
        )
        self.metadata = ClusterMetadata(**self.client.settings)
        self.calls = BackupClient(self.metadata)
        if source:
            self.delete("c", "t", "dlq")

    def configured(self, number, config):
        if self._is_tiered:
            if number == 1:
                self.tiers = SimObjectStore(self.scheduler)
            self.node(number).store = self.tiers
            config = replace(config, remote_storage_location=self.tiers.location)
        return super().configured(number, config)

    def dispose(self):
        self.complete(self.client.close(0))
        self.complete(self.metadata.connections.close())
        super().dispose()

    def now_ms(self):
        return self.parts(self.up()[0]).clock.wall_ms()

    def delete(self, *topics):
        for name in topics:
            self.call("DeleteTopic", self.admin, name=name)

    def id_of(self, topic):
        return self.call("DescribeTopic", self.admin, name=topic).topic.topic_id

    def topics(self):
        """Return the settings of the users' topics, by name."""
        known = self.parts(self.up()[0]).cluster.view.topics()
        return {each.name: dict(each.overrides) for each in known if not each.name.startswith("__")}

    def saver(self, *excluded):
        return BackupSaver(
            self.calls, self.repository, excluded, BackupProgress(), self.notes.append
        )

    def save(self, **options):
        return self.complete(self.saver().save(**options))

    def save_around(self, meanwhile, reads=0):
        """Make a backup, and call `meanwhile` after its cut and this many reads."""
        at_leader, gate, asked = self.calls.call_leader, asyncio.Event(), list[object]()

        async def gated(*arguments):
            asked.append(arguments)
            if len(asked) > reads:
                await gate.wait()
            return await at_leader(*arguments)

        vars(self.calls)["call_leader"] = gated
        saving = self.loop.create_task(self.saver().save())
        self.wait(lambda: len(asked) > reads)
        meanwhile()
        self.loop.call_soon(gate.set)
        return self.scheduler.complete(saving, 120)

    async def restoring(self, number=None, **choice):
        restorer = Restorer(self.calls, self.repository, BackupProgress())
        plan = await restorer.prepare(
            await self.repository.choose_manifest(number), RestoreOptions(**choice)
        )
        await restorer.run(plan)
        return plan

    def restore(self, number=None, **choice):
        return self.complete(self.restoring(number, **choice))

    def read(self, topic="c"):
        """Return the offset, key and value of each record that the client reads."""
        return [(each.offset, each.key, each.value) for each in self.whole_records(topic)]

    def whole_records(self, topic):
        async def reading():
            return [each async for each in self.client.read(topic)]

        return self.complete(reading())

    def saved(self, topic="c", number=None):
        """Restore a topic under another name, and return what `read` does."""
        name = f"copy-{next(self._copies)}"
        self.restore(number, topics=[topic], new_name=name, kinds=())
        return self.read(name)
