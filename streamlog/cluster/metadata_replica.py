"""Creates this node's replica of the metadata (Raft group 0), and replaces it if it is lost.

The replica is created once in the life of a data directory. It is lost if part of the journal was
unreadable, or if the whole directory is an old copy. A vote may then be missing, so the replica no
longer participates under its id.

The node registers again and reports the loss. A majority without the lost replica commits that
registration, which assigns the id of a new replica. Only then is the lost replica removed. The new
one starts as a learner, and votes once it has the log (`group_members`).

Without such a majority nothing is removed. The node waits and reports what an operator can do. It
continues after a forced recovery of the metadata (`streamlog cluster force-recover`), from what is
left either on this node or on another.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from replication.errors import StorageFailed
from replication.group import GroupHost, ReplicatedGroup
from replication.types import METADATA_GROUP, GroupCreation, Membership, Replica, ReplicaId
from streamlog.cluster.forwarding import CommandForwarder
from streamlog.cluster.local_state import PATH as LOCAL_STATE_PATH
from streamlog.cluster.local_state import RECOVERY_ADVICE as STATE_ADVICE
from streamlog.cluster.local_state import LocalStateFile
from streamlog.cluster.membership_rules import DirectoryIdentity
from streamlog.cluster.metadata.records import RegisterNode
from streamlog.cluster.metadata.state import BootstrapRecord
from streamlog.cluster.problems import NodeProblems, Problem
from streamlog.cluster.registration import FATAL_REASONS
from streamlog.model.errors import Reason, StreamlogError

METADATA_GROUP_KIND: Final = "metadata"
RETRY_PAUSE_MS: Final = 500
TIMEOUT_MS: Final = 2_000

_log = logging.getLogger(__name__)


class MetadataReplicaOpener:
    """Opens, creates or replaces this node's replica of the metadata at startup."""

    def __init__(
        self,
        identity: DirectoryIdentity,
        local: LocalStateFile,
        host: GroupHost,
        forwarding: CommandForwarder,
        registration: Callable[[int], RegisterNode],
        problems: NodeProblems,
    ) -> None:
        """Store the dependencies that are needed to open or replace the metadata replica.

        `registration` is a function that builds this node's RegisterNode command for a cluster id.
        """
        self._identity = identity
        self._local_state = local
        self._group_host = host
        self._forwarder = forwarding
        self._build_registration = registration
        self._problems = problems

    async def open(self, bootstrap_record: BootstrapRecord) -> ReplicatedGroup:
        """Return the replica, and create or replace it first if necessary.

        Raises StreamlogError, StorageFailed or OSError.
        """
        group = self._group_host.groups.get(METADATA_GROUP)
        local_state = self._local_state.state
        if group is None and local_state.metadata_group_created:
            raise StreamlogError(
                Reason.CORRUPT_LOG,
                f"the metadata of cluster {bootstrap_record.cluster_id:032x} was on this disk and is gone:"
                " start the node with an empty data directory and a node id that was never used",
            )
        if group.log.lost if group is not None else local_state.creations_forgotten:
            group = await self._recover_or_replace_replica(group, bootstrap_record)
            local_state = self._local_state.state
        if group is None:
            assert local_state.metadata_replica_id is not None
            group = await self._create_replica(bootstrap_record, local_state.metadata_replica_id)
        if group.creation.local_replica_id != local_state.metadata_replica_id:
            raise StorageFailed(
                "reading the node's state",
                f"{LOCAL_STATE_PATH} is another node's: it names replica"
                f" {local_state.metadata_replica_id} of the metadata, here is"
                f" {group.creation.local_replica_id}. {STATE_ADVICE}",
            )
        await self._local_state.save(metadata_group_created=True)
        return group

    async def _create_replica(
        self, bootstrap_record: BootstrapRecord, replica_id: ReplicaId
    ) -> ReplicatedGroup:
        membership = bootstrap_record.membership
        if not membership.is_voter(replica_id):
            local_replica = Replica(replica_id, self._identity.node_id, self._identity.directory_id)
            membership = Membership(membership.voters, learners=(local_replica,))
        creation = GroupCreation(
            METADATA_GROUP, membership, replica_id, METADATA_GROUP_KIND, freed_by_snapshots=True
        )
        is_first_voter = membership.voters[0].replica_id == replica_id
        return await self._group_host.create(creation, campaign=is_first_voter)

    async def _recover_or_replace_replica(
        self, group: ReplicatedGroup | None, bootstrap_record: BootstrapRecord
    ) -> ReplicatedGroup | None:
        """Wait, without a timeout, until this node's lost metadata replica is recovered or replaced.

        `group` is the lost replica, or None if it is unknown whether one existed. Return `group` if a
        forced recovery has made it usable. Return None if it was removed. The caller must then create the
        replica that `LocalState.metadata_replica_id` names.

        Raises StreamlogError if the node must stop, or OSError.
        """
        local_replica_id = lost_replica_id = (
            None if group is None else group.creation.local_replica_id
        )
        if group is None or self._local_state.state.metadata_group_created:
            # This may be a successor of `local_replica_id` whose creation a damaged journal forgot.
            lost_replica_id = self._local_state.state.metadata_replica_id or local_replica_id
        assert lost_replica_id is not None
        _log.error(
            "metadata_replica_lost",
            extra={
                "replica_id": lost_replica_id,
                "note": "part of the journal is missing or unreadable, and it may have held a vote."
                " The other controllers are asked for a new replica. If they have no majority, stop"
                " the controllers whose replica is lost, and run `streamlog cluster force-recover`"
                " to continue with the most complete replica",
            },
        )
        while self._local_state.state.metadata_replica_id == lost_replica_id:
            if group is not None and local_replica_id == lost_replica_id and not group.log.lost:
                self._problems.clear(Problem.METADATA_REPLICA_LOST)
                return group
            command = replace(
                self._build_registration(bootstrap_record.cluster_id),
                lost_metadata_replica=lost_replica_id,
            )
            try:
                command_result = await self._forwarder.execute(command, TIMEOUT_MS)
            except StreamlogError as error:
                if error.reason in FATAL_REASONS:
                    raise
                await self._report_loss_and_pause(str(error))
                continue
            if (
                command_result.node is None
                or command_result.node.metadata_replica_id == lost_replica_id
            ):
                await self._report_loss_and_pause(
                    "the metadata leader's release cannot replace lost replicas"
                )
                continue
            # Save both at once, so that a restart knows that the group must be created again.
            await self._local_state.save(
                metadata_replica_id=command_result.node.metadata_replica_id,
                metadata_group_created=False,
            )
        self._problems.clear(Problem.METADATA_REPLICA_LOST)
        await self._group_host.remove(METADATA_GROUP)
        return None

    async def _report_loss_and_pause(self, reason: str) -> None:
        _log.info("metadata_renewal_postponed", extra={"reason": reason})
        self._problems.report(
            Problem.METADATA_REPLICA_LOST,
            "its replica of the metadata is lost, and a majority of the controllers has to replace"
            " it before the node serves. If a majority of the replicas is lost, no automatic"
            " recovery is safe: stop the nodes that report this, and run `streamlog cluster"
            f" force-recover` to continue with another node's replica ({reason})",
        )
        await asyncio.sleep(RETRY_PAUSE_MS / 1_000)
