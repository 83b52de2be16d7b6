"""Provides the life cycle of a link, and assembles the messages that arrive on one.

A link that the node has ended keeps its handle, and ignores frames, until the client detaches too.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any, Final

from streamlog.messaging.session import SettleOutcome
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.addresses import Address, parse_address
from streamlog.model.messaging.envelope import BODY_BYTES_MAX
from streamlog.protocols.amqp1.errors import (
    REFUSAL_ERRORS,
    Amqp1Condition,
    Amqp1Error,
    malformed_error,
    unsupported_error,
)
from streamlog.protocols.amqp1.frames import (
    SERIAL_MASK,
    Composite,
    build_composite,
    build_error_composite,
)
from streamlog.protocols.amqp1.values import DescribedValue
from streamlog.protocols.amqp1.window import SessionWindow

LINK_CREDIT: Final = 1_000
ACCEPTED: Final = build_composite("accepted")
_NO_RECOVERY_MESSAGE: Final = "link recovery is not supported; attach without unsettled deliveries"


class Amqp1Link(ABC):
    """The base class of AMQP 1.0 links.

    Its coroutines raise Amqp1Error and StreamlogError, which end only the link.
    """

    def __init__(self, window: SessionWindow, handle: int) -> None:
        self.window = window
        self.client = window.client
        self.handle = handle
        self.is_ended = False
        self._temporary_queue = ""
        self._delivery_count = self._credit = 0

    async def handle_attach(self, frame: Composite) -> None:
        """Open the link, and answer the client's `attach` frame with the node's own.

        If the link is refused, the answer omits the node's source or target, and the error is raised.
        """
        echoed_fields = "name", "handle", "snd_settle_mode", "rcv_settle_mode"
        client_terminus = "target" if frame.is_receiver else "source"
        reply_fields = {name: getattr(frame, name) for name in (*echoed_fields, client_terminus)}
        reply_fields["initial_delivery_count"] = 0 if frame.is_receiver else None
        try:
            if frame.unsettled or frame.incomplete_unsettled:
                raise unsupported_error(_NO_RECOVERY_MESSAGE)
            reply_fields |= await self._open_source_or_target(frame)
        except REFUSAL_ERRORS as error:
            if Amqp1Error.from_error(error).code is not Amqp1Condition.CONNECTION_FORCED:
                self.window.send_frame("attach", is_receiver=not frame.is_receiver, **reply_fields)
            raise
        self.window.send_frame("attach", is_receiver=not frame.is_receiver, **reply_fields)

    @abstractmethod
    async def _open_source_or_target(self, attach: Composite) -> dict[str, Any]:
        """Open the source or target that the client's `attach` frame names.

        Return the fields that describe it in the `attach` frame with which the node replies.
        """

    @abstractmethod
    async def handle_flow(self, frame: Composite) -> None:
        """Handle a flow frame that names this link."""

    def release(self, outcome: SettleOutcome) -> None:
        """End the link at once, and apply `outcome`, such as "requeued", to its unsettled deliveries."""
        del outcome
        self.is_ended = True

    async def finish_detach(self, *, is_closed: bool) -> None:
        """Finish closing the link after `release`, by waiting until its settlements are committed.

        This also deletes the link's temporary queue. If the client closed the link (`is_closed`) instead
        of only detaching it, its durable subscription is deleted too.
        """
        del is_closed
        if self._temporary_queue:
            await self.client.session.delete_queue(self._temporary_queue)

    def on_failed(self, error: Amqp1Error | StreamlogError) -> None:
        """End the link with an error.

        A temporary error ends the whole connection instead, so that the client fails over.
        """
        if not self.is_ended:
            self.release("requeued")
            if (refusal := Amqp1Error.from_error(error)).code is Amqp1Condition.CONNECTION_FORCED:
                self.client.end_connection(refusal)
            else:
                self.send_detach(refusal, is_closed=True)

    def send_detach(self, error: Amqp1Error | None, *, is_closed: bool) -> None:
        """Send the client a `detach` frame for this link, with the error that ended the link, if any."""
        if error:
            self.client.count_refusal(error.code.name)
        error_composite = build_error_composite(error) if error else None
        self.window.send_frame(
            "detach", handle=self.handle, closed=is_closed, error=error_composite
        )

    def _update_credit(self, flow: Composite) -> None:
        if flow.link_credit is not None:
            in_flight_count = (self._delivery_count - (flow.delivery_count or 0)) & SERIAL_MASK
            self._credit = max(0, flow.link_credit - in_flight_count)

    def _send_flow(self, *, drain: bool = False) -> None:
        delivery_count = self._delivery_count & SERIAL_MASK
        self.window.send_flow(
            handle=self.handle, delivery_count=delivery_count, link_credit=self._credit, drain=drain
        )

    async def _resolve_address(self, terminus: Composite) -> Address:
        """Return the queue or topic that a link's source or target names.

        For a dynamic source or target, this creates a temporary queue and sets `terminus.address`. A
        temporary topic is a routing key of `amq.topic`, and a queue of the same name marks its owner.
        """
        is_topic = not {"topic", "temporary-topic"}.isdisjoint(terminus.capabilities)
        if terminus.dynamic:
            self._temporary_queue = await self.client.endpoints.create_temporary_queue()
            terminus.address = (
                f"topic://{self._temporary_queue}" if is_topic else self._temporary_queue
            )
        return parse_address(terminus.address or "", is_topic=is_topic)


class IncomingLink(Amqp1Link):
    """A link on which the client sends messages. It assembles each message from its transfer frames."""

    message_bytes_max = BODY_BYTES_MAX

    def __init__(self, window: SessionWindow, handle: int) -> None:
        super().__init__(window, handle)
        self._first_transfer: Composite | None = None
        self._rejection_error: Amqp1Error | None = None
        """The error with which the message being received will be rejected, or None.

        While it is set, the message's remaining transfer frames are discarded.
        """
        self._partial_message_bytes = bytearray()
        self._settles_first = True

    async def handle_attach(self, frame: Composite) -> None:
        await super().handle_attach(frame)
        self._delivery_count = frame.initial_delivery_count or 0
        self._credit = LINK_CREDIT
        self._settles_first = not frame.rcv_settle_mode
        self._send_flow()

    async def handle_flow(self, frame: Composite) -> None:
        if frame.echo:
            self._send_flow()

    async def handle_transfer(self, frame: Composite, payload: bytes) -> None:
        """Handle a `transfer` frame, which carries a whole message or one part of a message."""
        if frame.resume:
            raise unsupported_error(_NO_RECOVERY_MESSAGE)
        if (first_transfer := self._first_transfer or frame).delivery_id is None:
            raise malformed_error("the first transfer of a message lacks its delivery-id")
        if frame.delivery_id not in (None, first_transfer.delivery_id):
            raise malformed_error(
                f"delivery {frame.delivery_id} began before the previous one ended"
            )
        if first_transfer is not frame or frame.more:
            self._buffer_message_part(payload)
            first_transfer.settled, first_transfer.state = (
                first_transfer.settled or frame.settled,
                first_transfer.state or frame.state,
            )
            self._first_transfer = _without_large_fields(first_transfer)
            if frame.more and not frame.aborted:
                return
            payload = bytes(self._partial_message_bytes)
            self._drop_partial_message()
        self._delivery_count += 1
        self._credit -= 1
        if self._credit <= LINK_CREDIT // 2:
            self._credit = LINK_CREDIT
            self._send_flow()
        refusal = self._rejection_error
        self._rejection_error = None
        if refusal and not frame.aborted:
            self._refuse_transfer(first_transfer, refusal)
        elif not frame.aborted:
            try:
                await self._handle_message(first_transfer, payload)
            except REFUSAL_ERRORS as error:
                self._refuse_transfer(first_transfer, Amqp1Error.from_error(error))

    def _buffer_message_part(self, message_part: bytes) -> None:
        """Buffer a piece of a message. If the message is too large, refuse it and drop its pieces."""
        if self._rejection_error:
            return
        try:
            self.client.held_memory.reserve(len(message_part))
            self._partial_message_bytes += message_part
        except StreamlogError as error:
            self._rejection_error = Amqp1Error.from_error(error)
        if len(self._partial_message_bytes) > self.message_bytes_max:
            error_message = f"a message may have at most {self.message_bytes_max:,} bytes"
            self._rejection_error = Amqp1Error(Amqp1Condition.MESSAGE_SIZE_EXCEEDED, error_message)
        if self._rejection_error:
            self._drop_partial_message()

    def _refuse_transfer(self, transfer: Composite, error: Amqp1Error) -> None:
        self.reject(None if transfer.settled else transfer.delivery_id, error)

    @abstractmethod
    async def _handle_message(self, transfer: Composite, data: bytes) -> None:
        """Handle a completely received message. If this raises an error, the message is rejected."""

    def send_disposition(
        self, first_delivery_id: int, last_delivery_id: int, state: DescribedValue
    ) -> None:
        """Send a disposition with the outcome of the deliveries from `first_delivery_id` to `last_delivery_id`, inclusive."""
        if not self.is_ended:
            fields = {
                "first": first_delivery_id,
                "last": last_delivery_id,
                "settled": self._settles_first,
                "state": state,
            }
            self.window.send_frame("disposition", is_receiver=True, **fields)

    def reject(self, delivery_id: int | None, error: Amqp1Error | StreamlogError) -> None:
        """Tell the client that its message was rejected.

        A pre-settled message (`delivery_id` is None) gets no disposition, so the link is ended instead.
        """
        refusal = Amqp1Error.from_error(error)
        if delivery_id is None or refusal.code is Amqp1Condition.CONNECTION_FORCED:
            self.on_failed(refusal)
        else:
            self.client.count_refusal(refusal.code.name)
            self.send_disposition(
                delivery_id,
                delivery_id,
                build_composite("rejected", error=build_error_composite(refusal)),
            )

    def release(self, outcome: SettleOutcome) -> None:
        super().release(outcome)
        if self._first_transfer:
            self._refuse_transfer(
                self._first_transfer, malformed_error("its link ended in the middle of it")
            )
        self._drop_partial_message()

    def _drop_partial_message(self) -> None:
        self.client.held_memory.release(len(self._partial_message_bytes))
        self._first_transfer = None
        self._partial_message_bytes = bytearray()


def _without_large_fields(transfer: Composite) -> Composite:
    """Drop the possibly large fields from the first `transfer` frame of a message, and return the frame.

    That frame is kept in memory until the rest of the message has arrived.
    """
    txn_id = getattr(transfer.state, "txn_id", None)
    transfer.delivery_tag = None
    transfer.state = None if txn_id is None else Composite(txn_id=txn_id[:32])
    return transfer
