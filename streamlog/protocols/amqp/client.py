"""Defines what the channels of an open connection know about it."""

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
    """The name that the property `user_id` must have."""

    def send(self, channel: int, name: str, *arguments: object) -> None:
        """Send a method."""
        self.output.add(method_frame(channel, name, *arguments))
