"""Provides the receiver of one message session, and the operations of `$management` for sessions.

A receiver asks for a session with a filter of its source. The node answers the attach once the
session is locked, and detaches the link when the lock expires.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from streamlog.messaging.session import HeldSession, Lock, Outcome, Subscription, list_sessions
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import Queue
from streamlog.protocols.amqp1.errors import Amqp1Error, Condition, unsupported
from streamlog.protocols.amqp1.frames import Composite
from streamlog.protocols.amqp1.values import NUMBERS, Described, Symbol, array_of
from streamlog.protocols.servicebus.errors import finding, invalid
from streamlog.protocols.servicebus.messages import EMPTY_SESSION, TIMESTAMP, stored_session
from streamlog.protocols.servicebus.receiving import Receiver
from streamlog.protocols.servicebus.requests import Operation, Request, Response

FILTER: Final = Symbol("com.microsoft:session-filter")
WAIT_MS: Final = 60_000
"""How long an attach waits for a session, unless its client names a time."""
WAIT_MS_MIN: Final = 500
"""The shortest wait for a session. Less might not suffice to commit an available session's lock."""
LATE_DETACH_S: Final = 2.0
"""How long after the end of its lock a receiver with nothing to settle is detached.

A receiver that waits for messages for just as long as its lock lasts can then close without an error,
as in Azure.
"""
_LOCKED_UNTIL: Final = Symbol("com.microsoft:locked-until-utc")
_EPOCH_TICKS: Final = 621_355_968_000_000_000
"""The start of 1970 in the ticks of .NET, which count 100 nanoseconds from the year 1."""
_ANY_TIME_MS: Final = 253_402_300_799_999
"""With this time or a later one, a client lists sessions regardless of their last update."""
_CONDITIONS: Final = {
    Reason.RESOURCE_RESERVED: Condition.SESSION_CANNOT_BE_LOCKED,
    Reason.SESSION_TAKEN_OVER: Condition.SESSION_LOCK_LOST,
    Reason.METADATA_TOO_LARGE: Condition.RESOURCE_LIMIT_EXCEEDED,
    Reason.INVALID_REQUEST: Condition.NOT_ALLOWED,
}


class SessionReceiver(Receiver):
    """A link on which a client receives one message session. The session's lock covers its messages."""

    attaches_slowly = True
    held: HeldSession | None = None

    async def _subscribe(self, attach: Composite, queue: Queue) -> Subscription:
        wanted = _session_in(attach.source)
        wait_ms = (attach.properties or {}).get("com.microsoft:timeout", WAIT_MS)
        if not isinstance(wait_ms, int):
            raise invalid(f"com.microsoft:timeout is {wait_ms!a:.60}, but must be milliseconds")
        tag, wait_s = attach.name[:200], max(wait_ms, WAIT_MS_MIN) / 1_000
        try:
            with _translating():
                self.held = held = await HeldSession.accept(
                    self.channel, queue.name, tag, wanted, wait_s, self._lost, has_positions=True
                )
        except StreamlogError as error:
            if error.reason is not Reason.REQUEST_TIMED_OUT:
                raise
            why = f"no session of {queue.name!a} became available within {wait_s:.1f} s"
            raise Amqp1Error(Condition.TIMEOUT, why) from None
        asked = attach.source.filter[FILTER]  # Each SDK can read only the form that it sends.
        shown = _shown(held.id)
        answer = asked._replace(value=shown) if isinstance(asked, Described) else shown
        attach.source.filter = {FILTER: answer}
        self.properties[_LOCKED_UNTIL] = _EPOCH_TICKS + 10_000 * held.locked_until_ms
        return held.consumer

    def _lost(self, error: StreamlogError) -> None:
        lost = Amqp1Error(Condition.SESSION_LOCK_LOST, error.message)
        if self.is_presettled:
            self._return_waiting(0)
            asyncio.get_running_loop().call_later(LATE_DETACH_S, self.failed, lost)
        else:
            self.failed(lost)

    def cancelled(self, consumer: Subscription) -> None:
        if self.held:  # Otherwise the waiting attach fails by itself, and must be answered first.
            super().cancelled(consumer)

    def _lock(self, number: int) -> Lock:
        assert self.held is not None
        lock = self.client.session.locks.lock(self.channel, number, is_timed=False)
        return lock._replace(until_ms=self.held.locked_until_ms)

    def release(self, outcome: Outcome) -> None:
        super().release(outcome)
        if self.held:
            self.held.close()


def _session_in(source: Composite) -> str | None:
    """Return the id of the session that a source asks for, or None for the next available one."""
    for name in source.filter.keys() - {FILTER}:
        raise unsupported(f"the filter {name!a:.60} is not supported; use a rule instead")
    if isinstance(wanted := source.filter[FILTER], Described):
        wanted = wanted.value
    if not isinstance(wanted, str | None):
        raise invalid(f"the session id is {wanted!a:.60}, but must be a string")
    return stored_session(wanted)


def _shown(session_id: str) -> str:
    return "" if session_id == EMPTY_SESSION else session_id


@contextmanager
def _translating() -> Iterator[None]:
    try:
        yield
    except StreamlogError as error:
        if error.reason not in _CONDITIONS:
            raise
        raise Amqp1Error(_CONDITIONS[error.reason], error.message) from None


def _held(request: Request) -> HeldSession:
    wanted = request.get("session-id", str)
    for each in request.receivers:
        if (
            isinstance(each, SessionReceiver)
            and each.held
            and each.held.id == stored_session(wanted)
        ):
            return each.held
    why = f"this connection has no lock on the session {wanted!a:.140}; accept the session again"
    raise Amqp1Error(Condition.SESSION_LOCK_LOST, why)


async def _renew(request: Request) -> Response:
    with _translating():
        await (held := _held(request)).renew()
    return {"expiration": TIMESTAMP(held.locked_until_ms)}


async def _get_state(request: Request) -> Response:
    with _translating():
        return {"session-state": await _held(request).state() or None}


async def _set_state(request: Request) -> Response:
    with _translating():
        await _held(request).set_state(request.get("session-state", bytes, b""))
    return {}


async def _list(request: Request) -> Response:
    skip, top = request.get("skip", int), request.get("top", int)
    if not (0 <= skip <= 1 << 30 and top > 0):
        raise invalid(f"skip is {skip} and top is {top}, but they must be 0 to 2**30 and positive")
    if request.get("last-updated-time", int, _ANY_TIME_MS) < _ANY_TIME_MS:
        raise unsupported("listing sessions by the time of their last update is not supported")
    with finding(request.entity), _translating():
        found = await list_sessions(request.session, request.entity, skip)
    ids = [_shown(each) for each in found[:top]]
    page = {"skip": NUMBERS["int32"](skip + len(ids)), "sessions-ids": array_of(str, ids)}
    return page if ids else None


OPERATIONS: Final[dict[str, Operation]] = {
    "com.microsoft:renew-session-lock": _renew,
    "com.microsoft:get-session-state": _get_state,
    "com.microsoft:set-session-state": _set_state,
    "com.microsoft:get-message-sessions": _list,
}
