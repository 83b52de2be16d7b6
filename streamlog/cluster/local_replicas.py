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

Creations run CONCURRENT_CREATIONS_MAX at a time, so that they share journal flushes. `created_through`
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
from streamlog.cluster.committed_members import MembersByGroup
from streamlog.cluster.forwarding import CommandForwarder
from streamlog.cluster.local_state import LocalStateFile
from streamlog.cluster.membership_rules import DirectoryIdentity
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
from streamlog.model.internal_topics import MAILBOXES_TOPIC, is_internal

CONCURRENT_CREATIONS_MAX: Final = 128
RETRY_PAUSE_MS: Final = 500
REPLACEMENT_REQUEST_TIMEOUT_MS: Final = 5_000
LEADER_CREATION_PAUSE_MS: Final = 20
"""The pause between creating this node's follower replicas and the replicas that will lead.

Nodes learn of a new partition a few ms apart. A candidate whose voters do not exist yet loses its
election, and has to wait for an election timeout.
"""
HEAD_START_PER_REPLICA_MS: Final = 5
"""How long a new follower delays its first election, for each replica that is created along with it.

The delay lets the preferred leader win. Without it, the fastest node would lead all partitions of
a large topic and keep the other nodes busy.
"""
PARTITION_GROUP_KIND: Final = "partition"

_log = logging.getLogger(__name__)


class LocalReplicas:
    """Creates and removes this node's partition replicas to match the placement in the metadata.

    Implements replication.runtime.applied.AppliedListener.
    """

    def __init__(
        self,
        identity: DirectoryIdentity,
        host: GroupHost,
        local: LocalStateFile,
        members_of: Callable[[Sequence[GroupId]], Awaitable[MembersByGroup]],
        is_registered: Callable[[], bool],
    ) -> None:
        """Take two callbacks. `members_of` asks the leaders of Raft groups for the committed members.

        `is_registered` returns whether this node has applied the registration of its current process.
        """
        self._identity = identity
        self._group_host = host
        self._local_state = local
        self._fetch_committed_members = members_of
        self._is_node_registered = is_registered
        self._state: MetadataState | None = None
        self._applied_metadata_offset = Position(0)
        self._changed_topic_ids: dict[int, None] = {}
        self._must_check_all_topics = True
        self._reconcile_needed = asyncio.Event()
        self._groups_by_topic: dict[int, dict[GroupId, None]] = {}
        self._lost_partitions: dict[GroupId, Partition] = {}
        self._reported_unknown_groups: dict[GroupId, None] = {}
        self._deferred_creations: dict[GroupId, ReplicaId] = {}
        """The replicas that are placed on this node but must not be created yet, by Raft group."""
        self._replicas_lost_from_journal: dict[GroupId, ReplicaId] = {}
        """The ids of the replicas that were lost because journal damage erased their creation, by Raft group.

        Each once existed on this node, but the disk now has an older replica of that partition instead.
        """
        self._change_listeners: list[Callable[[], None]] = []
        self._removal_listeners: list[Callable[[GroupId], None]] = []

    @property
    def lost_partitions(self) -> Sequence[Partition]:
        """The partitions whose local replica is missing, or may have lost its Raft votes to damage.

        These replicas do not participate in their Raft groups.
        """
        return tuple(
            partition
            for group_id, partition in self._lost_partitions.items()
            if (hosted_group := self._group_host.groups.get(group_id)) is None
            or hosted_group.log.lost
            or group_id in self._replicas_lost_from_journal
        )

    @property
    def replicas_to_replace(self) -> Sequence[tuple[Partition, ReplicaId]]:
        """The lost local replicas that have no replacement assigned yet, as (partition, replica id)."""
        lost_replicas: list[tuple[Partition, ReplicaId]] = []
        for partition in self.lost_partitions:
            desired_replica = self._desired_local_replica(partition)
            hosted_group = self._group_host.groups.get(partition.group_id)
            if desired_replica is None:
                continue
            lost_replica_id = self._replicas_lost_from_journal.get(partition.group_id)
            if hosted_group is None or desired_replica.replica_id in {
                _local_replica_id(hosted_group),
                lost_replica_id,
            }:
                lost_replicas.append((partition, desired_replica.replica_id))
        return lost_replicas

    async def request_replacements(self, forwarder: CommandForwarder) -> None:
        """Ask the metadata leader to assign this node a new replica for each one that it has lost."""
        for partition, replica_id in self.replicas_to_replace:
            command = RenewReplica(partition.topic_id, partition.number, replica_id)
            try:
                await forwarder.execute(command, REPLACEMENT_REQUEST_TIMEOUT_MS)
            except StreamlogError as error:
                _log.info("renewal_postponed", extra={"reason": str(error)})
                return

    def add_change_listener(self, listener: Callable[[], None]) -> None:
        """Call `listener` whenever replicas were created or removed on this node, or topics changed.

        If the metadata log was damaged, a replica can be here before its topic is known.
        """
        self._change_listeners.append(listener)

    def add_removal_listener(self, listener: Callable[[GroupId], None]) -> None:
        """Register `listener` to get the Raft group id after each attempt to remove a local replica."""
        self._removal_listeners.append(listener)

    def on_records_applied(
        self,
        records: Sequence[tuple[Position, Record]],
        state: MetadataState,
        applied_offset: Position,
    ) -> None:
        self._state = state
        self._applied_metadata_offset = applied_offset
        for _, record in records:
            match record:
                case TopicCreated() | PartitionsAdded() | TopicDeleted():
                    self._changed_topic_ids[record.topic_id] = None
                case PartitionsReassigned():
                    self._changed_topic_ids.update(
                        (reassignment.topic_id, None) for reassignment in record.reassignments
                    )
                case PartitionsSettled():
                    self._changed_topic_ids.update(
                        (topic_id, None) for topic_id, _ in record.partitions
                    )
        if self._changed_topic_ids or self._must_check_all_topics:
            self._reconcile_needed.set()

    def on_state_replaced(self, state: MetadataState, applied_offset: Position) -> None:
        self._state = state
        self._applied_metadata_offset = applied_offset
        self._must_check_all_topics = True
        self._reconcile_needed.set()

    async def run(self) -> None:
        """Create and remove replicas as the metadata changes, until cancelled."""
        for group_id, group in self._group_host.groups.items():
            if group.creation.kind == PARTITION_GROUP_KIND:
                self._groups_by_topic.setdefault(group.creation.topic_id, {})[group_id] = None
        while True:
            await self._reconcile_needed.wait()
            self._reconcile_needed.clear()
            local_state = self._local_state.state
            if self._state is None or self._applied_metadata_offset < local_state.created_through:
                continue
            if local_state.creations_forgotten and not self._is_node_registered():
                continue
            if not await self._reconcile_with_metadata(self._state, self._applied_metadata_offset):
                await asyncio.sleep(RETRY_PAUSE_MS / 1_000)
                self._reconcile_needed.set()

    async def _reconcile_with_metadata(
        self, state: MetadataState, applied_offset: Position
    ) -> bool:
        """Create and remove local replicas of the changed topics, to match the metadata `state`.

        Return False if something failed or must wait, so that the caller has to try again.
        """
        changed_topic_ids = self._changed_topic_ids
        should_check_all_topics = self._must_check_all_topics
        self._changed_topic_ids = {}
        self._must_check_all_topics = False
        if should_check_all_topics:
            changed_topic_ids = dict.fromkeys((*state.topics, *self._groups_by_topic))
            self._deferred_creations.clear()
            self._replicas_lost_from_journal.clear()
        creations, removals, replacements = self._plan_replica_changes(state, changed_topic_ids)
        for group_id, lost_partition in list(self._lost_partitions.items()):
            if not self._is_replica_still_lost(state, lost_partition):
                del self._lost_partitions[group_id]
        has_pending_replacements = await self._schedule_replacements(
            replacements, creations, removals
        )
        if not creations and not removals:
            self._notify_changed()
            if self._local_state.state.creations_forgotten:
                await self._save_progress(applied_offset, ())
            return not has_pending_replacements
        # Remove first, because a new replica may replace an older one on this node.
        if removals:
            await self._save_progress(applied_offset, creations)
        failures = await self._run_replica_changes(
            [partial(self._remove_replica, *removal) for removal in removals]
        )
        for listener in self._removal_listeners:
            for _, group_id in removals:
                listener(group_id)
        if removals:
            self._notify_changed()
        follower_creations = [
            partition for partition in creations if not self._is_initial_leader(partition)
        ]
        leader_creations = [
            partition for partition in creations if self._is_initial_leader(partition)
        ]
        election_delay_ms = HEAD_START_PER_REPLICA_MS * len(creations)
        failures += await self._run_replica_changes(
            [
                partial(self._create_replica, partition, election_delay_ms)
                for partition in follower_creations
            ]
        )
        if any(
            len(partition.replicas) > 1 for partition in leader_creations if partition.version == 0
        ):
            await asyncio.sleep(LEADER_CREATION_PAUSE_MS / 1_000)
        failures += await self._run_replica_changes(
            [partial(self._create_replica, partition) for partition in leader_creations]
        )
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
            self._changed_topic_ids.update(changed_topic_ids)
            self._must_check_all_topics = self._must_check_all_topics or should_check_all_topics
            return False
        await self._save_progress(applied_offset, ())
        return not has_pending_replacements

    async def _schedule_replacements(
        self,
        replacements: Sequence[Partition],
        creations: list[Partition],
        removals: list[tuple[int, GroupId]],
    ) -> bool:
        """Schedule the removal of lost replicas and the creation of their replacements.

        This extends `removals` and `creations`, but only for partitions whose Raft group has committed
        the replacement as a member. Return True if some replacements must still wait for that.
        """
        if not replacements:
            return False
        members_by_group = await self._fetch_committed_members(
            [partition.group_id for partition in replacements]
        )
        has_pending_replacements = False
        for partition in replacements:
            replica = self._desired_local_replica(partition)
            assert replica is not None
            if replica.replica_id in members_by_group.get(partition.group_id, ()):
                removals.append((partition.topic_id, partition.group_id))
                creations.append(partition)
                self._deferred_creations.pop(partition.group_id, None)
                # Between the removal and the creation, the new replica must not count as lost.
                self._lost_partitions.pop(partition.group_id, None)
            else:
                self._changed_topic_ids[partition.topic_id] = None
                has_pending_replacements = True
        return has_pending_replacements

    async def _save_progress(
        self, applied_offset: Position, due_creations: Sequence[Partition]
    ) -> None:
        """Record on disk that the replica changes below metadata offset `applied_offset` have been carried out.

        The deferred creations and the partitions in `due_creations` are recorded as not yet created.
        """
        pending_creations = dict(self._deferred_creations)
        for partition in due_creations:
            newest_replica = self._newest_local_replica(partition)
            assert newest_replica is not None
            pending_creations[partition.group_id] = newest_replica.replica_id
        await self._local_state.save(
            created_through=applied_offset,
            waiting=tuple(sorted(pending_creations.items())),
            creations_forgotten=False,
        )

    def _notify_changed(self) -> None:
        for listener in self._change_listeners:
            listener()

    def _plan_replica_changes(
        self, state: MetadataState, changed_topic_ids: dict[int, None]
    ) -> tuple[list[Partition], list[tuple[int, GroupId]], list[Partition]]:
        """Return which local replicas of the changed topics to create, remove, or replace as lost."""
        creations: list[Partition] = []
        removals: list[tuple[int, GroupId]] = []
        replacements: list[Partition] = []
        local_state = self._local_state.state
        pending_creations = dict(local_state.waiting) | self._deferred_creations
        for topic_id in changed_topic_ids:
            topic = state.topics.get(topic_id)
            needed_group_ids: dict[GroupId, None] = {}
            for partition in topic.partitions if topic else ():
                group_id = partition.group_id
                hosted_group = self._group_host.groups.get(group_id)
                newest_replica = self._newest_local_replica(partition)
                desired_replica = self._desired_local_replica(partition)
                self._deferred_creations.pop(group_id, None)
                self._replicas_lost_from_journal.pop(group_id, None)
                was_created_here = newest_replica is not None and (
                    local_state.creations_forgotten
                    or (
                        partition.metadata_offset_of_placement(newest_replica)
                        < local_state.created_through
                        and pending_creations.get(group_id) != newest_replica.replica_id
                    )
                )
                if hosted_group is not None and self._is_replica_needed(partition, hosted_group):
                    needed_group_ids[group_id] = None
                    is_replaced = (
                        newest_replica is not None
                        and newest_replica.replica_id != _local_replica_id(hosted_group)
                    )
                    if newest_replica is not None and is_replaced and was_created_here:
                        self._replicas_lost_from_journal[group_id] = newest_replica.replica_id
                    elif newest_replica is not None and is_replaced:
                        self._deferred_creations[group_id] = newest_replica.replica_id
                    if desired_replica is not None and (
                        hosted_group.log.lost or group_id in self._replicas_lost_from_journal
                    ):
                        self._report_lost_replica(partition)
                        if desired_replica.replica_id == self._deferred_creations.get(group_id):
                            replacements.append(partition)
                    continue
                if newest_replica is None:
                    continue
                is_leaving = newest_replica in partition.leaving
                if was_created_here or partition.initial_membership(newest_replica) is None:
                    if not is_leaving:
                        self._report_lost_replica(partition)
                elif is_leaving and not partition.is_initial_member(newest_replica):
                    self._deferred_creations[group_id] = (
                        newest_replica.replica_id
                    )  # it may become desired again
                else:
                    creations.append(partition)
            for group_id in self._groups_by_topic.get(topic_id, {}):
                if group_id in needed_group_ids:
                    continue
                if topic is None:
                    self._deferred_creations.pop(group_id, None)
                if self._is_replica_obsolete(state, topic, group_id):
                    removals.append((topic_id, group_id))
                else:
                    self._report_unknown_group(group_id)
        return creations, removals, replacements

    async def _run_replica_changes(
        self, actions: Sequence[Callable[[], Awaitable[None]]]
    ) -> list[Exception]:
        """Run replica creations or removals with bounded concurrency, and return their errors."""

        async def failure_of(action: Callable[[], Awaitable[None]]) -> Exception | None:
            try:
                await action()
            except Exception as error:
                if is_defect(error) and not isinstance(error, OSError):
                    raise
                return error
            return None

        attempts = [partial(failure_of, action) for action in actions]
        failures = await gather_bounded(attempts, CONCURRENT_CREATIONS_MAX)
        return [failure for failure in failures if failure is not None]

    def _desired_local_replica(self, partition: Partition) -> Replica | None:
        """Return the replica that the partition's assignment places in this data directory, or None."""
        replica = partition.replica_on(self._identity.node_id)
        if replica is None or replica.directory_id != self._identity.directory_id:
            return None
        return replica

    def _newest_local_replica(self, partition: Partition) -> Replica | None:
        """Return the partition's newest replica in this data directory, even if it is moving away."""
        local_replicas = [
            replica
            for replica in (*partition.replicas, *partition.leaving)
            if (replica.node_id, replica.directory_id)
            == (self._identity.node_id, self._identity.directory_id)
        ]
        return max(local_replicas, key=lambda replica: replica.replica_id, default=None)

    def _is_replica_obsolete(
        self, state: MetadataState, topic: Topic | None, group_id: GroupId
    ) -> bool:
        """Return whether the metadata proves that the local replica was deleted, moved away or replaced.

        Absence from the metadata is not enough, because a replica can exist before the record that
        created it is replayed.
        """
        if topic is None:
            return group_id < state.next_group_id
        hosted_group = self._group_host.groups[group_id]
        if hosted_group.creation.partition >= len(topic.partitions):
            return False
        partition = topic.partitions[hosted_group.creation.partition]
        return (
            partition.group_id == group_id
            and _local_replica_id(hosted_group) < partition.next_replica_id
        )

    def _is_replica_still_lost(self, state: MetadataState, lost_partition: Partition) -> bool:
        """Return whether a partition that was reported as lost still lacks a usable replica on this node.

        Return False once the lost replica is gone from both the disk and the partition's assignment.
        """
        if lost_partition.group_id in self._group_host.groups:
            return (
                lost_partition.group_id in self._replicas_lost_from_journal
                or self._group_host.groups[lost_partition.group_id].log.lost
            )
        topic = state.topics.get(lost_partition.topic_id)
        if topic is None or lost_partition.number >= len(topic.partitions):
            return False
        return self._desired_local_replica(
            topic.partitions[lost_partition.number]
        ) == self._desired_local_replica(lost_partition)

    @staticmethod
    def _is_replica_needed(partition: Partition, hosted_group: ReplicatedGroup) -> bool:
        """Return whether the metadata still lists the local replica, as assigned or as moving away."""
        local_replica_id = _local_replica_id(hosted_group)
        return any(
            replica.replica_id == local_replica_id
            for replica in (*partition.replicas, *partition.leaving)
        )

    def _is_initial_leader(self, partition: Partition) -> bool:
        """Return whether this node is the preferred leader of a partition that has never moved."""
        return partition.version == 0 and partition.preferred_leader == self._identity.node_id

    async def _create_replica(self, partition: Partition, election_delay_ms: int = 0) -> None:
        topic = None if self._state is None else self._state.topics.get(partition.topic_id)
        if topic is None:
            return  # It was deleted meanwhile, and its replicas must not differ in their creation.
        newest_replica = self._newest_local_replica(partition)
        assert newest_replica is not None
        membership = partition.initial_membership(newest_replica)
        assert membership is not None
        creation = GroupCreation(
            partition.group_id,
            membership,
            newest_replica.replica_id,
            PARTITION_GROUP_KIND,
            partition.topic_id,
            partition.number,
            freed_by_snapshots=is_internal(topic.name) and topic.name != MAILBOXES_TOPIC,
            slot_bits=topic.slot_bits,
        )
        should_wait_for_preferred_leader = (
            partition.version == 0 and partition.preferred_leader in self._group_host.live_nodes()
        )
        await self._group_host.create(
            creation,
            campaign=self._is_initial_leader(partition),
            election_delay_ms=election_delay_ms if should_wait_for_preferred_leader else 0,
        )
        self._groups_by_topic.setdefault(partition.topic_id, {})[partition.group_id] = None

    async def _remove_replica(self, topic_id: int, group_id: GroupId) -> None:
        await self._group_host.remove(group_id)
        groups = self._groups_by_topic[topic_id]
        del groups[group_id]
        if not groups:
            del self._groups_by_topic[topic_id]

    def _report_lost_replica(self, partition: Partition) -> None:
        """Record that the partition's local replica is lost, and log that the first time."""
        was_reported = partition.group_id in self._lost_partitions
        self._lost_partitions[partition.group_id] = partition
        if was_reported:
            return
        note = "the replica is not recreated, because a blank replica must not vote"
        if partition.group_id in self._group_host.groups:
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

    def _report_unknown_group(self, group_id: GroupId) -> None:
        if group_id not in self._reported_unknown_groups:
            self._reported_unknown_groups[group_id] = None
            # This is normal after a crash during creations, until their record is replayed.
            _log.info("group_unknown", extra={"group": group_id})


def _local_replica_id(hosted_group: ReplicatedGroup) -> ReplicaId:
    return hosted_group.creation.local_replica_id
