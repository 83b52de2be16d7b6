"""The values that `Admin` returns about virtual hosts, exchanges, their queues and connections."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class MessagingUsage:
    """How full the catalog of virtual hosts, exchanges, queues and bindings is.

    Attributes:
        entries: The size of all definitions. A large definition counts as several entries.
        entries_max: The limit on entries.
        stored_queues: The number of queues that are not in memory, including those behind topic
            sources and delayed exchanges.
        stored_queues_max: The limit on stored queues.
    """

    entries: int
    entries_max: int
    stored_queues: int
    stored_queues_max: int


@dataclass(frozen=True, slots=True)
class VirtualHost:
    """A namespace for exchanges and their queues.

    Attributes:
        name: The name of the virtual host.
        exchanges: The number of its exchanges, without the built-in ones.
        queues: The number of its queues.
        bindings: The number of its bindings.
    """

    name: str
    exchanges: int
    queues: int
    bindings: int


@dataclass(frozen=True, slots=True)
class Exchange:
    """An exchange, which routes published messages along its bindings.

    Attributes:
        vhost: The name of its virtual host.
        name: The name of the exchange.
        type: "direct", "fanout", "topic", "headers" or "x-delayed-message".
        durable: Whether it was declared as durable.
        auto_delete: Whether it is deleted with its last binding.
        internal: Whether only other exchanges may publish to it.
        arguments: The arguments of its declaration.
        owner: The user who declared it, or "" without a login.
        bindings: The number of bindings whose source it is.
        delayed: The number of its delayed messages that are not due yet, or None if they cannot be
            counted now.
        problems: An explanation of each problem, by the kinds that `MessagingQueue` lists.
    """

    vhost: str
    name: str
    type: str
    durable: bool
    auto_delete: bool
    internal: bool
    arguments: Mapping[str, Any]
    owner: str
    bindings: int
    delayed: int | None
    problems: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class MessagingQueue:
    """A queue in a virtual host, as AMQP clients use it. Its counts are None while it has no host.

    Attributes:
        vhost: The name of its virtual host.
        name: The name of the queue.
        durable: Whether it was declared as durable.
        auto_delete: Whether it is deleted when its last consumer has gone.
        arguments: The arguments of its declaration.
        owner: The user who declared it, or "" without a login.
        exclusive_to: The id of the only connection that may use it, or "" if it is not exclusive.
        topic: The topic that stores its messages, or "" if they are in memory.
        node_id: The node that should host it, or 0 if there is none.
        ready: The number of messages that wait for a consumer.
        unacknowledged: The number of messages that were delivered, and are not settled.
        consumers: The number of its consumers on all nodes.
        problems: An explanation of each problem, by its kind: "no_host", "not_forwarded",
            "subscriber_behind", "missing_exchange", "dead_end", "missing_topic", "mistaken_key" or
            "owner_denied".
    """

    vhost: str
    name: str
    durable: bool
    auto_delete: bool
    arguments: Mapping[str, Any]
    owner: str
    exclusive_to: str
    topic: str
    node_id: int
    ready: int | None
    unacknowledged: int | None
    consumers: int | None
    problems: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class MessagingBinding:
    """A rule that sends the matching messages of a source to a destination.

    Attributes:
        vhost: The name of its virtual host.
        source: The name of the source.
        source_kind: "exchange" or "topic".
        destination: The name of the destination.
        destination_kind: "queue", "exchange" or "topic".
        key: The binding key, which is matched against routing keys.
        arguments: The arguments, which a headers exchange matches against headers.
        owner: The user who declared it, or "" without a login.
        problems: An explanation of each problem, by the kinds that `MessagingQueue` lists.
    """

    vhost: str
    source: str
    source_kind: str
    destination: str
    destination_kind: str
    key: str
    arguments: Mapping[str, Any]
    owner: str
    problems: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class MessagingConnection:
    """A client's connection to a virtual host.

    Attributes:
        connection_id: The id that `Admin.close_connection` takes.
        node_id: The node that has the connection.
        vhost: The name of the virtual host.
        user: The user, or "" without a login.
        address: The client's address.
        protocol: The protocol, such as "AMQP 0-9-1".
        name: The name that the client has given the connection.
        client: The client's library and its version.
        opened_at_ms: When it was opened, in Unix milliseconds.
        channels: The number of its channels.
        consumers: The number of its consumers.
        unacknowledged: The number of its deliveries that are not settled.
        blocked_ms: How long its current publish has waited, or 0 if none is waiting.
        blocked_reason: Why that publish waits.
    """

    connection_id: str
    node_id: int
    vhost: str
    user: str
    address: str
    protocol: str
    name: str
    client: str
    opened_at_ms: int
    channels: int
    consumers: int
    unacknowledged: int
    blocked_ms: int
    blocked_reason: str


@dataclass(frozen=True, slots=True)
class MessagingConsumer:
    """A consumer on a connection to a virtual host.

    Attributes:
        vhost: The name of the virtual host.
        queue: The name of its queue.
        tag: The consumer tag.
        connection_id: The id of its connection.
        user: The user, or "" without a login.
        prefetch: Its own limit on unacknowledged messages, or 0 if it has set none.
        unacknowledged: The number of its deliveries that are not settled.
        auto_ack: Whether messages count as acknowledged when they are sent.
        exclusive: Whether it keeps other consumers off the queue.
        priority: The value of its argument `x-priority`.
    """

    vhost: str
    queue: str
    tag: str
    connection_id: str
    user: str
    prefetch: int
    unacknowledged: int
    auto_ack: bool
    exclusive: bool
    priority: int


@dataclass(frozen=True, slots=True)
class TakenMessage:
    """A message that `Admin.take_messages` has taken from a queue in a virtual host.

    Attributes:
        exchange: The exchange to which it was published.
        routing_key: Its routing key.
        properties: Its properties by their names in AMQP 0-9-1, including "headers".
        body: Its body.
        redelivered: Whether it may have been delivered before.
        messages_left: The number of ready messages that the queue had after this one.
    """

    exchange: str
    routing_key: str
    properties: Mapping[str, Any]
    body: bytes
    redelivered: bool
    messages_left: int


@dataclass(frozen=True, slots=True)
class ClusterListing(Generic[T]):
    """A list to which every node contributes its own entries.

    Attributes:
        items: The entries of the nodes that answered.
        unreachable_node_ids: The nodes that did not answer, so that their entries are missing.
    """

    items: tuple[T, ...]
    unreachable_node_ids: tuple[int, ...]
