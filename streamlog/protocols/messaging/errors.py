"""Defines the reasons to end a connection that all messaging protocols have."""

from __future__ import annotations

from enum import Enum

from streamlog.model.errors import Reason, StreamlogError


class HangUp(Exception):
    """Raised to end a connection without sending the client an error. Any text in it is logged."""


class MessagingProtocolError(Exception):
    """The base class of each protocol's own error, which is sent to the client."""

    code: Enum
    """The protocol's error code. Its name is the `reason` label under which the metrics count the error."""


class MemoryExceeded(StreamlogError):
    """A connection holds too much unread output or partly received input."""

    def __init__(self, why: str) -> None:
        super().__init__(Reason.QUOTA_EXCEEDED, why)


class TooManyConnections(StreamlogError):
    """A user already has as many connections as its share of the setting `open.connections` allows."""

    def __init__(self, user: str) -> None:
        super().__init__(Reason.QUOTA_EXCEEDED, f"{user} has used up its share of open.connections")
