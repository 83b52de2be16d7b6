"""Holds the state of a share consumer, which ends with its connection. Its leases last longer."""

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
    """The state that a share consumer's heartbeats maintain."""

    topics: tuple[str, ...]
    rack: str | None = None
    assigned_partition_counts: dict[int, int] | None = None
    """The partition count of each topic id, as last sent to the member."""
    checked_at_ms: float = -inf
    """When the queue was last confirmed to read these topics."""


@dataclass(slots=True)
class ShareSession:
    """The state that a share consumer's fetches and acknowledgements maintain."""

    epoch: int = 0
    """The epoch of the session's last request."""
    partitions: dict[Partition, None] = field(default_factory=dict)
    receipts: dict[tuple[Partition, int], bytes] = field(default_factory=dict)
    """The receipts of unacknowledged records, by partition and offset, oldest first."""


@dataclass(slots=True)
class ShareConsumer:
    """The share consumer on one connection."""

    group_and_member: tuple[str | None, str | None] = (None, None)
    """The group id and the member id."""
    membership: ShareMembership | None = None
    session: ShareSession | None = None

    def for_member(self, group: str | None, member_id: str | None) -> ShareConsumer:
        """Return this object for a member, after resetting it if it belonged to another member."""
        if self.group_and_member != (group, member_id):
            self.group_and_member = (group, member_id)
            self.membership = None
            self.session = None
        return self
