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
from streamlog.access.permit import require
from streamlog.groups.codec import to_partitions
from streamlog.model.access.rules import DESCRIBE_GROUP
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.errors import ErrorCode, code_of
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

_Partitions = dict[str, list[OffsetFetchResponsePartitions]]


async def fetch(parts: Parts, request: Request[OffsetFetchRequest]) -> OffsetFetchResponse:
    """Return the offsets of one group, or of several from version 8 on. The member is ignored."""
    body = request.body
    if request.version >= 8:
        groups = {each.group_id: each for each in body.groups}.values()
        return OffsetFetchResponse(groups=[await _group(parts, request, each) for each in groups])
    # The older structures have other names and the same fields.
    asked: Sequence[Any] | None = body.topics
    group = await _group(parts, request, OffsetFetchRequestGroup(body.group_id, topics=asked))
    topics: Sequence[Any] = group.topics
    return OffsetFetchResponse(topics=topics, error_code=group.error_code)


async def _group(
    parts: Parts, request: Request[OffsetFetchRequest], group: OffsetFetchRequestGroup
) -> OffsetFetchResponseGroup:
    await asyncio.sleep(0)  # A request may have thousands of groups.
    name, version = GroupName(group.group_id), parts.cluster.view.metadata_offset
    numbers: dict[str, list[int]] = {}
    for topic in group.topics or ():
        numbers.setdefault(topic.name, []).extend(topic.partition_indexes)

    code = ErrorCode.NONE
    try:
        # This comes first, so the offsets read below include any transaction that has ended by then.
        unstable = await _unstable(parts, request, name) if request.body.require_stable else ()
        if group.topics is None:
            found = await _all(parts, request, name)
        else:
            found = await _named(parts, request, name, numbers)
        known = (await parts.native.group_coordinators.of(name)).coordinator.state.groups.get(name)
        if known is not None:
            if known.catalog_version > version:
                raise StreamlogError(Reason.STALE_CATALOG, "the group knows newer topics")
            _add_negative(parts, request, known, found, of_all=group.topics is None)
        _mark_unstable(parts, request, unstable, found, of_all=group.topics is None)
    except StreamlogError as error:
        parts.counters.refuse("Kafka/OffsetFetch", error.reason.name)
        code = code_of(error, coordinator=True)
        if code is ErrorCode.COORDINATOR_NOT_AVAILABLE:  # Some clients do not retry this code here.
            code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        # Version 1 has no code for the group, and aiokafka reads none up to version 3.
        reported = numbers if request.version <= 3 else {}
        found = {topic: [_no_offset(n, code) for n in each] for topic, each in reported.items()}
    topics = [OffsetFetchResponseTopics(*each) for each in found.items()]
    return OffsetFetchResponseGroup(name, topics, code)


async def _unstable(
    parts: Parts, request: Request[OffsetFetchRequest], name: GroupName
) -> list[TopicPartition]:
    """Return the partitions whose offset an open transaction may still change."""
    require(request.call, DESCRIBE_GROUP, name)
    routing = parts.native.group_coordinators
    group = await routing.call(name, lambda at: at.read(lambda state: state.groups.get(name)))
    return sorted(group.unstable()) if group is not None else []


def _mark_unstable(
    parts: Parts,
    request: Request[OffsetFetchRequest],
    unstable: Sequence[TopicPartition],
    found: _Partitions,
    *,
    of_all: bool,
) -> None:
    """Set UNSTABLE_OFFSET_COMMIT for these partitions, which makes a consumer ask again."""
    waiting: dict[str, dict[int, OffsetFetchResponsePartitions]] = {}
    for topic_id, number in unstable:
        topic = parts.cluster.view.topic_by_id(topic_id)
        if topic and (of_all or topic.name in found) and request.call.permit.allows(topic.name):
            answer = _no_offset(number, ErrorCode.UNSTABLE_OFFSET_COMMIT)
            waiting.setdefault(topic.name, {})[number] = answer
    for name, answers in waiting.items():
        _override(found, name, answers, of_all=of_all)


def _override(
    found: _Partitions,
    topic: str,
    answers: dict[int, OffsetFetchResponsePartitions],
    *,
    of_all: bool,
) -> None:
    """Replace some of a topic's results. New partitions are added only for a request for all topics."""
    reported = {each.partition_index: each for each in found.get(topic, ())}
    merged = reported | answers
    found[topic] = [merged[number] for number in (merged if of_all else reported)]


def _add_negative(
    parts: Parts,
    request: Request[OffsetFetchRequest],
    group: Group,
    found: _Partitions,
    *,
    of_all: bool,
) -> None:
    """Add the negative offsets that were committed, which the native API leaves out."""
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
            _override(found, topic.name, negative, of_all=of_all)


async def _all(parts: Parts, request: Request[OffsetFetchRequest], name: str) -> _Partitions:
    found: _Partitions = {}
    for (topic_id, _), offset in (await _committed(request, name, [])).items():
        if topic := parts.cluster.view.topic_by_id(topic_id):
            found.setdefault(topic.name, []).append(offset)
    return found


async def _named(
    parts: Parts, request: Request[OffsetFetchRequest], name: str, numbers: dict[str, list[int]]
) -> _Partitions:
    found = {t: find_partitions(parts, request.call, t, each) for t, each in numbers.items()}
    known = [p for each in found.values() for p in each.values() if isinstance(p, TopicPartition)]
    committed = await _committed(request, name, known)

    def answer(number: int, partition: TopicPartition | ErrorCode) -> OffsetFetchResponsePartitions:
        if isinstance(partition, TopicPartition):
            return committed.get(partition) or _no_offset(number)
        unknown = partition is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        return _no_offset(number, ErrorCode.NONE if unknown else partition)

    return {topic: [answer(*pair) for pair in each.items()] for topic, each in found.items()}


async def _committed(
    request: Request[OffsetFetchRequest], name: str, partitions: list[TopicPartition]
) -> dict[tuple[int, int], OffsetFetchResponsePartitions]:
    """Return the committed offsets of these partitions, or of all if the list is empty."""
    asked, found = pb.FetchOffsetsRequest(group=name, partitions=to_partitions(partitions)), {}
    while True:
        page = await request.native("FetchOffsets", asked, pb.FetchOffsetsResponse)
        for each in page.offsets:
            found[each.topic_id, each.partition] = OffsetFetchResponsePartitions(
                each.partition, each.offset, metadata=each.metadata
            )
        if not page.next_page_token:
            return found
        asked.page_token = page.next_page_token


def _no_offset(number: int, code: ErrorCode = ErrorCode.NONE) -> OffsetFetchResponsePartitions:
    return OffsetFetchResponsePartitions(number, -1, metadata="", error_code=code)
