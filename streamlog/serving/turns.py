"""Lets clients wait their turn for expensive work, such as a TLS handshake or a password check.

Addresses take turns, and the clients of one address are served in order. So an address with
thousands of waiting clients hardly delays a client from another address. The caller bounds the
number of waiters.
"""

from __future__ import annotations

import asyncio
from collections import Counter, OrderedDict
from collections.abc import Mapping
from typing import TypeVar

ClientT = TypeVar("ClientT")


def oldest_of_busiest(addresses: Mapping[ClientT, str]) -> ClientT:
    """Return the client to evict at a limit: the first one of the address that has the most."""
    ((busiest, _),) = Counter(addresses.values()).most_common(1)
    return next(client for client, address in addresses.items() if address == busiest)


class Turns:
    """A semaphore with a total limit and a limit per address.

    Invariant: no client waits while both limits have room for it.
    """

    def __init__(self, total_max: int, per_address_max: int) -> None:
        self._free, self._per_address_max = total_max, per_address_max
        self._held: Counter[str] = Counter()
        self._lines: OrderedDict[str, OrderedDict[asyncio.Future[None], None]] = OrderedDict()

    def __contains__(self, address: str) -> bool:
        """Return whether a client of this address has a turn or waits for one."""
        return address in self._held or address in self._lines

    async def take(self, address: str) -> None:
        """Wait for a turn. Unless this is cancelled, the caller must end the turn with `give`."""
        waiter = asyncio.get_running_loop().create_future()
        self._lines.setdefault(address, OrderedDict())[waiter] = None
        self._grant()
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.cancelled():
                self._remove(address, waiter)
            else:
                self.give(address)
            raise

    def give(self, address: str) -> None:
        """End a turn of this address."""
        self._free += 1
        self._held[address] -= 1
        if not self._held[address]:
            del self._held[address]
        self._grant()

    def _grant(self) -> None:
        while self._free:
            ready = (each for each in self._lines if self._held[each] < self._per_address_max)
            if (address := next(ready, None)) is None:
                return
            self._lines.move_to_end(address)
            self._remove(address, waiter := next(iter(self._lines[address])))
            if not waiter.cancelled():
                self._free -= 1
                self._held[address] += 1
                waiter.set_result(None)

    def _remove(self, address: str, waiter: asyncio.Future[None]) -> None:
        if (line := self._lines.get(address)) is not None:
            line.pop(waiter, None)
            if not line:
                del self._lines[address]
