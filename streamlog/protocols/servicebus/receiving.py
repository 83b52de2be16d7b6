"""Provides the link on which a client receives from a queue, a subscription or their dead letters.

In peek-lock mode, each message has a lock of the core, whose token is the tag of its delivery. In
receive-and-delete mode, a message is removed as soon as it has been written to the connection.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from streamlog.messaging.session import ChannelConsumer, MessageLock, QueuePosition, SettleOutcome
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.protocols.amqp1.consuming import ConsumerLink, UnsettledDelivery
from streamlog.protocols.amqp1.errors import Amqp1Error, unsupported_error
from streamlog.protocols.amqp1.frames import Composite
from streamlog.protocols.amqp1.values import Symbol
from streamlog.protocols.amqp1.window import SessionWindow
from streamlog.protocols.servicebus.errors import (
    lock_lost_error,
    not_allowed_error,
    translate_missing_entity,
)
from streamlog.protocols.servicebus.messages import EnqueuedBusMessage, encode_outgoing
from streamlog.v1.record_pb2 import Record

ENDED_LOCKS_KEPT: Final = 100
"""How many tokens of expired or settled message locks a link tolerates before it purges them.

The purge happens when these tokens outnumber the link's active locks by more than this.
"""


class BusReceiverLink(ConsumerLink):
    """A link on which a Service Bus client receives from one queue or subscription."""

    attaches_slowly = False
    """Whether `_subscribe` may wait for a long time, so that it needs a task of its own."""

    def __init__(
        self,
        window: SessionWindow,
        handle: int,
        unsettled: dict[int, UnsettledDelivery],
        entity: str,
    ) -> None:
        super().__init__(window, handle, unsettled)
        self.entity, self.attach_properties = entity, dict[Symbol, Any]()
        """The link properties that the node sends in its `attach` frame."""
        self.lock_tokens: dict[int, bytes] = {}
        """The lock token of each sent message, by its delivery number in the link's messaging channel."""
        self._unsent_positions_and_locks: dict[int, tuple[QueuePosition, MessageLock | None]] = {}
        self._queue_ttl_ms: int | None = None

    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        session = self.client.session
        self.is_presettled = attach.snd_settle_mode == 1
        topic_exchange = (await session.core.current_topology()).exchange(
            session.vhost, self.entity
        )
        with translate_missing_entity(self.entity, is_topic=topic_exchange is not None):
            queue = await session.find_queue(self.entity, "take from")
            self._consumer = await self._subscribe(attach, queue)
        self._queue_ttl_ms = queue_options(queue.arguments).message_ttl_ms
        return {"source": attach.source, "properties": self.attach_properties or None}

    async def _subscribe(self, attach: Composite, queue: CatalogQueue) -> ChannelConsumer:
        for name in attach.source.filter or ():
            raise unsupported_error(f"the filter {name!a:.60} is not supported; use a rule instead")
        if queue_options(queue.arguments).requires_session:
            raise not_allowed_error(f"{queue.name!a} requires sessions; use a session receiver")
        return await self.channel.consume(queue.name, attach.name[:200], has_positions=True)

    def new_lock_lost_error(self) -> Amqp1Error:
        """Return the error for a client that settles a message after losing its lock."""
        return lock_lost_error()

    def _lock_message(self, delivery_number: int) -> MessageLock:
        return self.client.session.locks.lock(self.channel, delivery_number)

    def deliver(
        self,
        consumer: ChannelConsumer,
        first_delivery_number: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        unsettled_numbers = self.channel.unsettled
        if len(self.lock_tokens) > 2 * len(unsettled_numbers) + ENDED_LOCKS_KEPT:
            for delivery_number in [
                locked_number
                for locked_number in self.lock_tokens
                if locked_number not in unsettled_numbers
            ]:
                del self.lock_tokens[delivery_number]
                self.unsettled.pop(self._delivery_id_by_number.pop(delivery_number), None)
        for delivery_number, position in enumerate(consumer.positions, first_delivery_number):
            self._unsent_positions_and_locks[delivery_number] = (
                position,
                None if self.is_presettled else self._lock_message(delivery_number),
            )
        super().deliver(
            consumer, first_delivery_number, records, redelivered=redelivered, failures=failures
        )

    def _encode_message(
        self, delivery_number: int, record: Record, failed_delivery_count: int
    ) -> tuple[bytes, None]:
        position, lock = self._unsent_positions_and_locks.pop(delivery_number)
        self.tag = lock.token if lock else b""  # The SDKs take any other tag for a lock token.
        if lock:
            self.lock_tokens[delivery_number] = lock.token
        return encode_outgoing(
            EnqueuedBusMessage(record, *position, failed_delivery_count), self._queue_ttl_ms, lock
        ), None

    def _settle_in_messaging_core(
        self, delivery_numbers: list[int], outcome: SettleOutcome
    ) -> None:
        for delivery_number in delivery_numbers:
            self._unsent_positions_and_locks.pop(delivery_number, None)
        super()._settle_in_messaging_core(
            [number for number in delivery_numbers if number in self.channel.unsettled], outcome
        )
