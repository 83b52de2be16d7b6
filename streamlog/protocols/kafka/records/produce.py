"""Serves Kafka's Produce requests by appending their batches to the partitions' logs.

Invariants:
- A connection's batches are appended in their order of arrival. Only the waits for commits overlap.
- Whatever `acks` says, success is reported only after a majority has fsynced the batch.
- A batch that may still be stored gets REQUEST_TIMED_OUT, which every client treats as an unknown
  outcome.
- A batch that a quota refuses gets NOT_ENOUGH_REPLICAS. Every client retries that code, and knows
  that nothing was stored. Few would retry after THROTTLING_QUOTA_EXCEEDED.
"""

from __future__ import annotations

import asyncio
import math
from typing import Final

from replication.errors import ReplicationError
from replication.ports import IncomingCall
from streamlog.access.permit import require_permission
from streamlog.model.access.rules import WRITE_TRANSACTIONS
from streamlog.model.batch import TRANSACTIONAL, BatchDraft
from streamlog.model.cluster_version import VERSION_WITH_KAFKA, version_needed_message
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.append import writable_config
from streamlog.partitions.partition import LocalPartition
from streamlog.protocols.kafka.api import (
    CloseConnection,
    DeferredResponse,
    KafkaNodeServices,
    KafkaRequest,
)
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.messages.produce import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from streamlog.protocols.kafka.records.batches import (
    parse_produced_batch,
    transactional_producer_of,
)
from streamlog.protocols.kafka.records.leaders import find_topic
from streamlog.protocols.kafka.records.versions import (
    PRODUCE_BATCHES_SINCE_VERSION,
    convert_message_sets,
)
from streamlog.protocols.kafka.topic_ids import topic_by_uuid
from streamlog.protocols.native.log.produce import ENTRIES_PER_TURN, ENTRY_OVERHEAD_BYTES
from streamlog.serving.budget import ByteBudget
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.storage.segments.log_state import SEQUENCE_COUNT
from streamlog.transactions.state import Producer
from streamlog.transactions.transactions import TransactionWriter

IMPLICIT_ADD_SINCE_VERSION: Final = 12
"""From this version on, a transactional batch adds its partition to its transaction (KIP-890)."""
TOPIC_IDS_SINCE_VERSION: Final = 13
UNACKNOWLEDGED_MAX: Final = 10_000
_TIMED_OUT: Final = ErrorCode.REQUEST_TIMED_OUT, "no majority answered in time"
_RETRIABLE_CODES: Final = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NOT_ENOUGH_REPLICAS,
)

BatchResult = PartitionProduceResponse
BatchEntry = tuple[str, bytes, BatchResult]
"""A topic's name, a batch, and the batch's part of the response."""
SequenceKey = tuple[str, int, int, int, int]
"""Identifies an idempotent producer's batch by its sequence number.

The parts are the connection's peer address, the producer id, the topic id, the partition number and
the sequence number.
"""


class _PendingProduceResponse(DeferredResponse):
    """The response to one Produce request. Its partitions' results are filled in as batches commit."""

    __slots__ = ("_acks", "_memory_budget", "_reserved_bytes", "_user", "pending_batches", "topics")

    def __init__(self, body: ProduceRequest, budget: ByteBudget, user: str) -> None:
        super().__init__(body.timeout_ms if body.acks and body.timeout_ms > 0 else math.inf)
        self._acks = body.acks
        self._memory_budget = budget
        self._user = user
        self._reserved_bytes = 0
        self.topics: list[TopicProduceResponse] = []
        self.pending_batches = 1
        """The number of this request's batches that wait for their commit.

        It is one higher until all batches are appended, so that the response cannot complete too early.
        """

    async def reserve_memory(self, size_bytes: int) -> None:
        """Reserve memory for the request's batches in the node's produce budget, waiting for room.

        It is released when every batch has committed or failed, even if the request timed out earlier.
        """
        await self._memory_budget.take(size_bytes, self._user)
        self._reserved_bytes = size_bytes

    def finish_batch(self) -> None:
        """Count one batch as committed or failed. After the last one, complete the response."""
        self.pending_batches -= 1
        if not self.pending_batches:
            self._memory_budget.give_back(self._reserved_bytes, self._user)
            self.mark_complete()

    def response(self) -> ProduceResponse | None:
        if self._acks:
            return ProduceResponse(self.topics)
        for topic in self.topics:
            for result in topic.partition_responses:
                if result.error_code:
                    error_message = result.error_message or ErrorCode(result.error_code).name
                    raise CloseConnection(f"a batch with acks=0 failed: {error_message}")
        return None


class KafkaProduceHandler:
    """Serves the Produce requests of a node."""

    def __init__(self, parts: KafkaNodeServices) -> None:
        self._node_services = parts
        self._unacknowledged_batch_results: dict[SequenceKey, BatchResult] = {}
        """The results of idempotent batches that have not been acknowledged as stored.

        Each is keyed by the sequence number that the producer's next batch will have, so that this batch
        can look up whether its predecessor failed.
        """

    async def produce(self, request: KafkaRequest[ProduceRequest]) -> DeferredResponse:
        """Append a Produce request's batches, and return a response that completes when they commit.

        Each batch succeeds or fails independently.
        """
        node_services = self._node_services
        received_ms = node_services.clock.monotonic_ms()
        if request.version < PRODUCE_BATCHES_SINCE_VERSION:
            await convert_message_sets(node_services, request)
        user = request.call.principal.user
        pending_response = _PendingProduceResponse(
            request.body, node_services.data.produce_budget, user
        )
        batch_entries, size_bytes = self._collect_batches_to_append(request, pending_response)
        if batch_entries:
            await pending_response.reserve_memory(size_bytes)
        try:
            errors_by_batch_number = (
                await self._open_transaction_in_partitions(request, batch_entries)
                if request.body.transactional_id
                else {}
            )
            for batch_number, entry in enumerate(batch_entries, start=1):
                await self._append_batch(
                    request,
                    entry,
                    pending_response,
                    received_ms,
                    errors_by_batch_number.get(batch_number),
                )
                if batch_number % ENTRIES_PER_TURN == 0:
                    await asyncio.sleep(0)
        finally:
            pending_response.finish_batch()
        return pending_response

    def _collect_batches_to_append(
        self, request: KafkaRequest[ProduceRequest], pending_response: _PendingProduceResponse
    ) -> tuple[list[BatchEntry], int]:
        """Add a result for each batch to the response, and return the batches to append and their size.

        Each result starts as REQUEST_TIMED_OUT, or as the error that rejects its whole request or topic.
        The size includes an allowance for each batch's overhead in memory.
        """
        batch_entries: list[BatchEntry] = []
        size_bytes = 0
        request_refusal = self._error_for_whole_request(request)
        for topic in request.body.topic_data:
            topic_name = topic.name
            refusal = request_refusal
            if request.version >= TOPIC_IDS_SINCE_VERSION:
                if known_topic := topic_by_uuid(self._node_services.cluster.view, topic.topic_id):
                    topic_name = known_topic.name
                else:
                    error_message = f"no topic has the id {topic.topic_id.hex()}"
                    refusal = ErrorCode.UNKNOWN_TOPIC_ID, error_message
            code, message = refusal or _TIMED_OUT
            results = []
            for partition_data in topic.partition_data:
                results.append(
                    result := BatchResult(partition_data.index, code, -1, error_message=message)
                )
                if refusal is None:
                    batch_entries.append(
                        (topic_name, batch := partition_data.records or b"", result)
                    )
                    size_bytes += len(batch) + ENTRY_OVERHEAD_BYTES
            pending_response.topics.append(
                TopicProduceResponse(topic.name, results, topic.topic_id)
            )
        return batch_entries, size_bytes

    def _error_for_whole_request(
        self, request: KafkaRequest[ProduceRequest]
    ) -> tuple[ErrorCode, str] | None:
        """Return the error code and message if the whole request must be refused."""
        acks = request.body.acks
        state = self._node_services.cluster.view.state
        if transactional_id := request.body.transactional_id:
            try:
                require_permission(request.call, WRITE_TRANSACTIONS, transactional_id)
            except StreamlogError as denial:
                return kafka_error_code(denial), denial.message
        if acks not in (-1, 0, 1):
            return ErrorCode.INVALID_REQUIRED_ACKS, f"acks is {acks}, it must be 0, 1 or -1 (all)"
        if state is not None and state.cluster_version < VERSION_WITH_KAFKA:
            return ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT, (
                version_needed_message("Kafka's batches", VERSION_WITH_KAFKA, state.cluster_version)
            )
        return None

    async def _open_transaction_in_partitions(
        self, request: KafkaRequest[ProduceRequest], batch_entries: list[BatchEntry]
    ) -> dict[int, Exception]:
        """Make sure that the producer's transaction is open in the partition of each batch.

        Return the errors, keyed by the batch's position in `batch_entries`, counting from 1.
        """
        node_services = self._node_services
        errors_by_batch_number = dict[int, Exception]()
        transactional_id = request.body.transactional_id or ""
        adds_partitions_implicitly = request.version >= IMPLICIT_ADD_SINCE_VERSION

        async def admit(
            batch_number: int, partition: LocalPartition, writer: TransactionWriter
        ) -> None:
            try:
                await node_services.transactions.writes.admit(partition, writer)
            except (StreamlogError, ReplicationError, TimeoutError) as error:
                errors_by_batch_number[batch_number] = error

        admissions = []
        for number, (topic_name, batch, batch_result) in enumerate(batch_entries, start=1):
            if (
                request.quota_error is not None
                or (producer := transactional_producer_of(batch)) is None
            ):
                continue
            try:
                writable_config(topic := find_topic(node_services, request.call, topic_name))
                partition = node_services.data.partitions.find_leader_in_topic(
                    topic, batch_result.index
                )
                if not partition.transactions.is_open(transactional_id, *producer):
                    writer = TransactionWriter(
                        transactional_id, Producer(*producer), adds_partitions_implicitly
                    )
                    admissions.append(admit(number, partition, writer))
            except (StreamlogError, ReplicationError) as error:
                errors_by_batch_number[number] = error
        if admissions:
            await (admissions[0] if len(admissions) == 1 else asyncio.gather(*admissions))
        return errors_by_batch_number

    async def _append_batch(
        self,
        request: KafkaRequest[ProduceRequest],
        entry: BatchEntry,
        pending_response: _PendingProduceResponse,
        received_ms: float,
        refusal: Exception | None,
    ) -> None:
        """Validate one batch and append it, or fail it with the error `refusal` if that is given.

        This does not wait for the commit. A callback fills in the batch's result later.
        """
        node_services, call, (topic_name, batch, result) = self._node_services, request.call, entry
        previous_result = next_sequence_key = None
        try:
            topic = find_topic(node_services, call, topic_name)
            config = writable_config(topic)
            draft = parse_produced_batch(batch, topic.topic_id, result.index)
            if draft.has_producer:
                previous_result, next_sequence_key = self._link_to_previous_batch(
                    call, draft, result
                )
            partition = node_services.data.partitions.find_leader_in_topic(topic, result.index)
            if draft.format_and_flags & TRANSACTIONAL and not request.body.transactional_id:
                error_message = (
                    "the batch is transactional, but the request has no transactional id"
                )
                raise StreamlogError(Reason.INVALID_BATCH, error_message)
            if (refusal := request.quota_error or refusal) is not None:
                self._set_batch_error(result, refusal)
                return
            pending_append = await node_services.data.appender.append_kafka(
                partition, draft, config
            )
        except (StreamlogError, ReplicationError) as error:
            self._set_batch_error(result, error)
            is_denied = result.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            if is_denied and request.version >= TOPIC_IDS_SINCE_VERSION:
                result.error_message = None  # It would reveal the name of the topic.
            return

        def settle() -> None:
            node_services.counters.produce_latency_ms.add(
                node_services.clock.monotonic_ms() - received_ms
            )
            result.log_start_offset = partition.start
            if pending_append.error is not None:
                self._set_batch_error(result, pending_append.error, previous_result)
            else:
                if next_sequence_key is not None:
                    self._unacknowledged_batch_results.pop(next_sequence_key, None)
                result.error_code = ErrorCode.NONE
                result.error_message = None
                result.base_offset = pending_append.append.base_offset
                result.log_append_time_ms = pending_append.append.append_time_ms
            pending_response.finish_batch()

        pending_response.pending_batches += 1
        pending_append.call_when_settled(settle)

    def _link_to_previous_batch(
        self, call: IncomingCall, draft: BatchDraft, result: BatchResult
    ) -> tuple[BatchResult | None, SequenceKey]:
        """Remember an idempotent batch's result, and look up that of the producer's previous batch.

        `_batch_error_code` needs the previous result to report a sequence gap correctly. Return that
        result (None if it was acknowledged or is unknown), and the key under which the new one is stored.
        """
        results_by_sequence = self._unacknowledged_batch_results
        sequence = draft.base_sequence
        producer_key = call.peer, draft.producer_id, draft.topic_id, draft.partition
        next_sequence_key = (*producer_key, (sequence + draft.record_count) % SEQUENCE_COUNT)
        results_by_sequence[next_sequence_key] = result
        if len(results_by_sequence) > UNACKNOWLEDGED_MAX:
            del results_by_sequence[next(iter(results_by_sequence))]
        return results_by_sequence.pop((*producer_key, sequence), None), next_sequence_key

    def _set_batch_error(
        self,
        result: BatchResult,
        failure: BaseException,
        previous_result: BatchResult | None = None,
    ) -> None:
        error = to_streamlog_error(failure)
        self._node_services.counters.count_error("Kafka/Produce", error.reason.name)
        result.error_code = _batch_error_code(error, previous_result)
        result.error_message = error.message
        if (record_index := error.metadata.get("record_index")) is not None:
            result.record_errors = [BatchIndexAndErrorMessage(int(record_index), error.message)]


def _batch_error_code(error: StreamlogError, previous_result: BatchResult | None) -> int:
    """Return the Kafka error code for a failed batch, given the result of the producer's previous batch.

    Sequence errors need care:
    - If the previous batch failed and will be retried, this batch gets the same code. After an
      out-of-order error, librdkafka would resend all unacknowledged batches under a new epoch, including
      the stored ones.
    - If the log has forgotten the producer, or the topic was recreated, the code is UNKNOWN_PRODUCER_ID,
      so that the producer raises its epoch.
    - A batch that is too old to be recognized is never reported as a duplicate, because clients take that
      as success.
    """
    if error.reason in (Reason.QUOTA_EXCEEDED, Reason.CONCURRENT_TRANSACTIONS):
        return ErrorCode.NOT_ENOUGH_REPLICAS
    if (expected_sequence := error.metadata.get("expected_sequence")) is None:
        return kafka_error_code(error)
    if previous_result and previous_result.error_code in (
        *_RETRIABLE_CODES,
        ErrorCode.UNKNOWN_PRODUCER_ID,
    ):
        return previous_result.error_code
    if expected_sequence == "0" and previous_result is None:
        return ErrorCode.UNKNOWN_PRODUCER_ID
    return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
