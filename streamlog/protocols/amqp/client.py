"""Defines the state of an open AMQP 0-9-1 connection that its channels share."""

from __future__ import annotations

from dataclasses import dataclass

from streamlog.messaging.session import MessagingSession
from streamlog.protocols.amqp.handshake import NegotiatedSettings
from streamlog.protocols.amqp.methods import encode_method_frame
from streamlog.protocols.amqp.shared import AmqpNodeState
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.messaging.resources import ConnectionMemory


@dataclass(frozen=True, slots=True)
class AmqpConnectionContext:
    """The state that all channels of one AMQP connection share, such as its user and output buffer."""

    shared: AmqpNodeState
    session: MessagingSession
    negotiated: NegotiatedSettings
    output: ConnectionOutput
    held_memory: ConnectionMemory
    user: str
    """The logged-in user. A message's property `user_id`, if set, must have this name."""

    def send_method(self, channel: int, name: str, *arguments: object) -> None:
        """Send the frame of an AMQP method on a channel."""
        self.output.add(encode_method_frame(channel, name, *arguments))
