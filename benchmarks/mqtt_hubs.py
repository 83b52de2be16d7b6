"""This module compares one MQTT hub with several, on three real nodes.

    python -m benchmarks.mqtt_hubs

It prints the rates of a fleet and the busiest node's share of the CPU time. It then kills a node, and
prints how many of the surviving nodes' subscribers had to wait.
"""

from __future__ import annotations

import argparse
import asyncio
import time
from collections.abc import Sequence
from typing import Final

from benchmarks.clients.mqtt import Flow, new_pair, rate_of
from benchmarks.local_nodes import local_nodes
from benchmarks.processes import cpu_seconds, run_and_exit
from streamlog.client import Admin
from streamlog.model.internal_topics import MESSAGING_TOPIC
from streamlog.tools.local_cluster import LocalCluster

PAIRS, WINDOW = 120, 10
LOADS: Final = (
    ("QoS 0", 0, False),
    ("QoS 1", 1, False),
    ("QoS 2", 2, False),
    ("retained", 1, True),
)
PAUSE_S: Final = 0.5
"""A subscriber counts as disturbed if it gets nothing for this long."""


async def _flows(addresses: Sequence[str], qos: int, *, retain: bool = False) -> list[Flow]:
    pairs = [await new_pair(addresses, n % len(addresses), qos) for n in range(PAIRS)]
    return [Flow(*each, qos, retain=retain) for each in pairs]


def _close(flows: Sequence[Flow]) -> None:
    for each in filter(None, [device for flow in flows for device in (flow.writer, flow.reader)]):
        each.transport.close()


async def _rates(cluster: LocalCluster, seconds: float) -> None:
    for name, qos, retain in LOADS:
        flows = await _flows([*cluster.listeners["mqtt"].values()], qos, retain=retain)
        before = [cpu_seconds([each]) for each in cluster.pids()]
        rate = (await rate_of(flows, WINDOW, seconds, cluster.pids()))["records_per_s"]
        used = [cpu_seconds([pid]) - was for pid, was in zip(cluster.pids(), before, strict=True)]
        print(f"  {name}: {rate:,.0f} messages/s; the busiest node had {max(used) / sum(used):.0%}")
        _close(flows)


async def _kill(cluster: LocalCluster, *, central: bool) -> None:
    async with Admin(cluster.bootstrap) as admin:
        leader = (await admin.describe_topic(MESSAGING_TOPIC)).partitions[0].leader_node_id
    doomed = next(node for node in cluster.addresses if (node == leader) == central)
    others = [each for node, each in cluster.listeners["mqtt"].items() if node != doomed]
    flows, began_s = await _flows(others, 1), time.monotonic()
    heard_s, pauses_s = dict.fromkeys(flows, began_s), dict.fromkeys(flows, 0.0)
    cluster.kill(doomed)
    while (now_s := time.monotonic()) < began_s + 8:
        for each in flows:
            pauses_s[each] = max(pauses_s[each], now_s - heard_s[each])
            if each.done == each.writer.sent:
                heard_s[each] = now_s
                each.send(1)
        await asyncio.sleep(0.05)
    share = sum(each > PAUSE_S for each in pauses_s.values()) / PAIRS
    which = f"the leader of {MESSAGING_TOPIC}" if central else "another node"
    print(
        f"  killing {which} paused {share:.0%}; the longest gap was {max(pauses_s.values()):.1f} s"
    )
    _close(flows)


async def main(seconds: float) -> int:
    """Measure a new cluster for each number of partitions, and return the exit code."""
    for partitions in (0, 6):
        print(f"mqtt.session.partitions={partitions}", flush=True)
        settings = {"STREAMLOG_MQTT_SESSION_PARTITIONS": str(partitions)}
        for central in (False, True):
            async with local_nodes(3, protocols=["mqtt"], defaults=settings) as cluster:
                if central:
                    await _rates(cluster, seconds)
                else:
                    _close(await _flows([*cluster.listeners["mqtt"].values()], 1))
                await _kill(cluster, central=central)
    return 0


if __name__ == "__main__":
    parser = argparse.ArgumentParser("python -m benchmarks.mqtt_hubs", description=__doc__)
    parser.add_argument("--seconds", type=float, default=5, help="The time of a rate. Default: 5.")
    run_and_exit(main(parser.parse_args().seconds))
