"""The workloads of the native protocol, Kafka's protocol and the clouds' gateways."""

from contextlib import closing, contextmanager

import confluent_kafka

from streamlog.client.sync import Admin, Client, Producer
from streamlog.gateways.pubsub.api import pb
from tests.soak.traffic import Workload, body, number_in
from tests.support.patience import PATIENT
from tests.support.processes import pubsub_gateway, sqs_gateway
from tests.support.processes.pubsub_calls import answer, channel_to

BOUNDED = {"retention.bytes": "256KiB", "segment.bytes": "64KiB"}
"""Topics with these settings reach their final number of files during the warm-up."""


class Native(Workload):
    is_once, partitions = True, 1

    def prepare(self):
        self._next = 0
        with Admin(self.cluster.bootstrap, policy=PATIENT) as admin:
            admin.create_topic(self.name, partitions=self.partitions, config=BOUNDED)

    @contextmanager
    def sending(self, _node):
        with Producer(self.cluster.bootstrap, policy=PATIENT) as producer:
            yield lambda number: producer.send(self.name, body(number).encode())

    @contextmanager
    def receiving(self, _node):
        with Client(self.cluster.bootstrap, policy=PATIENT) as client:

            def take():
                self.ends.wait(1)
                for record in client.read(self.name, start=self._next):
                    self._next = record.offset + 1
                    yield number_in(record.value)

            yield take


class KafkaTransactions(Native):
    """Each number goes to two partitions, after an attempt that is aborted now and then."""

    partitions = 2

    def _settings(self, more):
        common = {"log_level": 0, "reconnect.backoff.max.ms": 500}
        return {"bootstrap.servers": self.cluster.kafka_bootstrap, **common, **more}

    @contextmanager
    def sending(self, _node):
        producer = confluent_kafka.Producer(
            self._settings({"transactional.id": self.name, "transaction.timeout.ms": 20_000})
        )
        producer.init_transactions(30)

        def send(number):
            for is_kept in (False, True)[number % 5 > 0 :]:
                producer.begin_transaction()
                for partition in range(self.partitions):
                    producer.produce(self.name, body(number), partition=partition)
                producer.flush(20)
                (producer.commit_transaction if is_kept else producer.abort_transaction)(30)

        yield send

    @contextmanager
    def receiving(self, _node):
        settings = self._settings({"group.id": self.name, "enable.auto.commit": False})
        with closing(confluent_kafka.Consumer(settings)) as consumer:
            consumer.assign([confluent_kafka.TopicPartition(self.name, n, 0) for n in (0, 1)])
            halves = set()

            def take():
                if (record := consumer.poll(1)) and not record.error():
                    halves.add(half := (record.partition() == 1, number_in(record.value())))
                    if (not half[0], half[1]) in halves:
                        yield half[1]

            yield take


class Sqs(Workload):
    is_ordered = False

    def prepare(self):
        running = sqs_gateway.gateway(self.cluster.bootstrap, "--no-signatures")
        gateway = self.stack.enter_context(running)
        self._sqs = self.stack.enter_context(closing(gateway.client("sqs")))
        self._sqs.create_queue(QueueName=self.name, Attributes={"VisibilityTimeout": "10"})
        _bound_topics(self.cluster, "sqs.")

    @contextmanager
    def sending(self, _node):
        yield lambda number: self._sqs.send_message(QueueUrl=self.name, MessageBody=body(number))

    @contextmanager
    def receiving(self, _node):
        def take():
            asked = {"QueueUrl": self.name, "WaitTimeSeconds": 1, "MaxNumberOfMessages": 10}
            for each in self._sqs.receive_message(**asked).get("Messages", []):
                yield number_in(each["Body"])
                self._sqs.delete_message(QueueUrl=self.name, ReceiptHandle=each["ReceiptHandle"])

        yield take


class PubSub(Workload):
    is_ordered = False
    topic, subscription = "projects/soak/topics/events", "projects/soak/subscriptions/all"

    def prepare(self):
        gateway = self.stack.enter_context(pubsub_gateway.gateway(self.cluster.bootstrap))
        self._channel = self.stack.enter_context(channel_to(gateway.address))
        self._call("CreateTopic", pb.Topic(name=self.topic))
        self._call("CreateSubscription", pb.Subscription(name=self.subscription, topic=self.topic))
        _bound_topics(self.cluster, "pubsub.")

    def _call(self, method, request):
        return answer(self._channel, method, request, ())

    @contextmanager
    def sending(self, _node):
        def send(number):
            messages = [pb.PubsubMessage(data=body(number).encode())]
            self._call("Publish", pb.PublishRequest(topic=self.topic, messages=messages))

        yield send

    @contextmanager
    def receiving(self, _node):
        def take():
            asked = pb.PullRequest(subscription=self.subscription, max_messages=100)
            if found := pb.PullResponse.FromString(self._call("Pull", asked)).received_messages:
                yield from [number_in(each.message.data) for each in found]
                ids = [each.ack_id for each in found]
                done = pb.AcknowledgeRequest(subscription=self.subscription, ack_ids=ids)
                self._call("Acknowledge", done)

        yield take


def _bound_topics(cluster, prefix):
    """The clouds keep messages for days, which would look like a leak."""
    with Admin(cluster.bootstrap, policy=PATIENT) as admin:
        for topic in admin.list_topics():
            if topic.name.startswith(prefix):
                admin.alter_topic(topic.name, config=BOUNDED)


WORKLOADS = (Native, KafkaTransactions, Sqs, PubSub)
