"""The cluster, as one key may use it. Methods raise ClientError."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple, TypeVar
from uuid import uuid4

from streamlog.client import Binding, Client, ClientError, QueueExists, QueueUnknown
from streamlog.client.errors import TopicExists, TopicUnknown
from streamlog.client.queues.receipts import Delivery, Receipts
from streamlog.model.errors import Reason
from streamlog.sqs import deduplication
from streamlog.sqs.messages import Message, derived_id
from streamlog.sqs.parameters import whole_number
from streamlog.sqs.resources import STORED_NAME_MAX, Labels, Resource, is_name, stored_name

CACHE_S: Final = 1.0
CACHED_MAX: Final = 4_096
CALLS_AT_ONCE: Final = 50
POLLS_MAX: Final = 900
"""Of one client. A connection carries 1,000 calls at a time, and further ones would wait."""
SEND_MS: Final = 20_000
_CHANGING: Final = "changing_ms"
"""The label that tells all gateways not to cache a description, because it is about to change."""
_CHANGING_MS: Final = 60_000
_DAY_MS: Final = 86_400_000
_TOPIC: Final[Mapping[str, str | int]] = {
    "max.batch.bytes": 2 << 20,
    "message.timestamp.type": "append",  # Retention does not count from a producer's clock.
    "deduplication.window.ms": deduplication.WINDOW_MS,
}
T = TypeVar("T")


class Sent(NamedTuple):
    """Where a message is stored."""

    id: str
    sequence_number: str | None


class Store:
    """With clients of its own, which `connect` makes."""

    def __init__(self, connect: Callable[[], Client]) -> None:
        self._connect, self._client = connect, (client := connect())
        self._admin, self.receipts = client.admin(), Receipts(client)
        self._polls: dict[Client, int] = {}
        """How many each has open."""
        self._producer = client.producer(linger_ms=0, delivery_timeout_ms=SEND_MS, max_block_ms=0)
        self._cached: dict[str, tuple[float, Resource]] = {}

    async def close(self) -> None:
        """What is not stored by now has nobody who waits for it."""
        for each in (self._client, *self._polls):
            with suppress(ClientError):
                await each.close(0)

    async def find(self, service: str, name: str, *, cached: bool = False) -> Resource | None:
        """If `cached`, it may be as it was CACHE_S ago, unless this store has changed it since."""
        if not is_name(service, name):
            return None
        key = stored_name(service, name)
        if cached and (known := self._cached.get(key)) and time.monotonic() < known[0]:
            return known[1]
        return await self._describe(key)

    async def _describe(self, key: str) -> Resource | None:
        cache, until_s = self._cached, time.monotonic() + CACHE_S
        try:
            resource = Resource(await self._admin.describe_queue(key))
        except QueueUnknown:
            cache.pop(key, None)
            return None
        if len(cache) >= CACHED_MAX:
            cache.clear()
        changing_ms = whole_number(resource.description.labels.get(_CHANGING), 0, 1 << 47) or 0
        if abs(now_ms() - changing_ms) > _CHANGING_MS:
            cache[key] = until_s, resource
        return resource

    def _changed(self) -> None:
        """Descriptions that are on their way go to the old dictionary."""
        self._cached = {}

    async def names(self, service: str, prefix: str = "") -> list[str]:
        """Sorted."""
        names = []
        for each in await self._admin.list_queues(f"{service}."):
            is_cut = len(each.name) == STORED_NAME_MAX
            resource = await self._describe(each.name) if is_cut else Resource(each)
            if resource and is_name(service, resource.name) and resource.name.startswith(prefix):
                names.append(resource.name)
        return sorted(names)

    async def all(self, service: str) -> list[Resource]:
        """Sorted by name."""
        names, found = await self.names(service), list[Resource]()
        for first in range(0, len(names), CALLS_AT_ONCE):
            calls = (self.find(service, name) for name in names[first : first + CALLS_AT_ONCE])
            found += filter(None, await asyncio.gather(*calls))
        return found

    async def create(
        self, binding: Binding, retention_s: int, settings: Mapping[str, str], labels: Labels
    ) -> bool:
        """A topic and the queue on it; False when another call was faster."""
        name, config = binding.topic, {**_TOPIC, **_retention(retention_s)}
        try:
            # One partition, within which ids are unique and offsets rise.
            await self._admin.create_topic(name, partitions=1, config=config)
            was_there = False
        except TopicExists:
            was_there = True
        try:
            created = await self._admin.create_queue(
                name, bindings=[binding], settings=settings, labels=_kept(labels)
            )
        except QueueExists:
            return False
        if was_there:
            await self._admin.alter_topic(name, config=config)
        self._changed()
        return created

    async def alter(
        self, resource: Resource, labels: Labels, settings: Mapping[str, str] | None = None
    ) -> None:
        """In one step, which leaves all other labels as they are."""
        removed = [key for key, value in labels.items() if value is None]
        try:
            await self._admin.alter_queue(
                resource.stored_name, settings=settings, labels=_kept(labels), remove_labels=removed
            )
        finally:
            self._changed()

    async def stop_caching(self, resource: Resource) -> Labels:
        """Make the next change count at all gateways at once. Return labels to add to that change."""
        await self.alter(resource, {_CHANGING: str(now_ms())})
        await asyncio.sleep(CACHE_S)
        return {_CHANGING: None}

    async def scope_labels(self, resource: Resource, attributes: dict[str, str]) -> Labels:
        """Return the labels that keep deduplication working when these attributes are set."""
        if not deduplication.changes_scope(resource, attributes, now_ms()):
            return {}
        labels = await self.stop_caching(resource)
        return {
            **labels,
            **deduplication.end_epoch(resource, await self.offset(resource), now_ms()),
        }

    async def offset(self, resource: Resource, time_ms: int | None = None) -> int:
        """Return the first offset of its topic that was stored at or after a time, or else the end."""
        pair = resource.stored_name, 0
        found = await self._admin.list_offsets([pair], "latest" if time_ms is None else time_ms)
        return next(iter(found.values())).offset

    async def retain(self, resource: Resource, retention_s: int) -> None:
        """Let its topic keep records for so long."""
        await self._admin.alter_topic(resource.stored_name, config=_retention(retention_s))

    async def delete(self, resource: Resource) -> None:
        """The queue goes last, so that a call that failed halfway can be repeated."""
        try:
            with suppress(TopicUnknown):
                await self._admin.delete_topic(resource.stored_name)
            with suppress(QueueUnknown):
                await self._admin.delete_queue(resource.stored_name)
        finally:
            self._changed()

    async def purge(self, queue: Resource) -> None:
        """Delayed messages, too: as many as there are now."""
        name = queue.stored_name
        delayed = await self.delayed(queue)
        await self._admin.purge_queue(name)  # Who may not, cancels nothing either.
        for _ in range(0, delayed, CALLS_AT_ONCE):
            page = await self._client.list_scheduled(name, limit=CALLS_AT_ONCE)
            await asyncio.gather(
                *(self._client.cancel_scheduled(name, m.id) for m in page.messages)
            )
        if delayed:  # Some may have come due meanwhile.
            await self._admin.purge_queue(name)

    async def delayed(self, queue: Resource) -> int:
        """How many messages are."""
        return (await self._client.list_scheduled(queue.stored_name, limit=0)).total

    async def receive(self, queue: str, count: int, wait_ms: int, lease_ms: int) -> list[Delivery]:
        """Polls have connections of their own, so they never hold up the send that they wait for."""
        polls = self._polls
        client = next((each for each in polls if polls[each] < POLLS_MAX), None) or self._connect()
        polls[client] = polls.get(client, 0) + 1
        try:
            return await Receipts(client).receive(queue, count, wait_ms, lease_ms)
        finally:
            polls[client] -= 1

    async def send(
        self, to: Resource, messages: Sequence[tuple[Message, int | None]]
    ) -> list[Sent | ClientError]:
        """Store messages with their delays in seconds, where None means the queue's delay.

        A FIFO queue stores them at once and in this order. Its delay applies when they are received.
        """
        if to.is_fifo:
            return await self._send_fifo(to, [message for message, _ in messages])
        usual_s = to.delay_s
        sends = (self._send(to, each, usual_s if s is None else s) for each, s in messages)
        return await asyncio.gather(*map(_outcome, sends))

    async def _send(self, to: Resource, message: Message, delay_s: int) -> Sent:
        message = _with(message, MessageId=(id_ := str(uuid4())))
        if delay_s:
            await self._schedule(to, message, delay_s, id_)
        else:
            await self._produce(to, message, None)
        return Sent(id_, None)

    async def _send_fifo(self, to: Resource, messages: list[Message]) -> list[Sent | ClientError]:
        """A repeated message gets the MessageId of the first one, so that id is derived."""

        async def send(message: Message, earlier: int | ClientError | None) -> Sent:
            if isinstance(earlier, ClientError):
                raise earlier
            record_id = deduplication.current_epoch(to).record_id(message)
            offset = await self._produce(to, message, record_id) if earlier is None else earlier
            id_ = derived_id(to.stored_name, 0, offset, message.system["MessageDeduplicationId"])
            return Sent(id_, sequence_number(offset))

        # All look-ups end before the first message is stored, so that the messages keep their order.
        found = await asyncio.gather(*(_outcome(self._earlier(to, each)) for each in messages))
        return await asyncio.gather(*map(_outcome, map(send, messages, found)))

    async def _earlier(self, to: Resource, message: Message) -> int | None:
        """Return the offset of the same message if it was stored under another deduplication scope."""
        for epoch in deduplication.earlier_epochs(to, now_ms()):
            probe = await self._producer.send(
                to.stored_name,
                None,
                record_id=epoch.record_id(message),
                expires_at_ms=now_ms() - _DAY_MS,
            )
            if probe.offset < epoch.end_offset:
                return probe.offset
        return None

    async def _produce(self, to: Resource, message: Message, record_id: str | None) -> int:
        place = await self._producer.send(
            to.stored_name,
            message.body,
            key=message.group or None,
            headers=message.headers(),
            record_id=record_id,
        )
        return place.offset

    async def _schedule(self, to: Resource, message: Message, delay_s: int, id_: str) -> None:
        message = _with(message, SentTimestamp=str(now_ms()))
        try:
            await self._client.schedule(
                to.stored_name,
                message.body,
                key=message.group or None,
                headers=message.headers(),
                delay=delay_s,
                message_id=id_,
            )
        except ClientError as error:
            if error.reason != Reason.SCHEDULE_ID_IN_USE.name:
                raise


async def _outcome(call: Awaitable[T]) -> T | ClientError:
    try:
        return await call
    except ClientError as error:
        return error


def now_ms() -> int:
    """Unix time."""
    return time.time_ns() // 1_000_000


def sequence_number(offset: int) -> str:
    """They rise as numbers and as texts."""
    return str(10**19 + offset)


def _with(message: Message, **system: str) -> Message:
    return replace(message, system={**message.system, **system})


def _retention(retention_s: int) -> dict[str, int]:
    """Space comes back a segment at a time."""
    return {"retention.ms": retention_s * 1_000, "segment.ms": retention_s * 250}


def _kept(labels: Labels) -> dict[str, str]:
    return {key: value for key, value in labels.items() if value is not None}
