"""The simulator's load and checks on three real nodes, which are killed, as the workers are."""

import asyncio
import json
import random
import subprocess
import sys
import time
from pathlib import Path

import pytest

from jepsen_like.queues.checks import Event, violations
from jepsen_like.queues.load import CHANGES, QUEUE, QueueLoad
from streamlog.client import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.support.tiers import tiered

PROCESSES, WORKERS_EACH = 5, 10
KILLS = 3


class Workers:
    def __init__(self, cluster):
        self.cluster, self.running, self.files = cluster, [], []

    def start(self):
        self.files.append(self.cluster.directory / f"workers-{len(self.files)}.jsonl")
        self.files[-1].touch()
        arguments = self.cluster.bootstrap, str(WORKERS_EACH), self.files[-1]
        command = sys.executable, "-m", "jepsen_like.queues.workers", *arguments
        root = Path(__file__).parents[2]
        self.running.append(subprocess.Popen(command, stdin=subprocess.PIPE, cwd=root))

    def kill(self):
        """The oldest process; returns whether it had lived."""
        with self.running.pop(0) as process:
            process.kill()
        return process.returncode < 0

    def events(self):
        lines = (line for file in self.files for line in file.read_text().split("\n")[:-1])
        return [Event(*json.loads(line)) for line in lines]


@pytest.fixture
async def cluster(tmp_path):
    cluster = LocalCluster(tmp_path, 3)
    await cluster.start()
    yield cluster
    cluster.kill_all()


@pytest.fixture
def workers(cluster):
    workers = Workers(cluster)
    yield workers
    assert all([workers.kill() for _ in list(workers.running)])  # noqa: C419 - each is killed


async def strike(cluster, workers, load, messages):
    """By progress, so that a machine of any speed is struck at work."""
    admin = load.client.admin()
    for number in range(1, KILLS + 1):
        due = number * messages / (KILLS + 1)
        while (told := await admin.describe_queue(QUEUE)).totals.acknowledged < due:
            await asyncio.sleep(0.2)
        node = told.coordinator if number % 2 else told.coordinator % 3 + 1
        cluster.kill(node)
        assert workers.kill()
        workers.start()
        await asyncio.gather(load.alter(CHANGES), cluster.restart(node))


@pytest.mark.parametrize("messages", tiered([20_000, 100_000], ci=1))
async def test_no_message_is_lost_doubled_or_early(cluster, workers, capsys, messages):
    sent: list[Event] = []
    async with asyncio.timeout(600), Client(cluster.bootstrap) as client:
        load = QueueLoad(client, sent.append, random.Random(), trouble=0)
        await load.create(partitions=6, replicas=3, order="key")
        for _ in range(PROCESSES):
            workers.start()
        began_s = time.monotonic()
        sending = load.send(messages, keys=20_000, burst=1_000, pause_s=0.1)
        await asyncio.gather(sending, strike(cluster, workers, load, messages))
        remains = await load.drain()
    events = sent + workers.events()
    got_s = [each.at_s for each in events if each.what == "got"]
    assert not list(violations(events, remains))[:10]
    assert len(remains.records) >= len(sent) > 0.9 * messages
    with capsys.disabled():
        print(
            f"\n{len(remains.records):,} messages, {len(got_s):,} deliveries,"
            f" {len(remains.dead_letters)} dead letters,"
            f" {len(remains.records) / (max(got_s) - began_s):,.0f} messages/s"
        )
