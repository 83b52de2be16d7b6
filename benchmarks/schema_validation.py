"""This benchmark measures what a topic's schema validation costs its leader, and other producers.

Usage: python -m benchmarks.schema_validation [--seconds 3]

One producer sends the events of the other benchmarks as fast as one node takes them, in each format
and with each level of validation. Meanwhile, another process sends single records to another topic.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from concurrent.futures import Executor, ProcessPoolExecutor
from functools import partial
from multiprocessing import get_context
from pathlib import Path

from benchmarks.events import EVENT_BYTES, json_events
from benchmarks.processes import cpu_seconds
from benchmarks.summary import aligned, figure, percentiles_ms
from streamlog.client import Client, SchemaDefinition, sync
from streamlog.schemas import join_header, parse
from streamlog.tools.local_cluster import LocalCluster

LEVELS = ("none", "id", "payload")
RECORDS = 5_000
"""The producer sends this many records, and waits for their acknowledgement before it repeats them."""
NEIGHBOUR_PAUSE_S = 0.01
_FIELDS = {
    "id": "long",
    "user": "string",
    "action": "string",
    "page": "string",
    "ts": "long",
    "session": "string",
    "price": "double",
    "note": "string",
}


def schemas() -> list[SchemaDefinition]:
    """Return the schema of the events in each format."""
    fields = [{"name": name, "type": kind} for name, kind in _FIELDS.items()]
    declared = (
        f"{kind.replace('long', 'int64')} {name} = {number};"
        for number, (name, kind) in enumerate(_FIELDS.items(), start=1)
    )
    json_types = {"long": "integer", "double": "number", "string": "string"}
    properties = {name: {"type": json_types[kind]} for name, kind in _FIELDS.items()}
    return [
        SchemaDefinition(json.dumps({"type": "record", "name": "Event", "fields": fields})),
        SchemaDefinition(
            f'syntax = "proto3"; message Event {{ {" ".join(declared)} }}', "PROTOBUF"
        ),
        SchemaDefinition(json.dumps({"properties": properties, "required": [*_FIELDS]}), "JSON"),
    ]


async def measure(directory: Path, seconds: float) -> AsyncIterator[tuple[str, str, list[float]]]:
    """Yield each format and level with its figures, in the order of the columns that `main` prints."""
    events = [json.loads(each) for each in json_events()[:RECORDS]]
    cluster = LocalCluster(directory, nodes=1)
    other = ProcessPoolExecutor(1, get_context("spawn"))
    try:
        await cluster.start()
        async with Client(cluster.bootstrap) as client:
            admin = client.admin()
            await admin.create_topic("neighbour", partitions=1)
            for definition in schemas():
                schema = parse(definition.schema_type, definition.text)
                payloads = list(map(schema.encode, events))
                for level in LEVELS:
                    topic = f"{definition.schema_type}-{level}"
                    version = await admin.register_schema(f"{topic}-value", definition)
                    config = {"value.schema.validation": level}
                    await admin.create_topic(topic, partitions=1, config=config)
                    values = [join_header(version.schema_id, each) for each in payloads]
                    figures = await _produce(client, cluster, other, topic, values, seconds)
                    yield definition.schema_type, level, figures
    finally:
        other.shutdown()
        await cluster.stop()


async def _produce(
    client: Client,
    cluster: LocalCluster,
    other: Executor,
    topic: str,
    values: list[bytes],
    seconds: float,
) -> list[float]:
    in_other_process = partial(asyncio.get_running_loop().run_in_executor, other)
    async with client.producer() as producer:
        await producer.send(topic, values[0])  # The node fetches and parses the schema.
        await in_other_process(_send_singly, cluster.bootstrap, 0)
        count, began_s, cpu_s = 0, time.perf_counter(), cpu_seconds(cluster.pids())
        single = in_other_process(_send_singly, cluster.bootstrap, seconds)
        while not single.done():
            await producer.send_many(topic, values)
            await producer.flush()
            count += len(values)
        rate = count / (time.perf_counter() - began_s)
        cpu_us = (cpu_seconds(cluster.pids()) - cpu_s) / count * 1e6
    return [rate, cpu_us, *percentiles_ms(single.result()).values()]


def _send_singly(bootstrap: str, seconds: float) -> list[float]:
    """Send one record at a time to a topic without validation, and return their latencies."""
    with sync.Client(bootstrap) as client, client.producer(linger_ms=0) as producer:
        producer.send("neighbour", b"")
        latencies_s: list[float] = []
        end_s = time.perf_counter() + seconds
        while (sent_s := time.perf_counter()) < end_s or not latencies_s:
            producer.send("neighbour", bytes(EVENT_BYTES))
            latencies_s.append(time.perf_counter() - sent_s)
            time.sleep(NEIGHBOUR_PAUSE_S)
    return latencies_s


async def _print(directory: Path, seconds: float) -> None:
    rows = [["format", "level", "records/s", "node's CPU [µs]", "other's p50 [ms]", "p99 [ms]"]]
    async for name, level, figures in measure(directory, seconds):
        rows.append([name, level, *map(figure, figures)])
    print("\n".join(aligned(rows)))


def main() -> int:
    """Measure, and print the figures."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=3, help="the duration of each row")
    given = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="streamlog-bench-") as scratch:
        asyncio.run(_print(Path(scratch), given.seconds))
    return 0


if __name__ == "__main__":
    sys.exit(main())
