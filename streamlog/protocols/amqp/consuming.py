"""Sends the deliveries of one channel, and collects the client's acknowledgements of them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final

from streamlog.messaging import session
from streamlog.messaging.session import FetchedMessage, SettleOutcome
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.amqp.client import AmqpConnectionContext
from streamlog.protocols.amqp.common_frames import encode_delivery
from streamlog.protocols.amqp.content import encode_content_frames, encode_properties
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.fields import encode_field
from streamlog.protocols.amqp.methods import METHODS, encode_method_frame
from streamlog.v1.record_pb2 import Record

_DELIVER_METHOD_ID: Final = METHODS["basic.deliver"].id.to_bytes(4)


class ChannelDeliverer:
    """Sends the deliveries of one channel, and collects their acknowledgements and rejections."""

    def __init__(
        self, number: int, client: AmqpConnectionContext, core: session.MessagingChannel
    ) -> None:
        self._channel_number = number
        self._client = client
        self._messaging_channel = core
        self._loop = asyncio.get_running_loop()
        self.is_transactional = False
        self._outcome_by_delivery_tag: dict[int, SettleOutcome] = {}
        """The client's acks, nacks and rejects that are not applied yet, by delivery tag.

        They are applied at the end of this event loop turn, or when the channel's transaction commits.
        """
        self._settled_through_tag = 0
        """The client has settled every delivery up to and including this delivery tag."""

    def deliver(
        self,
        consumer_tag: str,
        first_delivery_number: int,
        records: Sequence[Record],
        *,
        redelivered: bool,
    ) -> None:
        """Send `basic.deliver` for each record, with delivery tags that begin at `first_delivery_number`.

        This modifies the records: it clears their values and timestamps, so that the remaining fields
        can serve as the key of a cache of encoded properties.
        """
        channel_number = self._channel_number
        frame_bytes_max = self._client.negotiated.frame_bytes_max
        cache = self._client.shared.delivery_cache
        method_prefix = _DELIVER_METHOD_ID + encode_field("s", consumer_tag)
        parts = list[bytes]()
        for delivery_tag, record in enumerate(records, first_delivery_number):
            body = record.value
            record.ClearField("value")
            record.ClearField("expires_at_ms")
            record.offset_delta = record.timestamp_delta_ms = 0
            cache_key = record.SerializeToString()
            encoded_routing, properties = cache.get(cache_key) or cache.put_if_small(
                cache_key, _encode_routing_and_properties(record), len(cache_key)
            )
            parts.append(
                encode_delivery(
                    channel_number,
                    method_prefix,
                    delivery_tag,
                    redelivered,
                    encoded_routing,
                    properties,
                    body,
                    frame_bytes_max,
                )
            )
        self._client.output.add(b"".join(parts))

    def send_get_ok(self, delivery: FetchedMessage) -> None:
        """Answer a `basic.get` by sending `basic.get-ok` with the fetched message."""
        envelope = Envelope.from_record(delivery.record)
        frame_bytes_max = self._client.negotiated.frame_bytes_max
        arguments = delivery.number, delivery.redelivered, envelope.exchange, envelope.routing_key
        properties = encode_properties(envelope)
        self._client.output.add(
            encode_method_frame(
                self._channel_number, "basic.get-ok", *arguments, delivery.messages_left
            )
            + encode_content_frames(
                self._channel_number, properties, delivery.record.value, frame_bytes_max
            )
        )

    def settle(self, tag: int, outcome: SettleOutcome, *, multiple: bool) -> None:
        """Record the client's ack, nack or reject of a delivery tag. Raises AmqpError.

        With `multiple` it covers the earlier deliveries too, and the tag 0 means all deliveries.
        """
        outcomes = self._outcome_by_delivery_tag
        unsettled_deliveries = self._messaging_channel.unsettled
        if multiple and not tag:
            tag = next(reversed(unsettled_deliveries), 0)
        elif tag not in unsettled_deliveries or tag in outcomes:
            raise _unknown_tag_error(tag)
        if not (outcomes or self.is_transactional):
            self._loop.call_soon(self.flush_outcomes)
        if not multiple:
            outcomes[tag] = outcome
            return
        delivery_tags: Iterable[int] = range(self._settled_through_tag + 1, tag + 1)
        if tag - self._settled_through_tag > len(unsettled_deliveries):
            delivery_tags = self._messaging_channel.unsettled_up_to(tag)
        for delivery_tag in delivery_tags:
            outcomes.setdefault(delivery_tag, outcome)
        self._settled_through_tag = max(tag, self._settled_through_tag)

    def acknowledge_each(self, first_tag: int, count: int) -> None:
        """Record the client's separate acks of consecutive delivery tags. Raises AmqpError."""
        self.settle(first_tag, "acknowledged", multiple=False)
        outcomes = self._outcome_by_delivery_tag
        unsettled_deliveries = self._messaging_channel.unsettled
        for tag in range(first_tag + 1, first_tag + count):
            if tag not in unsettled_deliveries or tag in outcomes:
                raise _unknown_tag_error(tag)
            outcomes[tag] = "acknowledged"

    def flush_outcomes(self) -> None:
        """Pass the collected acks, nacks and rejects to the messaging core.

        On a transactional channel this does nothing, because they must wait for the commit.
        """
        if self.is_transactional:
            return
        outcomes = self._outcome_by_delivery_tag
        self._outcome_by_delivery_tag = {}
        for outcome, delivery_tags in groupby(outcomes, outcomes.__getitem__):
            self._messaging_channel.settle(
                filter(self._messaging_channel.unsettled.__contains__, delivery_tags), outcome
            )

    def end_transaction(self, *, commits: bool) -> dict[int, SettleOutcome]:
        """Return and clear the acks, nacks and rejects of the current transaction, by delivery tag.

        After a rollback, those deliveries count as unacknowledged again.
        """
        outcomes = self._outcome_by_delivery_tag
        self._outcome_by_delivery_tag = {}
        if not commits:
            self._settled_through_tag = 0
        return outcomes

    def requeue_unsettled(self) -> None:
        """Return all unsettled deliveries to their queues."""
        delivery_tags = [
            tag
            for tag in self._messaging_channel.unsettled
            if tag not in self._outcome_by_delivery_tag
        ]
        self._messaging_channel.settle(delivery_tags, "returned")


def _unknown_tag_error(tag: int) -> AmqpError:
    return AmqpError(AmqpReplyCode.PRECONDITION_FAILED, f"unknown delivery tag {tag}")


def _encode_routing_and_properties(record: Record) -> tuple[bytes, bytes]:
    """Return a record's encoded exchange and routing key, and its encoded properties."""
    envelope = Envelope.from_record(record)
    encoded_routing = encode_field("s", envelope.exchange) + encode_field("s", envelope.routing_key)
    return encoded_routing, encode_properties(envelope)
