"""Holds a decoded message that all of its MQTT, Redis or NATS subscribers on one node share."""

from __future__ import annotations

from typing import Any, Final

from replication.ports import Clock
from streamlog.model.messaging.envelope import Envelope, decode_message

DELIVERY_OVERHEAD_BYTES: Final = 150
DECODED_OVERHEAD_BYTES: Final = 1_000
"""The memory that is charged for a decoded message, in addition to its record."""


class DecodedMessage:
    """A message that was decoded once, and that all its recipients on a node share."""

    __slots__ = ("_clock", "_expires_at_ms", "body", "encoded", "envelope", "holders", "size_bytes")

    def __init__(
        self, envelope: Envelope, body: bytes, size_bytes: int, clock: Clock, expires_at_ms: int = 0
    ) -> None:
        """Create a message whose serialized record has about `size_bytes` bytes."""
        self.envelope = envelope
        self.body = body
        self.size_bytes = size_bytes
        self._expires_at_ms = expires_at_ms
        self._clock = clock
        self.holders = 0
        self.encoded: dict[Any, Any] = {}
        """A cache in which protocol adapters may keep their encodings of the message."""

    @classmethod
    def from_record(cls, record: bytes, clock: Clock, expires_at_ms: int = 0) -> DecodedMessage:
        """Decode a serialized record."""
        return cls(*decode_message(record), len(record), clock, expires_at_ms)

    def add_delivery(self) -> int:
        """Count a new waiting delivery of this message, and return the memory that it adds in bytes."""
        self.holders += 1
        if self.holders == 1:
            return DELIVERY_OVERHEAD_BYTES + DECODED_OVERHEAD_BYTES + self.size_bytes
        return DELIVERY_OVERHEAD_BYTES

    def remove_delivery(self) -> int:
        """Stop counting one waiting delivery of this message, and return the bytes that this frees."""
        self.holders -= 1
        if self.holders == 0:
            return DELIVERY_OVERHEAD_BYTES + DECODED_OVERHEAD_BYTES + self.size_bytes
        return DELIVERY_OVERHEAD_BYTES

    def remaining_ttl_s(self) -> int | None:
        """Return the seconds until the message expires, rounded up, or None if it does not."""
        if not self._expires_at_ms:
            return None
        return min(max(0, -((self._clock.wall_ms() - self._expires_at_ms) // 1_000)), 0xFFFF_FFFF)
