"""Stores the messages of a transaction, so that no failure leaves only some of them.

Messages that fit into one batch of one queue are stored as that batch. Any others are committed at
the hub in one step, and the hub then forwards them as it does MQTT's QoS 2 messages.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from streamlog.messaging.channel import Channel
from streamlog.messaging.guard import check_destination
from streamlog.messaging.hub.rows import ROW_BYTES
from streamlog.messaging.outlets import BATCH_BYTES, BATCH_RECORDS
from streamlog.messaging.v1 import hub_pb2 as pb
from streamlog.messaging.waiting import retrying
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import QUEUE, Binding
from streamlog.model.messaging.envelope import Envelope
from streamlog.serving.error_mapping import from_proto

BUNDLE_BYTES_MAX: Final = 32 << 20
"""Each message counts once for each of its destinations, with ROW_BYTES more."""


class Bundle:
    """The routed messages of one commit. Its methods raise StreamlogError."""

    def __init__(self, channel: Channel) -> None:
        self._publisher, self._session = channel.publisher, channel.session
        self._destinations = channel.session.core.destinations
        self._told, self._places = pb.Commit(), dict[tuple[str, str], int]()
        self._size_bytes = 0

    def add(self, envelope: Envelope, body: bytes) -> None:
        """Route a message, which needs `Flow.may_publish`. Nothing is stored yet."""
        record, places = self._publisher.prepared(envelope).record(body), self._places
        bindings = self._publisher.destinations_of(envelope)
        for each in bindings:
            check_destination(self._session.core.view, each)
        self._size_bytes += len(bindings) * (len(record) + ROW_BYTES)
        if self._size_bytes > BUNDLE_BYTES_MAX:
            why = f"the copies of a transaction's messages may have {BUNDLE_BYTES_MAX:,} bytes"
            raise StreamlogError(Reason.BATCH_TOO_LARGE, f"{why}; commit fewer at a time")
        self._session.guard.charge(Usage.PRODUCE, len(record))
        self._destinations.counters.update(published=1, unroutable=not bindings)
        if bindings:
            to = [places.setdefault(each[2:4], len(places)) for each in bindings]
            self._told.messages.add(record=record, destinations=to)

    async def store(self) -> None:
        """Return once every destination has its messages. A cancellation stores all or none."""
        count, kinds = len(self._told.messages), [kind for kind, _ in self._places]
        fits = kinds == [QUEUE] and count <= BATCH_RECORDS and self._told.ByteSize() <= BATCH_BYTES
        if not count:
            return
        await self._publisher.until_stored()  # The hub must not overtake earlier messages.
        is_one_batch = fits or count == len(kinds) == 1
        if refusal := await (self._as_one_batch() if is_one_batch else self._through_the_hub()):
            why = f"{refusal.message}; other messages of the transaction may have been stored"
            raise StreamlogError(refusal.reason, why)

    async def _as_one_batch(self) -> StreamlogError | None:
        to = Binding(self._session.vhost, "", *next(iter(self._places)))
        records = [each.record for each in self._told.messages]
        refusals = await self._destinations.store(to, records, self._session.guard.user)
        return next(iter(refusals.values()), None)

    async def _through_the_hub(self) -> StreamlogError | None:
        self._told.destinations.extend(":".join(each) for each in self._places)
        vhost, user = self._session.vhost, self._session.guard.user
        number = (await self._ask(pb.Operation(vhost=vhost, user=user, commit=self._told))).number
        try:
            await retrying(partial(self._ask, pb.Operation(collect=number)), None)
        except StreamlogError as refusal:
            return refusal
        return None

    async def _ask(self, operation: pb.Operation) -> pb.Result:
        answers: asyncio.Queue[pb.Result] = asyncio.Queue()
        destinations, held = self._destinations, (self._session.guard.user, operation.ByteSize())

        def answered(result: pb.Result) -> None:
            destinations.unstored.give(*held)
            destinations.changes.notify_soon()
            answers.put_nowait(result)

        destinations.unstored.take(*held)
        self._session.core.uplink.tell(operation, answered)
        if (result := await answers.get()).HasField("error"):
            raise from_proto(result.error)
        return result
