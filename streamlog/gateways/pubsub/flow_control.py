"""Counts the messages that a stream has delivered and that are still leased.

Clients acknowledge in separate calls. Those that reach this gateway make room at once. Others reach
another gateway, and some leases expire, so a full window also asks the queue which leases remain.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from math import inf
from typing import Final

OUTSTANDING_MAX: Final = 10_000
CHECK_S_MIN: Final = 0.02
CHECK_S_MAX: Final = 1.0
"""The longest pause between two lease checks. The pause doubles while checks find no ended lease."""


class Window:
    """The flow control of one stream. A limit of 0 or less means that the client has set none."""

    def __init__(self, messages_max: int, bytes_max: int) -> None:
        self._messages_max = messages_max if 0 < messages_max < OUTSTANDING_MAX else OUTSTANDING_MAX
        self._bytes_left = bytes_max if bytes_max > 0 else inf
        self._sizes: dict[bytes, int] = {}
        self._freed = asyncio.Event()
        self._pause_s, self._check_at_s = CHECK_S_MIN, 0.0

    def add(self, receipt: bytes, size_bytes: int) -> None:
        """Count a message that is being delivered."""
        self._sizes[receipt] = size_bytes
        self._bytes_left -= size_bytes

    def remove(self, receipts: Iterable[bytes]) -> None:
        """Stop counting these messages. The receipts of other streams are ignored."""
        for each in self._sizes.keys() & receipts:
            self._bytes_left += self._sizes.pop(each)
            self._freed.set()

    async def room(self, ended: Callable[[Sequence[bytes]], Awaitable[list[bytes]]]) -> int:
        """Wait for room, and return the number of messages that fit.

        `ended` returns those of the given receipts whose leases have ended.
        """
        loop = asyncio.get_running_loop()
        while len(self._sizes) >= self._messages_max or self._bytes_left <= 0:
            if loop.time() >= self._check_at_s:
                found = {*await ended(list(self._sizes))} & self._sizes.keys()
                self.remove(found)
                self._pause_s = CHECK_S_MIN if found else min(2 * self._pause_s, CHECK_S_MAX)
                self._check_at_s = loop.time() + self._pause_s
                continue
            self._freed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout_at(self._check_at_s):
                    await self._freed.wait()
        return self._messages_max - len(self._sizes)
