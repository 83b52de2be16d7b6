"""Implements QueueService. Any node accepts a call and forwards it to the queue's coordinator.

A Consume stream is not forwarded. Other nodes refuse it with the coordinator's address.

Only the accepting node checks the user's permissions, and only the coordinator knows the queue's
topics. The accepting node therefore lists the topics that the user may read, and the coordinator
acts only if the queue has no others.

In the same way, a queue is created or changed only after the accepting node has checked all
permissions that the resulting definition needs, including those for unchanged parts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from google.protobuf.message import Message

from replication.ports import IncomingCall, Random, ServerStream, Service
from streamlog.access.owners import owner_of
from streamlog.access.permit import UserPermit
from streamlog.cluster.view import ClusterView, require_cluster_version
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.coordinators.routing import CoordinatorRouting
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.access.rules import RequiredPermission
from streamlog.model.cluster_version import VERSION_WITH_RETENTION_HOLDS, VERSION_WITH_STREAMS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.partitions import LocalPartitions
from streamlog.queues.consumer import ConsumeStreamServer
from streamlog.queues.coordinator import QueueCoordinator, QueueCoordinators
from streamlog.queues.core.definition import (
    HOLD_RETENTION,
    altered_definition,
    check_queue_name,
    required_permissions,
    validated_definition,
)
from streamlog.queues.holds import retention_holds_of
from streamlog.queues.label_secrets import may_alter_queue, redact_labels
from streamlog.queues.queue import RunningQueue
from streamlog.queues.v1.leader_service_pb2 import (
    Forwarded,
    ForwardedAnswer,
    HoldsRequest,
    Permission,
)
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.error_mapping import parse
from streamlog.serving.handlers import HandlerFactory
from streamlog.v1 import queue_service_pb2 as pb

SERVICE: Final = "streamlog.v1.QueueService"
CACHED_QUEUES_MAX: Final = 10_000
"""The most queues whose topics a node caches."""
QUEUES_LISTED_PER_LOOP_TURN: Final = 100
"""ListQueues describes this many queues in each turn of the event loop."""
START_TIMEOUT_S: Final = 10.0
"""How long a Consume stream may take to send its first request."""
_LEADERSHIP_REASONS: Final = (
    Reason.NOT_LEADER,
    Reason.LEADER_NOT_AVAILABLE,
    Reason.LEADERSHIP_LOST,
)


class _QueueMethod(NamedTuple):
    """How one method of QueueService is parsed, authorized and answered at the coordinator."""

    request: type[Message]
    answer: Callable[[RunningQueue, Any, Owner], Awaitable[Message]] | None
    """The function that answers the call. It is None for CreateQueue, which has no queue yet."""
    reads_topics: bool = False
    sets_definition: bool = False
    """Whether the method sets the queue's definition, and so may make its caller the queue's owner."""


_METHODS: Final = {
    "CreateQueue": _QueueMethod(pb.CreateQueueRequest, None, sets_definition=True),
    "AlterQueue": _QueueMethod(
        pb.AlterQueueRequest, RunningQueue.alter, reads_topics=True, sets_definition=True
    ),
    "DeleteQueue": _QueueMethod(pb.DeleteQueueRequest, lambda queue, asked, _: queue.delete(asked)),
    "PurgeQueue": _QueueMethod(pb.PurgeQueueRequest, lambda queue, asked, _: queue.purge(asked)),
    "SeekQueue": _QueueMethod(
        pb.SeekQueueRequest, lambda queue, asked, _: queue.seek(asked), reads_topics=True
    ),
    "ResolveDeadLetters": _QueueMethod(
        pb.ResolveDeadLettersRequest, lambda queue, asked, _: queue.resolve_dead_letters(asked)
    ),
    "DescribeQueue": _QueueMethod(
        pb.DescribeQueueRequest, lambda queue, asked, _: queue.describe(asked)
    ),
    "Receive": _QueueMethod(
        pb.ReceiveRequest,
        lambda queue, asked, caller: queue.workers.receive(asked, caller.user),
        reads_topics=True,
    ),
    "Settle": _QueueMethod(
        pb.SettleRequest, lambda queue, asked, _: queue.workers.settle(asked), reads_topics=True
    ),
    "Peek": _QueueMethod(
        pb.PeekRequest, lambda queue, asked, _: queue.peek(asked), reads_topics=True
    ),
}


class QueueService(CoordinatorForwarder[QueueCoordinator]):
    """Forwards calls to each queue's coordinator, and answers those forwarded to this node."""

    check_unowned: Callable[[str], None]
    """A function that raises an error if the named queue is managed by `streamlog.messaging`.

    That package sets this attribute at start-up.
    """

    def __init__(
        self,
        node_id: int,
        view: ClusterView,
        calls: PartitionLeaderCalls,
        partitions: LocalPartitions,
        coordinators: QueueCoordinators,
        random: Random,
    ) -> None:
        super().__init__("queues", view, calls, coordinators)
        self._node_id = node_id
        self._random = random
        self._routing = CoordinatorRouting(coordinators, partitions, "queue", check_queue_name)
        self._topics_cache: dict[str, Sequence[str]] = {}
        for method_name, method in _METHODS.items():
            calls.register(method_name, Forwarded, partial(self._answer_forwarded, method))
        calls.register("ListQueues", pb.ListQueuesRequest, self._answer_list_queues)
        calls.register("Holds", HoldsRequest, self._answer_retention_holds)

    def service(self, handlers: HandlerFactory) -> Service:
        """Return QueueService for the listeners."""
        unary = {name: handlers.unary_of_bytes(partial(self.forward, name)) for name in _METHODS}
        unary["ListQueues"] = handlers.unary_of_bytes(self._list_queues)
        return Service(SERVICE, unary, {"Consume": handlers.stream(self._serve_consume)})

    # At the node that took the call.

    async def forward(self, method_name: str, call: IncomingCall, data: bytes) -> bytes:
        """Forward a client's call to the queue's coordinator, and return the serialized response.

        The caller's permissions on the queue's topics are checked here, once the coordinator has named
        those. The permission on the queue itself must already have been checked.
        """
        request: Any = parse(_METHODS[method_name].request, data)
        check_queue_name(queue_name := request.queue)
        creates_queue_without_topic = method_name == "CreateQueue" and not self._view.topic(
            queue_name
        )
        if creates_queue_without_topic or method_name in ("AlterQueue", "DeleteQueue", "SeekQueue"):
            self.check_unowned(queue_name)
        coordinator_partition = await self._partition_of(queue_name)
        if method_name == "SeekQueue":
            require_cluster_version(self._view, "seeks of queues", VERSION_WITH_STREAMS)
        cached_topics = (
            self._topics_cache.get(queue_name, ()) if _METHODS[method_name].reads_topics else ()
        )
        topics = list(filter(call.permit.allows, cached_topics))
        owner = owner_of(call)
        if owner is not None and not _METHODS[method_name].sets_definition:
            owner.ClearField("given_roles")  # A user can have hundreds.
        permissions: Sequence[Permission] = ()
        while True:
            forwarded_request = Forwarded(
                request=data, topics=topics, owner=owner, permissions=permissions
            )
            try:
                answer = await self._call_coordinator(
                    coordinator_partition, method_name, forwarded_request, ForwardedAnswer
                )
            except StreamlogError as error:
                raise _with_queue_name(queue_name, error) from None
            if answer.permissions and isinstance(call.permit, UserPermit):
                for permission in (permissions := answer.permissions):
                    required_permission = RequiredPermission(
                        ResourceType.TOPIC, Operation(permission.operation)
                    )
                    call.permit.check(required_permission, [permission.topic])
                continue
            topics = list(answer.topics or topics)
            try:  # A permission may have been revoked during a long poll.
                for topic in topics:
                    call.permit.require(topic)
                if method_name == "Receive" and isinstance(call.permit, UserPermit):
                    call.permit.recheck_permissions()
            except StreamlogError:
                if method_name == "Receive":
                    await self._release_messages(
                        coordinator_partition, queue_name, topics, answer.response
                    )
                raise
            if not answer.topics:
                if method_name == "DescribeQueue" and not may_alter_queue(
                    self._view, call, queue_name
                ):
                    return redact_labels(answer.response)
                return answer.response
            if len(self._topics_cache) >= CACHED_QUEUES_MAX:
                self._topics_cache.clear()
            self._topics_cache[queue_name] = topics

    async def _release_messages(
        self,
        coordinator_partition: PartitionId,
        queue_name: str,
        topics: list[str],
        serialized_response: bytes,
    ) -> None:
        """Requeue the messages of a Receive response whose caller has lost the permission to get them.

        They would otherwise stay leased until their leases time out.
        """
        if receipts := [
            message.receipt for message in parse(pb.ReceiveResponse, serialized_response).messages
        ]:
            settlement = pb.Settlement(receipts=receipts, disposition=pb.DISPOSITION_RELEASE)
            request = pb.SettleRequest(
                queue=queue_name, settlements=[settlement]
            ).SerializeToString()
            with suppress(StreamlogError):
                forwarded_request = Forwarded(request=request, topics=topics)
                await self._calls.call(
                    coordinator_partition, "Settle", forwarded_request, ForwardedAnswer
                )

    async def _list_queues(self, call: IncomingCall, data: bytes) -> bytes:
        request = parse(pb.ListQueuesRequest, data)
        if self._view.state is not None and self._coordinators.topic.known_topic is None:
            return b""  # No queue exists yet, and listing must not create `__queues`.
        topic = await self._internal_topic()
        descriptions: list[pb.QueueDescription] = []
        for partition_index in range(len(topic.partitions)):
            coordinator_partition = topic.topic_id, partition_index
            response = await self._call_coordinator(
                coordinator_partition, "ListQueues", request, pb.ListQueuesResponse
            )
            descriptions += (
                description
                for description in response.queues
                if call.permit.allows(description.name)
            )
        descriptions.sort(key=lambda description: description.name)
        return pb.ListQueuesResponse(queues=descriptions).SerializeToString()

    # At the coordinator.

    async def _serve_consume(self, stream: ServerStream) -> None:
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                data = await stream.receive()
        except TimeoutError:
            data = b""
        if data is None:
            return
        if not (first_request := parse(pb.ConsumeRequest, data)).HasField("start"):
            error_message = f"the first request of Consume must have start, and come within {START_TIMEOUT_S:.0f} s"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        check_queue_name(queue_name := first_request.start.queue)
        await self._internal_topic()
        routing = self._routing.for_listener(stream.call.listener)
        try:
            queue = await routing.call(
                queue_name, lambda coordinator: coordinator.running_queue(queue_name)
            )
        except StreamlogError as error:
            raise _with_queue_name(queue_name, error) from None
        consumer_id = self._random.getrandbits(53) or 1
        await ConsumeStreamServer(queue.workers, stream, first_request.start, consumer_id).serve(
            first_request
        )

    async def _answer_forwarded(
        self, method: _QueueMethod, local_partition: LocalPartition, forwarded_request: Forwarded
    ) -> ForwardedAnswer:
        request: Any = parse(method.request, forwarded_request.request)
        coordinator = self._local_coordinator(local_partition)
        response: Message
        if method.answer is None:
            if unchecked_permissions := self._unchecked_permissions(
                validated_definition(request.definition), forwarded_request
            ):
                return ForwardedAnswer(permissions=unchecked_permissions)
            response = await coordinator.create(request, forwarded_request.owner)
        else:
            queue = await coordinator.running_queue(request.queue)
            if method.reads_topics and queue.topics != list(forwarded_request.topics):
                return ForwardedAnswer(topics=queue.topics)
            if method.sets_definition and (
                unchecked_permissions := self._unchecked_permissions(
                    altered_definition(queue.definition, request), forwarded_request
                )
            ):
                return ForwardedAnswer(permissions=unchecked_permissions)
            response = await method.answer(queue, request, forwarded_request.owner)
        if isinstance(response, pb.DescribeQueueResponse):
            response.queue.status.coordinator = self._node_id
        return ForwardedAnswer(response=response.SerializeToString(deterministic=True))

    def _unchecked_permissions(
        self, definition: pb.QueueDefinition, forwarded_request: Forwarded
    ) -> list[Permission]:
        """Return the topic permissions that the forwarding node has yet to check for a definition."""
        if HOLD_RETENTION in definition.settings:
            require_cluster_version(
                self._view, f"queues with {HOLD_RETENTION}", VERSION_WITH_RETENTION_HOLDS
            )
        permissions = required_permissions(definition)
        return (
            permissions
            if forwarded_request.owner.user and permissions != list(forwarded_request.permissions)
            else []
        )

    async def _answer_retention_holds(
        self, local_partition: LocalPartition, _: HoldsRequest
    ) -> Message:
        return await self._local_coordinator(local_partition).read(
            partial(retention_holds_of, view=self._view)
        )

    async def _answer_list_queues(
        self, local_partition: LocalPartition, request: pb.ListQueuesRequest
    ) -> Message:
        coordinator = self._local_coordinator(local_partition)
        response = pb.ListQueuesResponse()
        for scanned_count, name in enumerate(await coordinator.read(sorted), start=1):
            if scanned_count % QUEUES_LISTED_PER_LOOP_TURN == 0:
                await asyncio.sleep(0)
            if name.startswith(request.prefix) and name in coordinator.state:
                queue = await coordinator.running_queue(name)
                description = queue.description()
                bindings = [pb.Binding(topic=topic) for topic in queue.topics]
                description.definition.CopyFrom(pb.QueueDefinition(bindings=bindings))
                description.status.coordinator = self._node_id
                response.queues.append(description)
        return response


def _with_queue_name(queue_name: str, error: StreamlogError) -> StreamlogError:
    """Name the queue in an error about leadership, because its user knows no Raft groups."""
    error_metadata = error.metadata
    if error.reason is Reason.NOT_LEADER and "leader_address" in error_metadata:
        leader_label = (
            f"node {error_metadata['leader_node_id']} at {error_metadata['leader_address']}"
        )
        error_message = f"{leader_label} coordinates queue {queue_name}"
    elif error.reason in _LEADERSHIP_REASONS and f"queue {queue_name}" not in error.message:
        error_message = f"queue {queue_name} is unavailable for now: {error.message}"
    else:
        return error
    return StreamlogError(
        error.reason, error_message, error_metadata, retry_after_ms=error.retry_after_ms
    )
