"""Sends the messages of a connection's live subscriptions, as fast as the client reads them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeAlias

from replication.wakeup import Wakeup
from streamlog.messaging.session import LiveSubscription, Message, Session
from streamlog.model.errors import StreamlogError

Send: TypeAlias = Callable[[LiveSubscription, Message], bool]
"""Writes a message with `Output.add_shared`, and returns that method's result."""


class OnlyPublishing:
    """The listener of a channel without consumers. It reports the numbers of refused messages."""

    def __init__(self, refused: Callable[[range, StreamlogError], None]) -> None:
        self._refused = refused

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        if refusal is not None:
            self._refused(numbers, refusal)

    def deliver(self, *_: object, **__: object) -> None:
        """Do nothing, because the channel has no consumers."""

    cancelled = failed = deliver


class LiveDeliveries:
    """Writes the messages of a connection's live subscriptions to its output, when that has room.

    `pull` is `Output.pull` or a wrapper of it.
    """

    def __init__(
        self, session: Session, pull: Callable[[Callable[[], None]], None], send: Send
    ) -> None:
        self._pull, self._send = pull, send
        self._is_paused, self._sent, self._progress = False, 0, Wakeup()
        self.subscriber = session.subscriber(self._ready)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Hold back the messages, so that a reply can go ahead of them."""
        self._is_paused = True
        try:
            yield
        finally:
            self._is_paused = False
            self._ready()

    async def until_sent(self) -> None:
        """Wait until the messages that have arrived so far are in the output, ahead of later replies."""
        goal = self._sent + self.subscriber.waiting
        while self._sent < goal:
            await self._progress.wait()

    def _ready(self) -> None:
        self._pull(self._send_some)

    def _send_some(self) -> None:
        while not self._is_paused and (delivery := self.subscriber.take()) is not None:
            self._sent += 1
            if not self._send(*delivery):
                self._ready()
                break
        self._progress.notify()
