"""Sends all messages of a message group to the same consumer, for as long as that consumer stays.

Groups are hashed into a fixed number of buckets, so any number of groups takes little memory. A
message whose consumer is busy is *parked*, so that it does not hold up the other groups.
"""

from __future__ import annotations

import zlib
from collections import deque
from collections.abc import Iterable, Sequence
from itertools import cycle
from typing import Final

from streamlog.messaging.hosts.consumers import HostedConsumer
from streamlog.messaging.hosts.store import TakenMessage
from streamlog.model.messaging.envelope import group_id

BUCKETS: Final = 4_096
PARKED_MAX: Final = 1_000
PARKED_BYTES_MAX: Final = 4 << 20
"""The size limit of the messages that are set aside because their message group's consumer is busy.

At this size, or at PARKED_MAX such messages, the queue takes no more messages from its store.
"""


class MessageGroups:
    """Sends all messages of a message group (JMSXGroupID) to the same consumer of one queue.

    A message whose consumer is busy is set aside, or *parked*, so that it does not hold up other
    groups.
    """

    def __init__(self) -> None:
        self._bucket_owners: dict[int, HostedConsumer] = {}
        self._parked: dict[HostedConsumer, deque[TakenMessage]] = {}
        self.parked_count = self._parked_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether the messages that wait for busy consumers have reached their count or size limit.

        The host should then take no more messages from the store.
        """
        return self.parked_count >= PARKED_MAX or self._parked_bytes >= PARKED_BYTES_MAX

    def restore_buckets(self, consumer: HostedConsumer, buckets: Iterable[int]) -> None:
        """After a failover, give a consumer back the hash buckets of message groups that it had.

        A bucket that another consumer has got meanwhile is skipped.
        """
        for bucket in buckets:
            if self._active_owner(bucket) is None:
                self._bucket_owners[bucket] = consumer

    def distribute(
        self, messages: Sequence[TakenMessage], free_consumers: Sequence[HostedConsumer]
    ) -> dict[HostedConsumer, list[TakenMessage]]:
        """Assign messages to consumers by message group, and set aside those whose consumer is busy.

        The `free_consumers` together must have credit for all the messages.
        """
        messages_by_consumer: dict[HostedConsumer, list[TakenMessage]] = {}
        consumer_rotation = (
            consumer
            for consumer in cycle(free_consumers)
            if len(messages_by_consumer.get(consumer, ())) < consumer.credit
        )
        for message in messages:
            if (group := group_id(message.record)) is None:
                recipient = next(consumer_rotation)
            elif owner := self._active_owner(bucket := zlib.crc32(group) % BUCKETS):
                recipient = owner
            else:
                recipient = self._bucket_owners[bucket] = next(consumer_rotation)
                recipient.unreported_buckets.append(bucket)
            if (
                recipient not in self._parked
                and len(messages_by_consumer.get(recipient, ())) < recipient.credit
            ):
                messages_by_consumer.setdefault(recipient, []).append(message)
            else:
                self._parked.setdefault(recipient, deque()).append(message)
                self.parked_count += 1
                self._parked_bytes += message.record.ByteSize()
        return messages_by_consumer

    def unpark(self) -> dict[HostedConsumer, list[TakenMessage]]:
        """Remove and return the messages that were set aside for busy consumers which now have credit."""
        messages_by_consumer = {}
        for consumer, parked_messages in list(self._parked.items()):
            if consumer.credit:
                messages_by_consumer[consumer] = [
                    parked_messages.popleft()
                    for _ in range(min(consumer.credit, len(parked_messages)))
                ]
                self.parked_count -= len(messages_by_consumer[consumer])
                self._parked_bytes -= sum(
                    [message.record.ByteSize() for message in messages_by_consumer[consumer]]
                )
            if not parked_messages:
                del self._parked[consumer]
        return messages_by_consumer

    def parked_receipts(self) -> list[bytes]:
        """Return the receipts of all messages that are set aside for busy consumers."""
        return [
            message.receipt
            for parked_messages in self._parked.values()
            for message in parked_messages
        ]

    def clear_parked(self) -> None:
        """Forget the messages that were set aside for busy consumers, after they have been requeued."""
        self._parked = {}
        self.parked_count = 0
        self._parked_bytes = 0

    def _active_owner(self, bucket: int) -> HostedConsumer | None:
        owner = self._bucket_owners.get(bucket)
        return owner if owner and owner.attachment.consumers.get(owner.id) is owner else None
