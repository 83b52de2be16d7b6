"""Defines the entries of the messaging catalog.

Their fields are those of `proto/streamlog/messaging/v1/catalog.proto`. The field `arguments` is a
JSON object with sorted keys, so that equal arguments have equal text. The field `owner` names the
user who made the entry, and `owner_roles` has the roles that an identity provider gave that user.
"""

from __future__ import annotations

import hashlib
import json
from typing import Final, NamedTuple

from streamlog.model.messaging.names import (
    DELAY_PREFIX,
    NATIVE_PREFIX,
    USER_QUEUE_PREFIX,
    stored_name,
)

QUEUE: Final = "queue"
EXCHANGE: Final = "exchange"
TOPIC: Final = "topic"
SUBSCRIBERS: Final = "subscribers"
"""The kind of binding destination that stands for one hub's MQTT subscribers (ADR 67).

Only hubs create such bindings. The other kinds are QUEUE, EXCHANGE and TOPIC.
"""
RETAINED: Final = "retained"
"""The kind of destination of a retained MQTT message.

Such a message goes to the central hub first, and then to all other hubs that have subscribers for it.
"""
HUB_KINDS: Final = (SUBSCRIBERS, RETAINED)
LIVE: Final = "live"
"""The kind of destination that stands for all Redis and NATS subscribers. It needs no binding."""
EXACT: Final = "exact"
WORDS: Final = "words"
GLOB: Final = "glob"
"""The kind of a live subscription whose key is a Redis glob pattern, such as `news.*`.

The other kinds are EXACT, whose key is a routing key, and WORDS, whose key is a binding key with
wildcards.
"""


class CatalogVirtualHost(NamedTuple):
    """A namespace for exchanges and queues."""

    name: str
    owner: str = ""


class CatalogExchange(NamedTuple):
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


class CatalogQueue(NamedTuple):
    """A queue's entry in the catalog.

    A queue that has a `node` is transient, and lives in that node's memory. Any other is stored in a
    topic.
    """

    vhost: str
    name: str
    queue_id: int = 0
    """A random number that distinguishes this queue from an earlier one of the same name."""
    durable: bool = True
    auto_delete: bool = False
    arguments: str = "{}"
    session: int = 0
    """The id of the client connection that has exclusive use of the queue, or 0 if it is not exclusive."""
    node: int = 0
    member: int = 0
    """The catalog member id of the node process whose memory holds this queue, if it is transient."""
    was_consumed: bool = False
    """Whether a stored queue that is deleted when unused has ever had a consumer."""
    forward_to: str = ""
    """For an internal forwarding queue, the exchange to which its messages are published."""
    source_topic: str = ""
    """The topic that a forwarding queue reads, if it has no topic of its own."""
    owner: str = ""
    owner_roles: tuple[str, ...] = ()
    push_end: str = ""
    """The end at which Redis clients push to this list: "left", "right", or "" if not known yet."""
    ends_when_empty: bool = False
    """Whether the queue is deleted when it stays empty.

    That is so if it was created as a Redis list, and nobody has declared or bound it since.
    """
    fence: int = 0
    """A random token that blocks the queue while it is being deleted as unused or empty, or else 0.

    No node serves the queue while it has one.
    """

    @property
    def key(self) -> tuple[str, str]:
        """The virtual host and the name, by which the catalog finds the queue."""
        return self.vhost, self.name

    @property
    def identity(self) -> tuple[str, str, int]:
        """The key and the id, which distinguish this queue from an earlier one of the same name."""
        return self.vhost, self.name, self.queue_id

    @property
    def is_deleted_with_owner(self) -> bool:
        """Whether the queue holds a user's subscription or delayed messages, and ends with the user."""
        return bool(self.owner) and self.name.startswith((USER_QUEUE_PREFIX, DELAY_PREFIX))

    @property
    def stored_name(self) -> str:
        """The name of the queue's topic and native queue."""
        return stored_name(self.vhost, self.name)

    @property
    def native_name(self) -> str:
        """The name of the native queue that holds the messages, which may be a user's own queue."""
        return self.stored_name if self.queue_id else self.name.removeprefix(NATIVE_PREFIX)


class CatalogBinding(NamedTuple):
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
    """The version of the hub's command that last declared this binding: its Raft term and sequence number.

    The catalog ignores a command with an older version, such as a delayed one from a former leader.
    """

    @classmethod
    def from_destination_label(cls, vhost: str, label: str) -> CatalogBinding:
        """Return a binding that has only a destination, given its `destination_label`."""
        kind, _, destination = label.partition(":")
        return cls(vhost, "", kind, destination)

    @property
    def source_key(self) -> tuple[str, str]:
        """The `CatalogExchange.key` of the source exchange."""
        return self.vhost, self.source

    @property
    def destination_label(self) -> str:
        """The destination as KIND:NAME. Labels are stored, so their format must never change."""
        return f"{self.kind}:{self.destination}"

    def destination_only(self) -> CatalogBinding:
        """Return a binding that has only this destination, so that it can be a key for grouping."""
        return CatalogBinding(self.vhost, "", self.kind, self.destination)


class CatalogMember(NamedTuple):
    """The catalog's entry for a running node, which keeps a copy of the catalog.

    `member` is a random id that is new each time the node's process starts.
    """

    member: int
    node: int = 0
    owner: str = ""


class DeletedQueueStorage(NamedTuple):
    """The topic and the native queue of a deleted queue, which still have to be deleted."""

    stored_name: str
    queue_id: int = 0
    has_topic: bool = True
    owner: str = ""


class LiveRoute(NamedTuple):
    """The catalog's entry for all identical Redis or NATS subscriptions on one node (ADR 70)."""

    vhost: str
    member: int
    kind: str
    key: str
    group: str = ""
    node: int = 0
    number: int = 0
    """A random number that identifies this entry when other nodes send messages for its subscriptions."""
    subscribers: int = 0
    owner: str = ""

    @property
    def identity(self) -> tuple[str, int, str, str, str]:
        """The fields that identify this entry. Subscriptions on one node that agree in them share the entry."""
        return self.vhost, self.member, self.kind, self.key, self.group


class EntryKind(NamedTuple):
    """The stored name of one class of catalog entries, and how many of its fields form its key."""

    name: str
    key_field_count: int
    """How many of an entry's first fields identify it."""


CatalogEntry = (
    CatalogVirtualHost
    | CatalogExchange
    | CatalogQueue
    | CatalogBinding
    | CatalogMember
    | DeletedQueueStorage
    | LiveRoute
)
ENTRY_KINDS: Final[dict[type, EntryKind]] = {
    CatalogVirtualHost: EntryKind("vhost", 1),
    CatalogExchange: EntryKind("exchange", 2),
    CatalogQueue: EntryKind("queue", 2),
    CatalogBinding: EntryKind("binding", 6),
    CatalogMember: EntryKind("member", 1),
    DeletedQueueStorage: EntryKind("leftover", 1),
    LiveRoute: EntryKind("live_route", 5),
}
"""The stored name of each kind of entry, and how many of its first fields identify an entry."""


def entry_key(entry: CatalogEntry) -> bytes:
    """Return the 16 bytes that identify an entry. They are stored, so they must never change."""
    kind_name, key_field_count = ENTRY_KINDS[type(entry)]
    return hashlib.sha256(json.dumps([kind_name, *entry[:key_field_count]]).encode()).digest()[:16]
