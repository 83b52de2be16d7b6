"""Deletes a list that is empty and unused, without losing a message that arrives meanwhile.

A seal in the host's memory would not be enough. After a failover, the next host could confirm messages
while the deletion is still on its way. So the host takes three steps:

1. It puts a *fence* on the queue's entry in the catalog. No node confirms a message after that.
2. It reads to the end of the queue's topic, and checks that the queue is still empty.
3. It deletes the entry, on the condition that it still has this fence.

A host that finds a fence at any other time lifts it, which makes the third step fail.
"""

from __future__ import annotations

from typing import Final

from replication.ports import Random
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.hosts.store import Store
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE_IF_UNUSED, ACTION_FENCE
from streamlog.model.messaging.entries import Queue
from streamlog.partitions.leader_calls import unavailable

EMPTY_MS: Final = 60_000
"""How long an empty, unused list is kept. Creating it again costs a topic and a native queue."""


class Fences:
    """Sets and checks fences for the hosts of one node. Its methods raise StreamlogError."""

    def __init__(self, mirror: Mirror, random: Random) -> None:
        self._mirror, self._random = mirror, random

    def check(self, queue: Queue) -> None:
        """Raise a retriable error unless the messages that are stored by now may be confirmed."""
        if queue.ends_when_empty and (queue.fence or not self._mirror.is_current):
            raise unavailable(f"the list {queue.name!r} may be about to be deleted")

    async def lift(self, queue: Queue) -> None:
        """Call off a deletion."""
        await self._mirror.execute(ACTION_FENCE, queue._replace(fence=0))

    async def delete_if_empty(self, queue: Queue, store: Store) -> None:
        """Take the three steps. The host must deliver nothing meanwhile."""
        fenced = queue._replace(fence=self._random.getrandbits(63) + 1)
        await self._mirror.execute(ACTION_FENCE, fenced)
        await store.catch_up()
        if not (store.has_ended or store.ready or store.has_leases):
            await self._mirror.execute(ACTION_DELETE_IF_UNUSED, fenced)
