"""Keeps one node's copy of the catalog, and sends that node's commands to the catalog's leader."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf
from typing import Final

from replication.ports import Worker
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.messaging.catalog.leader import LEASE_S, POLL_S
from streamlog.messaging.catalog.state import decode_entry, encode_entry
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.messaging.waiting import Changes, retrying
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import Entry, Member, key_of
from streamlog.partitions.leader_calls import LeaderCalls, unavailable
from streamlog.storage.disk_space import DiskSpace

RETRY_S: Final = 0.1
LEAVE_S: Final = 1.0


class Mirror:
    """A node's copy of the catalog.

    While `is_current` is true, the copy has every change that was confirmed to any client.
    """

    def __init__(
        self,
        node_id: int,
        topic: InternalTopic,
        calls: LeaderCalls,
        worker: Worker,
        space: DiskSpace,
    ) -> None:
        self._topic, self._calls, self._worker, self._space = topic, calls, worker, space
        self.caller = pb.Caller(node=node_id)
        self.topology, self.version = Topology(), 0
        self.changes = Changes()
        self.watchers: list[Callable[[Entry | None, Entry | None], None]] = []
        """Callbacks that get the old and the new form of each entry that has changed."""
        self._now_s, self._lease_end_s = asyncio.get_running_loop().time, -inf
        self.current_since_s = inf
        """The event loop's time at which the node last got a lease after being without one."""
        self.full_nodes, self.nodes_with_room = set[int](), set[int]()
        """The nodes whose disks are full, and those with free space.

        Both are empty if no disk is full.
        """

    def has_member(self, member: int) -> bool:
        """Return whether the node's process with this id is registered in the catalog."""
        return key_of(Member(member)) in self.topology.entries

    @property
    def is_current(self) -> bool:
        """Whether the node has a lease from the catalog's leader, and so may route messages."""
        return self._now_s() < self._lease_end_s

    async def current(self) -> Topology:
        """Wait until this node has a lease, and return its copy of the catalog.

        Raises REQUEST_TIMED_OUT.
        """

        async def attempt() -> None:
            await self._topic.ensured()
            if not await self.changes.until(lambda: self.is_current, LEASE_S):
                raise unavailable("this node cannot reach the leader of the messaging catalog")

        while not self.is_current:
            await retrying(attempt)
        return self.topology

    async def execute(self, action: pb.Action, entry: Entry | None = None) -> bool:
        """Run a command at the leader, and return whether it has changed anything.

        This node's copy includes the change when the call returns.
        """
        data = b"" if entry is None else encode_entry(entry)

        async def attempt() -> bool:
            outcome = await self._send(action, data)
            await self.reach(outcome.version)
            return outcome.changed

        return await retrying(attempt)

    async def reach(self, version: int) -> None:
        """Wait until the copy has at least this version."""
        await self.changes.until(lambda: self.version >= version)

    async def _send(self, action: pb.Action, entry: bytes) -> pb.Outcome:
        to = (await self._topic.ensured()).topic_id, 0
        command = pb.Command(caller=self.caller, action=action, entry=entry)
        try:
            return await self._calls.call(to, "ChangeCatalog", command, pb.Outcome)
        except BaseException as error:
            if not isinstance(error, StreamlogError) or error.reason.info.indefinite:
                self.caller.epoch += 1
            raise

    async def follow(self, topic_id: int) -> None:
        """Poll the leader for changes and renew the lease, until this is cancelled."""
        while True:
            asked_s = self._now_s()
            waits = asked_s + 2 * POLL_S < self._lease_end_s
            request = pb.FollowRequest(caller=self.caller, version=self.version, waits=waits)
            request.is_disk_full = self._space.is_full
            try:
                news = await self._calls.call(
                    (topic_id, 0), "FollowCatalog", request, pb.FollowResponse
                )
            except StreamlogError:
                await asyncio.sleep(RETRY_S)
                continue
            if news.snapshot:
                await self._replace(pb.Change.FromString(news.snapshot))
            for change in news.changes:
                self._apply(change)
            self.full_nodes, self.nodes_with_room = {*news.full_nodes}, {*news.nodes_with_room}
            if not self.is_current:
                self.current_since_s = self._now_s()
            self._lease_end_s = asked_s + LEASE_S
            self.changes.notify()

    async def leave(self) -> None:
        """Deregister this node, so that other nodes need not wait for its lease.

        Cancel `follow` first.
        """

        async def attempt() -> None:
            await self._send(pb.ACTION_DELETE, encode_entry(Member(self.caller.member)))

        was_current, self._lease_end_s = self.is_current, -inf
        if was_current:
            with suppress(StreamlogError):
                await retrying(attempt, LEAVE_S)

    def _apply(self, change: pb.Change) -> None:
        topology = self.topology
        changed: list[tuple[Entry | None, Entry | None]]
        changed = [(topology.remove(key), None) for key in change.removed]
        changed += [(topology.put(each), each) for each in map(decode_entry, change.put)]
        self._announce(change.version, changed)

    async def _replace(self, snapshot: pb.Change) -> None:
        before = self.topology.entries
        self.topology = await self._worker.run(partial(Topology, map(decode_entry, snapshot.put)))
        after = self.topology.entries
        self._announce(snapshot.version, [(before.get(k), after.get(k)) for k in before | after])

    def _announce(self, version: int, changed: list[tuple[Entry | None, Entry | None]]) -> None:
        self.version = version
        for old, new in changed:
            for watcher in self.watchers if old != new else ():
                watcher(old, new)
