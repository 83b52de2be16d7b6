"""Deletes the sessions and the durable subscriptions of deleted users, at the hubs' nodes.

Invariant: a user is created only after all hubs have deleted what an earlier user of that name had, so
the new user cannot get the earlier one's messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from streamlog.cluster.cluster import Cluster
from streamlog.messaging.catalog.leader import LAPSED_S
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.hub.directory import CENTRAL
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import Work
from streamlog.messaging.hub.seat import Seat
from streamlog.messaging.hub.uplink import Uplinks
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE
from streamlog.messaging.waiting import Changes
from streamlog.model.access.entries import OIDC
from streamlog.model.cluster_version import USER_REVIEWS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import Queue, key_of
from streamlog.partitions.leader_calls import LeaderCalls, unavailable
from streamlog.partitions.partition import Partition

PAUSE_S: Final = 0.1


class DeletedUsers:
    """Removes the sessions of deleted users from this node's hubs.

    The node of the central hub also deletes those users' subscription queues and delay queues.
    """

    def __init__(
        self, seat: Seat, cluster: Cluster, uplinks: Uplinks, calls: LeaderCalls, mirror: Mirror
    ) -> None:
        self._seat, self._cluster, self._view = seat, cluster, cluster.view
        self._uplinks, self._mirror = uplinks, mirror
        self._orphans: dict[Queue, None] = {}
        """The queues of deleted users, until they are deleted too."""
        self._changes = Changes()
        cluster.view.on_users_deleted(self._note_deleted)
        cluster.operations.before_putting_users.append(self._ask_for_review)
        seat.duties += [self._clear_deleted_users, self._delete_orphans]
        calls.register("ReviewUsers", pb.ReviewUsersRequest, lambda at, _: self._serve_review(at))

    async def _ask_for_review(self, users: Sequence[str]) -> None:
        """Make all hubs remove the data of deleted users, before any new user is created."""
        directory = self._uplinks.directory
        if directory.central.known is None or not self._view.has_version(USER_REVIEWS):
            return
        await self._cluster.operations.current_metadata()
        if all(each in self._view.policy.users for each in users):
            return  # Changing a password must not depend on a hub.
        await self._uplinks.review(directory.hubs, "a user")

    async def _serve_review(self, at: Partition) -> pb.Result:
        hub = self._seat.running(at)
        await self._cluster.operations.current_metadata()
        await self._review_users(hub)
        await hub.do(_nothing(), confirms=True)  # Each round begins with the deleted users.
        if not await self._changes.until(lambda: hub.number or not self._orphans, LAPSED_S):
            raise unavailable("the queues of deleted users are being deleted")
        return pb.Result()

    async def _clear_deleted_users(self, hub: Hub) -> None:
        """Find the users that were deleted while no hub was running, which `_note_deleted` missed."""
        view, reviewed = self._view, None
        while True:
            while view.policy is reviewed:
                await view.changed()
            with suppress(StreamlogError):
                policy = view.policy
                await self._review_users(hub)
                reviewed = policy
            await asyncio.sleep(PAUSE_S)

    async def _review_users(self, hub: Hub) -> None:
        """Schedule the cleanup of each user that owns something at a hub, but no longer exists."""
        owners = {*hub.state.shares.holdings(), *(each.owner for each in self._owned_queues(hub))}
        unknown = owners - self._view.policy.users.keys()
        gone = sorted(each for each in unknown if each and not each.startswith(OIDC))
        if gone or not hub.knows_users:
            await self._cluster.operations.current_metadata()  # They may be new users.
            hub.knows_users = True
            self._note_deleted([each for each in gone if each not in self._view.policy.users])

    def _note_deleted(self, users: Collection[str]) -> None:
        # A node that is catching up sees old deletions, after which the users may have returned.
        for hub in [each for each in self._seat.hubs.values() if users and each.knows_users]:
            names, holders = {*users}, hub.state.shares.holdings()
            hub.deleted_users |= {each: None for each in users if each in holders}
            self._orphans |= {each: None for each in self._owned_queues(hub) if each.owner in names}
            self._changes.notify()

    def _owned_queues(self, hub: Hub) -> list[Queue]:
        queues = self._mirror.topology.queues.values() if hub.number == CENTRAL else ()
        return [each for each in queues if each.ends_with_owner]

    async def _delete_orphans(self, hub: Hub) -> None:
        while hub.number == CENTRAL:
            await self._changes.until(lambda: self._orphans)
            known = self._mirror.topology.entries.get(key_of(queue := next(iter(self._orphans))))
            try:
                if isinstance(known, Queue) and known.queue_id == queue.queue_id:
                    await self._mirror.execute(ACTION_DELETE, queue)
                del self._orphans[queue]
                self._changes.notify()
            except StreamlogError:
                await asyncio.sleep(PAUSE_S)


def _nothing() -> Work[None]:
    yield
