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
from streamlog.messaging.catalog.mirror import CatalogMirror
from streamlog.messaging.catalog.router import DELAY, requested_delay_ms, route_message
from streamlog.messaging.guard import (
    check_bindable_topic,
    check_forwarded_keys_allowed,
    check_owner_permission,
)
from streamlog.messaging.hosts.delays import send_due_messages
from streamlog.messaging.transport.destinations import DestinationWriters
from streamlog.messaging.transport.writers import is_transient_refusal
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.arguments import DELAY_HEADER, queue_options
from streamlog.model.messaging.deaths import (
    MAX_LENGTH_REACHED,
    has_own_dead_letter_queue,
    make_dead_letter,
)
from streamlog.model.messaging.entries import EXCHANGE, QUEUE, TOPIC, CatalogBinding, CatalogQueue
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.mqtt_topics import key_of_topic
from streamlog.model.messaging.names import DELAY_PREFIX, TOPIC_EXCHANGE
from streamlog.v1.record_pb2 import Record

FORWARDED: Final = "forwarded"
"""The reason given for a message that leaves an internal queue to be routed by an exchange.

Such a queue holds a topic's records or delayed messages. The other reasons are for dead letters.
"""
SOURCE_TOPICS_HEADER: Final = "streamlog.topics"
"""The header that lists the topics from which a message was forwarded.

The message is never stored in those topics again, which prevents loops.
"""
RETRY_S: Final = 1.0
KEY_WARNING_S: Final = 900.0
"""How long a queue stays in `queues_with_mqtt_keys`, so that operators are warned about it.

The warning is about a forwarded record whose key has slashes, like an MQTT topic, where a routing
key needs dots.
"""


class MessageForwarder:
    """Routes and stores the dead letters and forwarded messages of the queues that one node hosts."""

    def __init__(
        self,
        view: ClusterView,
        mirror: CatalogMirror,
        destinations: DestinationWriters,
        clock: Clock,
    ) -> None:
        self._view = view
        self._mirror = mirror
        self._clock = clock
        self._destinations = destinations
        self.counters = destinations.counters
        self.queues_with_mqtt_keys: set[str] = set()
        """The stored names of the queues that recently forwarded a record with a mistaken routing key.

        Such a key has slashes, like an MQTT topic, and would match more bindings with dots instead.
        """
        self._retry_end_and_error_by_queue: dict[str, tuple[float, str]] = {}
        """The retries of delayed messages, by the stored name of the queue that holds them.

        Each value has the monotonic time in milliseconds until which the queue counts as retrying, and the
        message of the last error.
        """

    def why_retrying(self, stored_name: str) -> str:
        """Return the error for which a delay queue is retrying some of its messages, or "" if none."""
        until_ms, retry_reason = self._retry_end_and_error_by_queue.get(stored_name, (0, ""))
        return retry_reason if self._clock.monotonic_ms() < until_ms else ""

    def _record_retry(self, stored_name: str, error: StreamlogError, pause_ms: int) -> None:
        if stored_name not in self._retry_end_and_error_by_queue:
            self._retry_end_and_error_by_queue = {
                name: expiry_and_reason
                for name, expiry_and_reason in self._retry_end_and_error_by_queue.items()
                if self.why_retrying(name)
            }
        until_ms = self._clock.monotonic_ms() + pause_ms + RETRY_S * 1_000
        previous_until_ms, _ = self._retry_end_and_error_by_queue.get(stored_name, (0, ""))
        self._retry_end_and_error_by_queue[stored_name] = (
            max(until_ms, previous_until_ms),
            error.message,
        )

    async def forward(
        self,
        queue: CatalogQueue,
        records_and_reasons: Sequence[tuple[Record, str]],
        report_problem: Callable[[StreamlogError], None],
    ) -> None:
        """Route and store records, and return once each is stored or can never be stored.

        Each record comes with the reason why it leaves its queue. This waits while a queue is full or
        a topic is missing, and passes that error to `report_problem`. Raises StreamlogError if nothing was
        sent.
        """
        await asyncio.sleep(0)
        await self._destinations.changes.wait_until(
            lambda: self._destinations.unstored_bytes.may_take(queue.owner)
        )
        topology = await self._mirror.wait_until_current()
        is_delay_queue = queue.name.startswith(DELAY_PREFIX)

        async def store_until_done(destination: CatalogBinding, records: list[bytes]) -> None:
            while records:
                refusals = await self._destinations.store(destination, records, queue.owner)
                retry_indexes = [
                    index for index, error in refusals.items() if is_transient_refusal(error)
                ]
                if records := [records[index] for index in sorted(retry_indexes)]:
                    report_problem(refusals[retry_indexes[0]])
                    await asyncio.sleep(RETRY_S)
                    with suppress(StreamlogError):
                        records = (
                            records
                            if is_delay_queue
                            or destination in self._route_batch(queue, records_and_reasons)
                            else []
                        )

        if is_delay_queue:
            current_queue = topology.queues.get(queue.key, queue)
            due_records = [record for record, _ in records_and_reasons]
            retry_records = await send_due_messages(
                self._view,
                topology,
                self._destinations,
                current_queue,
                due_records,
                partial(self._record_retry, queue.stored_name),
            )
            await store_until_done(
                CatalogBinding(queue.vhost, "", DELAY, queue.name), retry_records
            )
            return
        if not queue.forward_to and has_own_dead_letter_queue(
            queue.name, queue_options(queue.arguments)
        ):
            await self._store_in_dead_letter_queue(queue, records_and_reasons, report_problem)
            return
        await asyncio.gather(
            *(
                store_until_done(*destination_and_records)
                for destination_and_records in self._route_batch(queue, records_and_reasons).items()
            )
        )

    async def _store_in_dead_letter_queue(
        self,
        queue: CatalogQueue,
        records_and_reasons: Sequence[tuple[Record, str]],
        report_problem: Callable[[StreamlogError], None],
    ) -> None:
        """Store dead letters in their queue's own dead-letter queue, and retry until all are stored."""
        options = queue_options(queue.arguments)
        now_ms = self._clock.wall_ms()
        records = []
        destination = CatalogBinding(queue.vhost, "", QUEUE, options.dead_letter_routing_key or "")
        options = options._replace(dead_letter_routing_key=None)  # The key and headers stay.
        for record, reason in records_and_reasons:
            message, _ = make_dead_letter(
                Envelope.from_record(record), queue.name, options, reason, now_ms
            )
            records.append(message.serialize_record(record.value))
        while records:
            self._mirror.topology.require_queue(destination.vhost, destination.destination)
            refusals = await self._destinations.store(destination, records, queue.owner)
            # A queue that is deleted meanwhile refuses nothing.
            (await self._mirror.wait_until_current()).require_queue(
                destination.vhost, destination.destination
            )
            if records := [records[index] for index in sorted(refusals)]:
                report_problem(refusals[min(refusals)])
                await asyncio.sleep(RETRY_S)

    def dead_letter_overflow(self, queue: CatalogQueue, records: Sequence[Record]) -> None:
        """Try once to send the messages that a full queue has refused to its dead-letter exchange."""
        has_exchange = queue_options(queue.arguments).dead_letter_exchange is not None
        if has_exchange and self._destinations.unstored_bytes.may_take(queue.owner):
            with suppress(StreamlogError):
                for destination, batch in self._route_batch(
                    queue, [(record, MAX_LENGTH_REACHED) for record in records]
                ).items():
                    self._destinations.put(destination, batch, queue.owner, lambda _: None)

    def _route_batch(
        self, queue: CatalogQueue, records_and_reasons: Sequence[tuple[Record, str]]
    ) -> dict[CatalogBinding, list[bytes]]:
        """Route records with the permissions of the queue's owner, and return them by destination."""
        topology = self._mirror.topology
        options = queue_options(queue.arguments)
        queue = topology.queues.get(queue.key, queue)  # The queue may have another owner by now.
        start_exchange = queue.forward_to or options.dead_letter_exchange or ""
        if queue.source_topic:
            check_owner_permission(self._view, queue, "take from", TOPIC, queue.source_topic)
        elif not queue.forward_to:
            check_owner_permission(self._view, queue, "take from", QUEUE, queue.name)
        if start_exchange and (queue.source_topic or not queue.forward_to):
            check_owner_permission(self._view, queue, "send to", EXCHANGE, start_exchange)
        records_by_destination: dict[CatalogBinding, list[bytes]] = {}
        bindings_to_check: dict[CatalogBinding, None] = {}
        for record, reason in records_and_reasons:
            message = Envelope.from_record(record)
            visited_queue_names = list[str]()
            message.properties.pop("retain", None)  # An old message must not replace a newer one.
            if reason == FORWARDED:
                message = _forwarded_envelope(message, queue)
            else:
                now_ms = self._clock.wall_ms()
                message, visited_queue_names = make_dead_letter(
                    message, queue.name, options, reason, now_ms
                )
            try:
                check_forwarded_keys_allowed(self._view, topology, queue, message, start_exchange)
            except StreamlogError as error:
                if not queue.source_topic:
                    raise
                # The record stays in its topic, and must not hold up the records after it.
                self._destinations.report_refusal(
                    CatalogBinding(queue.vhost, "", EXCHANGE, start_exchange), 1, error
                )
                continue
            if (
                queue.source_topic
                and start_exchange == TOPIC_EXCHANGE
                and "/" in message.routing_key
            ):
                self._detect_mqtt_style_key(queue, message.routing_key)
            visited_names_by_kind = {QUEUE: visited_queue_names, TOPIC: _source_topics_of(message)}
            encoded_record = message.serialize_record(record.value)
            for binding in route_message(topology, queue.vhost, message, start_exchange):
                if binding.destination not in visited_names_by_kind.get(binding.kind, ()):
                    bindings_to_check[binding] = None
                    records_by_destination.setdefault(binding.destination_only(), []).append(
                        encoded_record
                    )
        for binding in bindings_to_check:
            if binding.kind == TOPIC:
                check_bindable_topic(binding.destination)
            if binding.kind == TOPIC or not binding.source:
                owned_entry: CatalogQueue | CatalogBinding = binding if binding.source else queue
                check_owner_permission(
                    self._view, owned_entry, "send to", binding.kind, binding.destination
                )
        return records_by_destination

    def _detect_mqtt_style_key(self, queue: CatalogQueue, key: str) -> None:
        """Add the queue to `queues_with_mqtt_keys` if it forwards a key that looks like an MQTT topic.

        That is the case if the key would match more bindings with its slashes converted to dots.
        """
        matcher = self._mirror.topology.matchers.get((queue.vhost, TOPIC_EXCHANGE))
        if matcher is None or (name := queue.stored_name) in self.queues_with_mqtt_keys:
            return
        with suppress(StreamlogError):
            if {*matcher.match(key_of_topic(key), {})} - {*matcher.match(key, {})}:
                self.queues_with_mqtt_keys.add(name)
                asyncio.get_running_loop().call_later(
                    KEY_WARNING_S, self.queues_with_mqtt_keys.discard, name
                )


def _forwarded_envelope(message: Envelope, queue: CatalogQueue) -> Envelope:
    headers = dict(message.headers or {})
    if not queue.source_topic:  # RabbitMQ's plugin also marks a served delay by negating it.
        return replace(
            message, headers={**headers, DELAY_HEADER: -(requested_delay_ms(headers) % (1 << 62))}
        )
    headers[SOURCE_TOPICS_HEADER] = ",".join([*_source_topics_of(message), queue.source_topic])
    return replace(message, exchange=queue.forward_to, headers=headers)


def _source_topics_of(message: Envelope) -> list[str]:
    header_value = (message.headers or {}).get(SOURCE_TOPICS_HEADER)
    return header_value.split(",") if isinstance(header_value, str) else []
