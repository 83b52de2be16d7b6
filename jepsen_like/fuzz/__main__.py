"""Fuzz the decoders. Without --minutes or --inputs: the quick count that CI runs."""

from __future__ import annotations

import argparse
import logging
import math
import sys
import time
from typing import Final

from jepsen_like.fuzz import (
    amqp,
    amqp1,
    batches,
    frames,
    kafka,
    kafka_requests,
    mqtt,
    nats,
    requests,
    resp,
    scram,
    settings,
    stomp,
    tokens,
)
from jepsen_like.fuzz.runner import Target, run
from jepsen_like.long_runs import RESULTS_DIRECTORY, current_commit, record_run

TARGETS: Final = (
    Target("frames", frames.prepare, 2_000),
    Target("batches", batches.prepare, 2_000, cpu_s_max=10, memory_mib_max=768),
    Target("kafka", kafka.prepare, 4_000),
    Target("amqp", amqp.prepare, 3_000),
    Target("mqtt", mqtt.prepare, 3_000),
    Target("amqp1", amqp1.prepare, 1_000),
    Target("stomp", stomp.prepare, 1_500),
    Target("resp", resp.prepare, 1_500),
    Target("nats", nats.prepare, 1_000),
    Target("scram", scram.prepare, 3_000),
    Target("settings", settings.prepare, 1_000),
    Target("tokens", tokens.prepare, 1_500),
    Target("requests", requests.prepare, 8, cpu_s_max=30),
    Target("kafka-requests", kafka_requests.prepare, 8, cpu_s_max=30),
)
RESULTS: Final = RESULTS_DIRECTORY / "fuzz.txt"
SEEDS_END: Final = 2**62


def main() -> int:
    """Run the command, and return 1 if any input failed."""
    parser = argparse.ArgumentParser(prog="python -m jepsen_like.fuzz", description=__doc__)
    parser.add_argument("--target", choices=[each.name for each in TARGETS], help="default: all")
    parser.add_argument("--seed", type=int, default=0, help="of the first input; default: 0")
    length = parser.add_mutually_exclusive_group()
    length.add_argument("--minutes", type=float, help=f"of each target; recorded in {RESULTS.name}")
    length.add_argument("--inputs", type=int, help="of each target")
    options = parser.parse_args()
    if not 0 <= options.seed < SEEDS_END:
        parser.error(f"--seed is {options.seed}, allowed are 0 to {SEEDS_END - 1}")
    for name in ("minutes", "inputs"):
        if (value := getattr(options, name)) is not None and not value > 0:
            parser.error(f"--{name} is {value}, it must be above 0")
    logging.disable(logging.WARNING)
    commit, failed = current_commit(), False
    for target in TARGETS:
        if options.target not in {None, target.name}:
            continue
        count = None if options.minutes else options.inputs or target.quick_inputs
        seeds, began = range(options.seed, SEEDS_END)[:count], time.monotonic()
        result = run(target, seeds, 60 * (options.minutes or math.inf))
        line = (
            f"from seed {options.seed}: {len(result.failures)} failed"
            f" | {(time.monotonic() - began) / 60:.2f} minutes, {result.cpu_s / 60:.2f} of CPU"
            f" | {result.inputs:,} inputs | peak {result.peak_mib} MiB"
        )
        print(target.name, line, flush=True)
        failed |= bool(result.failures)
        if options.minutes:
            record_run(RESULTS, target.name, commit, line)
    return int(failed)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
