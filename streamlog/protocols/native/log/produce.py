"""Serves the Produce stream, on which a client can have many batches in flight.

One task reads, validates and proposes batches. Commit callbacks build the results, and
`serving.results` sends them. Nothing waits for a commit, so a stream accepts as many batches as its
byte budget allows, and many streams share one fsync of the journal. The batches of a transaction pass
through `transactional` first. Reading pauses while a batch is validated against its schemas.

Invariants:
- The results of one partition, including refusals, are sent in the order of its requests.
- The bytes of unanswered requests are bounded per stream and per node. At the limit the stream is
  not read, so HTTP/2 flow control holds the client back.
- A broken stream does not affect the entries that it proposed, which belong to the Raft group.
"""

from __future__ import annotations

import asyncio
from collections import deque
from dataclasses import dataclass
from functools import partial

from replication.errors import ReplicationError
from replication.ports import Clock, PrincipalKind, ServerStream
from streamlog.model.batch import TRANSACTIONAL
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.append import PendingAppend
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.proposer import PartitionAppendResult
from streamlog.partitions.record_ids import quota_owner_for_topic
from streamlog.protocols.native.log.transactional import ReceivedBatch, TransactionalBatchGate
from streamlog.serving.budget import ByteBudget
from streamlog.serving.error_mapping import parse, to_proto
from streamlog.serving.results import ResultSender
from streamlog.storage.validation import BatchValidator
from streamlog.transactions.transactions import TransactionalWrites
from streamlog.v1 import log_service_pb2

ENTRIES_PER_REQUEST_MAX = 1_000
ENTRIES_PER_TURN = 64
"""How many batches of a ProduceRequest are proposed to Raft before yielding to the event loop.

Yielding lets their replication start.
"""
ENTRY_OVERHEAD_BYTES = 512
"""The memory that is counted for each unanswered produced batch, in addition to its payload.

It keeps a flood of tiny batches within the memory budgets.
"""

PartitionKey = tuple[int, int]


@dataclass(slots=True)
class _UnansweredBatch:
    """One batch whose result has not been sent yet."""

    request_id: int
    size_bytes: int
    partition: LocalPartition | None
    pending: PendingAppend
    received_ms: float
    """When the batch was read, on the monotonic clock."""


class ProduceService:
    """Serves LogService's Produce stream, on which a client sends batches and receives their offsets."""

    def __init__(
        self, settings: LiveSettings, data: DataPlane, clock: Clock, writes: TransactionalWrites
    ) -> None:
        self.settings = settings
        self.data = data
        self.clock = clock
        self.writes = writes
        self.validator = BatchValidator()

    async def serve(self, stream: ServerStream) -> None:
        """Serve one stream until the client has finished sending and every batch is answered."""
        await _ProduceStream(self, stream).run()


class _ProduceStream:
    """Serves one Produce stream: it appends the batches, and sends their results in order."""

    def __init__(self, service: ProduceService, stream: ServerStream) -> None:
        self._service = service
        self._data_plane = service.data
        self._partitions = service.data.partitions.for_call(stream.call)
        self._inflight_bytes_budget = ByteBudget(service.settings.current.connection_inflight_bytes)
        self._unanswered_by_partition: dict[PartitionKey, deque[_UnansweredBatch]] = {}
        self._result_sender: ResultSender[log_service_pb2.ProduceResult] = ResultSender(
            stream, log_service_pb2.ProduceResponse
        )
        self._is_from_record_service = stream.call.principal.kind is PrincipalKind.NODE
        self._call = stream.call
        self._user = stream.call.principal.user
        self._transaction_gate: TransactionalBatchGate | None = None
        """Holds batches back until their partition has been added to their transaction.

        It is None until a request has a transactional id. From then on, all of the stream's batches pass
        through it.
        """

    async def run(self) -> None:
        try:
            await self._result_sender.serve(self._read_requests())
        finally:
            self._data_plane.counters.produce_stream_pauses += (
                self._inflight_bytes_budget.wait_count
            )
            if self._transaction_gate is not None:
                for received_batch in self._transaction_gate.abandon():
                    self._data_plane.produce_budget.give_back(received_batch.size_bytes, self._user)
                await self._transaction_gate.stop()

    # Reading.

    async def _read_requests(self) -> None:
        appender = self._data_plane.appender
        while (data := await self._result_sender.receive()) is not None:
            request = parse(log_service_pb2.ProduceRequest, data)
            if not 1 <= len(request.entries) <= ENTRIES_PER_REQUEST_MAX:
                raise StreamlogError(
                    Reason.INVALID_REQUEST,
                    f"a ProduceRequest holds {len(request.entries)} entries, "
                    f"1 to {ENTRIES_PER_REQUEST_MAX} are allowed",
                )
            received_ms = self._service.clock.monotonic_ms()
            transactional_id = request.transactional_id
            if transactional_id and self._transaction_gate is None:
                transactional_writes = self._service.writes
                self._transaction_gate = TransactionalBatchGate(
                    self._call,
                    self._data_plane,
                    transactional_writes,
                    self._on_batch_passed_transaction_gate,
                )
            for entry_count, entry in enumerate(request.entries, start=1):
                reserved_bytes = len(entry.batch.payload) + ENTRY_OVERHEAD_BYTES
                refusal = None
                if appender.validates_schemas(entry.topic_id):
                    refusal = await self._find_schema_error(
                        entry, TRANSACTIONAL if transactional_id else 0
                    )
                await self._inflight_bytes_budget.take(reserved_bytes)
                try:
                    await self._data_plane.produce_budget.take(reserved_bytes, self._user)
                except asyncio.CancelledError:
                    self._inflight_bytes_budget.give_back(reserved_bytes)
                    raise
                self._result_sender.expect_result()
                if self._transaction_gate is None:
                    self._append_or_refuse(entry, reserved_bytes, received_ms, 0, refusal)
                else:
                    self._transaction_gate.add(
                        ReceivedBatch(entry, reserved_bytes, received_ms, transactional_id, refusal)
                    )
                if entry_count % ENTRIES_PER_TURN == 0:
                    await asyncio.sleep(0)

    async def _find_schema_error(
        self, entry: log_service_pb2.ProduceEntry, allowed_flags: int
    ) -> StreamlogError | None:
        """Validate a batch's records against the topic's schemas, and return the error or None.

        The caller's permission and the batch's format are checked first, and may give the error instead.
        """
        appender = self._data_plane.appender
        try:
            partition = self._partitions.find_leader(entry.topic_id, entry.batch.partition)
            draft = self._service.validator.validate(
                entry.batch,
                topic_id=entry.topic_id,
                max_batch_bytes=appender.writable_config_of(entry.topic_id).max_batch_bytes,
                allowed_flags=allowed_flags,
            )
            await appender.check_schemas(partition, draft)
        except StreamlogError as refusal:
            return refusal
        return None

    def _on_batch_passed_transaction_gate(
        self, received_batch: ReceivedBatch, refusal: StreamlogError | None
    ) -> None:
        entry, size_bytes, received_ms, transactional_id, _ = received_batch
        self._append_or_refuse(
            entry, size_bytes, received_ms, TRANSACTIONAL if transactional_id else 0, refusal
        )

    def _append_or_refuse(
        self,
        entry: log_service_pb2.ProduceEntry,
        size_bytes: int,
        received_ms: float,
        allowed_flags: int = 0,
        refusal: StreamlogError | None = None,
    ) -> None:
        """Append a batch, or fail it with the error `refusal` if that is given.

        Either way, its result is sent after those of the partition's earlier batches.
        """
        partition_key = (entry.topic_id, entry.batch.partition)
        partition: LocalPartition | None = None
        try:
            if refusal is None:
                partition = self._partitions.find_leader(*partition_key)
                pending_append = self._validate_and_append(partition, entry, allowed_flags)
            else:
                pending_append = PendingAppend(PartitionAppendResult(None, error=refusal))
        except (StreamlogError, ReplicationError) as error:
            pending_append = PendingAppend(
                PartitionAppendResult(None, error=self._to_client_error(partition, error))
            )
        unanswered_batches = self._unanswered_by_partition.get(partition_key)
        if unanswered_batches is None:
            unanswered_batches = self._unanswered_by_partition[partition_key] = deque()
        unanswered_batches.append(
            _UnansweredBatch(entry.request_id, size_bytes, partition, pending_append, received_ms)
        )
        pending_append.call_when_settled(partial(self._send_finished_results, partition_key))

    def _validate_and_append(
        self, partition: LocalPartition, entry: log_service_pb2.ProduceEntry, allowed_flags: int
    ) -> PendingAppend:
        appender = self._data_plane.appender
        config = appender.writable_config_of(entry.topic_id)
        draft = self._service.validator.validate(
            entry.batch,
            topic_id=entry.topic_id,
            max_batch_bytes=config.max_batch_bytes,
            from_record_service=self._is_from_record_service,
            allowed_flags=allowed_flags,
        )
        if entry.HasField("earliest_copy_offset"):
            partition.check_producers_remembered_since(entry.earliest_copy_offset)
        expected_end_offset = (
            entry.expected_end_offset if entry.HasField("expected_end_offset") else None
        )
        id_holder = (
            quota_owner_for_topic(entry.topic_id) if self._is_from_record_service else self._user
        )
        return appender.append(
            partition, draft, config, expected_end_offset=expected_end_offset, id_holder=id_holder
        )

    def _to_client_error(
        self, partition: LocalPartition | None, error: BaseException
    ) -> StreamlogError:
        if partition is None:
            assert isinstance(error, StreamlogError)
            return error
        return self._partitions.to_client_error(partition, error)

    # Answering.

    def _send_finished_results(self, partition_key: PartitionKey) -> None:
        """Send a partition's results in request order, up to the first batch that is still pending."""
        now_ms = self._service.clock.monotonic_ms()
        unanswered_batches = self._unanswered_by_partition[partition_key]
        while unanswered_batches and unanswered_batches[0].pending.is_settled:
            settled_batch = unanswered_batches.popleft()
            self._result_sender.add(self._build_result(settled_batch))
            self._data_plane.counters.produce_latency_ms.add(now_ms - settled_batch.received_ms)
            self._inflight_bytes_budget.give_back(settled_batch.size_bytes)
            self._data_plane.produce_budget.give_back(settled_batch.size_bytes, self._user)
        if not unanswered_batches:
            del self._unanswered_by_partition[partition_key]

    def _build_result(self, batch: _UnansweredBatch) -> log_service_pb2.ProduceResult:
        append_result = batch.pending.append
        partition = batch.partition
        result = log_service_pb2.ProduceResult(request_id=batch.request_id, append_time_ms=-1)
        if partition is not None:
            result.leader_term = partition.group.term
            result.log_start_offset = partition.start
        if batch.pending.error is not None:
            error = self._to_client_error(partition, batch.pending.error)
            self._data_plane.counters.count_error("LogService/Produce", error.reason.name)
            result.error.CopyFrom(to_proto(error))
        else:
            result.base_offset = append_result.base_offset
            result.append_time_ms = append_result.append_time_ms
            result.duplicate = append_result.duplicate
            if append_result.offsets:
                result.offsets.extend(append_result.offsets)
        return result
