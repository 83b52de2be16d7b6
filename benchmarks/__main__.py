"""`make bench`: this platform beside Kafka, NATS JetStream and RabbitMQ on this machine.

Each system runs alone: three nodes on loopback, replication 3. Everything that was written is read
back and counted. Machines differ and are noisy: quote ratios of one run, never a single figure.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import time
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field

from benchmarks import secure
from benchmarks.clients.process import Figures
from benchmarks.hot_paths import measure_hot_paths
from benchmarks.peers.kafka import HEAP_MB, KafkaWithShareGroups
from benchmarks.peers.nats import VERSION, Nats
from benchmarks.peers.rabbitmq import RabbitMq
from benchmarks.platform import Platform, conditions
from benchmarks.processes import run_and_exit
from benchmarks.report import table
from benchmarks.suite import KAFKA_CLIENTS, QUEUES, SUITE, WORKLOAD_WITHIN_S, Workload
from benchmarks.summary import failure, listed
from benchmarks.system import System
from benchmarks.workloads import FULL, QUICK, Amounts, warm_up

SYSTEMS: dict[str, type[System]] = {
    "platform": Platform,
    "kafka": KafkaWithShareGroups,
    "nats": Nats,
    "rabbitmq": RabbitMq,
}


@dataclass(slots=True)
class Results:
    """Of a run."""

    figures: dict[str, dict[str, Figures]] = field(default_factory=lambda: defaultdict(dict))
    """By workload and system."""
    failures: list[str] = field(default_factory=list)


async def measure(
    kind: type[System], chosen: Mapping[str, Workload], amounts: Amounts, results: Results
) -> None:
    """Run a system's workloads. After one that fails, the others get a new cluster."""
    left = [name for name, workload in chosen.items() if kind.name in workload.systems]
    while left:
        name = None
        print(f"{kind.name}: starting …", file=sys.stderr)
        try:
            async with kind.running() as system:
                if set(left) - QUEUES.keys():  # Those have a warm-up of their own.
                    await asyncio.wait_for(warm_up(system, amounts), WORKLOAD_WITHIN_S)
                while left:
                    name, begin = left.pop(0), time.perf_counter()
                    async with asyncio.timeout(WORKLOAD_WITHIN_S):
                        found = await chosen[name].run(system, amounts)
                    results.figures[name][kind.name] = found
                    seconds = time.perf_counter() - begin
                    print(f"{kind.name}: {name}, {seconds:.0f} s: {listed(found)}", file=sys.stderr)
        except Exception as error:
            results.failures.append(f"{kind.name}: {name or 'its start'} {failure(error)}")
            if name is None:
                return


async def main(arguments: argparse.Namespace) -> int:
    """Measure and print, also when interrupted; 1 if a workload failed on this platform."""
    amounts = QUICK if arguments.quick else FULL
    if arguments.secure:
        return await secure.compare(arguments.workloads, amounts)
    names = arguments.workloads or [
        name for name, workload in SUITE.items() if workload.in_quick_run or not arguments.quick
    ]
    chosen = {name: workload for name, workload in SUITE.items() if name in names}
    results, begin = Results(), time.perf_counter()
    if not arguments.workloads:
        print(*measure_hot_paths(), sep="\n", flush=True)
    try:
        for name in arguments.only or SYSTEMS:
            await measure(SYSTEMS[name], chosen, amounts, results)
    finally:
        print(
            table([(line, results.figures[name]) for name in chosen for line in SUITE[name].lines]),
            *results.failures,
            f"Ours, NATS {VERSION} and RabbitMQ fsync; Kafka 4.1 ({HEAP_MB} MiB of heap) does not.",
            f"{conditions()}; took {time.perf_counter() - begin:.0f} s",
            sep="\n",
        )
    return int(any(each.startswith(Platform.name) for each in results.failures))


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("python -m benchmarks", description=__doc__)
    names = ", ".join(SUITE)
    parser.add_argument("workloads", nargs="*", help=f"all, unless some are named: {names}")
    parser.add_argument("--quick", action="store_true", help="less work: about five minutes")
    parser.add_argument("--kafka", action="store_true", help="the workloads of Kafka's clients")
    parser.add_argument("--queues", action="store_true", help="the workloads of queues")
    systems = parser.add_mutually_exclusive_group()
    systems.add_argument(
        "--secure", action="store_true", help="a closed cluster beside an open one"
    )
    systems.add_argument(
        "--only", action="append", choices=SYSTEMS, help="this system alone; may be repeated"
    )
    arguments = parser.parse_intermixed_args()
    if arguments.kafka:
        arguments.workloads += KAFKA_CLIENTS
    if arguments.queues:
        arguments.workloads += QUEUES
    suite = secure.SUITE if arguments.secure else SUITE
    for name in arguments.workloads:
        if name not in suite:
            parser.error(f"there is no workload {name!r}; choose from {', '.join(suite)}")
    return arguments


if __name__ == "__main__":
    run_and_exit(main(_arguments()))
