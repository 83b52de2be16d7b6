"""Sends and receives with nats-py."""

import asyncio
from contextlib import closing, contextmanager

from tests.nats.client import flush, nats_client, subscribe
from tests.pairs.message import KEY, Message
from tests.support.brokers import WAIT_S

LISTENER = "nats"


@contextmanager
def connect(cluster, client):
    def send(message):
        standard = {"Content-Type": message.content_type, "Correlation-Id": message.correlation_id}
        run(nats.publish(message.key, message.body, headers=standard | message.headers))
        run(flush(nats))

    def receive():
        got = run(subscription.next_msg(WAIT_S))
        headers = got.headers or {}
        standard = headers.pop("Content-Type", None), headers.pop("Correlation-Id", None)
        return Message(got.subject, got.data, *standard, headers)

    with closing(asyncio.new_event_loop()) as loop:
        run = loop.run_until_complete
        nats = run(nats_client(cluster.listeners["nats"][2]))
        try:
            subscription = run(subscribe(nats, KEY))
            yield send, receive
        finally:
            run(nats.close())
