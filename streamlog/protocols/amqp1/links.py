"""Provides the life cycle of a link, and assembles the messages that arrive on one.

A link that the node has ended keeps its handle, and ignores frames, until the client detaches too.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any, Final

from streamlog.messaging.session import Outcome
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import Address, parse_address
from streamlog.model.messaging.envelope import BODY_BYTES_MAX
from streamlog.protocols.amqp1.errors import REFUSALS, Amqp1Error, Condition, malformed, unsupported
from streamlog.protocols.amqp1.frames import SERIAL_MASK, Composite, compose, compose_error
from streamlog.protocols.amqp1.values import Described
from streamlog.protocols.amqp1.window import Window

CREDIT: Final = 1_000
ACCEPTED: Final = compose("accepted")
_NO_RECOVERY: Final = "link recovery is not supported; attach without unsettled deliveries"


class NoListener:
    """Ignores the events of a channel."""

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        """Ignore confirms."""

    def deliver(self, *_: Any, **__: Any) -> None:
        """Ignore the events of consumers."""

    cancelled = failed = deliver


class Link(ABC):
    """The base class of AMQP 1.0 links.

    Its coroutines raise Amqp1Error and StreamlogError, which end only the link.
    """

    def __init__(self, window: Window, handle: int) -> None:
        self.window, self.client, self.handle = window, window.client, handle
        self.is_ended, self._temporary = False, ""
        self._delivery_count = self._credit = 0

    async def attach(self, frame: Composite) -> None:
        """Answer the client's attach. The answer of a refused link lacks the node's terminus."""
        echoed = "name", "handle", "snd_settle_mode", "rcv_settle_mode"
        theirs = "target" if frame.is_receiver else "source"
        answer = {name: getattr(frame, name) for name in (*echoed, theirs)}
        answer["initial_delivery_count"] = 0 if frame.is_receiver else None
        try:
            if frame.unsettled or frame.incomplete_unsettled:
                raise unsupported(_NO_RECOVERY)
            answer |= await self._open(frame)
        except REFUSALS as error:
            if Amqp1Error.of(error).code is not Condition.CONNECTION_FORCED:
                self.window.send("attach", is_receiver=not frame.is_receiver, **answer)
            raise
        self.window.send("attach", is_receiver=not frame.is_receiver, **answer)

    @abstractmethod
    async def _open(self, attach: Composite) -> dict[str, Any]:
        """Resolve the link's address, and return the fields of the node's `attach` that describe it."""

    @abstractmethod
    async def flow(self, frame: Composite) -> None:
        """Handle a flow frame that names this link."""

    def release(self, outcome: Outcome) -> None:
        """End the link at once, and give its unsettled deliveries this outcome."""
        del outcome
        self.is_ended = True

    async def finish(self, *, is_closed: bool) -> None:
        """Wait until the released link's work is committed, and delete what must not outlive the link.

        That is its temporary queue or, if the client closed the link, its durable subscription.
        """
        del is_closed
        if self._temporary:
            await self.client.session.delete_queue(self._temporary)

    def failed(self, error: Amqp1Error | StreamlogError) -> None:
        """End the link with an error. A temporary one ends the connection, so clients fail over."""
        if not self.is_ended:
            self.release("requeued")
            if (refusal := Amqp1Error.of(error)).code is Condition.CONNECTION_FORCED:
                self.client.end(refusal)
            else:
                self.send_detach(refusal, is_closed=True)

    def send_detach(self, error: Amqp1Error | None, *, is_closed: bool) -> None:
        """Send the node's detach."""
        if error:
            self.client.refused(error.code.name)
        why = compose_error(error) if error else None
        self.window.send("detach", handle=self.handle, closed=is_closed, error=why)

    def _take_credit(self, flow: Composite) -> None:
        if flow.link_credit is not None:
            under_way = (self._delivery_count - (flow.delivery_count or 0)) & SERIAL_MASK
            self._credit = max(0, flow.link_credit - under_way)

    def _send_flow(self, *, drain: bool = False) -> None:
        count = self._delivery_count & SERIAL_MASK
        self.window.send_flow(
            handle=self.handle, delivery_count=count, link_credit=self._credit, drain=drain
        )

    async def _address_of(self, terminus: Composite) -> Address:
        """Return the meaning of a source or a target. A dynamic one gets its address here.

        A temporary topic is a key of `amq.topic`. A queue of the same name marks its owner.
        """
        is_topic = not {"topic", "temporary-topic"}.isdisjoint(terminus.capabilities)
        if terminus.dynamic:
            self._temporary = await self.client.endpoints.temporary_queue()
            terminus.address = f"topic://{self._temporary}" if is_topic else self._temporary
        return parse_address(terminus.address or "", is_topic=is_topic)


class Incoming(Link):
    """A link on which the client sends. It assembles each message from its transfer frames."""

    bytes_max = BODY_BYTES_MAX

    def __init__(self, window: Window, handle: int) -> None:
        super().__init__(window, handle)
        self._first: Composite | None = None
        self._refusal: Amqp1Error | None = None
        """Why the pieces of the current message are being discarded."""
        self._pieces, self._settles_first = bytearray(), True

    async def attach(self, frame: Composite) -> None:
        await super().attach(frame)
        self._delivery_count, self._credit = frame.initial_delivery_count or 0, CREDIT
        self._settles_first = not frame.rcv_settle_mode
        self._send_flow()

    async def flow(self, frame: Composite) -> None:
        if frame.echo:
            self._send_flow()

    async def transfer(self, frame: Composite, payload: bytes) -> None:
        """Handle a transfer, which has a message or a piece of one."""
        if frame.resume:
            raise unsupported(_NO_RECOVERY)
        if (first := self._first or frame).delivery_id is None:
            raise malformed("the first transfer of a message lacks its delivery-id")
        if frame.delivery_id not in (None, first.delivery_id):
            raise malformed(f"delivery {frame.delivery_id} began before the previous one ended")
        if first is not frame or frame.more:
            self._keep(payload)
            first.settled, first.state = first.settled or frame.settled, first.state or frame.state
            self._first = _essentials(first)
            if frame.more and not frame.aborted:
                return
            payload = bytes(self._pieces)
            self._drop_pieces()
        self._delivery_count += 1
        self._credit -= 1
        if self._credit <= CREDIT // 2:
            self._credit = CREDIT
            self._send_flow()
        refusal, self._refusal = self._refusal, None
        if refusal and not frame.aborted:
            self._refuse(first, refusal)
        elif not frame.aborted:
            try:
                await self._receive(first, payload)
            except REFUSALS as error:
                self._refuse(first, Amqp1Error.of(error))

    def _keep(self, piece: bytes) -> None:
        """Buffer a piece of a message. If the message is too large, refuse it and drop its pieces."""
        if self._refusal:
            return
        try:
            self.client.holding.take(len(piece))
            self._pieces += piece
        except StreamlogError as error:
            self._refusal = Amqp1Error.of(error)
        if len(self._pieces) > self.bytes_max:
            why = f"a message may have at most {self.bytes_max:,} bytes"
            self._refusal = Amqp1Error(Condition.MESSAGE_SIZE_EXCEEDED, why)
        if self._refusal:
            self._drop_pieces()

    def _refuse(self, transfer: Composite, error: Amqp1Error) -> None:
        self.reject(None if transfer.settled else transfer.delivery_id, error)

    @abstractmethod
    async def _receive(self, transfer: Composite, data: bytes) -> None:
        """Handle a completely received message. If this raises an error, the message is rejected."""

    def answer(self, first: int, last: int, state: Described) -> None:
        """Send a disposition with the outcome of the deliveries from `first` to `last`, inclusive."""
        if not self.is_ended:
            fields = {"first": first, "last": last, "settled": self._settles_first, "state": state}
            self.window.send("disposition", is_receiver=True, **fields)

    def reject(self, delivery_id: int | None, error: Amqp1Error | StreamlogError) -> None:
        """Reject a delivery. For a pre-settled one, end the link, which is the only way to report it."""
        refusal = Amqp1Error.of(error)
        if delivery_id is None or refusal.code is Condition.CONNECTION_FORCED:
            self.failed(refusal)
        else:
            self.client.refused(refusal.code.name)
            self.answer(delivery_id, delivery_id, compose("rejected", error=compose_error(refusal)))

    def release(self, outcome: Outcome) -> None:
        super().release(outcome)
        if self._first:
            self._refuse(self._first, malformed("its link ended in the middle of it"))
        self._drop_pieces()

    def _drop_pieces(self) -> None:
        self.client.holding.give(len(self._pieces))
        self._first, self._pieces = None, bytearray()


def _essentials(transfer: Composite) -> Composite:
    """Drop the possibly large fields of a first transfer, which is kept until its message is complete."""
    txn_id = getattr(transfer.state, "txn_id", None)
    transfer.delivery_tag = None
    transfer.state = None if txn_id is None else Composite(txn_id=txn_id[:32])
    return transfer
