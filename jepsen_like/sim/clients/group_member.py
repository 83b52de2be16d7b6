"""This module defines the interface and settings that all kinds of simulated members share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

TOPIC = "events"
"""The topic that the consumer groups read."""
PATTERN = "ev.*"
"""A subscription pattern that matches TOPIC."""


@dataclass(frozen=True, slots=True)
class Temper:
    """A temper holds the settings and the behaviour of one member."""

    group: str
    topics: tuple[str, ...]
    pattern: str
    instance_id: str
    """The instance id of a static member. It is empty for a dynamic member."""
    assignor: str
    session_ms: int
    rebalance_ms: int
    tick_ms: float
    """The average interval between the member's actions."""
    rude: bool
    """Whether the member omits to fence itself. The client library always fences itself."""
    library: bool
    """Whether the member uses the client library."""


class GroupMember(Protocol):
    """A member represents one process in a consumer group, across all its streams and member ids."""

    going: bool
    """Set this to make the member leave."""
    hung_until_ms: float
    """The time on its own clock until which it does nothing. The library still sends heartbeats."""
    defects: list[str]
    """Observations that no fault explains."""

    @property
    def member_id(self) -> str:
        """The current member id, which is empty before the first join."""
        ...

    def change_subscription(self) -> None:
        """Switch between subscribing by name and by pattern."""
        ...

    async def run(self) -> None:
        """Take part in the consumer group until the member has left."""
        ...
