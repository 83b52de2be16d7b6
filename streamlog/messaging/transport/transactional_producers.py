"""Keeps a node's transactional producers, each of which runs one transaction at a time.

Invariant: a transaction is repeated only after its coordinator has refused to commit it, or if the
coordinator was never asked to commit it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import NODE_TRANSACTIONAL_ID_PREFIX
from streamlog.transactions.internal import TIMEOUT_MS_MAX, InternalTransactions
from streamlog.transactions.v1.transactions_pb2 import Writer

PRODUCERS_MAX: Final = 128
"""The most transactions that a node commits at a time. Further ones wait."""
TIMEOUT_MS: Final = 10_000
"""The timeout of a small transaction that a node runs for a messaging client.

If the node dies, the queues that the transaction has written to are blocked for this long.
"""
BYTES_PER_TIMEOUT: Final = 8 << 20
"""The size of messages for which a transaction's timeout is extended by one more TIMEOUT_MS.

The timeout also doubles each time that the transaction is interrupted and repeated.
"""
INTERRUPTION_REASONS: Final = (
    Reason.TRANSACTION_TIMED_OUT,
    Reason.INVALID_TRANSACTION_STATE,
    Reason.UNKNOWN_TRANSACTIONAL_ID,
    Reason.PRODUCER_FENCED,
    Reason.OUT_OF_ORDER_SEQUENCE,
)


@dataclass(slots=True)
class _Producer:
    name: str
    writer: Writer | None = None
    timeout_ms: int = 0


class TransactionalProducerPool:
    """A node's pool of transactional producers, which commit the transactions of its messaging clients.

    Their transactional ids are `__messaging.NODE.NUMBER`.
    """

    def __init__(self, node_id: int, transactions: InternalTransactions) -> None:
        self._transactions = transactions
        self._free_slots = asyncio.Semaphore(PRODUCERS_MAX)
        producer_numbers = reversed(range(PRODUCERS_MAX))
        self._idle_producers = [
            _Producer(f"{NODE_TRANSACTIONAL_ID_PREFIX}{node_id}.{producer_number}")
            for producer_number in producer_numbers
        ]

    async def run_transaction(
        self, write: Callable[[Writer], Awaitable[bool]], size_bytes: int
    ) -> None:
        """Run `write` in a transaction and commit it, retrying for as long as that takes.

        `write` returns whether it has added anything to the transaction, and is called again if the
        transaction is interrupted. If it raises any other StreamlogError, the transaction is aborted,
        and the error is raised.
        """
        timeout_ms = min(TIMEOUT_MS * (1 + size_bytes // BYTES_PER_TIMEOUT), TIMEOUT_MS_MAX)
        async with self._free_slots:
            producer = self._idle_producers.pop()
            try:
                while not await self._attempt_transaction(producer, write, timeout_ms):
                    timeout_ms = min(2 * timeout_ms, TIMEOUT_MS_MAX)
            finally:
                self._idle_producers.append(producer)

    async def _attempt_transaction(
        self, producer: _Producer, write: Callable[[Writer], Awaitable[bool]], timeout_ms: int
    ) -> bool:
        """Try a transaction once.

        Return False if it was interrupted, so that none of it has taken effect.
        """
        if (writer := producer.writer) is None or producer.timeout_ms != timeout_ms:
            writer = await self._reinitialize(producer, timeout_ms)
        producer.writer = None
        try:
            if await write(writer):
                producer.writer = await retrying(partial(self._transactions.commit, writer), None)
                return True
        except StreamlogError as error:
            if error.reason in INTERRUPTION_REASONS:
                return False
            await self._reinitialize(producer, timeout_ms)
            raise
        await self._reinitialize(producer, timeout_ms)
        return True

    async def _reinitialize(self, producer: _Producer, timeout_ms: int) -> Writer:
        """Give a producer a new epoch, which aborts its open transaction and fences its late requests."""
        writer = await retrying(
            partial(self._transactions.init_producer, producer.name, timeout_ms), None
        )
        producer.writer = writer
        producer.timeout_ms = timeout_ms
        return writer
