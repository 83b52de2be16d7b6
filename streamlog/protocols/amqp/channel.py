"""Handles the methods of one channel, and is the listener of the core's channel.

Publishes and acknowledgements are handled without waiting. Every other method first waits until the
channel's earlier messages are stored, so a count or a `basic.get` includes them.

Invariant: after the node has sent `channel.close`, it sends nothing but `close-ok` on that channel.
"""

from __future__ import annotations

import weakref
from collections.abc import Sequence
from struct import Struct
from typing import Any, Final

from streamlog.messaging.session import Outcome, PartlyStored, Subscription
from streamlog.model.errors import StreamlogError
from streamlog.protocols.amqp.client import Client
from streamlog.protocols.amqp.consuming import Consuming
from streamlog.protocols.amqp.declaring import Declaring
from streamlog.protocols.amqp.errors import AmqpError, Code
from streamlog.protocols.amqp.methods import (
    BODY,
    FRAME_NAMES,
    HEADER,
    METHOD,
    METHODS,
    decode_method,
)
from streamlog.protocols.amqp.publishing import Publishing
from streamlog.protocols.messaging.transaction import Transaction
from streamlog.v1.record_pb2 import Record

_PUBLISH, _ACK, _NACK, _REJECT = (
    METHODS[f"basic.{name}"].id.to_bytes(4) for name in ("publish", "ack", "nack", "reject")
)
_ACK_PAYLOAD: Final = Struct(">4xQB")


class Channel:
    """One open AMQP 0-9-1 channel. The methods that handle frames raise AmqpError and StreamlogError."""

    def __init__(self, number: int, client: Client) -> None:
        self._number, self._client = number, client
        self._core = core = client.session.channel(weakref.proxy(self))  # This avoids a cycle.
        self._publishing = Publishing(number, client, core)
        self._consuming = Consuming(number, client, core)
        self._declaring = Declaring(client.session)
        self._consumers: dict[str, Subscription] = {}
        self._cancelled: list[str] = []
        self._prefetch, self._is_deleting = 0, False
        self.is_closing = False

    def take(self, kind: int, payload: bytes) -> bool:
        """Handle a frame without waiting, if possible. Return False for a method that needs `handle`."""
        publishing = self._publishing
        if self.is_closing:
            return kind != METHOD
        if kind != publishing.expected:
            why = f"expected {FRAME_NAMES[publishing.expected]}, but got {FRAME_NAMES[kind]}"
            raise AmqpError(Code.UNEXPECTED_FRAME, why)
        if kind == BODY:
            publishing.body(payload)
        elif kind == HEADER:
            publishing.header(payload)
        elif (method := payload[:4]) == _PUBLISH:
            publishing.begin(payload)
        elif method == _ACK and len(payload) == _ACK_PAYLOAD.size:
            tag, bits = _ACK_PAYLOAD.unpack(payload)
            self._consuming.settle(tag, "acknowledged", multiple=bits & 1)
        elif method in (_NACK, _REJECT):
            given = decode_method(payload)[1]
            outcome: Outcome = "rejected"
            if given["requeue"]:
                outcome = "returned" if method == _NACK else "requeued"
            multiple = given.get("multiple", False)
            self._consuming.settle(given["delivery_tag"], outcome, multiple=multiple)
        else:
            return False
        return True

    async def handle(self, method: str, given: dict[str, Any]) -> None:
        """Run and answer an AMQP method that may have to wait, which `take` does not handle."""
        self._consuming.flush()
        await self._core.publisher.until_stored()
        nowait = given.pop("nowait", method == "basic.recover-async")

        def answer(*arguments: object) -> None:
            if not nowait:
                self._send(f"{method}-ok", *arguments)

        match method:
            case "basic.consume":
                consumer = await self._consume(given)
                answer(consumer.tag)
                consumer.start(self._prefetch)
            case "basic.cancel":
                if (known := self._consumers.pop(given["consumer_tag"], None)) is not None:
                    await self._core.cancel(known)
                answer(given["consumer_tag"])
            case "basic.get":
                await self._get(given["queue"], auto_ack=given["no_ack"])
            case "basic.qos":
                self._set_prefetch(**given)
                answer()
            case "basic.recover" | "basic.recover-async":
                if not given["requeue"]:
                    raise AmqpError(Code.NOT_IMPLEMENTED, "requeue=false")
                self._consuming.recover()
                answer()
            case "channel.flow":
                if not given["active"]:
                    raise AmqpError(Code.NOT_IMPLEMENTED, "active=false")
                answer(given["active"])
            case "confirm.select" | "tx.select":
                self._select(is_transactional=method == "tx.select")
                answer()
            case "tx.commit" | "tx.rollback":
                await self._end_transaction(commits=method == "tx.commit")
                answer()
            case _:
                self._is_deleting = method == "queue.delete"
                answer(*await self._declaring.handle(method, given))
                self._is_deleting = False
                self._send_cancels()

    async def _consume(self, given: dict[str, Any]) -> Subscription:
        random = self._client.shared.random
        tag = given["consumer_tag"] or f"amq.ctag-{random.getrandbits(88):022x}"
        if tag in self._consumers:
            raise AmqpError(Code.NOT_ALLOWED, f"attempt to reuse consumer tag {tag!r}")
        self._consumers[tag] = await self._core.consume(
            self._declaring.queue_named(given["queue"]),
            tag,
            auto_ack=given["no_ack"],
            exclusive=given["exclusive"],
            arguments=given["arguments"],
        )
        return self._consumers[tag]

    async def _get(self, name: str, *, auto_ack: bool) -> None:
        if got := await self._core.get(self._declaring.queue_named(name), auto_ack=auto_ack):
            self._consuming.send_single(got)
        else:
            self._send("basic.get-empty")

    def _set_prefetch(self, *, prefetch_size: int, prefetch_count: int, global_: bool) -> None:
        if prefetch_size:
            raise AmqpError(Code.NOT_IMPLEMENTED, f"prefetch_size!=0 ({prefetch_size})")
        if global_:
            self._core.limit(prefetch=prefetch_count)
            return
        self._prefetch = prefetch_count
        # With a broker that is not named RabbitMQ, Celery expects this to reach running consumers.
        for consumer in list(self._consumers.values()):
            consumer.start(prefetch_count)

    def _select(self, *, is_transactional: bool) -> None:
        """Handle `tx.select` or `confirm.select`. A channel cannot switch between the two modes."""
        publishing, consuming = self._publishing, self._consuming
        if publishing.has_confirms if is_transactional else consuming.is_transactional:
            change = "confirm to tx" if is_transactional else "tx to confirm"
            raise AmqpError(Code.PRECONDITION_FAILED, f"cannot switch from {change} mode")
        if not is_transactional:
            publishing.select_confirms()
        elif not consuming.is_transactional:
            publishing.transaction = Transaction(self._core, self._client.holding, may_split=True)
            consuming.is_transactional = True

    async def _end_transaction(self, *, commits: bool) -> None:
        if (transaction := self._publishing.transaction) is None:
            raise AmqpError(Code.PRECONDITION_FAILED, "channel is not transactional")
        transaction.outcomes = self._consuming.end_transaction(commits=commits)
        try:
            if commits:
                await transaction.commit()
        except PartlyStored as error:
            why = f"partial tx completion: {error.message}"
            raise AmqpError(Code.PRECONDITION_FAILED, why) from None
        finally:
            self._publishing.discard()

    def _send_cancels(self) -> None:
        """Send `basic.cancel` for each consumer that the node has cancelled.

        During `queue.delete` this waits for `delete-ok`, or py-amqp's deletion would raise an error.
        """
        nowait = True
        while self._cancelled and not self._is_deleting:
            self._send("basic.cancel", self._cancelled.pop(), nowait)

    def _send(self, method: str, *arguments: object) -> None:
        if not self.is_closing:
            self._client.send(self._number, method, *arguments)

    def refuse(self, error: AmqpError, method_id: int) -> None:
        """Close the channel for an error, and ignore its frames until the client has answered."""
        self.release()
        self._send("channel.close", *error.close_arguments(method_id))
        self._client.shared.refused("AMQP/Channel", error.code.name)
        self.is_closing = True

    def release(self) -> None:
        """Drop the channel's unfinished messages, and close the core's channel. This may be repeated."""
        self._consuming.flush()
        self._publishing.discard()
        self._core.close()

    async def finish(self) -> None:
        """Release the channel, and wait until its messages and outcomes are stored."""
        await self._core.publisher.until_stored()  # The client gets the last confirms.
        self.release()
        await self._core.flush()

    # These methods implement `streamlog.messaging.session.Listener`.

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        self._publishing.confirmed(numbers, refusal)

    def deliver(
        self,
        consumer: Subscription,
        first: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        self._consuming.deliver(consumer.tag, first, records, redelivered=redelivered)

    def cancelled(self, consumer: Subscription) -> None:
        if self._consumers.pop(consumer.tag, None) and self._client.terms.takes_cancel:
            self._cancelled.append(consumer.tag)
            self._send_cancels()

    def failed(self, error: StreamlogError) -> None:
        self.refuse(AmqpError.of(error), 0)
