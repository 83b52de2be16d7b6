"""Measure streamlog beside Kafka, NATS JetStream, RabbitMQ, Mosquitto and Redis on this machine.

Each system has three nodes on loopback and a replication factor of 3, unless a row says "one node".
The systems take turns, and each figure is the median of several rounds.
Everything that was written is read back and counted.
"""

from __future__ import annotations

import argparse
import time
from dataclasses import replace
from pathlib import Path

from benchmarks import secure, suite
from benchmarks.hot_paths import measure_hot_paths
from benchmarks.platform import Platform, conditions
from benchmarks.processes import run_and_exit
from benchmarks.report import Results
from benchmarks.rounds import Rounds, Workload
from benchmarks.workloads import FULL, QUICK

ROUNDS = 3
SIDES = {
    "platform": suite.STREAMLOG,
    "kafka": suite.KAFKA,
    "kafka-fsync": suite.KAFKA_FSYNC,
    "mosquitto": suite.MOSQUITTO,
    "nats": suite.NATS,
    "prototype": suite.PROTOTYPE,
    "rabbitmq": suite.RABBITMQ,
    "redis": suite.REDIS,
}


def choose(arguments: argparse.Namespace) -> dict[str, Workload]:
    """Return the workloads that the command line selects, each with only its selected sides."""
    known = secure.SUITE if arguments.secure else suite.SUITE
    names = arguments.workloads or (
        suite.QUICK_RUN if arguments.quick and not arguments.secure else known
    )
    chosen = {}
    for name, workload in known.items():
        sides = [*workload.sides, *workload.more_sides]
        if arguments.only:
            wanted = {SIDES[each].name for each in arguments.only}
            sides = [side for side in sides if side.name in wanted]
        elif arguments.quick:
            sides = list(workload.sides)
        if name in names:
            chosen[name] = replace(workload, sides=sides)
    return chosen


async def main(arguments: argparse.Namespace) -> int:
    """Measure, and report even after an interruption. Return 1 if streamlog failed a workload."""
    tables = secure.TABLES if arguments.secure else suite.TABLES
    subject = secure.SECURED if arguments.secure else suite.STREAMLOG
    chosen, results = choose(arguments), Results(subject.name, arguments.rounds)
    begin = time.perf_counter()
    if not arguments.workloads and not arguments.secure:
        print(*measure_hot_paths(), "", sep="\n", flush=True)
    try:
        await Rounds(QUICK if arguments.quick else FULL, results).run(chosen)
    finally:
        seconds = round(time.perf_counter() - begin)
        rows = {
            title: [(name, line) for name in names if name in chosen for line in chosen[name].lines]
            for title, names in tables.items()
        }
        print(
            *(line for title, some in rows.items() for line in results.table(title, some)),
            *results.goals([row for some in rows.values() for row in some]),
            *results.failures,
            f"Rounds: {results.rounds}. A figure is their median, and all rounds lie within its ±."
            f" A ratio is the figure of {subject.name} divided by the one to its left.",
            *results.systems.values(),
            f"{conditions()}; took {seconds} s",
            sep="\n",
        )
        if arguments.json:
            run = {"conditions": conditions(), "quick": arguments.quick, "seconds": seconds}
            arguments.json.write_text(results.to_json(run))
    return int(any(each.startswith(Platform.name) for each in results.failures))


def parse(words: list[str] | None = None) -> argparse.Namespace:
    """Parse and check the command line."""
    parser = argparse.ArgumentParser("python -m benchmarks", description=__doc__)
    add = parser.add_argument
    add("workloads", nargs="*", help=f"Run only these workloads: {', '.join(suite.SUITE)}.")
    add("--quick", action="store_true", help="Do less work. The run takes about ten minutes.")
    add("--kafka", action="store_true", help="Run the workloads of Kafka's clients.")
    add("--queues", action="store_true", help="Run the workloads of queues.")
    add("--amqp", action="store_true", help="Run the workloads of AMQP clients.")
    add("--mqtt", action="store_true", help="Run the workloads of MQTT clients.")
    add("--redis", action="store_true", help="Run the workloads of Redis clients.")
    add("--nats", action="store_true", help="Run the workloads of NATS clients.")
    add("--cleaner", action="store_true", help="Run the workloads of the cleaner.")
    add("--transactions", action="store_true", help="Run the workloads of transactions.")
    add("--rounds", type=int, default=ROUNDS, help="Run this many rounds (default %(default)s).")
    add("--json", type=Path, metavar="FILE", help="Replace this file with the run's figures.")
    add = parser.add_mutually_exclusive_group().add_argument
    add("--secure", action="store_true", help="Compare a secured cluster with an unsecured one.")
    add("--only", action="append", choices=SIDES, help="Run only this system. It may be repeated.")
    arguments = parser.parse_intermixed_args(words)
    if arguments.kafka:
        arguments.workloads += suite.KAFKA_CLIENTS
    if arguments.queues:
        arguments.workloads += suite.QUEUES
    if arguments.amqp:
        arguments.workloads += suite.AMQP
    if arguments.mqtt:
        arguments.workloads += suite.MQTT
    if arguments.redis:
        arguments.workloads += suite.REDIS_CLIENTS
    if arguments.nats:
        arguments.workloads += suite.NATS_CLIENTS
    if arguments.cleaner:
        arguments.workloads += suite.CLEANER
    if arguments.transactions:
        arguments.workloads += suite.QUICK_TRANSACTIONS if arguments.quick else suite.TRANSACTIONS
    known = secure.SUITE if arguments.secure else suite.SUITE
    for name in arguments.workloads:
        if name not in known:
            parser.error(f"There is no workload {name!r}. Choose from {', '.join(known)}.")
    if arguments.rounds < 1:
        parser.error(f"--rounds is {arguments.rounds}, but must be at least 1.")
    if arguments.json and (arguments.json.is_dir() or not arguments.json.parent.is_dir()):
        parser.error(f"--json is {arguments.json}, but must be a file in an existing directory.")
    return arguments


if __name__ == "__main__":
    run_and_exit(main(parse()))
