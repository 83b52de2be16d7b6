"""Locks one message session of a queue for a Service Bus client, at the client's node.

`streamlog.messaging.hosts.sessions` keeps the same lock at the queue's host.

Invariant: a lock expires on the client's node before it expires at any host. The client's node
counts the lock's duration from before the request, and a host counts from after it. So a session
never has two holders, even if one of them is cut off.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from streamlog.messaging.connection.channel import MessagingChannel
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.subscription import ChannelConsumer
from streamlog.messaging.hosts.sessions import lock_lost_error
from streamlog.messaging.transport.link import SettleOutcome
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.messaging.waiting import OPERATION_TIMEOUT_S
from streamlog.model.access.rules import QuotaKind
from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import QUEUE

ID_LENGTH_MAX: Final = 128
RENEW_BELOW_FRACTION: Final = 0.98
"""A new lock is renewed at once if less than this fraction of its duration is left, as after a wait."""


class LockedSession:
    """A client's lock on a message session, with the consumer of its messages. Raises StreamlogError."""

    def __init__(self, channel: MessagingChannel, consumer: ChannelConsumer) -> None:
        self._channel = channel
        self.consumer = consumer
        self._clock = channel.session.core.clock
        self._duration_ms = consumer.link.options.lock_duration_ms
        self._on_lock_lost: Callable[[StreamlogError], None] | None = None
        self._expiry_timer: asyncio.TimerHandle | None = None
        self._lock_end_ms = self._clock.monotonic_ms() + self._duration_ms
        self.id = ""

    @classmethod
    async def accept(
        cls,
        channel: MessagingChannel,
        queue: str,
        consumer_tag: str,
        session_id: str | None,
        timeout_s: float,
        on_lost: Callable[[StreamlogError], None],
        **options: Any,
    ) -> LockedSession:
        """Lock a message session of a Service Bus queue, and return the `LockedSession`.

        The caller then starts the `consumer` of the result, to receive the session's messages.

        Args:
            channel: A channel that has no other consumer.
            queue: The name of a queue with `x-requires-session`.
            consumer_tag: The consumer's label.
            session_id: The session's id, or None for the next one that has messages and no holder.
            timeout_s: The time after which the wait ends with REQUEST_TIMED_OUT.
            on_lost: Called when the lock has expired, and its messages have returned to the queue.
            options: Further arguments of `MessagingChannel.consume`.

        Raises:
            StreamlogError: RESOURCE_RESERVED if the named session has a holder.
        """
        core = channel.session.core
        core.require_version("message sessions", VERSION_WITH_STREAMS)
        if session_id is not None and not 0 < len(session_id) <= ID_LENGTH_MAX:
            error_message = (
                f"a session id must have 1 to {ID_LENGTH_MAX} characters, not {len(session_id):,}"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        session_token = core.random.getrandbits(63) + 1
        locked_session = cls(
            channel,
            await channel.consume(queue, consumer_tag, session_token=session_token, **options),
        )
        try:
            (locked_session.id,) = (
                await locked_session._call_host(timeout_s, accept=session_id or "")
            ).sessions
            if locked_session._remaining_ms < RENEW_BELOW_FRACTION * locked_session._duration_ms:
                await locked_session.renew()
        except BaseException:
            locked_session.close()
            raise
        locked_session._on_lock_lost = on_lost
        locked_session._restart_expiry_timer()
        return locked_session

    @property
    def _remaining_ms(self) -> float:
        return self._lock_end_ms - self._clock.monotonic_ms()

    @property
    def locked_until_ms(self) -> int:
        """The end of the lock by the wall clock."""
        return int(self._clock.wall_ms() + self._remaining_ms)

    async def renew(self) -> None:
        """Give the lock its full duration again. A lost lock raises SESSION_TAKEN_OVER."""
        new_lock_end_ms = self._clock.monotonic_ms() + self._duration_ms
        await self._call_host(renew=True)
        self._lock_end_ms = max(self._lock_end_ms, new_lock_end_ms)
        self._restart_expiry_timer()

    async def get_state(self) -> bytes:
        """Return the session's state, which is empty if it has none."""
        await self._channel.session.guard.wait_for_quota(QuotaKind.FETCH)
        (state,) = (await self._call_host(get_state=True)).bodies
        self._channel.session.guard.charge_quota(QuotaKind.FETCH, len(state))
        return state

    async def set_state(self, state: bytes) -> None:
        """Replace the bytes that the client keeps as the message session's state, and wait for the commit."""
        await self._channel.session.guard.wait_for_quota(QuotaKind.PRODUCE)
        self._channel.session.guard.charge_quota(QuotaKind.PRODUCE, len(state))
        await self._call_host(set_state=state)

    def close(self, outcome: SettleOutcome = "unseen") -> None:
        """Release the lock on the message session, and settle its unsettled messages with `outcome`.

        By default, they return to the queue without counting as delivered.
        """
        self._on_lock_lost = None
        if self._expiry_timer is not None:
            self._expiry_timer.cancel()
        if self.consumer in self._channel.consumers:
            self._channel.remove_consumer(self.consumer)
            self._channel.settle(list(self._channel.unsettled), outcome)

    async def _call_host(
        self, timeout_s: float = OPERATION_TIMEOUT_S, **action: Any
    ) -> pb.CarryResponse:
        self._check_still_locked()
        request = pb.SessionCall(token=self.consumer.registration.session_token, **action)
        response = await self.consumer.link.call(timeout_s, session=request)
        self._check_still_locked()
        return response

    def _check_still_locked(self) -> None:
        if self.consumer not in self._channel.consumers:
            raise self.consumer.link.failure or lock_lost_error()
        self._channel.session.guard.check("take from", QUEUE, self.consumer.link.queue.name)

    def _restart_expiry_timer(self) -> None:
        if self._expiry_timer is not None:
            self._expiry_timer.cancel()
        self._expiry_timer = asyncio.get_running_loop().call_later(
            self._remaining_ms / 1_000, self._expire
        )

    def _expire(self) -> None:
        if (on_lost := self._on_lock_lost) and self.consumer in self._channel.consumers:
            self.close("requeued")
            on_lost(lock_lost_error())


async def list_sessions(session: VirtualHostOperations, queue: str, skip_count: int) -> list[str]:
    """Return one page of the sorted ids of a queue's message sessions that have messages or a state.

    The page starts after the first `skip_count` ids.
    """
    session.core.require_version("message sessions", VERSION_WITH_STREAMS)
    link = session.core.destinations.link_to(await session.find_queue(queue, "take from"))
    return (await link.call(session=pb.SessionCall(list_from=skip_count))).sessions[:]
