"""Routes a user's delayed messages when they are due, each from its own exchange.

All delayed messages of a user share one queue, so a message must never block it. If a destination
cannot take a message now, or its user may not send it now, it is delayed again for that destination
alone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from streamlog.cluster.view import ClusterView
from streamlog.messaging.catalog.router import route_message, routing_keys_of
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.guard import (
    ROUTING_KEY,
    check_destination,
    check_forwarded_keys_allowed,
    check_owner_permission,
)
from streamlog.messaging.transport.destinations import DestinationWriters
from streamlog.messaging.transport.writers import is_transient_refusal
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import EXCHANGE, CatalogBinding, CatalogQueue
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.v1.record_pb2 import Record

RETRY_DESTINATION_HEADER: Final = "streamlog.retry_for"
"""The header that names the only destination for which a message is retried, as KIND:NAME."""
FIRST_PAUSE_MS: Final = 1_000
PAUSE_MS_MAX: Final = 300_000
"""The first and the longest pause before a retry. Each pause is twice the one before."""


class _DueMessage(NamedTuple):
    """A message whose delay has passed, with the time to wait before a retry if sending it fails."""

    message: Envelope
    body: bytes
    pause_ms: int

    @classmethod
    def from_record(cls, record: Record) -> tuple[_DueMessage, object]:
        """Decode a delayed message from its record, and remove its delay.

        If the record is a retry, also return the label of the one destination that it is for, or else
        None.
        """
        message = Envelope.from_record(record)
        waited_ms = message.properties.pop("delay_ms", 0)
        message.properties.pop("retain", None)
        only = (message.headers or {}).pop(RETRY_DESTINATION_HEADER, None)
        pause_ms = min(max(2 * waited_ms if only else 0, FIRST_PAUSE_MS), PAUSE_MS_MAX)
        return cls(message, record.value, pause_ms), only

    def retry_record(self, to: CatalogBinding) -> bytes:
        """Return the serialized record that schedules another attempt for one destination."""
        headers = {**(self.message.headers or {}), RETRY_DESTINATION_HEADER: to.destination_label}
        properties = {**self.message.properties, "delay_ms": self.pause_ms}
        return replace(self.message, properties=properties, headers=headers).serialize_record(
            self.body
        )


async def send_due_messages(
    view: ClusterView,
    topology: Topology,
    destinations: DestinationWriters,
    queue: CatalogQueue,
    records: Sequence[Record],
    on_retry: Callable[[StreamlogError, int], None],
) -> list[bytes]:
    """Route the messages whose delay has passed, and try once to store them in their destinations.

    Return the serialized records that must be delayed again for a retry. `on_retry` gets the error and
    the pause in milliseconds for each such record.
    """
    batches = dict[CatalogBinding, list[_DueMessage]]()
    again = list[bytes]()

    def retry(due: _DueMessage, to: CatalogBinding, error: StreamlogError) -> None:
        again.append(due.retry_record(to))
        on_retry(error, due.pause_ms)

    for due, only in map(_DueMessage.from_record, records):
        for to in route_message(topology, queue.vhost, due.message, due.message.exchange):
            if only in (None, to.destination_label):
                try:
                    _check_owner_may_send(view, topology, queue, due.message, to)
                    batches.setdefault(to.destination_only(), []).append(due)
                except StreamlogError as error:
                    destinations.report_refusal(to, 1, error)
                    retry(due, to, error)

    async def store(to: CatalogBinding, batch: list[_DueMessage]) -> None:
        encoded = [each.message.serialize_record(each.body) for each in batch]
        refusals = await destinations.store(to, encoded, queue.owner)
        for index in sorted(refusals):
            if is_transient_refusal(refusals[index]):
                retry(batch[index], to, refusals[index])

    await asyncio.gather(*(store(*each) for each in batches.items()))
    return again


def _check_owner_may_send(
    view: ClusterView,
    topology: Topology,
    queue: CatalogQueue,
    message: Envelope,
    to: CatalogBinding,
) -> None:
    if (start := message.exchange) == TOPIC_EXCHANGE:
        for key in routing_keys_of(message):
            check_owner_permission(view, queue, "send to", ROUTING_KEY, key)
    elif start:
        check_owner_permission(view, queue, "send to", EXCHANGE, start)
    else:
        check_owner_permission(view, queue, "send to", to.kind, to.destination)
    check_forwarded_keys_allowed(view, topology, queue, message, start)
    check_destination(view, to)
