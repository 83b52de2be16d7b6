"""This module defines the topics of an MQTT seed, and the record of what its devices saw.

Events are ordered by *moments*, as in `messaging.evidence`. An event that has not happened has the
moment infinity.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf
from typing import Final

from jepsen_like.sim.messaging.evidence import Change

STEADY: Final = "steady/#"
"""The filter that nobody unsubscribes from. A topic and a stored queue are bound to it too."""
SHARED: Final = f"$share/workers/{STEADY}"
TOPICS: Final = ("steady/a", "steady/b")
WILLS: Final = "steady/wills"
CHANGING: Final = ("changing/a", "changing/b", "changing/c")
"""The topics whose subscriptions come and go."""
NEVER: Final = 0xFFFF_FFFF
EXACTLY_ONCE: Final = 2


@dataclass(frozen=True, slots=True)
class Terms:
    """The options of a CONNECT."""

    is_v5: bool = True
    clean_start: bool = True
    expiry_s: int = 0
    receive_max: int = 0xFFFF
    will_qos: int = 0
    """With 0, the connection has no will."""
    will_delay_s: int = 0


@dataclass(slots=True)
class Visit:
    """One attempt to connect. If it was never answered, it may take effect at any later moment."""

    client_id: str
    terms: Terms
    began: int
    """This moment also identifies the visit and its will."""
    accepted: float = inf
    is_resumed: bool = False
    served: int = 0
    """The moment of the latest request that succeeded, among those that need the session."""
    ended: float = inf
    has_said_goodbye: bool = False
    was_thrown_out: bool = False


@dataclass(slots=True)
class Message:
    """A published message or a will."""

    number: int
    """The moment at which it was first sent, which is also its payload."""
    publisher: str
    """The session or connection within which its order counts."""
    topic: str
    qos: int
    retain: bool = False
    is_empty: bool = False
    sends: int = 0
    acknowledged: float = inf

    @property
    def copies_max(self) -> int:
        """How often it may be routed. Each repetition at QoS 1 counts as a new message."""
        return max(1, self.sends) if self.qos == 1 else 1


@dataclass(frozen=True, slots=True)
class Arrival:
    """A message that was handed to the application."""

    message: int
    moment: float = inf
    visit: int = 0
    qos: int = EXACTLY_ONCE
    is_repeated: bool = False
    is_retained: bool = False


@dataclass(slots=True)
class Receiver:
    """A persistent session, a single connection, a shared subscription, a topic or a queue."""

    qos: int = EXACTLY_ONCE
    visit: Visit | None = None
    """The connection, if the receiver ends with it."""
    changes: dict[str, list[Change]] = field(default_factory=dict)
    """Each SUBSCRIBE and UNSUBSCRIBE, by filter."""
    arrivals: list[Arrival] = field(default_factory=list)

    def changes_for(self, topic: str) -> list[Change]:
        """Return the changes of the one filter that matches a topic."""
        return self.changes.get(topic if topic in CHANGING else STEADY, [])


@dataclass(slots=True)
class Evidence:
    """Everything that the checks need."""

    has_faults: bool = True
    visits: dict[int, Visit] = field(default_factory=dict)
    messages: dict[int, Message] = field(default_factory=dict)
    receivers: dict[str, Receiver] = field(default_factory=dict)
    moment: int = 0
