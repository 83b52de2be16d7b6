"""Defines the state of an open AMQP 0-9-1 connection that its channels share."""

from __future__ import annotations

from dataclasses import dataclass

from streamlog.messaging.session import Session
from streamlog.protocols.amqp.handshake import Terms
from streamlog.protocols.amqp.methods import method_frame
from streamlog.protocols.amqp.shared import Shared
from streamlog.protocols.messaging.output import Output
from streamlog.protocols.messaging.resources import Holding


@dataclass(frozen=True, slots=True)
class Client:
    """The parts of an open connection that its channels use."""

    shared: Shared
    session: Session
    terms: Terms
    output: Output
    holding: Holding
    user: str
    """The logged-in user. A message's property `user_id`, if set, must have this name."""

    def send(self, channel: int, name: str, *arguments: object) -> None:
        """Send the frame of an AMQP method on a channel."""
        self.output.add(method_frame(channel, name, *arguments))
