"""The cluster, as one key may use it. Methods raise ClientError."""

from __future__ import annotations

import asyncio
import hmac
import time
from base64 import urlsafe_b64encode
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from functools import lru_cache, partial
from typing import Final, NamedTuple, TypeVar
from uuid import uuid4

from streamlog.client import Binding, Client, ClientError, ConsumerRecord, QueueExists, QueueUnknown
from streamlog.client.errors import (
    AuthenticationFailed,
    PermissionDenied,
    TopicExists,
    TopicUnknown,
)
from streamlog.client.queues.receipts import Delivery, Receipts
from streamlog.model.errors import Reason
from streamlog.sqs import deduplication, filter_policy
from streamlog.sqs.messages import Message, derived_id
from streamlog.sqs.parameters import whole_number
from streamlog.sqs.resources import SQS, STORED_NAME_MAX, Labels, Resource, is_name, stored_name
from streamlog.sqs.subscription_labels import PROOF_CHARACTERS

CACHE_S: Final = 1.0
CACHED_MAX: Final = 4_096
FILTERS_MAX: Final = 1_024
CALLS_AT_ONCE: Final = 50
POLLS_MAX: Final = 900
"""Of one client. A connection carries 1,000 calls at a time, and further ones would wait."""
SEND_MS: Final = 20_000
READ_RECORDS: Final = 200
READ_BYTES: Final = 1 << 20
"""One read of a topic ends after READ_RECORDS records or about this many bytes."""
LOOK_UP_S: Final = 5.0
"""The time limit for the end offsets of all topics, beyond which each is asked for separately."""
REFUSED_KEY_S: Final = 60.0
"""The gateway does not use a refused key on its own for this long."""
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
_Read = tuple[list[ConsumerRecord], int]


class Sent(NamedTuple):
    """Where a message is stored."""

    id: str
    sequence_number: str | None
    offset: int = 0


class Store:
    """With clients of its own, which `connect` makes."""

    def __init__(self, connect: Callable[[], Client], secret: str | None) -> None:
        self._secret = secret
        self.user: str | None = None
        """The principal. It is empty without a login, and None while it is not known."""
        self.refused_until_s = 0.0
        self.deliveries = asyncio.Semaphore(CALLS_AT_ONCE)
        """Bounds the subscriptions that are served at the same time, and so their memory."""
        self.compiled_filter = lru_cache(FILTERS_MAX)(filter_policy.compiled)
        """Each key has its own caches, so that no user can empty those of another."""
        self._thread = asyncio.Lock()
        self._reads: dict[tuple[str, int, int], asyncio.Task[_Read | ClientError]] = {}
        self._may_send: dict[str, tuple[float, bool]] = {}
        self._connect, self._client = connect, (client := connect())
        self._admin, self.receipts = client.admin(), Receipts(client)
        self._polls: dict[Client, int] = {}
        """How many each has open."""
        self._producer = client.producer(linger_ms=0, delivery_timeout_ms=SEND_MS, max_block_ms=0)
        self._cached: dict[str, Resource] = {}

    async def close(self) -> None:
        """What is not stored by now has nobody who waits for it."""
        for each in (self._client, *self._polls):
            with suppress(ClientError):
                await each.close(0)

    async def in_thread(self, work: Callable[[], T]) -> T:
        """Run a long computation off the event loop. A key uses one of the shared threads at a time."""
        async with self._thread:
            return await asyncio.to_thread(work)

    async def identify(self) -> str:
        """Return the principal of this store's login, or an empty text if it has none."""
        if self.user is None:
            try:
                principal = (await self._admin.who_am_i()).principal
            except AuthenticationFailed:
                self.forget_user()
                raise
            self.user = "" if principal == "Anonymous" else principal
        return self.user

    def forget_user(self) -> None:
        """Note that the cluster has refused the login."""
        self.user, self.refused_until_s = None, time.monotonic() + REFUSED_KEY_S

    def sign(self, claim: str) -> str:
        """Return a proof that only holders of the API key can make. It is empty without a key."""
        if self._secret is None:
            return ""
        digest = hmac.digest(self._secret.encode(), claim.encode(), "sha256")
        return urlsafe_b64encode(digest)[:PROOF_CHARACTERS].decode()

    async def check_read(self, resource: Resource) -> None:
        """Raise PermissionDenied unless the login may read the resource's topic."""
        await self.delayed(resource)

    async def check_send(self, queues: Iterable[str]) -> None:
        """Raise PermissionDenied unless the login may send to these queues, which need not exist."""
        for name in queues:
            await self.find(SQS, name)
            with suppress(TopicUnknown):  # This call needs WRITE, and changes nothing.
                await self._client.cancel_scheduled(stored_name(SQS, name), str(uuid4()))

    async def may_send(self, queues: Sequence[str]) -> bool:
        """Return whether the login may send to those queues that exist. The answer is cached."""
        until_s, is_allowed = self._may_send.get(key := " ".join(queues), (0.0, False))
        if time.monotonic() >= until_s:
            is_allowed = False
            with suppress(PermissionDenied, AuthenticationFailed):
                await self.check_send([each for each in queues if await self.find(SQS, each)])
                is_allowed = True
            if len(self._may_send) >= CACHED_MAX:
                self._may_send.clear()
            self._may_send[key] = time.monotonic() + CACHE_S, is_allowed
        return is_allowed

    async def find(self, service: str, name: str, *, cached: bool = False) -> Resource | None:
        """If `cached`, it may be as it was CACHE_S ago, unless this store has changed it since."""
        if not is_name(service, name):
            return None
        key = stored_name(service, name)
        known = self._cached.get(key) if cached else None
        if known and time.monotonic() < known.described_s + CACHE_S:
            return known
        return await self.describe(key)

    async def describe(self, key: str) -> Resource | None:
        """Return the resource with this name in the cluster, or None if there is none."""
        cache, asked_s = self._cached, time.monotonic()
        try:
            resource = Resource(await self._admin.describe_queue(key), asked_s)
        except QueueUnknown:
            cache.pop(key, None)
            return None
        if len(cache) >= CACHED_MAX:
            cache.clear()
        changing_ms = whole_number(resource.description.labels.get(_CHANGING), 0, 1 << 47) or 0
        if abs(now_ms() - changing_ms) > _CHANGING_MS:
            cache[key] = resource
        return resource

    def _changed(self) -> None:
        """Descriptions that are on their way go to the old dictionary."""
        self._cached = {}

    async def names(self, service: str, prefix: str = "") -> list[str]:
        """Sorted."""
        names = []
        for each in await self._admin.list_queues(f"{service}."):
            is_cut = len(each.name) == STORED_NAME_MAX
            resource = await self.describe(each.name) if is_cut else Resource(each)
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

    async def end_offsets(self, service: str) -> dict[str, int]:
        """Return the ends of the service's topics that the login may describe, by their stored names."""
        prefix = f"{service}."
        topics = {t.name for t in await self._admin.list_topics() if t.name.startswith(prefix)}
        queues = await self._admin.list_queues(prefix) if topics else ()
        names = [each.name for each in queues if each.name in topics]
        if ends := await self._ends(names):
            return ends
        for first in range(0, len(names), CALLS_AT_ONCE):  # One topic must not hold up the others.
            calls = (self._ends([name]) for name in names[first : first + CALLS_AT_ONCE])
            ends.update(pair for each in await asyncio.gather(*calls) for pair in each.items())
        return ends

    async def _ends(self, topics: list[str]) -> dict[str, int]:
        with suppress(ClientError, TimeoutError):
            async with asyncio.timeout(LOOK_UP_S):
                pairs = [(name, 0) for name in topics]
                found = await self._admin.list_offsets(pairs, "latest") if pairs else {}
                return {pair.topic: each.offset for pair, each in found.items()}
        return {}

    async def read(self, resource: Resource, start: int, end: int) -> _Read:
        """Return the first records between two offsets, and the offset at which to continue.

        Subscriptions that ask for the same offsets at the same time share one read.
        """
        if (key := (resource.stored_name, start, end)) not in self._reads:
            self._reads[key] = asyncio.create_task(_outcome(self._read(*key)))
            self._reads[key].add_done_callback(partial(self._reads.pop, key))
        if isinstance(outcome := await self._reads[key], ClientError):
            raise outcome
        return outcome

    async def _read(self, topic: str, start: int, end: int) -> _Read:
        records, room = list[ConsumerRecord](), READ_BYTES
        reading = self._client.read(topic, partitions=[0], start=start, end=end)
        with suppress(TimeoutError):  # A reading would wait forever for a partition that is down.
            async with asyncio.timeout(SEND_MS / 1_000), aclosing(reading.batches()) as batches:
                async for batch in batches:
                    for record in batch.records:
                        records.append(record)
                        room -= len(record.value or b"") + sum(
                            len(v or b"") for _, v in record.headers
                        )
                        if room <= 0 or len(records) >= READ_RECORDS:
                            return records, record.offset + 1
            return records, end
        raise ClientError(f"topic {topic} could not be read within {SEND_MS} ms", retriable=True)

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

    async def send_copy(self, to: Resource, message: Message, copy_id: str) -> ClientError | None:
        """Store a message unless the queue has got one with this id lately. Return the error, if any."""
        message = _with(message, MessageId=copy_id)
        try:
            if to.delay_s and not to.is_fifo:
                await self._schedule(to, message, to.delay_s, copy_id)
            else:
                await self._produce(to, message, copy_id)
        except ClientError as error:
            return error
        return None

    async def _send(self, to: Resource, message: Message, delay_s: int) -> Sent:
        message = _with(message, MessageId=(id_ := str(uuid4())))
        if delay_s:
            await self._schedule(to, message, delay_s, id_)
            return Sent(id_, None)
        return Sent(id_, None, await self._produce(to, message, None))

    async def _send_fifo(self, to: Resource, messages: list[Message]) -> list[Sent | ClientError]:
        """A repeated message gets the MessageId of the first one, so that id is derived."""

        async def send(message: Message, earlier: int | ClientError | None) -> Sent:
            if isinstance(earlier, ClientError):
                raise earlier
            record_id = deduplication.current_epoch(to).record_id(message)
            offset = await self._produce(to, message, record_id) if earlier is None else earlier
            id_ = derived_id(to.stored_name, 0, offset, message.system["MessageDeduplicationId"])
            return Sent(id_, sequence_number(offset), offset)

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
