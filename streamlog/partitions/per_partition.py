"""Runs requests about many partitions with bounded concurrency, and keeps the answers in order.

Each partition is answered independently, and its answer carries its own error.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Protocol, TypeVar

from replication.errors import ReplicationError
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.partitions import LocalPartitions
from streamlog.serving.error_mapping import to_proto
from streamlog.v1.error_pb2 import Error

ITEMS_PER_REQUEST_MAX: Final = 10_000
CONCURRENT_PARTITIONS_MAX: Final = 64
"""The number of partitions that are handled concurrently."""


class PartitionAnswer(Protocol):
    """A protobuf message that holds the answer for one partition."""

    topic_id: int
    partition: int

    @property
    def error(self) -> Error: ...


QuestionT = TypeVar("QuestionT")
AnswerT = TypeVar("AnswerT")
PartitionAnswerT = TypeVar("PartitionAnswerT", bound=PartitionAnswer)


async def answer_each_in_order(
    field_name: str,
    request_items: Sequence[QuestionT],
    answer_item: Callable[[QuestionT], Awaitable[AnswerT]],
) -> list[AnswerT]:
    """Answer each per-partition item of a request concurrently, and return the answers in order.

    Args:
        field_name: The name of the request's field that holds the items, for the error message.
        request_items: From 1 to ITEMS_PER_REQUEST_MAX items.
        answer_item: Answers one item. It must put that item's error into the answer.

    Raises:
        StreamlogError: There are no items, or too many (INVALID_REQUEST).
    """
    if not 1 <= len(request_items) <= ITEMS_PER_REQUEST_MAX:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"{len(request_items)} {field_name} in one call, 1 to {ITEMS_PER_REQUEST_MAX} are allowed",
        )
    answers: list[AnswerT] = []
    for start_index in range(0, len(request_items), CONCURRENT_PARTITIONS_MAX):
        answers += await asyncio.gather(
            *map(answer_item, request_items[start_index : start_index + CONCURRENT_PARTITIONS_MAX])
        )
    return answers


async def answer_from_local_leader(
    partitions: LocalPartitions,
    answer: PartitionAnswerT,
    complete_answer: Callable[[LocalPartition, PartitionAnswerT], Awaitable[None]],
) -> PartitionAnswerT:
    """Run `complete_answer` on the partition that `answer` names, and return `answer`.

    If this node does not lead the partition, or if `complete_answer` fails, the error is stored in
    `answer`.
    """
    try:
        partition = partitions.find_leader(answer.topic_id, answer.partition)
    except StreamlogError as error:
        answer.error.CopyFrom(to_proto(error))
        return answer
    try:
        await complete_answer(partition, answer)
    except (StreamlogError, ReplicationError, TimeoutError) as error:
        answer.error.CopyFrom(to_proto(partitions.to_client_error(partition, error)))
    return answer
