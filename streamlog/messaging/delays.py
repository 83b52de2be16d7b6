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
from streamlog.messaging.catalog.router import keys_of, route
from streamlog.messaging.catalog.topology import Topology
from streamlog.messaging.destinations import Destinations
from streamlog.messaging.guard import KEY, check_destination, check_owner, check_owner_route
from streamlog.messaging.outlets import may_pass
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.entries import EXCHANGE, Binding, Queue
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.v1.record_pb2 import Record

ONLY_HEADER: Final = "streamlog.retry_for"
"""The header that names the only destination for which a message is retried, as KIND:NAME."""
FIRST_PAUSE_MS: Final = 1_000
PAUSE_MS_MAX: Final = 300_000
"""The first and the longest pause before a retry. Each pause is twice the one before."""


class _Due(NamedTuple):
    """A delayed message that is due, with the pause that would precede its next attempt."""

    message: Envelope
    body: bytes
    pause_ms: int

    @classmethod
    def of(cls, record: Record) -> tuple[_Due, object]:
        """Return a record's message without its delay, and the only destination to retry, if any."""
        message = Envelope.of(record)
        waited_ms = message.properties.pop("delay_ms", 0)
        message.properties.pop("retain", None)
        only = (message.headers or {}).pop(ONLY_HEADER, None)
        pause_ms = min(max(2 * waited_ms if only else 0, FIRST_PAUSE_MS), PAUSE_MS_MAX)
        return cls(message, record.value, pause_ms), only

    def delayed_for(self, to: Binding) -> bytes:
        """Return the serialized record that schedules another attempt for one destination."""
        headers = {**(self.message.headers or {}), ONLY_HEADER: to.destination_label}
        properties = {**self.message.properties, "delay_ms": self.pause_ms}
        return replace(self.message, properties=properties, headers=headers).record(self.body)


async def send_due(
    view: ClusterView,
    topology: Topology,
    destinations: Destinations,
    queue: Queue,
    records: Sequence[Record],
    on_retry: Callable[[StreamlogError, int], None],
) -> list[bytes]:
    """Try once to store the messages, and return the records that must be delayed again.

    `on_retry` gets the reason and the pause in milliseconds for each such record.
    """
    parcels, again = dict[Binding, list[_Due]](), list[bytes]()

    def retry(due: _Due, to: Binding, error: StreamlogError) -> None:
        again.append(due.delayed_for(to))
        on_retry(error, due.pause_ms)

    for due, only in map(_Due.of, records):
        for to in route(topology, queue.vhost, due.message, due.message.exchange):
            if only in (None, to.destination_label):
                try:
                    _check(view, topology, queue, due.message, to)
                    parcels.setdefault(to.destination_only(), []).append(due)
                except StreamlogError as error:
                    destinations.refused(to, 1, error)
                    retry(due, to, error)

    async def store(to: Binding, parcel: list[_Due]) -> None:
        encoded = [each.message.record(each.body) for each in parcel]
        refusals = await destinations.store(to, encoded, queue.owner)
        for index in sorted(refusals):
            if may_pass(refusals[index]):
                retry(parcel[index], to, refusals[index])

    await asyncio.gather(*(store(*each) for each in parcels.items()))
    return again


def _check(
    view: ClusterView, topology: Topology, queue: Queue, message: Envelope, to: Binding
) -> None:
    if (start := message.exchange) == TOPIC_EXCHANGE:
        for key in keys_of(message):
            check_owner(view, queue, "send to", KEY, key)
    elif start:
        check_owner(view, queue, "send to", EXCHANGE, start)
    else:
        check_owner(view, queue, "send to", to.kind, to.destination)
    check_owner_route(view, topology, queue, message, start)
    check_destination(view, to)
