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
    node_services: KafkaNodeServices, request: KafkaRequest[ProduceRequest]
) -> None:
    """Convert the legacy message sets in an old Produce request to record batches, in place.

    A malformed message set is left as it is, and is rejected when its batch is validated.
    """
    for topic in request.body.topic_data:
        for partition_data in (
            topic.partition_data if request.call.permit.allows(topic.name) else ()
        ):
            with suppress(MalformedPayload):
                partition_data.records = await node_services.worker.run(
                    partial(message_set_to_batch, bytes(partition_data.records or b""))
                )


async def fetch_any_version(
    node_services: KafkaNodeServices,
    fetch: Callable[[KafkaRequest[FetchRequest]], Awaitable[FetchResponse]],
    request: KafkaRequest[FetchRequest],
) -> FetchResponse:
    """Call `fetch`, and convert its record batches to legacy message sets for Fetch versions 0 to 3."""
    while True:
        response = await fetch(request)
        record_batches = (
            partition.records for topic in response.responses for partition in topic.partitions
        )
        if request.version >= FETCH_BATCHES_SINCE_VERSION or not any(record_batches):
            return response
        magic = int(request.version >= FETCH_TIMESTAMPS_SINCE_VERSION)
        if not await node_services.worker.run(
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
    has_advanced_fetch_offset = False
    remaining_bytes = max(1, min(request.max_bytes, RESPONSE_BYTES_MAX))
    for topic, topic_response in zip(request.topics, response.responses, strict=True):
        for partition_request, partition_response in zip(
            topic.partitions, topic_response.partitions, strict=True
        ):
            messages = bytearray()
            requested_offset = partition_request.fetch_offset
            limit_bytes = min(partition_request.partition_max_bytes, remaining_bytes)
            for batch in split_fetched_batches(partition_response.records or b""):
                if remaining_bytes <= 0:
                    break
                decompressed_payload = decompress(batch.payload, batch.codec)
                previous_size_bytes = len(messages)
                for message in batch_to_messages(
                    batch, decompressed_payload, magic, partition_request.fetch_offset
                ):
                    if messages and len(messages) + len(message) > limit_bytes:
                        limit_bytes = -1
                        break
                    messages += message
                if not messages and partition_request.fetch_offset < batch.end_offset:
                    partition_request.fetch_offset = batch.end_offset
                remaining_bytes -= max(
                    len(decompressed_payload), len(messages) - previous_size_bytes
                )
                if limit_bytes < 0:
                    break
            partition_response.records = bytes(messages)
            has_advanced_fetch_offset |= (
                not messages and partition_request.fetch_offset > requested_offset
            )
    return has_advanced_fetch_offset
