"""This module is a client of AMQP 0-9-1 with one channel."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from jepsen_like.sim.messaging.evidence import LOG, TO_LOG
from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.load import Load
from jepsen_like.sim.protocols.wire.client import GivenUp, QueueClient
from streamlog.model.messaging.names import TOPIC_EXCHANGE
from streamlog.protocols.amqp.content import encode_content_frames
from streamlog.protocols.amqp.errors import AmqpReplyCode
from streamlog.protocols.amqp.methods import (
    FRAME_BYTES_MAX,
    FRAME_OVERHEAD,
    METHODS,
    PROTOCOL_HEADER,
    decode_method,
    encode_method_frame,
)

_EMPTY: Final[dict[str, object]] = {"s": "", "S": b"", "F": {}}
_NO_PROPERTIES: Final = bytes(2)


class Method(NamedTuple):
    """A method from the node, with the body of its message if it has one."""

    name: str
    arguments: dict[str, Any]
    body: bytes


class AmqpClient(QueueClient[Method]):
    """An acknowledgement is confirmed by the closing of its channel, or by its commit."""

    protocol, listener, service = "AMQP", "amqp", "AMQP"
    addresses = (seen.WORK, seen.LIST, seen.ORDERS, seen.NEWS)

    def __init__(self, load: Load, role: str) -> None:
        super().__init__(load, role)
        self._mode, self._published, self._prefetch = "", 0, 0
        self._acknowledged: list[seen.Delivery] = []
        self._committing: seen.Transaction | None = None

    async def open(self) -> None:
        await self._write(PROTOCOL_HEADER)
        await self._expect("connection.start")
        response = f"\0\0{self.load.secret}".encode()
        await self._write(_method("connection.start-ok", mechanism="PLAIN", response=response))
        await self._expect("connection.tune")
        await self._write(_method("connection.tune-ok"))
        await self.call("connection.open", virtual_host="/")
        await self.call("channel.open")

    async def call(self, name: str, **arguments: object) -> None:
        """Send a method, and wait for its answer."""
        await self._write(_method(name, **arguments))
        await self._expect(f"{name}-ok")

    async def send(self, messages: Sequence[seen.Message]) -> None:
        await self._select("confirm")
        waiting = dict(enumerate(messages, self._published + 1))
        self._published += len(messages)
        await self._write(*map(_publish, messages))
        while waiting:
            last, multiple = (await self._expect("basic.ack")).arguments.values()
            for tag in [each for each in waiting if each <= last] if multiple else [last]:
                self.confirmed(waiting.pop(tag))

    async def consume(self, queue: str, prefetch: int) -> None:
        self._queue, self._prefetch = queue, prefetch
        await self.call("basic.qos", prefetch_count=prefetch)
        await self.call("basic.consume", queue=queue)

    async def settle(self, delivery: seen.Delivery) -> None:
        tag, either = int(delivery.tag), self.rng.random() < 0.5
        if delivery.outcome != "acknowledged":
            name = "basic.nack" if either else "basic.reject"
            await self._write(_method(name, delivery_tag=tag, requeue=True))
            return
        self._acknowledged.append(delivery)
        await self._write(_method("basic.ack", delivery_tag=tag, multiple=either))
        if self.load.by_chance(0.4):
            await self._reopen()

    async def _reopen(self) -> None:
        await self.call("channel.close")
        while self._acknowledged:
            self.committed(self._acknowledged.pop())
        self._inbox.clear()
        await self.call("channel.open")
        await self.consume(self._queue, self._prefetch)

    async def prepare(self, delivery: seen.Delivery, results: Sequence[seen.Message]) -> None:
        await self._select("tx")
        acknowledgement = _method("basic.ack", delivery_tag=int(delivery.tag))
        await self._write(*map(_publish, results), acknowledgement)

    async def commit(self, transaction: seen.Transaction) -> None:
        self._committing = transaction
        await self.call("tx.commit")
        transaction.answer, self._committing = "committed", None

    async def roll_back(self) -> None:
        await self.call("tx.rollback")

    async def _select(self, mode: str) -> None:
        if self._mode != mode:
            self._mode = mode
            await self.call(f"{mode}.select")

    async def _expect(self, name: str) -> Method:
        while (method := await self._next()).name == "basic.deliver":
            pass
        if method.name != name:
            self.refused(f"expected {name}, but got {method}", is_temporary=False)
        return method

    async def _next(self) -> Method:
        name, arguments, body = method = await self._read()
        if name == "basic.deliver":
            tag, is_marked = str(arguments["delivery_tag"]), bool(arguments["redelivered"])
            self._inbox.append(self.arrived(self._queue, body, tag, is_marked))
        elif name.endswith(".close"):
            code, why = arguments["reply_code"], arguments["reply_text"]
            if self._committing and code == AmqpReplyCode.PRECONDITION_FAILED:
                self._committing.answer = "refused"
                raise GivenUp(why)
            self.refused(why, is_temporary=code == AmqpReplyCode.CONNECTION_FORCED)
        return method

    def _take(self, buffer: bytearray) -> Method | None:
        payloads, at = list[bytes](), 0
        while (end := at + FRAME_OVERHEAD + int.from_bytes(buffer[at + 3 : at + 7])) <= len(buffer):
            payloads.append(bytes(buffer[at + 7 : end - 1]))
            name, arguments = decode_method(payloads[0])
            if name != "basic.deliver" or len(payloads) == 3:  # Each body fits into one frame.
                del buffer[:end]
                return Method(name, arguments, b"".join(payloads[2:]))
            at = end
        return None


def _method(name: str, **given: object) -> bytes:
    """Return the frame of a method, with empty values for the arguments that are not given."""
    fields = [each for each in METHODS[name].fields if each[0] != "_"]
    values = [given.get(field, _EMPTY.get(kind, 0)) for field, kind in fields]
    return encode_method_frame(0 if name.startswith("connection.") else 1, name, *values)


def _publish(message: seen.Message) -> bytes:
    exchange = TOPIC_EXCHANGE if message.address == seen.NEWS else ""
    key = TO_LOG if message.address == LOG else message.address
    start = _method("basic.publish", exchange=exchange, routing_key=key)
    return start + encode_content_frames(1, _NO_PROPERTIES, message.body, FRAME_BYTES_MAX)
