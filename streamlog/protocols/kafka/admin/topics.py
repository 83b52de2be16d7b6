"""Serves CreateTopics, CreatePartitions, DeleteTopics and DeleteRecords."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.kafka_topic import (
    is_declaration,
    kafka_prefixed_overrides,
    overrides_from_kafka_settings,
)
from streamlog.protocols.kafka.admin.configs import is_refusal_by_older_release, topic_configs
from streamlog.protocols.kafka.admin.entries import (
    capture_error_in,
    group_by,
    invalid_request_error,
    require_single_entry,
)
from streamlog.protocols.kafka.admin.leaders import ELECTION_WAIT_MS, await_elections
from streamlog.protocols.kafka.admin.replicas import to_native_assignment
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.messages import create_partitions as grow
from streamlog.protocols.kafka.messages import create_topics as create
from streamlog.protocols.kafka.messages import delete_records as trim
from streamlog.protocols.kafka.messages import delete_topics as delete
from streamlog.protocols.kafka.records.leaders import find_partition_as_leader, find_topic
from streamlog.protocols.kafka.topic_ids import NO_UUID, kafka_topic_uuid, topic_by_uuid
from streamlog.v1 import admin_service_pb2 as pb
from streamlog.v1.log_service_pb2 import (
    TopicMetadata,
    TrimPartitionsRequest,
    TrimPartitionsResponse,
)

USE_DEFAULT: Final = -1
"""The partition count or replication factor that asks for the default."""
END_OFFSET: Final = -1
"""The offset that stands for the end of a partition."""
PROPAGATION_WAIT_MS: Final = 1_000
FIRST_ELECTION_WAIT_MS_MAX: Final = 10_000


async def create_topics(
    node_services: KafkaNodeServices, request: KafkaRequest[create.CreateTopicsRequest]
) -> create.CreateTopicsResponse:
    """Answer CreateTopics with each new topic's partition count, replication factor and settings."""
    results = []
    for name, entries in group_by(request.body.topics, lambda entry: entry.name).items():
        results.append(result := create.CreatableTopicResult(name))
        async with capture_error_in(result):
            requested_topic = require_single_entry(name, entries)
            native_request = _to_native_create_request(node_services, requested_topic)
            native_request.validate_only = request.body.validate_only
            async with capture_error_in(
                result, _code_for_invalid_request(requested_topic.assignments)
            ):
                for assignment in sorted(
                    requested_topic.assignments, key=lambda assignment: assignment.partition_index
                ):
                    native_request.assignments.append(
                        to_native_assignment(
                            name, assignment.partition_index, assignment.broker_ids
                        )
                    )
                topic = await _create_topic(request, native_request)
                if not native_request.validate_only:
                    result.topic_id = kafka_topic_uuid(node_services.cluster.view, topic.topic_id)
                result.num_partitions = len(topic.partitions)
                result.replication_factor = replication_factor = native_request.replication_factor
                result.configs = [
                    create.CreatableTopicConfigs(
                        config.name, config.value, False, config.config_source
                    )
                    for config in topic_configs(native_request.config, replication_factor)
                ]
    created_names = [topic_result.name for topic_result in results if not topic_result.error_code]
    await _wait_for_leaders_and_metadata(node_services, created_names, request.body.timeout_ms)
    return create.CreateTopicsResponse(topics=results)


async def _create_topic(
    request: KafkaRequest[create.CreateTopicsRequest], native_request: pb.CreateTopicRequest
) -> TopicMetadata:
    """Create one topic through the native API, and return its metadata.

    If the metadata leader is too old to store the original text of Kafka settings, this removes that text
    from `native_request.config` and tries again. So `native_request.config` ends up with exactly the stored settings.
    """
    try:
        return (
            await request.call_native("CreateTopic", native_request, pb.CreateTopicResponse)
        ).topic
    except StreamlogError as error:
        if not is_refusal_by_older_release(error):
            raise
    for key in list(filter(is_declaration, native_request.config)):
        del native_request.config[key]
    return (await request.call_native("CreateTopic", native_request, pb.CreateTopicResponse)).topic


def _to_native_create_request(
    node_services: KafkaNodeServices, requested_topic: create.CreatableTopic
) -> pb.CreateTopicRequest:
    partition_count = requested_topic.num_partitions
    replication_factor = requested_topic.replication_factor
    if requested_topic.assignments:
        if (partition_count, replication_factor) != (USE_DEFAULT, USE_DEFAULT):
            raise invalid_request_error(
                "with assignments, partitions and replication factor must be -1"
            )
        partition_count = len(requested_topic.assignments)
        replication_factor = len(requested_topic.assignments[0].broker_ids)
    for field_name, value, reason in (
        ("number of partitions", partition_count, Reason.INVALID_PARTITION_COUNT),
        ("replication factor", replication_factor, Reason.INVALID_REPLICATION_FACTOR),
    ):
        if value < 1 and value != USE_DEFAULT:
            error_message = (
                f"the {field_name} is {value}, it must be 1 or more, or -1 for the default"
            )
            raise StreamlogError(reason, error_message)
    if replication_factor == USE_DEFAULT:
        replication_factor = node_services.cluster.operations.default_replication_factor
    kafka_values_by_name = {config.name: config.value for config in requested_topic.configs}
    return pb.CreateTopicRequest(
        name=requested_topic.name,
        partition_count=max(partition_count, 0),
        replication_factor=replication_factor,
        config=overrides_from_kafka_settings(kafka_values_by_name, replication_factor)
        | kafka_prefixed_overrides(kafka_values_by_name),
    )


async def create_partitions(
    node_services: KafkaNodeServices, request: KafkaRequest[grow.CreatePartitionsRequest]
) -> grow.CreatePartitionsResponse:
    """Answer CreatePartitions by growing each topic to the requested total number of partitions."""
    results = []
    for name, entries in group_by(request.body.topics, lambda entry: entry.name).items():
        results.append(result := grow.CreatePartitionsTopicResult(name))
        async with capture_error_in(result, _code_for_invalid_request(entries[0].assignments)):
            requested_topic = require_single_entry(name, entries)
            topic = find_topic(node_services, request.call, name)
            numbered_assignments = enumerate(
                requested_topic.assignments or (), len(topic.partitions)
            )
            native_request = pb.AddPartitionsRequest(
                name=name,
                partition_count=max(requested_topic.count, 0),
                assignments=[
                    to_native_assignment(name, partition_number, assignment.broker_ids)
                    for partition_number, assignment in numbered_assignments
                ],
                validate_only=request.body.validate_only,
            )
            await request.call_native("AddPartitions", native_request, pb.AddPartitionsResponse)
    changed_names = [topic_result.name for topic_result in results if not topic_result.error_code]
    await _wait_for_leaders_and_metadata(node_services, changed_names, request.body.timeout_ms)
    return grow.CreatePartitionsResponse(results=results)


def _code_for_invalid_request(assignments: Sequence[object] | None) -> ErrorCode:
    return ErrorCode.INVALID_REPLICA_ASSIGNMENT if assignments else ErrorCode.INVALID_REQUEST


async def delete_topics(
    node_services: KafkaNodeServices, request: KafkaRequest[delete.DeleteTopicsRequest]
) -> delete.DeleteTopicsResponse:
    """Delete topics by name or by id. A user who may not delete a topic does not learn its name."""
    body = request.body
    view = node_services.cluster.view
    results = []
    requested_topics = [*body.topics, *map(delete.DeleteTopicState, body.topic_names)]
    for (name, uuid), entries in group_by(
        requested_topics, lambda entry: (entry.name, entry.topic_id)
    ).items():
        results.append(result := delete.DeletableTopicResult(name, uuid))
        async with capture_error_in(result):
            require_single_entry(name or uuid.hex(), entries)
            if bool(name) == (uuid != NO_UUID):
                raise invalid_request_error("give a topic's name or its id, not both")
            if name:
                topic = view.topic(name)
                native_request = pb.DeleteTopicRequest(name=name)
            elif topic := topic_by_uuid(view, uuid):
                request.call.permit.require(topic.topic_id)
                native_request = pb.DeleteTopicRequest(name=topic.name, topic_id=topic.topic_id)
            else:
                raise StreamlogError(Reason.UNKNOWN_TOPIC, "no topic has this id")
            await request.call_native("DeleteTopic", native_request, pb.DeleteTopicResponse)
            if topic:
                result.name, result.topic_id = topic.name, kafka_topic_uuid(view, topic.topic_id)
        if uuid != NO_UUID and result.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            result.error_code = ErrorCode.UNKNOWN_TOPIC_ID
    await _wait_for_leaders_and_metadata(
        node_services,
        [topic_result.name or "" for topic_result in results if not topic_result.error_code],
        0,
    )
    return delete.DeleteTopicsResponse(responses=results)


async def _wait_for_leaders_and_metadata(
    node_services: KafkaNodeServices, topic_names: Sequence[str], timeout_ms: int
) -> None:
    """Wait for a limited time until the changed topics have leaders, and all nodes know of the change.

    Clients expect to use the topics on any node right after the response. The wait for leaders takes up
    to half of `timeout_ms`, but is allowed at least one second and at most ten.
    """
    if not topic_names:
        return
    view = node_services.cluster.view
    wait_ms = min(max(timeout_ms / 2, ELECTION_WAIT_MS), FIRST_ELECTION_WAIT_MS_MAX)
    await await_elections(node_services, filter(None, map(view.topic, topic_names)), wait_ms)
    with suppress(TimeoutError):
        async with asyncio.timeout(PROPAGATION_WAIT_MS / 1_000):
            await node_services.cluster.await_metadata(view.metadata_offset)


async def delete_records(
    node_services: KafkaNodeServices, request: KafkaRequest[trim.DeleteRecordsRequest]
) -> trim.DeleteRecordsResponse:
    """Answer DeleteRecords by deleting each partition's records before the requested offset."""

    async def trimmed(
        name: str, requested_partition: trim.DeleteRecordsPartition
    ) -> trim.DeleteRecordsPartitionResult:
        await asyncio.sleep(0)
        partition_number = requested_partition.partition_index
        native_request = TrimPartitionsRequest()
        try:
            partition = find_partition_as_leader(
                node_services, request.call, name, partition_number
            )
            partition.first_offset()  # Raises while a new leader does not know the end.
            before_offset = (
                partition.data_end
                if requested_partition.offset == END_OFFSET
                else requested_partition.offset
            )
            if not 0 <= before_offset <= partition.data_end:
                return trim.DeleteRecordsPartitionResult(
                    partition_number, -1, ErrorCode.OFFSET_OUT_OF_RANGE
                )
            topic_id = partition.group.creation.topic_id
            native_request.trims.add(
                topic_id=topic_id, partition=partition_number, before_offset=before_offset
            )
            (trim_result,) = (
                await request.call_native("TrimPartitions", native_request, TrimPartitionsResponse)
            ).results
            if trim_result.HasField("error"):
                raise StreamlogError(Reason[trim_result.error.reason], trim_result.error.message)
            return trim.DeleteRecordsPartitionResult(partition_number, await partition.data_start())
        except StreamlogError as error:
            return trim.DeleteRecordsPartitionResult(partition_number, -1, kafka_error_code(error))

    results = []
    for topic in request.body.topics:
        partitions = [
            await trimmed(topic.name, requested_partition)
            for requested_partition in topic.partitions
        ]
        results.append(trim.DeleteRecordsTopicResult(topic.name, partitions))
    return trim.DeleteRecordsResponse(topics=results)
