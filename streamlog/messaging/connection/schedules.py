"""Schedules Service Bus messages for later delivery, and gives each a number for cancelling it.

The messages wait in the same schedule as their user's delayed messages
(`streamlog.messaging.hosts.delays`). A message's id in that schedule consists of its number and its
address. So no node has to remember a number, and a permission for one address cannot cancel the
messages for another.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from hashlib import sha256
from typing import Final

from streamlog.messaging.catalog.router import DELAY
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.endpoints import ImplicitDestinations
from streamlog.messaging.connection.flow import FlowControl
from streamlog.messaging.connection.publisher import ChannelPublisher
from streamlog.messaging.waiting import retrying
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.addresses import Address
from streamlog.model.messaging.entries import CatalogBinding
from streamlog.model.messaging.envelope import Envelope
from streamlog.v1.record_pb2 import Record

SCHEDULED_MAX: Final = 5_000
"""The most messages that one call schedules or cancels."""
STEP_MESSAGES: Final = 100
_NUMBER_BITS: Final = 52
"""The random bits in a scheduled message's number.

Such a number is above every real sequence number, and is still exact as a floating-point number.
"""


class MessageScheduler:
    """Schedules and cancels messages for one Service Bus connection. Its methods raise StreamlogError."""

    def __init__(self, session: VirtualHostOperations, flow: FlowControl) -> None:
        self._core = session.core
        self._guard = session.guard
        self._vhost = session.vhost
        self._flow = flow
        self._implicit_destinations = ImplicitDestinations(session)
        self._publisher = ChannelPublisher(session, flow, lambda *_: None)
        self._delay_queue = names.delay_queue_name(self._guard.user)

    async def schedule(self, messages: Sequence[tuple[Envelope, bytes]]) -> list[int]:
        """Schedule each message for after its `delay_ms`, and return the numbers for cancelling them.

        If one message is refused, the others are cancelled unless they are already due.
        """
        _check_scheduled_message_count(len(messages))
        addresses = [Address(envelope.exchange, envelope.routing_key) for envelope, _ in messages]
        for address in dict.fromkeys(addresses):
            await self._implicit_destinations.prepare(address, is_delayed=True)
        await self._flow.wait_until_may_publish()
        schedule_numbers = [
            1 << _NUMBER_BITS | self._core.random.getrandbits(_NUMBER_BITS) for _ in messages
        ]
        schedule_ids = list(map(_schedule_id, addresses, schedule_numbers))
        records = list[bytes]()
        for schedule_id, (message, body) in zip(schedule_ids, messages, strict=True):
            records.append(self._scheduled_record(schedule_id, message, body))
            if not len(records) % STEP_MESSAGES:
                await asyncio.sleep(0)
        self._guard.charge_quota(QuotaKind.PRODUCE, sum(map(len, records)))
        self._core.destinations.counters["published"] += len(records)
        delay_destination = CatalogBinding(self._vhost, "", DELAY, self._delay_queue)
        destinations = self._core.destinations
        for chunk_start in range(0, len(records), STEP_MESSAGES):
            if refusals := await destinations.store(
                delay_destination,
                records[chunk_start : chunk_start + STEP_MESSAGES],
                self._guard.user,
            ):
                await self._cancel_in_queue(
                    self._delay_queue, schedule_ids[: chunk_start + STEP_MESSAGES]
                )
                raise refusals[min(refusals)]
        return schedule_numbers

    def _scheduled_record(self, schedule_id: str, message: Envelope, body: bytes) -> bytes:
        self._publisher.authorize_and_route(message)
        delay_property = {"delay_ms": max(1, message.properties.get("delay_ms", 0))}
        message = self._publisher.prepare_envelope(
            replace(message, properties=message.properties | delay_property)
        )
        return (
            message.serialize_record(body)
            + Record(record_id=schedule_id.encode()).SerializeToString()
        )

    async def cancel(self, address: Address, schedule_numbers: Sequence[int]) -> list[bool]:
        """Cancel scheduled messages by their numbers, whichever user has scheduled them.

        Return for each number whether its message is cancelled. The caller needs the permission to send
        to the address. A repeated call gives the same result for five minutes.
        """
        _check_scheduled_message_count(len(schedule_numbers))
        await self._implicit_destinations.prepare(address._replace(creates_queue=False))
        delay_queues = [
            name
            for vhost, name in self._core.mirror.topology.queues
            if name.startswith(names.DELAY_PREFIX) and vhost == self._vhost
        ]
        schedule_ids = [_schedule_id(address, number) for number in schedule_numbers]
        cancelled_ids = set[str]()
        for queue in sorted(delay_queues, key=lambda name: name != self._delay_queue):
            if remaining_ids := [
                schedule_id for schedule_id in schedule_ids if schedule_id not in cancelled_ids
            ]:
                await self._guard.wait_for_quota(QuotaKind.CALL, 1)
                cancelled_ids |= await self._cancel_in_queue(queue, remaining_ids)
        return [schedule_id in cancelled_ids for schedule_id in schedule_ids]

    async def _cancel_in_queue(self, queue: str, schedule_ids: Sequence[str]) -> set[str]:
        topic = names.stored_name(self._vhost, queue)
        cancelled_ids = set[str]()
        errors = []

        async def cancel(schedule_id: str) -> None:
            try:
                if await retrying(partial(self._core.cancel_scheduled, topic, schedule_id)):
                    cancelled_ids.add(schedule_id)
            except StreamlogError as error:
                if error.reason is not Reason.UNKNOWN_TOPIC:
                    errors.append(error)

        for chunk_start in range(0, len(schedule_ids), STEP_MESSAGES):
            await asyncio.gather(
                *map(cancel, schedule_ids[chunk_start : chunk_start + STEP_MESSAGES])
            )
            if errors:
                raise errors[0]
        return cancelled_ids


def _schedule_id(address: Address, schedule_number: int) -> str:
    address_text = ascii((address.exchange, address.key))
    return f"{schedule_number:d}.{sha256(address_text.encode()).hexdigest()[:32]}"


def _check_scheduled_message_count(message_count: int) -> None:
    if message_count > SCHEDULED_MAX:
        error_message = f"the request names {message_count:,} scheduled messages, and the limit is {SCHEDULED_MAX:,}"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
