"""Drives the messaging core of whole nodes in virtual time, as a protocol adapter would."""

from functools import partial
from inspect import isawaitable
from typing import NamedTuple

from replication.ports import ANONYMOUS, IncomingCall
from streamlog.access.authenticator import AuthenticatedUser
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.endpoints import ImplicitDestinations, SubscriptionOptions
from streamlog.messaging.connection.locked_session import LockedSession
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE
from streamlog.model.access.rules import AccessRule
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.entries import (
    CatalogBinding,
    CatalogExchange,
    CatalogQueue,
    CatalogVirtualHost,
)
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import stored_name
from tests.support.simulated.queue_world import QueueWorld


class Received(NamedTuple):
    number: int
    body: bytes
    envelope: Envelope
    redelivered: bool
    tag: str = ""
    failures: int = 0


class MessagingWorld(QueueWorld):
    """A secured cluster that also has the topics "t" and "dlq"."""

    def on(self, node, function, *arguments, **options):
        """Call a function or a coroutine function on a node's event loop."""

        async def work():
            result = function(*arguments, **options)
            return await result if isawaitable(result) else result

        life = self.node(node).life
        assert life is not None
        return self.scheduler.complete(life.loop.create_task(work()), 200)

    def connect(self, node=1, user="admin", vhost="/"):
        return Client(self, node, user, vhost)

    def caller(self, node, user):
        call = IncomingCall("/Test/Connection", ANONYMOUS, "clients", "ipv4:127.0.0.1:1")
        login = self.parts(node).access.create_session(call)
        login.record_login(call, AuthenticatedUser(user, "certificate"))
        return login.call_for_method(call.method, AccessRule(), "")

    def definitions(self, vhost):
        return VirtualHostOperations(self.parts(1).messaging.core, self.caller(1, "admin"), vhost)

    def reset(self):
        """Also close all connections and empty the catalog.

        The MQTT sessions and the retained messages of the virtual host "/" stay.
        """
        for node in self.cluster.nodes:
            for session in list(self.parts(node).messaging.sessions.values()):
                self.on(node, session.close_and_wait)
        core = self.parts(1).messaging.core
        for kind in (CatalogVirtualHost, CatalogExchange, CatalogQueue, CatalogBinding):
            entries = core.mirror.topology.entries
            for key, entry in list(entries.items()):
                if isinstance(entry, kind) and key in entries:
                    self.on(1, core.mirror.execute, ACTION_DELETE, entry)
        self.wait(lambda: not any(topic.name.startswith("mq.") for topic in core.view.topics()))
        super().reset()

    def kill(self, node):
        self.cluster.kill(self.node(node), power_cut=True)

    def host_of(self, queue):
        return self.ask("DescribeQueue", stored_name("/", queue)).queue.status.coordinator


class Client:
    """A session with one channel. Other methods than its own are those of the session."""

    def __init__(self, world, node, user, vhost):
        self.world, self.do = world, partial(world.on, node)
        self.received, self.outcomes, self.ended = [], {}, []
        core, call = world.parts(node).messaging, world.caller(node, user)
        self.session = self.do(core.open_session, call, vhost, {"protocol": "test"}, self.on_failed)
        self.channel = self.do(self.session.open_channel, self)

    def __getattr__(self, name):
        return partial(self.do, getattr(self.session, name))

    def queue(self, name="q", *, transient=False, **arguments):
        """Declare a queue. `max_length=1` stands for the argument x-max-length."""
        told = {f"x-{key.replace('_', '-')}": value for key, value in arguments.items()}
        return self.declare_queue(
            name, durable=not transient, auto_delete=transient, arguments=told
        )

    def send(self, *bodies, key="q", exchange="", headers=None, **properties):
        """Publish without waiting, and return whether the messages have a destination."""
        envelope = Envelope(exchange, key, properties, headers)

        async def work():
            await self.session.flow.wait_until_may_publish()
            return [self.channel.publisher.publish(envelope, body) for body in bodies]

        return all(self.do(work))

    def publish(self, *bodies, **options):
        """Publish, and return "OK" or the reason of the refusal for each message."""
        first = self.channel.publisher.published_count + 1
        self.send(*bodies, **options)
        self.do(self.channel.publisher.wait_until_stored)
        return [self.outcomes[first + index] for index in range(len(bodies))]

    def consume(self, queue="q", prefetch=0, tag="", **options):
        consumer = self.do(self.channel.consume, queue, tag, **options)
        self.do(consumer.start, prefetch)
        return consumer

    def accept(self, session=None, prefetch=0, timeout_s=20, queue="q"):
        """Lock a message session, and start its consumer."""
        held = self.do(
            LockedSession.accept, self.channel, queue, "", session, timeout_s, self.on_failed
        )
        self.do(held.consumer.start, prefetch)
        return held

    def get(self, queue="q", **options):
        got = self.do(self.channel.get, queue, **options)
        return got and Received(
            got.number, got.record.value, Envelope.from_record(got.record), got.redelivered
        )

    def drain(self, queue="q"):
        return bodies(iter(partial(self.get, queue, auto_ack=True), None))

    def take(self, seconds=0.2):
        """Let time pass, and return what has been delivered since the last call."""
        self.world.run(seconds)
        taken, self.received = self.received, []
        return taken

    def take_at_least(self, count, within_s):
        """Wait for this many deliveries, and then act like `take`."""
        self.world.wait(lambda: len(self.received) >= count, within_s)
        return self.take()

    def settle(self, messages, outcome="acknowledged"):
        self.do(self.channel.settle, [each.number for each in messages], outcome)

    def flush(self):
        self.do(self.channel.flush)

    # The channel's listener.

    def on_confirmed(self, numbers, refusal):
        assert self.outcomes.keys().isdisjoint(numbers)
        self.outcomes |= dict.fromkeys(numbers, refusal.reason.name if refusal else "OK")

    def deliver(self, consumer, first, records, *, redelivered, failures):
        for number, each in enumerate(records, first):
            envelope = Envelope.from_record(each)
            self.received.append(
                Received(number, each.value, envelope, redelivered, consumer.tag, failures)
            )

    def on_cancelled(self, consumer):
        self.ended.append("cancelled")

    def on_failed(self, error):
        self.ended.append(error.reason.name)


def subscribe_durably(client):
    """Give the client's user a durable subscription and a queue for delayed messages, as JMS does."""
    endpoints, address = ImplicitDestinations(client.session), Address("amq.topic", "a")
    consumer = client.do(
        endpoints.consume, client.channel, address, "", SubscriptionOptions("s", is_durable=True)
    )
    client.do(consumer.start, 0)
    client.do(endpoints.prepare, address, is_delayed=True)


def bodies(messages):
    return [each.body for each in messages]


def numbered(start, stop):
    return [b"%d" % number for number in range(start, stop)]


def reason_of(function, *arguments, **options):
    """Return the reason with which a call fails, or "OK"."""
    try:
        function(*arguments, **options)
    except StreamlogError as error:
        return error.reason.name
    return "OK"
