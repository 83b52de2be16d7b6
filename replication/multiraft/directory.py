"""An in-memory directory of the announced leaders of all groups in the cluster.

The directory also keeps a feed of its changes, which the controllers of a large cluster pass on to
the other nodes. The feed is kept in encoded form, because hundreds of nodes read the same entries.
Each entry has 20 bytes in little-endian order: the group id (8), the term (8) and the id of the
leader's node (4). A position in the feed counts entries.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from struct import Struct
from typing import Final

from replication.group import KnownLeader
from replication.transport.messages import Announcement
from replication.transport.wire import ProtocolError
from replication.types import GroupId

LEADER_CHANGE_STRUCT: Final = Struct("<QQI")
FEED_SLACK: Final = 1_000
"""The extra growth, in entries, that the list of leader changes is allowed before it is compacted.

The list is compacted when it has doubled since the last compaction, and grown by this many more.
"""

DeletedGroups = Callable[[Iterable[GroupId]], list[GroupId]]
"""A function that takes Raft group ids, and returns the ids of the groups known to be deleted."""


def decode_leader_changes(encoded_changes: bytes) -> list[Announcement]:
    """Decode the leader announcements that another node's `LeaderDirectory.read_leader_changes` returned.

    Raises ProtocolError.
    """
    if len(encoded_changes) % LEADER_CHANGE_STRUCT.size:
        raise ProtocolError(
            f"{len(encoded_changes)} bytes of leaders are no multiple of {LEADER_CHANGE_STRUCT.size}"
        )
    return [Announcement(*fields) for fields in LEADER_CHANGE_STRUCT.iter_unpack(encoded_changes)]


class LeaderDirectory:
    """Keeps the newest leader announcement of each group.

    Invariant: a group's term never decreases. At most `groups_max` groups are kept, and the one
    that changed least recently is evicted first.
    """

    def __init__(self, groups_max: int, deleted: DeletedGroups = lambda _: []) -> None:
        self._groups_max = groups_max
        self._select_deleted_groups = deleted
        self._leaders: dict[GroupId, KnownLeader] = {}
        self._change_feed = bytearray()
        self._feed_start = self._feed_end = 0
        self._compact_at_position = FEED_SLACK

    def record_announcement(self, announcement: Announcement) -> None:
        """Record a group's announced leader, unless a leader of the same or a later term is known."""
        known_leader = self._leaders.get(announcement.group_id)
        if known_leader is not None:
            if known_leader.term >= announcement.term:
                return
            del self._leaders[announcement.group_id]
        elif len(self._leaders) >= self._groups_max:
            del self._leaders[next(iter(self._leaders))]
        self._leaders[announcement.group_id] = KnownLeader(announcement.term, announcement.leader)
        self._change_feed += LEADER_CHANGE_STRUCT.pack(
            announcement.group_id, announcement.term, announcement.leader
        )
        self._feed_end += 1
        if self._feed_end >= self._compact_at_position:
            self._compact_feed()

    def find_leader(self, group_id: GroupId) -> KnownLeader | None:
        """Return the group's most recently announced leader, or None."""
        return self._leaders.get(group_id)

    def read_leader_changes(self, feed_position: int, entries_max: int) -> tuple[bytes, int]:
        """Return up to `entries_max` encoded leader changes, and the position at which to continue.

        The directory numbers its changes in order, and `feed_position` is the number of the first to return.
        """
        first_index = max(0, feed_position - self._feed_start)
        encoded_changes = bytes(
            self._change_feed[
                first_index * LEADER_CHANGE_STRUCT.size : (first_index + entries_max)
                * LEADER_CHANGE_STRUCT.size
            ]
        )
        return encoded_changes, self._feed_start + first_index + len(
            encoded_changes
        ) // LEADER_CHANGE_STRUCT.size

    def _compact_feed(self) -> None:
        """Shrink the list of leader changes, by dropping superseded changes and deleted groups.

        The list keeps its order and its end position, so a remaining change can only move to a later
        position. A node that reads the list may therefore get a change twice, but never misses one.
        """
        for group_id in self._select_deleted_groups(self._leaders):
            del self._leaders[group_id]
        self._change_feed = bytearray().join(
            LEADER_CHANGE_STRUCT.pack(group_id, leader.term, leader.node_id)
            for group_id, leader in self._leaders.items()
        )
        self._feed_start = self._feed_end - len(self._leaders)
        self._compact_at_position = self._feed_end + len(self._leaders) + FEED_SLACK
