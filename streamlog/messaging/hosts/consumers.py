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

from streamlog.messaging.hosts.store import Taken
from streamlog.messaging.v1 import links_pb2 as pb

ONE_BY_ONE: Final = 32
"""The most messages that are distributed one by one.

More go in blocks, which are cheaper to acknowledge.
"""

T = TypeVar("T")


@dataclass(slots=True, eq=False)
class Attachment:
    """The state that a queue's host keeps for one node's link: its consumers and unsettled messages."""

    link: int
    member: int
    send: Callable[[pb.CarryResponse], None]
    consumers: dict[int, Consumer] = field(default_factory=dict)
    held: dict[bytes, None] = field(default_factory=dict)
    """The receipts of the messages that the node has not settled."""
    settled: int = 0
    """The number of the link's last update whose settlements were applied."""
    is_confirming: bool = False


@dataclass(slots=True, eq=False)
class Consumer:
    """A consumer at its queue's host.

    Its counts and its credit limits are totals since its link began.
    """

    attachment: Attachment
    id: int
    priority: int
    exclusive: bool
    session_token: int = 0
    messages: int = 0
    messages_max: int = 0
    size_bytes: int = 0
    size_bytes_max: int = 0
    has_positions: bool = False
    new_buckets: list[int] = field(default_factory=list)
    """The buckets of message groups that were assigned to it, but not reported to its node yet."""

    @property
    def credit(self) -> int:
        """The number of further messages that the consumer accepts."""
        if self.size_bytes >= self.size_bytes_max:
            return 0
        return max(0, self.messages_max - self.messages)


class Consumers:
    """The consumers of one queue, on all nodes."""

    def __init__(self, *, single_active: bool, yields_to_priority: bool = False) -> None:
        self._single_active = single_active
        self._yields_to_priority = single_active and yields_to_priority
        self._highest: Consumer | None = None
        """The first consumer of the highest priority, or None if that must be worked out again."""
        self.all: dict[Consumer, None] = {}
        self._lines: dict[int, dict[Consumer, None]] = {}
        """The consumers that have credit, by priority, in round-robin order."""

    def add(self, attachment: Attachment, told: pb.Consumer) -> bool:
        """Add a consumer without credit. Return False if it conflicts with an exclusive consumer."""
        if told.id in attachment.consumers:
            return True
        if self.all and (told.exclusive or next(iter(self.all)).exclusive):
            return False
        consumer = Consumer(attachment, told.id, told.priority, told.exclusive, told.session_token)
        attachment.consumers[told.id] = consumer
        consumer.has_positions = told.has_positions
        if told.was_active and self._single_active and not any(c.messages for c in self.all):
            self.all = {consumer: None, **self.all}
        self.all[consumer], self._highest = None, None
        return True

    def remove(self, consumer: Consumer) -> None:
        """Remove a consumer. Its unsettled messages stay with its link."""
        consumer.messages_max, self._highest = 0, None
        self.review(consumer)
        del self.all[consumer], consumer.attachment.consumers[consumer.id]

    def review(self, consumer: Consumer, *, was_served: bool = False) -> None:
        """Update the round-robin order after a consumer's credit has changed. A served one goes last."""
        line = self._lines.setdefault(consumer.priority, {})
        if was_served or not consumer.credit:
            line.pop(consumer, None)
        if consumer.credit:
            line[consumer] = None
        elif not line:
            del self._lines[consumer.priority]

    def send(self, hands: dict[Consumer, list[Taken]]) -> None:
        """Deliver each consumer's messages, with one response for each node."""
        responses: dict[Attachment, pb.CarryResponse] = {}
        for consumer, hand in hands.items():
            to = consumer.attachment
            response = responses.setdefault(to, pb.CarryResponse(link=to.link))
            consumer.messages += len(hand)
            consumer.size_bytes += hand_over(to, response, consumer.id, hand)
            while consumer.new_buckets:
                response.deliveries[-1].buckets.append(consumer.new_buckets.pop())
            self.review(consumer, was_served=True)
        for to, response in responses.items():
            to.send(response)

    def next(self, count: int) -> list[Consumer]:
        """Return up to `count` consumers whose turn it is."""
        if self._yields_to_priority and self.all:
            active = next(iter(self.all))
            self._highest = self._highest or max(self.all, key=attrgetter("priority"))
            if self._highest is not active:
                if active.attachment.held:  # The next one must not overtake these messages.
                    return []
                self.all = {self._highest: None, **self.all}
        if self._single_active:
            return [each for each in islice(self.all, 1) if each.credit]
        return list(islice(self._lines[max(self._lines)], count)) if self._lines else []


def deal(messages: Sequence[T], consumers: Sequence[Consumer]) -> dict[Consumer, list[T]]:
    """Divide messages round-robin among consumers, whose credit must suffice for all of them.

    The result is ordered so that the consumer that was served last comes last.
    """
    block = 1 if len(messages) <= ONE_BY_ONE else -(-len(messages) // len(consumers))
    hands: dict[Consumer, list[T]] = {}
    position, turns = 0, list(consumers)
    for consumer in turns:
        if position >= len(messages):
            break
        hand = hands[consumer] = hands.pop(consumer, [])
        count = min(block, consumer.credit - len(hand))
        hand += messages[position : position + count]
        position += count
        if len(hand) < consumer.credit:
            turns.append(consumer)
    return hands


def hand_over(
    to: Attachment, response: pb.CarryResponse, consumer: int, messages: Sequence[Taken]
) -> int:
    """Add messages to a response as deliveries, mark them as unsettled, and return their size."""
    size_bytes = 0
    for (redelivered, deliveries), group in groupby(
        messages, attrgetter("redelivered", "deliveries")
    ):
        receipts, records, times_ms, _, _, numbers = zip(*group, strict=True)
        to.held |= dict.fromkeys(receipts)
        added = response.deliveries.add(
            consumer=consumer, receipts=receipts, records=records, redelivered=redelivered
        )
        if consumer in to.consumers and to.consumers[consumer].has_positions:
            added.sequence_numbers.extend(numbers)
            added.enqueued_at_ms.extend(times_ms)
        added.failures, added.size_bytes = max(int(redelivered), deliveries - 1), added.ByteSize()
        size_bytes += added.size_bytes
    return size_bytes
