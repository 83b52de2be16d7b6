"""Appends batches to partitions, with the same steps for every protocol and feature.

A protocol decodes its request into a `BatchDraft` and checks that the bytes are well formed. From
there on the steps are the same for native producers, Kafka's producers, scheduled records and dead
letters: check keys, apply the topic's compression, deduplicate, set timestamps, propose to Raft and
update the metrics. A new rule for appends belongs here.

Schema validation may have to wait, so it comes before those steps, in `check_schemas`.

Invariant: `Appender.append` never waits, and batches reach the log in the order of its calls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Final

from zstandard import ZstdCompressor

from replication.ports import Clock, ComputeWorker
from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.model import batch as format_
from streamlog.model.batch import BatchDraft
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import MAILBOXES_TOPIC, check_not_internal
from streamlog.model.record_set import (
    decompress_payload,
    encode_payload,
    new_compressor,
    new_decompressor,
)
from streamlog.model.settings.topic import TopicConfig
from streamlog.partitions.compression import BatchRecoder
from streamlog.partitions.counters import TopicCounters, TrafficCounters
from streamlog.partitions.deduplication import Deduplicator
from streamlog.partitions.kafka_validation import validate_kafka_batch
from streamlog.partitions.keys import first_without_key, refuse_keyless_record
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.proposer import PartitionAppendResult
from streamlog.partitions.schema_rules import SchemaRules
from streamlog.partitions.timestamps import check_timestamps
from streamlog.v1.record_pb2 import RecordSet

KAFKA_NO_TIMESTAMP: Final = -1
INLINE_BYTES: Final = 128 << 10
"""Batches that the cluster itself writes are encoded on the event loop up to this size.

For small batches, that is faster than using a thread.
"""


class PendingAppend:
    """Tracks a produced batch until it is settled, which means that it is committed or has failed.

    Only then may its result be sent to the producer.
    """

    __slots__ = ("_on_settled_callback", "append", "error", "is_settled")

    def __init__(self, append: PartitionAppendResult) -> None:
        self.append = append
        self.error: BaseException | None = append.error
        """Why the batch was refused or lost. It is final only once the append is settled."""
        self.is_settled = append.ready is None
        self._on_settled_callback: Callable[[], None] | None = None

    def call_when_settled(self, callback: Callable[[], None]) -> None:
        """Call `callback` once the append's result is final, which may be now.

        Only one callback can be registered.
        """
        if self.is_settled:
            callback()
        else:
            self._on_settled_callback = callback

    def settle(self, failure: BaseException | None) -> None:
        """Mark the append's result as final, and run the callback.

        If waiting for the commit ended in `failure`, that error replaces any earlier one.
        """
        self.error = failure or self.error
        self.is_settled = True
        callback = self._on_settled_callback
        self._on_settled_callback = None
        if callback is not None:
            callback()


_UnsettledAppend = tuple[PendingAppend, BatchDraft, float]
"""An append, its batch, and the monotonic time at which it was made."""


def writable_config(topic: Topic) -> TopicConfig:
    """Return a topic's settings, or raise StreamlogError if it is internal or is being restored."""
    check_not_internal(topic.name)
    if topic.config.restore_in_progress:
        raise StreamlogError(
            Reason.RESTORE_IN_PROGRESS,
            f"topic {topic.name!r} accepts no records and no erasures until `streamlog backup restore` has finished it",
            {"topic": topic.name},
        )
    return topic.config


class Appender:
    """Appends batches to the partitions that this node leads, under their topics' settings."""

    schemas: SchemaRules
    """Validates batches against their topics' schemas.

    The schema registry sets this attribute later, during startup, because the registry itself needs
    partitions.
    """

    def __init__(
        self,
        view: ClusterView,
        clock: Clock,
        worker: ComputeWorker,
        deduplicator: Deduplicator,
        counters: TrafficCounters,
    ) -> None:
        self._view = view
        self._clock = clock
        self._worker = worker
        self._deduplicator = deduplicator
        self._counters = counters
        self._recoder = BatchRecoder()
        self._decompressor = new_decompressor()
        self._loop_compressor = lru_cache(maxsize=4)(new_compressor)
        """Returns a reused compressor for a level. Only the event loop's thread may use it."""
        self._appends_awaiting_commit: dict[asyncio.Future[None], list[_UnsettledAppend]] = {}
        """The uncommitted appends, grouped by the future that reports their commit.

        Appends that share a Raft proposal share a future, which then needs only one callback.
        """

    def writable_config_of(self, topic_id: int) -> TopicConfig:
        """Return the settings of the topic to which a client wants to append.

        Raises StreamlogError if the topic does not exist, is internal or is being restored.
        """
        return writable_config(self._topic(topic_id))

    def _topic(self, topic_id: int) -> Topic:
        topic = self._view.topic_by_id(topic_id)
        if topic is None:
            raise StreamlogError(Reason.UNKNOWN_TOPIC, f"no topic has the id {topic_id}")
        return topic

    def validates_schemas(self, topic_id: int) -> bool:
        """Return whether the topic exists and requires its batches to pass `check_schemas`."""
        topic = self._view.topic_by_id(topic_id)
        return topic is not None and topic.config.validates_schemas

    async def check_schemas(self, partition: LocalPartition, draft: BatchDraft) -> None:
        """Raise StreamlogError unless the batch's records match their topic's schemas.

        A retry of an already stored batch always passes, because an error would wrongly tell the
        producer that the batch was not stored.
        """
        topic = self._topic(draft.topic_id)
        if topic.config.validates_schemas and not partition.is_retry_of_stored_batch(draft):
            await self.schemas.check_batch(topic, draft)

    def append(
        self,
        partition: LocalPartition,
        draft: BatchDraft,
        config: TopicConfig,
        *,
        expected_end_offset: int | None = None,
        id_holder: str = "",
        limit_timestamps: bool = True,
        require_keys: bool = True,
    ) -> PendingAppend:
        """Append a well-formed batch, without waiting for its commit.

        Args:
            partition: A replica that leads.
            draft: The batch, in the native format.
            config: The result of `writable_config_of`.
            expected_end_offset: If given, the batch is stored only if the partition ends there.
            id_holder: The user or topic that is charged for the memory in which the batch's record ids
                are kept for deduplication.
            limit_timestamps: Whether the topic's bounds on timestamps apply.
            require_keys: Whether a compacted topic refuses records without a key.

        Raises:
            StreamlogError: The topic does not accept the batch. Nothing was appended.
            ReplicationError: The proposal was refused. Nothing was appended.
        """
        if config.is_compacted and require_keys:
            uncompressed_payload = decompress_payload(
                draft.payload, draft.codec, draft.uncompressed_bytes, self._decompressor
            )
            refuse_keyless_record(
                self._topic(draft.topic_id).name,
                first_without_key(uncompressed_payload, is_kafka=False),
            )
        draft = self._recoder.recode(draft, config)
        if not draft.format_and_flags & format_.DEDUPLICATE:
            return self._timestamp_and_append(
                partition, draft, config, expected_end_offset, limit_timestamps
            )
        append_result = self._deduplicator.append(
            partition,
            draft,
            config,
            expected_end_offset,
            self._append_time_ms(partition, config),
            id_holder,
        )
        return self._track_until_settled(append_result, draft)

    async def append_kafka(
        self, partition: LocalPartition, draft: BatchDraft, config: TopicConfig
    ) -> PendingAppend:
        """Check the records of a batch in Kafka's format, and then append it as `append` does.

        This waits for the worker if the batch is too large to check on the event loop, and for the
        topic's schema validation.
        """
        compacted_topic = self._topic(draft.topic_id).name if config.is_compacted else ""
        draft = await validate_kafka_batch(draft, config, self._worker, compacted_topic)
        if config.validates_schemas:
            await self.check_schemas(partition, draft)
        # Retention would treat records without a timestamp as very old.
        has_no_timestamp = draft.max_timestamp_ms == KAFKA_NO_TIMESTAMP
        return self._timestamp_and_append(
            partition, draft, config, None, True, must_stamp=has_no_timestamp
        )

    def _timestamp_and_append(
        self,
        partition: LocalPartition,
        draft: BatchDraft,
        config: TopicConfig,
        expected_end_offset: int | None,
        limit_timestamps: bool,
        *,
        must_stamp: bool = False,
    ) -> PendingAppend:
        now_ms = self._append_time_ms(partition, config)
        is_append_time_used = must_stamp or config.message_timestamp_type == "append"
        if limit_timestamps and not is_append_time_used:
            check_timestamps(draft, config, now_ms)
        append_result = partition.append(
            draft,
            expected_end_offset=expected_end_offset,
            append_time_ms=now_ms if is_append_time_used else None,
        )
        return self._track_until_settled(append_result, draft)

    def _append_time_ms(self, partition: LocalPartition, config: TopicConfig) -> int:
        now_ms = self._clock.wall_ms()
        if config.message_timestamp_type != "append":
            return now_ms
        return partition.append_clock.time_ms(
            partition.log.segment_log, partition.group.term, now_ms
        )

    def _track_until_settled(
        self, append_result: PartitionAppendResult, draft: BatchDraft
    ) -> PendingAppend:
        pending_append = PendingAppend(append_result)
        if (ready_future := append_result.ready) is None:
            _count_append(self._counters.topic(draft.topic_id), append_result, draft)
            return pending_append
        if (unsettled_appends := self._appends_awaiting_commit.get(ready_future)) is None:
            unsettled_appends = self._appends_awaiting_commit[ready_future] = []
            ready_future.add_done_callback(self._settle_appends)
        unsettled_appends.append((pending_append, draft, self._clock.monotonic_ms()))
        return pending_append

    async def append_records(
        self,
        partition: LocalPartition,
        records: RecordSet,
        producer_id: int,
        producer_epoch: int,
        sequence: int | None = None,
    ) -> None:
        """Store records that the cluster itself writes, and wait for their commit.

        The records were accepted once already, so the topic's limits on size and timestamps do not
        apply, and they need no key. `timestamp_delta_ms` of each record is its time since 1970.
        With a `sequence`, they belong to the transaction that the producer has open in the partition.

        Raises as `append` does, and also the errors that a producer would get as its result.
        """
        topic = self._topic(partition.topic_id)
        config = topic.config if topic.name == MAILBOXES_TOPIC else writable_config(topic)
        encode = partial(
            _encode_records, partition, records, config, producer_id, producer_epoch, sequence
        )
        if records.ByteSize() <= INLINE_BYTES:
            draft = encode(self._loop_compressor)
        else:
            draft = await self._worker.run(partial(encode, new_compressor))
        pending_append = self.append(
            partition, draft, config, limit_timestamps=False, require_keys=False
        )
        if pending_append.append.ready is not None:
            await asyncio.shield(pending_append.append.ready)
        if pending_append.append.error is not None:
            raise pending_append.append.error

    def _settle_appends(self, ready_future: asyncio.Future[None]) -> None:
        unsettled_appends = self._appends_awaiting_commit.pop(ready_future)
        failure = ready_future.exception()
        if failure is None:
            now_ms = self._clock.monotonic_ms()
            commit_latencies_ms = self._counters.commit_ms
            topic_counters = self._counters.topic(unsettled_appends[0][1].topic_id)
            for pending_append, draft, appended_ms in unsettled_appends:
                commit_latencies_ms.add(now_ms - appended_ms)
                _count_append(topic_counters, pending_append.append, draft)
        for pending_append, _, _ in unsettled_appends:
            pending_append.settle(failure)


def _count_append(
    topic_counters: TopicCounters, append_result: PartitionAppendResult, draft: BatchDraft
) -> None:
    if append_result.error is None:
        topic_counters.count_acknowledged(
            draft.record_count - append_result.removed_duplicates,
            len(draft.payload),
            duplicate=append_result.duplicate,
        )


def _encode_records(
    partition: LocalPartition,
    record_set: RecordSet,
    config: TopicConfig,
    producer_id: int,
    producer_epoch: int,
    sequence: int | None,
    compressor_for_level: Callable[[int], ZstdCompressor],
) -> BatchDraft:
    """Encode records as one batch, compressed as their topic requires, so that it needs no recoding."""
    records = record_set.records[:]  # Each pass over the field itself would create new wrappers.
    timestamps_ms = [record.timestamp_delta_ms for record in records]
    for index, record in enumerate(records):
        record.offset_delta = index
        record.timestamp_delta_ms = timestamps_ms[index] - timestamps_ms[0]
    is_uncompressed = config.compression_type == "none"
    encoded_payload = encode_payload(
        record_set, None if is_uncompressed else compressor_for_level(config.compression_level)
    )
    flags = format_.HAS_PRODUCER | encoded_payload.codec << format_.CODEC_SHIFT
    flags |= 0 if sequence is None else format_.TRANSACTIONAL
    draft = BatchDraft(
        topic_id=partition.topic_id,
        partition=partition.number,
        format_and_flags=format_.FORMAT_VERSION | flags,
        last_offset_delta=len(records) - 1,
        record_count=len(records),
        first_timestamp_ms=timestamps_ms[0],
        max_timestamp_ms=max(timestamps_ms),
        uncompressed_bytes=encoded_payload.uncompressed_bytes,
        payload=encoded_payload.payload,
        payload_checksum=0,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=sequence or 0,
    )
    draft.payload_checksum = format_.payload_crc32c(draft, draft.payload)
    return draft
