"""Serves ElectLeaders, which returns partitions to their preferred leaders immediately.

Only a partition's leader can hand it over, so the node that received the request calls that leader.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from google.protobuf.empty_pb2 import Empty

from replication.intervals import gather_bounded
from streamlog.access.access import Access
from streamlog.access.permit import UserPermit
from streamlog.cluster.leadership import NON_URGENT_TRANSFERS_MAX
from streamlog.cluster.metadata.state import Partition
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.partition import LocalPartition as Replica
from streamlog.protocols.kafka.admin.entries import group_by, invalid_request_error, with_error
from streamlog.protocols.kafka.admin.leaders import ELECTION_WAIT_MS, ENTRIES_PER_TURN, POLL_S
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.messages.elect_leaders import (
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)
from streamlog.v1.admin_service_pb2 import MovePartitionsRequest

PREFERRED, UNCLEAN = 0, 1
"""The types of elections."""
TIMEOUT_MS_MAX: Final = 300_000
_LEADER_METHOD: Final = "ElectPreferredLeader"
_NO_UNCLEAN_ELECTION_MESSAGE: Final = (
    "a replica that may lack acknowledged records is never elected; if a majority of the replicas is"
    " lost forever, use `streamlog partition force-recover`"
)

_Election = tuple[str, Partition, PartitionResult]
"""A topic's name, one of its partitions, and that partition's part of the response."""


class LeaderElectionHandler:
    """Serves Kafka's ElectLeaders, which moves the leadership of partitions to their preferred leaders.

    It also gives up this node's leaderships for an ElectLeaders that another node has received.
    """

    def __init__(self, parts: KafkaNodeServices, access: Access) -> None:
        self._node_services = parts
        self._access = access
        self._partition_leader_rpc = parts.data.leader_calls
        self._partition_leader_rpc.register(_LEADER_METHOD, Empty, self._transfer_leadership)

    async def elect_leaders(
        self, request: KafkaRequest[ElectLeadersRequest]
    ) -> ElectLeadersResponse:
        """Answer ElectLeaders.

        As in Kafka, the response to a request for all partitions omits the ones that need no election.
        """
        body = request.body
        if body.election_type not in (PREFERRED, UNCLEAN):
            raise invalid_request_error(
                f"the election type is {body.election_type}; use 0 (preferred) or 1"
            )
        results: list[tuple[str, PartitionResult]] = []
        due_elections: list[_Election] = []
        for count, (name, partition_number) in enumerate(self._requested_partitions(body), start=1):
            topic = self._node_services.cluster.view.topic(name)
            partition = (
                self._node_services.cluster.view.partition(topic.topic_id, partition_number)
                if topic
                else None
            )
            result = PartitionResult(
                partition_number, *self._result_before_election(partition, body.election_type)
            )
            if partition and result.error_code == ErrorCode.REQUEST_TIMED_OUT:
                due_elections.append((name, partition, result))
            if body.topic_partitions or result.error_code != ErrorCode.ELECTION_NOT_NEEDED:
                results.append((name, result))
            if count % ENTRIES_PER_TURN == 0:
                await asyncio.sleep(0)
        if due_elections:
            await self._run_elections(request, due_elections)
        topics = [
            ReplicaElectionResult(name, [result for _, result in topic_results])
            for name, topic_results in group_by(
                results, lambda topic_and_result: topic_and_result[0]
            ).items()
        ]
        return ElectLeadersResponse(replica_election_results=topics)

    def _requested_partitions(self, body: ElectLeadersRequest) -> dict[tuple[str, int], None]:
        if body.topic_partitions is None:
            topics = self._node_services.cluster.view.topics()
            return {
                (topic.name, partition.number): None
                for topic in topics
                for partition in topic.partitions
            }
        return {
            (topic.topic, partition_number): None
            for topic in body.topic_partitions
            for partition_number in topic.partitions
        }

    def _result_before_election(
        self, partition: Partition | None, election_type: int
    ) -> tuple[ErrorCode, str]:
        """Return the error code and message that a partition has before any election is run.

        A partition that needs an election gets REQUEST_TIMED_OUT, which that election then replaces.
        """
        if partition is None:
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the partition does not exist"
        leader = self._partition_leader_rpc.leader_of((partition.topic_id, partition.number))
        if leader == partition.preferred_leader or (leader and election_type == UNCLEAN):
            return ErrorCode.ELECTION_NOT_NEEDED, f"node {leader} leads the partition"
        if election_type == UNCLEAN:
            return ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, _NO_UNCLEAN_ELECTION_MESSAGE
        return ErrorCode.REQUEST_TIMED_OUT, "the election did not end in time"

    async def _run_elections(
        self, request: KafkaRequest[ElectLeadersRequest], due_elections: list[_Election]
    ) -> None:
        """Move the leadership of each partition in `due_elections` to its preferred leader.

        The whole request counts as one change in the user's quota and in the audit log.
        """
        if isinstance(permit := request.call.permit, UserPermit):
            await self._access.quotas.take_or_refuse(permit.identity.user, QuotaKind.CHANGE, 1)
        timeout_ms = min(max(request.body.timeout_ms, ELECTION_WAIT_MS), TIMEOUT_MS_MAX)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_ms / 1_000):
                    elections = [
                        partial(self._elect_preferred_leader, partition, result)
                        for _, partition, result in due_elections
                    ]
                    await gather_bounded(elections, NON_URGENT_TRANSFERS_MAX)
        finally:
            audited_request = MovePartitionsRequest()
            for name, partition, _ in due_elections:
                nodes = [partition.preferred_leader]
                audited_request.assignments.add(
                    topic=name, partition=partition.number, node_ids=nodes
                )
            error_code_names = (
                ErrorCode(partition_result.error_code).name
                for _, _, partition_result in due_elections
                if partition_result.error_code
            )
            self._access.audit.record_change(
                request.call, audited_request, next(error_code_names, "OK")
            )

    async def _elect_preferred_leader(self, partition: Partition, result: PartitionResult) -> None:
        await asyncio.sleep(0)
        try:
            partition_id = partition.topic_id, partition.number
            await self._partition_leader_rpc.call(partition_id, _LEADER_METHOD, Empty(), Empty)
        except StreamlogError as error:
            with_error(result, error).error_code = ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE
            return
        result.error_code = ErrorCode.NONE
        result.error_message = None
        with suppress(TimeoutError):  # The client may describe the partition next.
            async with asyncio.timeout(ELECTION_WAIT_MS / 1_000):
                while (
                    self._partition_leader_rpc.leader_of(partition_id) != partition.preferred_leader
                ):
                    await asyncio.sleep(POLL_S)

    async def _transfer_leadership(self, replica: Replica, _: Empty) -> Empty:
        """Transfer leadership to the preferred leader. This runs on the current leader."""
        if not await self._node_services.cluster.leadership.elect_preferred_leader(replica.group):
            error_message = "the preferred leader is down, out of service, or has not caught up"
            raise StreamlogError(Reason.LEADER_NOT_AVAILABLE, error_message)
        return Empty()


def error_response(
    request: KafkaRequest[ElectLeadersRequest], error: StreamlogError
) -> ElectLeadersResponse:
    """Return an ElectLeaders response that reports the error for every requested partition.

    Version 0 of the response has no top-level error code.
    """
    topics = [
        ReplicaElectionResult(
            topic.topic,
            [
                with_error(PartitionResult(partition_number), error)
                for partition_number in topic.partitions
            ],
        )
        for topic in request.body.topic_partitions or ()
    ]
    return ElectLeadersResponse(0, kafka_error_code(error), topics)
