"""Workers count the messages of each session in its state, while nodes die and are cut off."""

import asyncio
from contextlib import suppress
from random import Random

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog.messaging.session import LockedSession
from streamlog.model.errors import StreamlogError
from tests.support.simulated.messaging_world import MessagingWorld, numbered

SESSIONS, MESSAGES, FAULTS = "abcd", 60, 3


class Run:
    def __init__(self, world, seed):
        self.world, self.random = world, Random(seed)
        self.holders, self.counts, self.violations, self.tasks = {}, {}, [], []

    def start_workers(self, node):
        life = self.world.node(node).life
        for client in (self.world.connect(node), self.world.connect(node)):
            self.tasks.append(life.loop.create_task(self.work(node, client)))

    async def work(self, node, client):
        while True:
            with suppress(StreamlogError):
                name = self.random.choice([None, self.random.choice(SESSIONS)])
                held = await LockedSession.accept(
                    client.channel, "q", "", name, 5, client.on_failed
                )
                _, former = self.holders.get(held.id, (0, client))
                if former is not client and former.held == held.id and former.channel.consumers:
                    self.violations.append(f"{held.id} has two holders")
                self.holders[held.id], client.held = (node, client), held.id
                try:
                    await self.process(client, held)
                finally:
                    held.close()
                    client.held, client.received = None, []
            await asyncio.sleep(0.2)

    async def process(self, client, held):
        count, prefetch = int(await held.get_state() or 0), self.random.choice([1, 5])
        if count < self.counts.get(held.id, 0):
            self.violations.append(f"the state of {held.id} went back to {count}")
        held.consumer.start(prefetch)
        for _ in range(self.random.randrange(30)):
            await asyncio.sleep(self.random.random() / 2)
            await held.renew()
            if not client.received:
                continue
            message, outcome = client.received.pop(0), "acknowledged"
            if int(message.body) > count:
                self.violations.append(f"{held.id} got {message.body} before {count}")
            if prefetch == 1 and self.random.random() < 0.2:
                outcome = "requeued"
            elif int(message.body) == count:
                await held.set_state(b"%d" % (count := count + 1))
                self.counts[held.id] = count
            client.channel.settle([message.number], outcome)

    def fault(self):
        world, random = self.world, self.random
        node = random.choice([world.host_of("q"), random.randint(1, 3)])
        if random.random() < 0.5:
            world.kill(node)
            self.holders = {id_: each for id_, each in self.holders.items() if each[0] != node}
            world.run(random.uniform(0, 8))
            world.cluster.start(world.node(node))
            world.wait(lambda: world.node(node).is_serving)
            world.run(3)
            self.start_workers(node)
        else:
            hosts = [world.node(each).address.partition(":")[0] for each in (1, 2, 3)]
            for other in hosts:
                world.fabric.block(hosts[node - 1], other)
                world.fabric.block(other, hosts[node - 1])
            world.run(random.uniform(1, 15))
            world.fabric.unblock_all()
        world.run(random.uniform(6, 9))


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(n, marks=pytest.mark.long if n < 1 else pytest.mark.exhaustive)
        for n in range(12)
    ],
)
def test_each_session_has_one_holder_and_keeps_its_order_and_state(seed):
    with silence():
        run = Run(world := MessagingWorld(nodes=3), seed)
        try:
            client = world.connect()
            client.queue(requires_session=True, lock_duration=10_000)
            for first in range(0, MESSAGES, 10):
                for session in SESSIONS:
                    client.publish(*numbered(first, first + 10), group_id=session)
            for node in (1, 2, 3):
                run.start_workers(node)
            world.run(2)
            for _ in range(FAULTS):
                run.fault()
            finished = dict.fromkeys(SESSIONS, MESSAGES)
            world.wait(lambda: bool(run.violations) or run.counts == finished, 300)
            assert run.violations == world.cluster.all_failures() == []
            assert not [each for each in run.tasks if each.done() and not each.cancelled()]
        finally:
            vars(run).clear()
            client = None
            world.dispose()
