"""This module is a client of Service Bus, which uses peek-lock and sessions as Azure's SDKs do."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.wire.amqp1 import Amqp1Client, encoded, transfer
from streamlog.protocols.amqp1.errors import Amqp1Condition
from streamlog.protocols.amqp1.frames import Composite, build_composite, encode_frame
from streamlog.protocols.amqp1.sections import APPLICATION_PROPERTIES, DATA, VALUE
from streamlog.protocols.amqp1.values import DescribedValue, encode
from streamlog.protocols.servicebus.messages import BATCH_FORMAT
from streamlog.protocols.servicebus.requests import CBS_ADDRESS, MANAGEMENT_SUFFIX
from streamlog.protocols.servicebus.sessions import SESSION_FILTER


class ServiceBusClient(Amqp1Client):
    """Every settlement waits for its answer. The protocol has no transactions."""

    protocol, listener, service = "Service Bus", "servicebus", "SERVICEBUS"
    addresses = (seen.WORK, seen.LIST, seen.ORDERS, seen.CARTS)
    outcomes = ("returned",)
    _mechanism = "MSSBCBS"
    _harmless = (
        Amqp1Condition.MESSAGE_LOCK_LOST,
        Amqp1Condition.SESSION_LOCK_LOST,
        Amqp1Condition.SESSION_CANNOT_BE_LOCKED,
        Amqp1Condition.TIMEOUT,
    )

    async def open(self) -> None:
        await super().open()
        await self._request(CBS_ADDRESS, "put-token", self.load.secret)

    async def send(self, messages: Sequence[seen.Message]) -> None:
        if len(messages) == 1 or self.rng.random() < 0.3:
            await super().send(messages)
            return
        handle = await self._sender(messages[0].address)
        batch = seen.Transaction(list(messages), asked=self.note("sends them as a batch"))
        self.evidence.transactions.append(batch)
        data = b"".join(encode(DescribedValue(DATA, encoded(each))) for each in messages)
        self._check_accepted(await self._deliver(handle, data, message_format=BATCH_FORMAT))
        batch.answer = "committed"
        for each in messages:
            self.confirmed(each)

    async def settle(self, delivery: seen.Delivery) -> None:
        delivery.needs_lock = True
        await self._settle_and_wait(delivery)

    async def accept(self, session: str | None, prefetch: int) -> str:
        """Lock a session of CARTS, or wait for the next available one. Return its id."""
        self._queue, self._prefetch = seen.CARTS, prefetch
        source = build_composite("source", address=seen.CARTS, filter={SESSION_FILTER: session})
        answer = await self._attach(source=source)
        self._consumer = answer.handle
        return str(answer.source.filter[SESSION_FILTER])

    async def leave(self) -> None:
        """Close the receiver, which releases its session and its unsettled messages."""
        moment = self.note("leaves its session")
        await self._write(encode_frame(0, "detach", handle=self._consumer, closed=True))
        try:
            await self._expect("detach")
        finally:
            while self._inbox:
                unsettled = self._inbox.pop()
                unsettled.outcome, unsettled.settled = "released", moment

    async def manage(self, operation: str, arguments: dict[str, object]) -> Any:
        """Send a request about CARTS, and return the body of its response."""
        return await self._request(
            seen.CARTS + MANAGEMENT_SUFFIX, f"com.microsoft:{operation}", arguments
        )

    async def _request(self, address: str, operation: str, body: object) -> Any:
        if address not in self._senders:
            answer = await self._attach(source=build_composite("source", address=address))
            await self._allow(answer.handle, 10_000)
        handle = await self._sender(address)
        parts = (
            DescribedValue(APPLICATION_PROPERTIES, {"operation": operation}),
            DescribedValue(VALUE, body),
        )
        data = b"".join(map(encode, parts))
        await self._write(transfer(handle, next(self._ids), data, settled=True))
        while (response := await self._expect("transfer")).handle == self._consumer:
            pass
        status = response.sections.map_sections[APPLICATION_PROPERTIES]
        if condition := status.get("errorCondition"):
            self._failed(Composite(condition=condition, description=status))
        return response.body
