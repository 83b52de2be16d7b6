"""Sends and receives with google-cloud-pubsub, through the Pub/Sub gateway."""

from contextlib import contextmanager

import pytest
from google.cloud.pubsub_v1 import PublisherClient, SubscriberClient
from google.cloud.pubsub_v1.types import PublisherOptions

from tests.pairs.message import Message, bind_topics, first
from tests.support.brokers import WAIT_S
from tests.support.processes.pubsub_gateway import gateway

SUBSCRIPTION = "projects/local/subscriptions/pubsub-pairs"


@contextmanager
def connect(cluster, client):
    source, destination = (
        f"projects/local/topics/{each}" for each in bind_topics(client, "pubsub")
    )

    def send(message):
        sent = publisher.publish(source, message.body, message.key, **message.record_headers)
        sent.result(WAIT_S)

    def pull():
        return subscriber.pull(subscription=SUBSCRIPTION, max_messages=1).received_messages

    def receive():
        got = (delivery := first(pull)).message
        subscriber.acknowledge(subscription=SUBSCRIPTION, ack_ids=[delivery.ack_id])
        pairs = [(name, value.encode()) for name, value in got.attributes.items()]
        return Message.of_record(got.ordering_key.encode(), got.data, pairs)

    with gateway(cluster.bootstrap) as served, pytest.MonkeyPatch.context() as patch:
        # With this variable, the client uses anonymous credentials and looks for no others.
        patch.setenv("PUBSUB_EMULATOR_HOST", served.address)
        ordered = PublisherOptions(enable_message_ordering=True)
        with (
            PublisherClient(publisher_options=ordered) as publisher,
            SubscriberClient() as subscriber,
        ):
            subscriber.create_subscription(
                name=SUBSCRIPTION, topic=destination, ack_deadline_seconds=600
            )
            yield send, receive
