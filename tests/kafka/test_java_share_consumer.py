"""Java's share consumers on three real nodes, of which they lose the queue's coordinator."""

import asyncio
from collections import Counter
from pathlib import Path
from subprocess import PIPE

from streamlog.client import Admin, Producer
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENCE_S, PATIENT, until

NAME = "work"


async def test_each_record_is_accepted_and_none_is_confirmed_twice(tmp_path, java):
    cluster, members, confirmed = LocalCluster(tmp_path, nodes=3, kafka=True), [], Counter()

    async def listen(member):
        async for line in member.stdout:
            confirmed[int(line)] += 1

    async def write(numbers):
        async with Producer(cluster.bootstrap, policy=PATIENT) as producer:
            for number in numbers:
                producer.send_nowait(NAME, b"%d" % number, partition=number % 6)

    try:
        await cluster.start()
        async with (
            asyncio.timeout(4 * PATIENCE_S),
            asyncio.TaskGroup() as tasks,
            Admin(cluster.bootstrap, policy=PATIENT) as admin,
        ):
            await admin.create_topic(NAME, partitions=6)
            settings = {"lease.ms": "10s", "backoff.ms": "0", "max.deliveries": "-1"}
            await admin.create_queue(NAME, topic=NAME, settings=settings)
            source = Path(__file__).with_name("ShareMember.java")
            command = *java, "-Dlog4j2.level=OFF", source, cluster.kafka_bootstrap, NAME
            for _ in range(2):
                members.append(
                    await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=PIPE)
                )
                tasks.create_task(listen(members[-1]))
            await write(range(20_000))
            await until(lambda: len(confirmed) >= 2_000)
            cluster.kill((await admin.describe_queue(NAME)).coordinator)
            await write(range(20_000, 21_000))
            while (totals := (await admin.describe_queue(NAME)).totals).acknowledged < 21_000:
                await asyncio.sleep(0.5)
            for member in members:
                assert member.stdin
                member.stdin.write(b"\n")
                assert await member.wait() == 0
        assert (totals.acknowledged, totals.dead_letters) == (21_000, 0)
        assert totals.redeliveries >= 2_100
        assert set(confirmed.values()) == {1}
        assert len(confirmed) > 20_000  # Answers were lost with the node.
    finally:
        cluster.kill_all()
        for member in members:
            if member.returncode is None:
                member.kill()
                await member.wait()
