"""The transactions that one `Client` has open, so that its admins can see them.

The cluster learns of a transaction with its first record, and `send` only buffers that record.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final, Protocol

SEND_WAIT_S: Final = 5.0
"""The longest wait for buffered records. An admin must also work while a partition has no leader."""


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
        """Send what the transactions have buffered, and wait up to SEND_WAIT_S for the cluster.

        A record that fails raises nothing here, because its transaction's commit reports it.
        """
        producers = self._producers.values()
        with suppress(TimeoutError):
            async with asyncio.timeout(SEND_WAIT_S):
                await asyncio.gather(
                    *(producer._wait_for_acknowledgements() for producer in producers)  # noqa: SLF001
                )
