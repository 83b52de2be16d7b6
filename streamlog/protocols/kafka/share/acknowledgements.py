"""Turns the acknowledgements in ShareFetch and ShareAcknowledge into the queue's Settle calls."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.share.state import CLOSE_EPOCH, Partition, ShareSession
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1 import queue_service_pb2 as pb

GAP, ACCEPT, RELEASE, REJECT = range(4)
_SETTLEMENT_BY_TYPE: Final = {
    ACCEPT: (pb.DISPOSITION_ACK, ""),
    RELEASE: (pb.DISPOSITION_NACK, "released by a share consumer"),
    REJECT: (pb.DISPOSITION_REJECT, "rejected by a share consumer"),
}
_NOT_ACQUIRED_ERROR: Final = (
    ErrorCode.INVALID_RECORD_STATE,
    "a record is not acquired by this member, or its lease has ended",
)

PartitionOutcome = tuple[ErrorCode, str | None]
Acknowledgement = tuple[Partition, int, int]
"""A partition, an offset and an acknowledgement type."""


async def settle_acknowledgements(
    node_services: KafkaNodeServices, request: KafkaRequest[Any], session: ShareSession
) -> dict[Partition, PartitionOutcome]:
    """Apply a share consumer's acknowledgements to its queue, and return a result for each partition.

    If the request closes the share session, the records that it did not acknowledge are released too.
    """
    outcomes: dict[Partition, PartitionOutcome] = {}
    batches_by_partition: dict[Partition, list[Any]] = {}
    for topic in request.body.topics:
        for partition_request in topic.partitions:
            partition = topic.topic_id, partition_request.partition_index
            batches_by_partition.setdefault(partition, []).extend(
                partition_request.acknowledgement_batches
            )
    valid_acknowledgements: list[Acknowledgement] = []
    for partition, partition_batches in batches_by_partition.items():
        outcomes[partition], acknowledgements = _validate_acknowledgements(
            partition, partition_batches, session
        )
        valid_acknowledgements += acknowledgements
    rejections: list[Acknowledgement] = []
    non_rejections: list[Acknowledgement] = []
    for acknowledgement in valid_acknowledgements:
        _, _, acknowledge_type = acknowledgement
        (rejections if acknowledge_type == REJECT else non_rejections).append(acknowledgement)
    for acknowledgement_group in filter(None, (rejections, non_rejections)):
        try:
            outcomes |= await _settle_in_one_call(
                node_services, request, session, acknowledgement_group
            )
        except Exception as failure:
            error = to_streamlog_error(failure)
            outcomes |= {
                partition: (kafka_error_code(error), error.message)
                for partition, _, _ in acknowledgement_group
            }
    if session.epoch == CLOSE_EPOCH:
        for (
            partition,
            offset,
            _,
        ) in valid_acknowledgements:  # If these failed, their leases end by themselves.
            session.receipts.pop((partition, offset), None)
        if receipts := list(session.receipts.values()):
            with suppress(Exception):
                release_settlement = pb.Settlement(
                    receipts=receipts, disposition=pb.DISPOSITION_RELEASE
                )
                await _send_settle_request(node_services, request, [release_settlement])
    return outcomes


def _validate_acknowledgements(
    partition: Partition, batches: Sequence[Any], session: ShareSession
) -> tuple[PartitionOutcome, list[Acknowledgement]]:
    """Check a partition's acknowledgement batches, and expand them to one acknowledgement per offset.

    Return the partition's error code and message, and the list, which is empty if any batch is invalid.
    """
    acknowledgements: list[Acknowledgement] = []
    end_offset = 0
    for batch in batches:
        first_offset = batch.first_offset
        acknowledge_types = batch.acknowledge_types
        offset_count = batch.last_offset - first_offset + 1
        if (
            first_offset < end_offset
            or offset_count < 1
            or len(acknowledge_types) not in (1, offset_count)
        ):
            error_message = (
                "batches must be in offset order, with one acknowledge type per batch or offset"
            )
            return (ErrorCode.INVALID_REQUEST, error_message), []
        if invalid_types := [
            acknowledge_type
            for acknowledge_type in acknowledge_types
            if acknowledge_type not in (GAP, *_SETTLEMENT_BY_TYPE)
        ]:
            return (
                ErrorCode.INVALID_REQUEST,
                f"acknowledge type {invalid_types[0]} is not 0 to 3",
            ), []
        end_offset = first_offset + offset_count
        for offset in range(first_offset, end_offset):
            if (partition, offset) not in session.receipts:
                return _NOT_ACQUIRED_ERROR, []
            if (
                offset_acknowledge_type := acknowledge_types[
                    (offset - first_offset) % len(acknowledge_types)
                ]
            ) != GAP:
                acknowledgements.append((partition, offset, offset_acknowledge_type))
    return (ErrorCode.NONE, None), acknowledgements


async def _settle_in_one_call(
    node_services: KafkaNodeServices,
    request: KafkaRequest[Any],
    session: ShareSession,
    acknowledgements: list[Acknowledgement],
) -> dict[Partition, PartitionOutcome]:
    """Send these acknowledgements to the queue in one Settle call.

    Return an error for each partition in which a record's lease had already ended.
    """
    receipt_keys_by_type: dict[int, list[tuple[Partition, int]]] = {}
    for partition, offset, acknowledge_type in acknowledgements:
        receipt_keys_by_type.setdefault(acknowledge_type, []).append((partition, offset))
    settlements = [
        pb.Settlement(
            receipts=[session.receipts[receipt_key] for receipt_key in receipt_keys],
            disposition=_SETTLEMENT_BY_TYPE[kind][0],
            error=_SETTLEMENT_BY_TYPE[kind][1],
        )
        for kind, receipt_keys in receipt_keys_by_type.items()
    ]
    try:
        results = await _send_settle_request(node_services, request, settlements)
    except StreamlogError as error:
        if error.reason is not Reason.INVALID_REQUEST or REJECT not in receipt_keys_by_type:
            raise
        settlements[0].disposition = pb.DISPOSITION_ACK  # No dead.letter.topic: as in Kafka.
        results = await _send_settle_request(node_services, request, settlements)
    errors_by_partition: dict[Partition, PartitionOutcome] = {}
    ordered_receipt_keys = (
        receipt_key
        for receipt_keys in receipt_keys_by_type.values()
        for receipt_key in receipt_keys
    )
    for (partition, offset), result in zip(ordered_receipt_keys, results, strict=True):
        del session.receipts[partition, offset]
        if result != pb.SETTLE_RESULT_OK:
            errors_by_partition[partition] = _NOT_ACQUIRED_ERROR
    return errors_by_partition


async def _send_settle_request(
    node_services: KafkaNodeServices, request: KafkaRequest[Any], settlements: list[pb.Settlement]
) -> Sequence[int]:
    settle_request = pb.SettleRequest(queue=request.body.group_id, settlements=settlements)
    serialized_response = await node_services.queues.service.forward(
        "Settle", request.call, settle_request.SerializeToString()
    )
    return pb.SettleResponse.FromString(serialized_response).results
