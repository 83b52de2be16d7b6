"""Tracks the open transactions of one `Client`, so that its `Admin` objects can find them.

The cluster learns of a transaction with its first record, and `send` only buffers that record. An
admin therefore flushes those records before it asks the cluster about transactions.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, Protocol

BUFFERED_RECORDS_TIMEOUT_S: Final = 5.0
"""How long an `Admin` call waits for the open transactions' buffered records to be acknowledged.

The wait is limited because an admin must also work while a partition has no leader.
"""


class BufferingProducer(Protocol):
    """The producer that buffers and sends a transaction's records."""

    async def _wait_for_acknowledgements(self) -> None: ...


class OpenTransactions:
    """Holds the producer of each transaction whose `with` block is running."""

    def __init__(self) -> None:
        self._producers: dict[object, BufferingProducer] = {}

    def add(self, owner: object, producer: BufferingProducer) -> None:
        """Note that `owner` has begun a transaction, whose records `producer` sends."""
        self._producers[owner] = producer

    def discard(self, owner: object) -> None:
        """Forget the transaction of `owner`, if it has one."""
        self._producers.pop(owner, None)

    async def send_buffered_records(self) -> None:
        """Send the buffered records of all open transactions, and wait for their acknowledgements.

        The wait ends after `BUFFERED_RECORDS_TIMEOUT_S`. A record that fails raises nothing here, because its
        transaction's commit reports it.
        """
        producers = self._producers.values()
        with suppress(TimeoutError):
            async with asyncio.timeout(BUFFERED_RECORDS_TIMEOUT_S):
                await asyncio.gather(
                    *(producer._wait_for_acknowledgements() for producer in producers)  # noqa: SLF001
                )
