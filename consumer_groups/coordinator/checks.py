"""Validates requests. Each refusal names the offending value and what is allowed."""

from __future__ import annotations

import re
from collections.abc import Iterable
from itertools import pairwise
from typing import Final

from consumer_groups.assignors import check_assignor
from consumer_groups.commands import OffsetToCommit
from consumer_groups.coordinator.state import Group
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import (
    CLIENT_CHARACTERS_MAX,
    MEMBER_ID_CHARACTERS_MAX,
    MEMBERS_PER_GROUP_MAX,
    METADATA_BYTES_MAX,
    METADATA_BYTES_PER_REQUEST_MAX,
    NAME_CHARACTERS_MAX,
    PARTITIONS_PER_REQUEST_MAX,
    POSITION_MAX,
    REBALANCE_TIMEOUT_MS_MAX,
    REBALANCE_TIMEOUT_MS_MIN,
    SESSION_TIMEOUT_MS_MAX,
    SESSION_TIMEOUT_MS_MIN,
    TOPICS_PER_SUBSCRIPTION_MAX,
)
from consumer_groups.types import GroupName, MemberInfo, TopicCatalog, TopicPartition

LISTED_PARTITIONS_MAX: Final = 10
"""The most partitions that an error message lists. The error object contains all of them."""

_NAME_PATTERN: Final = re.compile(r"[a-zA-Z0-9._-]+")


def check_group_name(name: GroupName) -> None:
    """Raise INVALID_GROUP_NAME unless the name is valid."""
    if len(name) <= NAME_CHARACTERS_MAX and name.isprintable() and name not in {"", ".", ".."}:
        return
    quoted_name = ascii(name[:NAME_CHARACTERS_MAX])
    raise GroupError(
        GroupErrorReason.INVALID_GROUP_NAME,
        f"group name {quoted_name} ({len(name)} characters) is not allowed: 1 to {NAME_CHARACTERS_MAX}"
        " printable characters, and not '.' or '..'",
        {"name": quoted_name, "length": str(len(name)), "maximum": str(NAME_CHARACTERS_MAX)},
    )


def check_member_info(member_info: MemberInfo, *, polls: bool = False) -> None:
    """Validate a member's details. Raises INVALID_REQUEST, TOO_MANY_TOPICS or UNKNOWN_ASSIGNOR.

    A pattern is not validated until it is compiled.
    """
    normalized_member_id = (
        re.sub("[+/=]", "_", member_info.member_id) if polls else member_info.member_id
    )  # Kafka uses base64.
    if not _is_valid_name(normalized_member_id, MEMBER_ID_CHARACTERS_MAX):
        raise _invalid_name_error("member id", member_info.member_id, MEMBER_ID_CHARACTERS_MAX)
    if member_info.instance_id and not _is_valid_name(member_info.instance_id, NAME_CHARACTERS_MAX):
        raise _invalid_name_error("instance id", member_info.instance_id, NAME_CHARACTERS_MAX)
    for field_name, text in (
        ("client id", member_info.client_id),
        ("client host", member_info.client_host),
    ):
        if len(text) > CLIENT_CHARACTERS_MAX or not text.isprintable():
            raise GroupError(
                GroupErrorReason.INVALID_REQUEST,
                f"{field_name} {text[:CLIENT_CHARACTERS_MAX]!a} ({len(text)} characters) is not"
                f" printable text of at most {CLIENT_CHARACTERS_MAX} characters",
                {"value": ascii(text[:CLIENT_CHARACTERS_MAX])},
            )
    check_session_timeout(member_info)
    check_range(
        "rebalance_timeout_ms",
        member_info.rebalance_timeout_ms,
        REBALANCE_TIMEOUT_MS_MIN,
        REBALANCE_TIMEOUT_MS_MAX,
    )
    check_assignor(member_info.assignor)
    topics = member_info.subscription.topics
    if len(topics) > TOPICS_PER_SUBSCRIPTION_MAX:
        raise GroupError(
            GroupErrorReason.TOO_MANY_TOPICS,
            f"a subscription to {len(topics)} topics is too large: at most"
            f" {TOPICS_PER_SUBSCRIPTION_MAX} may be named, a pattern may match more",
            {"value": str(len(topics)), "maximum": str(TOPICS_PER_SUBSCRIPTION_MAX)},
        )
    if not topics and not member_info.subscription.pattern and not polls:
        raise GroupError(
            GroupErrorReason.INVALID_REQUEST, "a subscription names neither a topic nor a pattern"
        )
    if any(topic >= next_topic for topic, next_topic in pairwise(topics)):
        raise GroupError(
            GroupErrorReason.INVALID_REQUEST,
            "the topics of a subscription must be sorted and distinct",
        )


def check_session_timeout(member_info: MemberInfo) -> None:
    """Raise INVALID_REQUEST if the session timeout is out of range."""
    check_range(
        "session_timeout_ms",
        member_info.session_timeout_ms,
        SESSION_TIMEOUT_MS_MIN,
        SESSION_TIMEOUT_MS_MAX,
    )


def check_room_for_member(group: Group) -> None:
    """Raise GROUP_FULL if the group cannot accept another member."""
    if len(group.members) >= MEMBERS_PER_GROUP_MAX:
        raise GroupError(
            GroupErrorReason.GROUP_FULL,
            f"group {group.name} has {len(group.members)} members: 1 to {MEMBERS_PER_GROUP_MAX}"
            " are allowed",
            {"value": str(len(group.members)), "maximum": str(MEMBERS_PER_GROUP_MAX)},
        )


def validate_and_sort_offsets(offsets: Iterable[OffsetToCommit]) -> tuple[OffsetToCommit, ...]:
    """Validate the offsets, and return them sorted by partition.

    Raises INVALID_REQUEST, TOO_MANY_PARTITIONS, OFFSET_OUT_OF_RANGE or METADATA_TOO_LARGE.
    """
    sorted_offsets = tuple(sorted(offsets))
    check_partitions([offset.partition for offset in sorted_offsets])
    metadata_bytes = 0
    for partition, offset, leader_term, metadata in sorted_offsets:
        if not 0 <= offset <= POSITION_MAX:
            raise GroupError(
                GroupErrorReason.OFFSET_OUT_OF_RANGE,
                f"offset {offset} of {_format_partition(partition)} is out of range: 0 to {POSITION_MAX}",
                {"value": str(offset), "minimum": "0", "maximum": str(POSITION_MAX)},
                (partition,),
            )
        if not 0 <= leader_term <= POSITION_MAX:
            check_range("leader_term", leader_term, 0, POSITION_MAX)
        if metadata:
            size_bytes = len(metadata.encode())
            metadata_bytes += size_bytes
            if size_bytes > METADATA_BYTES_MAX:
                raise _metadata_too_large_error(
                    f"of {_format_partition(partition)}", size_bytes, METADATA_BYTES_MAX
                )
    if metadata_bytes > METADATA_BYTES_PER_REQUEST_MAX:
        raise _metadata_too_large_error(
            "of one request", metadata_bytes, METADATA_BYTES_PER_REQUEST_MAX
        )
    return sorted_offsets


def check_partitions(partitions: list[TopicPartition]) -> None:
    """Check that a request's sorted list of partitions is not empty or too long, and has no duplicate.

    Raises INVALID_REQUEST or TOO_MANY_PARTITIONS.
    """
    if len(partitions) > PARTITIONS_PER_REQUEST_MAX:
        raise GroupError(
            GroupErrorReason.TOO_MANY_PARTITIONS,
            f"{len(partitions)} partitions in one request are too many: 1 to"
            f" {PARTITIONS_PER_REQUEST_MAX}",
            {"value": str(len(partitions)), "maximum": str(PARTITIONS_PER_REQUEST_MAX)},
        )
    if not partitions:
        raise GroupError(GroupErrorReason.INVALID_REQUEST, "the request names no partition")
    for previous_partition, partition in pairwise(partitions):
        if previous_partition == partition:
            raise GroupError(
                GroupErrorReason.INVALID_REQUEST,
                f"{_format_partition(partition)} is named twice",
                {},
                (partition,),
            )


def check_partitions_exist(partitions: Iterable[TopicPartition], catalog: TopicCatalog) -> None:
    """Raise UNKNOWN_TOPIC or UNKNOWN_PARTITION unless all the partitions exist."""
    for partition in partitions:
        topic = catalog.by_id.get(partition.topic_id)
        if topic is None:
            raise GroupError(
                GroupErrorReason.UNKNOWN_TOPIC,
                f"topic {partition.topic_id} does not exist: it was deleted, or was created only"
                " a moment ago",
                {"topic_id": str(partition.topic_id)},
                (partition,),
            )
        if not 0 <= partition.partition < topic.partition_count:
            raise GroupError(
                GroupErrorReason.UNKNOWN_PARTITION,
                f"partition {partition.partition} of topic {topic.name} is out of range: 0 to"
                f" {topic.partition_count - 1}",
                {"value": str(partition.partition), "maximum": str(topic.partition_count - 1)},
                (partition,),
            )


def format_partitions(partitions: Iterable[TopicPartition]) -> str:
    """List the first few partitions for an error message, and say how many more there are."""
    partition_names = [_format_partition(partition) for partition in partitions]
    overflow_suffix = (
        f" and {len(partition_names) - LISTED_PARTITIONS_MAX} more"
        if len(partition_names) > LISTED_PARTITIONS_MAX
        else ""
    )
    return ", ".join(partition_names[:LISTED_PARTITIONS_MAX]) + overflow_suffix


def _format_partition(partition: TopicPartition) -> str:
    return f"partition {partition.partition} of topic {partition.topic_id}"


def _is_valid_name(text: str, max_length: int) -> bool:
    return (
        len(text) <= max_length and bool(_NAME_PATTERN.fullmatch(text)) and text not in {".", ".."}
    )


def _invalid_name_error(field_name: str, text: str, max_length: int) -> GroupError:
    quoted_text = ascii(text[:max_length])
    return GroupError(
        GroupErrorReason.INVALID_REQUEST,
        f"{field_name} {quoted_text} ({len(text)} characters) is not allowed: 1 to {max_length} characters of"
        " [a-zA-Z0-9._-], and not '.' or '..'",
        {"value": quoted_text, "maximum": str(max_length)},
    )


def check_range(field_name: str, value: int, minimum: int, maximum: int) -> None:
    """Raise INVALID_REQUEST unless the value is in [minimum, maximum]."""
    if not minimum <= value <= maximum:
        raise GroupError(
            GroupErrorReason.INVALID_REQUEST,
            f"{field_name} {value} is out of range: {minimum} to {maximum}",
            {
                "field": field_name,
                "value": str(value),
                "minimum": str(minimum),
                "maximum": str(maximum),
            },
        )


def _metadata_too_large_error(scope_phrase: str, size_bytes: int, max_bytes: int) -> GroupError:
    return GroupError(
        GroupErrorReason.METADATA_TOO_LARGE,
        f"metadata {scope_phrase} has {size_bytes} bytes: 0 to {max_bytes} are allowed",
        {"value": str(size_bytes), "maximum": str(max_bytes)},
    )
