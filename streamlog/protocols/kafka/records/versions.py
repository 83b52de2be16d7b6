"""Converts the oldest versions of Produce and Fetch, so that the regular handlers can serve them.

Produce 0 to 2 and Fetch 0 to 3 carry message sets instead of record batches.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from streamlog.model.kafka_compression import decompress
from streamlog.model.record_set import MalformedPayload
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.messages.fetch import FetchRequest, FetchResponse
from streamlog.protocols.kafka.messages.produce import (
    ProduceRequest,
)
from streamlog.protocols.kafka.records.batches import split_fetched_batches
from streamlog.protocols.kafka.records.message_sets import batch_to_messages, message_set_to_batch
from streamlog.protocols.native.log.fetch import RESPONSE_BYTES_MAX

PRODUCE_BATCHES_SINCE_VERSION: Final = 3
FETCH_TIMESTAMPS_SINCE_VERSION: Final = 2
FETCH_BATCHES_SINCE_VERSION: Final = 4


async def convert_message_sets(
    parts: KafkaNodeServices, request: KafkaRequest[ProduceRequest]
) -> None:
    """Convert the legacy message sets in an old Produce request to record batches, in place.

    A malformed message set is left as it is, and is rejected when its batch is validated.
    """
    for topic in request.body.topic_data:
        for data in topic.partition_data if request.call.permit.allows(topic.name) else ():
            with suppress(MalformedPayload):
                data.records = await parts.worker.run(
                    partial(message_set_to_batch, data.records or b"")
                )


async def fetch_any_version(
    parts: KafkaNodeServices,
    fetch: Callable[[KafkaRequest[FetchRequest]], Awaitable[FetchResponse]],
    request: KafkaRequest[FetchRequest],
) -> FetchResponse:
    """Call `fetch`, and convert its record batches to legacy message sets for Fetch versions 0 to 3."""
    while True:
        response = await fetch(request)
        has_records = (each.records for topic in response.responses for each in topic.partitions)
        if request.version >= FETCH_BATCHES_SINCE_VERSION or not any(has_records):
            return response
        magic = int(request.version >= FETCH_TIMESTAMPS_SINCE_VERSION)
        if not await parts.worker.run(
            partial(_convert_batches_to_message_sets, request.body, response, magic)
        ):
            return response


def _convert_batches_to_message_sets(
    request: FetchRequest, response: FetchResponse, magic: int
) -> bool:
    """Convert a Fetch response's batches to legacy message sets in place, within its size limits.

    A message set cannot skip offsets that have no records. So if a partition's batches yield no messages,
    the client would ask for the same offset forever. In that case, this advances the request's offset and
    returns True, and the caller must fetch again.
    """
    has_moved = False
    room = max(1, min(request.max_bytes, RESPONSE_BYTES_MAX))
    for topic, answers in zip(request.topics, response.responses, strict=True):
        for wanted, answer in zip(topic.partitions, answers.partitions, strict=True):
            messages = bytearray()
            requested_offset = wanted.fetch_offset
            limit = min(wanted.partition_max_bytes, room)
            for batch in split_fetched_batches(answer.records or b""):
                if room <= 0:
                    break
                plain = decompress(batch.payload, batch.codec)
                before = len(messages)
                for message in batch_to_messages(batch, plain, magic, wanted.fetch_offset):
                    if messages and len(messages) + len(message) > limit:
                        limit = -1
                        break
                    messages += message
                if not messages and wanted.fetch_offset < batch.end_offset:
                    wanted.fetch_offset = batch.end_offset
                room -= max(len(plain), len(messages) - before)
                if limit < 0:
                    break
            answer.records = bytes(messages)
            has_moved |= not messages and wanted.fetch_offset > requested_offset
    return has_moved
