"""These clients use confluent-kafka to fill one partition with updates of keys, and to restore it."""

from __future__ import annotations

import random
from array import array
from collections.abc import Sequence

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from benchmarks.clients.kafka import SILENCE_S, WITHOUT_PAUSES, Settings
from benchmarks.clients.process import Figures, main
from benchmarks.events import json_events
from benchmarks.processes import stopwatch


def fill(
    bootstrap: str, topic: str, records: int, keys: int, value_bytes: int, settings: Settings
) -> Figures:
    """Write new keys at an even pace, and updates of random earlier keys between them.

    Return the size of all keys and values, and the sum of the offsets that compaction must keep.
    """
    failures: list[KafkaError] = []
    reports = {"delivery.report.only.error": True, "on_delivery": lambda e, _: failures.append(e)}
    producer = Producer({"bootstrap.servers": bootstrap, **reports, **settings})
    values, uniform = [each[:value_bytes] for each in json_events()], random.Random(keys).random
    latest, known = array("q", bytes(8 * keys)), 0
    for offset in range(records):
        if known * records <= offset * keys:
            number, known = known, known + 1
        else:
            number = int(uniform() * known)
        latest[number] = offset
        while True:
            try:
                producer.produce(topic, values[offset % len(values)], b"user-%08d" % number)
                break
            except BufferError:
                producer.poll(0.002)
    while producer.flush(0.002):
        pass
    if failures:
        raise KafkaException(failures[0])
    return {"bytes": records * (len("user-00000000") + value_bytes), "offsets": sum(latest)}


def restore(bootstrap: str, topic: str, end: int, pids: Sequence[int]) -> Figures:
    """Read the records below the offset `end`. Return their number, rate and sum of offsets."""
    group = {"group.id": "bench", "enable.auto.commit": False}
    consumer = Consumer({"bootstrap.servers": bootstrap, **group, **WITHOUT_PAUSES})
    consumer.list_topics(topic, timeout=10)
    got, offsets, silent_s = 0, 0, 0.0
    stop = stopwatch(pids)
    consumer.assign([TopicPartition(topic, 0, 0)])
    while silent_s < SILENCE_S:
        messages = consumer.consume(10_000, timeout=0.01)
        silent_s = 0 if messages else silent_s + 0.01
        for message in messages:
            if message.error() is not None:
                raise KafkaException(message.error())
            if (offset := message.offset() or 0) >= end:
                return {"records": got, "offsets": offsets, **stop(got)}
            got, offsets = got + 1, offsets + offset
    raise RuntimeError(f"no record at or above offset {end} arrived")


if __name__ == "__main__":
    main(fill, restore)
