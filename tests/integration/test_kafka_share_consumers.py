"""librdkafka's share consumer at a real node, beside a native worker of the same queue."""

from uuid import uuid4

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer

from streamlog.client.sync import Client
from tests.support.patience import deadline


def member(node, name, mode):
    settings = {"bootstrap.servers": node.kafka_bootstrap, "group.id": name}
    consumer = ShareConsumer({**settings, "share.acknowledgement.mode": mode})
    consumer.subscribe([name])
    return consumer


def polled(consumer):
    in_time = deadline()
    while not (messages := list(consumer.poll(0.1))):
        in_time()
    assert [each.error() for each in messages] == [None] * len(messages)
    return messages


@pytest.mark.quick
def test_members_and_a_native_worker_do_each_message_once(kafka_node):
    name, sent = uuid4().hex, [b"%d" % n for n in range(3_000)]
    with Client(kafka_node.bootstrap) as client:
        client.admin().create_topic(name, partitions=3)
        client.admin().create_queue(name, topic=name, settings={"lease.ms": "10m"})
        with client.producer() as producer:
            for number, value in enumerate(sent):
                producer.send_nowait(name, value, partition=number % 3)
        queue = client.queue(name)
        queue.ack(native := queue.receive(100))
        done = [each.value for each in native]
        while len(done) < len(sent):
            with member(kafka_node, name, "implicit") as consumer:
                for _ in range(3):
                    if len(done) < len(sent):
                        done += (each.value() for each in polled(consumer))
                assert not any(consumer.commit_sync().values())
        assert (len(done), set(done)) == (len(sent), set(sent))
        assert client.admin().describe_queue(name).totals.acknowledged == len(sent)


def test_a_new_group_gives_up_what_is_rejected_or_released_five_times(kafka_node):
    name, seen, in_time = uuid4().hex, [], deadline()
    how = {b"good": AcknowledgeType.ACCEPT, b"bad": AcknowledgeType.REJECT}
    with Client(kafka_node.bootstrap) as client, member(kafka_node, name, "explicit") as consumer:
        admin = client.admin()
        admin.create_topic(name)
        while name not in [each.name for each in admin.list_queues()]:
            assert not list(consumer.poll(0.1))
            in_time()
        for value in (b"good", b"bad", b"flaky"):
            client.producer().send(name, value)
        while len(seen) < 7:
            for each in polled(consumer):
                seen.append((each.value(), each.delivery_count()))
                consumer.acknowledge(each, how.get(each.value(), AcknowledgeType.RELEASE))
            assert not any(consumer.commit_sync().values())
        assert seen == [(b"good", 1), (b"bad", 1), *((b"flaky", n) for n in range(1, 6))]
        while len(letters := list(admin.list_dead_letters(name))) < 2:
            in_time()
        assert [each.value for each in letters] == [b"bad", b"flaky"]
