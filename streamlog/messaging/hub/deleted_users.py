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
from streamlog.messaging.catalog.leader import LEASE_LAPSED_S
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.rows import HubWork
from streamlog.messaging.hub.runner import HubRunner
from streamlog.messaging.transport.hub_client import HubClients
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.v1.catalog_pb2 import ACTION_DELETE
from streamlog.messaging.waiting import ChangeSignal
from streamlog.model.access.entries import OIDC_PREFIX
from streamlog.model.cluster_version import VERSION_WITH_DELETED_USER_CHECKS
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import CatalogQueue, entry_key
from streamlog.partitions.leader_calls import PartitionLeaderCalls, leader_unavailable_error
from streamlog.partitions.partition import LocalPartition

PAUSE_S: Final = 0.1


class DeletedUserCleaner:
    """Removes the sessions of deleted users from this node's hubs.

    The node of the central hub also deletes those users' subscription queues and delay queues.
    """

    def __init__(
        self,
        runner: HubRunner,
        cluster: Cluster,
        hub_clients: HubClients,
        calls: PartitionLeaderCalls,
        mirror: CatalogMirror,
    ) -> None:
        self._hub_runner = runner
        self._cluster = cluster
        self._view = cluster.view
        self._hub_clients = hub_clients
        self._mirror = mirror
        self._orphaned_queues: dict[CatalogQueue, None] = {}
        """The queues of deleted users, until they are deleted too."""
        self._change_signal = ChangeSignal()
        cluster.view.on_users_deleted(self._on_users_deleted)
        cluster.operations.user_creation_hooks.append(self._clean_up_before_creation)
        runner.background_tasks += [self._watch_for_missed_deletions, self._delete_orphaned_queues]
        calls.register(
            "ReviewUsers",
            pb.ReviewUsersRequest,
            lambda partition, _: self._serve_cleanup_request(partition),
        )

    async def _clean_up_before_creation(self, users: Sequence[str]) -> None:
        """Make all hubs remove the data of deleted users, before any new user is created."""
        directory = self._hub_clients.directory
        if directory.central_topic.known_topic is None or not self._view.has_cluster_version(
            VERSION_WITH_DELETED_USER_CHECKS
        ):
            return
        await self._cluster.operations.fetch_current_metadata()
        if all(user in self._view.policy.users for user in users):
            return  # Changing a password must not depend on a hub.
        await self._hub_clients.wait_for_cleanup(directory.hub_numbers, "a user")

    async def _serve_cleanup_request(self, partition: LocalPartition) -> pb.Result:
        hub = self._hub_runner.running_hub(partition)
        await self._cluster.operations.fetch_current_metadata()
        await self._find_deleted_owners(hub)
        await hub.run_in_round(
            _no_work(), confirms=True
        )  # Each round begins with the deleted users.
        if not await self._change_signal.wait_until(
            lambda: hub.number or not self._orphaned_queues, LEASE_LAPSED_S
        ):
            raise leader_unavailable_error("the queues of deleted users are being deleted")
        return pb.Result()

    async def _watch_for_missed_deletions(self, hub: Hub) -> None:
        """Find the users that were deleted while no hub was running, which `_on_users_deleted` missed."""
        view = self._view
        reviewed_policy = None
        while True:
            while view.policy is reviewed_policy:
                await view.wait_for_change()
            with suppress(StreamlogError):
                policy = view.policy
                await self._find_deleted_owners(hub)
                reviewed_policy = policy
            await asyncio.sleep(PAUSE_S)

    async def _find_deleted_owners(self, hub: Hub) -> None:
        """Schedule the cleanup of each user that owns something at a hub, but no longer exists."""
        owners = {
            *hub.state.session_limit.holdings(),
            *(queue.owner for queue in self._owned_queues(hub)),
        }
        unknown_owners = owners - self._view.policy.users.keys()
        missing_users = sorted(
            owner for owner in unknown_owners if owner and not owner.startswith(OIDC_PREFIX)
        )
        if missing_users or not hub.is_user_metadata_current:
            await self._cluster.operations.fetch_current_metadata()  # They may be new users.
            hub.is_user_metadata_current = True
            self._on_users_deleted(
                [user for user in missing_users if user not in self._view.policy.users]
            )

    def _on_users_deleted(self, users: Collection[str]) -> None:
        # A node that is catching up sees old deletions, after which the users may have returned.
        for hub in [
            hub for hub in self._hub_runner.hubs.values() if users and hub.is_user_metadata_current
        ]:
            user_names = {*users}
            session_owners = hub.state.session_limit.holdings()
            hub.deleted_users |= {user: None for user in users if user in session_owners}
            self._orphaned_queues |= {
                queue: None for queue in self._owned_queues(hub) if queue.owner in user_names
            }
            self._change_signal.notify()

    def _owned_queues(self, hub: Hub) -> list[CatalogQueue]:
        queues = self._mirror.topology.queues.values() if hub.number == CENTRAL_HUB else ()
        return [queue for queue in queues if queue.is_deleted_with_owner]

    async def _delete_orphaned_queues(self, hub: Hub) -> None:
        while hub.number == CENTRAL_HUB:
            await self._change_signal.wait_until(lambda: self._orphaned_queues)
            existing_entry = self._mirror.topology.entries.get(
                entry_key(queue := next(iter(self._orphaned_queues)))
            )
            try:
                if (
                    isinstance(existing_entry, CatalogQueue)
                    and existing_entry.queue_id == queue.queue_id
                ):
                    await self._mirror.execute(ACTION_DELETE, queue)
                del self._orphaned_queues[queue]
                self._change_signal.notify()
            except StreamlogError:
                await asyncio.sleep(PAUSE_S)


def _no_work() -> HubWork[None]:
    yield
