"""Tracks a leader's proposals until they commit."""

from __future__ import annotations

import asyncio
from bisect import bisect_left
from collections.abc import Callable

from replication.types import Position


class PendingProposals:
    """The uncommitted proposals of one group, in log order.

    Invariant: their ends ascend, and `uncommitted_bytes` is the sum of their sizes.
    """

    __slots__ = ("_pending", "uncommitted_bytes")

    def __init__(self) -> None:
        self._pending: list[tuple[Position, int, asyncio.Future[None]]] = []
        self.uncommitted_bytes = 0

    def __len__(self) -> int:
        return len(self._pending)

    def add(self, end: Position, size_bytes: int) -> asyncio.Future[None]:
        """Add a proposal, and return a future that completes when it is committed up to `end`."""
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._pending.append((end, size_bytes, future))
        self.uncommitted_bytes += size_bytes
        return future

    def commit(self, end: Position) -> int:
        """Complete the proposals that end at or below `end`, and return their size in bytes."""
        freed_bytes = 0
        pending_proposals = self._pending
        committed_count = bisect_left(pending_proposals, (end + 1,))
        for _, size_bytes, future in pending_proposals[:committed_count]:
            freed_bytes += size_bytes
            if not future.done():
                future.set_result(None)
        del pending_proposals[:committed_count]
        self.uncommitted_bytes -= freed_bytes
        return freed_bytes

    def fail(self, make_error: Callable[[], Exception]) -> int:
        """Fail all proposals, and return their total size in bytes."""
        freed_bytes = self.uncommitted_bytes
        self.uncommitted_bytes = 0
        pending_proposals = self._pending
        self._pending = []
        for _, _, future in pending_proposals:
            fail_future(future, make_error())
        return freed_bytes


def fail_future(future: asyncio.Future[None] | asyncio.Future[Position], error: Exception) -> None:
    """Fail a future, and suppress asyncio's warning if nobody retrieves the exception."""
    if not future.done():
        future.set_exception(error)
        future.exception()
