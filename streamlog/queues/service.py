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

from replication.ports import Call, Random, ServerStream, Service
from streamlog.access.owners import owner_of
from streamlog.access.permit import UserPermit
from streamlog.cluster.view import ClusterView, require_version
from streamlog.coordinators.forwarding import Forwarding
from streamlog.coordinators.routing import CoordinatorRouting
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.access.rules import Right
from streamlog.model.cluster_version import RETENTION_HOLDS, STREAMS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.partitions.leader_calls import LeaderCalls
from streamlog.partitions.partition import Partition
from streamlog.partitions.partitions import Partitions
from streamlog.queues.consumer import Consumer
from streamlog.queues.coordinator import QueueCoordinator, QueueCoordinators
from streamlog.queues.core.definition import (
    HOLD_RETENTION,
    altered,
    check_queue_name,
    checked,
    permissions_of,
)
from streamlog.queues.holds import holds_in
from streamlog.queues.label_secrets import may_change, without_passwords
from streamlog.queues.queue import Queue
from streamlog.queues.v1.leader_service_pb2 import (
    Forwarded,
    ForwardedAnswer,
    HoldsRequest,
    Permission,
)
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.serving.error_mapping import parse
from streamlog.serving.handlers import Handlers
from streamlog.v1 import queue_service_pb2 as pb

SERVICE: Final = "streamlog.v1.QueueService"
REMEMBERED_MAX: Final = 10_000
"""The most queues whose topics a node caches."""
LISTED_AT_ONCE: Final = 100
"""ListQueues describes this many queues in each turn of the event loop."""
START_S: Final = 10.0
"""How long a Consume stream may take to send its first request."""
_ABOUT_LEADERSHIP: Final = (Reason.NOT_LEADER, Reason.LEADER_NOT_AVAILABLE, Reason.LEADERSHIP_LOST)


class _Method(NamedTuple):
    request: type[Message]
    answer: Callable[[Queue, Any, Owner], Awaitable[Message]] | None
    """The function that answers the call. It is None for CreateQueue, which has no queue yet."""
    reads_topics: bool = False
    defines: bool = False
    """Whether the method sets the definition, and so may make its caller the owner."""


_METHODS: Final = {
    "CreateQueue": _Method(pb.CreateQueueRequest, None, defines=True),
    "AlterQueue": _Method(pb.AlterQueueRequest, Queue.alter, reads_topics=True, defines=True),
    "DeleteQueue": _Method(pb.DeleteQueueRequest, lambda queue, asked, _: queue.delete(asked)),
    "PurgeQueue": _Method(pb.PurgeQueueRequest, lambda queue, asked, _: queue.purge(asked)),
    "SeekQueue": _Method(
        pb.SeekQueueRequest, lambda queue, asked, _: queue.seek(asked), reads_topics=True
    ),
    "ResolveDeadLetters": _Method(
        pb.ResolveDeadLettersRequest, lambda queue, asked, _: queue.resolve(asked)
    ),
    "DescribeQueue": _Method(
        pb.DescribeQueueRequest, lambda queue, asked, _: queue.describe(asked)
    ),
    "Receive": _Method(
        pb.ReceiveRequest,
        lambda queue, asked, caller: queue.workers.receive(asked, caller.user),
        reads_topics=True,
    ),
    "Settle": _Method(
        pb.SettleRequest, lambda queue, asked, _: queue.workers.settle(asked), reads_topics=True
    ),
    "Peek": _Method(pb.PeekRequest, lambda queue, asked, _: queue.peek(asked), reads_topics=True),
}


class QueueService(Forwarding[QueueCoordinator]):
    """Forwards calls to each queue's coordinator, and answers those forwarded to this node."""

    check_unowned: Callable[[str], None]
    """A function that refuses a queue which the messaging core manages. The core sets it at start-up."""

    def __init__(
        self,
        node_id: int,
        view: ClusterView,
        calls: LeaderCalls,
        partitions: Partitions,
        coordinators: QueueCoordinators,
        random: Random,
    ) -> None:
        super().__init__("queues", view, calls, coordinators)
        self._node_id, self._random = node_id, random
        self._routing = CoordinatorRouting(coordinators, partitions, "queue", check_queue_name)
        self._topics: dict[str, Sequence[str]] = {}
        for name, method in _METHODS.items():
            calls.register(name, Forwarded, partial(self._answer, method))
        calls.register("ListQueues", pb.ListQueuesRequest, self._answer_list)
        calls.register("Holds", HoldsRequest, self._answer_holds)

    def service(self, handlers: Handlers) -> Service:
        """Return QueueService for the listeners."""
        unary = {name: handlers.of_bytes(partial(self.forward, name)) for name in _METHODS}
        unary["ListQueues"] = handlers.of_bytes(self._list)
        return Service(SERVICE, unary, {"Consume": handlers.stream(self._consume)})

    # At the node that took the call.

    async def forward(self, name: str, call: Call, data: bytes) -> bytes:
        """Forward a call, and check the topic permissions that the coordinator asks for.

        The caller's permission on the queue itself must already have been checked.
        """
        request: Any = parse(_METHODS[name].request, data)
        check_queue_name(queue := request.queue)
        is_new = name == "CreateQueue" and not self._view.topic(queue)
        if is_new or name in ("AlterQueue", "DeleteQueue", "SeekQueue"):
            self.check_unowned(queue)
        to = await self._partition_of(queue)
        if name == "SeekQueue":
            require_version(self._view, "seeks of queues", STREAMS)
        known = self._topics.get(queue, ()) if _METHODS[name].reads_topics else ()
        topics = list(filter(call.permit.allows, known))
        owner = owner_of(call)
        if owner is not None and not _METHODS[name].defines:
            owner.ClearField("given_roles")  # A user can have hundreds.
        permissions: Sequence[Permission] = ()
        while True:
            forwarded = Forwarded(request=data, topics=topics, owner=owner, permissions=permissions)
            try:
                answer = await self._ask(to, name, forwarded, ForwardedAnswer)
            except StreamlogError as error:
                raise _naming(queue, error) from None
            if answer.permissions and isinstance(call.permit, UserPermit):
                for needed in (permissions := answer.permissions):
                    right = Right(ResourceType.TOPIC, Operation(needed.operation))
                    call.permit.check(right, [needed.topic])
                continue
            topics = list(answer.topics or topics)
            try:  # A permission may have been revoked during a long poll.
                for each in topics:
                    call.permit.require(each)
                if name == "Receive" and isinstance(call.permit, UserPermit):
                    call.permit.check_again()
            except StreamlogError:
                if name == "Receive":
                    await self._release(to, queue, topics, answer.response)
                raise
            if not answer.topics:
                if name == "DescribeQueue" and not may_change(self._view, call, queue):
                    return without_passwords(answer.response)
                return answer.response
            if len(self._topics) >= REMEMBERED_MAX:
                self._topics.clear()
            self._topics[queue] = topics

    async def _release(self, to: PartitionId, queue: str, topics: list[str], sent: bytes) -> None:
        """Release the messages of a response that its caller may not get, before they time out."""
        if receipts := [each.receipt for each in parse(pb.ReceiveResponse, sent).messages]:
            how = pb.Settlement(receipts=receipts, disposition=pb.DISPOSITION_RELEASE)
            request = pb.SettleRequest(queue=queue, settlements=[how]).SerializeToString()
            with suppress(StreamlogError):
                forwarded = Forwarded(request=request, topics=topics)
                await self._calls.call(to, "Settle", forwarded, ForwardedAnswer)

    async def _list(self, call: Call, data: bytes) -> bytes:
        request = parse(pb.ListQueuesRequest, data)
        if self._view.state is not None and self._coordinators.topic.known is None:
            return b""  # No queue exists yet, and listing must not create `__queues`.
        topic = await self._internal_topic()
        found: list[pb.QueueDescription] = []
        for number in range(len(topic.partitions)):
            to = topic.topic_id, number
            answer = await self._ask(to, "ListQueues", request, pb.ListQueuesResponse)
            found += (each for each in answer.queues if call.permit.allows(each.name))
        found.sort(key=lambda each: each.name)
        return pb.ListQueuesResponse(queues=found).SerializeToString()

    # At the coordinator.

    async def _consume(self, stream: ServerStream) -> None:
        try:
            async with asyncio.timeout(START_S):
                data = await stream.receive()
        except TimeoutError:
            data = b""
        if data is None:
            return
        if not (first := parse(pb.ConsumeRequest, data)).HasField("start"):
            why = f"the first request of Consume must have start, and come within {START_S:.0f} s"
            raise StreamlogError(Reason.INVALID_REQUEST, why)
        check_queue_name(name := first.start.queue)
        await self._internal_topic()
        routing = self._routing.at(stream.call.listener)
        try:
            queue = await routing.call(name, lambda at: at.queue(name))
        except StreamlogError as error:
            raise _naming(name, error) from None
        consumer_id = self._random.getrandbits(53) or 1
        await Consumer(queue.workers, stream, first.start, consumer_id).serve(first)

    async def _answer(self, method: _Method, at: Partition, asked: Forwarded) -> ForwardedAnswer:
        request: Any = parse(method.request, asked.request)
        coordinator = self._coordinator(at)
        response: Message
        if method.answer is None:
            if unchecked := self._unchecked(checked(request.definition), asked):
                return ForwardedAnswer(permissions=unchecked)
            response = await coordinator.create(request, asked.owner)
        else:
            queue = await coordinator.queue(request.queue)
            if method.reads_topics and queue.topics != list(asked.topics):
                return ForwardedAnswer(topics=queue.topics)
            if method.defines and (
                unchecked := self._unchecked(altered(queue.definition, request), asked)
            ):
                return ForwardedAnswer(permissions=unchecked)
            response = await method.answer(queue, request, asked.owner)
        if isinstance(response, pb.DescribeQueueResponse):
            response.queue.status.coordinator = self._node_id
        return ForwardedAnswer(response=response.SerializeToString(deterministic=True))

    def _unchecked(self, definition: pb.QueueDefinition, asked: Forwarded) -> list[Permission]:
        """Return the permissions that the definition needs, unless the caller is known to have them."""
        if HOLD_RETENTION in definition.settings:
            require_version(self._view, f"queues with {HOLD_RETENTION}", RETENTION_HOLDS)
        needed = permissions_of(definition)
        return needed if asked.owner.user and needed != list(asked.permissions) else []

    async def _answer_holds(self, at: Partition, _: HoldsRequest) -> Message:
        return await self._coordinator(at).read(partial(holds_in, view=self._view))

    async def _answer_list(self, at: Partition, asked: pb.ListQueuesRequest) -> Message:
        coordinator, response = self._coordinator(at), pb.ListQueuesResponse()
        for number, name in enumerate(await coordinator.read(sorted), start=1):
            if number % LISTED_AT_ONCE == 0:
                await asyncio.sleep(0)
            if name.startswith(asked.prefix) and name in coordinator.state:
                queue = await coordinator.queue(name)
                told = queue.description()
                bindings = [pb.Binding(topic=each) for each in queue.topics]
                told.definition.CopyFrom(pb.QueueDefinition(bindings=bindings))
                told.status.coordinator = self._node_id
                response.queues.append(told)
        return response


def _naming(queue: str, error: StreamlogError) -> StreamlogError:
    """Name the queue in an error about leadership, because its user knows no Raft groups."""
    values = error.metadata
    if error.reason is Reason.NOT_LEADER and "leader_address" in values:
        node = f"node {values['leader_node_id']} at {values['leader_address']}"
        why = f"{node} coordinates queue {queue}"
    elif error.reason in _ABOUT_LEADERSHIP and f"queue {queue}" not in error.message:
        why = f"queue {queue} is unavailable for now: {error.message}"
    else:
        return error
    return StreamlogError(error.reason, why, values, retry_after_ms=error.retry_after_ms)
