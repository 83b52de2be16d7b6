"""Implements the operations of `$management` that concern messages, and the ways to settle one."""

from __future__ import annotations

from typing import Any, Final
from uuid import UUID

from streamlog.messaging.session import MessageScheduler, SettleOutcome, browse
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.values import Table
from streamlog.protocols.amqp1.errors import Amqp1Condition, Amqp1Error, unsupported_error
from streamlog.protocols.amqp1.messages import to_headers
from streamlog.protocols.amqp1.values import array_of
from streamlog.protocols.servicebus import messages
from streamlog.protocols.servicebus.errors import (
    DEFERRAL_UNSUPPORTED_MESSAGE,
    argument_error,
    lock_lost_error,
    translate_missing_entity,
)
from streamlog.protocols.servicebus.requests import ManagementRequest, Operation, Response
from streamlog.protocols.servicebus.sending import decode_messages, resolve_destination

_OUTCOME_BY_STATUS: Final[dict[str, SettleOutcome]] = {
    "completed": "acknowledged", "abandoned": "requeued", "suspended": "rejected",
}  # fmt: skip


def property_changes(outcome: SettleOutcome, properties: dict[Any, Any] | None) -> Table | None:
    """Return the headers for the properties that a client wants to set on a message that it settles.

    Return None if there are none. Raises Amqp1Error if there are some and the message is not being
    dead-lettered, which is the only outcome that may change properties.
    """
    changes = {name: value for name, value in (properties or {}).items() if value is not None}
    if changes and outcome != "rejected":
        raise unsupported_error(
            "modifying a message's properties is supported only when dead-lettering"
        )
    return to_headers(changes) or None


def _lock_tokens(request: ManagementRequest) -> list[bytes]:
    return [token.bytes_le for token in request.list_argument("lock-tokens", UUID)]


async def _renew_lock(request: ManagementRequest) -> Response:
    if (lock_expiry_times_ms := await request.session.locks.renew(_lock_tokens(request))) is None:
        raise lock_lost_error()
    return {"expirations": array_of(messages.TIMESTAMP, lock_expiry_times_ms)}


async def _update_disposition(request: ManagementRequest) -> Response:
    if (status := request.argument("disposition-status", str)) == "defered":  # Azure spells it so.
        raise unsupported_error(DEFERRAL_UNSUPPORTED_MESSAGE)
    if (outcome := _OUTCOME_BY_STATUS.get(status)) is None:
        raise argument_error(
            f"the disposition-status {status!a:.40} is none of {', '.join(_OUTCOME_BY_STATUS)}"
        )
    dead_letter_properties = {
        messages.DEAD_LETTER_REASON: request.argument("deadletter-reason", str, None) or None,
        messages.DEAD_LETTER_DESCRIPTION: request.argument("deadletter-description", str, None)
        or None,
    }
    changes = property_changes(
        outcome, dead_letter_properties | request.argument("properties-to-modify", dict, {})
    )
    pending_settlements = [
        request.session.locks.settle(token, outcome, changes) for token in _lock_tokens(request)
    ]
    if not all([await result for result in pending_settlements]):
        raise lock_lost_error()
    return {}


async def _peek_messages(request: ManagementRequest) -> Response:
    first_sequence_number = request.argument("from-sequence-number", int)
    count = request.argument("message-count", int)
    if count < 1:
        raise argument_error(f"message-count is {count}, but must be at least 1")
    session = request.session
    session_id = messages.to_stored_session_id(request.argument("session-id", str, None))
    with translate_missing_entity(request.entity):
        queue = await session.find_queue(request.entity, "take from")
        browsed_messages = await browse(
            session, queue.name, min(max(first_sequence_number, 1), 1 << 62), count, session_id
        )
    ttl_ms = queue_options(queue.arguments).message_ttl_ms
    response_entries = []
    for browsed_message in browsed_messages:
        stored_message = messages.EnqueuedBusMessage(
            browsed_message.record,
            browsed_message.sequence_number,
            browsed_message.enqueued_at_ms,
            browsed_message.failures,
        )
        response_entries.append(
            {"message": (data := messages.encode_outgoing(stored_message, ttl_ms))}
        )
        await request.client.yield_to_event_loop_if_due(len(data))
    return {"messages": response_entries} if response_entries else None


async def _schedule_messages(request: ManagementRequest) -> Response:
    batch = [entry.get("message") for entry in request.list_argument("messages", dict)]
    if not all(isinstance(message, bytes) for message in batch):
        raise argument_error(
            "each element of messages must have an encoded message under the key message"
        )
    if (size := sum(map(len, batch))) > messages.MESSAGE_BYTES_MAX:
        error_message = (
            f"the messages have {size:,} bytes, and the limit is {messages.MESSAGE_BYTES_MAX:,}"
        )
        raise Amqp1Error(Amqp1Condition.MESSAGE_SIZE_EXCEEDED, error_message)
    client = request.client
    session = request.session
    decoded_messages = await decode_messages(
        client, await resolve_destination(client, request.entity), batch
    )
    sequence_numbers = await MessageScheduler(session, session.flow).schedule(decoded_messages)
    return {"sequence-numbers": array_of(int, sequence_numbers)}


async def _cancel_scheduled_messages(request: ManagementRequest) -> Response:
    sequence_numbers = request.list_argument("sequence-numbers", int)
    session = request.session
    address = await resolve_destination(request.client, request.entity)
    results = await MessageScheduler(session, session.flow).cancel(address, sequence_numbers)
    if not all(results):
        error_message = (
            f"no scheduled message has the sequence number {sequence_numbers[results.index(False)]}"
        )
        raise Amqp1Error(
            Amqp1Condition.MESSAGE_NOT_FOUND, f"{error_message}; it may have been enqueued already"
        )
    return {}


OPERATIONS: Final[dict[str, Operation]] = {
    "com.microsoft:renew-lock": _renew_lock,
    "com.microsoft:update-disposition": _update_disposition,
    "com.microsoft:peek-message": _peek_messages,
    "com.microsoft:schedule-message": _schedule_messages,
    "com.microsoft:cancel-scheduled-message": _cancel_scheduled_messages,
}
