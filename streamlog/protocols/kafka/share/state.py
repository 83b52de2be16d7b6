"""What a node knows of a share consumer. It lasts as long as their connection; leases outlast both."""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

OPEN, CLOSE = 0, -1
"""Epochs of a session."""
JOIN, LEAVE = 0, -1
"""Epochs of a member."""

Partition = tuple[bytes, int]
"""A topic's id in Kafka's form, and a number."""


@dataclass(slots=True)
class Membership:
    """Of heartbeats."""

    topics: tuple[str, ...]
    rack: str | None = None
    assigned: dict[int, int] | None = None
    """Numbers of partitions by topic id, as the member was told."""
    checked_at_ms: float = -inf
    """When the queue was last seen to read these."""


@dataclass(slots=True)
class Session:
    """Of fetches and acknowledgements."""

    epoch: int = 0
    """Of its last request."""
    partitions: dict[Partition, None] = field(default_factory=dict)
    receipts: dict[tuple[Partition, int], bytes] = field(default_factory=dict)
    """Of the records that are not acknowledged, by their offsets; oldest first."""


@dataclass(slots=True)
class ShareConsumer:
    """Of one connection."""

    name: tuple[str | None, str | None] = (None, None)
    """Group and member id."""
    membership: Membership | None = None
    session: Session | None = None

    def named(self, group: str | None, member_id: str | None) -> ShareConsumer:
        """Itself; what it knew of another member is forgotten."""
        if self.name != (group, member_id):
            self.name, self.membership, self.session = (group, member_id), None, None
        return self
