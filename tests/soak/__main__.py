"""Runs all protocols at once on three real nodes, which are killed, frozen and restarted.

It fails if a workload's promise is broken, a node exits or logs a traceback, or the memory, the open
files or the disk of the last node keep growing. After five minutes, that node is only frozen, because a
restart would hide its leaks.
"""

import argparse
import asyncio
import logging
import os
import random
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from jepsen_like.long_runs import RESULTS_DIRECTORY, current_commit, record_run
from streamlog.tools import local_cluster
from streamlog.tools.local_cluster import LocalCluster
from tests.compatibility.stored_protocols import PROTOCOLS
from tests.soak import brokers, logs, resources

WATCHED = 3
WARM_UP_S = 600
"""A run of less than twice this time does not judge the use of resources."""
PATIENCE_S = 240
FAULTS = ("kill", "kill", "stop", "freeze", "freeze")
SETTINGS = {"STREAMLOG_SNAPSHOT_BYTES": "256KiB"}
"""With this, the internal logs reach their usual sizes during the warm-up."""


async def holds(condition):
    ends_s = time.monotonic() + PATIENCE_S
    while not condition() and time.monotonic() < ends_s:
        await asyncio.sleep(0.5)
    return condition()


async def strike(cluster, fault, nodes, seconds):
    """Inject a fault, and end it after a while."""
    for node in cluster.addresses:
        assert cluster.exit_code(node) is None, f"node {node} {cluster.describe_node_exit(node)}"
    if fault == "freeze":
        cluster.signal(nodes[0], signal.SIGSTOP)
        await asyncio.sleep(seconds)
        cluster.signal(nodes[0], signal.SIGCONT)
        return
    if fault == "stop":
        cluster.signal(nodes[0], signal.SIGTERM)
        await holds(lambda: cluster.exit_code(nodes[0]) is not None)
        assert cluster.exit_code(nodes[0]) == 0, f"node {nodes[0]} has not stopped gracefully"
    for node in nodes:
        cluster.kill(node)
    await asyncio.sleep(seconds)
    for node in nodes:
        cluster.spawn(node)
    await cluster.await_ready()


async def storm(cluster, workloads, seconds, choose):
    """Return the problems, the faults, and the samples from after the warm-up."""
    began_s, struck, samples = time.monotonic(), Counter(), []
    while (elapsed_s := (since_s := time.monotonic()) - began_s) < seconds:
        await asyncio.sleep(choose.uniform(5, 20))
        if not await holds(lambda: all(each.is_flowing(since_s) for each in workloads)):
            stuck = [each.name for each in workloads if not each.is_flowing(since_s)]
            return [f"{', '.join(stuck)} did not continue within {PATIENCE_S} s"], struck, samples
        pid = int(cluster.pid_file_of(WATCHED).read_text())
        used = resources.sample(pid, cluster.data_directories[WATCHED - 1])
        samples += [used] * (elapsed_s > WARM_UP_S)
        is_early = elapsed_s < min(seconds, WARM_UP_S) / 2
        fault = choose.choice([*FAULTS, *["kill all"] * is_early])
        nodes = [n for n in cluster.addresses if is_early or fault == "freeze" or n != WATCHED]
        nodes = nodes if fault == "kill all" else [choose.choice(nodes)]
        print(f"{elapsed_s:5.0f} s: {fault} {nodes}; {[round(each) for each in used]}", flush=True)
        await strike(cluster, fault, nodes, choose.choice([1, 4, 15]))
        struck[fault] += 1
    return [], struck, samples


async def soak(directory, seconds, seed):
    """Return the problems and a summary."""
    cluster = LocalCluster(directory, 3, kafka=True, protocols=PROTOCOLS, defaults=SETTINGS)
    with ExitStack() as stack:
        stack.callback(cluster.kill_all)
        await cluster.start()
        workloads = [each(cluster, stack) for each in (*brokers.WORKLOADS, *logs.WORKLOADS)]
        for each in workloads:
            await asyncio.to_thread(each.prepare)
        for each in workloads:
            stack.callback(each.ends.set)
            stack.callback(each.stops_sending.set)
            each.start()
        problems, struck, samples = await storm(cluster, workloads, seconds, random.Random(seed))
        for each in workloads:
            each.stops_sending.set()
        await asyncio.sleep(5)
        before = None  # A worker that has fallen behind gets more time while it advances.
        while before != (before := [len(each.missing()) for each in workloads]):
            await holds(lambda: not any(each.missing() for each in workloads))
        for each in workloads:
            found = list(each.problems())
            print(
                each.summary(), *each.failures.most_common(5 * bool(found or problems)), sep="\n  "
            )
            problems += found
    for node in cluster.addresses:
        if "Traceback" in cluster.log_of(node).read_text():
            problems.append(f"the log of node {node} has a traceback")
    confirmed = sum(len(each.confirmed) for each in workloads)
    parts = [f"{len(workloads)} workloads, {confirmed:,} messages confirmed"]
    parts.append(", ".join(f"{fault} {times}" for fault, times in sorted(struck.items())))
    if seconds >= 2 * WARM_UP_S and samples:
        problems += resources.growth(samples)
        parts.append(", ".join(f"{a:.0f} to {b:.0f} {n}" for n, a, b in resources.trends(samples)))
    return problems, " | ".join(parts)


def main():
    parser = argparse.ArgumentParser("python -m tests.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60, help="The duration. Default: 60.")
    parser.add_argument("--seed", type=int, default=1, help="It chooses the faults. Default: 1.")
    options, commit = parser.parse_args(), current_commit()
    logging.disable(logging.CRITICAL)  # The libraries log each lost connection.
    local_cluster.START_TIMEOUT_S = PATIENCE_S
    directory = Path(tempfile.mkdtemp(prefix="soak-"))
    print(f"The nodes' logs are in {directory}.", flush=True)
    problems, summary = asyncio.run(soak(directory, 60 * options.minutes, options.seed))
    line = f"seed {options.seed}, {options.minutes:g} minutes: {len(problems)} problems | {summary}"
    print(*problems, line, sep="\n")
    if 60 * options.minutes >= 2 * WARM_UP_S:
        record_run(RESULTS_DIRECTORY / "storms.txt", "soak", commit, line)
    if not problems:
        shutil.rmtree(directory)
    return bool(problems)


if __name__ == "__main__":
    code = main()
    sys.stdout.flush()
    os._exit(code)  # Some clients' threads wait for nodes that are gone.
