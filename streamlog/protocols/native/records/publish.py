"""Serves Publish, which accepts single records and returns a result for each.

The node's internal client combines the records of all connections into one compressed batch per
partition. While one batch is on its way to the leader, the next one fills.

Invariants:
- The bytes of unanswered records are bounded per stream, which is not read at its limit. They are
  also bounded per node by the producer's buffer, which logged-in users divide among them.
- An invalid record gets its error at once, and does not affect the others in its request. It may be
  too large, lack the key that a compacted topic needs, fail the topic's schema validation, or name an
  unknown or forbidden topic or an unknown partition.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import Final

from replication.ports import IncomingCall, ServerStream
from streamlog.client.errors import ClientError, NotReady
from streamlog.client.produce.partition_queue import RecordMetadata
from streamlog.client.produce.producer import Producer
from streamlog.cluster.view import ClusterView
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import limit_for_hard_maximum
from streamlog.partitions.keys import missing_key_error
from streamlog.partitions.schema_rules import SchemaRules
from streamlog.protocols.native.records.errors import from_value_error, to_proto
from streamlog.serving import error_mapping
from streamlog.serving.budget import ByteBudget
from streamlog.serving.results import ResultSender
from streamlog.v1 import error_pb2
from streamlog.v1.record_service_pb2 import (
    PublishRecord,
    PublishRequest,
    PublishResponse,
    PublishResult,
)

RECORDS_PER_REQUEST_MAX: Final = 10_000
OnResult = Callable[[PublishResult], None]
"""A callback that is called once, with the result of a record."""

RECORD_OVERHEAD_BYTES: Final = 256
"""The bytes that a record counts against memory budgets, besides its own size, until it has a result."""
ENCODING_OVERHEAD_BYTES: Final = 16
"""A record may grow by this many bytes when the producer encodes it."""


class PublishService:
    """Serves Publish and PublishStream, which accept individual records instead of batches."""

    def __init__(
        self,
        producer: Producer,
        view: ClusterView,
        schemas: SchemaRules,
        buffer_bytes: int,
        stream_budget_bytes: int,
    ) -> None:
        """Create the service. `buffer_bytes` is the size of the producer's buffer."""
        self.producer = producer
        self._view = view
        self._schema_validator = schemas
        self.buffer_bytes = buffer_bytes
        self.stream_budget_bytes = stream_budget_bytes
        self._buffer_budget = ByteBudget(limit_for_hard_maximum(buffer_bytes))

    async def publish(self, call: IncomingCall, request: PublishRequest) -> PublishResponse:
        """Publish the records, and return their results in order once all are known."""
        _check_record_count(request)
        loop = asyncio.get_running_loop()
        futures: list[asyncio.Future[PublishResult]] = []
        refusals_by_index = await self.find_schema_violations(call, request)
        for index, record in enumerate(request.records):
            future: asyncio.Future[PublishResult] = loop.create_future()
            futures.append(future)
            if index in refusals_by_index:
                future.set_result(refusals_by_index[index])
            else:
                await self.send_record(
                    call, record, request.topic, partial(_resolve_future, future)
                )
        return PublishResponse(results=await asyncio.gather(*futures))

    async def serve(self, stream: ServerStream) -> None:
        """Serve a PublishStream until the client has finished sending and every record has its result."""
        publish_stream = _PublishStream(self, stream)
        await publish_stream.results.serve(publish_stream.read_requests())

    async def find_schema_violations(
        self, call: IncomingCall, request: PublishRequest
    ) -> dict[int, PublishResult]:
        """Validate records against their topics' schemas, and return an error result by record index.

        The partition's leader validates them again, because this node may not know a topic's settings
        yet. But the leader rejects a whole batch, which may include valid records of other callers.
        """
        topic_names = dict.fromkeys(map(attrgetter("topic"), request.records))
        topics = [self._view.topic(topic_name or request.topic) for topic_name in topic_names]
        validating_topics = {
            topic.name: topic for topic in topics if topic and topic.config.validates_schemas
        }
        if not validating_topics:
            return {}
        indexes_by_topic: dict[str, list[int]] = {}
        for index, record in enumerate(request.records):
            indexes_by_topic.setdefault(record.topic or request.topic, []).append(index)
        refusals_by_index = {}
        for name, topic in validating_topics.items():
            records = [request.records[index] for index in indexes_by_topic[name]]
            try:
                call.permit.require(name)
                errors = await self._schema_validator.find_invalid_records(topic, records)
            except StreamlogError as denial:
                errors = dict.fromkeys(range(len(records)), denial)
            for topic_record_index, error in errors.items():
                proto_error = error_mapping.to_proto(error)
                refusals_by_index[indexes_by_topic[name][topic_record_index]] = PublishResult(
                    id=records[topic_record_index].id, error=proto_error
                )
        return refusals_by_index

    async def send_record(
        self, call: IncomingCall, record: PublishRecord, topic: str, on_result: OnResult
    ) -> None:
        """Pass a record to the node's internal producer, waiting if the user's buffer share is full.

        `on_result` is called exactly once, possibly before this returns.
        """
        if not (user := call.principal.user):
            return await self._send_to_producer(call, record, topic, on_result)
        size_bytes = record.ByteSize() + RECORD_OVERHEAD_BYTES
        await self._buffer_budget.take(size_bytes, user)
        try:
            await self._send_to_producer(
                call, record, topic, partial(self._on_record_finished, size_bytes, user, on_result)
            )
        except asyncio.CancelledError:  # It was waiting, so the producer does not have the record.
            self._buffer_budget.give_back(size_bytes, user)
            raise

    def _on_record_finished(
        self, size_bytes: int, user: str, on_result: OnResult, result: PublishResult
    ) -> None:
        self._buffer_budget.give_back(size_bytes, user)
        on_result(result)

    async def _send_to_producer(
        self, call: IncomingCall, record: PublishRecord, topic: str, on_result: OnResult
    ) -> None:
        """Check the caller's permission to write the topic, and pass the record to the internal producer.

        The check must happen here, because that producer writes with the node's own identity.
        """
        on_delivery = partial(_report_delivery, record.id, on_result)
        topic = record.topic or topic
        while True:
            try:
                call.permit.require(topic)
                if not (has_key := record.HasField("key")):
                    self._check_topic_allows_keyless_record(topic)
                self.producer.send_nowait(
                    topic,
                    record.value if record.HasField("value") else None,
                    key=record.key if has_key else None,
                    headers=_header_pairs(record),
                    timestamp_ms=record.timestamp_ms if record.HasField("timestamp_ms") else None,
                    partition=record.partition if record.HasField("partition") else None,
                    record_id=record.record_id if record.HasField("record_id") else None,
                    expires_at_ms=record.expires_at_ms
                    if record.HasField("expires_at_ms")
                    else None,
                    on_delivery=on_delivery,
                )
                return None
            except NotReady:
                await self.producer.room()
            except StreamlogError as error:
                return on_result(PublishResult(id=record.id, error=error_mapping.to_proto(error)))
            except ClientError as error:
                return on_delivery(None, error)
            except ValueError as error:
                return on_result(
                    PublishResult(id=record.id, error=self._invalid_record_error(record, error))
                )

    def _check_topic_allows_keyless_record(self, topic_name: str) -> None:
        """Raise an error if the topic is compacted, and therefore needs a key in every record.

        The leader would otherwise reject the whole batch, which may include records of other callers.
        """
        if (topic := self._view.topic(topic_name)) is not None and topic.config.is_compacted:
            raise missing_key_error(topic_name)

    def _invalid_record_error(self, record: PublishRecord, error: ValueError) -> error_pb2.Error:
        size_bytes = record.ByteSize()
        if size_bytes + ENCODING_OVERHEAD_BYTES <= self.buffer_bytes:
            return from_value_error(error)
        return error_mapping.to_proto(
            StreamlogError(
                Reason.MESSAGE_TOO_LARGE,
                f"a record of {size_bytes} bytes; the node takes at most {self.buffer_bytes}"
                " (publish.buffer.bytes)",
            )
        )


class _PublishStream:
    def __init__(self, service: PublishService, stream: ServerStream) -> None:
        self._service = service
        self._call = stream.call
        self._inflight_bytes_budget = ByteBudget(service.stream_budget_bytes)
        self.results: ResultSender[PublishResult] = ResultSender(stream, PublishResponse)

    async def read_requests(self) -> None:
        while (data := await self.results.receive()) is not None:
            request = error_mapping.parse(PublishRequest, data)
            _check_record_count(request)
            refusals_by_index = await self._service.find_schema_violations(self._call, request)
            for index, record in enumerate(request.records):
                size_bytes = len(record.value) + len(record.key) + RECORD_OVERHEAD_BYTES
                await self._inflight_bytes_budget.take(size_bytes)
                self.results.expect_result()
                if index in refusals_by_index:
                    self._on_result(size_bytes, refusals_by_index[index])
                else:
                    on_result = partial(self._on_result, size_bytes)
                    await self._service.send_record(self._call, record, request.topic, on_result)

    def _on_result(self, size_bytes: int, result: PublishResult) -> None:
        self._inflight_bytes_budget.give_back(size_bytes)
        self.results.add(result)


def _check_record_count(request: PublishRequest) -> None:
    if not 1 <= len(request.records) <= RECORDS_PER_REQUEST_MAX:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"a PublishRequest holds {len(request.records)} records, "
            f"1 to {RECORDS_PER_REQUEST_MAX} are allowed",
        )


def _header_pairs(record: PublishRecord) -> list[tuple[str, bytes | None]] | None:
    if not record.headers:
        return None
    return [
        (header.name, header.value if header.HasField("value") else None)
        for header in record.headers
    ]


def _report_delivery(
    record_id: int, on_result: OnResult, metadata: RecordMetadata | None, error: ClientError | None
) -> None:
    if metadata is None:
        assert error is not None
        on_result(PublishResult(id=record_id, error=to_proto(error)))
    else:
        on_result(
            PublishResult(
                id=record_id,
                partition=metadata.partition,
                offset=metadata.offset,
                timestamp_ms=metadata.timestamp_ms,
            )
        )


def _resolve_future(future: asyncio.Future[PublishResult], result: PublishResult) -> None:
    if not future.done():
        future.set_result(result)
