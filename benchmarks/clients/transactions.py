"""These clients write transactions with confluent-kafka, and read what was committed."""

from __future__ import annotations

import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle, islice

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)

from benchmarks.clients.kafka import SILENCE_S, WITHOUT_PAUSES, Settings
from benchmarks.clients.process import Figures, main
from benchmarks.events import json_events
from benchmarks.processes import stopwatch
from benchmarks.summary import percentiles_ms

WITHIN_S = 60.0
UNTIMED_SHARE = 0.25


def transact(
    bootstrap: str,
    topic: str,
    size: int,
    seconds: float,
    settings: Settings,
    pids: Sequence[int] = (),
) -> Figures:
    """Commit one transaction of `size` records at a time, after an aborted one and a warm-up.

    The records go to the partitions in turn. "records" counts only the committed ones.
    """
    producer = Producer({"bootstrap.servers": bootstrap, **settings})
    producer.init_transactions(WITHIN_S)
    partitions = producer.list_topics(topic, timeout=WITHIN_S).topics[topic].partitions
    records = zip(cycle(json_events()), cycle(sorted(partitions)))

    def write() -> None:
        producer.begin_transaction()
        for value, partition in islice(records, size):
            producer.produce(topic, value, partition=partition)

    def commit_for(duration_s: float) -> list[float]:
        latencies: list[float] = []
        until_s = time.perf_counter() + duration_s
        while (begin := time.perf_counter()) < until_s:
            write()
            producer.commit_transaction(WITHIN_S)
            latencies.append(time.perf_counter() - begin)
        return latencies

    write()
    producer.flush(WITHIN_S)
    producer.abort_transaction(WITHIN_S)
    untimed = len(commit_for(seconds * UNTIMED_SHARE))
    stop = stopwatch(pids)
    latencies = commit_for(seconds)
    timed = len(latencies) * size
    return {"records": untimed * size + timed, **stop(timed), **percentiles_ms(latencies)}


def warm_up(bootstrap: str, topic: str, clients: int, seconds: float) -> Figures:
    """Commit small transactions from many producers at once."""

    def client(number: int) -> float:
        settings = {"transactional.id": f"{topic}-{number}", "linger.ms": 0}
        return transact(bootstrap, topic, 1, seconds, settings)["records"]

    with ThreadPoolExecutor(clients) as threads:
        return {"records": sum(threads.map(client, range(clients)))}


def count_committed(bootstrap: str, topic: str) -> Figures:
    """Read all partitions to their ends as a committed reader."""
    settings = {"isolation.level": "read_committed", "enable.partition.eof": True}
    group = {"group.id": "bench", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": bootstrap, **group, **settings, **WITHOUT_PAUSES})
    unread = set(consumer.list_topics(topic, timeout=WITHIN_S).topics[topic].partitions)
    consumer.assign([TopicPartition(topic, number, OFFSET_BEGINNING) for number in unread])
    records = 0
    while unread and (message := consumer.poll(SILENCE_S)) is not None:
        if (error := message.error()) is None:
            records += 1
        elif error.code() == KafkaError._PARTITION_EOF:  # noqa: SLF001 - it is public
            unread -= {message.partition()}
        else:
            raise KafkaException(error)
    return {"records": records}


if __name__ == "__main__":
    main(transact, warm_up, count_committed)
