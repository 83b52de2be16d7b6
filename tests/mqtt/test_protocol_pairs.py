"""A message keeps its topic, body and properties between every pair of protocols.

All protocols meet at the exchange `amq.topic`. To add one, write a generator for PROTOCOLS. It
subscribes to KEY with a real client, and yields one function that sends and one that receives.
"""

import json
from contextlib import ExitStack, closing, contextmanager
from itertools import count
from subprocess import PIPE
from typing import Any, NamedTuple

import pika
from confluent_kafka import Consumer, Producer, TopicPartition

from streamlog.client.sync import Client
from tests.mqtt.device import Device
from tests.mqtt.install import RHEA
from tests.stomp.client import StompClient
from tests.support.brokers import WAIT_S, background
from tests.support.patience import PATIENT, deadline
from tests.support.processes.sqs_gateway import gateway

KEY = "pairs.kitchen"


class Message(NamedTuple):
    key: str
    body: bytes
    content_type: str
    correlation_id: str
    headers: dict[str, str]

    @property
    def record_headers(self):
        """The headers for protocols that have no standard properties."""
        return self.headers | {
            "streamlog.content_type": self.content_type,
            "streamlog.correlation_id": self.correlation_id,
        }

    @classmethod
    def of_record(cls, key, body, pairs):
        headers = {name: value.decode() for name, value in pairs if name != "streamlog.original"}
        standard = headers["streamlog.content_type"], headers["streamlog.correlation_id"]
        return cls(key.decode(), body, *standard, headers)

    def without_metadata(self):
        """Leave out the headers in which a protocol records its own details."""
        own = {k: v for k, v in self.headers.items() if not k.startswith(("streamlog.", "aws."))}
        if own.get("priority") == "4":  # This is the default in AMQP 1.0.
            del own["priority"]
        return self._replace(headers=own)


def bind_topics(client, name, create=True):
    """Connect the topic NAME-in to the exchange, and the exchange to NAME-out."""
    admin, source, destination = client.admin(), f"{name}-in", f"{name}-out"
    for topic in (source, destination) if create else ():
        admin.create_topic(topic, partitions=1)
    admin.declare_binding(source, "amq.topic", source_kind="topic", destination_kind="exchange")
    admin.declare_binding("amq.topic", destination, key=KEY, destination_kind="topic")
    return source, destination


def first(poll):
    in_time = deadline()
    while not (found := poll()):
        in_time()
    return found[0]


def native(broker, client):
    (source, destination), offsets = bind_topics(client, "native"), count()

    def send(message):
        headers = [(name, value.encode()) for name, value in message.record_headers.items()]
        client.producer().send(source, message.body, key=message.key.encode(), headers=headers)

    def receive():
        offset = next(offsets)
        record = first(lambda: list(client.read(destination))[offset:])
        return Message.of_record(record.key, record.value, record.headers)

    yield send, receive


def kafka(broker, client):
    source, destination = bind_topics(client, "kafka")
    settings = {"bootstrap.servers": broker.cluster.kafka_bootstrap}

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


def sqs(broker, client):
    def send(message):
        attributes = {
            name: {"DataType": "String", "StringValue": value}
            for name, value in message.record_headers.items()
        }
        aws.send_message(
            QueueUrl=source,
            MessageGroupId=message.key,
            MessageBody=message.body.decode(),
            MessageAttributes=attributes,
        )

    def receive():
        wanted = {"MessageAttributeNames": ["All"], "AttributeNames": ["All"], "WaitTimeSeconds": 5}
        got = first(lambda: aws.receive_message(QueueUrl=destination, **wanted).get("Messages"))
        aws.delete_message(QueueUrl=destination, ReceiptHandle=got["ReceiptHandle"])
        pairs = [
            (k, v.get("BinaryValue") or v["StringValue"].encode())
            for k, v in got["MessageAttributes"].items()
        ]
        return Message.of_record(
            got["Attributes"]["MessageGroupId"].encode(), got["Body"].encode(), pairs
        )

    with (
        gateway(broker.cluster.bootstrap, "--no-signatures") as process,
        closing(process.client("sqs")) as aws,
    ):
        source, destination = (
            aws.create_queue(QueueName=name)["QueueUrl"] for name in ("pairs-in", "pairs-out")
        )
        bind_topics(client, "sqs.pairs", create=False)
        yield send, receive


def amqp(broker, client):
    def send(message):
        properties = pika.BasicProperties(
            message.content_type, correlation_id=message.correlation_id, headers=message.headers
        )
        channel.basic_publish("amq.topic", message.key, message.body, properties)

    def receive():
        method, got, body = next(channel.consume("pairs", auto_ack=True, inactivity_timeout=WAIT_S))
        return Message(method.routing_key, body, got.content_type, got.correlation_id, got.headers)

    with pika.BlockingConnection(pika.URLParameters(broker.cluster.amqp_urls[2])) as connection:
        channel: Any = connection.channel()
        channel.queue_declare("pairs", durable=True)
        channel.queue_bind("pairs", "amq.topic", KEY)
        yield send, receive


def amqp1(broker, client):
    def send(message):
        line = json.dumps(message._replace(body=message.body.decode()))
        print(line, file=bridge.stdin, flush=True)

    def receive():
        key, body, *properties = json.loads(bridge.stdout.readline())
        return Message(key, body.encode(), *properties)

    command = ["node", RHEA / "bridge.js", *broker.cluster.listeners["amqp"][3].split(":"), KEY]
    with background(command, stdin=PIPE, stdout=PIPE, encoding="utf-8") as bridge:
        assert bridge.stdout.readline() == "ready\n"
        yield send, receive


def mqtt(broker, client):
    def send(message):
        device.publish(
            message.key.replace(".", "/"),
            message.body,
            ContentType=message.content_type,
            CorrelationData=message.correlation_id.encode(),
            UserProperty=list(message.headers.items()),
        )

    def receive():
        got = (message := device.receive()).properties
        properties = got.ContentType, got.CorrelationData.decode(), dict(got.UserProperty)
        return Message(
            message.topic.translate(str.maketrans("/.", "./")), message.payload, *properties
        )

    with closing(Device(broker, node=3)) as device:
        device.subscribe(KEY.replace(".", "/"))
        yield send, receive


def stomp(broker, client):
    def send(message):
        properties = {
            "content_type": message.content_type,
            "correlation_id": message.correlation_id,
        }
        script.send(f"/topic/{message.key}", message.body, **properties, **message.headers)

    def receive():
        headers = (got := script.receive()).headers
        for name in ("subscription", "message-id", "redelivered", "content-length"):
            headers.pop(name, None)
        key, kind, request = map(headers.pop, ("destination", "content-type", "correlation-id"))
        return Message(key.removeprefix("/topic/"), got.body, kind, request, headers)

    with closing(StompClient(broker.cluster.listeners["stomp"][1])) as script:
        script.subscribe(f"/topic/{KEY}")
        yield send, receive


PROTOCOLS = {
    "native": native,
    "Kafka": kafka,
    "SQS": sqs,
    "AMQP 0-9-1": amqp,
    "AMQP 1.0": amqp1,
    "MQTT": mqtt,
    "STOMP": stomp,
}


def test_streamlog_carries_a_message_between_every_pair_of_protocols(streamlog):
    with Client(streamlog.cluster.bootstrap, policy=PATIENT) as client, ExitStack() as stack:
        ends = {
            name: stack.enter_context(contextmanager(protocol)(streamlog, client))
            for name, protocol in PROTOCOLS.items()
        }
        for sender, (send, _) in ends.items():
            body, headers = f"21 °C from {sender}".encode(), {"unit": "°C", "Floor": "2"}
            send(message := Message(KEY, body, "text/plain", "request-7", headers))
            for receiver, (_, receive) in ends.items():
                assert receive().without_metadata() == message, f"from {sender} to {receiver}"
