"""Provides the receiver of one message session, and the operations of `$management` for sessions.

A receiver asks for a session with a filter of its source. The node answers the attach once the
session is locked, and detaches the link when the lock expires.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from streamlog.messaging.session import (
    ChannelConsumer,
    LockedSession,
    MessageLock,
    SettleOutcome,
    list_sessions,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.protocols.amqp1.errors import Amqp1Condition, Amqp1Error, unsupported_error
from streamlog.protocols.amqp1.frames import Composite
from streamlog.protocols.amqp1.values import NUMBER_CLASSES, DescribedValue, Symbol, array_of
from streamlog.protocols.servicebus.errors import argument_error, translate_missing_entity
from streamlog.protocols.servicebus.messages import (
    EMPTY_SESSION_NAME,
    TIMESTAMP,
    to_stored_session_id,
)
from streamlog.protocols.servicebus.receiving import BusReceiverLink
from streamlog.protocols.servicebus.requests import ManagementRequest, Operation, Response

SESSION_FILTER: Final = Symbol("com.microsoft:session-filter")
SESSION_WAIT_MS_DEFAULT: Final = 60_000
"""How long a receiver waits for a message session to lock, unless its attach frame gives a timeout."""
SESSION_WAIT_MS_MIN: Final = 500
"""The shortest wait for a session. Less might not suffice to commit an available session's lock."""
DETACH_DELAY_AFTER_LOCK_LOSS_S: Final = 2.0
"""The delay between losing a message session's lock and detaching its receive-and-delete link.

A receiver that waits for messages for exactly as long as its lock lasts can then close without an
error, as in Azure.
"""
_LOCKED_UNTIL: Final = Symbol("com.microsoft:locked-until-utc")
_EPOCH_TICKS: Final = 621_355_968_000_000_000
"""The start of 1970 in the ticks of .NET, which count 100 nanoseconds from the year 1."""
_ANY_TIME_MS: Final = 253_402_300_799_999
"""The `last-updated-time` at or above which a request to list message sessions applies no time filter."""
_CONDITION_BY_REASON: Final = {
    Reason.RESOURCE_RESERVED: Amqp1Condition.SESSION_CANNOT_BE_LOCKED,
    Reason.SESSION_TAKEN_OVER: Amqp1Condition.SESSION_LOCK_LOST,
    Reason.METADATA_TOO_LARGE: Amqp1Condition.RESOURCE_LIMIT_EXCEEDED,
    Reason.INVALID_REQUEST: Amqp1Condition.NOT_ALLOWED,
}


class SessionReceiver(BusReceiverLink):
    """A link on which a Service Bus client receives, in order, the messages with one session id.

    The client locks the whole message session, so its messages have no lock timeouts of their own.
    """

    attaches_slowly = True
    held_session: LockedSession | None = None

    async def _subscribe(self, attach: Composite, queue: CatalogQueue) -> ChannelConsumer:
        requested_session_id = _requested_session_id(attach.source)
        wait_ms = (attach.properties or {}).get("com.microsoft:timeout", SESSION_WAIT_MS_DEFAULT)
        if not isinstance(wait_ms, int):
            raise argument_error(
                f"com.microsoft:timeout is {wait_ms!a:.60}, but must be milliseconds"
            )
        consumer_tag = attach.name[:200]
        wait_s = max(wait_ms, SESSION_WAIT_MS_MIN) / 1_000
        try:
            with _translate_session_errors():
                self.held_session = locked_session = await LockedSession.accept(
                    self.channel,
                    queue.name,
                    consumer_tag,
                    requested_session_id,
                    wait_s,
                    self._on_lock_lost,
                    has_positions=True,
                )
        except StreamlogError as error:
            if error.reason is not Reason.REQUEST_TIMED_OUT:
                raise
            error_message = f"no session of {queue.name!a} became available within {wait_s:.1f} s"
            raise Amqp1Error(Amqp1Condition.TIMEOUT, error_message) from None
        requested_filter = attach.source.filter[
            SESSION_FILTER
        ]  # Each SDK can read only the form that it sends.
        client_session_id = _to_client_session_id(locked_session.id)
        response_filter = (
            requested_filter._replace(value=client_session_id)
            if isinstance(requested_filter, DescribedValue)
            else client_session_id
        )
        attach.source.filter = {SESSION_FILTER: response_filter}
        self.attach_properties[_LOCKED_UNTIL] = (
            _EPOCH_TICKS + 10_000 * locked_session.locked_until_ms
        )
        return locked_session.consumer

    def _on_lock_lost(self, error: StreamlogError) -> None:
        session_lock_error = Amqp1Error(Amqp1Condition.SESSION_LOCK_LOST, error.message)
        if self.is_presettled:
            self._requeue_unsent(0)
            asyncio.get_running_loop().call_later(
                DETACH_DELAY_AFTER_LOCK_LOSS_S, self.on_failed, session_lock_error
            )
        else:
            self.on_failed(session_lock_error)

    def on_cancelled(self, consumer: ChannelConsumer) -> None:
        if (
            self.held_session
        ):  # Otherwise the waiting attach fails by itself, and must be answered first.
            super().on_cancelled(consumer)

    def _lock_message(self, delivery_number: int) -> MessageLock:
        assert self.held_session is not None
        lock = self.client.session.locks.lock(self.channel, delivery_number, is_timed=False)
        return lock._replace(until_ms=self.held_session.locked_until_ms)

    def release(self, outcome: SettleOutcome) -> None:
        super().release(outcome)
        if self.held_session:
            self.held_session.close()


def _requested_session_id(source: Composite) -> str | None:
    """Return the session id in a link's session filter, or None to accept any available session."""
    for name in source.filter.keys() - {SESSION_FILTER}:
        raise unsupported_error(f"the filter {name!a:.60} is not supported; use a rule instead")
    if isinstance(session_id := source.filter[SESSION_FILTER], DescribedValue):
        session_id = session_id.value
    if not isinstance(session_id, str | None):
        raise argument_error(f"the session id is {session_id!a:.60}, but must be a string")
    return to_stored_session_id(session_id)


def _to_client_session_id(session_id: str) -> str:
    return "" if session_id == EMPTY_SESSION_NAME else session_id


@contextmanager
def _translate_session_errors() -> Iterator[None]:
    try:
        yield
    except StreamlogError as error:
        if error.reason not in _CONDITION_BY_REASON:
            raise
        raise Amqp1Error(_CONDITION_BY_REASON[error.reason], error.message) from None


def _find_locked_session(request: ManagementRequest) -> LockedSession:
    session_id = request.argument("session-id", str)
    for receiver in request.receivers:
        if (
            isinstance(receiver, SessionReceiver)
            and receiver.held_session
            and receiver.held_session.id == to_stored_session_id(session_id)
        ):
            return receiver.held_session
    error_message = (
        f"this connection has no lock on the session {session_id!a:.140}; accept the session again"
    )
    raise Amqp1Error(Amqp1Condition.SESSION_LOCK_LOST, error_message)


async def _renew_session_lock(request: ManagementRequest) -> Response:
    with _translate_session_errors():
        await (locked_session := _find_locked_session(request)).renew()
    return {"expiration": TIMESTAMP(locked_session.locked_until_ms)}


async def _get_session_state(request: ManagementRequest) -> Response:
    with _translate_session_errors():
        return {"session-state": await _find_locked_session(request).get_state() or None}


async def _set_session_state(request: ManagementRequest) -> Response:
    with _translate_session_errors():
        await _find_locked_session(request).set_state(request.argument("session-state", bytes, b""))
    return {}


async def _list_message_sessions(request: ManagementRequest) -> Response:
    skip_count = request.argument("skip", int)
    page_size = request.argument("top", int)
    if not (0 <= skip_count <= 1 << 30 and page_size > 0):
        raise argument_error(
            f"skip is {skip_count} and top is {page_size}, but they must be 0 to 2**30 and positive"
        )
    if request.argument("last-updated-time", int, _ANY_TIME_MS) < _ANY_TIME_MS:
        raise unsupported_error(
            "listing sessions by the time of their last update is not supported"
        )
    with translate_missing_entity(request.entity), _translate_session_errors():
        stored_ids = await list_sessions(request.session, request.entity, skip_count)
    session_ids = [_to_client_session_id(stored_id) for stored_id in stored_ids[:page_size]]
    page = {
        "skip": NUMBER_CLASSES["int32"](skip_count + len(session_ids)),
        "sessions-ids": array_of(str, session_ids),
    }
    return page if session_ids else None


OPERATIONS: Final[dict[str, Operation]] = {
    "com.microsoft:renew-session-lock": _renew_session_lock,
    "com.microsoft:get-session-state": _get_session_state,
    "com.microsoft:set-session-state": _set_session_state,
    "com.microsoft:get-message-sessions": _list_message_sessions,
}
