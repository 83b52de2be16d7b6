"""This benchmark times the console's pages with 10,000 partitions and 500 consumer groups.

    python -m benchmarks.console

Each page is first opened on a console that has just started. "first" is the time until the last byte
of its HTML, and "complete" is the time until no survey is pending on it. The page is then opened OPENS
more times while the surveys are renewed. The exit code is 1 if a median is above the goal.
"""

from __future__ import annotations

import argparse
import asyncio
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from streamlog.client import CallPolicy, Client
from streamlog.tools.local_cluster import LocalCluster, forget_client_variables

GOAL_MS: Final = 100
OPENS: Final = 20
PAUSE_S: Final = 0.1
TOPIC_PARTITIONS, GROUP_PARTITIONS = 100, 20
PAGES: Final = (
    "/?",
    "/topics?",
    "/topic?topic=topic-0",
    "/topic?topic=wide",
    "/topic/partitions?topic=wide",
    "/topic/settings?topic=wide",
    "/record?topic=wide&partition=7&offset=0",
    "/groups?",
    "/group?group=group-0",
    "/group/reset?group=group-0&to=end",
    "/queues?",
    "/users?",
)


async def fill(bootstrap: str, partitions: int, wide: int, groups: int) -> None:
    """Create one wide topic, many narrow ones, a record in each partition, and lagging groups."""
    narrow = [f"topic-{n}" for n in range((partitions - wide) // TOPIC_PARTITIONS)]
    counts = {"wide": wide} | dict.fromkeys(narrow, TOPIC_PARTITIONS)
    async with Client(bootstrap, policy=CallPolicy(60_000, 120_000)) as client:
        admin, producer = client.admin(), client.producer()
        for topic, count in counts.items():
            await admin.create_topic(topic, partitions=count)
            await asyncio.gather(*(producer.send(topic, b"{}", partition=n) for n in range(count)))
        for number in range(groups):
            offsets = {(narrow[number % len(narrow)], n): 0 for n in range(GROUP_PARTITIONS)}
            await admin.reset_group_offsets(f"group-{number}", offsets, create=True)


@contextmanager
def console(bootstrap: str) -> Iterator[str]:
    """Start a console that has surveyed nothing yet, and yield its address."""
    command = [sys.executable, "-m", "streamlog.cli.main", "console", "--bind=127.0.0.1:0"]
    with subprocess.Popen([*command, "-b", bootstrap], stdout=subprocess.PIPE, text=True) as child:
        try:
            assert child.stdout is not None
            address = child.stdout.readline().split()[1]
            opened(f"{address}/login")
            yield address
        finally:
            child.terminate()


def opened(url: str) -> tuple[float, bool]:
    """Return the milliseconds that a page took, and whether something on it is pending."""
    begun = time.perf_counter()
    with urllib.request.urlopen(url, timeout=60) as answer:  # noqa: S310  # on loopback
        html = answer.read()
    return (time.perf_counter() - begun) * 1_000, b'data-refresh="soon"' in html


def measure(bootstrap: str) -> bool:
    """Print a table, and return whether the goal is met."""
    print("| page | first, ms | complete, ms | median, ms | slowest, ms |\n|---|--:|--:|--:|--:|")
    medians = []
    for page in PAGES:
        with console(bootstrap) as address:
            begun = time.perf_counter()
            first_ms, is_pending = opened(address + page)
            while is_pending:
                _, is_pending = opened(f"{address}{page}&wait=1")
            complete_ms = (time.perf_counter() - begun) * 1_000
            later = []
            for _ in range(OPENS):
                time.sleep(PAUSE_S)
                later.append(opened(address + page)[0])
        medians.append(statistics.median(later))
        figures = " | ".join(
            f"{ms:,.0f}" for ms in (first_ms, complete_ms, medians[-1], max(later))
        )
        print(f"| `{page.rstrip('?')}` | {figures} |", flush=True)
    return max(medians) < GOAL_MS


async def main() -> bool:
    """Start a node, fill it, and measure."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--partitions", type=int, default=10_000)
    parser.add_argument("--wide", type=int, default=1_000, help="partitions of the widest topic")
    parser.add_argument("--groups", type=int, default=500)
    wanted = parser.parse_args()
    if wanted.partitions < (least := wanted.wide + TOPIC_PARTITIONS) or wanted.groups < 1:
        parser.error(f"give {least} partitions or more, and a group or more")
    forget_client_variables()
    with tempfile.TemporaryDirectory(prefix="streamlog-console-") as directory:
        cluster = LocalCluster(Path(directory), nodes=1)
        try:
            await cluster.start()
            await fill(cluster.bootstrap, wanted.partitions, wanted.wide, wanted.groups)
            return await asyncio.to_thread(measure, cluster.bootstrap)
        finally:
            cluster.kill_all()


if __name__ == "__main__":
    sys.exit(not asyncio.run(main()))
