"""Gives each message session of a queue to one consumer at a time, and delivers its messages in order.

The consumer holds a lock on the session, and is identified by a random token. A lock is committed
before its holder is notified, and the queue's next host honours each stored lock for its full
duration. So a lock survives the loss of a link.

Invariant: when a lock ends, its unsettled messages are requeued before any others are delivered.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple

from replication.ports import Clock
from streamlog.messaging.hosts.backlog import STEP_MESSAGES, QueueBacklog
from streamlog.messaging.hosts.consumers import HostedConsumer, HostedConsumers, LinkAttachment
from streamlog.messaging.hosts.log_store import NativeQueueStore
from streamlog.messaging.hosts.store import TakenMessage
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.model.messaging.envelope import group_id
from streamlog.queues.session_index import NO_SESSION, session_of_group
from streamlog.serving.error_mapping import to_proto
from streamlog.v1 import queue_service_pb2 as native

ROUND_MESSAGES_MAX: Final = 1_000
PAGE_SESSIONS: Final = 1_000
RETRY_MS: Final = 100
CLOCK_DRIFT_FACTOR: Final = 1.1
"""A lock lasts longer at the host by this factor, because its holder's clock may be slower."""

Responder = Callable[[pb.CarryResponse], None]
"""A function that sends a response once the queue's locks and settlements so far are committed."""


class _SessionLock(NamedTuple):
    """A receiver's lock on one message session, with the monotonic time at which it expires."""

    session: str
    end_ms: float


def lock_lost_error() -> StreamlogError:
    """Return the SESSION_TAKEN_OVER error for a receiver whose lock on a message session has ended."""
    error_message = (
        "the session's lock has ended; accept the session again, and renew its lock in time"
    )
    return StreamlogError(Reason.SESSION_TAKEN_OVER, error_message)


class MessageSessions:
    """Locks each Service Bus message session of a queue to one receiver, and delivers its messages.

    The queue's host calls one method at a time.
    """

    def __init__(
        self,
        queue: CatalogQueue,
        store: NativeQueueStore,
        backlog: QueueBacklog,
        clock: Clock,
        wake: Callable[[], None],
    ) -> None:
        self._options = queue_options(queue.arguments)
        self._owner = queue.owner
        self._store = store
        self._backlog = backlog
        self._clock = clock
        self._index = store.start_session_index(wake)
        self._locks: dict[int, _SessionLock] = {}
        """The locks on message sessions by their holders' tokens, in the order in which they expire."""
        self._waiting_accepts: dict[int, tuple[LinkAttachment, Responder]] = {}
        """The requests that wait to lock the next available message session, by their receivers' tokens."""
        self._released_sessions: dict[str, native.Disposition] = {}
        """The message sessions whose lock has ended, and whose unsettled messages must still be requeued.

        Each value says how to requeue them: NACK counts a failed delivery, and RELEASE does not.
        """
        for session_id, session_token in self._index.stored.locks.items():
            self._extend_lock(session_token, session_id)

    def close(self) -> None:
        """Close the session index and forget the waiting requests, so that nothing refers to the host."""
        self._index.close()
        self._waiting_accepts.clear()

    def handle_call(
        self, attachment: LinkAttachment, request: pb.SessionCall, respond: Responder
    ) -> None:
        """Handle a request to lock, renew or list message sessions, or to get or set a session's state.

        A request to lock any session is answered once one is available. Every request may be repeated.
        Raises StreamlogError.
        """
        session_token = request.token
        response = pb.CarryResponse()
        action = request.WhichOneof("action")
        lock = self._locks.get(session_token)
        if action == "list_from":
            response.sessions.extend(self._index.session_ids()[request.list_from :][:PAGE_SESSIONS])
        elif lock is None:
            if action != "accept":
                raise lock_lost_error()
            if not request.accept:
                self._waiting_accepts[session_token] = attachment, respond
                return
            response = self._grant_lock(session_token, request.accept)
        elif action == "get_state":
            response.bodies.append(self._index.stored.states.get(lock.session, b""))
        elif action == "set_state":
            self._index.stored.set_state(lock.session, request.set_state, self._owner)
        else:
            response = self._extend_lock(session_token, lock.session)
        respond(response)

    def release(
        self, session_token: int, disposition: native.Disposition = native.DISPOSITION_RELEASE
    ) -> None:
        """Release the session lock with this token, or cancel the request that is waiting for one.

        `disposition` says how the session's unsettled messages are requeued: NACK counts a failed delivery,
        and RELEASE does not.
        """
        if waiting_accept := self._waiting_accepts.pop(session_token, None):
            _, respond = waiting_accept
            respond(pb.CarryResponse(error=to_proto(lock_lost_error())))
        if lock := self._locks.pop(session_token, None):
            self._index.set_lock(lock.session, 0)
            self._released_sessions.setdefault(lock.session, disposition)

    def detach(self, attachment: LinkAttachment) -> None:
        """Forget the requests of a broken link that are waiting to lock a session.

        The link's node repeats those requests, and keeps the locks that it already has.
        """
        self._waiting_accepts = {
            session_token: (waiting_attachment, respond)
            for session_token, (waiting_attachment, respond) in self._waiting_accepts.items()
            if waiting_attachment is not attachment
        }

    def _grant_lock(self, session_token: int, session_id: str) -> pb.CarryResponse:
        if session_id in self._index.stored.locks:
            error_message = f"the session {session_id!r} is locked by another receiver"
            raise StreamlogError(Reason.RESOURCE_RESERVED, error_message)
        self._index.set_lock(session_id, session_token)
        return self._extend_lock(session_token, session_id)

    def _extend_lock(self, session_token: int, session_id: str) -> pb.CarryResponse:
        self._locks.pop(session_token, None)
        end_ms = self._clock.monotonic_ms() + CLOCK_DRIFT_FACTOR * self._options.lock_duration_ms
        self._locks[session_token] = _SessionLock(session_id, end_ms)
        return pb.CarryResponse(sessions=[session_id])

    async def serve(self, consumers: HostedConsumers) -> float:
        """Expire session locks, give free sessions to waiting receivers, and deliver messages.

        Return the monotonic time at which this must be called again.
        """
        await self._index.catch_up()
        while self._next_lock_expiry_ms() <= self._clock.monotonic_ms():
            self.release(next(iter(self._locks)), native.DISPOSITION_NACK)
            self._store.call_when_committed(lambda: None)
        await self._requeue_released_messages()
        await self._reject_sessionless()
        while self._waiting_accepts and self._index.available_sessions:
            _, respond = self._waiting_accepts.pop(
                session_token := next(iter(self._waiting_accepts))
            )
            respond(self._grant_lock(session_token, next(iter(self._index.available_sessions))))
        return min(await self._deliver(consumers), self._next_lock_expiry_ms())

    def _next_lock_expiry_ms(self) -> float:
        return next((lock.end_ms for lock in self._locks.values()), inf)

    async def _requeue_released_messages(self) -> None:
        for session, disposition in list(self._released_sessions.items()):
            if receipts := self._index.leased_receipts(session):
                forwarding_receipts = {receipt for receipt, _ in self._backlog.to_forward}
                await self._backlog.settle(
                    [receipt for receipt in receipts if receipt not in forwarding_receipts],
                    disposition,
                )
            del self._released_sessions[session]

    async def _reject_sessionless(self) -> None:
        """Dead-letter the messages without a session id, if the queue has a dead-letter exchange."""
        if self._options.dead_letter_exchange is None:
            return
        while taken_messages := await self._take(
            self._index.next_ready_ids(NO_SESSION, STEP_MESSAGES)
        ):
            receipts = [message.receipt for message in taken_messages]
            self._backlog.confirmed_settlements.set_dead_letter_headers(
                receipts, {"DeadLetterReason": "Session ID is null"}
            )
            await self._backlog.settle(receipts, native.DISPOSITION_REJECT)

    async def _deliver(self, consumers: HostedConsumers) -> float:
        """Deliver the next messages of each locked session to its holder, with one commit for all."""
        consumers_by_session: dict[str, HostedConsumer] = {}
        message_ids: list[int] = []
        for consumer in consumers.next_in_turn(len(consumers.all)):
            if lock := self._locks.get(consumer.session_token):
                consumers_by_session[lock.session] = consumer
                message_ids += self._index.next_ready_ids(
                    lock.session, min(consumer.credit, ROUND_MESSAGES_MAX - len(message_ids))
                )
        if not message_ids:
            return inf
        messages_by_consumer: dict[HostedConsumer, list[TakenMessage]] = {}
        for taken_message in await self._take(message_ids):
            messages_by_consumer.setdefault(
                consumers_by_session[session_of_group(group_id(taken_message.record))], []
            ).append(taken_message)
        if not self._store.has_ended:
            consumers.deliver(messages_by_consumer)
        return self._clock.monotonic_ms() + (RETRY_MS if self._store.is_paused else 0)

    async def _take(self, ids: list[int]) -> list[TakenMessage]:
        if not ids:
            return []
        now_ms = self._clock.wall_ms()
        return await self._backlog.take(len(ids), now_ms, lambda _: self._store.take_by_id(ids))
