"""Creates and removes this node's replicas of partitions, as the metadata places them.

Rules:
1. A replica that was once created here and is now missing has lost data. It is not recreated,
because it would vote without remembering its earlier votes. It is reported, and stays out until the
metadata places a replica with a new id here. `LocalState.created_through` shows which replicas were
created.
2. A replica that exists but may have forgotten its votes (`ReplicaLog.lost`) is reported too. It is
removed when a replacement is placed here, but only after a committed configuration of its Raft
group has added the replacement (`committed_members`). Until then the rest of its log may be needed.
3. A replica is removed only because of a committed record: its topic was deleted, its move away was
settled, or rule 2 applies. A group that the metadata does not know is left alone and reported.
4. Nothing is done until the metadata is replayed up to `created_through`. Everything below that
offset, including removals, was carried out before the restart.
5. If part of the journal was unreadable, the node may have forgotten a creation that `LocalState`
does not cover yet. Every replica that should be here and is missing is then treated as lost (rule
1). This is evaluated once this start's registration is applied, because everything that was carried
out earlier precedes that record in the metadata log.
6. If a replica is placed on a node that still has an older replica of the same partition, it is
created after the older one is gone. `LocalState.waiting` records that it is not lost meanwhile.

Creations run CREATIONS_CONCURRENT at a time, so that they share journal flushes. `created_through`
is saved per round, after its creations and also before its removals. Otherwise a crash after a
removal could leave a state in which the removed replica is still expected here.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Final

from replication.background import is_defect
from replication.group import GroupHost, ReplicatedGroup
from replication.intervals import gather_bounded
from replication.types import GroupCreation, GroupId, Position, Replica, ReplicaId
from streamlog.cluster.committed_members import Members
from streamlog.cluster.forwarding import Forwarding
from streamlog.cluster.local_state import LocalStateFile
from streamlog.cluster.membership_rules import Identity
from streamlog.cluster.metadata.records import (
    PartitionsAdded,
    PartitionsReassigned,
    PartitionsSettled,
    Record,
    RenewReplica,
    TopicCreated,
    TopicDeleted,
)
from streamlog.cluster.metadata.state import MetadataState, Partition, Topic
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import MAILBOXES, is_internal

CREATIONS_CONCURRENT: Final = 128
RETRY_PAUSE_MS: Final = 500
RENEW_TIMEOUT_MS: Final = 5_000
LEAD_PAUSE_MS: Final = 20
"""The pause before creating the replicas that will lead. Nodes learn of a creation a few ms apart,
and a candidate whose voters do not exist yet loses an election timeout.
"""
CREATION_MS: Final = 5
"""The head start that a preferred leader gets in the first election, per replica created in a round.

Without it, the fastest node would lead all partitions of a large topic and keep the other nodes
busy.
"""
KIND: Final = "partition"

_log = logging.getLogger(__name__)


class LocalReplicas:
    """Keeps this node's replicas in line with the applied metadata.

    Implements replication.runtime.applied.AppliedListener.
    """

    def __init__(
        self,
        identity: Identity,
        host: GroupHost,
        local: LocalStateFile,
        members_of: Callable[[Sequence[GroupId]], Awaitable[Members]],
        is_registered: Callable[[], bool],
    ) -> None:
        """`members_of` asks group leaders for their members (see CommittedMembers.of).
        `is_registered` returns whether the applied metadata contains this start's registration.
        """
        self._identity, self._host, self._local = identity, host, local
        self._members_of, self._is_registered = members_of, is_registered
        self._state: MetadataState | None = None
        self._end = Position(0)
        self._touched: dict[int, None] = {}
        self._everything = True
        self._wake = asyncio.Event()
        self._by_topic: dict[int, dict[GroupId, None]] = {}
        self._lost: dict[GroupId, Partition] = {}
        self._unknown: dict[GroupId, None] = {}
        self._waiting: dict[GroupId, ReplicaId] = {}
        """The replicas that are placed on this node but must not be created yet, by Raft group."""
        self._gone: dict[GroupId, ReplicaId] = {}
        """The replicas whose creation a damaged journal forgot, by Raft group.

        They once existed on this node, but the store has their predecessors instead.
        """
        self._listeners: list[Callable[[], None]] = []
        self._removal_listeners: list[Callable[[GroupId], None]] = []

    @property
    def lost(self) -> Sequence[Partition]:
        """Partitions whose replica here is missing or may have forgotten its votes.

        These replicas do not participate in their groups.
        """
        return tuple(
            partition
            for group_id, partition in self._lost.items()
            if (hosted := self._host.groups.get(group_id)) is None
            or hosted.log.lost
            or group_id in self._gone
        )

    @property
    def to_renew(self) -> Sequence[tuple[Partition, ReplicaId]]:
        """The lost partitions that have no replacement here yet, each with the lost replica's id."""
        found: list[tuple[Partition, ReplicaId]] = []
        for partition in self.lost:
            wanted, hosted = self._own(partition), self._host.groups.get(partition.group_id)
            if wanted is None:
                continue
            gone = self._gone.get(partition.group_id)
            if hosted is None or wanted.replica_id in {_hosted_id(hosted), gone}:
                found.append((partition, wanted.replica_id))
        return found

    async def renew_lost(self, forwarding: Forwarding) -> None:
        """Ask the metadata to place new replicas that replace the lost ones."""
        for partition, replica_id in self.to_renew:
            command = RenewReplica(partition.topic_id, partition.number, replica_id)
            try:
                await forwarding.execute(command, RENEW_TIMEOUT_MS)
            except StreamlogError as error:
                _log.info("renewal_postponed", extra={"reason": str(error)})
                return

    def on_changed(self, listener: Callable[[], None]) -> None:
        """Call `listener` whenever replicas were created or removed on this node, or topics changed.

        If the metadata log was damaged, a replica can be here before its topic is known.
        """
        self._listeners.append(listener)

    def on_removed(self, listener: Callable[[GroupId], None]) -> None:
        """Call `listener` with the Raft group of each replica that this node has tried to remove."""
        self._removal_listeners.append(listener)

    def records_applied(
        self, records: Sequence[tuple[Position, Record]], state: MetadataState, end: Position
    ) -> None:
        self._state, self._end = state, end
        for _, record in records:
            match record:
                case TopicCreated() | PartitionsAdded() | TopicDeleted():
                    self._touched[record.topic_id] = None
                case PartitionsReassigned():
                    self._touched.update((each.topic_id, None) for each in record.reassignments)
                case PartitionsSettled():
                    self._touched.update((topic_id, None) for topic_id, _ in record.partitions)
        if self._touched or self._everything:
            self._wake.set()

    def state_replaced(self, state: MetadataState, end: Position) -> None:
        self._state, self._end = state, end
        self._everything = True
        self._wake.set()

    async def run(self) -> None:
        """Create and remove replicas as the metadata changes, until cancelled."""
        for group_id, group in self._host.groups.items():
            if group.creation.kind == KIND:
                self._by_topic.setdefault(group.creation.topic_id, {})[group_id] = None
        while True:
            await self._wake.wait()
            self._wake.clear()
            local = self._local.state
            if self._state is None or self._end < local.created_through:
                continue
            if local.creations_forgotten and not self._is_registered():
                continue
            if not await self._round(self._state, self._end):
                await asyncio.sleep(RETRY_PAUSE_MS / 1_000)
                self._wake.set()

    async def _round(self, state: MetadataState, end: Position) -> bool:
        """Reconcile the changed topics with `state`. Return False if work remains."""
        touched, everything = self._touched, self._everything
        self._touched, self._everything = {}, False
        if everything:
            touched = dict.fromkeys((*state.topics, *self._by_topic))
            self._waiting.clear()
            self._gone.clear()
        creations, removals, replacements = self._due(state, touched)
        for group_id, lost in list(self._lost.items()):
            if not self._is_still_lost(state, lost):
                del self._lost[group_id]
        waiting = await self._schedule_replacements(replacements, creations, removals)
        if not creations and not removals:
            self._notify_changed()
            if self._local.state.creations_forgotten:
                await self._save(end, ())
            return not waiting
        # Remove first, because a new replica may replace an older one on this node.
        if removals:
            await self._save(end, creations)
        failures = await self._carry_out([partial(self._remove, *each) for each in removals])
        for listener in self._removal_listeners:
            for _, group_id in removals:
                listener(group_id)
        if removals:
            self._notify_changed()
        followed = [each for each in creations if not self._shall_lead(each)]
        led = [each for each in creations if self._shall_lead(each)]
        round_ms = CREATION_MS * len(creations)
        failures += await self._carry_out([partial(self._create, p, round_ms) for p in followed])
        if any(len(each.replicas) > 1 for each in led if each.version == 0):
            await asyncio.sleep(LEAD_PAUSE_MS / 1_000)
        failures += await self._carry_out([partial(self._create, each) for each in led])
        self._notify_changed()
        if failures:
            _log.error(
                "replicas_not_changed",
                extra={
                    "failed": len(failures),
                    "due": len(creations) + len(removals),
                    "reason": str(failures[0]),
                },
            )
            self._touched.update(touched)
            self._everything = self._everything or everything
            return False
        await self._save(end, ())
        return not waiting

    async def _schedule_replacements(
        self,
        replacements: Sequence[Partition],
        creations: list[Partition],
        removals: list[tuple[int, GroupId]],
    ) -> bool:
        """Schedule the replacement of each lost replica whose group has added its successor.

        This extends `creations` and `removals`. Return True if some replacements must still wait.
        """
        if not replacements:
            return False
        members = await self._members_of([each.group_id for each in replacements])
        waiting = False
        for partition in replacements:
            replica = self._own(partition)
            assert replica is not None
            if replica.replica_id in members.get(partition.group_id, ()):
                removals.append((partition.topic_id, partition.group_id))
                creations.append(partition)
                self._waiting.pop(partition.group_id, None)
                # Between the removal and the creation, the new replica must not count as lost.
                self._lost.pop(partition.group_id, None)
            else:
                self._touched[partition.topic_id] = None
                waiting = True
        return waiting

    async def _save(self, end: Position, due: Sequence[Partition]) -> None:
        """Save that the metadata below `end` is carried out, except for deferred creations and `due`."""
        waiting = dict(self._waiting)
        for partition in due:
            newest = self._newest(partition)
            assert newest is not None
            waiting[partition.group_id] = newest.replica_id
        await self._local.save(
            created_through=end,
            waiting=tuple(sorted(waiting.items())),
            creations_forgotten=False,
        )

    def _notify_changed(self) -> None:
        for listener in self._listeners:
            listener()

    def _due(
        self, state: MetadataState, touched: dict[int, None]
    ) -> tuple[list[Partition], list[tuple[int, GroupId]], list[Partition]]:
        """Return the creations, removals and replacements of lost replicas for these topics."""
        creations: list[Partition] = []
        removals: list[tuple[int, GroupId]] = []
        replacements: list[Partition] = []
        local = self._local.state
        not_yet_here = dict(local.waiting) | self._waiting
        for topic_id in touched:
            topic = state.topics.get(topic_id)
            wanted: dict[GroupId, None] = {}
            for partition in topic.partitions if topic else ():
                group_id = partition.group_id
                hosted = self._host.groups.get(group_id)
                newest, own = self._newest(partition), self._own(partition)
                self._waiting.pop(group_id, None)
                self._gone.pop(group_id, None)
                was_here = newest is not None and (
                    local.creations_forgotten
                    or (
                        partition.placed_offset(newest) < local.created_through
                        and not_yet_here.get(group_id) != newest.replica_id
                    )
                )
                if hosted is not None and self._is_needed(partition, hosted):
                    wanted[group_id] = None
                    replaced = newest is not None and newest.replica_id != _hosted_id(hosted)
                    if newest is not None and replaced and was_here:
                        self._gone[group_id] = newest.replica_id
                    elif newest is not None and replaced:
                        self._waiting[group_id] = newest.replica_id
                    if own is not None and (hosted.log.lost or group_id in self._gone):
                        self._report_lost(partition)
                        if own.replica_id == self._waiting.get(group_id):
                            replacements.append(partition)
                    continue
                if newest is None:
                    continue
                is_leaving = newest in partition.leaving
                if was_here or partition.initial_membership(newest) is None:
                    if not is_leaving:
                        self._report_lost(partition)
                elif is_leaving and not partition.is_initial_member(newest):
                    self._waiting[group_id] = newest.replica_id  # it may become desired again
                else:
                    creations.append(partition)
            for group_id in self._by_topic.get(topic_id, {}):
                if group_id in wanted:
                    continue
                if topic is None:
                    self._waiting.pop(group_id, None)
                if self._is_obsolete(state, topic, group_id):
                    removals.append((topic_id, group_id))
                else:
                    self._report_unknown(group_id)
        return creations, removals, replacements

    async def _carry_out(self, actions: Sequence[Callable[[], Awaitable[None]]]) -> list[Exception]:
        """Run the actions with bounded concurrency, and return their errors."""

        async def failure_of(action: Callable[[], Awaitable[None]]) -> Exception | None:
            try:
                await action()
            except Exception as error:
                if is_defect(error) and not isinstance(error, OSError):
                    raise
                return error
            return None

        attempts = [partial(failure_of, action) for action in actions]
        failures = await gather_bounded(attempts, CREATIONS_CONCURRENT)
        return [failure for failure in failures if failure is not None]

    def _own(self, partition: Partition) -> Replica | None:
        """Return the partition's desired replica in this data directory, if there is one."""
        replica = partition.replica_on(self._identity.node_id)
        if replica is None or replica.directory_id != self._identity.directory_id:
            return None
        return replica

    def _newest(self, partition: Partition) -> Replica | None:
        """Return the newest replica placed in this data directory, whether desired or leaving."""
        here = [
            each
            for each in (*partition.replicas, *partition.leaving)
            if (each.node_id, each.directory_id)
            == (self._identity.node_id, self._identity.directory_id)
        ]
        return max(here, key=lambda each: each.replica_id, default=None)

    def _is_obsolete(self, state: MetadataState, topic: Topic | None, group_id: GroupId) -> bool:
        """Return whether a committed record shows that the local replica is no longer needed.

        Absence from the metadata is not enough, because a replica can exist before its record is
        replayed.
        """
        if topic is None:
            return group_id < state.next_group_id
        hosted = self._host.groups[group_id]
        if hosted.creation.partition >= len(topic.partitions):
            return False
        partition = topic.partitions[hosted.creation.partition]
        return partition.group_id == group_id and _hosted_id(hosted) < partition.next_replica_id

    def _is_still_lost(self, state: MetadataState, lost: Partition) -> bool:
        """Return whether the lost replica is still here, or is still the desired one here."""
        if lost.group_id in self._host.groups:
            return lost.group_id in self._gone or self._host.groups[lost.group_id].log.lost
        topic = state.topics.get(lost.topic_id)
        if topic is None or lost.number >= len(topic.partitions):
            return False
        return self._own(topic.partitions[lost.number]) == self._own(lost)

    @staticmethod
    def _is_needed(partition: Partition, hosted: ReplicatedGroup) -> bool:
        """Return whether the local replica is desired, or is leaving and may still be needed."""
        own = _hosted_id(hosted)
        return any(each.replica_id == own for each in (*partition.replicas, *partition.leaving))

    def _shall_lead(self, partition: Partition) -> bool:
        """Return whether this node is the preferred leader of a partition that has never moved."""
        return partition.version == 0 and partition.preferred_leader == self._identity.node_id

    async def _create(self, partition: Partition, round_ms: int = 0) -> None:
        topic = None if self._state is None else self._state.topics.get(partition.topic_id)
        if topic is None:
            return  # It was deleted meanwhile, and its replicas must not differ in their creation.
        local = self._newest(partition)
        assert local is not None
        membership = partition.initial_membership(local)
        assert membership is not None
        creation = GroupCreation(
            partition.group_id,
            membership,
            local.replica_id,
            KIND,
            partition.topic_id,
            partition.number,
            freed_by_snapshots=is_internal(topic.name) and topic.name != MAILBOXES,
            slot_bits=topic.slot_bits,
        )
        awaits_leader = (
            partition.version == 0 and partition.preferred_leader in self._host.live_nodes()
        )
        await self._host.create(
            creation,
            campaign=self._shall_lead(partition),
            election_delay_ms=round_ms if awaits_leader else 0,
        )
        self._by_topic.setdefault(partition.topic_id, {})[partition.group_id] = None

    async def _remove(self, topic_id: int, group_id: GroupId) -> None:
        await self._host.remove(group_id)
        groups = self._by_topic[topic_id]
        del groups[group_id]
        if not groups:
            del self._by_topic[topic_id]

    def _report_lost(self, partition: Partition) -> None:
        """Record that the partition's local replica is lost, and log that the first time."""
        known = partition.group_id in self._lost
        self._lost[partition.group_id] = partition
        if known:
            return
        note = "the replica is not recreated, because a blank replica must not vote"
        if partition.group_id in self._host.groups:
            note = "part of the journal cannot be read, and it may have held a vote"
        if len(partition.replicas) + len(partition.leaving) == 1:
            note += (
                ". It is the only replica. Run `streamlog partition force-recover` to continue with"
                " what is left"
            )
        else:
            note += ". The other replicas are asked to add a replacement"
        _log.error(
            "replica_lost",
            extra={
                "topic_id": partition.topic_id,
                "partition": partition.number,
                "group": partition.group_id,
                "note": note,
            },
        )

    def _report_unknown(self, group_id: GroupId) -> None:
        if group_id not in self._unknown:
            self._unknown[group_id] = None
            # This is normal after a crash during creations, until their record is replayed.
            _log.info("group_unknown", extra={"group": group_id})


def _hosted_id(hosted: ReplicatedGroup) -> ReplicaId:
    return hosted.creation.local_replica_id
