"""Handles the AMQP 0-9-1 methods of one channel, and passes deliveries and confirms to its client.

Deliveries and confirms come from the corresponding channel in `streamlog.messaging`.

Publishes and acknowledgements are handled without waiting. Every other method first waits until the
channel's earlier messages are stored, so a count or a `basic.get` includes them.

Invariant: after the node has sent `channel.close`, it sends nothing but `close-ok` on that channel.
"""

from __future__ import annotations

import weakref
from collections.abc import Sequence
from struct import Struct
from typing import Any, Final

from streamlog.messaging.session import ChannelConsumer, PartlyStored, SettleOutcome
from streamlog.model.errors import StreamlogError
from streamlog.protocols.amqp.client import AmqpConnectionContext
from streamlog.protocols.amqp.consuming import ChannelDeliverer
from streamlog.protocols.amqp.declaring import ChannelDeclarer
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.methods import (
    BODY,
    FRAME_NAMES,
    HEADER,
    METHOD,
    METHODS,
    decode_method,
)
from streamlog.protocols.amqp.publishing import AmqpChannelPublisher
from streamlog.protocols.messaging.transaction import BufferedTransaction
from streamlog.v1.record_pb2 import Record

_PUBLISH_METHOD_ID, _ACK_METHOD_ID, _NACK_METHOD_ID, _REJECT_METHOD_ID = (
    METHODS[f"basic.{name}"].id.to_bytes(4) for name in ("publish", "ack", "nack", "reject")
)
_ACK_PAYLOAD: Final = Struct(">4xQB")


class AmqpChannel:
    """One open AMQP 0-9-1 channel. The methods that handle frames raise AmqpError and StreamlogError."""

    def __init__(self, number: int, client: AmqpConnectionContext) -> None:
        self._channel_number = number
        self._client = client
        self._messaging_channel = messaging_channel = client.session.open_channel(
            weakref.proxy(self)
        )  # This avoids a cycle.
        self.publisher = AmqpChannelPublisher(number, client, messaging_channel)
        self.deliverer = ChannelDeliverer(number, client, messaging_channel)
        self._declarer = ChannelDeclarer(client.session)
        self._consumers: dict[str, ChannelConsumer] = {}
        self._cancelled_consumer_tags: list[str] = []
        self._prefetch_count = 0
        self._is_deleting_queue = False
        self.is_closing = False

    def try_handle_frame(self, frame_type: int, payload: bytes) -> bool:
        """Handle a frame that needs no waiting, such as a publish or an ack, and return True.

        Return False for any other AMQP method, which the caller must pass to `handle_method`.
        """
        publisher = self.publisher
        if self.is_closing:
            return frame_type != METHOD
        if frame_type != publisher.expected_frame_type:
            error_message = f"expected {FRAME_NAMES[publisher.expected_frame_type]}, but got {FRAME_NAMES[frame_type]}"
            raise AmqpError(AmqpReplyCode.UNEXPECTED_FRAME, error_message)
        if frame_type == BODY:
            publisher.handle_body_frame(payload)
        elif frame_type == HEADER:
            publisher.handle_header_frame(payload)
        elif (method_id := payload[:4]) == _PUBLISH_METHOD_ID:
            publisher.handle_publish_frame(payload)
        elif method_id == _ACK_METHOD_ID and len(payload) == _ACK_PAYLOAD.size:
            delivery_tag, ack_flags = _ACK_PAYLOAD.unpack(payload)
            self.deliverer.settle(delivery_tag, "acknowledged", multiple=ack_flags & 1)
        elif method_id in (_NACK_METHOD_ID, _REJECT_METHOD_ID):
            arguments = decode_method(payload)[1]
            outcome: SettleOutcome = "rejected"
            if arguments["requeue"]:
                outcome = "returned" if method_id == _NACK_METHOD_ID else "requeued"
            multiple = arguments.get("multiple", False)
            self.deliverer.settle(arguments["delivery_tag"], outcome, multiple=multiple)
        else:
            return False
        return True

    async def handle_method(self, method: str, fields: dict[str, Any]) -> None:
        """Run an AMQP method that may wait for the cluster, such as `queue.declare`, and reply to it."""
        self.deliverer.flush_outcomes()
        await self._messaging_channel.publisher.wait_until_stored()
        nowait = fields.pop("nowait", method == "basic.recover-async")

        def answer(*arguments: object) -> None:
            if not nowait:
                self._send_method(f"{method}-ok", *arguments)

        match method:
            case "basic.consume":
                consumer = await self._create_consumer(fields)
                answer(consumer.tag)
                consumer.start(self._prefetch_count)
            case "basic.cancel":
                if (
                    cancelled_consumer := self._consumers.pop(fields["consumer_tag"], None)
                ) is not None:
                    await self._messaging_channel.cancel(cancelled_consumer)
                answer(fields["consumer_tag"])
            case "basic.get":
                await self._handle_basic_get(fields["queue"], auto_ack=fields["no_ack"])
            case "basic.qos":
                self._set_prefetch(**fields)
                answer()
            case "basic.recover" | "basic.recover-async":
                if not fields["requeue"]:
                    raise AmqpError(AmqpReplyCode.NOT_IMPLEMENTED, "requeue=false")
                self.deliverer.requeue_unsettled()
                answer()
            case "channel.flow":
                if not fields["active"]:
                    raise AmqpError(AmqpReplyCode.NOT_IMPLEMENTED, "active=false")
                answer(fields["active"])
            case "confirm.select" | "tx.select":
                self._select_tx_or_confirm_mode(is_transactional=method == "tx.select")
                answer()
            case "tx.commit" | "tx.rollback":
                await self._end_transaction(commits=method == "tx.commit")
                answer()
            case _:
                self._is_deleting_queue = method == "queue.delete"
                answer(*await self._declarer.handle_method(method, fields))
                self._is_deleting_queue = False
                self._send_consumer_cancellations()

    async def _create_consumer(self, arguments: dict[str, Any]) -> ChannelConsumer:
        random = self._client.shared.random
        consumer_tag = arguments["consumer_tag"] or f"amq.ctag-{random.getrandbits(88):022x}"
        if consumer_tag in self._consumers:
            raise AmqpError(
                AmqpReplyCode.NOT_ALLOWED, f"attempt to reuse consumer tag {consumer_tag!r}"
            )
        self._consumers[consumer_tag] = await self._messaging_channel.consume(
            self._declarer.resolve_queue_name(arguments["queue"]),
            consumer_tag,
            auto_ack=arguments["no_ack"],
            exclusive=arguments["exclusive"],
            arguments=arguments["arguments"],
        )
        return self._consumers[consumer_tag]

    async def _handle_basic_get(self, queue_name: str, *, auto_ack: bool) -> None:
        if delivery := await self._messaging_channel.get(
            self._declarer.resolve_queue_name(queue_name), auto_ack=auto_ack
        ):
            self.deliverer.send_get_ok(delivery)
        else:
            self._send_method("basic.get-empty")

    def _set_prefetch(self, *, prefetch_size: int, prefetch_count: int, global_: bool) -> None:
        if prefetch_size:
            raise AmqpError(AmqpReplyCode.NOT_IMPLEMENTED, f"prefetch_size!=0 ({prefetch_size})")
        if global_:
            self._messaging_channel.set_prefetch(prefetch=prefetch_count)
            return
        self._prefetch_count = prefetch_count
        # With a broker that is not named RabbitMQ, Celery expects this to reach running consumers.
        for consumer in list(self._consumers.values()):
            consumer.start(prefetch_count)

    def _select_tx_or_confirm_mode(self, *, is_transactional: bool) -> None:
        """Handle `tx.select` or `confirm.select`. A channel cannot switch between the two modes."""
        publisher = self.publisher
        deliverer = self.deliverer
        if publisher.is_in_confirm_mode if is_transactional else deliverer.is_transactional:
            mode_change_text = "confirm to tx" if is_transactional else "tx to confirm"
            raise AmqpError(
                AmqpReplyCode.PRECONDITION_FAILED, f"cannot switch from {mode_change_text} mode"
            )
        if not is_transactional:
            publisher.enable_confirms()
        elif not deliverer.is_transactional:
            publisher.transaction = BufferedTransaction(
                self._messaging_channel, self._client.held_memory, may_split=True
            )
            deliverer.is_transactional = True

    async def _end_transaction(self, *, commits: bool) -> None:
        if (transaction := self.publisher.transaction) is None:
            raise AmqpError(AmqpReplyCode.PRECONDITION_FAILED, "channel is not transactional")
        transaction.outcomes = self.deliverer.end_transaction(commits=commits)
        try:
            if commits:
                await transaction.commit()
        except PartlyStored as error:
            error_message = f"partial tx completion: {error.message}"
            raise AmqpError(AmqpReplyCode.PRECONDITION_FAILED, error_message) from None
        finally:
            self.publisher.discard_unpublished()

    def _send_consumer_cancellations(self) -> None:
        """Send `basic.cancel` to the client for each consumer that the node has cancelled.

        During a `queue.delete`, nothing is sent until after `delete-ok`. Otherwise the client library
        py-amqp would raise an error from its deletion.
        """
        nowait = True
        while self._cancelled_consumer_tags and not self._is_deleting_queue:
            self._send_method("basic.cancel", self._cancelled_consumer_tags.pop(), nowait)

    def _send_method(self, method: str, *arguments: object) -> None:
        if not self.is_closing:
            self._client.send_method(self._channel_number, method, *arguments)

    def close_with_error(self, error: AmqpError, method_id: int) -> None:
        """Send `channel.close` with the error, and ignore later frames until the client replies."""
        self.release()
        self._send_method("channel.close", *error.to_close_arguments(method_id))
        self._client.shared.count_refusal("AMQP/Channel", error.code.name)
        self.is_closing = True

    def release(self) -> None:
        """Drop partly received and uncommitted messages, and close this channel in the messaging core.

        It is safe to call this more than once.
        """
        self.deliverer.flush_outcomes()
        self.publisher.discard_unpublished()
        self._messaging_channel.close()

    async def flush_and_release(self) -> None:
        """Close the channel, and wait until its published messages and acknowledgements are stored."""
        await (
            self._messaging_channel.publisher.wait_until_stored()
        )  # The client gets the last confirms.
        self.release()
        await self._messaging_channel.flush()

    # These methods implement `streamlog.messaging.session.Listener`.

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        self.publisher.send_confirms(publish_numbers, refusal)

    def deliver(
        self,
        consumer: ChannelConsumer,
        first_delivery_number: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
        failures: int,
    ) -> None:
        self.deliverer.deliver(
            consumer.tag, first_delivery_number, records, redelivered=redelivered
        )

    def on_cancelled(self, consumer: ChannelConsumer) -> None:
        if (
            self._consumers.pop(consumer.tag, None)
            and self._client.negotiated.supports_cancel_notify
        ):
            self._cancelled_consumer_tags.append(consumer.tag)
            self._send_consumer_cancellations()

    def on_failed(self, error: StreamlogError) -> None:
        self.close_with_error(AmqpError.from_error(error), 0)
