"""Sends to one Service Bus topic and receives from another, with azure-servicebus."""

from contextlib import contextmanager

from azure.servicebus import ServiceBusMessage

from tests.pairs.message import KEY, Message
from tests.servicebus.client import service_bus, take
from tests.servicebus.entities import create, entity, topic

LISTENER = "servicebus"
DESTINATION = "servicebus-out"


@contextmanager
def connect(cluster, client):
    # The key of a message is the name of the topic to which it is sent.
    create(cluster, topic(KEY), topic(DESTINATION, entity("all")))
    client.admin().declare_binding(KEY, "amq.topic", destination_kind="exchange")
    client.admin().declare_binding("amq.topic", DESTINATION, key=KEY, destination_kind="exchange")

    def send(message):
        standard = {"content_type": message.content_type, "correlation_id": message.correlation_id}
        own = {"to": message.key, "application_properties": message.headers}
        sender.send_messages(ServiceBusMessage(message.body, **standard, **own))

    def receive():
        [got] = take(receiver)
        receiver.complete_message(got)
        headers = {k.decode(): v.decode() for k, v in (got.application_properties or {}).items()}
        return Message(got.to, b"".join(got.body), got.content_type, got.correlation_id, headers)

    with (
        service_bus(cluster, 3) as bus,
        bus.get_topic_sender(KEY) as sender,
        bus.get_subscription_receiver(DESTINATION, "all") as receiver,
    ):
        yield send, receive
