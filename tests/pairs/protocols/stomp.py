"""Sends and receives with stomp.py."""

from contextlib import closing, contextmanager

from tests.pairs.message import KEY, Message
from tests.stomp.client import StompClient

LISTENER = "stomp"
OWN_HEADERS = (
    "subscription",
    "message-id",
    "redelivered",
    "content-length",
    "persistent",
    "amqp-message-id",
)


@contextmanager
def connect(cluster, client):
    def send(message):
        properties = {
            "content_type": message.content_type,
            "correlation_id": message.correlation_id,
        }
        script.send(f"/topic/{message.key}", message.body, **properties, **message.headers)

    def receive():
        headers = (got := script.receive()).headers
        for name in OWN_HEADERS:
            headers.pop(name, None)
        # A message of Service Bus names its own topic as the exchange.
        key = headers.pop("destination").removeprefix(f"/exchange/{KEY}/")
        kind, request = headers.pop("content-type", None), headers.pop("correlation-id", None)
        return Message(key.removeprefix("/topic/"), got.body, kind, request, headers)

    with closing(StompClient(cluster.listeners["stomp"][1])) as script:
        script.subscribe(f"/topic/{KEY}")
        yield send, receive
