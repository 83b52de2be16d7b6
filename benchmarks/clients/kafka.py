"""Python clients of Kafka (confluent-kafka). All in-sync replicas acknowledge each record."""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from benchmarks.clients.one_at_a_time import shares
from benchmarks.clients.process import Figures, main
from benchmarks.events import json_events
from benchmarks.processes import cpu_seconds
from benchmarks.summary import percentiles_ms

SILENCE_S = 20.0


def consume(bootstrap: str, topic: str, records: int, *, tuned: bool = False) -> Figures:
    """Read `records` from the start of all partitions."""
    consumer = Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "bench",
            "enable.auto.commit": False,
            # By default it stops fetching for a second whenever its queue is full.
            "fetch.queue.backoff.ms": 10 if tuned else 1_000,
        }
    )
    partitions = consumer.list_topics(topic, timeout=10).topics[topic].partitions
    got = size = 0
    begin = time.perf_counter()
    consumer.assign([TopicPartition(topic, number, 0) for number in sorted(partitions)])
    while got < records:
        messages = consumer.consume(min(10_000, records - got), timeout=SILENCE_S)
        if not messages:
            break
        for message in messages:
            if message.error() is not None:
                raise KafkaException(message.error())
            size += len(message.value() or b"")
        got += len(messages)
    seconds = time.perf_counter() - begin
    consumer.close()
    return {"records": got, "bytes": size, "records_per_s": got / seconds}


def single(bootstrap: str, topic: str, records: int) -> Figures:
    """One record at a time, each acknowledged before the next."""
    return crowd(bootstrap, topic, records, 1)


def crowd(
    bootstrap: str, topic: str, records: int, clients: int, pids: Sequence[int] = ()
) -> Figures:
    """As `one_at_a_time`, with a producer and a thread for each client."""
    values = json_events()
    warm_up, each = shares(records, clients)
    producers = [
        Producer({"bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 0})
        for _ in range(clients)
    ]
    latencies: list[float] = []

    def client(number: int, count: int) -> None:
        producer = producers[number]
        results: list[KafkaError | None] = []
        for index in range(number * count, (number + 1) * count):
            begin = time.perf_counter()
            value = values[index % len(values)]
            producer.produce(topic, value, on_delivery=lambda error, _: results.append(error))
            while not results:
                producer.poll(0.1)
            latencies.append(time.perf_counter() - begin)
            if (failure := results.pop()) is not None:
                raise KafkaException(failure)

    with ThreadPoolExecutor(clients) as threads:
        list(threads.map(client, range(clients), [warm_up] * clients))
        latencies.clear()
        nodes_cpu, cpu, begin = cpu_seconds(pids), time.process_time(), time.perf_counter()
        list(threads.map(client, range(clients), [each] * clients))
        return {
            "records": (warm_up + each) * clients,
            "records_per_s": len(latencies) / (time.perf_counter() - begin),
            "client_cpu_us": (time.process_time() - cpu) / len(latencies) * 1e6,
            "nodes_cpu_us": (cpu_seconds(pids) - nodes_cpu) / len(latencies) * 1e6,
            **percentiles_ms(latencies),
        }


if __name__ == "__main__":
    main(consume, single, crowd)
