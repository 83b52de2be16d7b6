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


def oldest_client_of_busiest_address(address_by_client: Mapping[ClientT, str]) -> ClientT:
    """Choose a client to disconnect: the oldest one from the IP address with the most clients.

    `address_by_client` maps each client to its address, oldest first.
    """
    ((busiest_address, _),) = Counter(address_by_client.values()).most_common(1)
    return next(
        client for client, address in address_by_client.items() if address == busiest_address
    )


class PerAddressSemaphore:
    """A semaphore with a total limit and a limit for each client IP address.

    Invariant: no client waits while both limits have room for it.
    """

    def __init__(self, total_max: int, per_address_max: int) -> None:
        self._free_count = total_max
        self._per_address_max = per_address_max
        self._held_by_address: Counter[str] = Counter()
        self._waiters_by_address: OrderedDict[str, OrderedDict[asyncio.Future[None], None]] = (
            OrderedDict()
        )

    def __contains__(self, address: str) -> bool:
        """Return whether a client from this address holds the semaphore or is waiting for it."""
        return address in self._held_by_address or address in self._waiters_by_address

    async def acquire(self, address: str) -> None:
        """Wait for a slot for a client from this address. The caller must `release` it afterwards.

        A cancelled call holds no slot.
        """
        waiter = asyncio.get_running_loop().create_future()
        self._waiters_by_address.setdefault(address, OrderedDict())[waiter] = None
        self._grant_to_waiters()
        try:
            await waiter
        except asyncio.CancelledError:
            if waiter.cancelled():
                self._remove_waiter(address, waiter)
            else:
                self.release(address)
            raise

    def release(self, address: str) -> None:
        """Free a slot that a client from this address has acquired."""
        self._free_count += 1
        self._held_by_address[address] -= 1
        if not self._held_by_address[address]:
            del self._held_by_address[address]
        self._grant_to_waiters()

    def _grant_to_waiters(self) -> None:
        while self._free_count:
            eligible_addresses = (
                address
                for address in self._waiters_by_address
                if self._held_by_address[address] < self._per_address_max
            )
            if (address := next(eligible_addresses, None)) is None:
                return
            self._waiters_by_address.move_to_end(address)
            self._remove_waiter(address, waiter := next(iter(self._waiters_by_address[address])))
            if not waiter.cancelled():
                self._free_count -= 1
                self._held_by_address[address] += 1
                waiter.set_result(None)

    def _remove_waiter(self, address: str, waiter: asyncio.Future[None]) -> None:
        if (address_waiters := self._waiters_by_address.get(address)) is not None:
            address_waiters.pop(waiter, None)
            if not address_waiters:
                del self._waiters_by_address[address]
