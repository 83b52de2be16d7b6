"""Holds the deliveries that have reached a client's node, until its connection can take them."""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

from streamlog.messaging.hub.uplink import DELIVERY_BYTES, Message, Uplinks
from streamlog.messaging.v1 import hub_pb2 as pb

INBOX_BYTES_MAX: Final = 32 << 20
NODE_BYTES_MAX: Final = 128 << 20
"""Above either limit, a client that is behind loses QoS 0 messages. The hub bounds the others."""
BEHIND_BYTES: Final = 64 << 10


class Delivery(NamedTuple):
    """A message for one client. Without a message, the client has yet to complete this packet id."""

    message: Message | None
    qos: int
    packet_id: int
    retain: bool
    is_repeated: bool
    identifiers: tuple[int, ...]
    copy: int
    is_central: bool


class Inbox:
    """The deliveries of one connection, in order."""

    __slots__ = ("_last_copies", "_size_bytes", "_uplinks", "deliveries")

    def __init__(self, uplinks: Uplinks) -> None:
        self._uplinks, self._size_bytes = uplinks, 0
        self._last_copies = [0, 0]
        """The last copy from the central hub, and the last one from another hub."""
        self.deliveries: deque[Delivery] = deque()

    def put(self, hub: int, notice: pb.Notice, message: Message | None) -> bool:
        """Add a delivery unless it has come before. Return False if it was dropped for lack of room."""
        if copy := notice.copy:
            if copy <= self._last_copies[hub > 0]:
                return True
            self._last_copies[hub > 0] = copy
        elif self._size_bytes > BEHIND_BYTES and (
            self._size_bytes > INBOX_BYTES_MAX or self._uplinks.untaken_bytes > NODE_BYTES_MAX
        ):
            return False
        flags = notice.retain, notice.is_repeated, tuple(notice.identifiers[:])
        self.deliveries.append(
            Delivery(message, notice.qos, notice.packet_id, *flags, copy, not hub)
        )
        self._count(message, 1)
        return True

    def take(self) -> Delivery:
        """Remove the oldest delivery, which must exist."""
        delivery = self.deliveries.popleft()
        self._count(delivery.message, -1)
        return delivery

    def clear(self) -> list[int]:
        """Drop all deliveries, and return the last copies that were taken, as in `_last_copies`."""
        taken = self._last_copies
        while self.deliveries:
            self._count((delivery := self.deliveries.pop()).message, -1)
            if delivery.copy:
                taken[not delivery.is_central] = delivery.copy - 1
        return taken

    def _count(self, message: Message | None, sign: int) -> None:
        if message:
            self._size_bytes += sign * (DELIVERY_BYTES + message.size_bytes)
            self._uplinks.untaken_bytes += message.count_holder(sign)
