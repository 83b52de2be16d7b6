"""Sends and receives with stomp.py."""

from contextlib import closing, contextmanager

from tests.pairs.message import KEY, Message
from tests.stomp.client import StompClient

LISTENER = "stomp"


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
        for name in ("subscription", "message-id", "redelivered", "content-length"):
            headers.pop(name, None)
        key = headers.pop("destination")
        kind, request = headers.pop("content-type", None), headers.pop("correlation-id", None)
        return Message(key.removeprefix("/topic/"), got.body, kind, request, headers)

    with closing(StompClient(cluster.listeners["stomp"][1])) as script:
        script.subscribe(f"/topic/{KEY}")
        yield send, receive
