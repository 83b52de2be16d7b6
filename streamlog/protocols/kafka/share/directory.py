"""Keeps the members and start offsets of a share group, at the coordinator of its queue.

Heartbeats may come to any node, so each is reported to the queue's coordinator. The members are only
kept in its memory, for tools to list: after a failover, the next heartbeats bring them back.

Nodes send each other Kafka's own structures, wrapped in a protobuf `BytesValue`.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from math import inf
from typing import Final
from weakref import WeakKeyDictionary

from google.protobuf.empty_pb2 import Empty
from google.protobuf.wrappers_pb2 import BytesValue, StringValue

from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.partition import LocalPartition
from streamlog.protocols.kafka.api import KafkaNodeServices
from streamlog.protocols.kafka.codec import decode, encode
from streamlog.protocols.kafka.messages.share_group_describe import (
    DescribedGroup,
    Member,
    ShareGroupDescribeResponse,
)
from streamlog.protocols.kafka.share.state import LEAVE_EPOCH
from streamlog.queues.coordinator import QueueCoordinator, unknown_native_queue
from streamlog.queues.queue import RunningQueue
from streamlog.queues.v1.queues_pb2 import QueueChange

MEMBER_TIMEOUT_MS: Final = 45_000
"""How long a share group's member is still listed for admin tools after its last heartbeat."""
LISTED_MEMBERS_MAX: Final = 1_000
"""The most members that are listed for a group. Further members work, but are not listed."""
REPORT_TIMEOUT_MS: Final = 500
OLDER_NODE_PAUSE_MS: Final = 60_000
"""How long a node stops reporting share group members after a coordinator could not handle a report.

A coordinator that runs an older release does not know the call, and logs each one as a defect.
"""
STABLE = "Stable"
EMPTY = "Empty"
_VERSION: Final = 1


class ShareGroupDirectory(CoordinatorForwarder[QueueCoordinator]):
    """Tracks the members of share groups for admin tools, and looks up the groups' start offsets.

    The data is at each group's coordinator. This class both sends the calls to that node and answers them
    there. It checks no permissions, so its caller must.
    """

    def __init__(self, parts: KafkaNodeServices) -> None:
        leader_calls = parts.data.leader_calls
        super().__init__(
            "share groups", parts.cluster.view, leader_calls, parts.queues.coordinators
        )
        self._clock = parts.clock
        self._reports_paused_until_ms = -inf
        self._members: WeakKeyDictionary[RunningQueue, dict[str, tuple[Member, float]]] = (
            WeakKeyDictionary()
        )
        """Each queue's members by id, with the time of their last heartbeat, oldest first."""
        leader_calls.register("ReportShareMember", BytesValue, self._handle_member_report)
        leader_calls.register("DescribeShareGroup", StringValue, self._handle_describe_group)
        leader_calls.register("ShareStartOffsets", StringValue, self._handle_start_offsets)

    # At the node that took the request.

    async def report_member(self, group_name: str, member: Member) -> None:
        """Pass a member's heartbeat on to the group's coordinator, so that tools can list the member.

        Errors are ignored, and the call takes at most REPORT_TIMEOUT_MS.
        """
        if (
            self._clock.monotonic_ms() < self._reports_paused_until_ms
            or not self._coordinators.topic.known_topic
        ):
            return
        payload = _encode_group(DescribedGroup(group_id=group_name, members=[member]))
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(REPORT_TIMEOUT_MS / 1_000):
                    coordinator_partition = await self._partition_of(group_name)
                    await self._call_coordinator(
                        coordinator_partition, "ReportShareMember", payload, Empty
                    )
        except StreamlogError as error:
            if error.reason is Reason.INTERNAL_ERROR:
                self._reports_paused_until_ms = self._clock.monotonic_ms() + OLDER_NODE_PAUSE_MS

    async def describe_group(self, name: str) -> DescribedGroup:
        """Return a group's state and members, without their assignments. Raises StreamlogError."""
        coordinator_partition = await self._partition_of(name)
        return _decode_group(
            await self._call_coordinator(
                coordinator_partition, "DescribeShareGroup", StringValue(value=name), BytesValue
            )
        )

    async def start_offsets(self, name: str) -> dict[PartitionId, int]:
        """Return the share group's start offset in each partition: its first unfinished record."""
        coordinator_partition = await self._partition_of(name)
        payload = await self._call_coordinator(
            coordinator_partition, "ShareStartOffsets", StringValue(value=name), QueueChange
        )
        return {
            (cursor.topic_id, cursor.partition): cursor.offsets[0] for cursor in payload.cursors
        }

    # At the coordinator.

    def state_of(self, queue: RunningQueue) -> str:
        """Return the share group's state, "Stable" or "Empty".

        It is stable if it has a live member, or if a native client is waiting for the queue's messages.
        """
        is_used = self._live_members(queue) or queue.description().status.waiting_receivers
        return STABLE if is_used else EMPTY

    def _live_members(self, queue: RunningQueue) -> dict[str, tuple[Member, float]]:
        members = self._members.get(queue, {})
        cutoff_ms = self._clock.monotonic_ms() - MEMBER_TIMEOUT_MS
        while members and members[oldest_member_id := next(iter(members))][1] < cutoff_ms:
            del members[oldest_member_id]
        return members

    async def _handle_member_report(self, partition: LocalPartition, payload: BytesValue) -> Empty:
        group = _decode_group(payload)
        queue, (member,) = (
            await self._local_coordinator(partition).running_queue(group.group_id),
            group.members,
        )
        members = self._members[queue] = self._live_members(queue)
        members.pop(member.member_id, None)
        if member.member_epoch != LEAVE_EPOCH and len(members) < LISTED_MEMBERS_MAX:
            subscribed_topics = member.subscribed_topic_names
            member.subscribed_topic_names = [
                topic for topic in queue.topics if topic in subscribed_topics
            ]
            members[member.member_id] = member, self._clock.monotonic_ms()
        return Empty()

    async def _handle_describe_group(
        self, partition: LocalPartition, name: StringValue
    ) -> BytesValue:
        queue = await self._local_coordinator(partition).running_queue(name.value)
        members = [member for _, (member, _) in sorted(self._live_members(queue).items())]
        return _encode_group(
            DescribedGroup(0, None, name.value, self.state_of(queue), members=members)
        )

    async def _handle_start_offsets(
        self, partition: LocalPartition, name: StringValue
    ) -> QueueChange:
        queue_state = await self._local_coordinator(partition).read(
            lambda state: state.get(name.value)
        )
        if queue_state is None:
            raise unknown_native_queue(name.value)
        return QueueChange(
            cursors=[
                {"topic_id": topic_id, "partition": partition_number, "offsets": [offset]}
                for (topic_id, partition_number), offset in sorted(
                    queue_state.first_unfinished().items()
                )
            ]
        )


def _encode_group(group: DescribedGroup) -> BytesValue:
    return BytesValue(value=encode(ShareGroupDescribeResponse(groups=[group]), _VERSION))


def _decode_group(data: BytesValue) -> DescribedGroup:
    return decode(ShareGroupDescribeResponse, _VERSION, data.value).groups[0]
