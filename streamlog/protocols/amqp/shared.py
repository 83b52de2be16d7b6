"""Holds what all AMQP connections of a node share: caches of the codec, and limits on memory."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, TypeVar

from replication.ports import Random
from streamlog.messaging.session import Sessions
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.shares import Shares
from streamlog.protocols.amqp.errors import AmqpError, Code

CACHE_ENTRIES_MAX: Final = 1_024
CACHED_BYTES_MAX: Final = 600
HELD_BYTES_MAX: Final = 64 << 20
"""The most that one connection may hold in partly received messages and open transactions."""
NODE_HELD_BYTES_MAX: Final = 256 << 20
NODE_CHANNELS_MAX: Final = 100_000

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")
Target = tuple[str, str, bool]
"""The exchange, the routing key and the flag `mandatory` of a publish."""


class Cache(dict[KeyT, ValueT]):
    """Remembers small results. It is emptied when it is full, so a hit needs no bookkeeping."""

    def keep(self, key: KeyT, value: ValueT, size_bytes: int) -> ValueT:
        """Return the value, and remember it unless its encoded size is large."""
        if size_bytes <= CACHED_BYTES_MAX:
            if len(self) >= CACHE_ENTRIES_MAX:
                self.clear()
            self[key] = value
        return value


@dataclass(slots=True)
class Shared:
    """The state that all AMQP connections of a node share."""

    sessions: Sessions
    random: Random
    refused: Callable[[str, str], None]
    """Counts a refusal for the metrics, by its method and reason."""
    targets: Cache[bytes, Target] = field(default_factory=Cache)
    envelopes: Cache[tuple[Target, bytes], Envelope] = field(default_factory=Cache)
    deliveries: Cache[bytes, tuple[bytes, bytes]] = field(default_factory=Cache)
    """The encoded exchange and routing key, and the properties, of a record without its value."""
    held: Shares = field(default_factory=lambda: Shares(NODE_HELD_BYTES_MAX))
    channels: Shares = field(default_factory=lambda: Shares(NODE_CHANNELS_MAX))
    unread_bytes: int = 0
    """The output that waits for all clients together."""


class Holding:
    """Counts one connection's partly received messages and open transactions.

    At a limit the connection is closed. Waiting would not help, because only further frames of the
    same connection can release what it holds.
    """

    def __init__(self, shares: Shares, user: str) -> None:
        self._shares, self._user, self._size = shares, user, 0

    def take(self, size: int) -> None:
        """Count bytes as held. Raises AmqpError."""
        if self._size + size > HELD_BYTES_MAX:
            full = f"the connection has reached its limit of {HELD_BYTES_MAX}"
        elif not self._shares.fits(self._user, size):
            full = f"the node has reached its limit of {self._shares.limit}"
        else:
            self._size += size
            self._shares.take(self._user, size)
            return
        why = f"{full} bytes in partly received messages and open transactions"
        raise AmqpError(Code.RESOURCE_ERROR, why)

    def give(self, size: int) -> None:
        """Release bytes that were taken."""
        self._size -= size
        self._shares.give(self._user, size)
