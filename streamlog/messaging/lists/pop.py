"""Takes elements from the first of several lists that has any, or waits for one.

A waiting pop is a consumer of each list with credit for one message, so the hosts serve the waiters of
all nodes in order of arrival. The first delivery wins, and any others return to their lists.

Invariant: an element stays leased to the pop's own channel until `acknowledge`, so it returns to its
list if the pop fails, the session ends or the node dies.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Self

from streamlog.messaging.channel import Channel
from streamlog.messaging.lists.queues import ELEMENTS_MAX, End, ListQueues, not_a_stack
from streamlog.messaging.subscription import Listener, Subscription
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.messaging.envelope import BODY_BYTES_MAX
from streamlog.partitions.leader_calls import unavailable
from streamlog.v1.record_pb2 import Record


class _Inbox:
    """Listens to a pop's channel. It does not refer to the pop, which avoids a reference cycle."""

    def __init__(self) -> None:
        self.first: tuple[str, int, bytes] | None = None
        self.error: StreamlogError | None = None
        self.news: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def _wake(self) -> None:
        if not self.news.done():
            self.news.set_result(None)

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Do nothing, because the channel does not publish."""

    def deliver(
        self, consumer: Subscription, first: int, records: Sequence[Record], **_: object
    ) -> None:
        self.first = self.first or (consumer.tag, first, records[0].value)
        self._wake()

    def cancelled(self, consumer: Subscription) -> None:
        self._wake()

    def failed(self, error: StreamlogError) -> None:
        self.error = error
        self._wake()


class Pop:
    """One pop from a Redis list. If it succeeds, `elements` has what it took from the list `name`."""

    def __init__(
        self, queues: ListQueues, open_channel: Callable[[Listener], Channel], end: End
    ) -> None:
        self._queues, self._end, self._inbox = queues, end, _Inbox()
        self._channel = open_channel(self._inbox)
        self.name, self.elements = "", list[bytes]()

    def acknowledge(self) -> None:
        """Remove the elements from the list permanently, because they were written to the client."""
        self._channel.settle(list(self._channel.unsettled), "acknowledged")
        self._channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Stop waiting and return all deliveries, unless the pop has succeeded."""
        if error_type or not self.elements:
            self._release()
            self._channel.close()

    async def take(self, names: Sequence[str], count: int) -> None:
        """Take up to `count` elements from the first of these lists that has any."""
        await self._queues.begin(names, "take from")
        for name in names:
            if not self.elements and self._queues.get(name):
                await self._take(name, min(count, ELEMENTS_MAX))
        self._check_end()

    def _check_end(self) -> None:
        if (queue := self._queues.get(self.name)) and queue.push_end == self._end:
            raise not_a_stack(queue)

    def _release(self, kept: int = 0) -> None:
        """End the consumers, and return all deliveries but the one with this number."""
        for consumer in list(self._channel.consumers):
            self._channel.forget(consumer)
        self._channel.settle([each for each in self._channel.unsettled if each != kept], "unseen")

    async def _take(self, name: str, count: int) -> None:
        room = BODY_BYTES_MAX
        try:
            while got := await self._channel.get_many(name, count - len(self.elements)):
                self.name, bodies = name, [each.record.value for each in got]
                self.elements += bodies
                room -= sum(map(len, bodies))
                if room <= 0 or len(self.elements) >= count or not got[0].messages_left:
                    return
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_QUEUE:
                raise

    async def wait(self, names: Sequence[str]) -> None:
        """Wait for one element, after `take` has found none."""
        inbox = self._inbox
        while not (inbox.first or inbox.error):
            inbox.news = asyncio.get_running_loop().create_future()
            await self._until_news(await retrying(lambda: self._consume(names), None))
        if inbox.error:
            raise inbox.error
        assert inbox.first is not None
        self.name, number, body = inbox.first
        self.elements.append(body)
        self._release(number)
        self._check_end()

    async def _consume(self, names: Sequence[str]) -> list[str]:
        """Add a consumer to each list, and return the missing lists that the user may not create."""
        queues, missing = self._queues, list[str]()
        joined = {each.tag for each in self._channel.consumers}
        for name in dict.fromkeys(names):
            if name in joined or self._inbox.first or self._inbox.error:
                continue
            if not (queues.get(name) or queues.guard.may("declare", QUEUE, name)):
                missing.append(name)
                continue
            try:
                await queues.ensured(name)
                (await self._channel.consume(name, name)).allow(1)
            except StreamlogError as error:
                if error.reason is Reason.UNKNOWN_QUEUE:
                    raise unavailable(error.message) from None
                raise
        return missing

    async def _until_news(self, missing: list[str]) -> None:
        if not missing:
            await self._inbox.news
            return
        changes, news = self._queues.core.mirror.changes, self._inbox.news
        news.add_done_callback(lambda _: changes.notify_soon())
        await changes.until(lambda: news.done() or any(map(self._queues.get, missing)))
