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
    parts: KafkaNodeServices, request: KafkaRequest[OffsetFetchRequest]
) -> OffsetFetchResponse:
    """Answer OffsetFetch with a group's committed offsets. Version 8 and later take several groups.

    The member id and member epoch in the request are not checked.
    """
    body = request.body
    if request.version >= 8:
        groups = {each.group_id: each for each in body.groups}.values()
        return OffsetFetchResponse(
            groups=[await _fetch_group_offsets(parts, request, each) for each in groups]
        )
    # The older structures have other names and the same fields.
    requested_topics: Sequence[Any] | None = body.topics
    group = await _fetch_group_offsets(
        parts, request, OffsetFetchRequestGroup(body.group_id, topics=requested_topics)
    )
    topics: Sequence[Any] = group.topics
    return OffsetFetchResponse(topics=topics, error_code=group.error_code)


async def _fetch_group_offsets(
    parts: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    group: OffsetFetchRequestGroup,
) -> OffsetFetchResponseGroup:
    await asyncio.sleep(0)  # A request may have thousands of groups.
    name = GroupName(group.group_id)
    version = parts.cluster.view.metadata_offset
    numbers: dict[str, list[int]] = {}
    for topic in group.topics or ():
        numbers.setdefault(topic.name, []).extend(topic.partition_indexes)

    code = ErrorCode.NONE
    try:
        # This comes first, so the offsets read below include any transaction that has ended by then.
        unstable = (
            await _partitions_with_unstable_offsets(parts, request, name)
            if request.body.require_stable
            else ()
        )
        if group.topics is None:
            found = await _offsets_of_all_topics(parts, request, name)
        else:
            found = await _offsets_of_named_topics(parts, request, name, numbers)
        known = (
            await parts.native.group_coordinators.find_coordinator(name)
        ).coordinator.state.groups.get(name)
        if known is not None:
            if known.catalog_version > version:
                raise StreamlogError(Reason.STALE_CATALOG, "the group knows newer topics")
            _add_negative_offsets(parts, request, known, found, of_all=group.topics is None)
        _mark_offsets_unstable(parts, request, unstable, found, of_all=group.topics is None)
    except StreamlogError as error:
        parts.counters.count_error("Kafka/OffsetFetch", error.reason.name)
        code = kafka_error_code(error, coordinator=True)
        if code is ErrorCode.COORDINATOR_NOT_AVAILABLE:  # Some clients do not retry this code here.
            code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        # Version 1 has no code for the group, and aiokafka reads none up to version 3.
        reported = numbers if request.version <= 3 else {}
        found = {
            topic: [_no_offset_result(n, code) for n in each] for topic, each in reported.items()
        }
    topics = [OffsetFetchResponseTopics(*each) for each in found.items()]
    return OffsetFetchResponseGroup(name, topics, code)


async def _partitions_with_unstable_offsets(
    parts: KafkaNodeServices, request: KafkaRequest[OffsetFetchRequest], name: GroupName
) -> list[TopicPartition]:
    """Return the partitions whose offset an open transaction may still change."""
    require_permission(request.call, DESCRIBE_GROUP, name)
    routing = parts.native.group_coordinators
    group = await routing.call(name, lambda at: at.read(lambda state: state.groups.get(name)))
    return sorted(group.partitions_in_open_transactions()) if group is not None else []


def _mark_offsets_unstable(
    parts: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    unstable: Sequence[TopicPartition],
    found: _ResultsByTopic,
    *,
    of_all: bool,
) -> None:
    """Set UNSTABLE_OFFSET_COMMIT for these partitions, which makes a consumer ask again."""
    waiting: dict[str, dict[int, OffsetFetchResponsePartitions]] = {}
    for topic_id, number in unstable:
        topic = parts.cluster.view.topic_by_id(topic_id)
        if topic and (of_all or topic.name in found) and request.call.permit.allows(topic.name):
            answer = _no_offset_result(number, ErrorCode.UNSTABLE_OFFSET_COMMIT)
            waiting.setdefault(topic.name, {})[number] = answer
    for name, answers in waiting.items():
        _replace_partition_results(found, name, answers, of_all=of_all)


def _replace_partition_results(
    found: _ResultsByTopic,
    topic: str,
    answers: dict[int, OffsetFetchResponsePartitions],
    *,
    of_all: bool,
) -> None:
    """Replace a topic's per-partition results in `found` with those in `answers`.

    Partitions that are not in `found` yet are added only if the client asked for all topics (`of_all`).
    """
    reported = {each.partition_index: each for each in found.get(topic, ())}
    merged = reported | answers
    found[topic] = [merged[number] for number in (merged if of_all else reported)]


def _add_negative_offsets(
    parts: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    group: Group,
    found: _ResultsByTopic,
    *,
    of_all: bool,
) -> None:
    """Add to `found` the negative offsets that Kafka clients have committed for the group.

    The other results come from the native FetchOffsets call, which omits negative offsets.
    """
    for topic_id, commits in group.commits.items():
        topic = parts.cluster.view.topic_by_id(topic_id)
        if topic is None or not (of_all or topic.name in found):
            continue
        negative = {
            int(number): OffsetFetchResponsePartitions(number, offset, metadata=each.metadata)
            for number, each in commits.items()
            if (offset := each.negative_offset)
        }
        if negative and request.call.permit.allows(topic.name):
            _replace_partition_results(found, topic.name, negative, of_all=of_all)


async def _offsets_of_all_topics(
    parts: KafkaNodeServices, request: KafkaRequest[OffsetFetchRequest], name: str
) -> _ResultsByTopic:
    found: _ResultsByTopic = {}
    for (topic_id, _), offset in (await _read_committed_offsets(request, name, [])).items():
        if topic := parts.cluster.view.topic_by_id(topic_id):
            found.setdefault(topic.name, []).append(offset)
    return found


async def _offsets_of_named_topics(
    parts: KafkaNodeServices,
    request: KafkaRequest[OffsetFetchRequest],
    name: str,
    numbers: dict[str, list[int]],
) -> _ResultsByTopic:
    found = {t: find_partitions(parts, request.call, t, each) for t, each in numbers.items()}
    known = [p for each in found.values() for p in each.values() if isinstance(p, TopicPartition)]
    committed = await _read_committed_offsets(request, name, known)

    def answer(number: int, partition: TopicPartition | ErrorCode) -> OffsetFetchResponsePartitions:
        if isinstance(partition, TopicPartition):
            return committed.get(partition) or _no_offset_result(number)
        unknown = partition is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return _no_offset_result(number, ErrorCode.NONE if unknown else partition)

    return {topic: [answer(*pair) for pair in each.items()] for topic, each in found.items()}


async def _read_committed_offsets(
    request: KafkaRequest[OffsetFetchRequest], name: str, partitions: list[TopicPartition]
) -> dict[tuple[int, int], OffsetFetchResponsePartitions]:
    """Return the committed offsets of these partitions, or of all if the list is empty."""
    native_request = pb.FetchOffsetsRequest(group=name, partitions=partitions_to_proto(partitions))
    found = {}
    while True:
        page = await request.call_native("FetchOffsets", native_request, pb.FetchOffsetsResponse)
        for each in page.offsets:
            found[each.topic_id, each.partition] = OffsetFetchResponsePartitions(
                each.partition, each.offset, metadata=each.metadata
            )
        if not page.next_page_token:
            return found
        native_request.page_token = page.next_page_token


def _no_offset_result(
    number: int, code: ErrorCode = ErrorCode.NONE
) -> OffsetFetchResponsePartitions:
    return OffsetFetchResponsePartitions(number, -1, metadata="", error_code=code)
