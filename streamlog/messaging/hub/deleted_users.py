"""Deletes the sessions and the durable subscriptions of deleted users, at the hub's node.

Invariant: a user is created only after the hub has deleted what an earlier user of that name had, so
the new user cannot get the earlier one's messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from streamlog.cluster.cluster import Cluster
from streamlog.messaging.catalog.leader import LAPSED_S, CatalogReplica, CatalogReplicas
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import Work
from streamlog.messaging.hub.seat import Seat
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE
from streamlog.messaging.waiting import Changes, retrying
from streamlog.model.access.entries import OIDC
from streamlog.model.cluster_version import USER_REVIEWS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import Queue, key_of
from streamlog.partitions.leader_calls import LeaderCalls, unavailable

PAUSE_S: Final = 0.1
REVIEW_S: Final = 3 * LAPSED_S
"""How long the creation of a user waits for the hub. This is enough for a failover."""


class DeletedUsers:
    """Follows the deletions of users while this node leads `__messaging`."""

    def __init__(
        self,
        seat: Seat,
        cluster: Cluster,
        replicas: CatalogReplicas,
        calls: LeaderCalls,
        mirror: Mirror,
    ) -> None:
        self._seat, self._cluster, self._view = seat, cluster, cluster.view
        self._calls, self._mirror = calls, mirror
        self._is_up_to_date = False
        """Whether the node's metadata has caught up since the node began to lead."""
        self._orphans: dict[Queue, None] = {}
        """The queues of deleted users, until they are deleted too."""
        self._changes = Changes()
        cluster.view.on_users_deleted(self._note_deleted)
        cluster.operations.before_putting_users.append(self._ask_for_review)
        replicas.duties += [self._clear_deleted_users, self._delete_orphans]
        calls.register("ReviewUsers", pb.ReviewUsersRequest, lambda *_: self._serve_review())

    async def _ask_for_review(self, users: Sequence[str]) -> None:
        if (topic := self._seat.topic.known) is None or not self._view.has_version(USER_REVIEWS):
            return
        await self._cluster.operations.current_metadata()
        if all(each in self._view.policy.users for each in users):
            return  # Changing a password must not depend on the hub.
        call = (topic.topic_id, 0), "ReviewUsers", pb.ReviewUsersRequest(), pb.Result
        try:
            await retrying(lambda: self._calls.call(*call), REVIEW_S)
        except StreamlogError as error:
            why = f"a user can be created only while {topic.name} has a leader: {error.message}"
            raise unavailable(why) from None

    async def _serve_review(self) -> pb.Result:
        hub = self._seat.running()
        await self._cluster.operations.current_metadata()
        await self._review_users(hub)
        await hub.do(_nothing(), confirms=True)  # Each round begins with the deleted users.
        if not await self._changes.until(lambda: not self._orphans, LAPSED_S):
            raise unavailable("the queues of deleted users are being deleted")
        return pb.Result()

    async def _clear_deleted_users(self, _: CatalogReplica) -> None:
        """Find the deletions that happened while no hub was running, which `_note_deleted` missed."""
        view, reviewed = self._view, None
        try:
            while True:
                while view.policy is reviewed:
                    await view.changed()
                with suppress(StreamlogError):
                    policy = view.policy
                    await self._review_users(self._seat.running())
                    reviewed = policy
                await asyncio.sleep(PAUSE_S)
        finally:
            self._is_up_to_date = False

    async def _review_users(self, hub: Hub) -> None:
        owners = {*hub.state.shares.holdings(), *(each.owner for each in self._owned_queues())}
        unknown = owners - self._view.policy.users.keys()
        gone = sorted(each for each in unknown if each and not each.startswith(OIDC))
        if gone or not self._is_up_to_date:
            await self._cluster.operations.current_metadata()  # They may be new users.
            self._is_up_to_date = self._seat.hub is hub
            self._note_deleted([each for each in gone if each not in self._view.policy.users])

    def _note_deleted(self, users: Collection[str]) -> None:
        # A node that is catching up sees old deletions, after which the users may have returned.
        if users and self._is_up_to_date and self._seat.hub:
            names, holders = {*users}, self._seat.hub.state.shares.holdings()
            self._seat.hub.deleted_users |= {each: None for each in users if each in holders}
            self._orphans |= {each: None for each in self._owned_queues() if each.owner in names}
            self._changes.notify()

    def _owned_queues(self) -> list[Queue]:
        return [each for each in self._mirror.topology.queues.values() if each.ends_with_owner]

    async def _delete_orphans(self, _: CatalogReplica) -> None:
        while True:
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
