"""QueueService: takes a call on any node, and has it answered by the queue's coordinator.

Only the node that took a call knows its user, and only the coordinator knows the queue's topics. So the
first says which topics the user may read, and the second acts only if the queue has no others.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from google.protobuf.message import Message

from replication.ports import Call, Service
from streamlog.broker.error_mapping import parse
from streamlog.broker.partition import Partition
from streamlog.cluster.view import ClusterView
from streamlog.queues.coordinator import QueueCoordinator, QueueCoordinators
from streamlog.queues.core.definition import check_queue_name
from streamlog.queues.forwarding import Forwarding, guarded
from streamlog.queues.leader_calls import LeaderCalls
from streamlog.queues.queue import Queue
from streamlog.queues.v1.leader_service_pb2 import Forwarded, ForwardedAnswer
from streamlog.v1 import queue_service_pb2 as pb

SERVICE: Final = "streamlog.v1.QueueService"
REMEMBERED_MAX: Final = 10_000
"""Queues whose topics a node remembers."""


class _Method(NamedTuple):
    request: type[Message]
    of_queue: Callable[[Queue, Any], Awaitable[Message]] | None
    reads_topics: bool = False


_METHODS: Final = {
    "CreateQueue": _Method(pb.CreateQueueRequest, None),
    "AlterQueue": _Method(pb.AlterQueueRequest, Queue.alter, reads_topics=True),
    "DeleteQueue": _Method(pb.DeleteQueueRequest, Queue.delete),
    "PurgeQueue": _Method(pb.PurgeQueueRequest, Queue.purge),
    "ResolveDeadLetters": _Method(pb.ResolveDeadLettersRequest, Queue.resolve),
    "DescribeQueue": _Method(pb.DescribeQueueRequest, Queue.describe),
    "Receive": _Method(pb.ReceiveRequest, Queue.receive, reads_topics=True),
    "Settle": _Method(pb.SettleRequest, Queue.settle, reads_topics=True),
}


class QueueService(Forwarding[QueueCoordinator]):
    """Of one node."""

    def __init__(
        self, node_id: int, view: ClusterView, calls: LeaderCalls, coordinators: QueueCoordinators
    ) -> None:
        super().__init__("queues", view, calls, coordinators)
        self._node_id = node_id
        self._topics: dict[str, Sequence[str]] = {}
        for name, method in _METHODS.items():
            calls.register(name, Forwarded, partial(self._answer, method))
        calls.register("ListQueues", pb.ListQueuesRequest, self._answer_list)

    def service(self) -> Service:
        """For the listeners."""
        handlers = {name: partial(self.forward, name) for name in _METHODS}
        unary = {**handlers, "ListQueues": partial(self._list)}
        return Service(SERVICE, {name: partial(guarded, each) for name, each in unary.items()}, {})

    # At the node that took the call.

    async def forward(self, name: str, call: Call, data: bytes) -> bytes:
        """The caller has the method's right on the queue; its permit is asked for the topics."""
        request: Any = parse(_METHODS[name].request, data)
        check_queue_name(queue := request.queue)
        to = await self._partition_of(queue)
        known = self._topics.get(queue, ()) if _METHODS[name].reads_topics else ()
        topics = list(filter(call.permit.allows, known))
        while True:
            forwarded = Forwarded(request=data, topics=topics)
            answer = await self._ask(to, name, forwarded, ForwardedAnswer)
            topics = list(answer.topics or topics)
            for each in topics:  # Also after the answer: a long poll may outlast a right.
                call.permit.require(each)
            if not answer.topics:
                return answer.response
            if len(self._topics) >= REMEMBERED_MAX:
                self._topics.clear()
            self._topics[queue] = topics

    async def _list(self, call: Call, data: bytes) -> bytes:
        request = parse(pb.ListQueuesRequest, data)
        if self._view.state is not None and self._coordinators.topic.known is None:
            return b""  # There is none yet, and looking must not make their topic.
        topic = await self._internal_topic()
        found: list[pb.QueueDescription] = []
        for number in range(len(topic.partitions)):
            to = topic.topic_id, number
            answer = await self._ask(to, "ListQueues", request, pb.ListQueuesResponse)
            found += (each for each in answer.queues if call.permit.allows(each.name))
        found.sort(key=lambda each: each.name)
        return pb.ListQueuesResponse(queues=found).SerializeToString()

    # At the coordinator.

    async def _answer(self, method: _Method, at: Partition, asked: Forwarded) -> ForwardedAnswer:
        request: Any = parse(method.request, asked.request)
        response: Message
        if method.of_queue is None:
            response = await self._coordinator(at).create(request)
        else:
            queue = await self._coordinator(at).queue(request.queue)
            if method.reads_topics and queue.topics != list(asked.topics):
                return ForwardedAnswer(topics=queue.topics)
            response = await method.of_queue(queue, request)
        if isinstance(response, pb.DescribeQueueResponse):
            response.queue.status.coordinator = self._node_id
        return ForwardedAnswer(response=response.SerializeToString(deterministic=True))

    async def _answer_list(self, at: Partition, asked: pb.ListQueuesRequest) -> Message:
        coordinator, response = self._coordinator(at), pb.ListQueuesResponse()
        for name in await coordinator.read(sorted):
            if name.startswith(asked.prefix) and name in coordinator.state:
                queue = await coordinator.queue(name)
                told = queue.description()
                bindings = [pb.Binding(topic=each) for each in queue.topics]
                told.definition.CopyFrom(pb.QueueDefinition(bindings=bindings))
                told.status.coordinator = self._node_id
                response.queues.append(told)
        return response
