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

from streamlog.messaging.connection.channel import MessagingChannel
from streamlog.messaging.connection.lists.queues import (
    ELEMENTS_MAX,
    ListEnd,
    ListQueues,
    wrong_end_error,
)
from streamlog.messaging.connection.subscription import ChannelConsumer, ChannelListener
from streamlog.messaging.waiting import retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.messaging.envelope import BODY_BYTES_MAX
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.v1.record_pb2 import Record


class _PopListener:
    """Collects the first delivery or error of a blocking Redis pop.

    It has no reference to its `ListPop`, which avoids a reference cycle.
    """

    def __init__(self) -> None:
        self.first_delivery: tuple[str, int, bytes] | None = None
        self.error: StreamlogError | None = None
        self.changed: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def _wake(self) -> None:
        if not self.changed.done():
            self.changed.set_result(None)

    def on_confirmed(self, message_numbers: range, refusal: StreamlogError | None) -> None:
        """Do nothing, because the channel does not publish."""

    def deliver(
        self,
        consumer: ChannelConsumer,
        first_delivery_number: int,
        records: Sequence[Record],
        **_: object,
    ) -> None:
        self.first_delivery = self.first_delivery or (
            consumer.tag,
            first_delivery_number,
            records[0].value,
        )
        self._wake()

    def on_cancelled(self, consumer: ChannelConsumer) -> None:
        self._wake()

    def on_failed(self, error: StreamlogError) -> None:
        self.error = error
        self._wake()


class ListPop:
    """One pop command on Redis lists, such as LPOP or BLPOP.

    If it succeeds, `elements` has what it took, and `name` is the list that they came from.
    """

    def __init__(
        self,
        queues: ListQueues,
        open_channel: Callable[[ChannelListener], MessagingChannel],
        end: ListEnd,
    ) -> None:
        self._queues = queues
        self._end = end
        self._listener = _PopListener()
        self._channel = open_channel(self._listener)
        self.name = ""
        self.elements = list[bytes]()

    def acknowledge(self) -> None:
        """Remove the elements from the list permanently, because they were written to the client."""
        self._channel.settle(list(self._channel.unsettled), "acknowledged")
        self._channel.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        """Unless the pop has succeeded, stop waiting and put received elements back in their lists."""
        if error_type or not self.elements:
            self._return_other_elements()
            self._channel.close()

    async def take(self, names: Sequence[str], count: int) -> None:
        """Take up to `count` elements from the first of these lists that has any."""
        await self._queues.authorize(names, "take from")
        for name in names:
            if not self.elements and self._queues.get(name):
                await self._take_from_list(name, min(count, ELEMENTS_MAX))
        self._check_pop_end()

    def _check_pop_end(self) -> None:
        if (queue := self._queues.get(self.name)) and queue.push_end == self._end:
            raise wrong_end_error(queue)

    def _return_other_elements(self, kept_delivery_number: int = 0) -> None:
        """Stop consuming the lists, and put back all received elements except `kept_delivery_number`."""
        for consumer in list(self._channel.consumers):
            self._channel.remove_consumer(consumer)
        self._channel.settle(
            [
                delivery_number
                for delivery_number in self._channel.unsettled
                if delivery_number != kept_delivery_number
            ],
            "unseen",
        )

    async def _take_from_list(self, name: str, count: int) -> None:
        remaining_bytes = BODY_BYTES_MAX
        try:
            while fetched_messages := await self._channel.get_many(
                name, count - len(self.elements)
            ):
                self.name, bodies = name, [message.record.value for message in fetched_messages]
                self.elements += bodies
                remaining_bytes -= sum(map(len, bodies))
                if (
                    remaining_bytes <= 0
                    or len(self.elements) >= count
                    or not fetched_messages[0].messages_left
                ):
                    return
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_QUEUE:
                raise

    async def wait(self, list_names: Sequence[str]) -> None:
        """Block until one of these lists has an element, and take it. Call `take` first."""
        listener = self._listener
        while not (listener.first_delivery or listener.error):
            listener.changed = asyncio.get_running_loop().create_future()
            await self._wait_for_change(
                await retrying(lambda: self._subscribe_to_lists(list_names), None)
            )
        if listener.error:
            raise listener.error
        assert listener.first_delivery is not None
        self.name, delivery_number, body = listener.first_delivery
        self.elements.append(body)
        self._return_other_elements(delivery_number)
        self._check_pop_end()

    async def _subscribe_to_lists(self, names: Sequence[str]) -> list[str]:
        """Add a consumer to each list, and return the missing lists that the user may not create."""
        queues = self._queues
        missing_lists = list[str]()
        subscribed_lists = {consumer.tag for consumer in self._channel.consumers}
        for name in dict.fromkeys(names):
            if name in subscribed_lists or self._listener.first_delivery or self._listener.error:
                continue
            if not (queues.get(name) or queues.guard.is_allowed("declare", QUEUE, name)):
                missing_lists.append(name)
                continue
            try:
                await queues.get_or_create(name)
                (await self._channel.consume(name, name)).grant_credit(1)
            except StreamlogError as error:
                if error.reason is Reason.UNKNOWN_QUEUE:
                    raise leader_unavailable_error(error.message) from None
                raise
        return missing_lists

    async def _wait_for_change(self, missing_lists: list[str]) -> None:
        if not missing_lists:
            await self._listener.changed
            return
        catalog_change_signal = self._queues.core.mirror.changes
        listener_change = self._listener.changed
        listener_change.add_done_callback(lambda _: catalog_change_signal.notify_soon())
        await catalog_change_signal.wait_until(
            lambda: listener_change.done() or any(map(self._queues.get, missing_lists))
        )
