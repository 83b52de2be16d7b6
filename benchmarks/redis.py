"""This workload runs redis-benchmark against Redis and streamlog."""

from __future__ import annotations

import asyncio
import csv
import secrets

from benchmarks.clients.process import Figures
from benchmarks.peers.redis import PREFIX, install
from benchmarks.processes import output_of, timed_runs
from benchmarks.system import TOPIC_PREFIX, System, counted
from benchmarks.workloads import Amounts

CLIENTS = 50
"""This is also the default of redis-benchmark."""
VALUE = "x" * 100


async def streams(system: System, amounts: Amounts) -> Figures:
    """Append to one new stream, and check that it has as many entries as were confirmed."""
    key, addresses = TOPIC_PREFIX + secrets.token_hex(4), system.redis_addresses

    async def append_through(node_index: int, entries: int) -> float:
        """Send one node's share of the entries, and return the seconds that this took."""
        clients, share = ((total + node_index) // len(addresses) for total in (CLIENTS, entries))
        words = f"-c {clients} -n {share} --csv XADD {key} * value {VALUE}"
        output = await _run("redis-benchmark", addresses[node_index], words)
        (report,) = csv.DictReader(output.splitlines())
        return share / float(report["rps"])

    async def append(entries: int) -> Figures:
        shares = (append_through(index, entries) for index in range(len(addresses)))
        return {"records_per_s": entries / max(await asyncio.gather(*shares))}

    await install()
    await system.settle()
    figures = await timed_runs(append, amounts.amqp_s, system.pids())
    length = int(await _run("redis-cli", addresses[0], f"-e XLEN {key}"))
    counted({"records": length}, figures["records"])
    await _run("redis-cli", addresses[0], f"-e DEL {key}")
    return figures


async def _run(tool: str, address: str, words: str) -> str:
    host, port = address.split(":")
    command = [str(PREFIX / "bin" / tool), "-h", host, "-p", port, *words.split()]
    return await output_of(tool, command)
