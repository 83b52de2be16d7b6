"""Java's consumer with group.protocol=consumer on three real nodes."""

import asyncio
from pathlib import Path
from subprocess import PIPE

from streamlog.client import Admin, Consumer, Producer
from tests.support.patience import PATIENCE_S, PATIENT

NAME = "new-protocol"


async def test_it_follows_a_reset_a_namesake_and_a_native_member(cluster, java, kafka_tool):
    source = Path(__file__).with_name("GroupMember.java")
    member = await asyncio.create_subprocess_exec(
        *java,
        "-Dlog4j2.level=OFF",
        source,
        cluster.kafka_bootstrap,
        NAME,
        "new-proto.*",
        stdin=PIPE,
        stdout=PIPE,
    )

    async def write(*values):
        async with Producer(cluster.bootstrap, policy=PATIENT) as producer:
            return [await producer.send(NAME, v, partition=n) for n, v in enumerate(values)]

    async def read(count):
        assert member.stdout
        return {(await member.stdout.readline()).strip() for _ in range(count)}

    try:
        async with (
            asyncio.timeout(2 * PATIENCE_S),
            Admin(cluster.bootstrap, policy=PATIENT) as admin,
        ):
            await admin.create_topic(NAME, partitions=2)
            first, _ = await write(b"a", b"b")
            assert await read(2) == {b"a", b"b"}
            await admin.reset_group_offsets(NAME, {(NAME, 0): first.offset})
            assert await read(1) == {b"a"}
            await admin.delete_topic(NAME)
            await admin.create_topic(NAME, partitions=2)
            await write(b"c", b"d")
            assert await read(2) == {b"c", b"d"}
            async with Consumer(cluster.bootstrap, group=NAME, topics=[NAME]) as native:
                while not native.assignment:
                    assert not await native.getmany(timeout_ms=50)
                await write(b"e", b"f")
                assert await read(1) | {(await anext(aiter(native))).value} == {b"e", b"f"}
            shown = kafka_tool(
                "consumer.group.ConsumerGroupCommand",
                *("--bootstrap-server", cluster.kafka_bootstrap),
                *("--describe", "--state", "--group", NAME),
            )
            assert shown.split("uniform")[1].split()[:2] == ["Stable", "1"]
            await member.communicate(b"\n")
            assert member.returncode == 0
            assert (await admin.describe_group(NAME, lag=False)).members == ()
    finally:
        if member.returncode is None:
            member.kill()
            await member.wait()
