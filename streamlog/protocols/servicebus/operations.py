"""Implements the operations of `$management` that concern messages, and the ways to settle one."""

from __future__ import annotations

from typing import Any, Final
from uuid import UUID

from streamlog.messaging.session import Outcome, Schedules, browse
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.values import Table
from streamlog.protocols.amqp1.errors import Amqp1Error, Condition, unsupported
from streamlog.protocols.amqp1.messages import headers_of
from streamlog.protocols.amqp1.values import array_of
from streamlog.protocols.servicebus import messages
from streamlog.protocols.servicebus.errors import NO_DEFERRAL, finding, invalid, lock_lost
from streamlog.protocols.servicebus.requests import Operation, Request, Response
from streamlog.protocols.servicebus.sending import destination_of, read_all

_OUTCOMES: Final[dict[str, Outcome]] = {
    "completed": "acknowledged", "abandoned": "requeued", "suspended": "rejected",
}  # fmt: skip


def changes_of(outcome: Outcome, properties: dict[Any, Any] | None) -> Table | None:
    """Return the application properties that a settlement adds to its message."""
    given = {name: each for name, each in (properties or {}).items() if each is not None}
    if given and outcome != "rejected":
        raise unsupported("modifying a message's properties is supported only when dead-lettering")
    return headers_of(given) or None


def _tokens(request: Request) -> list[bytes]:
    return [each.bytes_le for each in request.items("lock-tokens", UUID)]


async def _renew_lock(request: Request) -> Response:
    if (times_ms := await request.session.locks.renew(_tokens(request))) is None:
        raise lock_lost()
    return {"expirations": array_of(messages.TIMESTAMP, times_ms)}


async def _update_disposition(request: Request) -> Response:
    if (status := request.get("disposition-status", str)) == "defered":  # Azure spells it so.
        raise unsupported(NO_DEFERRAL)
    if (outcome := _OUTCOMES.get(status)) is None:
        raise invalid(f"the disposition-status {status!a:.40} is none of {', '.join(_OUTCOMES)}")
    cause = {
        messages.REASON: request.get("deadletter-reason", str, None) or None,
        messages.DESCRIPTION: request.get("deadletter-description", str, None) or None,
    }
    changes = changes_of(outcome, cause | request.get("properties-to-modify", dict, {}))
    results = [request.session.locks.settle(each, outcome, changes) for each in _tokens(request)]
    if not all([await each for each in results]):
        raise lock_lost()
    return {}


async def _peek(request: Request) -> Response:
    first, count = request.get("from-sequence-number", int), request.get("message-count", int)
    if count < 1:
        raise invalid(f"message-count is {count}, but must be at least 1")
    session, session_id = (
        request.session,
        messages.stored_session(request.get("session-id", str, None)),
    )
    with finding(request.entity):
        queue = await session.find(request.entity, "take from")
        found = await browse(session, queue.name, min(max(first, 1), 1 << 62), count, session_id)
    ttl_ms = queue_options(queue.arguments).message_ttl_ms
    listed = []
    for each in found:
        stored = messages.Stored(
            each.record, each.sequence_number, each.enqueued_at_ms, each.failures
        )
        listed.append({"message": (data := messages.outgoing(stored, ttl_ms))})
        await request.client.pace(len(data))
    return {"messages": listed} if listed else None


async def _schedule(request: Request) -> Response:
    batch = [each.get("message") for each in request.items("messages", dict)]
    if not all(isinstance(each, bytes) for each in batch):
        raise invalid("each element of messages must have an encoded message under the key message")
    if (size := sum(map(len, batch))) > messages.MESSAGE_BYTES_MAX:
        why = f"the messages have {size:,} bytes, and the limit is {messages.MESSAGE_BYTES_MAX:,}"
        raise Amqp1Error(Condition.MESSAGE_SIZE_EXCEEDED, why)
    client, session = request.client, request.session
    converted = await read_all(client, await destination_of(client, request.entity), batch)
    numbers = await Schedules(session, session.flow).schedule(converted)
    return {"sequence-numbers": array_of(int, numbers)}


async def _cancel(request: Request) -> Response:
    numbers, session = request.items("sequence-numbers", int), request.session
    address = await destination_of(request.client, request.entity)
    results = await Schedules(session, session.flow).cancel(address, numbers)
    if not all(results):
        why = f"no scheduled message has the sequence number {numbers[results.index(False)]}"
        raise Amqp1Error(Condition.MESSAGE_NOT_FOUND, f"{why}; it may have been enqueued already")
    return {}


OPERATIONS: Final[dict[str, Operation]] = {
    "com.microsoft:renew-lock": _renew_lock,
    "com.microsoft:update-disposition": _update_disposition,
    "com.microsoft:peek-message": _peek,
    "com.microsoft:schedule-message": _schedule,
    "com.microsoft:cancel-scheduled-message": _cancel,
}
