"""Deletes a stored queue that is empty or unused, without losing what arrives meanwhile.

Blocking the queue only in its host's memory would not be enough. After a failover, the next host
could confirm messages and accept consumers while the deletion is still on its way. So a deletion has
three steps:

1. The host puts a *fence* on the queue's entry in the catalog. No node serves the queue after that.
2. It proves that it is still the host, reads to the end of the topic, and checks its condition again.
3. The entry is deleted, on the condition that it still has this fence.

A host that finds a fence at any other time lifts it, which makes the third step fail.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from replication.ports import Random
from streamlog.cluster.view import ClusterView
from streamlog.messaging.catalog.leader import LEASE_LAPSED_S
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.hosts.store import MessageStore
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE, ACTION_DELETE_IF_UNUSED, ACTION_FENCE
from streamlog.model.cluster_version import VERSION_WITH_QUEUE_FENCES
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.partitions.leader_calls import leader_unavailable_error

EMPTY_LIST_KEPT_MS: Final = 60_000
"""How long an empty, unused Redis list is kept before it is deleted.

Creating it again costs a topic and a native queue.
"""


async def delete_queue_unless_cancelled(
    mirror: CatalogMirror, queue: CatalogQueue, fence_token: int
) -> None:
    """Delete a queue from the catalog, unless its deletion has been cancelled meanwhile.

    `fence_token` is the token that the queue's entry got when the deletion began, and the entry must still
    have it. With 0, the queue is deleted in any case.
    """
    action = ACTION_DELETE_IF_UNUSED if fence_token else ACTION_DELETE
    await mirror.execute(action, queue._replace(fence=fence_token))


class DeletionFences:
    """Makes the deletion of an empty or unused queue safe against failovers.

    A fence is a token on the queue's catalog entry, and no node serves a queue that has one. The
    methods raise StreamlogError.
    """

    def __init__(self, mirror: CatalogMirror, view: ClusterView, random: Random) -> None:
        self._mirror = mirror
        self._view = view
        self._random = random

    def _is_known_unfenced(self, queue: CatalogQueue) -> bool:
        is_stored = queue.queue_id and not queue.node
        return not is_stored or (self._mirror.is_current and not queue.fence)

    def check_unfenced(self, queue: CatalogQueue) -> None:
        """Raise a retriable error unless this node knows that the queue is not about to be deleted."""
        if not self._is_known_unfenced(queue):
            raise leader_unavailable_error(f"queue {queue.name!r} may be about to be deleted")

    async def wait_until_unfenced(self, get_current_queue: Callable[[], CatalogQueue]) -> None:
        """Wait until the queue is known not to be under deletion, so that a publish may be confirmed.

        Failing at once would make the publisher repeat its messages, which some queues would store
        twice.
        """
        if not self._is_known_unfenced(get_current_queue()):
            await self._mirror.changes.wait_until(
                lambda: self._is_known_unfenced(get_current_queue()), 2 * LEASE_LAPSED_S
            )
            self.check_unfenced(get_current_queue())

    async def remove_fence(self, queue: CatalogQueue) -> None:
        """Cancel a queue's pending deletion, by removing the fence token from its catalog entry."""
        await self._mirror.execute(ACTION_FENCE, queue._replace(fence=0))

    async def place(self, queue: CatalogQueue, store: MessageStore) -> int:
        """Block a queue for deletion by putting a fence token on its catalog entry, and return the token.

        Before returning, confirm that this node still hosts the queue, and read its log to the end.
        Return 0 without a fence for a transient queue, which never gets another host, or if the cluster
        version is too old.
        """
        is_supported = queue.ends_when_empty or self._view.has_cluster_version(
            VERSION_WITH_QUEUE_FENCES
        )
        if queue.node or not is_supported:
            return 0
        fence_token = self._random.getrandbits(63) + 1
        commit_event = asyncio.Event()
        if not await self._mirror.execute(ACTION_FENCE, queue._replace(fence=fence_token)):
            raise leader_unavailable_error(
                f"queue {queue.name!r} has changed since its host found it unused"
            )
        store.call_when_committed(commit_event.set, at_once=True)
        await commit_event.wait()
        await store.catch_up()
        if store.has_ended:
            raise leader_unavailable_error(f"queue {queue.name!r} is moving to another node")
        return fence_token

    async def delete_if_empty(self, queue: CatalogQueue, store: MessageStore) -> None:
        """Block a Redis list against new pushes, and then delete it if it is still empty.

        The host must deliver nothing meanwhile.
        """
        fence_token = await self.place(queue, store)
        if not (store.ready_count or store.has_leases):
            await delete_queue_unless_cancelled(self._mirror, queue, fence_token)
