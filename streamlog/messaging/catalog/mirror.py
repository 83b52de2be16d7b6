"""Keeps one node's copy of the catalog, and sends that node's commands to the catalog's leader."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Final

from replication.ports import ComputeWorker
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.messaging.catalog.leader import LEASE_S, POLL_S
from streamlog.messaging.catalog.state import decode_entry, encode_entry
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.messaging.waiting import ChangeSignal, retrying
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import CatalogEntry, CatalogMember, entry_key
from streamlog.partitions.leader_calls import PartitionLeaderCalls, leader_unavailable_error
from streamlog.storage.disk_space import DiskSpace

RETRY_S: Final = 0.1
LEAVE_TIMEOUT_S: Final = 1.0


class CatalogMirror:
    """A node's copy of the catalog.

    While `is_current` is true, the copy has every change that was confirmed to any client.
    """

    def __init__(
        self,
        node_id: int,
        topic: InternalTopic,
        calls: PartitionLeaderCalls,
        worker: ComputeWorker,
        space: DiskSpace,
    ) -> None:
        self._topic = topic
        self._calls = calls
        self._worker = worker
        self._disk_space = space
        self.caller = pb.Caller(node=node_id)
        self.topology = Topology()
        self.version = 0
        self.changes = ChangeSignal()
        self.watchers: list[Callable[[CatalogEntry | None, CatalogEntry | None], None]] = []
        """Callbacks that get the old and the new form of each catalog entry that has changed.

        The old form is None for a new entry, and the new form is None for a removed one.
        """
        self.monotonic_s = asyncio.get_running_loop().time
        self._lease_end_s = -inf
        self.lease_held_since_s = inf
        """The event loop's time at which the node last got a lease after being without one."""
        self.full_nodes, self.nodes_with_disk_space = set[int](), set[int]()
        """The nodes whose disks are full, and those with free space.

        Both are empty if no disk is full.
        """

    def has_member(self, member: int) -> bool:
        """Return whether the catalog lists a node process with this member id."""
        return entry_key(CatalogMember(member)) in self.topology.entries

    @property
    def is_current(self) -> bool:
        """Whether the node has a lease from the catalog's leader, and so may route messages."""
        return self.monotonic_s() < self._lease_end_s

    async def wait_until_current(self) -> Topology:
        """Wait until this node has a lease, and return its copy of the catalog.

        Raises REQUEST_TIMED_OUT.
        """

        async def attempt() -> None:
            await self._topic.get_or_create()
            if not await self.changes.wait_until(lambda: self.is_current, LEASE_S):
                raise leader_unavailable_error(
                    "this node cannot reach the leader of the messaging catalog"
                )

        while not self.is_current:
            await retrying(attempt)
        return self.topology

    async def execute(self, action: pb.Action, entry: CatalogEntry | None = None) -> bool:
        """Have the catalog's leader run a command, and return whether the catalog has changed.

        This node's copy includes the change when the call returns.
        """
        encoded_entry = b"" if entry is None else encode_entry(entry)

        async def attempt() -> bool:
            outcome = await self._send_command(action, encoded_entry)
            await self.wait_for_version(outcome.version)
            return outcome.changed

        return await retrying(attempt)

    async def wait_for_version(self, version: int) -> None:
        """Wait until this node's copy of the catalog has reached this version."""
        await self.changes.wait_until(lambda: self.version >= version)

    async def _send_command(self, action: pb.Action, encoded_entry: bytes) -> pb.Outcome:
        catalog_partition = (await self._topic.get_or_create()).topic_id, 0
        command = pb.Command(caller=self.caller, action=action, entry=encoded_entry)
        try:
            return await self._calls.call(catalog_partition, "ChangeCatalog", command, pb.Outcome)
        except BaseException as error:
            if not isinstance(error, StreamlogError) or error.reason.info.indefinite:
                self.caller.epoch += 1
            raise

    async def follow_leader(self, topic_id: int) -> None:
        """Poll the leader for changes and renew the lease, until this is cancelled."""
        while True:
            requested_at_s = self.monotonic_s()
            may_long_poll = requested_at_s + 2 * POLL_S < self._lease_end_s
            request = pb.FollowRequest(
                caller=self.caller, version=self.version, waits=may_long_poll
            )
            request.is_disk_full = self._disk_space.is_full
            try:
                response = await self._calls.call(
                    (topic_id, 0), "FollowCatalog", request, pb.FollowResponse
                )
            except StreamlogError:
                await asyncio.sleep(RETRY_S)
                continue
            if response.snapshot:
                await self._install_snapshot(pb.Change.FromString(response.snapshot))
            for change in response.changes:
                self._apply_change(change)
            self.full_nodes = {*response.full_nodes}
            self.nodes_with_disk_space = {*response.nodes_with_room}
            if not self.is_current:
                self.lease_held_since_s = self.monotonic_s()
            self._lease_end_s = requested_at_s + LEASE_S
            self.changes.notify()

    async def leave(self) -> None:
        """Remove this node from the catalog, so that later changes need not wait for its lease to end.

        Cancel `follow_leader` first.
        """

        async def attempt() -> None:
            await self._send_command(
                pb.ACTION_DELETE, encode_entry(CatalogMember(self.caller.member))
            )

        was_current = self.is_current
        self._lease_end_s = -inf
        if was_current:
            with suppress(StreamlogError):
                await retrying(attempt, LEAVE_TIMEOUT_S)

    def _apply_change(self, change: pb.Change) -> None:
        topology = self.topology
        entry_changes: list[tuple[CatalogEntry | None, CatalogEntry | None]]
        entry_changes = [(topology.remove(key), None) for key in change.removed]
        entry_changes += [(topology.put(entry), entry) for entry in map(decode_entry, change.put)]
        self._notify_watchers(change.version, entry_changes)

    async def _install_snapshot(self, snapshot: pb.Change) -> None:
        old_entries = self.topology.entries
        self.topology = await self._worker.run(partial(Topology, map(decode_entry, snapshot.put)))
        new_entries = self.topology.entries
        self._notify_watchers(
            snapshot.version,
            [(old_entries.get(key), new_entries.get(key)) for key in old_entries | new_entries],
        )

    def _notify_watchers(
        self, version: int, entry_changes: list[tuple[CatalogEntry | None, CatalogEntry | None]]
    ) -> None:
        self.version = version
        for old_entry, new_entry in entry_changes:
            for watcher in self.watchers if old_entry != new_entry else ():
                watcher(old_entry, new_entry)
