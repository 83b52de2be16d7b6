"""Defines the state that a connection keeps about its Kafka share consumer.

That state is lost when the connection ends, but the leases on the consumer's records remain.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

OPEN_EPOCH, CLOSE_EPOCH = 0, -1
"""The session epochs that open and close a share session."""
JOIN_EPOCH, LEAVE_EPOCH = 0, -1
"""The member epochs with which a member joins and leaves a share group."""

Partition = tuple[bytes, int]
"""A topic's id in Kafka's form, and a partition number."""


@dataclass(slots=True)
class ShareMembership:
    """A share consumer's subscribed topics and last assignment, as its heartbeats have set them."""

    topics: tuple[str, ...]
    rack: str | None = None
    assigned_partition_counts: dict[int, int] | None = None
    """The partition count of each topic id, as last sent to the member."""
    checked_at_ms: float = -inf
    """The monotonic time when the share group's queue was last confirmed to be bound to `topics`."""


@dataclass(slots=True)
class ShareSession:
    """A share consumer's fetch session: its epoch, its partitions, and its unacknowledged records."""

    epoch: int = 0
    """The epoch of the session's last request."""
    partitions: dict[Partition, None] = field(default_factory=dict)
    receipts: dict[tuple[Partition, int], bytes] = field(default_factory=dict)
    """The queue's receipt for each delivered but unacknowledged record, by partition and offset.

    A receipt is the token that the queue needs to settle the delivery. The oldest comes first.
    """


@dataclass(slots=True)
class ShareConsumer:
    """The state of the share group member that uses one connection: its membership and fetch session."""

    group_and_member: tuple[str | None, str | None] = (None, None)
    """The group id and the member id."""
    membership: ShareMembership | None = None
    session: ShareSession | None = None

    def switch_to_member(self, group: str | None, member_id: str | None) -> ShareConsumer:
        """Return self, after clearing the state if the connection's group or member id has changed."""
        if self.group_and_member != (group, member_id):
            self.group_and_member = (group, member_id)
            self.membership = None
            self.session = None
        return self
