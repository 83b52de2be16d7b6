"""Holds what the messaging connections of a node share, and bounds the memory that they use."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, TypeVar

from replication.ports import Random
from streamlog.access.access import Access
from streamlog.messaging.session import Sessions
from streamlog.model.settings.live import LiveSettings
from streamlog.model.shares import Shares
from streamlog.protocols.messaging.errors import MemoryExceeded
from streamlog.protocols.messaging.output import Writer
from streamlog.serving.call_counters import CountedCall

HELD_BYTES_MAX: Final = 64 << 20
"""The most bytes that one connection may hold in partly received messages and open transactions."""
NODE_HELD_BYTES_MAX: Final = 256 << 20

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")


@dataclass(frozen=True, slots=True)
class Resources:
    """The node's components and limits that the adapters of all messaging protocols share."""

    settings: LiveSettings
    access: Access
    sessions: Sessions
    random: Random
    counted: Callable[..., CountedCall]
    """Counts a connection as an open call."""
    refused: Callable[[str, str], None]
    """Counts a refusal for the metrics, by its method and reason."""
    writer: Writer = field(default_factory=Writer)
    held: Shares = field(default_factory=lambda: Shares(NODE_HELD_BYTES_MAX))


class Cache(dict[KeyT, ValueT]):
    """A bounded cache of small values. It is emptied when it is full, so a hit needs no bookkeeping."""

    def __init__(self, entries_max: int = 1_024, bytes_max: int = 600) -> None:
        self._entries_max, self._bytes_max = entries_max, bytes_max

    def keep(self, key: KeyT, value: ValueT, size_bytes: int) -> ValueT:
        """Return the value, and remember it unless its encoded size is large."""
        if size_bytes <= self._bytes_max:
            if len(self) >= self._entries_max:
                self.clear()
            self[key] = value
        return value


class Holding:
    """Counts the memory of one connection's partly received messages and open transactions.

    At a limit the connection is closed. Waiting would not help, because only further frames of the
    same connection can release that memory.
    """

    def __init__(self, shares: Shares, user: str) -> None:
        self._shares, self._user, self._size = shares, user, 0

    def take(self, size: int) -> None:
        """Count bytes as held. Raises MemoryExceeded."""
        if self._size + size > HELD_BYTES_MAX:
            full = f"the connection has reached its limit of {HELD_BYTES_MAX}"
        elif not self._shares.fits(self._user, size):
            full = f"the node has reached its limit of {self._shares.limit}"
        else:
            self._size += size
            self._shares.take(self._user, size)
            return
        why = f"{full} bytes in partly received messages and open transactions"
        raise MemoryExceeded(why)

    def assign_to(self, user: str) -> None:
        """Count the held bytes, and all later ones, for the user who has just logged in."""
        if self._size:
            self._shares.give(self._user, self._size)
            self._shares.take(user, self._size)
        self._user = user

    def give(self, size: int) -> None:
        """Stop counting bytes that `take` has counted."""
        self._size -= size
        self._shares.give(self._user, size)
