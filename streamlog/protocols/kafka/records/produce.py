"""Serves Produce and InitProducerId.

Invariants:
- A connection's batches are proposed in their order of arrival. Only the waits for commits overlap.
- Whatever `acks` says, success is reported only after a majority has fsynced the batch.
- A batch that may still be stored gets REQUEST_TIMED_OUT, which means that to every client.
- A batch that a quota refuses gets NOT_ENOUGH_REPLICAS. Every client retries that code, and knows
  that nothing was stored. Few would after THROTTLING_QUOTA_EXCEEDED.
"""

from __future__ import annotations

import asyncio
from typing import Final

from replication.errors import ReplicationError
from replication.ports import Call
from streamlog.model.batch import BatchDraft
from streamlog.model.cluster_version import KAFKA, version_needed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.protocols.kafka.api import CloseConnection, Parts, Request
from streamlog.protocols.kafka.errors import ErrorCode, code_of, no_transactions
from streamlog.protocols.kafka.messages.init_producer_id import (
    InitProducerIdRequest,
    InitProducerIdResponse,
)
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceResponse,
)
from streamlog.protocols.kafka.records.batches import draft_of, validated
from streamlog.protocols.kafka.records.leaders import find_topic
from streamlog.protocols.native.log.produce import ENTRIES_PER_TURN, ENTRY_OVERHEAD_BYTES
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1.log_service_pb2 import InitProducerRequest, InitProducerResponse

UNACKNOWLEDGED_MAX: Final = 10_000
_RETRIED: Final = (
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.REQUEST_TIMED_OUT,
    ErrorCode.KAFKA_STORAGE_ERROR,
    ErrorCode.NOT_ENOUGH_REPLICAS,
)

Answer = PartitionProduceResponse
Entry = tuple[str, bytes, Answer]
"""A topic's name, a batch, and the batch's part of the response."""


class Producers:
    """Serves the Produce requests of a node."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._unacknowledged: dict[tuple[object, ...], Answer] = {}
        """Answers to idempotent batches, keyed by the next batch's sequence until it arrives."""

    async def produce(self, request: Request[ProduceRequest]) -> ProduceResponse | None:
        """Store the batches. Each partition succeeds or fails independently."""
        body = request.body
        refusal = self._refusal(request)
        code, message = refusal or (ErrorCode.REQUEST_TIMED_OUT, "no majority answered in time")
        entries: list[Entry] = []
        topics = []
        for topic in body.topic_data:
            answers = []
            for data in topic.partition_data:
                answers.append(Answer(data.index, code, base_offset=-1, error_message=message))
                entries.append((topic.name, data.records or b"", answers[-1]))
            topics.append(TopicProduceResponse(topic.name, answers))
        if refusal is None:
            await self._store(request, entries)
        if body.acks:
            return ProduceResponse(topics)
        for _, _, answer in entries:
            if answer.error_code:
                raise CloseConnection(f"a batch with acks=0 failed: {answer.error_message}")
        return None

    def _refusal(self, request: Request[ProduceRequest]) -> tuple[ErrorCode, str] | None:
        acks, state = request.body.acks, self._parts.cluster.view.state
        if request.body.transactional_id:
            return no_transactions(request.software)
        if acks not in (-1, 0, 1):
            return ErrorCode.INVALID_REQUIRED_ACKS, f"acks is {acks}, it must be 0, 1 or -1 (all)"
        if state is not None and state.cluster_version < KAFKA:
            return ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT, (
                version_needed("Kafka's batches", KAFKA, state.cluster_version)
            )
        return None

    async def _store(self, request: Request[ProduceRequest], entries: list[Entry]) -> None:
        body, budget = request.body, self._parts.data.produce_budget
        received_ms = self._parts.clock.monotonic_ms()
        size_bytes = sum(len(batch) + ENTRY_OVERHEAD_BYTES for _, batch, _ in entries)
        user = request.call.principal.user
        await budget.take(size_bytes, user)
        try:
            commits = []
            for count, entry in enumerate(entries, start=1):
                if commit := await self._propose(request, entry, received_ms):
                    commits.append(commit)
                if count % ENTRIES_PER_TURN == 0:
                    await asyncio.sleep(0)
            request.let_next_begin()
            if commits:  # These end at the latest when this node stops leading.
                is_timed = body.acks and body.timeout_ms > 0
                await asyncio.wait(commits, timeout=body.timeout_ms / 1_000 if is_timed else None)
        finally:
            budget.give(size_bytes, user)

    async def _propose(
        self, request: Request[ProduceRequest], entry: Entry, received_ms: float
    ) -> asyncio.Future[None] | None:
        """Propose one batch. Its answer is filled in when the returned future, if any, is done."""
        parts, call, (name, batch, answer) = self._parts, request.call, entry
        try:
            topic = find_topic(parts, call, name)
            config = parts.data.appender.config_of(topic.topic_id)
            draft = draft_of(batch, topic.topic_id, answer.index)
            before = self._track_sequence(call, draft, answer) if draft.has_producer else None
            partition = parts.data.partitions.find_leader(topic.topic_id, answer.index)
            if request.over_quota is not None:
                self._refuse(answer, request.over_quota)
                return None
            draft = await validated(draft, config, parts.worker)
            pending = parts.data.appender.append(partition, draft, config)
        except (StreamlogError, ReplicationError) as error:
            self._refuse(answer, error)
            return None
        append = pending.append

        def settle() -> None:
            parts.counters.produce_ms.add(parts.clock.monotonic_ms() - received_ms)
            answer.log_start_offset = partition.start
            if pending.error is not None:
                self._refuse(answer, pending.error, before)
                return
            self._unacknowledged.pop(_sequence_key(call, draft, draft.record_count), None)
            answer.error_code, answer.error_message = ErrorCode.NONE, None
            answer.base_offset = append.base_offset
            answer.log_append_time_ms = append.append_time_ms

        pending.when_settled(settle)
        return append.ready

    def _track_sequence(self, call: Call, draft: BatchDraft, answer: Answer) -> Answer | None:
        """Remember this answer, and return the previous batch's if that is unacknowledged."""
        answers = self._unacknowledged
        answers[_sequence_key(call, draft, draft.record_count)] = answer
        if len(answers) > UNACKNOWLEDGED_MAX:
            del answers[next(iter(answers))]
        return answers.pop(_sequence_key(call, draft, 0), None)

    def _refuse(self, answer: Answer, failure: BaseException, before: Answer | None = None) -> None:
        error = to_streamlog_error(failure)
        self._parts.counters.refuse("Kafka/Produce", error.reason.name)
        answer.error_code, answer.error_message = _code(error, before), error.message


def _code(error: StreamlogError, before: Answer | None) -> int:
    """Return the error code for a batch, given the answer to the batch before it.

    A gap in the sequence that a retry will fill is not reported as a gap, because librdkafka would
    resend all unacknowledged batches under a new epoch, including the stored ones. A producer must
    raise its epoch if the log has forgotten it or its topic was recreated. A batch older than the
    window is never reported as a duplicate, because clients take that as success.
    """
    if error.reason is Reason.QUOTA_EXCEEDED:
        return ErrorCode.NOT_ENOUGH_REPLICAS
    if (expected := error.metadata.get("expected_sequence")) is None:
        return code_of(error)
    if before and before.error_code in (*_RETRIED, ErrorCode.UNKNOWN_PRODUCER_ID):
        return before.error_code
    if expected == "0" and before is None:
        return ErrorCode.UNKNOWN_PRODUCER_ID
    return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def _sequence_key(call: Call, draft: BatchDraft, records: int) -> tuple[object, ...]:
    """Return the key of the sequence number `records` after the batch's first, on a connection."""
    sequence = (draft.base_sequence + records) % 2**31
    return call.peer, draft.producer_id, draft.topic_id, draft.partition, sequence


async def init_producer_id(request: Request[InitProducerIdRequest]) -> InitProducerIdResponse:
    """Allocate a new producer id. Without transactions, producers raise their own epochs."""
    if request.body.transactional_id == "":
        return InitProducerIdResponse(error_code=ErrorCode.INVALID_REQUEST, producer_epoch=-1)
    if request.body.transactional_id is not None:
        code, _ = no_transactions(request.software)
        return InitProducerIdResponse(error_code=code, producer_epoch=-1)
    try:
        given = await request.native("InitProducer", InitProducerRequest(), InitProducerResponse)
    except StreamlogError as error:
        is_temporary = error.reason.info.retriable or error.reason.info.indefinite
        code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if is_temporary else code_of(error)
        return InitProducerIdResponse(error_code=code, producer_epoch=-1)
    return InitProducerIdResponse(
        producer_id=given.producer_id, producer_epoch=given.producer_epoch
    )
