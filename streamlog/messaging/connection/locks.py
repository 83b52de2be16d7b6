"""Gives unsettled deliveries a token and a deadline, for protocols whose clients lock messages.

A lock is a timer at the client's node, so it outlasts a failover of the queue's host. The host still
checks each renewal and settlement, because it takes messages back from a node that it cannot reach.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from streamlog.messaging.connection.channel import MessagingChannel
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.guard import AccessGuard
from streamlog.messaging.transport.link import QueueLink, SettleOutcome
from streamlog.messaging.v1 import links_pb2 as pb
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.deaths import has_own_dead_letter_queue
from streamlog.model.messaging.entities import dead_letter_queue_name
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import check_name
from streamlog.model.messaging.values import Table

REJECTION_HEADERS_BYTES_MAX: Final = 64 << 10
"""The limit for the size of all headers that a consumer adds to a dead letter."""


class MessageLock(NamedTuple):
    """A message lock's token of 16 bytes, and its expiry on the wall clock."""

    token: bytes
    until_ms: int


@dataclass(slots=True)
class _LockedDelivery:
    channel: MessagingChannel
    number: int
    link: QueueLink
    receipt: bytes
    timer: asyncio.TimerHandle | None = None


class MessageLocks:
    """The message locks of one connection. A lock ends when its delivery is settled in any way."""

    def __init__(self, core: MessagingCore, guard: AccessGuard) -> None:
        self._core = core
        self._guard = guard
        self._locked_deliveries_by_token: dict[bytes, _LockedDelivery] = {}

    def lock(
        self, channel: MessagingChannel, delivery_number: int, *, is_timed: bool = True
    ) -> MessageLock:
        """Lock an unsettled delivery. If the lock expires, the delivery counts as failed."""
        receipt, origin = channel.unsettled[delivery_number]
        lock_token = self._core.random.getrandbits(128).to_bytes(16)
        locked_delivery = self._locked_deliveries_by_token[lock_token] = _LockedDelivery(
            channel, delivery_number, origin.link, receipt
        )
        channel.settle_callbacks[delivery_number] = partial(self._unlock, lock_token)
        return MessageLock(lock_token, self._extend_lock(locked_delivery, is_timed=is_timed))

    async def renew(self, lock_tokens: Sequence[bytes]) -> list[int] | None:
        """Renew locks and return their new expiry times, or None if one is lost.

        Raises StreamlogError.
        """
        await self._guard.wait_for_quota(QuotaKind.CALL, 1)
        tokens_by_link: dict[QueueLink, dict[bytes, bytes]] = {}
        for token in lock_tokens:
            if (locked_delivery := self._locked_deliveries_by_token.get(token)) is None:
                return None
            self._guard.check("take from", QUEUE, locked_delivery.link.queue.name)
            tokens_by_link.setdefault(locked_delivery.link, {})[locked_delivery.receipt] = token
        self._extend_locks(lock_tokens)  # The host may be slow to answer during a failover.
        for link, tokens_by_receipt in tokens_by_link.items():
            for receipt in (await link.call(verify={"receipts": list(tokens_by_receipt)})).ended:
                if locked_delivery := self._locked_deliveries_by_token.get(
                    tokens_by_receipt[receipt]
                ):
                    locked_delivery.channel.settle([locked_delivery.number], "requeued")
        return (
            self._extend_locks(lock_tokens)
            if all(map(self._locked_deliveries_by_token.get, lock_tokens))
            else None
        )

    def settle(
        self, token: bytes, outcome: SettleOutcome, headers: Table | None = None
    ) -> asyncio.Future[bool]:
        """Settle a locked message. A rejected one becomes a dead letter with these further headers.

        Returns:
            A future that gives True when the outcome is committed and any dead letter is stored, or
            False if the lock is lost. It also gives False if the host's confirmation was lost in a
            failure, because another consumer might have settled the message instead.

        Raises:
            StreamlogError: The settlement is not allowed. The message stays locked.
        """
        if (locked_delivery := self._locked_deliveries_by_token.get(token)) is None:
            lock_lost_result = asyncio.get_running_loop().create_future()
            lock_lost_result.set_result(False)
            return lock_lost_result
        self._guard.check("take from", QUEUE, locked_delivery.link.queue.name)
        settlement = pb.Verdict(receipt=locked_delivery.receipt, outcome=outcome)
        if outcome == "rejected":
            self._require_dead_letter_queue(locked_delivery.link)
            settlement.headers = _encode_rejection_headers(headers) if headers else b""
            self._guard.charge_quota(QuotaKind.FETCH, len(settlement.headers))
        elif headers:
            error_message = (
                "the properties of a message can be modified only when it is dead-lettered"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
        confirmation = locked_delivery.link.settle_with_confirmation(settlement)
        locked_delivery.channel.settle([locked_delivery.number], outcome)
        return confirmation

    def _require_dead_letter_queue(self, link: QueueLink) -> None:
        vhost, queue_name = link.queue.key
        is_declared = (
            vhost,
            dead_letter_queue_name(queue_name),
        ) in self._core.mirror.topology.queues
        if not (is_declared and has_own_dead_letter_queue(queue_name, link.options)):
            error_message = f"the message cannot be dead-lettered, because {queue_name!r} has no dead-letter queue"
            raise StreamlogError(Reason.INVALID_REQUEST, f"{error_message} of its own")

    def _extend_locks(self, tokens: Sequence[bytes]) -> list[int]:
        locks = [self._locked_deliveries_by_token[token] for token in tokens]
        return [self._extend_lock(lock, is_timed=lock.timer is not None) for lock in locks]

    def _extend_lock(self, locked_delivery: _LockedDelivery, *, is_timed: bool) -> int:
        duration_ms = locked_delivery.link.options.lock_duration_ms
        if locked_delivery.timer is not None:
            locked_delivery.timer.cancel()
        if is_timed:
            expire = partial(locked_delivery.channel.settle, [locked_delivery.number], "requeued")
            locked_delivery.timer = asyncio.get_running_loop().call_later(
                duration_ms / 1_000, expire
            )
        return self._core.clock.wall_ms() + duration_ms

    def _unlock(self, token: bytes) -> None:
        if timer := self._locked_deliveries_by_token.pop(token).timer:
            timer.cancel()


def _encode_rejection_headers(headers: Table) -> bytes:
    for header_name in headers:
        check_name("property", header_name)
    if (
        len(encoded_headers := Envelope(headers=headers).serialize_record(b""))
        > REJECTION_HEADERS_BYTES_MAX
    ):
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"the dead letter's reason, description and properties have {len(encoded_headers):,} bytes, and"
            f" the limit is {REJECTION_HEADERS_BYTES_MAX:,}",
        )
    return encoded_headers
