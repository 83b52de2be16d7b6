"""Serves Produce.

Invariants:
- A connection's batches are appended in their order of arrival. Only the waits for commits overlap.
- Whatever `acks` says, success is reported only after a majority has fsynced the batch.
- A batch that may still be stored gets REQUEST_TIMED_OUT, which means that to every client.
- A batch that a quota refuses gets NOT_ENOUGH_REPLICAS. Every client retries that code, and knows
  that nothing was stored. Few would after THROTTLING_QUOTA_EXCEEDED.
"""

from __future__ import annotations

import asyncio
import math
from typing import Final

from replication.errors import ReplicationError
from replication.ports import Call
from streamlog.access.permit import require
from streamlog.model.access.rules import WRITE_TRANSACTIONS
from streamlog.model.batch import TRANSACTIONAL, BatchDraft
from streamlog.model.cluster_version import KAFKA, version_needed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.append import writable_config
from streamlog.partitions.partition import Partition
from streamlog.protocols.kafka.api import CloseConnection, Deferred, Parts, Request
from streamlog.protocols.kafka.errors import ErrorCode, code_of
from streamlog.protocols.kafka.messages.produce import (
    BatchIndexAndErrorMessage,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from streamlog.protocols.kafka.records.batches import draft_of, transaction_of
from streamlog.protocols.kafka.records.leaders import find_topic
from streamlog.protocols.kafka.records.versions import PRODUCE_BATCHES_SINCE, convert_message_sets
from streamlog.protocols.kafka.topic_ids import topic_of
from streamlog.protocols.native.log.produce import ENTRIES_PER_TURN, ENTRY_OVERHEAD_BYTES
from streamlog.serving.budget import ByteBudget
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.storage.segments.log_state import SEQUENCE_COUNT
from streamlog.transactions.state import Producer
from streamlog.transactions.transactions import Writer

ADDS_ITSELF_SINCE: Final = 12
"""From this version on, a transactional batch adds its partition to its transaction (KIP-890)."""
TOPIC_IDS_SINCE: Final = 13
UNACKNOWLEDGED_MAX: Final = 10_000
_TIMED_OUT: Final = ErrorCode.REQUEST_TIMED_OUT, "no majority answered in time"
_RETRIED: Final = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NOT_ENOUGH_REPLICAS,
)

Answer = PartitionProduceResponse
Entry = tuple[str, bytes, Answer]
"""A topic's name, a batch, and the batch's part of the response."""
SequenceKey = tuple[str, int, int, int, int]
"""A connection, a producer id, a topic id, a partition and a sequence number."""


class _Production(Deferred):
    """The response to one Produce request. Its partitions' results are filled in as batches commit."""

    __slots__ = ("_acks", "_budget", "_size_bytes", "_user", "topics", "unsettled")

    def __init__(self, body: ProduceRequest, budget: ByteBudget, user: str) -> None:
        super().__init__(body.timeout_ms if body.acks and body.timeout_ms > 0 else math.inf)
        self._acks, self._budget, self._user, self._size_bytes = body.acks, budget, user, 0
        self.topics: list[TopicProduceResponse] = []
        self.unsettled = 1
        """The number of batches that wait for their commit, plus 1 until the last one is appended."""

    async def hold(self, size_bytes: int) -> None:
        """Reserve memory in the node's budget. It is held until all batches end, even after a timeout."""
        await self._budget.take(size_bytes, self._user)
        self._size_bytes = size_bytes

    def settle_one(self) -> None:
        """Count one batch as committed or failed. After the last one, complete the response."""
        self.unsettled -= 1
        if not self.unsettled:
            self._budget.give(self._size_bytes, self._user)
            self.complete()

    def response(self) -> ProduceResponse | None:
        if self._acks:
            return ProduceResponse(self.topics)
        for topic in self.topics:
            for answer in topic.partition_responses:
                if answer.error_code:
                    why = answer.error_message or ErrorCode(answer.error_code).name
                    raise CloseConnection(f"a batch with acks=0 failed: {why}")
        return None


class Producers:
    """Serves the Produce requests of a node."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._unacknowledged: dict[SequenceKey, Answer] = {}
        """The results of unacknowledged idempotent batches, by the sequence of the batch to follow."""

    async def produce(self, request: Request[ProduceRequest]) -> Deferred:
        """Append the batches, and return before their commit. Each succeeds or fails on its own."""
        parts = self._parts
        received_ms = parts.clock.monotonic_ms()
        if request.version < PRODUCE_BATCHES_SINCE:
            await convert_message_sets(parts, request)
        user = request.call.principal.user
        production = _Production(request.body, parts.data.produce_budget, user)
        entries, size_bytes = self._entries(request, production)
        if entries:
            await production.hold(size_bytes)
        try:
            refusals = await self._admit(request, entries) if request.body.transactional_id else {}
            for count, entry in enumerate(entries, start=1):
                await self._append(request, entry, production, received_ms, refusals.get(count))
                if count % ENTRIES_PER_TURN == 0:
                    await asyncio.sleep(0)
        finally:
            production.settle_one()
        return production

    def _entries(
        self, request: Request[ProduceRequest], production: _Production
    ) -> tuple[list[Entry], int]:
        """Give each batch a preliminary result. Return the batches to append, and their memory cost."""
        entries: list[Entry] = []
        size_bytes, refused_whole = 0, self._refusal(request)
        for topic in request.body.topic_data:
            name, refusal = topic.name, refused_whole
            if request.version >= TOPIC_IDS_SINCE:
                if found := topic_of(self._parts.cluster.view, topic.topic_id):
                    name = found.name
                else:
                    why = f"no topic has the id {topic.topic_id.hex()}"
                    refusal = ErrorCode.UNKNOWN_TOPIC_ID, why
            code, message = refusal or _TIMED_OUT
            answers = []
            for data in topic.partition_data:
                answers.append(answer := Answer(data.index, code, -1, error_message=message))
                if refusal is None:
                    entries.append((name, batch := data.records or b"", answer))
                    size_bytes += len(batch) + ENTRY_OVERHEAD_BYTES
            production.topics.append(TopicProduceResponse(topic.name, answers, topic.topic_id))
        return entries, size_bytes

    def _refusal(self, request: Request[ProduceRequest]) -> tuple[ErrorCode, str] | None:
        """Return the error code and message if the whole request must be refused."""
        acks, state = request.body.acks, self._parts.cluster.view.state
        if transactional_id := request.body.transactional_id:
            try:
                require(request.call, WRITE_TRANSACTIONS, transactional_id)
            except StreamlogError as denial:
                return code_of(denial), denial.message
        if acks not in (-1, 0, 1):
            return ErrorCode.INVALID_REQUIRED_ACKS, f"acks is {acks}, it must be 0, 1 or -1 (all)"
        if state is not None and state.cluster_version < KAFKA:
            return ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT, (
                version_needed("Kafka's batches", KAFKA, state.cluster_version)
            )
        return None

    async def _admit(
        self, request: Request[ProduceRequest], entries: list[Entry]
    ) -> dict[int, Exception]:
        """Open the transaction in each batch's partition. Return failures by entry number, from 1."""
        parts, refusals = self._parts, dict[int, Exception]()
        name, adds_itself = (
            request.body.transactional_id or "",
            request.version >= ADDS_ITSELF_SINCE,
        )

        async def admit(number: int, partition: Partition, writer: Writer) -> None:
            try:
                await parts.transactions.writes.admit(partition, writer)
            except (StreamlogError, ReplicationError, TimeoutError) as error:
                refusals[number] = error

        questions = []
        for number, (topic_name, batch, answer) in enumerate(entries, start=1):
            if request.over_quota is not None or (producer := transaction_of(batch)) is None:
                continue
            try:
                writable_config(topic := find_topic(parts, request.call, topic_name))
                partition = parts.data.partitions.leader_in(topic, answer.index)
                if not partition.transactions.is_open(name, *producer):
                    writer = Writer(name, Producer(*producer), adds_itself)
                    questions.append(admit(number, partition, writer))
            except (StreamlogError, ReplicationError) as error:
                refusals[number] = error
        if questions:
            await (questions[0] if len(questions) == 1 else asyncio.gather(*questions))
        return refusals

    async def _append(
        self,
        request: Request[ProduceRequest],
        entry: Entry,
        production: _Production,
        received_ms: float,
        refusal: Exception | None,
    ) -> None:
        """Append one batch unless it has a `refusal`. Its result is set when it commits or fails."""
        parts, call, (name, batch, answer) = self._parts, request.call, entry
        before = following = None
        try:
            topic = find_topic(parts, call, name)
            config = writable_config(topic)
            draft = draft_of(batch, topic.topic_id, answer.index)
            if draft.has_producer:
                before, following = self._track_sequence(call, draft, answer)
            partition = parts.data.partitions.leader_in(topic, answer.index)
            if draft.format_and_flags & TRANSACTIONAL and not request.body.transactional_id:
                why = "the batch is transactional, but the request has no transactional id"
                raise StreamlogError(Reason.INVALID_BATCH, why)
            if (refusal := request.over_quota or refusal) is not None:
                self._refuse(answer, refusal)
                return
            pending = await parts.data.appender.append_kafka(partition, draft, config)
        except (StreamlogError, ReplicationError) as error:
            self._refuse(answer, error)
            is_denied = answer.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            if is_denied and request.version >= TOPIC_IDS_SINCE:
                answer.error_message = None  # It would reveal the name of the topic.
            return

        def settle() -> None:
            parts.counters.produce_ms.add(parts.clock.monotonic_ms() - received_ms)
            answer.log_start_offset = partition.start
            if pending.error is not None:
                self._refuse(answer, pending.error, before)
            else:
                if following is not None:
                    self._unacknowledged.pop(following, None)
                answer.error_code, answer.error_message = ErrorCode.NONE, None
                answer.base_offset = pending.append.base_offset
                answer.log_append_time_ms = pending.append.append_time_ms
            production.settle_one()

        production.unsettled += 1
        pending.when_settled(settle)

    def _track_sequence(
        self, call: Call, draft: BatchDraft, answer: Answer
    ) -> tuple[Answer | None, SequenceKey]:
        """Remember a batch's result, so that an error of the producer's next batch can refer to it.

        Return the previous batch's result if that is unacknowledged, and the key of this batch's result.
        """
        answers, sequence = self._unacknowledged, draft.base_sequence
        producer = call.peer, draft.producer_id, draft.topic_id, draft.partition
        following = (*producer, (sequence + draft.record_count) % SEQUENCE_COUNT)
        answers[following] = answer
        if len(answers) > UNACKNOWLEDGED_MAX:
            del answers[next(iter(answers))]
        return answers.pop((*producer, sequence), None), following

    def _refuse(self, answer: Answer, failure: BaseException, before: Answer | None = None) -> None:
        error = to_streamlog_error(failure)
        self._parts.counters.refuse("Kafka/Produce", error.reason.name)
        answer.error_code, answer.error_message = _code(error, before), error.message
        if (index := error.metadata.get("record_index")) is not None:
            answer.record_errors = [BatchIndexAndErrorMessage(int(index), error.message)]


def _code(error: StreamlogError, before: Answer | None) -> int:
    """Return the error code for a batch, given the answer to the batch before it.

    A gap in the sequence that a retry will fill is not reported as a gap, because librdkafka would
    resend all unacknowledged batches under a new epoch, including the stored ones. A producer must
    raise its epoch if the log has forgotten it or its topic was recreated. A batch older than the
    window is never reported as a duplicate, because clients take that as success.
    """
    if error.reason in (Reason.QUOTA_EXCEEDED, Reason.CONCURRENT_TRANSACTIONS):
        return ErrorCode.NOT_ENOUGH_REPLICAS
    if (expected := error.metadata.get("expected_sequence")) is None:
        return code_of(error)
    if before and before.error_code in (*_RETRIED, ErrorCode.UNKNOWN_PRODUCER_ID):
        return before.error_code
    if expected == "0" and before is None:
        return ErrorCode.UNKNOWN_PRODUCER_ID
    return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER
