"""Keeps an MQTT 3 client's later messages from overtaking one that was refused.

MQTT 3 has no reason codes. After a refusal, the node closes the connection, and the client sends all
its unacknowledged messages again. If a later message had been stored meanwhile, subscribers would get
it first. So the later messages that are already on their way are refused too, except those with QoS 0.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from streamlog.model.messaging.envelope import decode_message
from streamlog.partitions.leader_calls import leader_unavailable_error


@dataclass(slots=True, eq=False)
class PublishOrder:
    """Numbers the messages of one MQTT 3 connection, and remembers the first that was refused.

    It covers the messages that the connection's node has yet to send. The session's hub stores the same
    knowledge for those that it has yet to forward, so that a failover keeps their order.
    """

    publisher: int
    """The number by which a hub tells this connection's messages from others in the same batch."""
    last_sequence: int = 0
    refused_sequence: float = inf

    def allocate(self, count: int = 1) -> int:
        """Give sequence numbers to the next messages, and return the first."""
        self.last_sequence += count
        return self.last_sequence - count + 1

    def note_refusal(self, sequence: int, record: bytes) -> None:
        """Remember that a message was refused, if its client will send it again."""
        if sequence < self.refused_sequence and is_resent_if_refused(record):
            self.refused_sequence = sequence


def is_resent_if_refused(record: bytes) -> bool:
    """Return whether a serialized message has QoS 1 or 2."""
    return bool(decode_message(record)[0].qos)


def refuse_after_refusal(record: bytes) -> None:
    """Raise a temporary error for a message that follows a refused one, unless it has QoS 0."""
    if is_resent_if_refused(record):
        raise leader_unavailable_error("an earlier message of this connection was refused")
