"""Serves OffsetFetch.

A consumer that wrongly receives "no offset" skips or repeats records. So a coordinator that may not
know a topic yet returns an error instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from consumer_groups.coordinator.state import Group
from consumer_groups.types import GroupName, TopicPartition
from streamlog.access.permit import require_permission
from streamlog.groups.codec import partitions_to_proto
from streamlog.model.access.rules import DESCRIBE_GROUP
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.groups.offsets import find_partitions
from streamlog.protocols.kafka.messages.offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopics,
)
from streamlog.v1 import group_service_pb2 as pb

_ResultsByTopic = dict[str, list[OffsetFetchResponsePartitions]]


async def fetch_offsets(
    node_services: KafkaNodeServices, request: KafkaRequest[OffsetFetchRequest]
) -> OffsetFetchResponse:
    """Answer OffsetFetch with a group's committed offsets. Version 8 and later take several groups.

    The member id and member epoch in the request are not checked.
    """
    body = request.body
    if request.version >= 8:
        requested_groups = {
            requested_group.group_id: requested_group for requested_group in body.groups
        }.values()
        return OffsetFetchResponse(
            groups=[
                await _fetch_group_offsets(node_services, request, requested_group)
                for requested_group in requested_groups
            ]
        )
    # The older structures have other names and the same fields.
    requested_topics: Sequence[Any] | None = body.topics
    group_response = await _fetch_group_offsets(
        node_services, request, OffsetFetchRequestGroup(body.group_id, topics=requested_topics)
    )
    topics: Sequence[Any] = group_response.topics
    return OffsetFetchResponse(topics=topics, error_code=group_response.error_code)


async def _fetch_group_offsets(
    node_services: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    requested_group: OffsetFetchRequestGroup,
) -> OffsetFetchResponseGroup:
    await asyncio.sleep(0)  # A request may have thousands of groups.
    group_name = GroupName(requested_group.group_id)
    metadata_offset = node_services.cluster.view.metadata_offset
    partitions_by_topic: dict[str, list[int]] = {}
    for topic in requested_group.topics or ():
        partitions_by_topic.setdefault(topic.name, []).extend(topic.partition_indexes)

    error_code = ErrorCode.NONE
    try:
        # This comes first, so the offsets read below include any transaction that has ended by then.
        unstable_partitions = (
            await _partitions_with_unstable_offsets(node_services, request, group_name)
            if request.body.require_stable
            else ()
        )
        if requested_group.topics is None:
            results_by_topic = await _offsets_of_all_topics(node_services, request, group_name)
        else:
            results_by_topic = await _offsets_of_named_topics(
                node_services, request, group_name, partitions_by_topic
            )
        stored_group = (
            await node_services.native.group_coordinators.find_coordinator(group_name)
        ).coordinator.state.groups.get(group_name)
        if stored_group is not None:
            if stored_group.catalog_version > metadata_offset:
                raise StreamlogError(Reason.STALE_CATALOG, "the group knows newer topics")
            _add_negative_offsets(
                node_services,
                request,
                stored_group,
                results_by_topic,
                of_all=requested_group.topics is None,
            )
        _mark_offsets_unstable(
            node_services,
            request,
            unstable_partitions,
            results_by_topic,
            of_all=requested_group.topics is None,
        )
    except StreamlogError as error:
        node_services.counters.count_error("Kafka/OffsetFetch", error.reason.name)
        error_code = kafka_error_code(error, coordinator=True)
        if (
            error_code is ErrorCode.COORDINATOR_NOT_AVAILABLE
        ):  # Some clients do not retry this code here.
            error_code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        # Version 1 has no code for the group, and aiokafka reads none up to version 3.
        reported_partitions = partitions_by_topic if request.version <= 3 else {}
        results_by_topic = {
            topic: [
                _no_offset_result(partition_number, error_code)
                for partition_number in partition_numbers
            ]
            for topic, partition_numbers in reported_partitions.items()
        }
    topics = [OffsetFetchResponseTopics(*topic_entry) for topic_entry in results_by_topic.items()]
    return OffsetFetchResponseGroup(group_name, topics, error_code)


async def _partitions_with_unstable_offsets(
    node_services: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    group_name: GroupName,
) -> list[TopicPartition]:
    """Return the partitions whose offset an open transaction may still change."""
    require_permission(request.call, DESCRIBE_GROUP, group_name)
    routing = node_services.native.group_coordinators
    group = await routing.call(
        group_name, lambda coordinator: coordinator.read(lambda state: state.groups.get(group_name))
    )
    return sorted(group.partitions_in_open_transactions()) if group is not None else []


def _mark_offsets_unstable(
    node_services: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    unstable_partitions: Sequence[TopicPartition],
    results_by_topic: _ResultsByTopic,
    *,
    of_all: bool,
) -> None:
    """Set UNSTABLE_OFFSET_COMMIT for these partitions, which makes a consumer ask again."""
    unstable_results_by_topic: dict[str, dict[int, OffsetFetchResponsePartitions]] = {}
    for topic_id, partition_number in unstable_partitions:
        topic = node_services.cluster.view.topic_by_id(topic_id)
        if (
            topic
            and (of_all or topic.name in results_by_topic)
            and request.call.permit.allows(topic.name)
        ):
            result = _no_offset_result(partition_number, ErrorCode.UNSTABLE_OFFSET_COMMIT)
            unstable_results_by_topic.setdefault(topic.name, {})[partition_number] = result
    for topic_name, new_results in unstable_results_by_topic.items():
        _replace_partition_results(results_by_topic, topic_name, new_results, of_all=of_all)


def _replace_partition_results(
    results_by_topic: _ResultsByTopic,
    topic: str,
    new_results: dict[int, OffsetFetchResponsePartitions],
    *,
    of_all: bool,
) -> None:
    """Replace a topic's per-partition results in `results_by_topic` with those in `new_results`.

    Partitions that are not in `results_by_topic` yet are added only if the client asked for all topics (`of_all`).
    """
    existing_results = {
        result.partition_index: result for result in results_by_topic.get(topic, ())
    }
    merged_results = existing_results | new_results
    results_by_topic[topic] = [
        merged_results[partition_number]
        for partition_number in (merged_results if of_all else existing_results)
    ]


def _add_negative_offsets(
    node_services: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    group: Group,
    results_by_topic: _ResultsByTopic,
    *,
    of_all: bool,
) -> None:
    """Add to `results_by_topic` the negative offsets that Kafka clients have committed for the group.

    The other results come from the native FetchOffsets call, which omits negative offsets.
    """
    for topic_id, commits in group.commits.items():
        topic = node_services.cluster.view.topic_by_id(topic_id)
        if topic is None or not (of_all or topic.name in results_by_topic):
            continue
        negative_results = {
            int(partition_number): OffsetFetchResponsePartitions(
                partition_number, offset, metadata=commit.metadata
            )
            for partition_number, commit in commits.items()
            if (offset := commit.negative_offset)
        }
        if negative_results and request.call.permit.allows(topic.name):
            _replace_partition_results(
                results_by_topic, topic.name, negative_results, of_all=of_all
            )


async def _offsets_of_all_topics(
    node_services: KafkaNodeServices, request: KafkaRequest[OffsetFetchRequest], group_name: str
) -> _ResultsByTopic:
    results_by_topic: _ResultsByTopic = {}
    for (topic_id, _), result in (await _read_committed_offsets(request, group_name, [])).items():
        if topic := node_services.cluster.view.topic_by_id(topic_id):
            results_by_topic.setdefault(topic.name, []).append(result)
    return results_by_topic


async def _offsets_of_named_topics(
    node_services: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    group_name: str,
    partitions_by_topic: dict[str, list[int]],
) -> _ResultsByTopic:
    lookups_by_topic = {
        topic: find_partitions(node_services, request.call, topic, partition_numbers)
        for topic, partition_numbers in partitions_by_topic.items()
    }
    known_partitions = [
        partition
        for lookups in lookups_by_topic.values()
        for partition in lookups.values()
        if isinstance(partition, TopicPartition)
    ]
    committed_offsets = await _read_committed_offsets(request, group_name, known_partitions)

    def answer(
        partition_number: int, partition: TopicPartition | ErrorCode
    ) -> OffsetFetchResponsePartitions:
        if isinstance(partition, TopicPartition):
            return committed_offsets.get(partition) or _no_offset_result(partition_number)
        is_unknown = partition is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return _no_offset_result(partition_number, ErrorCode.NONE if is_unknown else partition)

    return {
        topic: [answer(*lookup) for lookup in lookups.items()]
        for topic, lookups in lookups_by_topic.items()
    }


async def _read_committed_offsets(
    request: KafkaRequest[OffsetFetchRequest], group_name: str, partitions: list[TopicPartition]
) -> dict[tuple[int, int], OffsetFetchResponsePartitions]:
    """Return the committed offsets of these partitions, or of all if the list is empty."""
    native_request = pb.FetchOffsetsRequest(
        group=group_name, partitions=partitions_to_proto(partitions)
    )
    results_by_partition = {}
    while True:
        page = await request.call_native("FetchOffsets", native_request, pb.FetchOffsetsResponse)
        for commit in page.offsets:
            results_by_partition[commit.topic_id, commit.partition] = OffsetFetchResponsePartitions(
                commit.partition, commit.offset, metadata=commit.metadata
            )
        if not page.next_page_token:
            return results_by_partition
        native_request.page_token = page.next_page_token


def _no_offset_result(
    partition_number: int, error_code: ErrorCode = ErrorCode.NONE
) -> OffsetFetchResponsePartitions:
    return OffsetFetchResponsePartitions(partition_number, -1, metadata="", error_code=error_code)
