"""Encodes a partition's leased messages as Kafka batches.

The batches contain only the leased messages, so the queue's filter still applies.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby
from typing import Final

from streamlog.client import compiled
from streamlog.model.kafka_records import native_to_kafka
from streamlog.protocols.kafka.messages.share_fetch import AcquiredRecords
from streamlog.protocols.kafka.records.batches import build_batch
from streamlog.v1.queue_service_pb2 import QueueMessage
from streamlog.v1.record_pb2 import RecordSet

DELIVERY_COUNT_MAX: Final = 2**15 - 1


def encode_acquired_records(
    messages: Sequence[QueueMessage],
) -> tuple[bytes, list[AcquiredRecords]]:
    """Encode leased messages as Kafka batches, and return them with their ranges of acquired offsets.

    Each run of consecutive offsets with the same delivery count becomes one batch and one range.
    """
    messages_by_offset = sorted({message.offset: message for message in messages}.items())
    batches = []
    acquired_ranges = []
    for (_, delivery_count), run_entries in groupby(
        enumerate(messages_by_offset),
        lambda entry: (entry[1][0] - entry[0], entry[1][1].deliveries),
    ):
        run_messages = [message for _, (_, message) in run_entries]
        first_message = run_messages[0]
        record_set = RecordSet(records=[message.record for message in run_messages])
        timestamps_ms = [message.timestamp_ms for message in run_messages]
        for record, timestamp_ms in zip(record_set.records, timestamps_ms, strict=True):
            record.timestamp_delta_ms = timestamp_ms - timestamps_ms[0]
        native_payload = record_set.SerializeToString()
        records = compiled.codec.native_to_kafka(native_payload) if compiled.codec else None
        records = records or native_to_kafka(native_payload)
        batches.append(build_batch(first_message.offset, timestamps_ms, records))
        acquired_ranges.append(
            AcquiredRecords(
                first_message.offset,
                run_messages[-1].offset,
                min(delivery_count, DELIVERY_COUNT_MAX),
            )
        )
    return b"".join(batches), acquired_ranges
