"""This module has the workloads of `make bench SECURE=1`, which measures the cost of TLS and logins."""

from __future__ import annotations

import secrets

from benchmarks import workloads
from benchmarks.clients.process import Figures
from benchmarks.platform import Platform
from benchmarks.processes import cpu_seconds
from benchmarks.report import Goal, Line
from benchmarks.rounds import Side, Workload
from benchmarks.system import TOPIC_PREFIX
from streamlog.client import Acl, Operation, ResourceType

GOAL = 0.85
USER = "bench"


class SecuredPlatform(Platform):
    """All connections use TLS. Clients log in with SCRAM, and may use the topics with a prefix."""

    name = "streamlog, secured"
    secure = True

    async def start(self) -> None:
        await super().start()
        file = self.directory / "bench.password"
        file.touch(0o600)
        file.write_text(secrets.token_hex(16))
        rights = [
            Acl(f"User:{USER}", operation, ResourceType.TOPIC, TOPIC_PREFIX, prefixed=True)
            for operation in (Operation.READ, Operation.WRITE)
        ]
        async with self.admin() as admin:
            await admin.create_user(USER, file.read_text())
            await admin.alter_access(put=rights)
        self.variables |= {"STREAMLOG_USER": USER, "STREAMLOG_PASSWORD_FILE": str(file)}

    def description(self) -> str:
        return "The secured cluster has TLS on every connection, SCRAM logins and audit files."


SECURED = Side(SecuredPlatform.name, SecuredPlatform)
UNSECURED = Side("streamlog, unsecured", Platform)


async def bulk(system: Platform, records: int, random_bytes: int = 0) -> Figures:
    """Produce in bulk, and then consume from the start."""
    async with system.topic("bulk", workloads.PARTITIONS) as topic:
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
    """Have one client send one record at a time."""
    async with system.topic("single", 1) as topic:
        sent = await system.client("single", topic, records=records, pids=system.pids())
        await system.read_back(topic, sent["records"])
    return sent


def _lines(title: str, rate: str, cpu: str) -> list[Line]:
    return [
        Line(f"{title} [records/s]", rate, [Goal(UNSECURED.name, at_least=GOAL)]),
        Line("  nodes' CPU for each [µs]", cpu),
    ]


def _bulk_lines(values: str) -> list[Line]:
    verbs = ("produce", "consume")
    return [line for verb in verbs for line in _lines(f"{verb}, {values}", verb, f"{verb}_cpu_us")]


SIDES = SECURED, UNSECURED
SUITE = {
    "events": Workload(
        lambda system, amounts: bulk(system, amounts.events), _bulk_lines("events"), SIDES
    ),
    "blobs": Workload(
        lambda system, amounts: bulk(system, amounts.blobs, workloads.BLOB_BYTES),
        _bulk_lines("1 KiB of random bytes"),
        SIDES,
    ),
    "single": Workload(
        lambda system, amounts: single(system, amounts.singles),
        [
            *_lines("one at a time", "records_per_s", "nodes_cpu_us"),
            Line("  p50 [ms]", "p50_ms"),
            Line("  p99 [ms]", "p99_ms"),
        ],
        SIDES,
    ),
}
TABLES = {"TLS and logins": SUITE}
