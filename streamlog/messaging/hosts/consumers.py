"""Keeps the consumers of one queue, and divides messages among them.

Consumers of the highest priority that have credit take turns. With a single active consumer, only
the one that came first gets messages. In a quorum queue, it gives way to one of a higher priority.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from itertools import groupby, islice
from operator import attrgetter
from typing import Final, TypeVar

from streamlog.messaging.hosts.store import TakenMessage
from streamlog.messaging.v1 import links_pb2 as pb

ROUND_ROBIN_MESSAGES_MAX: Final = 32
"""The most messages that are dealt out to consumers one at a time, in round-robin order.

With more messages, each consumer gets a block of consecutive ones, which is cheaper to acknowledge.
"""

T = TypeVar("T")


@dataclass(slots=True, eq=False)
class LinkAttachment:
    """The state that a queue's host keeps for one node's link: its consumers and unsettled messages."""

    link: int
    member: int
    send: Callable[[pb.CarryResponse], None]
    consumers: dict[int, HostedConsumer] = field(default_factory=dict)
    unsettled_receipts: dict[bytes, None] = field(default_factory=dict)
    """The receipts of the messages that the node has not settled."""
    last_update_number: int = 0
    """The sequence number of the last `pb.Update` from the link's node whose settlements were applied."""
    is_confirming: bool = False


@dataclass(slots=True, eq=False)
class HostedConsumer:
    """The state that a queue's host keeps for one consumer, which may be connected to any node.

    The delivered messages and bytes, and the limits on both, are running totals since the consumer's
    link attached to this host.
    """

    attachment: LinkAttachment
    id: int
    priority: int
    exclusive: bool
    session_token: int = 0
    messages: int = 0
    messages_max: int = 0
    size_bytes: int = 0
    size_bytes_max: int = 0
    has_positions: bool = False
    unreported_buckets: list[int] = field(default_factory=list)
    """The hash buckets of message groups that this consumer has got, but its node has not been told of."""

    @property
    def credit(self) -> int:
        """The number of further messages that the consumer accepts."""
        if self.size_bytes >= self.size_bytes_max:
            return 0
        return max(0, self.messages_max - self.messages)


class HostedConsumers:
    """The consumers of one queue, on all nodes."""

    def __init__(self, *, single_active: bool, yields_to_priority: bool = False) -> None:
        self._is_single_active_consumer = single_active
        self._priority_preempts_active = single_active and yields_to_priority
        self._highest_priority_consumer: HostedConsumer | None = None
        """The first consumer of the highest priority, or None if that must be worked out again."""
        self.all: dict[HostedConsumer, None] = {}
        self._ready_by_priority: dict[int, dict[HostedConsumer, None]] = {}
        """The consumers that have credit, by priority, in round-robin order."""

    def add(self, attachment: LinkAttachment, registration: pb.Consumer) -> bool:
        """Register a consumer, which has no credit at first.

        Return False if the consumer is refused, because it or an existing consumer is exclusive.
        """
        if registration.id in attachment.consumers:
            return True
        if self.all and (registration.exclusive or next(iter(self.all)).exclusive):
            return False
        consumer = HostedConsumer(
            attachment,
            registration.id,
            registration.priority,
            registration.exclusive,
            registration.session_token,
        )
        attachment.consumers[registration.id] = consumer
        consumer.has_positions = registration.has_positions
        if (
            registration.was_active
            and self._is_single_active_consumer
            and not any(existing_consumer.messages for existing_consumer in self.all)
        ):
            self.all = {consumer: None, **self.all}
        self.all[consumer] = None
        self._highest_priority_consumer = None
        return True

    def remove(self, consumer: HostedConsumer) -> None:
        """Remove a consumer. Its unsettled messages are not requeued, so its node may yet settle them."""
        consumer.messages_max = 0
        self._highest_priority_consumer = None
        self.update_readiness(consumer)
        del self.all[consumer], consumer.attachment.consumers[consumer.id]

    def update_readiness(self, consumer: HostedConsumer, *, was_served: bool = False) -> None:
        """Update a consumer's position in the round-robin order, after its credit has changed.

        A consumer without credit leaves the order. With `was_served`, the consumer moves to the end.
        """
        rotation = self._ready_by_priority.setdefault(consumer.priority, {})
        if was_served or not consumer.credit:
            rotation.pop(consumer, None)
        if consumer.credit:
            rotation[consumer] = None
        elif not rotation:
            del self._ready_by_priority[consumer.priority]

    def deliver(self, messages_by_consumer: dict[HostedConsumer, list[TakenMessage]]) -> None:
        """Send each consumer the messages that are assigned to it, in one response for each node."""
        responses: dict[LinkAttachment, pb.CarryResponse] = {}
        for consumer, messages_of_consumer in messages_by_consumer.items():
            attachment = consumer.attachment
            response = responses.setdefault(attachment, pb.CarryResponse(link=attachment.link))
            consumer.messages += len(messages_of_consumer)
            consumer.size_bytes += add_deliveries(
                attachment, response, consumer.id, messages_of_consumer
            )
            while consumer.unreported_buckets:
                response.deliveries[-1].buckets.append(consumer.unreported_buckets.pop())
            self.update_readiness(consumer, was_served=True)
        for attachment, response in responses.items():
            attachment.send(response)

    def next_in_turn(self, count: int) -> list[HostedConsumer]:
        """Return up to `count` consumers that have credit and are next in line to receive messages.

        They are those of the highest priority, in round-robin order. With a single active consumer, only
        that one can be returned.
        """
        if self._priority_preempts_active and self.all:
            active_consumer = next(iter(self.all))
            self._highest_priority_consumer = self._highest_priority_consumer or max(
                self.all, key=attrgetter("priority")
            )
            if self._highest_priority_consumer is not active_consumer:
                if (
                    active_consumer.attachment.unsettled_receipts
                ):  # The next one must not overtake these messages.
                    return []
                self.all = {self._highest_priority_consumer: None, **self.all}
        if self._is_single_active_consumer:
            return [consumer for consumer in islice(self.all, 1) if consumer.credit]
        return (
            list(islice(self._ready_by_priority[max(self._ready_by_priority)], count))
            if self._ready_by_priority
            else []
        )


def distribute_messages(
    messages: Sequence[T], consumers: Sequence[HostedConsumer]
) -> dict[HostedConsumer, list[T]]:
    """Divide messages round-robin among consumers, whose credit must suffice for all of them.

    The result is ordered so that the consumer that was served last comes last.
    """
    block_size = (
        1 if len(messages) <= ROUND_ROBIN_MESSAGES_MAX else -(-len(messages) // len(consumers))
    )
    messages_by_consumer: dict[HostedConsumer, list[T]] = {}
    next_message_index = 0
    consumer_rotation = list(consumers)
    for consumer in consumer_rotation:
        if next_message_index >= len(messages):
            break
        messages_of_consumer = messages_by_consumer[consumer] = messages_by_consumer.pop(
            consumer, []
        )
        assigned_count = min(block_size, consumer.credit - len(messages_of_consumer))
        messages_of_consumer += messages[next_message_index : next_message_index + assigned_count]
        next_message_index += assigned_count
        if len(messages_of_consumer) < consumer.credit:
            consumer_rotation.append(consumer)
    return messages_by_consumer


def add_deliveries(
    attachment: LinkAttachment,
    response: pb.CarryResponse,
    consumer_id: int,
    messages: Sequence[TakenMessage],
) -> int:
    """Add messages to a response as deliveries, mark them as unsettled, and return their size."""
    size_bytes = 0
    for (is_redelivered, delivery_count), similar_messages in groupby(
        messages, attrgetter("redelivered", "deliveries")
    ):
        receipts, records, stored_times_ms, _, _, sequence_numbers = zip(
            *similar_messages, strict=True
        )
        attachment.unsettled_receipts |= dict.fromkeys(receipts)
        delivery = response.deliveries.add(
            consumer=consumer_id, receipts=receipts, records=records, redelivered=is_redelivered
        )
        if consumer_id in attachment.consumers and attachment.consumers[consumer_id].has_positions:
            delivery.sequence_numbers.extend(sequence_numbers)
            delivery.enqueued_at_ms.extend(stored_times_ms)
        delivery.failures, delivery.size_bytes = (
            max(int(is_redelivered), delivery_count - 1),
            delivery.ByteSize(),
        )
        size_bytes += delivery.size_bytes
    return size_bytes
