"""Encodes the index of a chunk, which lists MQTT deliveries whose messages wait on disk.

This module also encodes those messages as records of the topic `__mailboxes`.
`proto/streamlog/messaging/v1/rows.proto` describes both formats. An index takes a few bytes for
each delivery.
"""

from __future__ import annotations

import zlib
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from streamlog.messaging.v1.rows_pb2 import ChunkIndex, MessageRow
from streamlog.v1.record_pb2 import Record

DeliveryOptions = tuple[int, bool, tuple[int, ...]]
"""The QoS, the retain flag and the subscription identifiers of one MQTT delivery."""


class ChunkEntry(NamedTuple):
    """Points to one MQTT delivery whose message waits on disk, in the topic `__mailboxes`.

    It has the row numbers of the delivery and of its message, the message's offset, and the options
    with which it is delivered.
    """

    copy: int
    message: int
    offset: int
    options: DeliveryOptions


def encode_index(entries: Sequence[ChunkEntry]) -> bytes:
    """Serialize and compress the list of a chunk's deliveries, which must not be empty."""
    *number_columns, options = zip(*entries, strict=True)
    copy_deltas, message_deltas, offset_deltas = (
        [value - previous_value for previous_value, value in pairwise((0, *column))]
        for column in number_columns
    )
    indexes_by_option = {
        option: option_index for option_index, option in enumerate(dict.fromkeys(options))
    }
    index = ChunkIndex(copies=copy_deltas, messages=message_deltas, offsets=offset_deltas)
    index.choices.extend(map(indexes_by_option.__getitem__, options))
    for qos, retain, identifiers in indexes_by_option:
        index.options.add(qos=qos, retain=retain, identifiers=identifiers)
    return zlib.compress(index.SerializeToString())


def decode_index(encoded_index: bytes) -> list[ChunkEntry]:
    """Decompress and parse the list of a chunk's deliveries, which `encode_index` has produced."""
    index = ChunkIndex.FromString(zlib.decompress(encoded_index))
    options = [(option.qos, option.retain, tuple(option.identifiers)) for option in index.options]
    columns = map(accumulate, (index.copies, index.messages, index.offsets))
    return list(map(ChunkEntry, *columns, map(options.__getitem__, index.choices)))


def to_mailbox_record(message_row_number: int, record: bytes, expires_at_ms: int) -> Record:
    """Return the record that stores a waiting MQTT message in the topic `__mailboxes`."""
    value = MessageRow(record=record, expires_at_ms=expires_at_ms).SerializeToString()
    return Record(key=message_row_number.to_bytes(8), value=value)


def message_from_record(record: Record | None, entry: ChunkEntry) -> MessageRow | None:
    """Decode the message that `entry` points to from its record in `__mailboxes`.

    Return None if a forced recovery has lost the record, or has reused its offset for another message.
    """
    is_expected_message = record is not None and record.key == entry.message.to_bytes(8)
    return (
        MessageRow.FromString(record.value) if record is not None and is_expected_message else None
    )
