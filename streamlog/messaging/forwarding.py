"""Publishes the messages that leave a queue: dead letters, a topic's records, and delayed messages.

This work outlasts the call that set it up, so each batch needs the permissions of the queue's owner.
The exception is a queue's own dead-letter queue, which counts as a part of that queue.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

from replication.ports import Clock
from streamlog.cluster.view import ClusterView
from streamlog.messaging.catalog.mirror import Mirror
from streamlog.messaging.catalog.router import DELAY, delay_ms, route
from streamlog.messaging.delays import send_due
from streamlog.messaging.destinations import Destinations
from streamlog.messaging.guard import (
    check_owner,
    check_owner_route,
    check_topic,
)
from streamlog.messaging.outlets import may_pass
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.arguments import DELAY_HEADER, queue_options
from streamlog.model.messaging.deaths import TOO_LONG, dead_letter, has_own_dead_letters
from streamlog.model.messaging.entries import EXCHANGE, QUEUE, TOPIC, Binding, Queue
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.mqtt_topics import key_of_topic
from streamlog.model.messaging.names import DELAY_PREFIX, TOPIC_EXCHANGE
from streamlog.v1.record_pb2 import Record

FORWARDED: Final = "forwarded"
"""The reason that is recorded when a message leaves an internal forwarding queue."""
TOPICS_HEADER: Final = "streamlog.topics"
"""The header that lists the topics from which a message was forwarded.

It is never stored in them again.
"""
RETRY_S: Final = 1.0
MISTAKE_S: Final = 900.0
"""How long operators are warned after a record's key was written as an MQTT topic by mistake."""


class Forwarder:
    """Routes and stores the dead letters and forwarded messages of the queues that one node hosts."""

    def __init__(
        self, view: ClusterView, mirror: Mirror, destinations: Destinations, clock: Clock
    ) -> None:
        self._view, self._mirror, self._clock = view, mirror, clock
        self._destinations, self.counters = destinations, destinations.counters
        self.mistaken_keys: set[str] = set()
        """The stored names of the forwarding queues that lately had a key written as an MQTT topic."""
        self._retries: dict[str, tuple[float, str]] = {}
        """For each delay queue with messages that wait for a retry: until when, and why."""

    def why_retrying(self, stored_name: str) -> str:
        """Return why some due messages of this queue were delayed again, or "" if none were."""
        until_ms, why = self._retries.get(stored_name, (0, ""))
        return why if self._clock.monotonic_ms() < until_ms else ""

    def _note_retry(self, stored_name: str, error: StreamlogError, pause_ms: int) -> None:
        if stored_name not in self._retries:
            self._retries = {
                name: e for name, e in self._retries.items() if self.why_retrying(name)
            }
        until_ms = self._clock.monotonic_ms() + pause_ms + RETRY_S * 1_000
        known_ms, _ = self._retries.get(stored_name, (0, ""))
        self._retries[stored_name] = max(until_ms, known_ms), error.message

    async def forward(
        self,
        queue: Queue,
        letters: Sequence[tuple[Record, str]],
        report: Callable[[StreamlogError], None],
    ) -> None:
        """Route and store records, and return once each is stored or can never be stored.

        Each record comes with the reason why it leaves its queue. This waits while a queue is full or
        a topic is missing, and passes that error to `report`. Raises StreamlogError if nothing was
        sent.
        """
        await asyncio.sleep(0)
        await self._destinations.changes.until(
            lambda: self._destinations.unstored.fits(queue.owner)
        )
        topology, has_delays = await self._mirror.current(), queue.name.startswith(DELAY_PREFIX)

        async def insist(to: Binding, records: list[bytes]) -> None:
            while records:
                refusals = await self._destinations.store(to, records, queue.owner)
                again = [i for i, e in refusals.items() if may_pass(e)]
                if records := [records[index] for index in sorted(again)]:
                    report(refusals[again[0]])
                    await asyncio.sleep(RETRY_S)
                    with suppress(StreamlogError):
                        records = (
                            records if has_delays or to in self._routed(queue, letters) else []
                        )

        if has_delays:
            current, due = topology.queues.get(queue.key, queue), [each for each, _ in letters]
            again = await send_due(
                self._view,
                topology,
                self._destinations,
                current,
                due,
                partial(self._note_retry, queue.stored_name),
            )
            await insist(Binding(queue.vhost, "", DELAY, queue.name), again)
            return
        if not queue.forward_to and has_own_dead_letters(
            queue.name, queue_options(queue.arguments)
        ):
            await self._keep_dead_letters(queue, letters, report)
            return
        await asyncio.gather(*(insist(*each) for each in self._routed(queue, letters).items()))

    async def _keep_dead_letters(
        self,
        queue: Queue,
        letters: Sequence[tuple[Record, str]],
        report: Callable[[StreamlogError], None],
    ) -> None:
        """Store dead letters in their queue's own dead-letter queue, and retry until all are stored."""
        options, now_ms, records = queue_options(queue.arguments), self._clock.wall_ms(), []
        to = Binding(queue.vhost, "", QUEUE, options.dead_letter_routing_key or "")
        options = options._replace(dead_letter_routing_key=None)  # The key and headers stay.
        for record, reason in letters:
            message, _ = dead_letter(Envelope.of(record), queue.name, options, reason, now_ms)
            records.append(message.record(record.value))
        while records:
            self._mirror.topology.require_queue(to.vhost, to.destination)
            refusals = await self._destinations.store(to, records, queue.owner)
            # A queue that is deleted meanwhile refuses nothing.
            (await self._mirror.current()).require_queue(to.vhost, to.destination)
            if records := [records[index] for index in sorted(refusals)]:
                report(refusals[min(refusals)])
                await asyncio.sleep(RETRY_S)

    def pass_on(self, queue: Queue, records: Sequence[Record]) -> None:
        """Try once to send the messages that a full queue has refused to its dead-letter exchange."""
        has_exchange = queue_options(queue.arguments).dead_letter_exchange is not None
        if has_exchange and self._destinations.unstored.fits(queue.owner):
            with suppress(StreamlogError):
                for to, parcel in self._routed(queue, [(r, TOO_LONG) for r in records]).items():
                    self._destinations.put(to, parcel, queue.owner, lambda _: None)

    def _routed(
        self, queue: Queue, letters: Sequence[tuple[Record, str]]
    ) -> dict[Binding, list[bytes]]:
        """Route records with the permissions of the queue's owner, and return them by destination."""
        topology, options = self._mirror.topology, queue_options(queue.arguments)
        queue = topology.queues.get(queue.key, queue)  # The queue may have another owner by now.
        start = queue.forward_to or options.dead_letter_exchange or ""
        if queue.source_topic:
            check_owner(self._view, queue, "take from", TOPIC, queue.source_topic)
        elif not queue.forward_to:
            check_owner(self._view, queue, "take from", QUEUE, queue.name)
        if start and (queue.source_topic or not queue.forward_to):
            check_owner(self._view, queue, "send to", EXCHANGE, start)
        parcels: dict[Binding, list[bytes]] = {}
        checked: dict[Binding, None] = {}
        for record, reason in letters:
            message, queues = Envelope.of(record), list[str]()
            message.properties.pop("retain", None)  # An old message must not replace a newer one.
            if reason == FORWARDED:
                message = _forwarded(message, queue)
            else:
                now_ms = self._clock.wall_ms()
                message, queues = dead_letter(message, queue.name, options, reason, now_ms)
            try:
                check_owner_route(self._view, topology, queue, message, start)
            except StreamlogError as error:
                if not queue.source_topic:
                    raise
                # The record stays in its topic, and must not hold up the records after it.
                self._destinations.refused(Binding(queue.vhost, "", EXCHANGE, start), 1, error)
                continue
            if queue.source_topic and start == TOPIC_EXCHANGE and "/" in message.routing_key:
                self._review_key(queue, message.routing_key)
            avoided, data = (
                {QUEUE: queues, TOPIC: _topics_of(message)},
                message.record(record.value),
            )
            for to in route(topology, queue.vhost, message, start):
                if to.destination not in avoided.get(to.kind, ()):
                    checked[to] = None
                    parcels.setdefault(to.destination_only(), []).append(data)
        for to in checked:
            if to.kind == TOPIC:
                check_topic(to.destination)
            if to.kind == TOPIC or not to.source:
                owned: Queue | Binding = to if to.source else queue
                check_owner(self._view, owned, "send to", to.kind, to.destination)
        return parcels

    def _review_key(self, queue: Queue, key: str) -> None:
        """Flag the queue if a key misses a binding that it would match as an MQTT topic."""
        matcher = self._mirror.topology.matchers.get((queue.vhost, TOPIC_EXCHANGE))
        if matcher is None or (name := queue.stored_name) in self.mistaken_keys:
            return
        with suppress(StreamlogError):
            if {*matcher.match(key_of_topic(key), {})} - {*matcher.match(key, {})}:
                self.mistaken_keys.add(name)
                asyncio.get_running_loop().call_later(MISTAKE_S, self.mistaken_keys.discard, name)


def _forwarded(message: Envelope, queue: Queue) -> Envelope:
    headers = dict(message.headers or {})
    if not queue.source_topic:  # RabbitMQ's plugin also marks a served delay by negating it.
        return replace(message, headers={**headers, DELAY_HEADER: -(delay_ms(headers) % (1 << 62))})
    headers[TOPICS_HEADER] = ",".join([*_topics_of(message), queue.source_topic])
    return replace(message, exchange=queue.forward_to, headers=headers)


def _topics_of(message: Envelope) -> list[str]:
    listed = (message.headers or {}).get(TOPICS_HEADER)
    return listed.split(",") if isinstance(listed, str) else []
