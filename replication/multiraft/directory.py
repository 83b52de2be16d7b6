"""An in-memory directory of the announced leaders of all groups in the cluster."""

from __future__ import annotations

from replication.group import KnownLeader
from replication.transport.messages import Announcement
from replication.types import GroupId


class LeaderDirectory:
    """Keeps the newest leader announcement of each group.

    Invariant: a group's term never decreases. At most `groups_max` groups are kept, and the one
    that changed least recently is evicted first.
    """

    def __init__(self, groups_max: int) -> None:
        self._groups_max = groups_max
        self._leaders: dict[GroupId, KnownLeader] = {}

    def take(self, announcement: Announcement) -> None:
        """Record an announcement, unless one of the same or a later term is known."""
        known = self._leaders.get(announcement.group_id)
        if known is not None:
            if known.term >= announcement.term:
                return
            del self._leaders[announcement.group_id]
        elif len(self._leaders) >= self._groups_max:
            del self._leaders[next(iter(self._leaders))]
        self._leaders[announcement.group_id] = KnownLeader(announcement.term, announcement.leader)

    def find(self, group_id: GroupId) -> KnownLeader | None:
        """Return the group's most recently announced leader, or None."""
        return self._leaders.get(group_id)
