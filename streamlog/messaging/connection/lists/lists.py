"""Gives one session the operations on lists. They raise StreamlogError.

As in Redis, a list exists only while it has elements. Its queue stays a while longer, and its entry in
the catalog remembers at which end it is pushed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from streamlog.messaging.connection.channel import MessagingChannel
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.connection.lists.pop import ListPop
from streamlog.messaging.connection.lists.pushes import ListPushes
from streamlog.messaging.connection.lists.queues import (
    ELEMENTS_MAX,
    ListEnd,
    ListQueues,
    invalid_list_operation_error,
    wrong_end_error,
)
from streamlog.messaging.connection.subscription import ChannelListener
from streamlog.messaging.connection.transaction import CommitBundle
from streamlog.messaging.v1.catalog_pb2 import ACTION_UPDATE
from streamlog.messaging.v1.links_pb2 import QUERY_PURGE
from streamlog.model.access.rules import QuotaKind
from streamlog.model.messaging.entries import CatalogQueue
from streamlog.model.messaging.envelope import BODY_BYTES_MAX, Envelope
from streamlog.model.messaging.values import to_text

READABLE_ELEMENTS_MAX: Final = 500
"""How many of a list's oldest elements can be read without popping them."""


class RedisLists:
    """The Redis lists of one session's virtual host."""

    def __init__(
        self,
        session: VirtualHostOperations,
        flow: FlowControl,
        open_channel: Callable[[ChannelListener], MessagingChannel],
    ) -> None:
        self._session = session
        self._flow = flow
        self._open_channel = open_channel
        self.queues = ListQueues(session)
        self._pushes = ListPushes(self.queues, flow)

    async def push(self, name: str, end: ListEnd, elements: Sequence[bytes]) -> asyncio.Future[int]:
        """Begin to push elements onto a list, as one batch.

        Return a future that gives the list's new length once the elements are committed.
        """
        await self._prepare_push(name, end, elements, is_in_use=False)
        return self._pushes.add(name, end, elements)

    def may_join_transaction(self, name: str) -> bool:
        """Return whether a list can be part of a transaction, which is false if its queue is transient."""
        return (queue := self.queues.get(name)) is None or not queue.node

    async def push_in_transaction(
        self, bundle: CommitBundle, name: str, end: ListEnd, elements: Sequence[bytes]
    ) -> Callable[[], int]:
        """Add a push onto a list to the Redis transaction that `bundle` collects.

        Return a function that gives the list's new length, to be called after the commit.
        """
        queue = await self._prepare_push(name, end, elements, is_in_use=bundle.has_queue(name))
        records = list(map(Envelope("", name).serialize_record, elements))
        bundle.charge(sum(map(len, records)), len(records))
        self._session.core.destinations.counters["published"] += len(records)
        queue_part = bundle.queue_part(queue)
        queue_part.create = partial(self.queues.get_or_create, name, end)
        queue_part.records += records
        record_count_through_push = len(queue_part.records)
        return lambda: (
            max(queue_part.queue_length - len(queue_part.records), 0) + record_count_through_push
        )

    async def _prepare_push(
        self, name: str, end: ListEnd, elements: Sequence[bytes], *, is_in_use: bool
    ) -> CatalogQueue:
        """Check a push, wait for flow control, and return the list's queue, creating it if needed."""
        if len(elements) > ELEMENTS_MAX or sum(map(len, elements)) > BODY_BYTES_MAX:
            raise invalid_list_operation_error(
                f"a push can have at most {ELEMENTS_MAX:,} elements and {BODY_BYTES_MAX:,} bytes,"
                f" but this one has {len(elements):,} and {sum(map(len, elements)):,}"
            )
        self.queues.check(name, "send to")
        if not self._flow.may_publish:
            await self._flow.wait_until_may_publish()
        if (queue := await self.queues.get_or_create(name, end)).push_end != end:
            if is_in_use:
                raise wrong_end_error(queue)
            await self._change_push_end(queue, end)
        return queue

    async def _change_push_end(self, queue: CatalogQueue, end: ListEnd) -> None:
        """Switch a list between LPUSH and RPUSH. Raise an error if that would reorder its elements."""
        await self._pushes.wait_until_stored(queue.name)
        if queue.push_end and await self.queues.length(queue.name):
            raise wrong_end_error(queue)
        await self._session.guard.wait_for_quota(QuotaKind.CHANGE)
        await self._session.core.mirror.execute(
            ACTION_UPDATE, updated_queue := queue._replace(push_end=end)
        )
        self._session.guard.record_change("Declare", updated_queue)

    def begin_pop(self, end: ListEnd) -> ListPop:
        """Return a `ListPop` for taking elements from one end of a list, for use in a `with` block.

        If the pop gets elements, call its `acknowledge` once they are sent to the client.
        """
        return ListPop(self.queues, self._open_channel, end)

    async def exists(self, key: bytes) -> bool:
        """Return whether a key names a list that has elements. No permission is checked."""
        await self._session.core.current_topology()
        return await self.queues.length(to_text(key)) > 0

    async def length(self, name: str) -> int:
        """Return the number of a list's elements."""
        await self.queues.authorize([name], "look at")
        return await self.queues.length(name)

    async def read_range(self, name: str, start: int, stop: int) -> list[bytes]:
        """Return the elements between two inclusive indexes. Negative ones count from the right."""
        await self.queues.authorize([name], "take from")
        await self._session.guard.wait_for_quota(QuotaKind.FETCH)
        peek_response = await self.queues.call_host(name, peek=READABLE_ELEMENTS_MAX)
        self._session.guard.charge_quota(QuotaKind.FETCH, peek_response.ByteSize())
        is_reversed = (queue := self.queues.get(name)) and queue.push_end == "left"
        queue_indexes = range(peek_response.messages)[:: -1 if is_reversed else 1][
            start : stop + 1 or None
        ]
        if queue_indexes and max(queue_indexes[0], queue_indexes[-1]) >= (
            visible_count := len(peek_response.bodies)
        ):
            index_range_text = (
                f"-{visible_count} to -1" if is_reversed else f"0 to {visible_count - 1}"
            )
            hint = f", at the indexes {index_range_text}" if visible_count else ""
            raise invalid_list_operation_error(
                f"the list {name!r} has {peek_response.messages:,} elements, but only the oldest"
                f" {visible_count:,} can be read now{hint}"
            )
        return [peek_response.bodies[index] for index in queue_indexes]

    async def clear(self, name: str) -> bool:
        """Drop a list's elements, and return whether it had any. Its consumers keep waiting."""
        await self.queues.authorize([name], "take from")
        if (queue := self.queues.get(name)) is None:
            return False
        await self._session.guard.wait_for_quota(QuotaKind.CHANGE)
        dropped_count = (await self.queues.call_host(name, query=QUERY_PURGE)).messages
        self._session.guard.record_change("Purge", queue)
        return dropped_count > 0
