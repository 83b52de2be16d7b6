"""Routes a user's delayed messages once they are due, each through the exchange it was published to.

All delayed messages of a user share one queue, so a message must never block it. If a destination
cannot take a message now, or its user may not send it now, the message is delayed again for that
destination alone.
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
"""The longest pause before a delayed message is retried for a destination that refused it.

The first pause is FIRST_PAUSE_MS, and each further one is twice as long as the one before.
"""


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
        previous_delay_ms = message.properties.pop("delay_ms", 0)
        message.properties.pop("retain", None)
        retry_destination_label = (message.headers or {}).pop(RETRY_DESTINATION_HEADER, None)
        pause_ms = min(
            max(2 * previous_delay_ms if retry_destination_label else 0, FIRST_PAUSE_MS),
            PAUSE_MS_MAX,
        )
        return cls(message, record.value, pause_ms), retry_destination_label

    def retry_record(self, destination: CatalogBinding) -> bytes:
        """Return the serialized record that schedules another attempt for one destination."""
        headers = {
            **(self.message.headers or {}),
            RETRY_DESTINATION_HEADER: destination.destination_label,
        }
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
    messages_by_destination = dict[CatalogBinding, list[_DueMessage]]()
    retry_records = list[bytes]()

    def retry(due_message: _DueMessage, destination: CatalogBinding, error: StreamlogError) -> None:
        retry_records.append(due_message.retry_record(destination))
        on_retry(error, due_message.pause_ms)

    for due_message, retry_destination_label in map(_DueMessage.from_record, records):
        for destination in route_message(
            topology, queue.vhost, due_message.message, due_message.message.exchange
        ):
            if retry_destination_label in (None, destination.destination_label):
                try:
                    _check_owner_may_send(view, topology, queue, due_message.message, destination)
                    messages_by_destination.setdefault(destination.destination_only(), []).append(
                        due_message
                    )
                except StreamlogError as error:
                    destinations.report_refusal(destination, 1, error)
                    retry(due_message, destination, error)

    async def store(destination: CatalogBinding, batch: list[_DueMessage]) -> None:
        encoded_records = [
            due_message.message.serialize_record(due_message.body) for due_message in batch
        ]
        refusals = await destinations.store(destination, encoded_records, queue.owner)
        for index in sorted(refusals):
            if is_transient_refusal(refusals[index]):
                retry(batch[index], destination, refusals[index])

    await asyncio.gather(
        *(
            store(*destination_and_batch)
            for destination_and_batch in messages_by_destination.items()
        )
    )
    return retry_records


def _check_owner_may_send(
    view: ClusterView,
    topology: Topology,
    queue: CatalogQueue,
    message: Envelope,
    destination: CatalogBinding,
) -> None:
    if (start_exchange := message.exchange) == TOPIC_EXCHANGE:
        for key in routing_keys_of(message):
            check_owner_permission(view, queue, "send to", ROUTING_KEY, key)
    elif start_exchange:
        check_owner_permission(view, queue, "send to", EXCHANGE, start_exchange)
    else:
        check_owner_permission(view, queue, "send to", destination.kind, destination.destination)
    check_forwarded_keys_allowed(view, topology, queue, message, start_exchange)
    check_destination(view, destination)
