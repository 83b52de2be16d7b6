"""This module is a client of AMQP 1.0 with one session, which behaves much as Qpid JMS does."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import count
from typing import Any, ClassVar, Final

from jepsen_like.sim.messaging.evidence import LOG, TO_LOG
from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.load import Load
from jepsen_like.sim.protocols.wire.client import GivenUp, QueueClient
from streamlog.protocols.amqp1.errors import Amqp1Condition
from streamlog.protocols.amqp1.frames import (
    AMQP_HEADER,
    SASL_HEADER,
    Composite,
    build_composite,
    decode_frame,
    encode_frame,
)
from streamlog.protocols.amqp1.sections import DATA, VALUE, MessageSections
from streamlog.protocols.amqp1.values import Amqp1ValueReader, DescribedValue, encode

_TEMPORARY_SASL_CODE: Final = 4
_WINDOWS: Final = {"next_outgoing_id": 0, "incoming_window": 1 << 30, "outgoing_window": 1 << 30}
_ADDRESSES: Final = {seen.NEWS: f"topic://{seen.NEWS}", LOG: f"/queues/{TO_LOG}"}
_STATES: Final = {
    "acknowledged": build_composite("accepted"),
    "returned": build_composite("modified", delivery_failed=True),
    "released": build_composite("released"),
}


class Amqp1Client(QueueClient[Composite]):
    """A transfer from the node has two more attributes, its `sections` and its decoded `body`."""

    protocol, listener, service = "JMS", "amqp", "AMQP"
    addresses: ClassVar[tuple[str, ...]] = (
        seen.WORK,
        seen.LIST,
        seen.ORDERS,
        seen.CARTS,
        seen.NEWS,
    )
    outcomes: ClassVar[tuple[seen.Outcome, ...]] = ("returned", "released")
    keeps_after_rollback = False
    _mechanism = "PLAIN"
    _harmless: ClassVar[tuple[Amqp1Condition, ...]] = ()
    """The conditions that a client may get even without a fault."""

    def __init__(self, load: Load, role: str) -> None:
        super().__init__(load, role)
        self._handles, self._ids = count(), count()
        self._senders: dict[str, int] = {}
        self._received: Counter[int] = Counter()
        """The number of transfers from the node, by the handle of their link."""
        self._consumer, self._prefetch, self._transaction = -1, 0, b""

    async def open(self) -> None:
        response = f"\0\0{self.load.secret}".encode()
        init = encode_frame(0, "sasl-init", mechanism=self._mechanism, response=response)
        await self._write(SASL_HEADER, init)
        if code := (await self._expect("sasl-outcome")).code:
            self.refused(f"SASL code {code}", is_temporary=code == _TEMPORARY_SASL_CODE)
        opening = encode_frame(0, "open", container_id="simulated")
        await self._write(AMQP_HEADER, opening, encode_frame(0, "begin", **_WINDOWS))
        await self._expect("begin")

    async def send(self, messages: Sequence[seen.Message]) -> None:
        handle = await self._sender(messages[0].address)
        waiting = {next(self._ids): each for each in messages}
        await self._write(*(transfer(handle, n, encoded(each)) for n, each in waiting.items()))
        while waiting:
            answer = await self._expect("disposition")
            self._check_accepted(answer.state)
            for delivery_id in range(answer.first, answer.last + 1):
                self.confirmed(waiting.pop(delivery_id))

    async def consume(self, queue: str, prefetch: int) -> None:
        self._queue, self._prefetch = queue, prefetch
        self._consumer = (
            await self._attach(source=build_composite("source", address=queue))
        ).handle

    async def receive(self) -> seen.Delivery:
        if not self._inbox:
            await self._allow(self._consumer, self._prefetch)
        return await super().receive()

    async def settle(self, delivery: seen.Delivery) -> None:
        if self.rng.random() < 0.4:
            await self._write(_disposition(delivery, settled=True))
        else:
            await self._settle_and_wait(delivery)

    async def _settle_and_wait(self, delivery: seen.Delivery) -> None:
        await self._write(_disposition(delivery, settled=False))
        if (state := (await self._expect("disposition")).state).kind == "rejected":
            self._failed(state.error)
        self.committed(delivery)

    # Transactions.

    async def prepare(self, delivery: seen.Delivery, results: Sequence[seen.Message]) -> None:
        handles = [await self._sender(each.address) for each in results]
        self._transaction = txn_id = (await self._coordinate(build_composite("declare"))).txn_id
        state = build_composite("transactional-state", txn_id=txn_id)
        for handle, each in zip(handles, results, strict=True):
            await self._write(transfer(handle, next(self._ids), encoded(each), state=state))
        state = build_composite(
            "transactional-state", txn_id=txn_id, outcome=_STATES["acknowledged"]
        )
        await self._write(_disposition(delivery, settled=True, state=state))

    async def commit(self, transaction: seen.Transaction) -> None:
        state = await self._coordinate(
            build_composite("discharge", txn_id=self._transaction, fail=False)
        )
        transaction.answer = "committed" if state.kind == "accepted" else "refused"
        if state.kind != "accepted":
            raise GivenUp(state.error.description)

    async def roll_back(self) -> None:
        discharge = build_composite("discharge", txn_id=self._transaction, fail=True)
        self._check_accepted(await self._coordinate(discharge))

    async def _coordinate(self, command: DescribedValue) -> Any:
        if "" not in self._senders:
            self._senders[""] = (await self._attach(target=build_composite("coordinator"))).handle
        return await self._deliver(self._senders[""], encode(DescribedValue(VALUE, command)))

    # Links.

    async def _attach(self, **fields: Any) -> Composite:
        handle, is_receiver = next(self._handles), "source" in fields
        fields |= {"name": f"link{handle}", "handle": handle, "is_receiver": is_receiver}
        await self._write(encode_frame(0, "attach", **fields))
        answer = await self._expect("attach")
        if (answer.source if is_receiver else answer.target) is None:
            await self._expect("detach")  # It has the reason for the refusal.
        return answer

    async def _sender(self, address: str) -> int:
        if address not in self._senders:
            target = build_composite("target", address=_ADDRESSES.get(address, address))
            self._senders[address] = (await self._attach(target=target)).handle
        return self._senders[address]

    async def _allow(self, handle: int, credit: int) -> None:
        link = {"handle": handle, "delivery_count": self._received[handle], "link_credit": credit}
        known = self._received.total()
        await self._write(encode_frame(0, "flow", next_incoming_id=known, **_WINDOWS, **link))

    async def _deliver(self, handle: int, data: bytes, **fields: Any) -> Any:
        """Send one transfer, and return its outcome."""
        await self._write(transfer(handle, delivery_id := next(self._ids), data, **fields))
        while (answer := await self._expect("disposition")).first != delivery_id:
            pass
        return answer.state

    # Frames from the node.

    def _check_accepted(self, state: Composite) -> None:
        if state.kind == "rejected":
            self._failed(state.error)
        if state.kind != "accepted":
            self.refused(f"the outcome is {state.kind}", is_temporary=False)

    def _failed(self, error: Composite) -> None:
        condition, why = Amqp1Condition(error.condition), f"{error.condition}: {error.description}"
        if condition in self._harmless:
            self.load.counts[condition.name.lower().replace("_", " ")] += 1
            raise GivenUp(why)
        is_temporary = condition in (Amqp1Condition.CONNECTION_FORCED, Amqp1Condition.SERVER_BUSY)
        self.refused(why, is_temporary=is_temporary)

    async def _expect(self, kind: str) -> Composite:
        while (frame := await self._next()).kind != kind:
            pass
        return frame

    async def _next(self) -> Composite:
        frame = await self._read()
        if frame.kind == "transfer":
            self._received[frame.handle] += 1
            if frame.handle == self._consumer:
                body = frame.body.encode() if isinstance(frame.body, str) else frame.body
                tag, is_marked = str(frame.delivery_id), bool(frame.sections.header.delivery_count)
                self._inbox.append(self.arrived(self._queue, body, tag, is_marked))
        elif frame.kind in ("detach", "end", "close") and frame.error:
            self._failed(frame.error)
        return frame

    def _take(self, buffer: bytearray) -> Composite | None:
        if buffer.startswith((AMQP_HEADER, SASL_HEADER)):
            del buffer[: len(AMQP_HEADER)]
        if len(buffer) < (size := max(8, int.from_bytes(buffer[:4]))):
            return None
        _, frame, payload = decode_frame(bytes(buffer[:size]))
        del buffer[:size]
        if frame and frame.kind == "transfer":  # Each message fits into one frame.
            frame.sections = MessageSections(payload)
            frame.body = Amqp1ValueReader(payload, frame.sections.body[0].value_at).read_value()
        return frame


def encoded(message: seen.Message) -> bytes:
    """Return a message whose body is text or bytes, depending on its number."""
    is_text = message.number % 2
    body = (
        DescribedValue(VALUE, message.body.decode())
        if is_text
        else DescribedValue(DATA, message.body)
    )
    return encode(build_composite("properties", group_id=message.session or None)) + encode(body)


def transfer(handle: int, delivery_id: int, data: bytes, **fields: Any) -> bytes:
    """Return the frame of an unsettled delivery."""
    return encode_frame(0, "transfer", data, handle=handle, delivery_id=delivery_id, **fields)


def _disposition(delivery: seen.Delivery, *, settled: bool, state: object = None) -> bytes:
    fields = {"first": int(delivery.tag), "state": state or _STATES[str(delivery.outcome)]}
    return encode_frame(0, "disposition", is_receiver=True, settled=settled, **fields)
