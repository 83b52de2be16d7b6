"""Gives one session the operations on lists. They raise StreamlogError.

As in Redis, a list exists only while it has elements. Its queue stays a while longer, and its entry in
the catalog remembers at which end it is pushed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from streamlog.messaging.channel import Channel
from streamlog.messaging.definitions import Definitions
from streamlog.messaging.flow import Flow
from streamlog.messaging.lists.pop import Pop
from streamlog.messaging.lists.pushes import Pushes
from streamlog.messaging.lists.queues import ELEMENTS_MAX, End, ListQueues, invalid, not_a_stack
from streamlog.messaging.subscription import Listener
from streamlog.messaging.transactions.bundle import Bundle
from streamlog.messaging.v1.catalog_pb2 import ACTION_UPDATE
from streamlog.messaging.v1.links_pb2 import QUERY_PURGE
from streamlog.model.access.rules import Usage
from streamlog.model.messaging.entries import Queue
from streamlog.model.messaging.envelope import BODY_BYTES_MAX, Envelope
from streamlog.model.messaging.values import to_text

VISIBLE_MAX: Final = 500
"""How many of a list's oldest elements can be read without popping them."""


class Lists:
    """The Redis lists of one session's virtual host."""

    def __init__(
        self, session: Definitions, flow: Flow, open_channel: Callable[[Listener], Channel]
    ) -> None:
        self._session, self._flow, self._open_channel = session, flow, open_channel
        self.queues = ListQueues(session)
        self._pushes = Pushes(self.queues, flow)

    async def push(self, name: str, end: End, elements: Sequence[bytes]) -> asyncio.Future[int]:
        """Begin to store elements as one batch. The future has the new length after the commit."""
        await self._prepare(name, end, elements, is_in_use=False)
        return self._pushes.add(name, end, elements)

    def may_join(self, name: str) -> bool:
        """Return whether a list can be part of a transaction, which a transient queue cannot."""
        return (queue := self.queues.get(name)) is None or not queue.node

    async def push_in(
        self, bundle: Bundle, name: str, end: End, elements: Sequence[bytes]
    ) -> Callable[[], int]:
        """Add a push to a commit. Return a function that gives the list's new length afterwards."""
        queue = await self._prepare(name, end, elements, is_in_use=bundle.has_queue(name))
        records = list(map(Envelope("", name).record, elements))
        bundle.charge(sum(map(len, records)), len(records))
        self._session.core.destinations.counters["published"] += len(records)
        part = bundle.queue_part(queue)
        part.create = partial(self.queues.ensured, name, end)
        part.records += records
        count = len(part.records)
        return lambda: max(part.length - len(part.records), 0) + count

    async def _prepare(
        self, name: str, end: End, elements: Sequence[bytes], *, is_in_use: bool
    ) -> Queue:
        """Check a push, wait for flow control, and return the list's queue, creating it if needed."""
        if len(elements) > ELEMENTS_MAX or sum(map(len, elements)) > BODY_BYTES_MAX:
            raise invalid(
                f"a push can have at most {ELEMENTS_MAX:,} elements and {BODY_BYTES_MAX:,} bytes,"
                f" but this one has {len(elements):,} and {sum(map(len, elements)):,}"
            )
        self.queues.check(name, "send to")
        if not self._flow.may_publish:
            await self._flow.until_may_publish()
        if (queue := await self.queues.ensured(name, end)).push_end != end:
            if is_in_use:
                raise not_a_stack(queue)
            await self._turn_round(queue, end)
        return queue

    async def _turn_round(self, queue: Queue, end: End) -> None:
        """Change the end at which a list is pushed, unless that would reorder its elements."""
        await self._pushes.until_stored(queue.name)
        if queue.push_end and await self.queues.length(queue.name):
            raise not_a_stack(queue)
        await self._session.guard.wait(Usage.CHANGE)
        await self._session.core.mirror.execute(ACTION_UPDATE, new := queue._replace(push_end=end))
        self._session.guard.changed("Declare", new)

    def pop(self, end: End) -> Pop:
        """Begin a pop, for use in a `with` block. Acknowledge it afterwards if it has elements."""
        return Pop(self.queues, self._open_channel, end)

    async def exists(self, key: bytes) -> bool:
        """Return whether a key is a list with elements, whatever the user may do with it."""
        await self._session.core.current()
        return await self.queues.length(to_text(key)) > 0

    async def length(self, name: str) -> int:
        """Return the number of a list's elements."""
        await self.queues.begin([name], "look at")
        return await self.queues.length(name)

    async def range(self, name: str, start: int, stop: int) -> list[bytes]:
        """Return the elements between two inclusive indexes. Negative ones count from the right."""
        await self.queues.begin([name], "take from")
        await self._session.guard.wait(Usage.FETCH)
        seen = await self.queues.call(name, peek=VISIBLE_MAX)
        self._session.guard.charge(Usage.FETCH, seen.ByteSize())
        is_reversed = (queue := self.queues.get(name)) and queue.push_end == "left"
        wanted = range(seen.messages)[:: -1 if is_reversed else 1][start : stop + 1 or None]
        if wanted and max(wanted[0], wanted[-1]) >= (visible := len(seen.bodies)):
            indexes = f"-{visible} to -1" if is_reversed else f"0 to {visible - 1}"
            hint = f", at the indexes {indexes}" if visible else ""
            raise invalid(
                f"the list {name!r} has {seen.messages:,} elements, but only the oldest"
                f" {visible:,} can be read now{hint}"
            )
        return [seen.bodies[each] for each in wanted]

    async def clear(self, name: str) -> bool:
        """Drop a list's elements, and return whether it had any. Its consumers keep waiting."""
        await self.queues.begin([name], "take from")
        if (queue := self.queues.get(name)) is None:
            return False
        await self._session.guard.wait(Usage.CHANGE)
        dropped = (await self.queues.call(name, query=QUERY_PURGE)).messages
        self._session.guard.changed("Purge", queue)
        return dropped > 0
