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

from replication.ports import IncomingCall, Service
from streamlog.access.owners import owner_of
from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.model.cluster_version import VERSION_WITH_TRACED_SCHEDULES
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.model.record_set import HEADERS_MAX
from streamlog.model.schedule import DELAY_DAYS_MAX, DELAY_MS_MAX, PAGE_MESSAGES, PAGE_MESSAGES_MAX
from streamlog.partitions.keys import missing_key_error
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.schedule import decisions, holds
from streamlog.queues.schedule.coordinator import ScheduleCoordinator, ScheduleCoordinators
from streamlog.queues.schedule.state import EMPTY_SCHEDULE, PENDING
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.topics import require_topics
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.schedules_pb2 import ScheduleEntry
from streamlog.serving.error_mapping import parse
from streamlog.serving.handlers import HandlerFactory
from streamlog.v1 import schedule_service_pb2 as pb
from streamlog.v1.record_pb2 import Record

SERVICE: Final = "streamlog.v1.ScheduleService"
ID_BYTES_MAX: Final = 128
HEADER_NAME_BYTES_MAX: Final = 255
RECORD_BYTES_MAX: Final = 2 << 20
PAGE_BYTES: Final = 1 << 20
_TRACE_HEADERS: Final = ("traceparent", "tracestate", "baggage")
"""W3C's headers for tracing. They differ each time that an application repeats a call."""


class ScheduleService(CoordinatorForwarder[ScheduleCoordinator]):
    """Forwards calls to the topic's coordinator, and answers those forwarded to this node."""

    def __init__(
        self,
        view: ClusterView,
        calls: PartitionLeaderCalls,
        coordinators: ScheduleCoordinators,
        topic_access: TopicAccess,
    ) -> None:
        super().__init__("scheduled messages", view, calls, coordinators)
        self._topic_access = topic_access
        for method_name, method in _METHODS.items():
            calls.register_with_owner(
                method_name, method.request, partial(self._answer_forwarded, method)
            )

    def service(self, handlers: HandlerFactory) -> Service:
        """Return ScheduleService for the listeners."""
        unary = {
            name: handlers.unary_of_bytes(partial(self._forward_call, name)) for name in _METHODS
        }
        return Service(SERVICE, unary, {})

    async def schedule(self, request: pb.ScheduleRequest) -> None:
        """Schedule a message with the node's own permissions. Raises StreamlogError."""
        coordinator_partition = await self._partition_of(request.topic)
        await self._call_coordinator(
            coordinator_partition, "Schedule", request, pb.ScheduleResponse
        )

    async def cancel(self, topic: str, id_: str) -> bool:
        """Cancel a message with the node's own permissions, and return whether it is cancelled."""
        coordinator_partition = await self._partition_of(topic)
        request = pb.CancelScheduledRequest(topic=topic, id=id_)
        response = await self._call_coordinator(
            coordinator_partition, "CancelScheduled", request, pb.CancelScheduledResponse
        )
        return response.state == pb.SCHEDULE_STATE_CANCELLED

    async def count(self, topic: str) -> int:
        """Count a topic's pending messages without creating anything. Raises StreamlogError."""
        if not await self._coordinators.topic.find_existing():
            return 0
        coordinator_partition = await self._partition_of(topic)
        request = pb.ListScheduledRequest(topic=topic, limit=0)
        return (
            await self._call_coordinator(
                coordinator_partition, "ListScheduled", request, pb.ListScheduledResponse
            )
        ).total

    async def _forward_call(self, method_name: str, call: IncomingCall, data: bytes) -> bytes:
        request: Any = parse(_METHODS[method_name].request, data)
        request.DiscardUnknownFields()
        check_not_internal(request.topic)
        if method_name == "ListScheduled" and not await self._coordinators.topic.find_existing():
            await require_topics(self._view, [request.topic])  # Looking must not create anything.
            return b""
        coordinator_partition = await self._partition_of(request.topic)
        # The owner travels beside the request, which a coordinator of an older release must parse.
        response = await self._call_coordinator(
            coordinator_partition,
            method_name,
            request,
            _METHODS[method_name].response,
            owner_of(call),
        )
        return response.SerializeToString()

    async def _answer_forwarded(
        self,
        method: _ScheduleMethod,
        local_partition: LocalPartition,
        request: Any,
        owner: Owner | None,
    ) -> Any:
        await require_topics(self._view, [request.topic])
        topic = self._view.topic(request.topic)
        assert topic is not None
        return await method.answer(
            _CallContext(
                self._local_coordinator(local_partition), topic, owner, self._topic_access
            ),
            request,
        )


class _CallContext(NamedTuple):
    """The context that a method needs at the coordinator, besides its request."""

    coordinator: ScheduleCoordinator
    topic: Topic
    caller: Owner | None
    topic_access: TopicAccess


async def _handle_schedule(context: _CallContext, request: pb.ScheduleRequest) -> object:
    coordinator = context.coordinator
    topic = context.topic
    if not (0 < len(request.id.encode()) <= ID_BYTES_MAX and request.id.isprintable()):
        truncated_id = request.id[: ID_BYTES_MAX + 1]
        raise _invalid_request_error(
            f"id is {truncated_id!r}; give 1 to {ID_BYTES_MAX} bytes of printable text"
        )
    due_ms = _checked_due_ms(request.due, coordinator.now_ms())
    record = _checked_record(topic, request)
    full_fingerprint, untraced_fingerprint = _compute_fingerprints(request)
    state = context.topic_access.view.state
    can_use_untraced_fingerprint = (
        state is not None and state.cluster_version >= VERSION_WITH_TRACED_SCHEDULES
    )
    entry = ScheduleEntry(
        id=request.id,
        time_ms=due_ms,
        state=PENDING,
        record=record,
        fingerprint=untraced_fingerprint if can_use_untraced_fingerprint else full_fingerprint,
        owner=context.caller,
    )
    record_label = f"the scheduled message {request.id!r}"
    await context.topic_access.check_schemas(topic, [entry.record], record_label)
    return await coordinator.execute(
        partial(
            decisions.add_message,
            topic.topic_id,
            entry,
            same=(full_fingerprint, untraced_fingerprint),
        )
    )


def _compute_fingerprints(request: pb.ScheduleRequest) -> tuple[int, int]:
    """Return the checksums of the request with and without its trace context."""
    full_fingerprint = zlib.crc32(request.SerializeToString(deterministic=True))
    non_trace_headers = [header for header in request.headers if header.name not in _TRACE_HEADERS]
    if len(non_trace_headers) == len(request.headers):
        return full_fingerprint, full_fingerprint
    untraced_request = deepcopy(request)
    untraced_request.ClearField("headers")
    untraced_request.headers.extend(non_trace_headers)
    return full_fingerprint, zlib.crc32(untraced_request.SerializeToString(deterministic=True))


async def _handle_cancel(context: _CallContext, request: pb.CancelScheduledRequest) -> object:
    coordinator = context.coordinator
    topic = context.topic
    return await coordinator.execute(
        partial(decisions.cancel, topic.topic_id, request.id, coordinator.now_ms())
    )


async def _handle_reschedule(context: _CallContext, request: pb.RescheduleRequest) -> object:
    coordinator = context.coordinator
    topic = context.topic
    due_ms = _checked_due_ms(request.due, coordinator.now_ms())
    return await coordinator.execute(partial(decisions.move, topic.topic_id, request.id, due_ms))


async def _handle_list(context: _CallContext, request: pb.ListScheduledRequest) -> object:
    coordinator = context.coordinator
    topic = context.topic
    limit = request.limit if request.HasField("limit") else PAGE_MESSAGES
    if limit > PAGE_MESSAGES_MAX:
        raise _invalid_request_error(f"limit is {limit}; allowed are 0 to {PAGE_MESSAGES_MAX:,}")
    token_match = re.fullmatch(r"(-?[0-9]{1,19})\.([0-9]{1,20})", request.page_token)
    if request.page_token and not token_match:
        raise _invalid_request_error(
            f"page_token is {request.page_token[:50]!r}; give a page's next_page_token"
        )
    schedule = await coordinator.read(lambda state: state.get(topic.topic_id, EMPTY_SCHEDULE))
    start = (int(token_match[1]), int(token_match[2])) if token_match else ()
    entries = list(islice(schedule.pending.starting_at(start), limit + 1))
    sender = coordinator.leader_state().running.get(topic.topic_id)
    now_ms = coordinator.unconfirmed_now_ms()
    due_owners = holds.find_due_owners(context.topic_access.view, topic, schedule, now_ms)
    problems = (sender.problem if sender else "", due_owners.problem())
    page = pb.ListScheduledResponse(
        total=len(schedule.pending), problem="; ".join(filter(None, problems))
    )
    for entry in decisions.entries_that_fit(entries[:limit], PAGE_BYTES):
        state = schedule.state_of(entry.id)
        record = entry.parsed().record
        listed_message = page.messages.add(
            id=entry.id, due_at_ms=entry.time_ms, state=state, record=record, owner=entry.user
        )
        if state == PENDING and entry.time_ms < now_ms:
            listed_message.held_reason = due_owners.held.get(entry.owner, "")
    if limit and (remaining_entries := entries[len(page.messages) :]):
        page.next_page_token = f"{remaining_entries[0].time_ms}.{remaining_entries[0].sequence}"
    return page


class _ScheduleMethod(NamedTuple):
    request: type[Message]
    response: type[Message]
    answer: Callable[[_CallContext, Any], Awaitable[object]]


_METHODS: Final = {
    "Schedule": _ScheduleMethod(pb.ScheduleRequest, pb.ScheduleResponse, _handle_schedule),
    "ListScheduled": _ScheduleMethod(
        pb.ListScheduledRequest, pb.ListScheduledResponse, _handle_list
    ),
    "CancelScheduled": _ScheduleMethod(
        pb.CancelScheduledRequest, pb.CancelScheduledResponse, _handle_cancel
    ),
    "Reschedule": _ScheduleMethod(pb.RescheduleRequest, pb.RescheduleResponse, _handle_reschedule),
}


def _checked_due_ms(due_time: pb.DueTime, now_ms: int) -> int:
    if due_time.WhichOneof("time") is None:
        raise _invalid_request_error("due is empty; give delay_ms or at_ms")
    due_ms = due_time.at_ms if due_time.HasField("at_ms") else now_ms + due_time.delay_ms
    if abs(due_ms - now_ms) > DELAY_MS_MAX:  # A time far in the past was given in seconds.
        raise _invalid_request_error(
            f"the due time is {due_ms} in Unix milliseconds, and it is {now_ms} now;"
            f" they may be {DELAY_DAYS_MAX:,} days apart"
        )
    return due_ms


def _checked_record(topic: Topic, request: pb.ScheduleRequest) -> Record:
    if len(request.headers) > HEADERS_MAX:
        raise _invalid_request_error(
            f"there are {len(request.headers)} headers; allowed are {HEADERS_MAX}"
        )
    for header in request.headers:
        if not 0 < (name_bytes := len(header.name.encode())) <= HEADER_NAME_BYTES_MAX:
            raise _invalid_request_error(
                f"a header's name has {name_bytes} bytes; give 1 to {HEADER_NAME_BYTES_MAX}"
            )
    if topic.config.is_compacted and not request.HasField("key"):
        raise missing_key_error(topic.name, f"the scheduled message {request.id!r}")
    record = Record(
        key=request.key if request.HasField("key") else None,
        value=request.value if request.HasField("value") else None,
        headers=request.headers,
    )
    if record.ByteSize() > (limit_bytes := min(topic.config.max_batch_bytes, RECORD_BYTES_MAX)):
        raise StreamlogError(
            Reason.BATCH_TOO_LARGE,
            f"the record has {record.ByteSize():,} bytes; a scheduled one may have {limit_bytes:,}"
            f" (the topic's max.batch.bytes, up to {RECORD_BYTES_MAX:,})",
            {"max_batch_bytes": str(limit_bytes)},
        )
    return record


def _invalid_request_error(error_message: str) -> StreamlogError:
    return StreamlogError(Reason.INVALID_REQUEST, error_message)
