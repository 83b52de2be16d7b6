"""Schedules messages under numbers by which they can be cancelled.

They wait in the same schedule as their user's delayed messages (`streamlog.messaging.delays`). A
message's id in that schedule consists of its number and its address. So no node has to remember a
number, and a permission for one address cannot cancel the messages for another.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from hashlib import sha256
from typing import Final

from streamlog.messaging.catalog.router import DELAY
from streamlog.messaging.definitions import Definitions
from streamlog.messaging.endpoints import Endpoints
from streamlog.messaging.flow import Flow
from streamlog.messaging.publisher import Publisher
from streamlog.messaging.waiting import retrying
from streamlog.model.access.rules import Usage
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.entries import Binding
from streamlog.model.messaging.envelope import Envelope
from streamlog.v1.record_pb2 import Record

SCHEDULED_MAX: Final = 5_000
"""The most messages that one call schedules or cancels."""
STEP: Final = 100
_NUMBER_BITS: Final = 52
"""The random bits in a scheduled message's number.

Such a number is above every real sequence number, and is still exact as a floating-point number.
"""


class Schedules:
    """Schedules and cancels messages for one Service Bus connection. Its methods raise StreamlogError."""

    def __init__(self, session: Definitions, flow: Flow) -> None:
        self._core, self._guard, self._vhost = session.core, session.guard, session.vhost
        self._flow, self._endpoints = flow, Endpoints(session)
        self._publisher = Publisher(session, flow, lambda *_: None)
        self._queue = names.delay_queue_name(self._guard.user)

    async def schedule(self, messages: Sequence[tuple[Envelope, bytes]]) -> list[int]:
        """Store messages until their `delay_ms` has passed, and return their numbers.

        If one is refused, the others are cancelled unless they are already due.
        """
        _check_count(len(messages))
        addresses = [Address(each.exchange, each.routing_key) for each, _ in messages]
        for address in dict.fromkeys(addresses):
            await self._endpoints.prepare(address, is_delayed=True)
        await self._flow.until_may_publish()
        numbers = [
            1 << _NUMBER_BITS | self._core.random.getrandbits(_NUMBER_BITS) for _ in messages
        ]
        ids, records = list(map(_id_of, addresses, numbers)), list[bytes]()
        for id_, (message, body) in zip(ids, messages, strict=True):
            records.append(self._record(id_, message, body))
            if not len(records) % STEP:
                await asyncio.sleep(0)
        self._guard.charge(Usage.PRODUCE, sum(map(len, records)))
        self._core.destinations.counters["published"] += len(records)
        to, destinations = Binding(self._vhost, "", DELAY, self._queue), self._core.destinations
        for at in range(0, len(records), STEP):
            if refusals := await destinations.store(to, records[at : at + STEP], self._guard.user):
                await self._cancel_in(self._queue, ids[: at + STEP])
                raise refusals[min(refusals)]
        return numbers

    def _record(self, id_: str, message: Envelope, body: bytes) -> bytes:
        self._publisher.destinations_of(message)
        delay = {"delay_ms": max(1, message.properties.get("delay_ms", 0))}
        message = self._publisher.prepared(replace(message, properties=message.properties | delay))
        return message.record(body) + Record(record_id=id_.encode()).SerializeToString()

    async def cancel(self, address: Address, numbers: Sequence[int]) -> list[bool]:
        """Cancel messages of any user, and return for each whether it will never be sent.

        This needs the permission to send to the address, and may be repeated for five minutes.
        """
        _check_count(len(numbers))
        await self._endpoints.prepare(address._replace(creates_queue=False))
        queues = [
            name
            for vhost, name in self._core.mirror.topology.queues
            if name.startswith(names.DELAY_PREFIX) and vhost == self._vhost
        ]
        ids, cancelled = [_id_of(address, each) for each in numbers], set[str]()
        for queue in sorted(queues, key=lambda name: name != self._queue):
            if left := [each for each in ids if each not in cancelled]:
                await self._guard.wait(Usage.CALL, 1)
                cancelled |= await self._cancel_in(queue, left)
        return [each in cancelled for each in ids]

    async def _cancel_in(self, queue: str, ids: Sequence[str]) -> set[str]:
        topic, cancelled, errors = names.stored_name(self._vhost, queue), set[str](), []

        async def cancel(id_: str) -> None:
            try:
                if await retrying(partial(self._core.cancel_scheduled, topic, id_)):
                    cancelled.add(id_)
            except StreamlogError as error:
                if error.reason is not Reason.UNKNOWN_TOPIC:
                    errors.append(error)

        for at in range(0, len(ids), STEP):
            await asyncio.gather(*map(cancel, ids[at : at + STEP]))
            if errors:
                raise errors[0]
        return cancelled


def _id_of(address: Address, number: int) -> str:
    address_text = ascii((address.exchange, address.key))
    return f"{number:d}.{sha256(address_text.encode()).hexdigest()[:32]}"


def _check_count(count: int) -> None:
    if count > SCHEDULED_MAX:
        why = f"the request names {count:,} scheduled messages, and the limit is {SCHEDULED_MAX:,}"
        raise StreamlogError(Reason.INVALID_REQUEST, why)
