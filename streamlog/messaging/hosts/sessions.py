"""Gives each message session of a queue to one holder at a time, and delivers its messages in order.

A holder is a consumer with a random *token*. A lock is committed before its holder is notified, and
the next host honours each stored lock for its full duration. A lock therefore does not depend on a
link.

Invariant: the messages of a lock that has ended return before any others are delivered.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Final, NamedTuple

from replication.ports import Clock
from streamlog.messaging.hosts.backlog import STEP, Backlog
from streamlog.messaging.hosts.consumers import Attachment, Consumer, Consumers
from streamlog.messaging.hosts.log_store import LogStore
from streamlog.messaging.hosts.store import Taken
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.arguments import queue_options
from streamlog.model.messaging.entries import Queue
from streamlog.model.messaging.envelope import group_id
from streamlog.queues.session_index import NO_SESSION, session_named
from streamlog.serving.error_mapping import to_proto
from streamlog.v1 import queue_service_pb2 as native

TURN_MESSAGES: Final = 1_000
PAGE_SESSIONS: Final = 1_000
RETRY_MS: Final = 100
DRIFT: Final = 1.1
"""A lock lasts longer at the host by this factor, because its holder's clock may be slower."""

Answer = Callable[[pb.CarryResponse], None]
"""A function that sends a response once all decisions so far are committed."""


class _Lock(NamedTuple):
    session: str
    end_ms: float


def lock_lost() -> StreamlogError:
    """Return the error for a holder whose lock has ended."""
    why = "the session's lock has ended; accept the session again, and renew its lock in time"
    return StreamlogError(Reason.SESSION_TAKEN_OVER, why)


class Sessions:
    """The locks and deliveries of one queue's message sessions. The host calls one method at a time."""

    def __init__(
        self,
        queue: Queue,
        store: LogStore,
        backlog: Backlog,
        clock: Clock,
        wake: Callable[[], None],
    ) -> None:
        self._options, self._owner = queue_options(queue.arguments), queue.owner
        self._store, self._backlog, self._clock = store, backlog, clock
        self._index = store.session_index(wake)
        self._locks: dict[int, _Lock] = {}
        """The locks by token, in the order in which they expire."""
        self._waiting: dict[int, tuple[Attachment, Answer]] = {}
        """The calls that wait for the next available session, by token."""
        self._ended: dict[str, native.Disposition] = {}
        """The sessions whose former holder's messages must be requeued, each with the disposition."""
        for session, token in self._index.stored.locks.items():
            self._extend(token, session)

    def close(self) -> None:
        """Drop the references to the host."""
        self._index.close()
        self._waiting.clear()

    def call(self, attachment: Attachment, request: pb.SessionCall, answer: Answer) -> None:
        """Answer a session call, now or when a session becomes available. Raises StreamlogError.

        Any call may be repeated.
        """
        token, response = request.token, pb.CarryResponse()
        action, lock = request.WhichOneof("action"), self._locks.get(token)
        if action == "list_from":
            response.sessions.extend(self._index.sessions()[request.list_from :][:PAGE_SESSIONS])
        elif lock is None:
            if action != "accept":
                raise lock_lost()
            if not request.accept:
                self._waiting[token] = attachment, answer
                return
            response = self._grant(token, request.accept)
        elif action == "get_state":
            response.bodies.append(self._index.stored.states.get(lock.session, b""))
        elif action == "set_state":
            self._index.stored.set_state(lock.session, request.set_state, self._owner)
        else:
            response = self._extend(token, lock.session)
        answer(response)

    def release(self, token: int, how: native.Disposition = native.DISPOSITION_RELEASE) -> None:
        """End a lock, or the wait for one. `how` applies to the messages that are not settled."""
        if waiting := self._waiting.pop(token, None):
            _, answer = waiting
            answer(pb.CarryResponse(error=to_proto(lock_lost())))
        if lock := self._locks.pop(token, None):
            self._index.set_lock(lock.session, 0)
            self._ended.setdefault(lock.session, how)

    def detach(self, attachment: Attachment) -> None:
        """Forget the waiting calls of a broken link. Its node repeats them, and keeps its locks."""
        self._waiting = {
            token: (caller, answer)
            for token, (caller, answer) in self._waiting.items()
            if caller is not attachment
        }

    def _grant(self, token: int, session: str) -> pb.CarryResponse:
        if session in self._index.stored.locks:
            why = f"the session {session!r} is locked by another receiver"
            raise StreamlogError(Reason.RESOURCE_RESERVED, why)
        self._index.set_lock(session, token)
        return self._extend(token, session)

    def _extend(self, token: int, session: str) -> pb.CarryResponse:
        self._locks.pop(token, None)
        end_ms = self._clock.monotonic_ms() + DRIFT * self._options.lock_duration_ms
        self._locks[token] = _Lock(session, end_ms)
        return pb.CarryResponse(sessions=[session])

    async def serve(self, consumers: Consumers) -> float:
        """Expire locks, grant waiting accepts, and deliver.

        Return the monotonic time of the next round.
        """
        await self._index.catch_up()
        while self._next_end_ms() <= self._clock.monotonic_ms():
            self.release(next(iter(self._locks)), native.DISPOSITION_NACK)
            self._store.when_committed(lambda: None)
        await self._return_messages()
        await self._reject_strays()
        while self._waiting and self._index.available:
            _, answer = self._waiting.pop(token := next(iter(self._waiting)))
            answer(self._grant(token, next(iter(self._index.available))))
        return min(await self._deliver(consumers), self._next_end_ms())

    def _next_end_ms(self) -> float:
        return next((each.end_ms for each in self._locks.values()), inf)

    async def _return_messages(self) -> None:
        for session, how in list(self._ended.items()):
            if receipts := self._index.receipts(session):
                leaving = {receipt for receipt, _ in self._backlog.leaving}
                await self._backlog.settle([r for r in receipts if r not in leaving], how)
            del self._ended[session]

    async def _reject_strays(self) -> None:
        """Dead-letter the messages without a session id, if the queue has a place for them."""
        if self._options.dead_letter_exchange is None:
            return
        while taken := await self._take(self._index.ready(NO_SESSION, STEP)):
            receipts = [each.receipt for each in taken]
            self._backlog.verdicts.explain(receipts, {"DeadLetterReason": "Session ID is null"})
            await self._backlog.settle(receipts, native.DISPOSITION_REJECT)

    async def _deliver(self, consumers: Consumers) -> float:
        """Deliver the next messages of each locked session to its holder, with one commit for all."""
        holders: dict[str, Consumer] = {}
        ids: list[int] = []
        for each in consumers.next(len(consumers.all)):
            if lock := self._locks.get(each.session_token):
                holders[lock.session] = each
                ids += self._index.ready(lock.session, min(each.credit, TURN_MESSAGES - len(ids)))
        if not ids:
            return inf
        hands: dict[Consumer, list[Taken]] = {}
        for taken in await self._take(ids):
            hands.setdefault(holders[session_named(group_id(taken.record))], []).append(taken)
        if not self._store.has_ended:
            consumers.send(hands)
        return self._clock.monotonic_ms() + (RETRY_MS if self._store.is_paused else 0)

    async def _take(self, ids: list[int]) -> list[Taken]:
        if not ids:
            return []
        now_ms = self._clock.wall_ms()
        return await self._backlog.take(len(ids), now_ms, lambda _: self._store.take_these(ids))
