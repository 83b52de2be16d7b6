"""Stores messages in the topics of SQS queues and SNS topics, under one login."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple
from uuid import uuid4

from streamlog.client import Client, ClientError
from streamlog.gateways.sqs import deduplication
from streamlog.gateways.sqs.errors import result_or_error
from streamlog.gateways.sqs.messages import AwsMessage, deterministic_uuid, sequence_number
from streamlog.gateways.sqs.resources import AwsResource, now_ms
from streamlog.model.errors import Reason

DELIVERY_TIMEOUT_MS: Final = 20_000
_DAY_MS: Final = 86_400_000


class SentAwsMessage(NamedTuple):
    """The id and position of a stored message."""

    id: str
    sequence_number: str | None
    offset: int = 0


class ResourceWriter:
    """Stores messages in SQS queues and SNS topics.

    Its methods return errors instead of raising them, because each message has its own outcome.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._producer = client.producer(
            linger_ms=0, delivery_timeout_ms=DELIVERY_TIMEOUT_MS, max_block_ms=0
        )

    async def send(
        self, to: AwsResource, messages: Sequence[tuple[AwsMessage, int | None]]
    ) -> list[SentAwsMessage | ClientError]:
        """Store messages in an SQS queue or an SNS topic, and return the outcome for each.

        Each message comes with its delay in seconds, or None for the queue's DelaySeconds. A FIFO queue
        stores the messages at once and in order, and applies its delay when they are received.
        """
        if to.is_fifo:
            return await self._send_fifo(to, [message for message, _ in messages])
        default_delay_s = to.delay_s
        sends = (
            self._send_standard(to, message, default_delay_s if delay_s is None else delay_s)
            for message, delay_s in messages
        )
        return await asyncio.gather(*map(result_or_error, sends))

    async def send_copy(
        self, destination: AwsResource, message: AwsMessage, copy_id: str
    ) -> ClientError | None:
        """Store an SNS message in a subscribed queue, unless `copy_id` was recently stored there.

        Return the error if that fails, or else None.
        """
        message = _with_system_attributes(message, MessageId=copy_id)
        try:
            if destination.delay_s and not destination.is_fifo:
                await self._schedule(destination, message, destination.delay_s, copy_id)
            else:
                await self._produce(destination, message, copy_id)
        except ClientError as error:
            return error
        return None

    async def _send_standard(
        self, destination: AwsResource, message: AwsMessage, delay_s: int
    ) -> SentAwsMessage:
        message = _with_system_attributes(message, MessageId=(message_id := str(uuid4())))
        if delay_s:
            await self._schedule(destination, message, delay_s, message_id)
            return SentAwsMessage(message_id, None)
        return SentAwsMessage(message_id, None, await self._produce(destination, message, None))

    async def _send_fifo(
        self, destination: AwsResource, messages: list[AwsMessage]
    ) -> list[SentAwsMessage | ClientError]:
        """Store messages in a FIFO queue or topic, in order, and return the outcome for each.

        A MessageId is computed from the record's offset, so a duplicate gets the original's MessageId.
        """

        async def send(message: AwsMessage, earlier: int | ClientError | None) -> SentAwsMessage:
            if isinstance(earlier, ClientError):
                raise earlier
            record_id = deduplication.current_epoch(destination).record_id(message)
            offset = (
                await self._produce(destination, message, record_id) if earlier is None else earlier
            )
            message_id = deterministic_uuid(
                destination.stored_name, 0, offset, message.system["MessageDeduplicationId"]
            )
            return SentAwsMessage(message_id, sequence_number(offset), offset)

        # All look-ups end before the first message is stored, so that the messages keep their order.
        duplicate_offsets = await asyncio.gather(
            *(
                result_or_error(self._find_earlier_duplicate(destination, message))
                for message in messages
            )
        )
        return await asyncio.gather(*map(result_or_error, map(send, messages, duplicate_offsets)))

    async def _find_earlier_duplicate(
        self, destination: AwsResource, message: AwsMessage
    ) -> int | None:
        """Return the offset of this message if it was stored before the deduplication scope changed."""
        for epoch in deduplication.earlier_epochs(destination, now_ms()):
            probe_result = await self._producer.send(
                destination.stored_name,
                None,
                record_id=epoch.record_id(message),
                expires_at_ms=now_ms() - _DAY_MS,
            )
            if probe_result.offset < epoch.end_offset:
                return probe_result.offset
        return None

    async def _produce(
        self, destination: AwsResource, message: AwsMessage, record_id: str | None
    ) -> int:
        send_result = await self._producer.send(
            destination.stored_name,
            message.body,
            key=message.group_id or None,
            headers=message.headers(),
            record_id=record_id,
        )
        return send_result.offset

    async def _schedule(
        self, destination: AwsResource, message: AwsMessage, delay_s: int, message_id: str
    ) -> None:
        message = _with_system_attributes(message, SentTimestamp=str(now_ms()))
        try:
            await self._client.schedule(
                destination.stored_name,
                message.body,
                key=message.group_id or None,
                headers=message.headers(),
                delay=delay_s,
                message_id=message_id,
            )
        except ClientError as error:
            if error.reason != Reason.SCHEDULE_ID_IN_USE.name:
                raise


def _with_system_attributes(message: AwsMessage, **system_attributes: str) -> AwsMessage:
    return replace(message, system={**message.system, **system_attributes})
