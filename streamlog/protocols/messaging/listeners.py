"""Provides callback objects (listeners) for messaging channels that have no consumers.

A channel of `streamlog.messaging` reports publisher confirms and deliveries to its listener.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from streamlog.model.errors import StreamlogError


class NullChannelListener:
    """A listener for a channel of the messaging core that ignores all confirms and deliveries."""

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        """Ignore the confirmation of published messages."""

    def deliver(self, *_: Any, **__: Any) -> None:
        """Ignore a delivery. This also serves as `on_cancelled` and `on_failed`."""

    on_cancelled = on_failed = deliver


class PublishOnlyListener(NullChannelListener):
    """A listener for a channel that only publishes. It reports rejected messages to a callback."""

    def __init__(self, on_refused: Callable[[range, StreamlogError], None]) -> None:
        self._on_refused = on_refused

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        if refusal is not None:
            self._on_refused(publish_numbers, refusal)
