"""Sends requests about Redis consumer groups to their queues' coordinators, and receives them there."""

from __future__ import annotations

from typing import Final

from streamlog.cluster.view import ClusterView
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.leader_calls import PartitionLeaderCalls, leader_unavailable_error
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.coordinator import QueueCoordinator, QueueCoordinators, unknown_native_queue
from streamlog.queues.core.definition import validated_definition
from streamlog.queues.v1 import stream_groups_pb2 as pb
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import StreamGroup
from streamlog.v1.queue_service_pb2 import Binding, DeleteQueueRequest, QueueDefinition

PENDING_MAX: Final = 50_000
_SETTINGS: Final = {"max.open": str(PENDING_MAX), "max.deliveries": "-1", "breaker.percent": "-1"}


class StreamGroupCalls(CoordinatorForwarder[QueueCoordinator]):
    """Sends requests to Redis consumer groups from any node. It checks no permissions."""

    def __init__(
        self, view: ClusterView, calls: PartitionLeaderCalls, coordinators: QueueCoordinators
    ) -> None:
        super().__init__(
            "consumer groups of streams", view, calls, coordinators, VERSION_WITH_STREAMS
        )
        calls.register_with_owner("StreamGroup", pb.GroupRequest, self._answer_request)
        calls.register("ListStreamGroups", pb.GroupRequest, self._answer_list)

    async def call(self, request: pb.GroupRequest, caller: Owner) -> pb.GroupResponse:
        """Send a request to the coordinator of the Redis consumer group that it names, without retrying.

        Raises StreamlogError, with UNKNOWN_QUEUE for a missing group.
        """
        coordinator_partition = await self._partition_of(request.queue)
        return await self._calls.call(
            coordinator_partition, "StreamGroup", request, pb.GroupResponse, caller
        )

    async def groups_of(self, topic_id: int, prefix: str) -> list[pb.GroupStatus]:
        """Describe the groups of a stream, whose queues all have this prefix."""
        topic = await self._internal_topic()
        statuses = list[pb.GroupStatus]()
        request = pb.GroupRequest(topic_id=topic_id, queue=prefix)
        for partition_index in range(len(topic.partitions)):
            coordinator_partition = topic.topic_id, partition_index
            statuses += (
                await self._call_coordinator(
                    coordinator_partition, "ListStreamGroups", request, pb.GroupResponse
                )
            ).groups
        return sorted(statuses, key=lambda status: status.group.name)

    # At the coordinator.

    async def _answer_request(
        self, local_partition: LocalPartition, request: pb.GroupRequest, caller: Owner | None
    ) -> pb.GroupResponse:
        coordinator = self._local_coordinator(local_partition)
        caller = caller or Owner()
        if (topic := self._view.topic_by_id(request.topic_id)) is None:
            raise leader_unavailable_error(
                f"the coordinator of queue {request.queue} does not know its topic"
            )
        if request.verb == pb.GROUP_VERB_CREATE:
            return pb.GroupResponse(
                count=await _create_group(coordinator, request, topic.name, caller)
            )
        queue = await coordinator.running_queue(request.queue)
        if (group := queue.stream_group) is None or group.topic_id != request.topic_id:
            raise unknown_native_queue(request.queue)
        response = pb.GroupResponse()
        if request.verb == pb.GROUP_VERB_DESTROY:
            await queue.delete(DeleteQueueRequest())
        elif request.verb == pb.GROUP_VERB_WAIT:
            await group.new_entries.wait_for_entries(caller.user)
        else:
            response, has_committed = await group.handle_request(request)
            if not has_committed:
                await coordinator.read(len)
        return response

    async def _answer_list(
        self, local_partition: LocalPartition, request: pb.GroupRequest
    ) -> pb.GroupResponse:
        coordinator = self._local_coordinator(local_partition)
        response = pb.GroupResponse()
        for name in await coordinator.read(sorted):
            queue_state = coordinator.state.get(name) if name.startswith(request.queue) else None
            if queue_state is None or queue_state.head.group.topic_id != request.topic_id:
                continue
            try:
                if group := (await coordinator.running_queue(name)).stream_group:
                    response.groups.append(await group.status())
            except StreamlogError as error:
                if error.reason is not Reason.UNKNOWN_QUEUE:
                    raise
        return response


async def _create_group(
    coordinator: QueueCoordinator, request: pb.GroupRequest, topic: str, owner: Owner
) -> int:
    """Create a group's queue. Return 1 if this call has created it, and 0 if another call has."""
    name = request.queue
    if (queue_state := await coordinator.read(lambda state: state.get(name))) is None:
        definition = validated_definition(
            QueueDefinition(bindings=[Binding(topic=topic)], settings=_SETTINGS)
        )
        offsets = {(request.topic_id, 0): request.offset}
        change = coordinator.creation_change(name, definition, owner, offsets)
        group = StreamGroup(
            topic_id=request.topic_id,
            name=request.name,
            created_by=request.call_id,
            after=request.first,
            last_delivered=request.first,
        )
        change.head.group.CopyFrom(group)
        if await coordinator.execute(change):
            return 1
        raise leader_unavailable_error(f"queue {name} was created meanwhile")
    if not queue_state.head.HasField("group"):
        error_message = f"the group needs the queue {name}, which exists for another purpose"
        raise StreamlogError(Reason.QUEUE_EXISTS, error_message, {"queue": name})
    if queue_state.head.group.topic_id != request.topic_id:
        raise leader_unavailable_error(f"queue {name} is being deleted with its former stream")
    return int(queue_state.head.group.created_by == request.call_id)
