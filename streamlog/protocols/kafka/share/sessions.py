"""Serves ShareFetch and ShareAcknowledge with the queue's Receive and Settle calls.

Any node serves any partition, whichever node leads it. A session keeps the receipt of each offset
that it delivered. If the session is lost, its records are redelivered when their leases end.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import islice
from typing import Any, Final

from streamlog.access.permit import UserPermit
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings import queue as limits
from streamlog.protocols.kafka.admin.entries import group_by, invalid_request_error
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages import share_acknowledge, share_fetch
from streamlog.protocols.kafka.share.acknowledgements import settle_acknowledgements
from streamlog.protocols.kafka.share.acquired import encode_acquired_records
from streamlog.protocols.kafka.share.state import CLOSE_EPOCH, OPEN_EPOCH, Partition, ShareSession
from streamlog.protocols.kafka.topic_ids import kafka_topic_uuid, topic_by_uuid
from streamlog.queues.core.definition import check_queue_name, check_range
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1 import queue_service_pb2 as pb

PARTITIONS_MAX: Final = 10_000
RECEIPTS_MAX: Final = limits.SETTLE_RECEIPTS_MAX
"""The most unacknowledged records whose receipts a share session keeps.

A receipt is the token that the queue needs to settle a delivery. Beyond this number, the oldest
receipts are dropped. Clients hold the records of at most two fetches.
"""


class _SessionRefused(Exception):
    """The request's share session is unknown or has the wrong epoch. The client must open a new one."""


async def fetch_records(
    node_services: KafkaNodeServices, request: KafkaRequest[share_fetch.ShareFetchRequest]
) -> share_fetch.ShareFetchResponse:
    """Handle ShareFetch: apply the request's acknowledgements, and then lease records from the queue.

    The response lists the partitions that the request named, and any others that have records or errors.
    """
    body = request.body
    view = node_services.cluster.view
    try:
        session = _advance_session(request, may_open=True)
    except _SessionRefused as refusal:
        return share_fetch.ShareFetchResponse(0, *refusal.args)
    acknowledgement_outcomes = await settle_acknowledgements(node_services, request, session)
    results_by_partition = {
        partition: share_fetch.PartitionData(partition[1], 0, None, *outcome)
        for partition, outcome in acknowledgement_outcomes.items()
    }

    def answer(partition: Partition) -> share_fetch.PartitionData:
        return results_by_partition.setdefault(partition, share_fetch.PartitionData(partition[1]))

    response = share_fetch.ShareFetchResponse()
    if body.share_session_epoch != CLOSE_EPOCH:
        partitions_by_topic_id: dict[int, list[int]] = {}
        for uuid, partitions in group_by(
            _update_session_partitions(request, session, acknowledgement_outcomes),
            lambda partition: partition[0],
        ).items():
            topic = topic_by_uuid(view, uuid)
            for partition in partitions:
                if topic is None:
                    answer(partition).error_code = ErrorCode.UNKNOWN_TOPIC_ID
                elif not request.call.permit.allows(topic.name):
                    answer(partition).error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                elif not 0 <= partition[1] < len(topic.partitions):
                    answer(partition).error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                else:
                    partitions_by_topic_id.setdefault(topic.topic_id, []).append(partition[1])
        try:
            receive_response = await _receive_from_queue(
                node_services, request, partitions_by_topic_id
            )
        except StreamlogError as error:
            receive_response, error_code = pb.ReceiveResponse(), _share_fetch_error_code(error)
            for partition in session.partitions:
                answer(partition).error_code = error_code
                answer(partition).error_message = error.message
        response.acquisition_lock_timeout_ms = receive_response.lease_ms
        messages_by_partition = group_by(
            receive_response.messages, lambda message: (message.topic, message.partition)
        )
        for (topic_name, partition_number), messages in messages_by_partition.items():
            if topic := view.topic(topic_name):
                partition = kafka_topic_uuid(view, topic.topic_id), partition_number
                answer(partition).records, answer(partition).acquired_records = (
                    encode_acquired_records(messages)
                )
                session.receipts.update(
                    ((partition, message.offset), message.receipt) for message in messages
                )
        for receipt_key in list(
            islice(session.receipts, max(0, len(session.receipts) - RECEIPTS_MAX))
        ):
            del session.receipts[receipt_key]
    response.responses = [
        share_fetch.ShareFetchableTopicResponse(
            uuid, [results_by_partition[partition] for partition in partitions]
        )
        for uuid, partitions in group_by(
            results_by_partition, lambda partition: partition[0]
        ).items()
    ]
    return response


async def acknowledge(
    node_services: KafkaNodeServices,
    request: KafkaRequest[share_acknowledge.ShareAcknowledgeRequest],
) -> share_acknowledge.ShareAcknowledgeResponse:
    """Handle ShareAcknowledge, and respond once the acknowledgements are committed."""
    try:
        session = _advance_session(request, may_open=False)
    except _SessionRefused as refusal:
        return share_acknowledge.ShareAcknowledgeResponse(0, *refusal.args)
    acknowledgement_outcomes = await settle_acknowledgements(node_services, request, session)
    return share_acknowledge.ShareAcknowledgeResponse(
        responses=[
            share_acknowledge.ShareAcknowledgeTopicResponse(
                uuid,
                [
                    share_acknowledge.PartitionData(
                        partition[1], *acknowledgement_outcomes[partition]
                    )
                    for partition in partitions
                ],
            )
            for uuid, partitions in group_by(
                acknowledgement_outcomes, lambda partition: partition[0]
            ).items()
        ]
    )


def _advance_session(request: KafkaRequest[Any], *, may_open: bool) -> ShareSession:
    """Return the request's share session, after opening, advancing or closing it as its epoch says.

    Raises _SessionRefused or INVALID_REQUEST.
    """
    body = request.body
    epoch = request.body.share_session_epoch
    check_queue_name(body.group_id or "")
    check_range("the length of the member id", len(body.member_id or ""), 1, 255)
    consumer = request.share_consumer.switch_to_member(body.group_id, body.member_id)
    if epoch == OPEN_EPOCH:
        if not may_open:
            error_message = "only ShareFetch opens a session"
            raise _SessionRefused(ErrorCode.INVALID_SHARE_SESSION_EPOCH, error_message)
        if any(
            partition.acknowledgement_batches
            for topic in body.topics
            for partition in topic.partitions
        ):
            raise invalid_request_error(
                "a request that opens a session (epoch 0) cannot acknowledge records"
            )
        consumer.session = ShareSession(
            receipts=consumer.session.receipts if consumer.session else {}
        )
    if (session := consumer.session) is None:
        error_message = "the member has no session on this connection"
        raise _SessionRefused(ErrorCode.SHARE_SESSION_NOT_FOUND, error_message)
    if epoch == CLOSE_EPOCH:
        consumer.session = None
    elif epoch not in (OPEN_EPOCH, expected_epoch := session.epoch % (2**31 - 1) + 1):
        error_message = f"the session's epoch is {epoch}, but {expected_epoch} was expected"
        raise _SessionRefused(ErrorCode.INVALID_SHARE_SESSION_EPOCH, error_message)
    session.epoch = epoch
    return session


def _update_session_partitions(
    request: KafkaRequest[share_fetch.ShareFetchRequest],
    session: ShareSession,
    requested_partitions: Iterable[Partition],
) -> Iterable[Partition]:
    """Add the requested partitions to the share session, remove the forgotten ones, and return all."""
    session.partitions.update(dict.fromkeys(requested_partitions))
    for topic in request.body.forgotten_topics_data:
        for partition_number in topic.partitions:
            session.partitions.pop((topic.topic_id, partition_number), None)
    if len(session.partitions) > PARTITIONS_MAX:
        request.share_consumer.session = None
        raise invalid_request_error(f"a session may have at most {PARTITIONS_MAX} partitions")
    return session.partitions


async def _receive_from_queue(
    node_services: KafkaNodeServices,
    request: KafkaRequest[share_fetch.ShareFetchRequest],
    partitions_by_topic_id: dict[int, list[int]],
) -> pb.ReceiveResponse:
    body = request.body
    call = request.call
    if (
        not partitions_by_topic_id
        or min(body.max_records, body.max_bytes) <= 0
        or request.record_bytes_max == 0
    ):
        return pb.ReceiveResponse()
    receive_request = pb.ReceiveRequest(
        queue=body.group_id,
        max_messages=min(body.max_records, limits.RECEIVE_MESSAGES_MAX),
        wait_ms=min(max(body.max_wait_ms, 0), limits.RECEIVE_WAIT_MS_MAX),
        partitions=[
            {"topic_id": topic_id, "partitions": partition_numbers}
            for topic_id, partition_numbers in partitions_by_topic_id.items()
        ],
    )
    try:
        encoded_response = await node_services.queues.service.forward(
            "Receive", call, receive_request.SerializeToString()
        )
    except Exception as error:
        await asyncio.sleep(min(receive_request.wait_ms, 500) / 1_000)  # Clients ask again at once.
        raise to_streamlog_error(error) from None
    if isinstance(call.permit, UserPermit):  # A long poll may outlast a permission.
        call.permit.recheck_permissions()
    return pb.ReceiveResponse.FromString(encoded_response)


def _share_fetch_error_code(error: StreamlogError) -> ErrorCode:
    """Return the error code for a failed ShareFetch, limited to the codes that share consumers handle.

    Any error but a denied permission is reported as retriable. That includes a missing queue, because a
    later heartbeat recreates it.
    """
    if error.reason is Reason.PERMISSION_DENIED:
        return ErrorCode.TOPIC_AUTHORIZATION_FAILED
    return ErrorCode.NOT_LEADER_OR_FOLLOWER
