"""Sends rows of a PostgreSQL outbox table to topics, as record batches.

Each batch has an identity that is saved in its rows. After a crash, any later reader of the table
can therefore send the batch again, or find it in the log.
"""

from __future__ import annotations

import asyncio
import secrets
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import aclosing
from typing import Final, Literal, NamedTuple

from streamlog.client import Client, ConnectionLost
from streamlog.client.connections.cluster_metadata import CachedTopic, ClusterMetadata
from streamlog.client.connections.connection import LOG_SERVICE
from streamlog.client.connections.leader_calls import LeaderRouter
from streamlog.client.connections.offset_lookup import OffsetLookup
from streamlog.client.errors import error_from_proto, error_from_transport
from streamlog.client.produce.record_encoder import OFFSET_FIELDS, encode_headers, encode_record
from streamlog.client.records import Headers
from streamlog.client.transport import TransportError, TransportStream
from streamlog.model import batch as format_
from streamlog.model.record_set import encode_payload, new_compressor
from streamlog.tools.outbox.table import OutboxRow
from streamlog.v1 import log_service_pb2 as pb
from streamlog.v1.batch_pb2 import RecordBatch
from streamlog.v1.record_pb2 import RecordSet

OUTBOX_ID_HEADER: Final = "outbox.id"
TOKEN_BYTES: Final = 8
EPOCH_MAX: Final = 2**31 - 1
TIMEOUT_S: Final = 10
METADATA_REFRESH_AFTER_S: Final = 1

RecordContent = tuple[bytes | None, bytes | None, Headers]
"""A record's key, value and headers."""


class OutboxBatch(NamedTuple):
    """The identity of a record batch made from outbox rows, which each row's column `batch` stores.

    It is stored as JSON. Invariant: if the batch is in the log, it is at or after the offset `start`.
    """

    cluster_id: str
    topic: str
    topic_id: int
    partition: int
    producer_id: int
    epoch: int
    token: str
    start: int = 0
    routing_partitions: int = 0
    """The number of partitions by which the rows' keys were routed. Older readers did not store it."""


def as_bytes(content: str | bytes | None) -> bytes | None:
    """Encode text as UTF-8, and return anything else unchanged."""
    return content.encode() if isinstance(content, str) else content


def record_content_of(row: OutboxRow) -> RecordContent:
    """Return the key, value and headers of the row's record, without the `outbox.id` header."""
    headers = tuple((name, as_bytes(value)) for name, value in row.headers or ())
    return as_bytes(row.key), as_bytes(row.value), headers


def encode_row(row: OutboxRow, index: int, batch_token: str = "00" * TOKEN_BYTES) -> bytes:
    """Encode an outbox row as a record, to be placed at `index` in its batch. Raises ValueError."""
    if row.headers is None:
        raise ValueError("its headers are not a JSON object")
    headers = [*row.headers, [OUTBOX_ID_HEADER, f"{batch_token}:{row.id}"]]
    encoded_headers = encode_headers([(name, as_bytes(value)) for name, value in headers])
    return encode_record(
        as_bytes(row.key), as_bytes(row.value), b"", encoded_headers + OFFSET_FIELDS[index]
    )


async def _produce(stream: TransportStream, entry: pb.ProduceEntry) -> pb.ProduceResponse:
    await stream.send(pb.ProduceRequest(entries=[entry]).SerializeToString())
    await stream.done_sending()
    response = pb.ProduceResponse()
    while (response_bytes := await stream.receive()) is not None:
        response.MergeFromString(response_bytes)
    return response


class OutboxProducer:
    """Sends batches of outbox rows to the cluster, and looks up whether an earlier attempt was stored.

    The methods raise ClientError and TimeoutError.
    """

    def __init__(self, client: Client) -> None:
        self._client = client
        self._metadata = ClusterMetadata(**client.settings)
        self._compressor = new_compressor()
        self._producer_id = self._epoch = 0
        self._refreshed_at_s = 0.0
        self.cluster_id = ""

    async def init_producer(self) -> None:
        """Get a producer id. Call this before any other method."""
        request = pb.InitProducerRequest()
        response = await self._metadata.call_any_node(
            request, pb.InitProducerResponse, idempotent=True
        )
        self._producer_id, self._epoch = response.producer_id, response.producer_epoch
        self.cluster_id = self._metadata.connections.cluster_id

    async def topic(self, name: str) -> CachedTopic:
        """Return a topic's metadata, which is refreshed when it is older than METADATA_REFRESH_AFTER_S."""
        if time.monotonic() - self._refreshed_at_s > METADATA_REFRESH_AFTER_S:
            await self._metadata.refresh()
            self._refreshed_at_s = time.monotonic()
        return await self._metadata.topic(name)

    async def new(self, topic: CachedTopic, partition: int) -> OutboxBatch:
        """Return the identity for a new batch, with a new producer epoch that fences earlier batches."""
        if self._epoch == EPOCH_MAX:
            await self.init_producer()
        self._epoch += 1
        destination = self.cluster_id, topic.name, topic.topic_id, partition
        return OutboxBatch(
            *destination,
            self._producer_id,
            self._epoch,
            secrets.token_hex(TOKEN_BYTES),
            routing_partitions=topic.routing_partitions,
        )

    async def find_offset(self, batch: OutboxBatch, position: Literal["earliest", "latest"]) -> int:
        """Return the start offset or the end offset of the batch's partition."""
        lookup = OffsetLookup(LeaderRouter(self._metadata))
        (result,) = await lookup.find_offsets([(batch.topic_id, batch.partition)], position)
        return result.offset

    async def stored(self, batch: OutboxBatch) -> Counter[RecordContent]:
        """Search the partition for the batch, and return its stored records, counted by content.

        The result is empty if the batch was not stored. The producer's sequence numbers cannot show
        that, because a partition forgets a producer after many others have written.
        """
        reader = self._client.read(batch.topic, partitions=[batch.partition], start=batch.start)
        prefix = f"{batch.token}:".encode()
        stored_counts = Counter[RecordContent]()
        async with (
            aclosing(reader.batches()) as fetched_batches,
            asyncio.timeout(TIMEOUT_S) as timeout,
        ):
            async for fetched_batch in fetched_batches:
                timeout.reschedule(asyncio.get_running_loop().time() + TIMEOUT_S)
                for record in fetched_batch.records:
                    name, value = record.headers[-1] if record.headers else ("", None)
                    if name == OUTBOX_ID_HEADER and (value or b"").startswith(prefix):
                        stored_counts[record.key, record.value, tuple(record.headers[:-1])] += 1
                    elif stored_counts:  # The records of a batch are stored together.
                        return stored_counts
        return stored_counts

    async def send(self, batch: OutboxBatch, rows: Sequence[OutboxRow]) -> None:
        """Make one attempt to send the batch. Only the holder of the table's lock may try again."""
        entry = pb.ProduceEntry(
            topic_id=batch.topic_id,
            batch=self._build_record_batch(batch, rows),
            earliest_copy_offset=batch.start,
        )
        if (address := self._metadata.leader_address(batch.topic_id, batch.partition)) is None:
            raise ConnectionLost(f"partition {batch.partition} has no leader", retriable=True)
        async with asyncio.timeout(TIMEOUT_S):
            leader_connection = self._metadata.connections.to(address)
            stream = await leader_connection.stream(LOG_SERVICE + "Produce")
            try:
                response = await leader_connection.watch.wait(_produce(stream, entry))
            except TransportError as failure:
                raise error_from_transport(failure, address) from None
            finally:
                stream.cancel()
        if not response.results:
            raise ConnectionLost(f"{address} ended the stream", retriable=True)
        if response.results[0].HasField("error"):
            raise error_from_proto(response.results[0].error)

    def _build_record_batch(self, batch: OutboxBatch, rows: Sequence[OutboxRow]) -> RecordBatch:
        content = b"".join(encode_row(row, index, batch.token) for index, row in enumerate(rows))
        encoded_payload = encode_payload(RecordSet.FromString(content), self._compressor)
        flags = format_.HAS_PRODUCER | encoded_payload.codec << format_.CODEC_SHIFT
        now_ms = self._metadata.environment.clock.wall_ms()
        record_batch = RecordBatch(
            partition=batch.partition,
            format_and_flags=format_.FORMAT_VERSION | flags,
            last_offset_delta=len(rows) - 1,
            record_count=len(rows),
            first_timestamp_ms=now_ms,
            max_timestamp_ms=now_ms,
            producer_id=batch.producer_id,
            producer_epoch=batch.epoch,
            uncompressed_bytes=encoded_payload.uncompressed_bytes,
            payload=encoded_payload.payload,
        )
        record_batch.payload_crc32c = format_.payload_crc32c(record_batch, encoded_payload.payload)
        return record_batch
