"""Lists, describes and deletes share groups and their offsets, as `kafka-share-groups` does.

Every queue can be described as a share group. Only a queue that a share consumer created can be changed
from here: a script that deletes all empty groups must not delete the queues of other applications.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from typing import Any, Final

from streamlog.model.access.entries import ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.authorized_operations import authorized_operations
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.messages import delete_share_group_offsets as forget
from streamlog.protocols.kafka.messages import describe_share_group_offsets as offsets
from streamlog.protocols.kafka.messages import share_group_describe as describe
from streamlog.protocols.kafka.messages.list_groups import ListedGroup
from streamlog.protocols.kafka.share.directory import EMPTY, ShareGroupDirectory
from streamlog.protocols.kafka.share.heartbeat import SHARE_GROUP_LABEL
from streamlog.protocols.kafka.topic_ids import NO_UUID, kafka_topic_uuid
from streamlog.queues.coordinator import unknown_native_queue
from streamlog.queues.core.definition import bound_topics, check_queue_name
from streamlog.v1 import queue_service_pb2 as pb

SHARE_GROUP_TYPE: Final = "share"
ASSIGNOR: Final = "simple"
NO_OFFSET: Final = -1


class ShareGroupAdmin:
    """Handles the administrative requests for share groups on one node."""

    def __init__(self, parts: KafkaNodeServices) -> None:
        self._node_services = parts
        self._view = parts.cluster.view
        self.directory = ShareGroupDirectory(parts)

    def list_groups(self, types: Collection[str]) -> Iterator[ListedGroup]:
        """Yield a ListGroups entry for each share group that this node coordinates.

        A share group is a queue. Queues that were not created by a share consumer are listed only if the
        filter `types` explicitly includes "share".
        """
        for queue in self._node_services.queues.coordinators.running_queues():
            if SHARE_GROUP_TYPE in types or (
                not types and SHARE_GROUP_LABEL in queue.description().definition.labels
            ):
                yield ListedGroup(
                    queue.name, SHARE_GROUP_TYPE, self.directory.state_of(queue), SHARE_GROUP_TYPE
                )

    async def describe(
        self, request: KafkaRequest[describe.ShareGroupDescribeRequest]
    ) -> describe.ShareGroupDescribeResponse:
        """Answer ShareGroupDescribe. Each member is shown with all partitions of its topics."""
        groups = []
        call = request.call
        for name in dict.fromkeys(request.body.group_ids):
            await asyncio.sleep(0)
            try:
                call.permit.require(name)
                self._check_queue_can_exist(name)
                groups.append(group := await self.directory.describe_group(name))
            except StreamlogError as error:
                code = kafka_error_code(error, coordinator=True)
                groups.append(describe.DescribedGroup(code, error.message, name))
                continue
            group.assignor_name = ASSIGNOR
            group.group_epoch = group.assignment_epoch = max(
                (member.member_epoch for member in group.members), default=1
            )
            for member in group.members:
                member.assignment.topic_partitions = [
                    describe.TopicPartitions(
                        kafka_topic_uuid(self._view, topic.topic_id),
                        topic.name,
                        range(len(topic.partitions)),
                    )
                    for topic in filter(None, map(self._view.topic, member.subscribed_topic_names))
                ]
            if request.body.include_authorized_operations:
                allowed_operations = authorized_operations(
                    self._view, call, ResourceType.GROUP, name
                )
                group.authorized_operations = allowed_operations
        return describe.ShareGroupDescribeResponse(groups=groups)

    async def describe_offsets(
        self, request: KafkaRequest[offsets.DescribeShareGroupOffsetsRequest]
    ) -> offsets.DescribeShareGroupOffsetsResponse:
        """Answer DescribeShareGroupOffsets with the first unfinished offset of each partition.

        As in Kafka, an unknown group has no offsets and no error.
        """
        groups = []
        for name, requested_topics in {
            requested_group.group_id: requested_group.topics
            for requested_group in request.body.groups
        }.items():
            await asyncio.sleep(0)
            groups.append(group := offsets.DescribeShareGroupOffsetsResponseGroup(name))
            try:
                bound_topic_names = bound_topics(await self._queue_definition(request, name))
                start_offsets = await self.directory.start_offsets(name)
            except StreamlogError as error:
                if error.reason is not Reason.UNKNOWN_QUEUE:
                    group.error_code = kafka_error_code(error, coordinator=True)
                    group.error_message = error.message
                    continue
                bound_topic_names = []
                start_offsets = {}
            if requested_topics is None:
                visible_topics = filter(
                    None,
                    map(self._view.topic, filter(request.call.permit.allows, bound_topic_names)),
                )
                partitions_by_topic = [
                    (topic.name, range(len(topic.partitions))) for topic in visible_topics
                ]
                group.topics = [
                    self._topic_start_offsets(request, *topic_entry, start_offsets)
                    for topic_entry in partitions_by_topic
                ]
            else:
                group.topics = [
                    self._topic_start_offsets(
                        request, topic.topic_name, topic.partitions, start_offsets
                    )
                    for topic in requested_topics
                ]
        return offsets.DescribeShareGroupOffsetsResponse(groups=groups)

    def _topic_start_offsets(
        self,
        request: KafkaRequest[Any],
        topic_name: str,
        partition_numbers: Collection[int],
        start_offsets: dict[PartitionId, int],
    ) -> offsets.DescribeShareGroupOffsetsResponseTopic:
        topic = self._view.topic(topic_name)
        error_code = ErrorCode.NONE
        try:
            request.call.permit.require(topic_name)
        except StreamlogError as error:
            topic, error_code = None, kafka_error_code(error)
        partitions = [
            offsets.DescribeShareGroupOffsetsResponsePartition(
                partition_number,
                start_offsets.get((topic.topic_id, partition_number), NO_OFFSET)
                if topic
                else NO_OFFSET,
                -1,
                error_code,
            )
            for partition_number in partition_numbers
        ]
        uuid = kafka_topic_uuid(self._view, topic.topic_id) if topic else NO_UUID
        return offsets.DescribeShareGroupOffsetsResponseTopic(topic_name, uuid, partitions)

    async def delete_offsets(
        self, request: KafkaRequest[forget.DeleteShareGroupOffsetsRequest]
    ) -> forget.DeleteShareGroupOffsetsResponse:
        """Handle DeleteShareGroupOffsets, so that the next member starts at the ends of these topics.

        This unbinds the topics from the group's queue. A queue must keep at least one topic, so if all
        its topics are named, the queue is purged instead.
        """
        name = request.body.group_id
        definition = await self._require_empty_share_group(request, name)
        bound_topic_names = bound_topics(definition)
        results = []
        for topic_name in dict.fromkeys(topic.topic_name for topic in request.body.topics):
            results.append(result := forget.DeleteShareGroupOffsetsResponseTopic(topic_name))
            try:
                request.call.permit.require(topic_name)
                if (
                    not (topic := self._view.topic(topic_name))
                    or topic_name not in bound_topic_names
                ):
                    error_message = f"the share group has no offsets of topic {topic_name[:249]!r}"
                    raise StreamlogError(Reason.UNKNOWN_TOPIC, error_message)
                result.topic_id = kafka_topic_uuid(self._view, topic.topic_id)
            except StreamlogError as error:
                result.error_code = kafka_error_code(error)
                result.error_message = error.message
        if deleted_topics := {result.topic_name for result in results if not result.error_code}:
            if remaining_bindings := [
                binding for binding in definition.bindings if binding.topic not in deleted_topics
            ]:
                native_request = pb.AlterQueueRequest(
                    queue=name, definition={"bindings": remaining_bindings}
                )
                await request.call_native("AlterQueue", native_request, pb.AlterQueueResponse)
            else:
                purge_request = pb.PurgeQueueRequest(queue=name)
                await request.call_native("PurgeQueue", purge_request, pb.PurgeQueueResponse)
        return forget.DeleteShareGroupOffsetsResponse(responses=results)

    async def delete(self, request: KafkaRequest[Any], name: str) -> None:
        """Delete the queue of an empty share group. Its topics and dead letters stay."""
        await self._require_empty_share_group(request, name)
        await request.call_native(
            "DeleteQueue", pb.DeleteQueueRequest(queue=name), pb.DeleteQueueResponse
        )

    async def _require_empty_share_group(
        self, request: KafkaRequest[Any], name: str
    ) -> pb.QueueDefinition:
        """Return the definition of a share group's queue, after checking that it may be changed.

        Raises an error if the group has members, or if the queue was not created by a share consumer.
        """
        definition = await self._queue_definition(request, name)
        if SHARE_GROUP_LABEL not in definition.labels:
            error_message = (
                f"no share consumer created the queue {name}: change it with `streamlog queue`"
            )
            raise StreamlogError(Reason.UNKNOWN_GROUP, error_message)
        if (await self.directory.describe_group(name)).group_state != EMPTY:
            raise StreamlogError(Reason.GROUP_NOT_EMPTY, f"share group {name} still has members")
        return definition

    async def _queue_definition(self, request: KafkaRequest[Any], name: str) -> pb.QueueDefinition:
        """Return the queue's definition. Raises UNKNOWN_QUEUE or PERMISSION_DENIED."""
        self._check_queue_can_exist(name)
        native_request = pb.DescribeQueueRequest(queue=name)
        return (
            await request.call_native("DescribeQueue", native_request, pb.DescribeQueueResponse)
        ).queue.definition

    def _check_queue_can_exist(self, name: str) -> None:
        """Raise UNKNOWN_QUEUE if the name is invalid, or if the cluster has never had any queue.

        Without this check, looking up a queue would create the internal topic that stores queues.
        """
        if self._node_services.queues.coordinators.topic.known_topic is None:
            raise unknown_native_queue(name[:255])
        try:
            check_queue_name(name)
        except StreamlogError:
            raise unknown_native_queue(name[:255]) from None


def delete_offsets_error_response(
    _: object, error: StreamlogError
) -> forget.DeleteShareGroupOffsetsResponse:
    """Return a DeleteShareGroupOffsets response that reports an error for the whole request."""
    return forget.DeleteShareGroupOffsetsResponse(
        0, kafka_error_code(error, coordinator=True), error.message
    )
