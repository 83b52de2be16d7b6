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
"""The queue stops taking messages once it has parked this many bytes, or PARKED_MAX messages."""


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
        for each in buckets:
            if self._active_owner(each) is None:
                self._bucket_owners[each] = consumer

    def distribute(
        self, messages: Sequence[TakenMessage], free: Sequence[HostedConsumer]
    ) -> dict[HostedConsumer, list[TakenMessage]]:
        """Assign messages to consumers by message group, and set aside those whose consumer is busy.

        The `free` consumers together must have credit for all the messages.
        """
        assigned: dict[HostedConsumer, list[TakenMessage]] = {}
        turns = (each for each in cycle(free) if len(assigned.get(each, ())) < each.credit)
        for each in messages:
            if (group := group_id(each.record)) is None:
                to = next(turns)
            elif owner := self._active_owner(bucket := zlib.crc32(group) % BUCKETS):
                to = owner
            else:
                to = self._bucket_owners[bucket] = next(turns)
                to.unreported_buckets.append(bucket)
            if to not in self._parked and len(assigned.get(to, ())) < to.credit:
                assigned.setdefault(to, []).append(each)
            else:
                self._parked.setdefault(to, deque()).append(each)
                self.parked_count += 1
                self._parked_bytes += each.record.ByteSize()
        return assigned

    def unpark(self) -> dict[HostedConsumer, list[TakenMessage]]:
        """Remove and return the messages that were set aside for busy consumers which now have credit."""
        assigned = {}
        for to, waiting in list(self._parked.items()):
            if to.credit:
                assigned[to] = [waiting.popleft() for _ in range(min(to.credit, len(waiting)))]
                self.parked_count -= len(assigned[to])
                self._parked_bytes -= sum([each.record.ByteSize() for each in assigned[to]])
            if not waiting:
                del self._parked[to]
        return assigned

    def parked_receipts(self) -> list[bytes]:
        """Return the receipts of all messages that are set aside for busy consumers."""
        return [each.receipt for waiting in self._parked.values() for each in waiting]

    def clear_parked(self) -> None:
        """Forget the messages that were set aside for busy consumers, after they have been requeued."""
        self._parked = {}
        self.parked_count = 0
        self._parked_bytes = 0

    def _active_owner(self, bucket: int) -> HostedConsumer | None:
        owner = self._bucket_owners.get(bucket)
        return owner if owner and owner.attachment.consumers.get(owner.id) is owner else None
