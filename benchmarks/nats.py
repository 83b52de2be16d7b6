"""This workload gives NATS and streamlog the same clients for request and reply."""

from __future__ import annotations

from benchmarks.clients.process import Figures, call
from benchmarks.system import System
from benchmarks.workloads import Amounts


async def requests(system: System, amounts: Amounts) -> Figures:
    """Send one request at a time to a responder on another node."""
    await system.settle()
    load = {"seconds": amounts.amqp_s / 4, "pids": system.pids()}
    return await call("nats", "request", {}, addresses=system.nats_addresses, **load)
