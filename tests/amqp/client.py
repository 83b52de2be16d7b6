"""Shortens the calls of pika that most scenarios need."""

import secrets
import time
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple

import pika
import pytest
from pika.exceptions import ChannelClosedByBroker, ConnectionClosedByBroker

from tests.support.brokers import WAIT_S

QUIET_S = 0.1
"""How long a scenario watches for something that must not happen."""


class Message(NamedTuple):
    method: Any
    properties: Any
    body: bytes

    @property
    def tag(self):
        return self.method.delivery_tag


def unique(prefix="test"):
    return f"{prefix}-{secrets.token_hex(6)}"


def text(messages):
    """Join the bodies. Most scenarios send one letter per message."""
    return "".join(each.body.decode() for each in messages)


def extensions(arguments):
    """Turn keyword arguments such as `max_length` into AMQP arguments such as `x-max-length`."""
    return {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}


class Client:
    """A connection with one channel, which has publisher confirms unless `confirms` is false."""

    def __init__(self, url, confirms=True):
        limits = f"socket_timeout={WAIT_S}&stack_timeout={WAIT_S}"
        self.connection: Any = pika.BlockingConnection(pika.URLParameters(f"{url}/%2F?{limits}"))
        self._confirms = confirms
        self.open_channel()

    def open_channel(self):
        self.channel = self.connection.channel()
        if self._confirms:
            self.channel.confirm_delivery()

    def queue(self, flags="durable", name=None, **arguments):
        """Declare a queue with flags such as "durable auto_delete", and return its name."""
        options = dict.fromkeys(flags.split(), True) | {"arguments": extensions(arguments)}
        return self.channel.queue_declare(name or unique("queue"), **options).method.queue

    def exchange(self, kind="direct", **options):
        self.channel.exchange_declare(name := unique("exchange"), kind, **options)
        return name

    def bound(self, exchange, *keys, arguments=None):
        """Return a new exclusive queue that is bound with each of the keys."""
        queue = self.channel.queue_declare("", exclusive=True).method.queue
        for key in keys or ["unused"]:
            self.channel.queue_bind(queue, exchange, key, arguments)
        return queue

    def publish(self, key, bodies="a", exchange="", mandatory=False, **properties):
        """Publish one message for each element of `bodies`, so "abc" is three messages."""
        for body in bodies:
            sent = pika.BasicProperties(**properties)
            self.channel.basic_publish(exchange, key, body, sent, mandatory)

    def get(self, queue, auto_ack=True):
        found = Message(*self.channel.basic_get(queue, auto_ack))
        return found if found.method else None

    def take(self, queue, auto_ack=True):
        """Repeat `basic.get` until there is a message."""
        return self.until(lambda: self.get(queue, auto_ack))

    def drain(self, queue):
        return list(iter(lambda: self.get(queue), None))

    def consume(self, queue, **options):
        """Start a consumer, and return the list that receives its messages."""
        inbox = []
        self.channel.basic_consume(queue, lambda _, *got: inbox.append(Message(*got)), **options)
        return inbox

    def receive(self, inbox, count):
        """Wait until the inbox has `count` messages, check that no more come, and return it."""
        self.until(lambda: len(inbox) >= count)
        self.connection.sleep(QUIET_S)
        assert len(inbox) == count
        return inbox

    def describe(self, queue):
        return self.channel.queue_declare(queue, passive=True).method

    def count(self, queue):
        return self.describe(queue).message_count

    def is_missing(self, name, what="queue"):
        try:
            with self.connection.channel() as channel:
                getattr(channel, f"{what}_declare")(name, passive=True)
        except ChannelClosedByBroker as error:
            self._forget_closed_channel()
            return error.reply_code == 404
        return False

    def _forget_closed_channel(self):
        """Take the error that pika raises a second time when it next processes events."""
        with suppress(ChannelClosedByBroker):
            self.connection.process_data_events()

    def until(self, condition):
        deadline = time.monotonic() + WAIT_S
        while not (result := condition()):
            assert time.monotonic() < deadline, f"It did not happen within {WAIT_S} s."
            self.connection.process_data_events(0.01)
        return result

    def round_trip(self):
        """Wait until the broker has read all that the channel sent."""
        self.channel.exchange_declare("amq.direct", passive=True)

    @contextmanager
    def closes_channel(self, code, words=""):
        """Expect that the broker closes only the channel, and open another one."""
        with pytest.raises(ChannelClosedByBroker) as caught:  # noqa: PT012
            yield
            self.round_trip()
        assert caught.value.reply_code == code
        assert words in caught.value.reply_text
        self._forget_closed_channel()
        self.open_channel()

    @contextmanager
    def closes_connection(self, code):
        with pytest.raises(ConnectionClosedByBroker) as caught:  # noqa: PT012
            yield
            self.round_trip()
        assert caught.value.reply_code == code
