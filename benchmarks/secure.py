"""`make bench SECURE=1`: the same work on a closed and an open cluster.

Both run at the same time and take turns, so that the machine's noise meets both. Figures are medians
of the rounds.
"""

from __future__ import annotations

import asyncio
import secrets
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from itertools import product

from benchmarks import workloads
from benchmarks.clients.process import Figures
from benchmarks.platform import Platform, conditions
from benchmarks.processes import cpu_seconds
from benchmarks.report import Line, table
from benchmarks.suite import WORKLOAD_WITHIN_S, Workload
from benchmarks.summary import listed, medians
from streamlog.client import Acl, Operation, ResourceType

OPEN, CLOSED = "open", "closed"
GOAL = 0.85
USER, PREFIX = "bench", "bench-"


class ClosedPlatform(Platform):
    """TLS on every connection; clients log in by SCRAM, with rights on a prefix of topics."""

    secure = True

    async def start(self) -> None:
        await super().start()
        file = self.directory / "bench.password"
        file.touch(0o600)
        file.write_text(secrets.token_hex(16))
        rights = [
            Acl(f"User:{USER}", operation, ResourceType.TOPIC, PREFIX, prefixed=True)
            for operation in (Operation.READ, Operation.WRITE)
        ]
        async with self.admin() as admin:
            await admin.create_user(USER, file.read_text())
            await admin.alter_access(put=rights)
        self.variables |= {"STREAMLOG_USER": USER, "STREAMLOG_PASSWORD_FILE": str(file)}


async def bulk(system: Platform, records: int, random_bytes: int = 0) -> Figures:
    """Produce, then consume from the start."""
    async with system.topic(f"{PREFIX}bulk", workloads.PARTITIONS) as topic:
        begin = cpu_seconds(system.pids())
        sent = await system.produce(topic, records, random_bytes)
        await system.settle()
        between = cpu_seconds(system.pids())
        read = await system.read_back(topic, sent["records"])
        return {
            "produce": sent["records_per_s"],
            "produce_cpu_us": (between - begin) / records * 1e6,
            "consume": read["records_per_s"],
            "consume_cpu_us": (cpu_seconds(system.pids()) - between) / records * 1e6,
        }


async def single(system: Platform, records: int) -> Figures:
    """One client, one record at a time."""
    async with system.topic(f"{PREFIX}single", 1) as topic:
        sent = await system.client("single", topic, records=records, pids=system.pids())
        await system.read_back(topic, sent["records"])
    return sent


def _lines(title: str, rate: str, cpu: str) -> list[Line]:
    return [
        Line(f"{title} [records/s]", rate, OPEN, at_least=GOAL),
        Line("  CPU a record, nodes [us]", cpu, OPEN),
    ]


def _bulk_lines(values: str) -> list[Line]:
    verbs = ("produce", "consume")
    return [line for verb in verbs for line in _lines(f"{verb}, {values}", verb, f"{verb}_cpu_us")]


SUITE = {
    "events": Workload(
        lambda system, amounts: bulk(system, amounts.events), *_bulk_lines("events")
    ),
    "blobs": Workload(
        lambda system, amounts: bulk(system, amounts.blobs, workloads.BLOB_BYTES),
        *_bulk_lines("1 KiB random"),
    ),
    "single": Workload(
        lambda system, amounts: single(system, amounts.singles),
        *_lines("one at a time", "records_per_s", "nodes_cpu_us"),
        Line("  p50 [ms]", "p50_ms", OPEN),
        Line("  p99 [ms]", "p99_ms", OPEN),
    ),
}


async def compare(names: Sequence[str], amounts: workloads.Amounts) -> int:
    """Measure these workloads (none: all), and print, also when interrupted."""
    rounds: dict[str, dict[str, list[Figures]]] = {
        name: defaultdict(list) for name in names or SUITE
    }
    begin = time.perf_counter()
    try:
        async with Platform.running() as plain, ClosedPlatform.running() as closed:
            turns = [(OPEN, plain), (CLOSED, closed)]
            for _ in range(amounts.secure_rounds):
                for name, (side, system) in product(rounds, turns):
                    async with asyncio.timeout(WORKLOAD_WITHIN_S):
                        found = await SUITE[name].run(system, amounts)
                        await system.settle()
                    rounds[name][side].append(found)
                    print(f"{side}: {name}: {listed(found)}", file=sys.stderr)
                turns.reverse()
    finally:
        lines = [
            (line, {side: medians(found) for side, found in sides.items()})
            for name, sides in rounds.items()
            for line in SUITE[name].lines
        ]
        print(table(lines, CLOSED))
        print(f"{conditions()}; took {time.perf_counter() - begin:.0f} s")
    return 0
