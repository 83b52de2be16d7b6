"""Node-wide limits on memory: uncommitted proposals, and received entries that are not fsynced."""

from __future__ import annotations

import asyncio

from replication.errors import Overloaded


class ReplicationMemoryBudget:
    """Limits a node's memory for uncommitted proposals, and for received entries awaiting an fsync.

    Invariant: each of the two counts is the sum over all Raft groups of the node, and is never
    negative.
    """

    def __init__(self, uncommitted_max: int, unsynced_max: int) -> None:
        self.uncommitted_bytes_max = uncommitted_max
        self.unsynced_bytes_max = unsynced_max
        self.uncommitted_bytes = 0
        self.unsynced_bytes = 0
        self._room_available = asyncio.Event()
        self._room_available.set()

    def check_room_for_proposal(self, size_bytes: int) -> None:
        """Raise Overloaded if the node holds too many uncommitted bytes for this proposal."""
        if (
            self.uncommitted_bytes
            and self.uncommitted_bytes + size_bytes > self.uncommitted_bytes_max
        ):
            raise Overloaded(
                "the node's uncommitted bytes", self.uncommitted_bytes, self.uncommitted_bytes_max
            )

    def add_unsynced_bytes(self, size_bytes: int) -> None:
        """Count bytes that were received from a leader and appended."""
        self.unsynced_bytes += size_bytes
        if self.unsynced_bytes > self.unsynced_bytes_max:
            self._room_available.clear()

    def release_unsynced_bytes(self, size_bytes: int) -> None:
        """Stop counting received bytes, because they were fsynced or their Raft group has stopped."""
        self.unsynced_bytes -= size_bytes
        if self.unsynced_bytes <= self.unsynced_bytes_max:
            self._room_available.set()

    @property
    def has_room(self) -> bool:
        """Whether the node may receive more entries."""
        return self._room_available.is_set()

    async def wait_for_room(self) -> None:
        """Wait until the node may receive more entries."""
        if not self._room_available.is_set():
            await self._room_available.wait()
