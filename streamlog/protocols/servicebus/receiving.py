"""Provides the link on which a client receives from a queue, a subscription or their dead letters.

In peek-lock mode, each message has a lock of the core, whose token is the tag of its delivery. In
receive-and-delete mode, a message is removed as soon as it has been written to the connection.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from streamlog.messaging.session import Lock, Outcome, Position, Subscription
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import Queue
from streamlog.protocols.amqp1.consuming import Consumer, Sent
from streamlog.protocols.amqp1.errors import Amqp1Error, unsupported
from streamlog.protocols.amqp1.frames import Composite
from streamlog.protocols.amqp1.values import Symbol
from streamlog.protocols.amqp1.window import Window
from streamlog.protocols.servicebus.errors import finding, lock_lost, not_allowed
from streamlog.protocols.servicebus.messages import Stored, outgoing
from streamlog.v1.record_pb2 import Record

ENDED_LOCKS_KEPT: Final = 100
"""A link forgets its ended locks once they outnumber its active locks by this many."""


class Receiver(Consumer):
    """A link on which a Service Bus client receives from one queue or subscription."""

    attaches_slowly = False
    """Whether `_subscribe` may wait for a long time, so that it needs a task of its own."""

    def __init__(
        self, window: Window, handle: int, unsettled: dict[int, Sent], entity: str
    ) -> None:
        super().__init__(window, handle, unsettled)
        self.entity, self.properties = entity, dict[Symbol, Any]()
        """The link properties that the node sends in its `attach` frame."""
        self.tokens: dict[int, bytes] = {}
        """The lock tokens of the messages that were sent, by their numbers in the channel."""
        self._unsent: dict[int, tuple[Position, Lock | None]] = {}
        self._ttl_ms: int | None = None

    async def _open(self, attach: Composite) -> dict[str, Any]:
        session, self.is_presettled = self.client.session, attach.snd_settle_mode == 1
        topic = (await session.core.current()).exchange(session.vhost, self.entity)
        with finding(self.entity, is_topic=topic is not None):
            queue = await session.find(self.entity, "take from")
            self._consumer = await self._subscribe(attach, queue)
        self._ttl_ms = queue_options(queue.arguments).message_ttl_ms
        return {"source": attach.source, "properties": self.properties or None}

    async def _subscribe(self, attach: Composite, queue: Queue) -> Subscription:
        for name in attach.source.filter or ():
            raise unsupported(f"the filter {name!a:.60} is not supported; use a rule instead")
        if queue_options(queue.arguments).requires_session:
            raise not_allowed(f"{queue.name!a} requires sessions; use a session receiver")
        return await self.channel.consume(queue.name, attach.name[:200], has_positions=True)

    def lock_lost(self) -> Amqp1Error:
        """Return the error for settling a message that this link no longer holds."""
        return lock_lost()

    def _lock(self, number: int) -> Lock:
        return self.client.session.locks.lock(self.channel, number)

    def deliver(
        self,
        consumer: Subscription,
        first: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        held = self.channel.unsettled
        if len(self.tokens) > 2 * len(held) + ENDED_LOCKS_KEPT:
            for number in [each for each in self.tokens if each not in held]:
                del self.tokens[number]
                self.unsettled.pop(self._ids.pop(number), None)
        for number, position in enumerate(consumer.positions, first):
            self._unsent[number] = position, None if self.is_presettled else self._lock(number)
        super().deliver(consumer, first, records, redelivered=redelivered, failures=failures)

    def _encode(self, number: int, record: Record, failures: int) -> tuple[bytes, None]:
        position, lock = self._unsent.pop(number)
        self.tag = lock.token if lock else b""  # The SDKs take any other tag for a lock token.
        if lock:
            self.tokens[number] = lock.token
        return outgoing(Stored(record, *position, failures), self._ttl_ms, lock), None

    def _settle(self, numbers: list[int], outcome: Outcome) -> None:
        for each in numbers:
            self._unsent.pop(each, None)
        super()._settle([each for each in numbers if each in self.channel.unsettled], outcome)
