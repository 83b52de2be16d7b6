"""Encodes and decodes receipts, and checks the settlements that name them.

A receipt is the queue's id, a message's id and the number of its lease. Clients treat it as opaque.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from itertools import repeat
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.queue import DURATION_MS_MAX, SETTLE_RECEIPTS_MAX
from streamlog.queues.core.definition import check_range
from streamlog.queues.core.dispatcher import QueueDispatcher
from streamlog.v1 import queue_service_pb2 as pb

_RECEIPT_STRUCT: Final = struct.Struct(">QQQ")
FOREIGN_MESSAGE_ID: Final = -1
"""The message id that is decoded from another queue's receipt. No message has this id."""

LeasedRange = tuple[range, int]
"""The ids of consecutive messages, and the number of their lease."""


def encode_receipts(queue_id: int, ids: range, lease_number: int) -> list[bytes]:
    """Return the receipt of each message in a lease, by which a worker later settles the message."""
    return list(map(_RECEIPT_STRUCT.pack, repeat(queue_id), ids, repeat(lease_number)))


def message_key_of(receipt: bytes) -> bytes:
    """Return the part of a receipt that is the same for all leases of its message."""
    return receipt[:-8]


def decode_receipts(receipts: Sequence[bytes], own_queue_id: int) -> list[LeasedRange]:
    """Decode receipts into ranges of consecutive message ids, each with its lease number.

    Raises INVALID_REQUEST for a malformed receipt.
    """
    if not {*map(len, receipts)} <= {_RECEIPT_STRUCT.size}:
        malformed_receipt = next(
            receipt for receipt in receipts if len(receipt) != _RECEIPT_STRUCT.size
        )
        error_message = (
            f"the receipt {malformed_receipt[:32]!r} was not issued by Receive or Consume"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    leased_ranges: list[LeasedRange] = []
    first_id = end_id = last_lease_number = FOREIGN_MESSAGE_ID
    for queue_id, message_id, lease_number in _RECEIPT_STRUCT.iter_unpack(b"".join(receipts)):
        if message_id == end_id and lease_number == last_lease_number and queue_id == own_queue_id:
            end_id += 1
            continue
        if first_id < end_id:
            leased_ranges.append((range(first_id, end_id), last_lease_number))
        first_id, last_lease_number = (
            (message_id, lease_number)
            if queue_id == own_queue_id
            else (FOREIGN_MESSAGE_ID, FOREIGN_MESSAGE_ID)
        )
        end_id = first_id + 1
    return (
        [*leased_ranges, (range(first_id, end_id), last_lease_number)]
        if first_id < end_id
        else leased_ranges
    )


def checked_settlements(
    settlements: Sequence[pb.Settlement], queue: QueueDispatcher
) -> list[tuple[LeasedRange, pb.Settlement]]:
    """Validate a worker's settlements, and pair each leased range that they name with its settlement.

    Raises INVALID_REQUEST.
    """
    receipt_count = sum([len(settlement.receipts) or 1 for settlement in settlements])
    check_range("the number of receipts", receipt_count, 1, SETTLE_RECEIPTS_MAX)
    ranges_with_settlements: list[tuple[LeasedRange, pb.Settlement]] = []
    for settlement in settlements:
        check_range(
            "disposition", settlement.disposition, pb.DISPOSITION_ACK, pb.DISPOSITION_EXTEND
        )
        check_range("duration_ms", settlement.duration_ms, 0, DURATION_MS_MAX)
        ranges_with_settlements += zip(
            decode_receipts(settlement.receipts[:], queue.head.queue_id), repeat(settlement)
        )
        if settlement.disposition == pb.DISPOSITION_REJECT and not queue.config.dead_letter_topic:
            queue_name = queue.head.name
            error_message = (
                f"queue {queue_name} has no dead.letter.topic: set one, or ack or nack the message"
            )
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    return ranges_with_settlements
