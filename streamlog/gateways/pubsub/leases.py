"""Pulls and acknowledges messages. The functions raise PubSubError or ClientError.

An ack deadline is a lease of the queue, and an ack id is its receipt, so any gateway can settle it.
"""

from __future__ import annotations

import re
import time
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Sequence
from typing import Final

from google.protobuf.empty_pb2 import Empty
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status
from grpc import StatusCode

from streamlog.gateways.pubsub.api import Proto, PubSubError, invalid_argument, pb, require_in_range
from streamlog.gateways.pubsub.caller import PubSubCaller
from streamlog.gateways.pubsub.definitions import DEADLINE_S_MAX
from streamlog.gateways.pubsub.messages import record_to_message
from streamlog.model.errors import INVALID_ARGUMENT
from streamlog.model.settings.queue import RECEIVE_MESSAGES_MAX, SETTLE_RECEIPTS_MAX

PULL_WAIT_S: Final = 5.0
"""The longest wait for messages in one call. It also bounds the time lost at a frozen node."""
ACK_IDS_MAX: Final = 20_000
REPORTED_FAILED_ACK_IDS_MAX: Final = 60
"""The most failed ack ids that an error lists, so that it fits the 8 KiB of trailers of gRPC clients.

If more have failed, the error lists none.
"""
_ACK_ID_PATTERN: Final = re.compile("[A-Za-z0-9_-]{32}")


async def pull(caller: PubSubCaller, request: Proto, time_left_s: float | None) -> Proto:
    """Answer a Pull request with the ready messages, or wait briefly for some.

    If none arrive, an empty response is sent before the call's deadline.
    """
    queue = caller.queue_name_of(request.subscription)
    max_message_count = require_in_range("max_messages", request.max_messages, 1, 2**31 - 1)
    wait_s = PULL_WAIT_S if time_left_s is None else min(PULL_WAIT_S, time_left_s / 2)
    with caller.pull_budget.borrow(1):
        lease_s = (await caller.cached_subscription(queue)).ack_deadline_seconds
        messages_by_receipt = await lease_messages(caller, queue, max_message_count, 0, lease_s)
        if not (messages_by_receipt or request.return_immediately):
            messages_by_receipt = await lease_messages(
                caller, queue, max_message_count, wait_s, lease_s
            )
    return pb.PullResponse(received_messages=messages_by_receipt.values())


async def lease_messages(
    caller: PubSubCaller, queue: str, max_message_count: int, wait_s: float, lease_s: int
) -> dict[bytes, Proto]:
    """Lease up to `max_message_count` messages from a queue, and return them as Pub/Sub messages, by receipt.

    Messages that are older than the subscription's retention are acknowledged instead of being returned.
    """
    max_message_count = min(max_message_count, RECEIVE_MESSAGES_MAX)
    messages_by_receipt = dict[bytes, Proto]()
    while True:
        leased_messages = await caller.receipts.receive(
            queue, max_message_count, int(wait_s * 1_000), lease_s * 1_000
        )
        if not leased_messages:
            return messages_by_receipt
        subscription = await caller.cached_subscription(queue)
        retention_s = subscription.message_retention_duration.seconds
        should_count_attempts = subscription.HasField("dead_letter_policy")
        for leased_message in leased_messages:
            if (
                retention_s <= 0
                or leased_message.record.timestamp_ms >= (time.time() - retention_s) * 1_000
            ):
                messages_by_receipt[leased_message.receipt] = pb.ReceivedMessage(
                    ack_id=urlsafe_b64encode(leased_message.receipt),
                    message=record_to_message(leased_message.record, caller.names),
                    delivery_attempt=leased_message.deliveries if should_count_attempts else 0,
                )
        await caller.receipts.ack(
            queue,
            [
                leased_message.receipt
                for leased_message in leased_messages
                if leased_message.receipt not in messages_by_receipt
            ],
        )
        if messages_by_receipt:
            return messages_by_receipt
        wait_s = 0


async def acknowledge(caller: PubSubCaller, request: Proto) -> Proto:
    return await _settle_request(caller, request, None)


async def modify_deadline(caller: PubSubCaller, request: Proto) -> Proto:
    return await _settle_request(caller, request, request.ack_deadline_seconds)


def check_ack_ids_and_deadlines(ack_ids: Sequence[str], deadlines_s: Sequence[int]) -> None:
    """Raise PubSubError for a malformed ack id or deadline, before any of the request is applied."""
    require_in_range("The number of ack ids", len(ack_ids), 1, ACK_IDS_MAX)
    for deadline_s in deadlines_s:
        require_in_range("The ack deadline in seconds", deadline_s, 0, DEADLINE_S_MAX)
    for ack_id in ack_ids:
        if not _ACK_ID_PATTERN.fullmatch(ack_id):
            raise invalid_argument(
                f"The ack id {ack_id[:100]!r} is not the ack_id of a received message."
            )


async def settle(
    caller: PubSubCaller, queue: str, ack_ids: Sequence[str], deadline_s: int | None
) -> list[str]:
    """Acknowledge, nack or extend leased messages, and return the ack ids that had no effect.

    A `deadline_s` of None acknowledges them, 0 nacks them, and any other value is their new ack deadline.
    """
    ack_ids = list(dict.fromkeys(ack_ids))
    failed_ack_ids = list[str]()
    for chunk_start in range(0, len(ack_ids), SETTLE_RECEIPTS_MAX):
        chunk_ack_ids = ack_ids[chunk_start : chunk_start + SETTLE_RECEIPTS_MAX]
        receipts = [urlsafe_b64decode(ack_id) for ack_id in chunk_ack_ids]
        if deadline_s:
            leases = [(receipt, deadline_s * 1_000) for receipt in receipts]
            outcomes = await caller.receipts.extend(queue, leases)
        else:
            end_leases = caller.receipts.ack if deadline_s is None else caller.receipts.nack
            outcomes = await end_leases(queue, receipts)
            for window in (
                window for window, queue_name in caller.windows.items() if queue_name == queue
            ):
                window.remove(receipts)
        failed_ack_ids += (
            ack_id
            for ack_id, outcome in zip(chunk_ack_ids, outcomes, strict=True)
            if outcome != "ok"
        )
    return failed_ack_ids


async def _settle_request(caller: PubSubCaller, request: Proto, deadline_s: int | None) -> Proto:
    """Answer an Acknowledge request (`deadline_s` is None) or a ModifyAckDeadline request.

    Expired ack ids are an error only for subscriptions with exactly-once delivery.
    """
    queue = caller.queue_name_of(request.subscription)
    check_ack_ids_and_deadlines(request.ack_ids, [deadline_s or 0])
    failed_ack_ids = await settle(caller, queue, request.ack_ids, deadline_s)
    if not (
        failed_ack_ids and (await caller.cached_subscription(queue)).enable_exactly_once_delivery
    ):
        return Empty()
    error_message = f"{len(failed_ack_ids)} of the ack ids have expired, or their messages are already acknowledged."
    status = Status(code=INVALID_ARGUMENT, message=error_message)
    if (
        len(failed_ack_ids) <= REPORTED_FAILED_ACK_IDS_MAX
    ):  # A partial list would report the others as successful.
        error_info = ErrorInfo(reason="EXACTLY_ONCE_ACKID_FAILURE", domain="pubsub.googleapis.com")
        error_info.metadata.update(
            dict.fromkeys(failed_ack_ids, "PERMANENT_FAILURE_INVALID_ACK_ID")
        )
        status.details.add().Pack(error_info)
    raise PubSubError(StatusCode.INVALID_ARGUMENT, error_message, status.SerializeToString())
