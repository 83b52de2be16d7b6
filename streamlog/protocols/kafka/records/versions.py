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
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.messages.fetch import FetchRequest, FetchResponse
from streamlog.protocols.kafka.messages.produce import (
    ProduceRequest,
)
from streamlog.protocols.kafka.records.batches import fetched_batches
from streamlog.protocols.kafka.records.message_sets import batch_of, messages_of
from streamlog.protocols.native.log.fetch import RESPONSE_BYTES_MAX

PRODUCE_BATCHES_SINCE: Final = 3
FETCH_TIMESTAMPS_SINCE: Final = 2
FETCH_BATCHES_SINCE: Final = 4


async def convert_message_sets(parts: Parts, request: Request[ProduceRequest]) -> None:
    """Convert a request's message sets to batches. A malformed set stays, and is refused later."""
    for topic in request.body.topic_data:
        for data in topic.partition_data if request.call.permit.allows(topic.name) else ():
            with suppress(MalformedPayload):
                data.records = await parts.worker.run(partial(batch_of, data.records or b""))


async def fetch_any_version(
    parts: Parts,
    fetch: Callable[[Request[FetchRequest]], Awaitable[FetchResponse]],
    request: Request[FetchRequest],
) -> FetchResponse:
    """Call `fetch`, and convert its batches if the client cannot read them."""
    while True:
        response = await fetch(request)
        has_records = (each.records for topic in response.responses for each in topic.partitions)
        if request.version >= FETCH_BATCHES_SINCE or not any(has_records):
            return response
        magic = int(request.version >= FETCH_TIMESTAMPS_SINCE)
        if not await parts.worker.run(partial(_convert_batches, request.body, response, magic)):
            return response


def _convert_batches(request: FetchRequest, response: FetchResponse, magic: int) -> bool:
    """Convert batches to message sets, up to the size limit. The client asks again for the rest.

    A message set cannot express holes, so a client that got only holes would ask for them forever.
    In that case, move the request's offset past them, and return True to have it fetched again.
    """
    has_moved = False
    room = max(1, min(request.max_bytes, RESPONSE_BYTES_MAX))
    for topic, answers in zip(request.topics, response.responses, strict=True):
        for wanted, answer in zip(topic.partitions, answers.partitions, strict=True):
            messages, asked = bytearray(), wanted.fetch_offset
            limit = min(wanted.partition_max_bytes, room)
            for batch in fetched_batches(answer.records or b""):
                if room <= 0:
                    break
                plain, before = decompress(batch.payload, batch.codec), len(messages)
                for message in messages_of(batch, plain, magic, wanted.fetch_offset):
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
            has_moved |= not messages and wanted.fetch_offset > asked
    return has_moved
