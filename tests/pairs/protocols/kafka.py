"""Sends and receives with confluent-kafka."""

from contextlib import closing, contextmanager

from confluent_kafka import Consumer, Producer, TopicPartition

from tests.pairs.message import Message, bind_topics
from tests.support.brokers import WAIT_S


@contextmanager
def connect(cluster, client):
    source, destination = bind_topics(client, "kafka")
    settings = {"bootstrap.servers": cluster.kafka_bootstrap}

    def send(message):
        producer = Producer(settings | {"enable.idempotence": True})
        producer.produce(source, message.body, message.key, headers=message.record_headers)
        assert producer.flush(WAIT_S) == 0

    def receive():
        (record,) = consumer.consume(1, WAIT_S)
        return Message.of_record(record.key(), record.value(), record.headers())

    with closing(
        Consumer(settings | {"group.id": "pairs", "enable.auto.commit": False})
    ) as consumer:
        consumer.assign([TopicPartition(destination, 0, 0)])
        yield send, receive
