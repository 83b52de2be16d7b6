"""This module defines the addresses of a protocol seed, and the record of what its clients saw.

Events are ordered by *moments*, as in `messaging.evidence`. An event that has not happened has the
moment infinity.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from math import inf
from typing import Final, Literal

from jepsen_like.sim.messaging.evidence import Copies

WORK: Final = "work"
"""The queue to which every protocol sends, and from which all that can acknowledge receive."""
LIST: Final = "list"
"""The queue that Redis's clients pop."""
CARTS: Final = "carts"
"""The queue that requires sessions."""
SESSIONS: Final = ("a", "b")
ORDERS: Final = "orders"
"""The queue whose messages are processed in transactions."""
RESULTS: Final = "results"
"""The queue that gets one result of each transaction. WORK gets another."""
STREAM: Final = "mq-stream"
READERS: Final = "readers"
WORKERS: Final = "workers"
"""The consumer group of STREAM whose entries are processed in transactions."""
NEWS: Final = "news"
"""The key of `amq.topic` that has live subscribers. WORK and STREAM are bound to it."""
BODY_BYTES: Final = 16
"""A body has room for the stamp of its copy, because AMQP 1.0 stores the length of a body."""

Outcome = Literal["acknowledged", "returned", "released"]
"""Only AMQP 1.0 can release a message, which says that the application has not seen it."""


@dataclass(slots=True)
class Message:
    """A message that a client has sent once. No client ever sends it again."""

    number: int
    """The moment at which it was sent, which is also its body."""
    publisher: str
    """The connection within which its order counts."""
    address: str
    session: str = ""
    confirmed: float = inf
    entry_id: str = ""
    """The answer to its XADD."""

    @property
    def body(self) -> bytes:
        """The bytes that the client sends."""
        return (b"%d" % self.number).ljust(BODY_BYTES)

    @property
    def line(self) -> tuple[str, str, str]:
        """The messages with the same line must keep their order."""
        return self.publisher, self.address, self.session


@dataclass(slots=True)
class Delivery:
    """A copy of a message that a client has got from a queue or from a consumer group."""

    source: str
    message: int
    consumer: str
    sent: int
    """When the copy left the queue's host, or when the client asked the consumer group for it."""
    arrived: int
    is_marked: bool | None
    """Whether it is marked as redelivered. A popped element has no such mark."""
    is_first: bool
    """Whether no other copy can have been sent before, even to a client that never got it."""
    tag: str = ""
    """The name under which the client settles it. That of a stream's entry is its id."""
    outcome: Outcome | None = None
    settled: float = inf
    committed: float = inf
    """When a node confirmed the outcome."""
    needs_lock: bool = False
    """Whether the outcome may be confirmed only while the client still has the message's lock."""


@dataclass(slots=True)
class Transaction:
    """Messages that count together: the results of one input, or a batch of Service Bus."""

    results: list[Message]
    input: Delivery | None = None
    asked: float = inf
    """When the client asked for the commit."""
    answer: Literal["committed", "refused"] | None = None
    found_pending: bool = False
    """Whether its XACK has answered 1."""


@dataclass(slots=True)
class Tenure:
    """The time for which one receiver of Service Bus has held a session."""

    holder: str
    session: str
    granted: int
    served: int = 0
    """The moment of the latest request that succeeded, among those that need the lock."""


@dataclass(slots=True)
class StateCall:
    """A read or a write of a session's state. A write stores the moment at which it began."""

    session: str
    began: int
    value: int
    answered: float = inf


@dataclass(slots=True)
class Claim:
    """An XAUTOCLAIM. One that was never answered may take effect at any later moment."""

    group: str
    consumer: str
    began: int
    answered: float = inf


@dataclass(frozen=True, slots=True)
class PendingList:
    """The answer to an XPENDING."""

    group: str
    began: int
    answered: int
    holders: dict[str, str]
    """The consumer of each pending entry, by the entry's id."""


@dataclass(slots=True)
class Subscription:
    """A live subscription of one Redis or NATS connection."""

    name: str
    group: str = ""
    confirmed: float = inf
    ended: float = inf
    arrivals: list[int] = field(default_factory=list)


@dataclass(slots=True)
class Evidence(Copies):
    """Everything that the checks need."""

    has_faults: bool = True
    groups: list[str] = field(default_factory=list)
    """The consumer groups of STREAM. A seed without any has no stream."""
    messages: dict[int, Message] = field(default_factory=dict)
    deliveries: list[Delivery] = field(default_factory=list)
    unanswered: Counter[str] = field(default_factory=Counter)
    """How many messages were asked for by pops and reads that got no answer, by their source."""
    transactions: list[Transaction] = field(default_factory=list)
    tenures: list[Tenure] = field(default_factory=list)
    states: list[StateCall] = field(default_factory=list)
    claims: list[Claim] = field(default_factory=list)
    pending: list[PendingList] = field(default_factory=list)
    subscriptions: list[Subscription] = field(default_factory=list)
    entries: list[tuple[str, int]] | None = None
    """The id and the message of each entry of STREAM, once it has been read."""
    logged: list[int] | None = None
    """The messages in the topic that gets results, once it has been read."""

    def destinations(self, message: Message) -> tuple[str, ...]:
        """Return the queues and topics that store a message."""
        if message.address != NEWS:
            return (message.address,)
        return (WORK, STREAM) if self.groups else (WORK,)

    def copies(self) -> dict[tuple[str, int], list[Delivery]]:
        """Return the deliveries by their source and message, in the order of their arrival."""
        found: dict[tuple[str, int], list[Delivery]] = {}
        for each in self.deliveries:
            found.setdefault((each.source, each.message), []).append(each)
        return found
