"""Sends a Redis connection's replies in command order when callbacks produce them out of order.

These callbacks, such as that of a commit, run outside the connection's task.
"""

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
        """The placeholders of the unsent replies, oldest first.

        Each placeholder is a list that is empty until its reply is known, and then holds that reply.
        """
        self._all_sent = Wakeup()

    def reserve(self) -> Callable[[Reply], None]:
        """Reserve the next position in the order of replies, and return a callback that takes that reply."""
        reply_slot: list[Reply] = []
        self.places.append(reply_slot)
        return partial(self._set_reply_and_send_ready, reply_slot)

    async def wait_until_sent(self) -> None:
        """Wait until every reserved reply was sent. Only one task may wait."""
        while self.places:
            await self._all_sent.wait()

    def close(self) -> None:
        """Drop the unsent replies, and the reference to the connection."""
        self.places.clear()
        self._send = lambda _: None

    def _set_reply_and_send_ready(self, reply_slot: list[Reply], reply: Reply) -> None:
        reply_slot.append(reply)
        reply_slots = self.places
        while reply_slots and reply_slots[0]:
            self._send(reply_slots.popleft()[0])
        if not reply_slots:
            self._all_sent.notify()
