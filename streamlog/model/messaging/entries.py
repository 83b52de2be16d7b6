"""Defines the entries of the messaging catalog.

Their fields are those of `proto/streamlog/messaging/v1/catalog.proto`. The field `arguments` is a
JSON object with sorted keys, so that equal arguments have equal text. The field `owner` names the
user who made the entry, and `owner_roles` has the roles that an identity provider gave that user.
"""

from __future__ import annotations

import hashlib
import json
from typing import Final, NamedTuple

from streamlog.model.messaging.names import DELAY_PREFIX, OWN_PREFIX, stored_name

QUEUE: Final = "queue"
EXCHANGE: Final = "exchange"
TOPIC: Final = "topic"
SUBSCRIBERS: Final = "subscribers"
"""These are the kinds of destination of a binding. Only hubs make the last kind (ADR 67)."""
RETAINED: Final = "retained"
"""The destination that stands for the central hub, and after it all hubs that want the message."""
HUB_KINDS: Final = (SUBSCRIBERS, RETAINED)
LIVE: Final = "live"
"""The destination that stands for all live routes. The router finds it without a binding."""
EXACT: Final = "exact"
WORDS: Final = "words"
GLOB: Final = "glob"
"""The key of a live route is a routing key, a binding key with wildcards, or a pattern of Redis."""


class VirtualHost(NamedTuple):
    """A namespace for exchanges and queues."""

    name: str
    owner: str = ""


class Exchange(NamedTuple):
    """A named set of bindings, with a type that says how messages are matched against them."""

    vhost: str
    name: str
    type: str = "direct"
    durable: bool = True
    auto_delete: bool = False
    internal: bool = False
    arguments: str = "{}"
    owner: str = ""

    @property
    def key(self) -> tuple[str, str]:
        """The virtual host and the name, by which the catalog finds the exchange."""
        return self.vhost, self.name


class Queue(NamedTuple):
    """A queue. It is transient if it has a `node`, and otherwise stored."""

    vhost: str
    name: str
    queue_id: int = 0
    """A random number, which tells this queue from an earlier one of the same name."""
    durable: bool = True
    auto_delete: bool = False
    arguments: str = "{}"
    session: int = 0
    """The id of the only session that may use the queue, or 0 if it is not exclusive."""
    node: int = 0
    member: int = 0
    """The id of the process whose memory holds a transient queue."""
    was_consumed: bool = False
    """Whether a stored queue that is deleted when unused has had a consumer."""
    forward_to: str = ""
    """The exchange to which the core itself publishes this queue's messages."""
    source_topic: str = ""
    """The topic that such a queue reads, if it has no topic of its own."""
    owner: str = ""
    owner_roles: tuple[str, ...] = ()
    push_end: str = ""
    """The end at which the queue is pushed as a list, which is "left", "right" or not yet known."""
    ends_when_empty: bool = False
    """Whether the queue was created as a list, and nobody has declared or bound it since."""
    fence: int = 0
    """A random number while a conditional deletion is under way. No host serves the queue then."""

    @property
    def key(self) -> tuple[str, str]:
        """The virtual host and the name, by which the catalog finds the queue."""
        return self.vhost, self.name

    @property
    def identity(self) -> tuple[str, str, int]:
        """The key and the id, which distinguish this queue from an earlier one of the same name."""
        return self.vhost, self.name, self.queue_id

    @property
    def ends_with_owner(self) -> bool:
        """Whether the queue holds a user's subscription or delayed messages, and is deleted with it."""
        return bool(self.owner) and self.name.startswith((OWN_PREFIX, DELAY_PREFIX))

    @property
    def stored_name(self) -> str:
        """The name of the queue's topic and native queue."""
        return stored_name(self.vhost, self.name)


class Binding(NamedTuple):
    """A rule that sends the matching messages of the exchange `source` to a destination."""

    vhost: str
    source: str
    kind: str
    destination: str
    key: str = ""
    arguments: str = "{}"
    owner: str = ""
    owner_roles: tuple[str, ...] = ()
    stamp: tuple[int, ...] = ()

    @classmethod
    def from_destination_label(cls, vhost: str, label: str) -> Binding:
        """Return a binding that has only a destination, given its `destination_label`."""
        kind, _, destination = label.partition(":")
        return cls(vhost, "", kind, destination)

    @property
    def source_key(self) -> tuple[str, str]:
        """The `Exchange.key` of the source exchange."""
        return self.vhost, self.source

    @property
    def destination_label(self) -> str:
        """The destination as KIND:NAME. Labels are stored, so their format must never change."""
        return f"{self.kind}:{self.destination}"

    def destination_only(self) -> Binding:
        """Return a binding that has only this destination, so that it can be a key for grouping."""
        return Binding(self.vhost, "", self.kind, self.destination)


class Member(NamedTuple):
    """A node's process that follows the catalog."""

    member: int
    node: int = 0
    owner: str = ""


class Leftover(NamedTuple):
    """The topic and the native queue of a deleted queue, until they are deleted too."""

    stored_name: str
    queue_id: int = 0
    has_topic: bool = True
    owner: str = ""


class LiveRoute(NamedTuple):
    """The equal live subscriptions of one node's process (ADR 70)."""

    vhost: str
    member: int
    kind: str
    key: str
    group: str = ""
    node: int = 0
    number: int = 0
    """A random number, by which other nodes address the route."""
    subscribers: int = 0
    owner: str = ""

    @property
    def identity(self) -> tuple[str, int, str, str, str]:
        """The fields that identify the route. Subscriptions that agree in them share the route."""
        return self.vhost, self.member, self.kind, self.key, self.group


class EntryKind(NamedTuple):
    """How the catalog stores one class of entries."""

    name: str
    key_field_count: int
    """How many of an entry's first fields identify it."""


Entry = VirtualHost | Exchange | Queue | Binding | Member | Leftover | LiveRoute
KINDS: Final[dict[type, EntryKind]] = {
    VirtualHost: EntryKind("vhost", 1),
    Exchange: EntryKind("exchange", 2),
    Queue: EntryKind("queue", 2),
    Binding: EntryKind("binding", 6),
    Member: EntryKind("member", 1),
    Leftover: EntryKind("leftover", 1),
    LiveRoute: EntryKind("live_route", 5),
}
"""The stored name of each kind of entry, and how many of its first fields identify an entry."""


def key_of(entry: Entry) -> bytes:
    """Return the 16 bytes that identify an entry. They are stored, so they must never change."""
    kind, count = KINDS[type(entry)]
    return hashlib.sha256(json.dumps([kind, *entry[:count]]).encode()).digest()[:16]
