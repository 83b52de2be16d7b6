"""Defines what the channels of an open connection know about it."""

from __future__ import annotations

from dataclasses import dataclass

from streamlog.messaging.session import Session
from streamlog.protocols.amqp.handshake import Terms
from streamlog.protocols.amqp.output import Output
from streamlog.protocols.amqp.shared import Holding, Shared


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
