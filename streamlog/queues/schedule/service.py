"""Implements ScheduleService, whose calls the topic's coordinator validates and answers."""

from __future__ import annotations

import re
import zlib
from collections.abc import Awaitable, Callable
from copy import deepcopy
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

from google.protobuf.message import Message

from replication.ports import Call, Service
from streamlog.access.owners import owner_of
from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.forwarding import Forwarding
from streamlog.model.cluster_version import TRACED_SCHEDULES
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.record_set import HEADERS_MAX
from streamlog.model.schedule import DELAY_DAYS_MAX, DELAY_MS_MAX, PAGE_MESSAGES, PAGE_MESSAGES_MAX
from streamlog.partitions.keys import missing_key
from streamlog.partitions.leader_calls import LeaderCalls
from streamlog.partitions.partition import Partition
from streamlog.queues.schedule import decisions, holds
from streamlog.queues.schedule.coordinator import ScheduleCoordinator, ScheduleCoordinators
from streamlog.queues.schedule.state import EMPTY, PENDING
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.topics import require_topics
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.schedules_pb2 import ScheduleEntry
from streamlog.serving.error_mapping import parse
from streamlog.serving.handlers import Handlers
from streamlog.v1 import schedule_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

SERVICE: Final = "streamlog.v1.ScheduleService"
ID_BYTES_MAX: Final = 128
HEADER_NAME_BYTES_MAX: Final = 255
RECORD_BYTES_MAX: Final = 2 << 20
PAGE_BYTES: Final = 1 << 20
_TRACE_HEADERS: Final = ("traceparent", "tracestate", "baggage")
"""W3C's headers for tracing. They differ each time that an application repeats a call."""


class ScheduleService(Forwarding[ScheduleCoordinator]):
    """Forwards calls to the topic's coordinator, and answers those forwarded to this node."""

    def __init__(
        self,
        view: ClusterView,
        calls: LeaderCalls,
        coordinators: ScheduleCoordinators,
        topic_access: TopicAccess,
    ) -> None:
        super().__init__("scheduled messages", view, calls, coordinators)
        self._topic_access = topic_access
        for name, method in _METHODS.items():
            calls.register_with_owner(name, method.request, partial(self._answer, method))

    def service(self, handlers: Handlers) -> Service:
        """Return ScheduleService for the listeners."""
        unary = {name: handlers.of_bytes(partial(self._forward, name)) for name in _METHODS}
        return Service(SERVICE, unary, {})

    async def schedule(self, request: pb.ScheduleRequest) -> None:
        """Schedule a message with the node's own permissions. Raises StreamlogError."""
        to = await self._partition_of(request.topic)
        await self._ask(to, "Schedule", request, pb.ScheduleResponse)

    async def cancel(self, topic: str, id_: str) -> bool:
        """Cancel a message with the node's own permissions, and return whether it is cancelled."""
        to, request = (
            await self._partition_of(topic),
            pb.CancelScheduledRequest(topic=topic, id=id_),
        )
        response = await self._ask(to, "CancelScheduled", request, pb.CancelScheduledResponse)
        return response.state == pb.SCHEDULE_STATE_CANCELLED

    async def count(self, topic: str) -> int:
        """Count a topic's pending messages without creating anything. Raises StreamlogError."""
        if not await self._coordinators.topic.existing():
            return 0
        to, request = await self._partition_of(topic), pb.ListScheduledRequest(topic=topic, limit=0)
        return (await self._ask(to, "ListScheduled", request, pb.ListScheduledResponse)).total

    async def _forward(self, name: str, call: Call, data: bytes) -> bytes:
        request: Any = parse(_METHODS[name].request, data)
        request.DiscardUnknownFields()
        check_not_internal(request.topic)
        if name == "ListScheduled" and not await self._coordinators.topic.existing():
            await require_topics(self._view, [request.topic])  # Looking must not create anything.
            return b""
        to = await self._partition_of(request.topic)
        # The owner travels beside the request, which a coordinator of an older release must parse.
        response = await self._ask(to, name, request, _METHODS[name].response, owner_of(call))
        return response.SerializeToString()

    async def _answer(
        self, method: _Method, at: Partition, request: Any, owner: Owner | None
    ) -> Any:
        await require_topics(self._view, [request.topic])
        topic = self._view.topic(request.topic)
        assert topic is not None
        return await method.answer(
            _Context(self._coordinator(at), topic, owner, self._topic_access), request
        )


class _Context(NamedTuple):
    """The context that a method needs at the coordinator, besides its request."""

    at: ScheduleCoordinator
    topic: Topic
    caller: Owner | None
    topic_access: TopicAccess


async def _schedule(context: _Context, asked: pb.ScheduleRequest) -> object:
    at, topic = context.at, context.topic
    if not (0 < len(asked.id.encode()) <= ID_BYTES_MAX and asked.id.isprintable()):
        shown = asked.id[: ID_BYTES_MAX + 1]
        raise _invalid(f"id is {shown!r}; give 1 to {ID_BYTES_MAX} bytes of printable text")
    due_ms, record = _due_ms(asked.due, at.now_ms()), _record(topic, asked)
    whole, untraced = _fingerprints(asked)
    state = context.topic_access.view.state
    is_known_to_all = state is not None and state.cluster_version >= TRACED_SCHEDULES
    entry = ScheduleEntry(
        id=asked.id,
        time_ms=due_ms,
        state=PENDING,
        record=record,
        fingerprint=untraced if is_known_to_all else whole,
        owner=context.caller,
    )
    which = f"the scheduled message {asked.id!r}"
    await context.topic_access.check_schemas(topic, [entry.record], which)
    return await at.execute(partial(decisions.add, topic.topic_id, entry, same=(whole, untraced)))


def _fingerprints(asked: pb.ScheduleRequest) -> tuple[int, int]:
    """Return the checksums of the request with and without its trace context."""
    whole = zlib.crc32(asked.SerializeToString(deterministic=True))
    others = [each for each in asked.headers if each.name not in _TRACE_HEADERS]
    if len(others) == len(asked.headers):
        return whole, whole
    untraced = deepcopy(asked)
    untraced.ClearField("headers")
    untraced.headers.extend(others)
    return whole, zlib.crc32(untraced.SerializeToString(deterministic=True))


async def _cancel(context: _Context, asked: pb.CancelScheduledRequest) -> object:
    at, topic = context.at, context.topic
    return await at.execute(partial(decisions.cancel, topic.topic_id, asked.id, at.now_ms()))


async def _move(context: _Context, asked: pb.RescheduleRequest) -> object:
    at, topic = context.at, context.topic
    due_ms = _due_ms(asked.due, at.now_ms())
    return await at.execute(partial(decisions.move, topic.topic_id, asked.id, due_ms))


async def _list(context: _Context, asked: pb.ListScheduledRequest) -> object:
    at, topic = context.at, context.topic
    limit = asked.limit if asked.HasField("limit") else PAGE_MESSAGES
    if limit > PAGE_MESSAGES_MAX:
        raise _invalid(f"limit is {limit}; allowed are 0 to {PAGE_MESSAGES_MAX:,}")
    token = re.fullmatch(r"(-?[0-9]{1,19})\.([0-9]{1,20})", asked.page_token)
    if asked.page_token and not token:
        raise _invalid(f"page_token is {asked.page_token[:50]!r}; give a page's next_page_token")
    schedule = await at.read(lambda state: state.get(topic.topic_id, EMPTY))
    start = (int(token[1]), int(token[2])) if token else ()
    entries = list(islice(schedule.pending.starting_at(start), limit + 1))
    sender = at.leading().running.get(topic.topic_id)
    now_ms = at.unconfirmed_now_ms()
    due = holds.find_due(context.topic_access.view, topic, schedule, now_ms)
    problems = (sender.problem if sender else "", due.problem())
    page = pb.ListScheduledResponse(
        total=len(schedule.pending), problem="; ".join(filter(None, problems))
    )
    for each in decisions.fitting(entries[:limit], PAGE_BYTES):
        state, record = schedule.state_of(each.id), each.parsed().record
        listed = page.messages.add(
            id=each.id, due_at_ms=each.time_ms, state=state, record=record, owner=each.user
        )
        if state == PENDING and each.time_ms < now_ms:
            listed.held_reason = due.held.get(each.owner, "")
    if limit and (rest := entries[len(page.messages) :]):
        page.next_page_token = f"{rest[0].time_ms}.{rest[0].sequence}"
    return page


class _Method(NamedTuple):
    request: type[Message]
    response: type[Message]
    answer: Callable[[_Context, Any], Awaitable[object]]


_METHODS: Final = {
    "Schedule": _Method(pb.ScheduleRequest, pb.ScheduleResponse, _schedule),
    "ListScheduled": _Method(pb.ListScheduledRequest, pb.ListScheduledResponse, _list),
    "CancelScheduled": _Method(pb.CancelScheduledRequest, pb.CancelScheduledResponse, _cancel),
    "Reschedule": _Method(pb.RescheduleRequest, pb.RescheduleResponse, _move),
}


def _due_ms(due: pb.DueTime, now_ms: int) -> int:
    if due.WhichOneof("time") is None:
        raise _invalid("due is empty; give delay_ms or at_ms")
    due_ms = due.at_ms if due.HasField("at_ms") else now_ms + due.delay_ms
    if abs(due_ms - now_ms) > DELAY_MS_MAX:  # A time far in the past was given in seconds.
        raise _invalid(
            f"the due time is {due_ms} in Unix milliseconds, and it is {now_ms} now;"
            f" they may be {DELAY_DAYS_MAX:,} days apart"
        )
    return due_ms


def _record(topic: Topic, asked: pb.ScheduleRequest) -> Record:
    if len(asked.headers) > HEADERS_MAX:
        raise _invalid(f"there are {len(asked.headers)} headers; allowed are {HEADERS_MAX}")
    for header in asked.headers:
        if not 0 < (size := len(header.name.encode())) <= HEADER_NAME_BYTES_MAX:
            raise _invalid(f"a header's name has {size} bytes; give 1 to {HEADER_NAME_BYTES_MAX}")
    if topic.config.compacts and not asked.HasField("key"):
        raise missing_key(topic.name, f"the scheduled message {asked.id!r}")
    record = Record(
        key=asked.key if asked.HasField("key") else None,
        value=asked.value if asked.HasField("value") else None,
        headers=asked.headers,
    )
    if record.ByteSize() > (most := min(topic.config.max_batch_bytes, RECORD_BYTES_MAX)):
        raise StreamlogError(
            Reason.BATCH_TOO_LARGE,
            f"the record has {record.ByteSize():,} bytes; a scheduled one may have {most:,}"
            f" (the topic's max.batch.bytes, up to {RECORD_BYTES_MAX:,})",
            {"max_batch_bytes": str(most)},
        )
    return record


def _invalid(why: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, why)
