"""Serves BackupService, the gRPC calls with which `streamlog backup` saves and restores a cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from google.protobuf.message import Message

from replication.ports import ComputeWorker, IncomingCall, Service, UnaryHandler
from streamlog.backup import frames
from streamlog.backup.cuts import BackupCutTaker
from streamlog.backup.restoring import StateRestorer
from streamlog.backup.v1 import backup_service_pb2 as pb
from streamlog.cluster.view import ClusterView
from streamlog.model.cluster_version import VERSION_WITH_RESTORE, version_needed_message
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.partitions import LocalPartitions
from streamlog.partitions.per_partition import answer_from_local_leader
from streamlog.serving.handlers import HandlerFactory, RequestT


class BackupService:
    """Implements the gRPC service that the command `streamlog backup` calls."""

    def __init__(
        self,
        view: ClusterView,
        partitions: LocalPartitions,
        worker: ComputeWorker,
        cuts: BackupCutTaker,
        restorer: StateRestorer,
    ) -> None:
        self._view = view
        self._partitions = partitions
        self._worker = worker
        self._cuts = cuts
        self._restorer = restorer

    def service(self, handler_factory: HandlerFactory) -> Service:
        """Return the gRPC service definition, with its handlers, for the node's listeners."""

        def handler(
            kind: type[RequestT], method: Callable[[IncomingCall, RequestT], Awaitable[Message]]
        ) -> UnaryHandler:
            def checked(call: IncomingCall, request: RequestT) -> Awaitable[Message]:
                assert self._view.state is not None
                if (version := self._view.state.cluster_version) < VERSION_WITH_RESTORE:
                    error_message = version_needed_message("backups", VERSION_WITH_RESTORE, version)
                    raise StreamlogError(Reason.UNSUPPORTED_VERSION, error_message)
                return method(call, request)

            return handler_factory.unary_with_call(kind, checked)

        unary_handlers = {
            "TakeCut": handler(pb.TakeCutRequest, lambda _, request: self._cuts.take_cut(request)),
            "ReadCut": handler(pb.ReadCutRequest, lambda _, request: self._cuts.read_cut(request)),
            "HoldQueues": handler(
                pb.HoldQueuesRequest, lambda _, request: self._cuts.hold_queue_trimming(request)
            ),
            "ReadFrames": handler(pb.ReadFramesRequest, self._read_frames),
            "RestoreFrames": handler(pb.RestoreFramesRequest, self._restore_frames),
            "RestoreState": handler(
                pb.RestoreStateRequest, lambda _, request: self._restorer.restore(request)
            ),
        }
        return Service("streamlog.backup.v1.BackupService", unary_handlers, {})

    async def _read_frames(
        self, call: IncomingCall, request: pb.ReadFramesRequest
    ) -> pb.ReadFramesResponse:
        empty_response = pb.ReadFramesResponse(
            topic_id=request.topic_id, partition=request.partition
        )
        return await answer_from_local_leader(
            self._partitions.for_call(call), empty_response, partial(frames.read_frames, request)
        )

    async def _restore_frames(
        self, call: IncomingCall, request: pb.RestoreFramesRequest
    ) -> pb.RestoreFramesResponse:
        async def restore_into_partition(
            partition: LocalPartition, response: pb.RestoreFramesResponse
        ) -> None:
            topic = self._view.topic_by_id(request.topic_id)
            # Without dense offsets, an election would take the offset of a record.
            if topic is None or not (topic.config.restore_in_progress and topic.slot_bits):
                error_message = f"the topic with the id {request.topic_id} is not being restored"
                raise StreamlogError(Reason.INVALID_REQUEST, error_message)
            await frames.restore_frames(request, self._worker, partition, response)

        empty_response = pb.RestoreFramesResponse(
            topic_id=request.topic_id, partition=request.partition
        )
        return await answer_from_local_leader(
            self._partitions.for_call(call), empty_response, restore_into_partition
        )
