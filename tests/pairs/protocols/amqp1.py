"""Sends and receives with rhea, over AMQP 1.0."""

import json
from contextlib import contextmanager
from subprocess import PIPE

from tests.pairs.install import RHEA
from tests.pairs.message import KEY, Message
from tests.support.brokers import background

LISTENER = "amqp"


@contextmanager
def connect(cluster, client):
    def send(message):
        line = json.dumps(message._replace(body=message.body.decode()))
        print(line, file=bridge.stdin, flush=True)

    def receive():
        key, body, *properties = json.loads(bridge.stdout.readline())
        return Message(key, body.encode(), *properties)

    command = ["node", RHEA / "bridge.js", *cluster.listeners["amqp"][3].split(":"), KEY]
    with background(command, stdin=PIPE, stdout=PIPE, encoding="utf-8") as bridge:
        assert bridge.stdout.readline() == "ready\n"
        yield send, receive
