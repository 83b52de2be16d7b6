"""Drives the core's locks, peeks and schedules in virtual time, as the Service Bus adapter does."""

from typing import NamedTuple

from streamlog.messaging.session import MessageScheduler, QueuePosition, browse
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.entities import dead_letter_queue_name, default_entity_arguments
from streamlog.model.messaging.envelope import Envelope
from tests.support.simulated.messaging_world import Client

DEAD = dead_letter_queue_name("q")


class Locked(NamedTuple):
    body: bytes
    failures: int
    position: QueuePosition
    token: bytes
    until_ms: int


class LockingClient(Client):
    """A client of the queue "q" that locks every message that it gets."""

    def __init__(self, world, node=1, user="admin"):
        super().__init__(world, node, user, "/")
        self.schedules = self.do(MessageScheduler, self.session, self.session.flow)

    def entity(self, **arguments):
        defaults = {
            name[2:].replace("-", "_"): v for name, v in default_entity_arguments("q").items()
        }
        self.queue(DEAD)
        self.queue(**defaults | arguments)
        return self

    def receive(self, count=1):
        consumer = self.do(self.channel.consume, "q", "", has_positions=True)
        self.do(consumer.grant_credit, count)
        taken = self.take()
        self.do(self.channel.remove_consumer, consumer)
        return taken

    def begin(self, message, outcome="acknowledged", headers=None):
        """Settle a message, and return the future of the result."""
        return self.do(lambda: [self.session.locks.settle(message.token, outcome, headers)])[0]

    def finish(self, message, outcome="acknowledged", headers=None):
        return self.do(self.session.locks.settle, message.token, outcome, headers)

    def renew(self, message):
        return self.do(self.session.locks.renew, [message.token])

    def peek(self, first=0, count=250, group_id=None):
        return self.do(browse, self.session, "q", first, count, group_id)

    def schedule(self, *bodies, delay_ms=30_000):
        envelope = Envelope("", "q", {"delay_ms": delay_ms})
        return self.do(self.schedules.schedule, [(envelope, body) for body in bodies])

    def cancel(self, *numbers, key="q"):
        return self.do(self.schedules.cancel, Address("", key), numbers)

    def deliver(self, consumer, first, records, *, redelivered, failures):
        for number, (each, at) in enumerate(zip(records, consumer.positions, strict=True), first):
            lock = self.session.locks.lock(self.channel, number)
            self.received.append(Locked(each.value, failures, at, *lock))
