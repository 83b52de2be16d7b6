"""Implements ReceiveMessage, and the SQS actions that take its receipt handles.

A handle is base64 of a CRC-32, the time of the receive in Unix milliseconds (8 bytes), and the queue's
receipt. The checksum covers the queue's name too, so that a handle of another queue is refused.
"""

from __future__ import annotations

import asyncio
import time
from base64 import b64encode, urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final
from zlib import crc32

from streamlog.client.queues.receipts import LeasedRecord
from streamlog.gateways.sqs.attributes import VISIBILITY_S_MAX, WAIT_S_MAX
from streamlog.gateways.sqs.call import (
    BATCH_ENTRIES_MAX,
    Action,
    AwsCall,
    Failure,
    only_result_or_raise,
)
from streamlog.gateways.sqs.errors import AwsError, invalid_parameter, missing_parameter
from streamlog.gateways.sqs.messages import (
    ENCODING_ATTRIBUTE,
    MessageAttribute,
    StoredAwsMessage,
    as_text,
    md5_of,
    md5_of_attributes,
    message_from_record,
    sequence_number,
    validated_fifo_id,
)
from streamlog.gateways.sqs.parameters import AwsParameters
from streamlog.gateways.sqs.protocols import ActionResult
from streamlog.gateways.sqs.queues import config_of, numeric_attribute
from streamlog.gateways.sqs.resources import ACCOUNT, SQS, AwsResource, now_ms, stored_name
from streamlog.gateways.sqs.store import CACHE_S, ResourceStore

EXPIRED_OVERTIME_S: Final = 1.0
"""How long a receive continues past its wait time while it finds only expired messages."""
EXPIRY_SCAN_MESSAGES: Final = 500
"""How many messages are leased at once to clear a backlog of messages that are past their retention.

This happens after a receive has found only such messages. They are dropped, and the other leased
messages go back to the queue.
"""
EXPIRY_SCAN_LEASE_MS: Final = 10_000
"""The lease on the messages that are being checked for expiry."""
DELAY_CHECK_LEASE_MS: Final = 10_000
"""The lease on the messages of a delayed FIFO queue while the gateway checks whether they are due."""

ReceivedSqsMessage = tuple[LeasedRecord, StoredAwsMessage]
"""A leased record with its receipt, and the message that was decoded from that record."""


async def receive(
    store: ResourceStore, queue: AwsResource, count: int, wait_s: float, lease_ms: int
) -> list[ReceivedSqsMessage]:
    """Lease up to `count` messages from an SQS queue, and wait up to `wait_s` for the first one.

    A FIFO queue's DelaySeconds is applied here, not when its messages are stored. Order and
    deduplication then hold when the delay changes, and the change applies to waiting messages, as it
    does at AWS.
    """
    deadline_s = time.monotonic() + wait_s
    while queue.is_fifo and queue.delay_s:
        remaining_s = max(0, deadline_s - time.monotonic())
        received_messages = await _receive_unexpired(
            store, queue, count, remaining_s, DELAY_CHECK_LEASE_MS
        )
        # If the caller leaves now, the early messages must still go back without a counted delivery.
        due_messages = await asyncio.shield(
            _keep_due_messages(store, queue, received_messages, lease_ms)
        )
        if (
            due_messages
            or not received_messages
            or (remaining_s := deadline_s - time.monotonic()) <= 0
        ):
            return due_messages
        await asyncio.sleep(
            min(
                remaining_s,
                CACHE_S,
                (_delay_ends_at_ms(queue, received_messages[0][1]) - now_ms()) / 1_000,
            )
        )
        queue = await store.find(SQS, queue.name, cached=True) or queue
    return await _receive_unexpired(
        store, queue, count, max(0, deadline_s - time.monotonic()), lease_ms
    )


def _delay_ends_at_ms(queue: AwsResource, message: StoredAwsMessage) -> int:
    """Return the Unix time at which a FIFO message's delay ends. A dead letter is not delayed."""
    return 0 if message.source_queue else message.sent_ms + queue.delay_s * 1_000


async def _keep_due_messages(
    store: ResourceStore,
    queue: AwsResource,
    received_messages: list[ReceivedSqsMessage],
    lease_ms: int,
) -> list[ReceivedSqsMessage]:
    """Keep the leased FIFO messages whose delay is over, and extend their leases to `lease_ms`.

    The others go back to the queue, and so do the later messages of their message groups.
    """
    due_messages = list[ReceivedSqsMessage]()
    still_delayed_receipts = list[bytes]()
    delayed_message_groups = set[bytes]()
    for delivery, stored_message in received_messages:
        if (
            due_ms := _delay_ends_at_ms(queue, stored_message)
        ) > now_ms() or stored_message.message.group_id in delayed_message_groups:
            delayed_message_groups.add(stored_message.message.group_id)
            still_delayed_receipts.append(delivery.receipt)
        else:
            first_delivery_ms = max(due_ms, delivery.first_delivered_at_ms)
            due_messages.append(
                (delivery._replace(first_delivered_at_ms=first_delivery_ms), stored_message)
            )
    await store.receipts.release(queue.stored_name, still_delayed_receipts)
    await store.receipts.extend(
        queue.stored_name, [(delivery.receipt, lease_ms) for delivery, _ in due_messages]
    )
    return due_messages


async def _receive_unexpired(
    store: ResourceStore, queue: AwsResource, count: int, wait_s: float, lease_ms: int
) -> list[ReceivedSqsMessage]:
    """Receive messages, and drop those that are older than the queue's retention period."""

    async def take(
        count: int, wait_ms: int, lease_ms: int
    ) -> tuple[list[ReceivedSqsMessage], bool]:
        """Return the unexpired messages of one receive, and whether it got only expired ones."""
        deliveries = await store.receive(queue_name, count, wait_ms, lease_ms)
        retention_cutoff_ms = now_ms() - numeric_attribute(queue, "MessageRetentionPeriod") * 1_000
        received_messages = [
            (delivery, message_from_record(delivery.record, is_fifo=queue.is_fifo))
            for delivery in deliveries
        ]
        await store.receipts.ack(
            queue_name,
            [
                delivery.receipt
                for delivery, stored_message in received_messages
                if stored_message.sent_ms < retention_cutoff_ms
            ],
        )
        received_messages = [
            received_message
            for received_message in received_messages
            if received_message[1].sent_ms >= retention_cutoff_ms
        ]
        return received_messages, bool(deliveries) and not received_messages

    deadline_s = time.monotonic() + wait_s
    queue_name = queue.stored_name
    while True:
        wait_ms = max(0, round((deadline_s - time.monotonic()) * 1_000))
        received_messages, were_all_expired = await take(count, wait_ms, lease_ms)
        if not were_all_expired or time.monotonic() > deadline_s + EXPIRED_OVERTIME_S:
            return received_messages
        received_messages, _ = await take(EXPIRY_SCAN_MESSAGES, 0, EXPIRY_SCAN_LEASE_MS)
        await store.receipts.release(
            queue_name, [delivery.receipt for delivery, _ in received_messages]
        )


async def _receive_message(call: AwsCall) -> ActionResult:
    queue = await call.requested_queue(cached=True)
    parameters = call.parameters
    max_message_count = parameters.number("MaxNumberOfMessages", 1, BATCH_ENTRIES_MAX) or 1
    if (wait_s := parameters.number("WaitTimeSeconds", 0, WAIT_S_MAX)) is None:
        wait_s = numeric_attribute(queue, "ReceiveMessageWaitTimeSeconds")
    if (lease_s := parameters.number("VisibilityTimeout", 0, VISIBILITY_S_MAX)) is None:
        lease_s = config_of(queue).lease_ms // 1_000
    validated_fifo_id(parameters, "ReceiveRequestAttemptId")  # It is checked, but has no effect.
    system_attribute_names = {
        *parameters.text_list("AttributeNames"),
        *parameters.text_list("MessageSystemAttributeNames"),
    }
    attribute_names = {*parameters.text_list("MessageAttributeNames")}
    # Cancel the poll if its caller disconnects. It would otherwise lease a message that nobody gets.
    receive_task = asyncio.create_task(
        receive(call.store, queue, max_message_count, wait_s, lease_s * 1_000)
    )
    pending_futures = [
        receive_task,
        *(
            asyncio.ensure_future(wait_for_interruption())
            for wait_for_interruption in call.interruption_waiters
        ),
    ]
    try:
        await asyncio.wait(pending_futures, return_when=asyncio.FIRST_COMPLETED)
        received_messages = receive_task.result() if receive_task.done() else []
    finally:
        for pending_future in pending_futures:
            pending_future.cancel()
    return {
        "Messages": [
            _message_result(call, queue, received_message, system_attribute_names, attribute_names)
            for received_message in received_messages
        ]
        or None
    }


def _message_result(
    call: AwsCall,
    queue: AwsResource,
    received_message: ReceivedSqsMessage,
    system_attribute_names: set[str],
    attribute_names: set[str],
) -> ActionResult:
    """Return a received message as ReceiveMessage reports it, with the requested attributes."""
    delivery, (message, message_id, sent_ms, source_queue, earlier_receive_count) = received_message
    prefixes = tuple(pattern[:-2] for pattern in attribute_names if pattern.endswith(".*"))
    attributes = {
        name: attribute
        for name, attribute in message.attributes.items()
        if {"All", "*", name} & attribute_names or name.startswith(prefixes)
    }
    if (body := as_text(message.body)) is None:
        body = b64encode(message.body).decode()
        attributes[ENCODING_ATTRIBUTE] = MessageAttribute("String", b"base64")
    system_attributes = {
        "SenderId": message.system.get("SenderId", ACCOUNT),
        "SentTimestamp": str(sent_ms),
        "ApproximateReceiveCount": str(earlier_receive_count + delivery.deliveries),
        "ApproximateFirstReceiveTimestamp": str(delivery.first_delivered_at_ms),
        "MessageGroupId": message.group_id.decode(errors="replace"),
        "MessageDeduplicationId": message.system.get("MessageDeduplicationId"),
        "SequenceNumber": queue.is_fifo and sequence_number(delivery.record.offset),
        "AWSTraceHeader": message.system.get("AWSTraceHeader"),
        "DeadLetterQueueSourceArn": source_queue
        and call.arn(SQS, source_queue.removeprefix(f"{SQS}.")),
    }
    return {
        "MessageId": message_id,
        "ReceiptHandle": _encode_receipt_handle(
            queue.stored_name, now_ms().to_bytes(8) + delivery.receipt
        ),
        "Body": body,
        "MD5OfBody": md5_of(body.encode()),
        "Attributes": {
            name: value
            for name, value in system_attributes.items()
            if value and {"All", name} & system_attribute_names
        }
        or None,
        "MD5OfMessageAttributes": md5_of_attributes(attributes),
        "MessageAttributes": {
            name: _attribute_result(attribute) for name, attribute in attributes.items()
        }
        or None,
    }


def _attribute_result(attribute: MessageAttribute) -> ActionResult:
    value_field_name = "BinaryValue" if attribute.is_binary else "StringValue"
    return {value_field_name: attribute.text, "DataType": attribute.type}


def _encode_receipt_handle(queue: str, time_and_receipt: bytes) -> str:
    checksum = crc32(queue.encode() + time_and_receipt)
    return (
        "A" + urlsafe_b64encode(checksum.to_bytes(4) + time_and_receipt).decode()
    )  # Never a "-" first.


def _decode_receipt_handle(queue: str, parameters: AwsParameters) -> tuple[bytes, int]:
    """Decode a request's ReceiptHandle into streamlog's receipt and the time of the receive."""
    handle = parameters.required_text("ReceiptHandle")
    with suppress(ValueError):
        if (
            _encode_receipt_handle(queue, time_and_receipt := urlsafe_b64decode(handle[1:])[4:])
            == handle
        ):
            return time_and_receipt[8:], int.from_bytes(time_and_receipt[:8])
    error_message = f'The input receipt handle "{handle:.300}" is not a valid receipt handle.'
    is_batch_entry = parameters.text("Id")
    raise AwsError(
        "ReceiptHandleIsInvalid",
        error_message if is_batch_entry else "The input receipt handle is invalid.",
    )


async def _queue_of_receipt_handles(call: AwsCall) -> str:
    """Return the cluster's name for the queue of a request that carries receipt handles.

    A valid handle's checksum confirms the name. The cluster is then not asked, because a quota could
    delay that call.
    """
    queue = stored_name(SQS, call.queue_name())
    for parameters in call.parameters.structures("Entries")[:BATCH_ENTRIES_MAX] or [
        call.parameters
    ]:
        with suppress(AwsError):
            _decode_receipt_handle(queue, parameters)
            return queue
    return (await call.requested_queue(cached=True)).stored_name


async def _delete_messages(
    call: AwsCall, queue: str, receipts: Sequence[tuple[bytes, int]]
) -> list[ActionResult]:
    """Delete messages. As at AWS, an outdated handle is accepted, but deletes nothing."""
    return [{} for _ in await call.store.receipts.ack(queue, [receipt for receipt, _ in receipts])]


async def _delete_message(call: AwsCall) -> ActionResult:
    queue = await _queue_of_receipt_handles(call)
    return only_result_or_raise(
        await _delete_messages(call, queue, [_decode_receipt_handle(queue, call.parameters)])
    )


async def _delete_message_batch(call: AwsCall) -> ActionResult:
    queue = await _queue_of_receipt_handles(call)
    return await call.run_batch(
        call.batch_entries(),
        partial(_decode_receipt_handle, queue),
        partial(_delete_messages, call, queue),
    )


def _parse_visibility_change(queue: str, parameters: AwsParameters) -> tuple[bytes, int]:
    receipt, received_ms = _decode_receipt_handle(queue, parameters)
    if (lease_s := parameters.number("VisibilityTimeout", 0, VISIBILITY_S_MAX)) is None:
        raise missing_parameter("VisibilityTimeout")
    if (now_ms() - received_ms) // 1_000 + lease_s > VISIBILITY_S_MAX:
        reason = f"Total VisibilityTimeout for the message is beyond the limit [{VISIBILITY_S_MAX} seconds]"
        raise invalid_parameter("VisibilityTimeout", lease_s, reason)
    return receipt, lease_s * 1_000


async def _extend_leases(
    call: AwsCall, queue: str, leases: Sequence[tuple[bytes, int]]
) -> list[ActionResult | Failure]:
    error_message = "Message does not exist or is not available for visibility timeout change."
    error_names_by_outcome = {"lease_ended": "MessageNotInflight", "gone": "InvalidParameterValue"}
    outcomes = await call.store.receipts.extend(queue, leases)
    return [
        {} if outcome == "ok" else AwsError(error_names_by_outcome[outcome], error_message)
        for outcome in outcomes
    ]


async def _change_visibility(call: AwsCall) -> ActionResult:
    queue = await _queue_of_receipt_handles(call)
    return only_result_or_raise(
        await _extend_leases(call, queue, [_parse_visibility_change(queue, call.parameters)])
    )


async def _change_visibility_batch(call: AwsCall) -> ActionResult:
    queue = await _queue_of_receipt_handles(call)
    return await call.run_batch(
        call.batch_entries(),
        partial(_parse_visibility_change, queue),
        partial(_extend_leases, call, queue),
    )


ACTIONS: Final[Mapping[str, Action]] = {
    "ChangeMessageVisibility": _change_visibility,
    "ChangeMessageVisibilityBatch": _change_visibility_batch,
    "DeleteMessage": _delete_message,
    "DeleteMessageBatch": _delete_message_batch,
    "ReceiveMessage": _receive_message,
}
