"""This workload gives Redis and streamlog the same clients of Redis Streams."""

from __future__ import annotations

import secrets

from benchmarks.clients.process import Figures, call
from benchmarks.system import TOPIC_PREFIX, System, counted
from benchmarks.workloads import Amounts

CLIENTS = 50
"""This is also the default of redis-benchmark."""


async def streams(system: System, amounts: Amounts) -> Figures:
    """Append to one new stream, and check that it has as many entries as were confirmed."""
    stream = {"addresses": system.redis_addresses, "key": TOPIC_PREFIX + secrets.token_hex(4)}
    load = {"clients": CLIENTS, "seconds": amounts.amqp_s, "pids": system.pids()}
    await system.settle()
    figures = await call("redis", "append", {}, **stream, **load)
    counted(await call("redis", "delete", {}, **stream), figures["records"])
    return figures
