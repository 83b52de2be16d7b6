"""Holds what the messaging connections of a node share, and bounds the memory that they use."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, TypeVar

from replication.ports import Random
from streamlog.access.access import Access
from streamlog.messaging.session import SessionFactory
from streamlog.model.settings.live import LiveSettings
from streamlog.model.shares import SharedLimit
from streamlog.protocols.messaging.errors import MemoryExceeded
from streamlog.protocols.messaging.output import OutputScheduler
from streamlog.serving.call_counters import CountedCall

HELD_BYTES_MAX: Final = 64 << 20
"""The most bytes that one connection may hold in partly received messages and open transactions."""
NODE_HELD_BYTES_MAX: Final = 256 << 20

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")


@dataclass(frozen=True, slots=True)
class MessagingResources:
    """The node's components and memory limits that AMQP, MQTT, Redis and other connections share."""

    settings: LiveSettings
    access: Access
    sessions: SessionFactory
    random: Random
    count_call: Callable[..., CountedCall]
    """A callback that counts a connection as an open call in the node's call metrics.

    Its result is a context manager, and the connection is counted until that exits.
    """
    count_refusal: Callable[[str, str], None]
    """A callback that counts, for the metrics, an error that was sent to a client.

    Its arguments are the name of the operation and the name of the error's reason.
    """
    output_scheduler: OutputScheduler = field(default_factory=OutputScheduler)
    held_bytes_by_user: SharedLimit = field(
        default_factory=lambda: SharedLimit(NODE_HELD_BYTES_MAX)
    )


class SmallValueCache(dict[KeyT, ValueT]):
    """A bounded cache of small values. It is emptied when it is full, so a hit needs no bookkeeping."""

    def __init__(self, entries_max: int = 1_024, bytes_max: int = 600) -> None:
        self._entries_max = entries_max
        self._entry_bytes_max = bytes_max

    def put_if_small(self, key: KeyT, value: ValueT, size_bytes: int) -> ValueT:
        """Cache the value if `size_bytes` is within the limit for one entry. Always return the value."""
        if size_bytes <= self._entry_bytes_max:
            if len(self) >= self._entries_max:
                self.clear()
            self[key] = value
        return value


class ConnectionMemory:
    """Limits the memory of one connection's partly received messages and open transactions.

    There is a limit per connection and one per node. Exceeding either raises an error instead of waiting,
    because only further frames from the same connection could release that memory.
    """

    def __init__(self, shares: SharedLimit, user: str) -> None:
        self._node_memory_limit = shares
        self._user = user
        self._held_bytes = 0

    def reserve(self, size: int) -> None:
        """Count `size` more bytes for this connection. Raises MemoryExceeded if that exceeds a limit."""
        if self._held_bytes + size > HELD_BYTES_MAX:
            limit_message = f"the connection has reached its limit of {HELD_BYTES_MAX}"
        elif not self._node_memory_limit.may_take(self._user, size):
            limit_message = f"the node has reached its limit of {self._node_memory_limit.limit}"
        else:
            self._held_bytes += size
            self._node_memory_limit.take(self._user, size)
            return
        error_message = f"{limit_message} bytes in partly received messages and open transactions"
        raise MemoryExceeded(error_message)

    def assign_to_user(self, user: str) -> None:
        """After a login, count this connection's memory against that user's share of the node's limit."""
        if self._held_bytes:
            self._node_memory_limit.release(self._user, self._held_bytes)
            self._node_memory_limit.take(user, self._held_bytes)
        self._user = user

    def release(self, size: int) -> None:
        """Stop counting bytes that `reserve` has counted."""
        self._held_bytes -= size
        self._node_memory_limit.release(self._user, size)
