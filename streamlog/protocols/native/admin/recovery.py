"""Serves forced recovery, by which a Raft group continues after losing its majority forever.

A node answers only for its own replica, and forwards nothing. A dry run reports what the replica
holds and which replicas it would leave behind. A real run requires the operator's consent as a
specific text, so that a wrong argument or a repeated request cannot trigger it.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence

from replication.errors import RecoveryRefused, UnknownGroup
from replication.group import ForcedRecovery, GroupHost, ReplicatedGroup
from replication.types import METADATA_GROUP, GroupCreation, GroupId, NodeId, Replica, ReplicaId
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.orders import start_offset
from streamlog.protocols.native.metadata import MetadataService
from streamlog.serving.caller_bound import CallerBoundService
from streamlog.v1 import admin_service_pb2 as pb

_LOG = logging.getLogger(__name__)


class RecoveryService(CallerBoundService):
    """Restarts a partition or the cluster metadata from this node's replica after a majority is lost.

    Records that only the lost replicas had are lost, so the operator must confirm the request.
    """

    def __init__(
        self,
        settings: LiveSettings,
        metadata: MetadataService,
        view: ClusterView,
        host: GroupHost,
    ) -> None:
        self._settings = settings
        self._node_id = NodeId(settings.current.node_id)
        self._metadata = metadata
        self._view = view
        self._host = host

    async def recover_partition(
        self, request: pb.ForceRecoverPartitionRequest
    ) -> pb.ForceRecoverResponse:
        """Force a partition to continue from this node's replica alone, or report what that would do.

        Raises UNKNOWN_TOPIC, UNKNOWN_PARTITION, INVALID_REQUEST or RECOVERY_REFUSED.
        REQUEST_TIMED_OUT means that the recovery was done, but the replica is not the leader yet.
        """
        topic = self._metadata.find_topic(request.topic)
        if request.partition >= len(topic.partitions):
            raise StreamlogError(
                Reason.UNKNOWN_PARTITION,
                f"{topic.name} has partitions 0 to {len(topic.partitions) - 1}, not "
                f"{request.partition}",
            )
        partition = topic.partitions[request.partition]
        return await self._force_recover_raft_group(
            partition.group_id,
            request,
            f"{topic.name}/{request.partition}",
            [replica.replica_id for replica in partition.lost_leaving_replicas],
        )

    async def recover_metadata(
        self, request: pb.ForceRecoverMetadataRequest
    ) -> pb.ForceRecoverResponse:
        """Force the cluster metadata to continue from this node's replica alone.

        Dry runs and errors are as for `recover_partition`.
        """
        return await self._force_recover_raft_group(
            METADATA_GROUP, request, f"{self._view.cluster_id:032x}"
        )

    async def _force_recover_raft_group(
        self,
        group_id: GroupId,
        request: pb.ForceRecoverPartitionRequest | pb.ForceRecoverMetadataRequest,
        required_confirmation: str,
        lost_replica_ids: Sequence[ReplicaId] = (),
    ) -> pb.ForceRecoverResponse:
        if request.node_id != self._node_id and not (request.dry_run and not request.node_id):
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"node_id is {request.node_id}, but node {self._node_id} answers: ask the node "
                "whose replica should survive",
            )
        if (group := self._host.groups.get(group_id)) is None:
            raise self._no_replica_error()
        creation = group.creation
        local_replica_id = creation.local_replica_id
        try:
            if request.dry_run:
                recovery = self._host.plan_forced_recovery(
                    group_id, [local_replica_id], lost_replica_ids
                )
                return self._build_response(group, recovery, forced=False)
            if request.accept_data_loss != required_confirmation:
                raise StreamlogError(
                    Reason.INVALID_REQUEST,
                    f"accept_data_loss is {request.accept_data_loss!r}; it must be {required_confirmation!r}: "
                    "records that only the lost replicas had will be lost",
                )
            async with asyncio.timeout(self._settings.current.request_timeout_ms / 1_000):
                recovery = await self._host.force_membership(
                    group_id, [local_replica_id], lost_replica_ids
                )
        except RecoveryRefused as error:
            raise _recovery_refused_error(creation, error) from error
        except UnknownGroup as error:
            raise self._no_replica_error() from error
        _LOG.warning(
            "recovery_forced",
            extra={
                "group": group_id,
                "end": creation.offset_at(recovery.end),
                "end_term": recovery.end_term,
                "committed_end": creation.offset_at(recovery.commit_end),
                "left_behind": [replica.node_id for replica in recovery.left_behind],
            },
        )
        return self._build_response(group, recovery, forced=True)

    def _no_replica_error(self) -> StreamlogError:
        return StreamlogError(Reason.RECOVERY_REFUSED, f"node {self._node_id} has no replica of it")

    def _build_response(
        self, group: ReplicatedGroup, recovery: ForcedRecovery, *, forced: bool
    ) -> pb.ForceRecoverResponse:
        creation = group.creation
        live_node_ids = self._host.live_nodes()

        def member(replica: Replica) -> pb.RecoveryMember:
            return pb.RecoveryMember(
                replica_id=replica.replica_id,
                node_id=replica.node_id,
                live=replica.node_id in live_node_ids,
            )

        offset_at = creation.offset_at
        return pb.ForceRecoverResponse(
            group_id=recovery.group_id,
            term=recovery.term,
            start_offset=start_offset(group),
            end_offset=offset_at(recovery.end),
            end_slot=creation.slot_of(recovery.end),
            committed_end_offset=offset_at(recovery.commit_end),
            heard_committed_end_offset=offset_at(recovery.leader_commit_end),
            survivor=member(recovery.survivors[0]),
            left_behind=[member(replica) for replica in recovery.left_behind],
            forced=forced,
            cluster_id=f"{self._view.cluster_id:032x}",
            end_term=recovery.end_term,
            other_nodes=[
                pb.RecoveryNode(node_id=node_id, address=address)
                for node_id in self._view.other_nodes()
                if (address := self._view.address_of(node_id, self.listener)) is not None
            ],
        )


def _recovery_refused_error(creation: GroupCreation, error: RecoveryRefused) -> StreamlogError:
    """Convert Raft's refusal of a forced recovery to a RECOVERY_REFUSED error for the operator.

    If this replica's log is usable, the error's metadata says at which term and offset the log ends.
    """
    if error.end is None:
        return StreamlogError(Reason.RECOVERY_REFUSED, error.reason)
    return StreamlogError(
        Reason.RECOVERY_REFUSED,
        error.reason,
        {
            "end_term": str(error.end.term),
            "end_offset": str(creation.offset_at(error.end.end)),
            "end_slot": str(creation.slot_of(error.end.end)),
        },
    )
