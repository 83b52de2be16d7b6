"""Implements the flow control of StreamingPull, which limits a call's unacknowledged messages.

Clients acknowledge in separate calls. An ack that reaches this gateway makes room at once. Other
acks reach another gateway, and some leases expire, so a call that is at its limit also asks the
queue which of its leases remain.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from math import inf
from typing import Final

OUTSTANDING_MAX: Final = 10_000
LEASE_CHECK_INTERVAL_S_MIN: Final = 0.02
LEASE_CHECK_INTERVAL_S_MAX: Final = 1.0
"""The longest pause before a StreamingPull call at its limit asks the queue again for ended leases.

The pause doubles up to this value while those checks find no ended lease.
"""


class PullWindow:
    """Limits the number and the size of the unacknowledged messages of one StreamingPull call.

    A limit of 0 or less means that the client has set none.
    """

    def __init__(self, messages_max: int, bytes_max: int) -> None:
        self._messages_max = messages_max if 0 < messages_max < OUTSTANDING_MAX else OUTSTANDING_MAX
        self._bytes_left = bytes_max if bytes_max > 0 else inf
        self._outstanding_sizes: dict[bytes, int] = {}
        self._room_freed = asyncio.Event()
        self._lease_check_interval_s = LEASE_CHECK_INTERVAL_S_MIN
        self._next_lease_check_at_s = 0.0

    def add(self, receipt: bytes, size_bytes: int) -> None:
        """Count a message that is being delivered against the stream's flow control limits."""
        self._outstanding_sizes[receipt] = size_bytes
        self._bytes_left -= size_bytes

    def remove(self, receipts: Iterable[bytes]) -> None:
        """Stop counting these messages. The receipts of other streams are ignored."""
        for receipt in self._outstanding_sizes.keys() & receipts:
            self._bytes_left += self._outstanding_sizes.pop(receipt)
            self._room_freed.set()

    async def wait_for_room(
        self, find_ended_leases: Callable[[Sequence[bytes]], Awaitable[list[bytes]]]
    ) -> int:
        """Wait until flow control allows further deliveries, and return how many messages it allows.

        `find_ended_leases` returns those of the given receipts whose leases have ended.
        """
        loop = asyncio.get_running_loop()
        while len(self._outstanding_sizes) >= self._messages_max or self._bytes_left <= 0:
            if loop.time() >= self._next_lease_check_at_s:
                ended_receipts = {
                    *await find_ended_leases(list(self._outstanding_sizes))
                } & self._outstanding_sizes.keys()
                self.remove(ended_receipts)
                self._lease_check_interval_s = (
                    LEASE_CHECK_INTERVAL_S_MIN
                    if ended_receipts
                    else min(2 * self._lease_check_interval_s, LEASE_CHECK_INTERVAL_S_MAX)
                )
                self._next_lease_check_at_s = loop.time() + self._lease_check_interval_s
                continue
            self._room_freed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self._next_lease_check_at_s):
                    await self._room_freed.wait()
        return self._messages_max - len(self._outstanding_sizes)
