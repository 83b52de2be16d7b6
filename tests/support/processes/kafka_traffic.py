"""Events written to and read from partition 0 of a topic by real clients; each returns them by offset."""

import asyncio

import aiokafka
import confluent_kafka

from streamlog.client import Consumer, Producer
from tests.support.kafka_batches import Event, native_events
from tests.support.patience import PATIENT
from tests.support.processes.node_processes import WAIT_SECONDS


async def confluent_write(cluster, topic, events, compression="none", **settings):
    """In one batch, if they fit."""
    reports = []
    producer = confluent_kafka.Producer(
        {
            "bootstrap.servers": cluster.kafka_bootstrap,
            "compression.type": compression,
            "enable.idempotence": "acks" not in settings,
            "batch.num.messages": 100_000,
            "linger.ms": 10_000,
            "on_delivery": lambda error, message: reports.append((error, message)),
            **settings,
        }
    )
    producer.list_topics(topic, WAIT_SECONDS)
    for value, key, headers, timestamp_ms in events:
        producer.produce(topic, value, key, 0, timestamp=timestamp_ms, headers=list(headers))
    assert producer.flush(WAIT_SECONDS) == 0
    assert not [error for error, _ in reports if error]
    return {
        message.offset(): event._replace(timestamp_ms=message.timestamp()[1])
        for (_, message), event in zip(reports, events, strict=True)
    }


async def aiokafka_write(cluster, topic, events, compression="none"):
    async with aiokafka.AIOKafkaProducer(
        bootstrap_servers=cluster.kafka_bootstrap,
        compression_type=None if compression == "none" else compression,
        enable_idempotence=True,
    ) as producer:
        sent = [
            await producer.send(topic, e.value, e.key, 0, e.timestamp_ms, list(e.headers))
            for e in events
        ]
        places = await asyncio.gather(*sent)
    return {
        place.offset: event._replace(timestamp_ms=place.timestamp)
        if place.timestamp_type
        else event
        for place, event in zip(places, events, strict=True)
    }


async def native_write(cluster, topic, events, compression="none"):
    written = {}
    async with Producer(cluster.bootstrap, policy=PATIENT, compression=compression) as producer:
        for event in events:
            place = await producer.send(topic, partition=0, **event._asdict())
            written[place.offset] = event._replace(timestamp_ms=place.timestamp_ms)
    return written


def confluent_consumer(cluster, group="unused", **settings):
    return confluent_kafka.Consumer(
        {
            "bootstrap.servers": cluster.kafka_bootstrap,
            "group.id": group,
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "check.crcs": True,
            "fetch.wait.max.ms": 10,
            **settings,
        }
    )


async def confluent_read(cluster, topic, start=0):
    events = {}
    with confluent_consumer(cluster) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(topic, 0, start)])
        while not (m := consumer.poll(WAIT_SECONDS)).error():
            events[m.offset()] = Event(
                m.value(), m.key(), tuple(m.headers() or ()), m.timestamp()[1]
            )
        assert m.error().name() == "_PARTITION_EOF"
    return events


async def aiokafka_read(cluster, topic, start=0):
    events, topic_partition = {}, aiokafka.TopicPartition(topic, 0)
    consumer = aiokafka.AIOKafkaConsumer(
        bootstrap_servers=cluster.kafka_bootstrap, fetch_max_wait_ms=10
    )
    async with asyncio.timeout(WAIT_SECONDS), consumer:
        consumer.assign([topic_partition])
        consumer.seek(topic_partition, start)
        end = (await consumer.end_offsets([topic_partition]))[topic_partition]
        while await consumer.position(topic_partition) < end:
            for r in (await consumer.getmany(timeout_ms=1_000)).get(topic_partition, ()):
                events[r.offset] = Event(r.value, r.key, tuple(r.headers), r.timestamp)
    return events


async def native_read(cluster, topic, start=0):
    events, topic_partition = {}, (topic, 0)
    async with (
        asyncio.timeout(WAIT_SECONDS),
        Consumer(cluster.bootstrap, policy=PATIENT) as consumer,
    ):
        consumer.assign([topic_partition], start="earliest")
        await consumer.seek(topic_partition, start)
        (end,) = (await consumer.end_offsets([topic_partition])).values()
        while await consumer.position(topic_partition) < end:
            for records in (await consumer.getmany(timeout_ms=100)).values():
                events |= native_events(records)
    return events
