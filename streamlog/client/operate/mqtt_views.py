"""The values that `Admin` returns about MQTT."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class MqttBinding:
    """A binding between MQTT and a topic. It has either `to_topic` or `from_topic`.

    Attributes:
        vhost: The name of its virtual host.
        topic_filter: The filter that selects the MQTT messages for `to_topic`, or None.
        to_topic: The topic that stores those messages, or None.
        from_topic: The topic whose records go to MQTT subscribers, or None.
        owner: The user who declared it, or "" without a login.
        problems: An explanation of each problem, by the kinds that `MessagingQueue` lists.
    """

    vhost: str
    topic_filter: str | None
    to_topic: str | None
    from_topic: str | None
    owner: str
    problems: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class MqttUsage:
    """The totals of what a cluster keeps for MQTT clients.

    Attributes:
        sessions: The number of sessions, including those of offline clients.
        retained: The number of retained messages.
        used: The use of each limited resource: "sessions", "subscriptions", "waiting_bytes",
            "retained_bytes" and "unfinished_bytes". It is empty if messaging was never used.
        limits: The limit of each of those resources.
        unforwarded: The number of QoS 2 messages and wills that bound topics and queues have not
            stored yet.
        problems: A sentence for each destination that has kept them waiting for 10 s.
    """

    sessions: int
    retained: int
    used: Mapping[str, int]
    limits: Mapping[str, int]
    unforwarded: int
    problems: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class MqttSession:
    """The state that the cluster keeps for one MQTT client. The first three fields identify it.

    Attributes:
        vhost: The name of its virtual host.
        user: The user, or "" without a login.
        client_id: The client id.
        state: "connected" or "offline". It is "shared" for the entry with the waiting messages of a
            shared subscription, whose `client_id` is that subscription's filter.
        node_id: The node that has its connection, or 0.
        subscriptions: The QoS of each subscription, by its topic filter.
        waiting: The number of messages that have not been sent to the client yet.
        in_flight: The number of messages that were sent, and are not acknowledged.
        size_bytes: The memory that its messages count as.
        dropped: The number of messages that it had no room for.
        expiry_ms: How long it outlasts its connection, or None if that is forever.
        expires_at_ms: When it expires, or None if it is connected or never expires.
        will_topic: The topic of its will, or "" if it has none.
        partition: The partition that keeps it, such as "__sessions/2".
    """

    vhost: str
    user: str
    client_id: str
    state: str
    node_id: int
    subscriptions: Mapping[str, int]
    waiting: int
    in_flight: int
    size_bytes: int
    dropped: int
    expiry_ms: int | None
    expires_at_ms: int | None
    will_topic: str
    partition: str = ""


@dataclass(frozen=True, slots=True)
class RetainedMessage:
    """The message that each new subscriber of an MQTT topic receives first.

    Attributes:
        vhost: The name of its virtual host.
        topic: The MQTT topic.
        qos: The QoS with which it was published.
        size_bytes: The size of the whole payload.
        payload: As much of the payload as was requested.
        client_id: The client id of its publisher, or "" if that is not known.
        expires_at_ms: When it expires, or None if it never does.
    """

    vhost: str
    topic: str
    qos: int
    size_bytes: int
    payload: bytes
    client_id: str
    expires_at_ms: int | None
