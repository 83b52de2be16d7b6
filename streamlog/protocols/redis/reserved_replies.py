"""Keeps the order of replies that become known in callbacks, and not in the connection's task."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial

from replication.wakeup import Wakeup
from streamlog.protocols.redis.resp import Reply


class ReservedReplies:
    """Sends each reply as soon as it and all earlier ones are known."""

    def __init__(self, send: Callable[[Reply], None]) -> None:
        self._send = send
        self.places: deque[list[Reply]] = deque()
        """One list for each unsent reply, oldest first. It is empty until the reply is known."""
        self._all_sent = Wakeup()

    def reserve(self) -> Callable[[Reply], None]:
        """Reserve the next place, and return the function that fills it."""
        place: list[Reply] = []
        self.places.append(place)
        return partial(self._fill, place)

    async def wait_until_sent(self) -> None:
        """Wait until every reserved reply was sent. Only one task may wait."""
        while self.places:
            await self._all_sent.wait()

    def close(self) -> None:
        """Drop the unsent replies, and the reference to the connection."""
        self.places.clear()
        self._send = lambda _: None

    def _fill(self, place: list[Reply], reply: Reply) -> None:
        place.append(reply)
        places = self.places
        while places and places[0]:
            self._send(places.popleft()[0])
        if not places:
            self._all_sent.notify()
