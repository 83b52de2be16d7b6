"""Serves OffsetCommit and OffsetDelete. An error for one partition does not affect the others."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from consumer_groups.commands import ClassicCommit, CommitOffsets, OffsetToCommit
from consumer_groups.limits import METADATA_BYTES_MAX, POSITION_MAX
from consumer_groups.types import (
    NO_POSITION_TERM,
    CommittedOffset,
    PartitionNumber,
    TopicId,
    TopicPartition,
)
from replication.ports import IncomingCall
from streamlog.coordinators.routing import LocatedCoordinator
from streamlog.groups import classic
from streamlog.groups.codec import partitions_to_proto
from streamlog.groups.coordinator import GroupCoordinator
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import is_internal
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.groups.classic import build_classic_caller
from streamlog.protocols.kafka.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from streamlog.protocols.kafka.messages.offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)
from streamlog.protocols.kafka.messages.txn_offset_commit import TxnOffsetCommitRequestTopic
from streamlog.v1 import group_service_pb2 as pb

LOAD_WAIT_MS: Final = 5_000
LOAD_CHECK_MS: Final = 50


def find_partitions(
    node_services: KafkaNodeServices,
    call: IncomingCall,
    topic_name: str,
    partition_numbers: list[int],
) -> dict[int, TopicPartition | ErrorCode]:
    """Look up partitions of a topic by number.

    A number maps to a Kafka error code if the partition is unknown or the caller lacks permission.
    """
    try:
        call.permit.require(topic_name)
    except StreamlogError as error:
        return dict.fromkeys(partition_numbers, kafka_error_code(error))
    topic = None if is_internal(topic_name) else node_services.cluster.view.topic(topic_name)
    return {
        partition_number: TopicPartition(TopicId(topic.topic_id), PartitionNumber(partition_number))
        if topic is not None and 0 <= partition_number < len(topic.partitions)
        else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        for partition_number in partition_numbers
    }


async def commit_offsets(
    parts: KafkaNodeServices, request: KafkaRequest[OffsetCommitRequest]
) -> OffsetCommitResponse:
    """Handle OffsetCommit. Any offset is accepted, even a negative one.

    If the request names a partition twice, the last offset counts.
    """
    located_coordinator = await wait_for_loaded_coordinator(parts, request.body.group_id)
    offsets, errors_by_partition = parse_offsets(parts, request.call, request.body.topics)
    if not offsets:
        return _commit_response(request.body, ErrorCode.NONE, errors_by_partition)
    user = request.call.principal.user
    audit_outcome = "UNKNOWN"  # A cancelled request may still take effect.
    try:
        error_code, audit_outcome = await _commit_at_coordinator(
            parts, located_coordinator, request.body, tuple(offsets), user
        )
    finally:
        if request.body.generation_id_or_member_epoch < 0:
            committed_offsets = {
                (topic.name, partition.partition_index): partition.committed_offset
                for topic in request.body.topics
                for partition in topic.partitions
                if (topic.name, partition.partition_index) not in errors_by_partition
            }
            request.reset_audit.record_commit(
                request.call, request.body.group_id, committed_offsets, audit_outcome
            )
    return _commit_response(request.body, error_code, errors_by_partition)


def parse_offsets(
    node_services: KafkaNodeServices,
    call: IncomingCall,
    topics: Sequence[OffsetCommitRequestTopic] | Sequence[TxnOffsetCommitRequestTopic],
) -> tuple[list[OffsetToCommit], dict[tuple[str, int], ErrorCode]]:
    """Return the valid offsets of a commit request, and an error code for each rejected partition."""
    offsets: dict[TopicPartition, OffsetToCommit] = {}
    errors_by_partition: dict[tuple[str, int], ErrorCode] = {}
    for topic in topics:
        requests_by_partition = {
            partition.partition_index: partition for partition in topic.partitions
        }
        for partition_number, partition_or_error in find_partitions(
            node_services, call, topic.name, [*requests_by_partition]
        ).items():
            offset = requests_by_partition[partition_number].committed_offset
            metadata = requests_by_partition[partition_number].committed_metadata or ""
            if isinstance(partition_or_error, ErrorCode):
                errors_by_partition[topic.name, partition_number] = partition_or_error
            elif len(metadata.encode()) > METADATA_BYTES_MAX:
                errors_by_partition[topic.name, partition_number] = (
                    ErrorCode.OFFSET_METADATA_TOO_LARGE
                )
            else:
                negative_offset_as_term = (
                    min(NO_POSITION_TERM - offset, POSITION_MAX) if offset < 0 else 0
                )
                committed_offset = CommittedOffset(max(offset, 0))
                offsets[partition_or_error] = OffsetToCommit(
                    partition_or_error, committed_offset, negative_offset_as_term, metadata
                )
    return list(offsets.values()), errors_by_partition


async def wait_for_loaded_coordinator(
    node_services: KafkaNodeServices, group_name: str
) -> LocatedCoordinator[GroupCoordinator]:
    """Find a group's coordinator, and wait while a newly elected one loads its state.

    Clients learn of a coordinator as soon as it is elected, and librdkafka's admin client asks it
    only once. Raises as `CoordinatorRouting.find_coordinator` does.
    """
    routing = node_services.native.group_coordinators
    for _ in range(LOAD_WAIT_MS // LOAD_CHECK_MS):
        if (
            located_coordinator := await routing.find_coordinator(group_name)
        ).coordinator.is_leading:
            return located_coordinator
        await asyncio.sleep(LOAD_CHECK_MS / 1_000)
    return await routing.find_coordinator(group_name)


async def _commit_at_coordinator(
    node_services: KafkaNodeServices,
    located_coordinator: LocatedCoordinator[GroupCoordinator],
    body: OffsetCommitRequest,
    offsets: tuple[OffsetToCommit, ...],
    user: str,
) -> tuple[ErrorCode, str]:
    """Commit the offsets. Return the error code for the client, and the outcome for the audit log."""
    caller = build_classic_caller(
        body.group_id, body.member_id, body.group_instance_id, body.generation_id_or_member_epoch
    )
    group_name, member_id, _, epoch = caller
    coordinator = located_coordinator.coordinator
    now_ms = node_services.clock.wall_ms()
    is_classic = False
    try:
        if epoch < 0:
            await coordinator.commit_as_non_member(group_name, offsets, user)
        elif (group := coordinator.state.groups.get(group_name)) and group.protocol_type:
            is_classic, catalog = True, node_services.consumer_groups.catalogs.current()
            await classic.commit(coordinator, ClassicCommit(caller, offsets, catalog, now_ms))
        else:
            await coordinator.leader_state().commits.add(
                CommitOffsets(group_name, member_id, epoch, offsets, now_ms)
            )
    except Exception as failure:
        error = node_services.native.group_coordinators.translate_error(
            located_coordinator, failure
        )
        node_services.counters.count_error("Kafka/OffsetCommit", error.reason.name)
        # Not STALE_MEMBER_EPOCH: clients would retry, and the partition is another member's.
        if not is_classic and error.reason in (Reason.GROUP_NOT_EMPTY, Reason.STALE_MEMBER_EPOCH):
            return ErrorCode.UNKNOWN_MEMBER_ID, error.reason.name
        return kafka_error_code(error, coordinator=True), error.reason.name
    return ErrorCode.NONE, "OK"


def commit_error_response(
    request: KafkaRequest[OffsetCommitRequest], error: StreamlogError
) -> OffsetCommitResponse:
    """Return an OffsetCommit response with the error in each partition. It has no top-level code."""
    return _commit_response(request.body, kafka_error_code(error, coordinator=True), {})


def _commit_response(
    body: OffsetCommitRequest,
    error_code: ErrorCode,
    errors_by_partition: dict[tuple[str, int], ErrorCode],
) -> OffsetCommitResponse:
    topics = []
    for topic in body.topics:
        partitions = [
            OffsetCommitResponsePartition(
                partition_number,
                errors_by_partition.get((topic.name, partition_number), error_code),
            )
            for partition_number in (partition.partition_index for partition in topic.partitions)
        ]
        topics.append(OffsetCommitResponseTopic(topic.name, partitions))
    return OffsetCommitResponse(topics=topics)


async def delete_offsets(
    node_services: KafkaNodeServices, request: KafkaRequest[OffsetDeleteRequest]
) -> OffsetDeleteResponse:
    """Handle OffsetDelete, which deletes a group's committed offsets.

    Each topic is handled separately, so that a topic to which the group still subscribes fails alone.
    """
    topics = []
    for topic in request.body.topics:
        partition_numbers = [partition.partition_index for partition in topic.partitions]
        partitions_or_errors = find_partitions(
            node_services, request.call, topic.name, partition_numbers
        )
        error_code = ErrorCode.NONE
        if known_partitions := partitions_to_proto(
            partition
            for partition in partitions_or_errors.values()
            if isinstance(partition, TopicPartition)
        ):
            native_request = pb.DeleteOffsetsRequest(
                group=request.body.group_id, partitions=known_partitions
            )
            try:
                await request.call_native("DeleteOffsets", native_request, pb.DeleteOffsetsResponse)
            except StreamlogError as error:
                if error.reason is not Reason.GROUP_SUBSCRIBED:
                    raise
                error_code = kafka_error_code(error)
        partitions = [
            OffsetDeleteResponsePartition(
                partition_number,
                partition_or_error if isinstance(partition_or_error, ErrorCode) else error_code,
            )
            for partition_number, partition_or_error in partitions_or_errors.items()
        ]
        topics.append(OffsetDeleteResponseTopic(topic.name, partitions))
    return OffsetDeleteResponse(topics=topics)
