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
"""A session drops its oldest receipts beyond this number. Clients hold at most two fetches."""


class _SessionRefused(Exception):
    """The request's share session is unknown or has the wrong epoch. The client must open a new one."""


async def fetch_records(
    parts: KafkaNodeServices, request: KafkaRequest[share_fetch.ShareFetchRequest]
) -> share_fetch.ShareFetchResponse:
    """Handle ShareFetch: apply the request's acknowledgements, and then lease records from the queue.

    The response lists the partitions that the request named, and any others that have records or errors.
    """
    body = request.body
    view = parts.cluster.view
    try:
        session = _advance_session(request, may_open=True)
    except _SessionRefused as refusal:
        return share_fetch.ShareFetchResponse(0, *refusal.args)
    outcomes = await settle_acknowledgements(parts, request, session)
    answers = {
        at: share_fetch.PartitionData(at[1], 0, None, *outcome) for at, outcome in outcomes.items()
    }

    def answer(at: Partition) -> share_fetch.PartitionData:
        return answers.setdefault(at, share_fetch.PartitionData(at[1]))

    response = share_fetch.ShareFetchResponse()
    if body.share_session_epoch != CLOSE_EPOCH:
        wanted: dict[int, list[int]] = {}
        for uuid, run in group_by(
            _update_session_partitions(request, session, outcomes), lambda at: at[0]
        ).items():
            topic = topic_by_uuid(view, uuid)
            for at in run:
                if topic is None:
                    answer(at).error_code = ErrorCode.UNKNOWN_TOPIC_ID
                elif not request.call.permit.allows(topic.name):
                    answer(at).error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                elif not 0 <= at[1] < len(topic.partitions):
                    answer(at).error_code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                else:
                    wanted.setdefault(topic.topic_id, []).append(at[1])
        try:
            received = await _receive_from_queue(parts, request, wanted)
        except StreamlogError as error:
            received, code = pb.ReceiveResponse(), _share_fetch_error_code(error)
            for at in session.partitions:
                answer(at).error_code = code
                answer(at).error_message = error.message
        response.acquisition_lock_timeout_ms = received.lease_ms
        places = group_by(received.messages, lambda each: (each.topic, each.partition))
        for (name, number), messages in places.items():
            if topic := view.topic(name):
                at = kafka_topic_uuid(view, topic.topic_id), number
                answer(at).records, answer(at).acquired_records = encode_acquired_records(messages)
                session.receipts.update(((at, each.offset), each.receipt) for each in messages)
        for key in list(islice(session.receipts, max(0, len(session.receipts) - RECEIPTS_MAX))):
            del session.receipts[key]
    response.responses = [
        share_fetch.ShareFetchableTopicResponse(uuid, [answers[at] for at in run])
        for uuid, run in group_by(answers, lambda at: at[0]).items()
    ]
    return response


async def acknowledge(
    parts: KafkaNodeServices, request: KafkaRequest[share_acknowledge.ShareAcknowledgeRequest]
) -> share_acknowledge.ShareAcknowledgeResponse:
    """Handle ShareAcknowledge, and respond once the acknowledgements are committed."""
    try:
        session = _advance_session(request, may_open=False)
    except _SessionRefused as refusal:
        return share_acknowledge.ShareAcknowledgeResponse(0, *refusal.args)
    outcomes = await settle_acknowledgements(parts, request, session)
    return share_acknowledge.ShareAcknowledgeResponse(
        responses=[
            share_acknowledge.ShareAcknowledgeTopicResponse(
                uuid, [share_acknowledge.PartitionData(at[1], *outcomes[at]) for at in run]
            )
            for uuid, run in group_by(outcomes, lambda at: at[0]).items()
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
            why = "only ShareFetch opens a session"
            raise _SessionRefused(ErrorCode.INVALID_SHARE_SESSION_EPOCH, why)
        if any(each.acknowledgement_batches for topic in body.topics for each in topic.partitions):
            raise invalid_request_error(
                "a request that opens a session (epoch 0) cannot acknowledge records"
            )
        consumer.session = ShareSession(
            receipts=consumer.session.receipts if consumer.session else {}
        )
    if (session := consumer.session) is None:
        why = "the member has no session on this connection"
        raise _SessionRefused(ErrorCode.SHARE_SESSION_NOT_FOUND, why)
    if epoch == CLOSE_EPOCH:
        consumer.session = None
    elif epoch not in (OPEN_EPOCH, expected := session.epoch % (2**31 - 1) + 1):
        why = f"the session's epoch is {epoch}, but {expected} was expected"
        raise _SessionRefused(ErrorCode.INVALID_SHARE_SESSION_EPOCH, why)
    session.epoch = epoch
    return session


def _update_session_partitions(
    request: KafkaRequest[share_fetch.ShareFetchRequest],
    session: ShareSession,
    named: Iterable[Partition],
) -> Iterable[Partition]:
    """Add the `named` partitions to the share session, remove the forgotten ones, and return all."""
    session.partitions.update(dict.fromkeys(named))
    for topic in request.body.forgotten_topics_data:
        for number in topic.partitions:
            session.partitions.pop((topic.topic_id, number), None)
    if len(session.partitions) > PARTITIONS_MAX:
        request.share_consumer.session = None
        raise invalid_request_error(f"a session may have at most {PARTITIONS_MAX} partitions")
    return session.partitions


async def _receive_from_queue(
    parts: KafkaNodeServices,
    request: KafkaRequest[share_fetch.ShareFetchRequest],
    wanted: dict[int, list[int]],
) -> pb.ReceiveResponse:
    body = request.body
    call = request.call
    if not wanted or min(body.max_records, body.max_bytes) <= 0 or request.record_bytes_max == 0:
        return pb.ReceiveResponse()
    receive_request = pb.ReceiveRequest(
        queue=body.group_id,
        max_messages=min(body.max_records, limits.RECEIVE_MESSAGES_MAX),
        wait_ms=min(max(body.max_wait_ms, 0), limits.RECEIVE_WAIT_MS_MAX),
        partitions=[{"topic_id": id_, "partitions": numbers} for id_, numbers in wanted.items()],
    )
    try:
        answer = await parts.queues.service.forward(
            "Receive", call, receive_request.SerializeToString()
        )
    except Exception as error:
        await asyncio.sleep(min(receive_request.wait_ms, 500) / 1_000)  # Clients ask again at once.
        raise to_streamlog_error(error) from None
    if isinstance(call.permit, UserPermit):  # A long poll may outlast a permission.
        call.permit.recheck_permissions()
    return pb.ReceiveResponse.FromString(answer)


def _share_fetch_error_code(error: StreamlogError) -> ErrorCode:
    """Return the error code for a failed ShareFetch, limited to the codes that share consumers handle.

    Any error but a denied permission is reported as retriable. That includes a missing queue, because a
    later heartbeat recreates it.
    """
    if error.reason is Reason.PERMISSION_DENIED:
        return ErrorCode.TOPIC_AUTHORIZATION_FAILED
    return ErrorCode.NOT_LEADER_OR_FOLLOWER
