"""Turns the acknowledgements in ShareFetch and ShareAcknowledge into the queue's Settle calls."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.errors import ErrorCode, code_of
from streamlog.protocols.kafka.share.state import CLOSE, Partition, Session
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1 import queue_service_pb2 as pb

GAP, ACCEPT, RELEASE, REJECT = range(4)
_SETTLEMENTS: Final = {
    ACCEPT: (pb.DISPOSITION_ACK, ""),
    RELEASE: (pb.DISPOSITION_NACK, "released by a share consumer"),
    REJECT: (pb.DISPOSITION_REJECT, "rejected by a share consumer"),
}
_NOT_HELD: Final = (
    ErrorCode.INVALID_RECORD_STATE,
    "a record is not acquired by this member, or its lease has ended",
)

Outcome = tuple[ErrorCode, str | None]
Acknowledgement = tuple[Partition, int, int]
"""A partition, an offset and an acknowledgement type."""


async def settle(parts: Parts, request: Request[Any], session: Session) -> dict[Partition, Outcome]:
    """Settle the acknowledgements, and return an outcome for each named partition.

    A session that is closing also releases its other records.
    """
    outcomes: dict[Partition, Outcome] = {}
    batches: dict[Partition, list[Any]] = {}
    for topic in request.body.topics:
        for each in topic.partitions:
            at = topic.topic_id, each.partition_index
            batches.setdefault(at, []).extend(each.acknowledgement_batches)
    valid: list[Acknowledgement] = []
    for at, given in batches.items():
        outcomes[at], found = _checked(at, given, session)
        valid += found
    rejected: list[Acknowledgement] = []
    others: list[Acknowledgement] = []
    for acknowledgement in valid:
        _, _, kind = acknowledgement
        (rejected if kind == REJECT else others).append(acknowledgement)
    for part in filter(None, (rejected, others)):
        try:
            outcomes |= await _settle_part(parts, request, session, part)
        except Exception as failure:
            error = to_streamlog_error(failure)
            outcomes |= {at: (code_of(error), error.message) for at, _, _ in part}
    if session.epoch == CLOSE:
        for at, offset, _ in valid:  # If these failed, their leases end by themselves.
            session.receipts.pop((at, offset), None)
        if receipts := list(session.receipts.values()):
            with suppress(Exception):
                back = pb.Settlement(receipts=receipts, disposition=pb.DISPOSITION_RELEASE)
                await _settled(parts, request, [back])
    return outcomes


def _checked(
    at: Partition, batches: Sequence[Any], session: Session
) -> tuple[Outcome, list[Acknowledgement]]:
    """Validate a partition's acknowledgements. If one is invalid, none is returned."""
    found: list[Acknowledgement] = []
    end = 0
    for batch in batches:
        first, types = batch.first_offset, batch.acknowledge_types
        count = batch.last_offset - first + 1
        if first < end or count < 1 or len(types) not in (1, count):
            why = "batches must be in offset order, with one acknowledge type per batch or offset"
            return (ErrorCode.INVALID_REQUEST, why), []
        if odd := [each for each in types if each not in (GAP, *_SETTLEMENTS)]:
            return (ErrorCode.INVALID_REQUEST, f"acknowledge type {odd[0]} is not 0 to 3"), []
        end = first + count
        for offset in range(first, end):
            if (at, offset) not in session.receipts:
                return _NOT_HELD, []
            if (kind := types[(offset - first) % len(types)]) != GAP:
                found.append((at, offset, kind))
    return (ErrorCode.NONE, None), found


async def _settle_part(
    parts: Parts, request: Request[Any], session: Session, part: list[Acknowledgement]
) -> dict[Partition, Outcome]:
    """Settle acknowledgements in one call. Return an error for each partition with an expired lease."""
    by_type: dict[int, list[tuple[Partition, int]]] = {}
    for at, offset, kind in part:
        by_type.setdefault(kind, []).append((at, offset))
    settlements = [
        pb.Settlement(
            receipts=[session.receipts[each] for each in run],
            disposition=_SETTLEMENTS[kind][0],
            error=_SETTLEMENTS[kind][1],
        )
        for kind, run in by_type.items()
    ]
    try:
        results = await _settled(parts, request, settlements)
    except StreamlogError as error:
        if error.reason is not Reason.INVALID_REQUEST or REJECT not in by_type:
            raise
        settlements[0].disposition = pb.DISPOSITION_ACK  # No dead.letter.topic: as in Kafka.
        results = await _settled(parts, request, settlements)
    late: dict[Partition, Outcome] = {}
    in_order = (each for run in by_type.values() for each in run)
    for (at, offset), result in zip(in_order, results, strict=True):
        del session.receipts[at, offset]
        if result != pb.SETTLE_RESULT_OK:
            late[at] = _NOT_HELD
    return late


async def _settled(
    parts: Parts, request: Request[Any], settlements: list[pb.Settlement]
) -> Sequence[int]:
    asked = pb.SettleRequest(queue=request.body.group_id, settlements=settlements)
    answer = await parts.queues.service.forward("Settle", request.call, asked.SerializeToString())
    return pb.SettleResponse.FromString(answer).results
