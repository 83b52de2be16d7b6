"""These workloads measure filtered queues and the SQS gateway, on streamlog alone."""

from __future__ import annotations

import asyncio
import os
import re
import secrets
import statistics
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from subprocess import PIPE

from benchmarks.clients.process import Figures, call
from benchmarks.platform import Platform
from benchmarks.processes import cpu_seconds
from benchmarks.system import REPLICAS, TOPIC_PREFIX
from benchmarks.workloads import PARTITIONS, Amounts
from streamlog.tools.local_cluster import HOST, NODE_ENTRY_SCRIPT

FILTERED_QUEUES = (1, 100, 1_000)
NEW_TOPICS = 15
REST_S = 4.0
SQS_WORKERS = 16


async def filtered(system: Platform, amounts: Amounts) -> Figures:
    """Measure a publish, a new topic and idle nodes beside more and more queues that get nothing."""
    figures: Figures = {}
    async with system.topic("filtered", PARTITIONS) as topic:

        async def client(function: str, **arguments: object) -> Figures:
            arguments |= {"bootstrap": system.bootstrap, "topic": topic}
            return await call("filtered_queues", function, system.variables, **arguments)

        for before, queues in zip((0, *FILTERED_QUEUES), FILTERED_QUEUES, strict=False):
            await client("create", first=before, end=queues)
            await system.settle()
            found = {"rest_percent": 100 * sum(await system.cores_used(REST_S))}
            found |= await client(
                "publish", queues=queues, records=amounts.singles, pids=system.pids()
            )
            found |= await _new_topics(system, topic)
            figures |= {f"{queues}_{key}": value for key, value in found.items()}
        await client("delete", queues=FILTERED_QUEUES[-1])
    return figures


async def _new_topics(system: Platform, prefix: str) -> Figures:
    """Create topics of one partition one after the other, and then delete them."""
    names, seconds = [f"{prefix}-new-{number}" for number in range(NEW_TOPICS)], []
    async with system.admin() as admin:
        await admin.describe_topic(prefix)  # This connects.
        cpu_s = cpu_seconds(system.pids())
        for name in names:
            begin = time.perf_counter()
            await admin.create_topic(name, partitions=1, replication_factor=REPLICAS)
            seconds.append(time.perf_counter() - begin)
        cpu_s = cpu_seconds(system.pids()) - cpu_s
        for name in names:
            await admin.delete_topic(name)
    return {"topic_ms": statistics.median(seconds) * 1e3, "topic_cpu_ms": cpu_s / NEW_TOPICS * 1e3}


async def sqs(system: Platform, amounts: Amounts) -> Figures:
    """Fill an SQS queue through the gateway and then empty it, in batches of ten."""
    async with _gateway(system) as (address, pid):
        await system.settle()
        return await call(
            "sqs",
            "rate",
            {},
            address=address,
            queue=TOPIC_PREFIX + secrets.token_hex(4),
            workers=SQS_WORKERS,
            messages=amounts.sqs_messages,
            pids=system.pids(),
            gateway_pid=pid,
        )


@asynccontextmanager
async def _gateway(system: Platform) -> AsyncIterator[tuple[str, int]]:
    """Yield the loopback address and the process id of a gateway that checks no signatures."""
    options = "--no-signatures", "--bind", f"{HOST}:0", "--bootstrap", system.bootstrap
    path = system.directory / "gateway.log"
    with path.open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, NODE_ENTRY_SCRIPT, "gateway", "sqs", *options),
            stdout=PIPE,
            stderr=log,
            env=os.environ | system.variables,
            start_new_session=True,
        )
    try:
        assert process.stdout is not None
        found = re.search(r"http://([\d.]+:\d+)", (await process.stdout.readline()).decode())
        if found is None:
            raise RuntimeError(f"the gateway did not start: {path.read_text()[-300:]}")
        yield found[1], process.pid
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.communicate()
