"""Holds what all AMQP connections of a node share: caches of the codec, and the count of channels."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from replication.ports import Random
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.shares import SharedLimit
from streamlog.protocols.messaging.resources import SmallValueCache

NODE_CHANNELS_MAX: Final = 100_000


class PublishTarget(NamedTuple):
    """The arguments of `basic.publish`, which say where a message goes."""

    exchange: str
    routing_key: str
    mandatory: bool
    """Whether the message is returned to its publisher if it reaches no destination."""


@dataclass(slots=True)
class AmqpNodeState:
    """The state that all AMQP connections of a node share."""

    random: Random
    count_refusal: Callable[[str, str], None]
    """A callback that counts, for the metrics, an error that was sent to a client.

    Its arguments are the name of the operation and the name of the error's reason.
    """
    target_cache: SmallValueCache[bytes, PublishTarget] = field(default_factory=SmallValueCache)
    envelope_cache: SmallValueCache[tuple[PublishTarget, bytes], Envelope] = field(
        default_factory=SmallValueCache
    )
    delivery_cache: SmallValueCache[bytes, tuple[bytes, bytes]] = field(
        default_factory=SmallValueCache
    )
    """Maps a serialized record without its value to its encoded routing fields and properties."""
    channel_counts: SharedLimit = field(default_factory=lambda: SharedLimit(NODE_CHANNELS_MAX))
