"""This module counts the Python calls that three simulated nodes make for one record or message.

In the case `commits`, the unit is one offset commit, and for NATS it is a request with its reply. A
transaction has one record. A case whose name ends in `one-node` has a single node.

    python -m benchmarks.calls               # the counts, beside the recorded ones
    python -m benchmarks.calls kafka queue   # the counts of these cases, by function
    python -m benchmarks.calls --record      # replace the recorded counts

A quick test fails when a count exceeds the recorded one by more than MARGIN. The counts do not
depend on the machine: time is virtual, the compiled codec is off, and only the project's own
functions count. Each resumption of a coroutine or generator is a call. Comprehensions are not,
because Python 3.12 inlines them.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from types import CodeType, FrameType
from typing import Final
from unittest.mock import patch

from jepsen_like.kafka_wire import batch_of
from jepsen_like.sim.checks.transactions import Transaction, Write
from jepsen_like.sim.clients.workload import TOPIC, Client
from jepsen_like.sim.cluster import SimNode
from jepsen_like.sim.kafka.client import KafkaClient, expect
from jepsen_like.sim.kafka.transactional import Requests, TransactionalProducer
from jepsen_like.sim.options import draw_options
from jepsen_like.sim.ports.disk import DiskLatency
from jepsen_like.sim.ports.scheduler import silence
from jepsen_like.sim.simulation import Simulation
from replication.ports import ClientStream
from streamlog.client import Admin, Consumer, Producer, Queue, compiled
from streamlog.extensions import compiled_frames, compiled_wire
from streamlog.model.settings.address import AMQP, MQTT, NATS, REDIS, ListenerConfig, host_of
from streamlog.node.node import build_node
from streamlog.protocols.amqp.content import encode_content_frames
from streamlog.protocols.amqp.methods import FRAME_BYTES_MAX, PROTOCOL_HEADER, encode_method_frame
from streamlog.protocols.kafka.messages.init_producer_id import InitProducerIdRequest
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    TopicProduceData,
)
from streamlog.protocols.mqtt import packets as mqtt
from streamlog.protocols.redis import resp

ROOT: Final = Path(__file__).resolve().parents[1]
PACKAGES: Final = ("streamlog/", "replication/", "consumer_groups/")
INLINED: Final = ("<listcomp>", "<setcomp>", "<dictcomp>")
RECORDED: Final = Path(__file__).with_suffix(".json")
MARGIN: Final = 0.05
VALUE: Final = bytes(166)
PARTITIONS: Final = 3
"""Each node leads one partition, so the counts do not depend on which node is a coordinator."""
WORKERS: Final = 6
PREFETCH: Final = 10
GROUP: Final = "commits"
MEMBERS: Final = 20
PAUSE_S: Final = 0.005
HOP_MS: Final = 0.05
FSYNC_MS: Final = 0.3
WITHIN_S: Final = 60.0
OPTIONS: Final = replace(
    draw_options(1),
    nodes=3,
    controllers=3,
    partitions=PARTITIONS,
    replication_factor=3,
    kafka=True,
    group_partitions=1,
    segment_bytes=0,
    retention_bytes=0,
    timestamps="create",
    drift=0.0,
    spike_probability=0.0,
    cold_read_probability=0.0,
    keepalive_ms=10_000.0,
    journal_direct_bytes=256 << 10,
    # Background work is made rare, so that it adds little to the counts.
    heartbeat_interval_ms=1_000,
    election_timeout_ms=3_000,
    checkpoint_interval_ms=600_000,
    snapshot_records=100_000,
    snapshot_bytes=16 << 20,
    scrub_ms=0,
)
ONE_NODE: Final = replace(OPTIONS, nodes=1, controllers=1, replication_factor=1)

Case = Callable[[Simulation, Client], AsyncIterator[int]]
"""A case yields when it has warmed up, and then yields the number of records that it handled."""


async def _native(simulation: Simulation, client: Client) -> AsyncIterator[int]:
    """One native producer sends one record at a time."""
    producer = Producer(simulation.cluster.addresses, linger_ms=0, environment=client.environment)
    for records in 6, 30:
        for number in range(records):
            await producer.send(TOPIC, VALUE, partition=number % PARTITIONS)
        yield records


async def _kafka(simulation: Simulation, client: Client, producers: int) -> AsyncIterator[int]:
    """Idempotent Kafka producers each send one record at a time."""
    kafka = KafkaClient(client.network, OPTIONS, "", simulation.scheduler.random("kafka"))
    known = asyncio.Event()
    watching = asyncio.create_task(kafka.watch_metadata(known.set))
    await known.wait()
    watching.cancel()

    async def sender(number: int) -> Callable[[], Awaitable[None]]:
        partition, sequences = number % PARTITIONS, count()
        connection = kafka.connection(kafka.leaders[partition], str(number))
        given = await connection.send(InitProducerIdRequest(), WITHIN_S)

        async def send() -> None:
            now_ms = int(client.environment.clock.wall_ms())
            batch = batch_of([VALUE], "none", now_ms, (given.producer_id, 0, next(sequences)))
            data = [TopicProduceData(TOPIC, [PartitionProduceData(partition, batch)])]
            answer = await connection.send(ProduceRequest(None, -1, 30_000, data), WITHIN_S, 9)
            expect(answer.responses[0].partition_responses[0].error_code, "Produce")

        return send

    async def repeat(send: Callable[[], Awaitable[None]], times: int) -> None:
        for _ in range(times):
            await send()

    senders = [await sender(number) for number in range(producers)]
    for times in 1, max(5, 30 // producers):
        await asyncio.gather(*(repeat(send, times) for send in senders))
        yield times * producers


async def _transactions(
    simulation: Simulation, client: Client, *, own_epochs: bool
) -> AsyncIterator[int]:
    """One Kafka producer commits one transaction at a time. With `own_epochs`, it follows KIP-890."""
    kafka = KafkaClient(client.network, OPTIONS, "", simulation.scheduler.random("kafka"))
    requests = Requests(kafka, Counter(), late_probability=0)
    producer = TransactionalProducer(requests, "payer", 60_000, own_epochs=own_epochs)
    await producer.init()
    for transactions in PARTITIONS, 4 * PARTITIONS:
        for number in range(transactions):
            write = Write(Transaction("payment"), (TOPIC, number % PARTITIONS))
            await producer.add([write.place])
            await producer.send([write], [VALUE])
            await producer.end(write.transaction, commit=True)
        yield transactions


async def _queue(simulation: Simulation, client: Client, *, paced: bool) -> AsyncIterator[int]:
    """Workers receive and acknowledge messages, which are published one by one or all at once."""
    addresses, environment = simulation.cluster.addresses, client.environment
    async with Admin(addresses, environment=environment) as admin:
        await admin.create_queue(TOPIC, topic=TOPIC)
    acknowledged = asyncio.Semaphore(0)

    async def work() -> None:
        queue = Queue(addresses, TOPIC, prefetch=PREFETCH, environment=environment)
        while True:
            messages = await queue.receive(PREFETCH)
            await queue.ack(messages)
            for _ in messages:
                acknowledged.release()

    workers = [asyncio.create_task(work()) for _ in range(WORKERS)]
    producer = Producer(addresses, linger_ms=0, environment=environment)
    for messages in (12, 36) if paced else (60, 600):
        for number in range(messages):
            producer.send_nowait(TOPIC, VALUE, partition=number % PARTITIONS)
            if paced:
                await asyncio.sleep(PAUSE_S)
        for _ in range(messages):
            await acknowledged.acquire()
        yield messages
    for worker in workers:
        worker.cancel()


async def _commits(simulation: Simulation, client: Client) -> AsyncIterator[int]:
    """The native members of one consumer group each make one offset commit at a time."""
    addresses, environment = simulation.cluster.addresses, client.environment
    async with Admin(addresses, environment=environment) as admin:
        await admin.create_topic(GROUP, partitions=MEMBERS, replication_factor=1)
    members = [
        Consumer(addresses, group=GROUP, topics=[GROUP], environment=environment)
        for _ in range(MEMBERS)
    ]
    await asyncio.gather(*(member.subscribe([GROUP]) for member in members))
    while any(len(member.assignment) != 1 for member in members):
        await asyncio.sleep(PAUSE_S)

    async def commit(member: Consumer, times: int) -> None:
        for offset in range(times):
            await member.commit(dict.fromkeys(member.assignment, offset))

    for times in 2, 10:
        await asyncio.gather(*(commit(member, times) for member in members))
        yield times * MEMBERS


def _connect(client: Client, node: SimNode, service: str) -> ClientStream:
    address = node.config.listeners[-1].advertised
    return client.network.connect(address).stream(f"/{service}/Connection")


async def _expect(stream: ClientStream, marker: bytes, times: int) -> None:
    """Receive until `marker` has appeared this many times."""
    while times > 0:
        times -= (await stream.receive() or b"").count(marker)


async def _amqp(simulation: Simulation, client: Client, *, at_once: int) -> AsyncIterator[int]:
    """A connection to each node in turn publishes with confirms, and acknowledges each delivery."""
    stream_of = {}
    content = encode_content_frames(1, bytes(2), VALUE, FRAME_BYTES_MAX)

    for node_id, node in simulation.cluster.nodes.items():
        stream = stream_of[node_id] = _connect(client, node, "AMQP")
        await stream.send(
            PROTOCOL_HEADER
            + encode_method_frame(0, "connection.start-ok", {}, "PLAIN", b"\0guest\0guest", "")
            + encode_method_frame(0, "connection.tune-ok", 0, 0, 0)
            + encode_method_frame(0, "connection.open", "/")
            + encode_method_frame(1, "channel.open")
            + encode_method_frame(1, "confirm.select", 0)
            + encode_method_frame(1, "queue.declare", f"q{node_id}", *[0] * 5, {})
            + encode_method_frame(1, "basic.consume", "", "worker", *[0] * 4, {})
        )
        await _expect(stream, b"worker", 1)
    await asyncio.sleep(1)
    for rounds in range(4), range(4, 16):
        for node_id, stream in stream_of.items():
            start = encode_method_frame(1, "basic.publish", "", f"q{node_id}", 0, 0)
            for number in rounds:
                await stream.send((start + content) * at_once)
                await _expect(stream, b"worker", at_once)
                tags = range(number * at_once, (number + 1) * at_once)
                await stream.send(
                    b"".join(encode_method_frame(1, "basic.ack", n + 1, 0) for n in tags)
                )
                await asyncio.sleep(PAUSE_S)
        yield len(rounds) * len(stream_of) * at_once


async def _redis(simulation: Simulation, client: Client, *, per_node: int) -> AsyncIterator[int]:
    """Clients on each node send one XADD at a time, all to the same stream."""
    command = resp.encode([b"XADD", b"stream", b"*", b"value", VALUE], 2)
    nodes = simulation.cluster.nodes.values()
    streams = [_connect(client, node, "Redis") for node in nodes for _ in range(per_node)]

    async def add(stream: ClientStream, times: int) -> None:
        for _ in range(times):
            await stream.send(command)
            await _expect(stream, b"$", 1)

    await add(streams[0], 1)
    await asyncio.sleep(1)
    for times in 2, 8:
        await asyncio.gather(*(add(stream, times) for stream in streams))
        yield times * len(streams)


async def _nats(simulation: Simulation, client: Client, *, is_local: bool) -> AsyncIterator[int]:
    """A client sends one request at a time to a responder on its own node, or on another."""
    nodes = list(simulation.cluster.nodes.values())
    requester = _connect(client, nodes[0], "Nats")
    responder = _connect(client, nodes[0 if is_local else 1], "Nats")
    options = b'{"verbose":false,"pedantic":false,"headers":true,"no_responders":true}'
    for stream, subject in (requester, b"_INBOX.a.*"), (responder, b"prices"):
        await stream.send(b"CONNECT %b\r\nSUB %b 1\r\nPING\r\n" % (options, subject))
        await _expect(stream, b"PONG", 1)
    payload = b"%d\r\n%b\r\n" % (len(VALUE), VALUE)
    for numbers in range(4), range(4, 34):
        for number in numbers:
            await requester.send(b"PUB prices _INBOX.a.%d %b" % (number, payload))
            await _expect(responder, b"MSG", 1)
            await responder.send(b"PUB _INBOX.a.%d %b" % (number, payload))
            await _expect(requester, b"MSG", 1)
        yield len(numbers)


async def _mqtt(
    simulation: Simulation, client: Client, *, qos: int, at_once: int
) -> AsyncIterator[int]:
    """A publisher sends messages to a subscriber with a clean session, on the next node if there is one."""
    nodes = list(simulation.cluster.nodes.values())
    publisher, subscriber = (_connect(client, node, "MQTT") for node in (nodes[0], nodes[-1]))
    for stream, name in (publisher, b"p"), (subscriber, b"s"):
        await stream.send(mqtt.encode_packet(mqtt.CONNECT, b"\0\4MQTT\4\2\0\0\0\1" + name))
        await _expect(stream, b"\x20\2\0\0", 1)
    await subscriber.send(mqtt.encode_packet(mqtt.SUBSCRIBE, b"\0\1\0\5topic" + bytes([qos])))
    await _expect(subscriber, b"\x90\3\0\1", 1)
    await asyncio.sleep(1)
    packet_ids = [number.to_bytes(2) * qos for number in range(1, at_once + 1)]
    burst = b"".join(
        bytes([mqtt.PUBLISH << 4 | qos << 1]) + mqtt.with_size_prefix(b"\0\5topic" + each + VALUE)
        for each in packet_ids
    )
    for rounds in 4, 12:
        for _ in range(rounds):
            await publisher.send(burst)
            received = bytearray()
            while len(received) < len(burst):
                received += await subscriber.receive() or b""
            if qos:
                await subscriber.send(
                    b"".join(
                        b"\x40\2" + received[start + 7 : start + 9]
                        for _, start, _ in mqtt.iter_complete_packets(received)
                    )
                )
                await _expect(publisher, b"\x40\2", at_once)
            await asyncio.sleep(PAUSE_S)
        yield rounds * at_once


CASES: Final[dict[str, Case]] = {
    "native": _native,
    "kafka": partial(_kafka, producers=1),
    "kafka-crowd": partial(_kafka, producers=30),
    "transaction": partial(_transactions, own_epochs=False),
    "transaction-kip-890": partial(_transactions, own_epochs=True),
    "queue": partial(_queue, paced=True),
    "queue-backlog": partial(_queue, paced=False),
    "commits": _commits,
    "amqp": partial(_amqp, at_once=1),
    "amqp-busy": partial(_amqp, at_once=50),
    "redis-crowd": partial(_redis, per_node=17),
    "nats": partial(_nats, is_local=False),
    "nats-local": partial(_nats, is_local=True),
    "mqtt": partial(_mqtt, qos=1, at_once=1),
    "mqtt-busy": partial(_mqtt, qos=1, at_once=50),
    "mqtt-busy-qos-0": partial(_mqtt, qos=0, at_once=50),
    "mqtt-one-node": partial(_mqtt, qos=1, at_once=1),
}


def count_calls(case: str) -> dict[str, float]:
    """Return the calls per record or message that all nodes make together, by function."""
    with (
        silence(),
        patch.object(compiled, "codec", None),
        patch.object(compiled_frames, "codec", None),
        patch.object(compiled_wire, "codec", None),
    ):
        simulation = Simulation(ONE_NODE if case.endswith("one-node") else OPTIONS, build_node)
        try:
            return _count(simulation, CASES[case], case.partition("-")[0])
        finally:
            simulation.dispose()
            del simulation


def _count(simulation: Simulation, case: Case, protocol: str) -> dict[str, float]:
    scheduler, client = simulation.scheduler, simulation.workload.client("client")
    scheduler.after_turn = None  # The checks of invariants call the nodes' code.
    simulation.fabric.conditions.delay_ms = HOP_MS, HOP_MS
    for node in simulation.cluster.nodes.values():
        node.disk.latency = DiskLatency(sync_ms=(FSYNC_MS, FSYNC_MS))
        if protocol in (AMQP, MQTT, NATS, REDIS):
            address = f"{host_of(node.address)}:5672"
            node.config = replace(
                node.config, listeners=(ListenerConfig(protocol, protocol, address, address),)
            )
        simulation.cluster.start(node)
    scheduler.complete(simulation.workload.create_topic(), WITHIN_S)
    scheduler.run(scheduler.now + OPTIONS.election_timeout_ms / 1_000)
    steps = case(simulation, client)
    calls: Counter[CodeType] = Counter()

    async def step() -> int:
        return await anext(steps)

    def note(frame: FrameType, _event: str, _argument: object) -> None:
        if asyncio._get_running_loop() is not client.loop:  # noqa: SLF001 - it may be None
            calls[frame.f_code] += 1

    scheduler.complete(client.loop.create_task(step()), WITHIN_S)
    tracer = sys.gettrace()
    sys.settrace(note)
    try:
        records = scheduler.complete(client.loop.create_task(step()), WITHIN_S)
    finally:
        sys.settrace(tracer)
    by_function: Counter[str] = Counter()
    for code, number in calls.items():
        file = code.co_filename.removeprefix(f"{ROOT}/")
        if file.startswith(PACKAGES) and code.co_name not in INLINED:
            by_function[f"{file}:{code.co_qualname}"] += number
    return {function: number / records for function, number in by_function.most_common()}


def recorded() -> dict[str, float]:
    """Return the recorded calls per record or message, by case."""
    return dict(json.loads(RECORDED.read_text()))


def main() -> None:
    """Print the counts, and record them if the command line asks for that."""
    parser = argparse.ArgumentParser(
        "python -m benchmarks.calls",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("cases", nargs="*", help=f"List the functions of {', '.join(CASES)}.")
    parser.add_argument("--record", action="store_true", help="Replace the recorded counts.")
    arguments, totals = parser.parse_args(), recorded()
    if unknown := set(arguments.cases) - CASES.keys():
        parser.error(f"There is no case {min(unknown)!r}. Choose from {', '.join(CASES)}.")
    for case in arguments.cases or CASES:
        calls = count_calls(case)
        before, totals[case] = totals.get(case), round(sum(calls.values()), 1)
        print(f"{case}: {totals[case]} calls (recorded: {before})")
        if arguments.cases:
            print(*(f"{number:9.2f}  {function}" for function, number in calls.items()), sep="\n")
    if arguments.record:
        RECORDED.write_text(json.dumps(totals, indent=2) + "\n")


if __name__ == "__main__":
    main()
