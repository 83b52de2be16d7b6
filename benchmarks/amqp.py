"""These workloads give RabbitMQ and streamlog the same AMQP 0-9-1 clients."""

from __future__ import annotations

import csv
import secrets
from statistics import mean, median

from benchmarks.clients.process import Figures, call
from benchmarks.peers.peer import CACHE, install_jars
from benchmarks.processes import cpu_seconds, output_of
from benchmarks.system import System
from benchmarks.workloads import Amounts

PERF_TEST = CACHE / "perf-test-2.22.1"
OPTIONS = "--quorum-queue --flag persistent --size 166 --confirm 200 --qos 200"
PACED_PER_S = 200
MANY_QUEUES_WITHIN_S = 1_800


async def rate(system: System, amounts: Amounts) -> Figures:
    """Have PerfTest publish and consume as fast as confirms and acknowledgements allow."""
    return await _perf_test(system, amounts, "--producers 2 --consumers 2")


async def latency(system: System, amounts: Amounts) -> Figures:
    """Have PerfTest measure the time from publish to delivery at a fixed rate."""
    return await _perf_test(system, amounts, f"--producers 1 --consumers 1 --rate {PACED_PER_S}")


async def exclusive(system: System, amounts: Amounts) -> Figures:
    """Declare and delete one exclusive queue at a time."""
    return await _client(system, "declare_and_delete", seconds=amounts.amqp_s)


async def memory(system: System, amounts: Amounts, *, durable: bool) -> Figures:
    """Measure the largest node while there are many queues, and half as many connections."""
    queues, pids = amounts.amqp_queues, system.pids()
    return await _client(system, "hold", queues=queues, durable=durable, pids=pids)


async def unreached(system: System, amounts: Amounts) -> Figures:
    """Measure a publish to a topic exchange before and after it gets many other queues."""
    queues, pids = amounts.amqp_queues // 2, system.pids()
    return await _client(system, "publish_past", queues=queues, seconds=amounts.amqp_s, pids=pids)


async def _client(system: System, function: str, **arguments: object) -> Figures:
    await system.settle()
    return await call("amqp", function, {}, addresses=system.amqp_addresses, **arguments)


async def _perf_test(system: System, amounts: Amounts, options: str) -> Figures:
    """Run PerfTest on a new queue, and summarize its reports of each second after the warm-up."""
    await install_jars("perf-test-pom.xml", PERF_TEST.name)
    queue = f"bench-{secrets.token_hex(4)}"
    report, seconds = system.directory / f"{queue}.csv", amounts.java_warm_up_s + amounts.amqp_s
    command = [
        *("java", "-cp", f"{PERF_TEST}/*", "com.rabbitmq.perf.PerfTest"),
        *("--uri", f"amqp://{system.amqp_addresses[0]}", "--output-file", str(report)),
        *f"{OPTIONS} {options} --queue {queue} --time {seconds:.0f}".split(),
    ]
    await system.settle()
    before_s = cpu_seconds(system.pids())
    await output_of("PerfTest", command)
    cpu_s = cpu_seconds(system.pids()) - before_s
    await _client(system, "delete", queue=queue)

    rows = [
        {title.partition(" (")[0]: float(cell or 0) for title, cell in row.items() if title != "id"}
        for row in csv.DictReader(report.read_text(errors="replace").splitlines())
    ]
    timed = [row for row in rows if row["time"] > amounts.java_warm_up_s]
    if any(row["nacked"] for row in rows) or not any(row["received"] for row in timed):
        raise RuntimeError("PerfTest's messages were refused or did not arrive")
    return {
        "per_s": min(mean(row[key] for row in timed) for key in ("confirmed", "received")),
        "p50_ms": median(row["median consumer latency"] for row in timed) / 1_000,
        "p99_ms": median(row["99th p. consumer latency"] for row in timed) / 1_000,
        "nodes_cpu_us": cpu_s / (mean(row["received"] for row in rows) * seconds) * 1e6,
    }
