"""This module is a client of STOMP 1.2."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from jepsen_like.sim.messaging.evidence import LOG, TO_LOG
from jepsen_like.sim.protocols import evidence as seen
from jepsen_like.sim.protocols.load import Load
from jepsen_like.sim.protocols.wire.client import GivenUp, QueueClient
from streamlog.model.errors import Reason
from streamlog.protocols.stomp.frames import StompDecoder, StompFrame, encode

VERSION: Final = "1.2"
_DESTINATIONS: Final = {seen.NEWS: f"/topic/{seen.NEWS}", LOG: f"/amq/queue/{TO_LOG}"}
_TRANSACTION: Final = {"transaction": "t"}


class StompClient(QueueClient[StompFrame]):
    """A receipt confirms its own frame and all earlier ones."""

    protocol, listener, service = "STOMP", "stomp", "STOMP"
    addresses = (seen.WORK, seen.LIST, seen.ORDERS, seen.CARTS, seen.NEWS)

    def __init__(self, load: Load, role: str) -> None:
        super().__init__(load, role)
        self._decoder = StompDecoder()
        self._decoder.version = VERSION
        self._acknowledged: list[seen.Delivery] = []
        self._committing: seen.Transaction | None = None

    async def open(self) -> None:
        headers = {"accept-version": VERSION, "passcode": self.load.secret}
        await self._write(encode(VERSION, "CONNECT", headers))
        await self._next()

    async def send(self, messages: Sequence[seen.Message]) -> None:
        asking = [each for each in messages if each is messages[-1] or self.rng.random() < 0.6]
        await self._write(
            *(
                _send(each, {"receipt": str(each.number)} if each in asking else {})
                for each in messages
            )
        )
        for last in asking:
            await self._receipt(str(last.number))
            for each in messages[: messages.index(last) + 1]:
                self.confirmed(each)

    async def consume(self, queue: str, prefetch: int) -> None:
        self._queue, mode = queue, self.rng.choice(["client", "client-individual"])
        headers = {"id": "s", "destination": f"/queue/{queue}", "prefetch-count": str(prefetch)}
        await self._call("SUBSCRIBE", headers | {"ack": mode})

    async def settle(self, delivery: seen.Delivery) -> None:
        if delivery.outcome != "acknowledged":
            await self._write(encode(VERSION, "NACK", {"id": delivery.tag}))
            return
        self._acknowledged.append(delivery)
        if self.rng.random() < 0.4:
            await self._write(encode(VERSION, "ACK", {"id": delivery.tag}))
            return
        await self._call("ACK", {"id": delivery.tag})
        while self._acknowledged:
            self.committed(self._acknowledged.pop())

    async def prepare(self, delivery: seen.Delivery, results: Sequence[seen.Message]) -> None:
        await self._write(
            encode(VERSION, "BEGIN", _TRANSACTION),
            *(_send(each, _TRANSACTION) for each in results),
            encode(VERSION, "ACK", {"id": delivery.tag} | _TRANSACTION),
        )

    async def commit(self, transaction: seen.Transaction) -> None:
        self._committing = transaction
        await self._call("COMMIT", _TRANSACTION)
        transaction.answer, self._committing = "committed", None

    async def roll_back(self) -> None:
        await self._call("ABORT", _TRANSACTION)

    async def _call(self, command: str, headers: dict[str, str]) -> None:
        await self._write(encode(VERSION, command, headers | {"receipt": command}))
        await self._receipt(command)

    async def _receipt(self, name: str) -> None:
        while (frame := await self._next()).command == "MESSAGE":
            pass
        if frame.headers.get("receipt-id") != name:
            self.refused(f"expected the receipt {name}, but got {frame}", is_temporary=False)

    async def _next(self) -> StompFrame:
        headers = (frame := await self._read()).headers
        if frame.command == "MESSAGE":
            is_marked = frame.bool_header("redelivered")
            self._inbox.append(self.arrived(self._queue, frame.body, headers["ack"], is_marked))
        elif frame.command == "ERROR":
            info, why = Reason[headers["reason"]].info, f"{headers['reason']}: {headers['message']}"
            if self._committing and "receipt-id" in headers and not info.indefinite:
                self._committing.answer = "refused"
                raise GivenUp(why)
            self.refused(why, is_temporary=info.retriable or info.indefinite)
        return frame

    def _take(self, buffer: bytearray) -> StompFrame | None:
        return self._decoder.take_frame(buffer)


def _send(message: seen.Message, headers: dict[str, str]) -> bytes:
    destination = _DESTINATIONS.get(message.address, f"/queue/{message.address}")
    group = {"JMSXGroupID": message.session} if message.session else {}
    return encode(VERSION, "SEND", {"destination": destination} | group | headers, message.body)
