"""Holds what all AMQP connections of a node share: caches of the codec, and the count of channels."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from replication.ports import Random
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.shares import Shares
from streamlog.protocols.messaging.resources import Cache

NODE_CHANNELS_MAX: Final = 100_000


class Target(NamedTuple):
    """The arguments of `basic.publish`, which say where a message goes."""

    exchange: str
    routing_key: str
    mandatory: bool
    """Whether the message is returned to its publisher if it reaches no destination."""


@dataclass(slots=True)
class Shared:
    """The state that all AMQP connections of a node share."""

    random: Random
    refused: Callable[[str, str], None]
    """Counts a refusal for the metrics, by its method and reason."""
    targets: Cache[bytes, Target] = field(default_factory=Cache)
    envelopes: Cache[tuple[Target, bytes], Envelope] = field(default_factory=Cache)
    deliveries: Cache[bytes, tuple[bytes, bytes]] = field(default_factory=Cache)
    """Maps a serialized record without its value to its encoded routing fields and properties."""
    channels: Shares = field(default_factory=lambda: Shares(NODE_CHANNELS_MAX))
