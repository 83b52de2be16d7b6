"""Sends a request about many partitions to their leaders, and retries until all are answered."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Protocol, TypeVar

from streamlog.client.connections.backoff import RetryBudget
from streamlog.client.connections.cluster_metadata import ClusterMetadata, PartitionId
from streamlog.client.connections.connection import NodeConnection
from streamlog.client.errors import (
    ClientError,
    copy_error,
    error_from_proto,
    no_leader_error,
    with_topic_name,
)
from streamlog.v1.error_pb2 import Error


class LeaderPartitionAnswer(Protocol):
    """The entry for one partition in a leader's protobuf response, with its ids and optional error."""

    topic_id: int
    partition: int

    @property
    def error(self) -> Error: ...

    def HasField(self, name: str, /) -> bool: ...  # noqa: N802  # protobuf's name


QuestionT = TypeVar("QuestionT")
AnswerT = TypeVar("AnswerT", bound=LeaderPartitionAnswer)


CallLeader = Callable[[NodeConnection, Sequence[QuestionT], float], Awaitable[Sequence[AnswerT]]]
"""A function that calls one leader, with a timeout in milliseconds. It raises ClientError."""


class LeaderRouter:
    """Routes and retries the calls that partition leaders answer."""

    def __init__(self, metadata: ClusterMetadata) -> None:
        self._metadata = metadata

    async def each(
        self,
        questions: Mapping[PartitionId, QuestionT],
        ask: CallLeader[QuestionT, AnswerT],
        within_ms: float | None = None,
    ) -> dict[PartitionId, AnswerT]:
        """Send each partition's query to its leader with `ask`, and return the answers by partition.

        Failed queries are retried, so they must be idempotent. A non-retriable error is raised at once.
        With `within_ms`, retries stop after that time, and the answers received so far are returned.
        Without it, the last error is raised after the call policy's `total_timeout_ms`.
        """
        total_timeout_ms = (
            self._metadata.policy.total_timeout_ms if within_ms is None else within_ms
        )
        retry_budget = RetryBudget(self._metadata.environment, total_timeout_ms)
        answers_by_partition: dict[PartitionId, AnswerT] = {}
        while True:
            queries_by_leader: dict[str, list[QuestionT]] = {}
            error: ClientError | None = None
            for partition, query in questions.items():
                if partition in answers_by_partition:
                    continue
                address = self._metadata.leader_address(*partition)
                if address is None:
                    error = no_leader_error(f"no leader of partition {partition[1]} is known")
                    continue
                queries_by_leader.setdefault(address, []).append(query)
            failures = await asyncio.gather(
                *(
                    self._call_leader(
                        address, leader_queries, ask, answers_by_partition, total_timeout_ms
                    )
                    for address, leader_queries in queries_by_leader.items()
                )
            )
            error = next((failure for failure in failures if failure is not None), error)
            if error is None:
                return answers_by_partition
            if not await retry_budget.pause(error.retry_after_ms):
                if within_ms is None:
                    raise error
                return answers_by_partition
            await self._metadata.refresh()
            for topic_id, _ in questions:
                if access_error := self._metadata.access_error(
                    self._metadata.topic_name_of(topic_id)
                ):
                    raise copy_error(access_error, indefinite=error.indefinite)

    async def _call_leader(
        self,
        address: str,
        queries: Sequence[QuestionT],
        send_queries: CallLeader[QuestionT, AnswerT],
        answers_by_partition: dict[PartitionId, AnswerT],
        total_timeout_ms: float,
    ) -> ClientError | None:
        """Send one leader the queries for its partitions, and add the answers to `answers_by_partition`.

        A retriable error is returned, and any other error is raised.
        """
        timeout_ms = min(self._metadata.policy.request_timeout_ms, total_timeout_ms)
        connection = self._metadata.connections.to(address)
        try:
            answers = await connection.watch.wait(send_queries(connection, queries, timeout_ms))
        except ClientError as error:
            if not error.retriable:
                raise
            return error
        retriable_error: ClientError | None = None
        for answer in answers:
            if answer.HasField("error"):
                partition_error = error_from_proto(answer.error)
                if not partition_error.retriable:
                    raise with_topic_name(
                        partition_error, self._metadata.topic_name_of(answer.topic_id)
                    )
                self._metadata.apply_not_leader_hint(
                    answer.topic_id, answer.partition, partition_error
                )
                retriable_error = partition_error
            else:
                answers_by_partition[answer.topic_id, answer.partition] = answer
        return retriable_error
