"""These clients use confluent-kafka. All in-sync replicas acknowledge each record."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle, islice
from math import inf
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from benchmarks.clients.one_at_a_time import shares
from benchmarks.clients.process import Figures, main
from benchmarks.events import json_events
from benchmarks.processes import stopwatch
from benchmarks.summary import percentiles_ms

SILENCE_S = 20.0
UNBATCHED = {"acks": "all", "linger.ms": 0}
WITHOUT_PAUSES = {"fetch.wait.max.ms": 10, "fetch.queue.backoff.ms": 10}
"""By default, a full queue or a partition that is read to its end holds up the other fetches."""

Settings = Mapping[str, Any]


def produce(
    bootstrap: str,
    topic: str,
    records: int,
    settings: Settings,
    pids: Sequence[int] = (),
    untimed: int = 0,
) -> Figures:
    """Produce in bulk. First, `untimed` records (by default a tenth) connect and get a producer id."""
    failures: list[KafkaError] = []
    reports = {"delivery.report.only.error": True, "on_delivery": lambda e, _: failures.append(e)}
    producer = Producer({"bootstrap.servers": bootstrap, **reports, **settings})
    values = json_events()
    untimed = untimed or records // 10
    for count in untimed, records:
        stop = stopwatch(pids)
        for value in islice(cycle(values), count):
            while True:
                try:
                    producer.produce(topic, value)
                    break
                except BufferError:
                    producer.poll(0.002)
        while producer.flush(0.002):  # Without reports nothing wakes it at the end.
            pass
    if failures:
        raise KafkaException(failures[0])
    return {"records": untimed + records, **stop(records)}


def consume(
    bootstrap: str,
    topic: str,
    records: int,
    pids: Sequence[int] = (),
    settings: Settings = WITHOUT_PAUSES,
) -> Figures:
    """Read `records` from the start of all partitions."""
    group = {"group.id": "bench", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": bootstrap, **group, **settings})
    partitions = consumer.list_topics(topic, timeout=10).topics[topic].partitions
    got = size = 0
    stop = stopwatch(pids)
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
    return {"records": got, "bytes": size, **stop(max(got, 1))}


def single(bootstrap: str, topic: str, records: int) -> Figures:
    """Send one record at a time, each after the previous one is acknowledged."""
    return crowd(bootstrap, topic, records, 1)


def crowd(
    bootstrap: str,
    topic: str,
    records: int,
    clients: int,
    pids: Sequence[int] = (),
    settings: Settings = UNBATCHED,
    seconds_max: float = inf,
) -> Figures:
    """Do what `one_at_a_time` does, with a producer and a thread for each client.

    The timed part ends early after `seconds_max`. The warm-up never does.
    """
    values = json_events()
    warm_up, each = shares(records, clients)
    producers = [Producer({"bootstrap.servers": bootstrap, **settings}) for _ in range(clients)]
    latencies: list[float] = []
    until_s = inf

    def client(number: int, count: int) -> None:
        producer = producers[number]
        results: list[KafkaError | None] = []
        for index in range(number * count, (number + 1) * count):
            if (begin := time.perf_counter()) > until_s:
                break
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
        stop, until_s = stopwatch(pids), time.perf_counter() + seconds_max
        list(threads.map(client, range(clients), [each] * clients))
        return {
            "records": warm_up * clients + len(latencies),
            **stop(len(latencies)),
            **percentiles_ms(latencies),
        }


if __name__ == "__main__":
    main(produce, consume, single, crowd)
