"""Copies each record of a Kafka partition once, and maps Kafka's offsets to destination offsets.

Invariant: a batch is appended only after a checkpoint names it in `intents`, and only at that
checkpoint's `end` offset. So at `end`, the destination has either nothing, one of the batches that
the checkpoint names, or another producer's records.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, replace
from hashlib import sha256
from typing import Any, Final, NamedTuple

from streamlog.client import ConditionFailed, RecordRejected, TopicPartition
from streamlog.client.produce.record_encoder import (
    check_timestamp,
    encode_headers,
    encode_record,
    timestamp_field,
)
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.kafka_import.checkpoints import (
    AppendIntent,
    CheckpointLog,
    ImportCheckpoint,
    ImportDestination,
    consecutive_offset_ranges,
    count_offsets_from,
)

BATCH_BYTES: Final = 512 * 1024
"""The size limit of a batch. A larger record gets a batch of its own."""
BATCH_RECORDS: Final = 8_192
INTENTS_MAX: Final = 8
"""The most batches with an unknown outcome that one import checkpoint lists.

Each comes from an importer whose append may still arrive.
"""


@dataclass(frozen=True, slots=True)
class ToleratedImportProblems:
    """Which problems an import may skip over, such as invalid records, instead of failing.

    Each skipped problem is reported to the user through the callback `note`.
    """

    note: Callable[[str], None]
    skip_deleted: bool = False
    skip_invalid: bool = False
    allow_mixed: bool = False


class _FetchedRecord(NamedTuple):
    offset: int
    parts: tuple[Any, ...]
    encoded: bytes


def _encode_record(
    key: bytes | None, value: bytes | None, timestamp_ms: int, headers: Any
) -> bytes:
    encoded_headers = encode_headers(headers) if headers else b""
    return encode_record(key, value, timestamp_field(timestamp_ms), encoded_headers)


class PartitionImport:
    """Copies one Kafka partition into streamlog exactly once, and translates its offsets.

    Only one task may write, but others may call `map_offset` at the same time. The methods raise
    CommandFailed and ClientError.
    """

    def __init__(
        self,
        destination: ImportDestination,
        topic_partition: TopicPartition,
        first: ImportCheckpoint,
        tolerance: ToleratedImportProblems,
    ) -> None:
        self._destination = destination
        self._topic_partition = topic_partition
        self._tolerated_problems = tolerance
        self._partition_label = f"{topic_partition.topic}/{topic_partition.partition}"
        self.checkpoint_log = CheckpointLog(destination, topic_partition)
        self._state = first
        self._saved_checkpoint: ImportCheckpoint | None = None
        self.records = self.size_bytes = 0
        """The records and bytes that this run has copied."""

    @property
    def position(self) -> int:
        """The next offset to read from the Kafka partition."""
        return self._state.position

    async def take_over(self) -> None:
        """Fence the previous importer, and continue from its last checkpoint."""
        await self.checkpoint_log.write_fence()
        self._saved_checkpoint = await self.checkpoint_log.last()
        if (
            self._saved_checkpoint
            and self._saved_checkpoint.source_identity != self._state.source_identity
        ):
            raise CommandFailed(
                f"an import of {self._partition_label} from another source has just begun"
            )
        self._state = self._saved_checkpoint or self._state
        await self._recover_uncertain_append()
        await self.save_checkpoint()

    async def save_checkpoint(self) -> None:
        """Write the import's progress to the checkpoint topic, if it has changed since the last write."""
        if self._state != self._saved_checkpoint:
            await self.checkpoint_log.write(self._state)
            self._saved_checkpoint = self._state

    async def copy_messages(self, messages: Sequence[Any]) -> None:
        """Append messages that librdkafka has fetched to the destination partition."""
        batch: list[_FetchedRecord] = []
        size_bytes = 0
        now_ms = int(time.time() * 1_000)
        for message in messages:
            timestamp_ms = message.timestamp()[1]
            try:
                timestamp_ms = now_ms if timestamp_ms == -1 else check_timestamp(timestamp_ms)
                record_fields = (message.key(), message.value(), timestamp_ms, message.headers())
                encoded_record = _encode_record(*record_fields)
            except (ValueError, SystemError) as error:  # SystemError: a header name is not UTF-8.
                await self._append(batch)
                batch = []
                size_bytes = 0
                self._skip_invalid_record(message.offset(), error.__cause__ or error)
                continue
            if size_bytes + len(encoded_record) > BATCH_BYTES or len(batch) == BATCH_RECORDS:
                await self._append(batch)
                batch = []
                size_bytes = 0
            batch.append(_FetchedRecord(message.offset(), record_fields, encoded_record))
            size_bytes += len(encoded_record)
        await self._append(batch)

    def advance_position(self, source_offset: int) -> None:
        """Record that nothing is left to copy before this source offset."""
        self._state = replace(self._state, position=max(self.position, source_offset))

    def skip_deleted(self, start: int) -> None:
        """Skip the records that Kafka deleted before they were copied, and continue at offset `start`.

        Raises CommandFailed unless the user gave `--skip-deleted`.
        """
        deleted_range_text = f"offsets {self.position} to {start - 1} of {self._partition_label}"
        if not self._tolerated_problems.skip_deleted:
            raise CommandFailed(
                f"the source deleted {deleted_range_text} before they were copied; raise its retention, and continue"
                " without them with --skip-deleted"
            )
        self._tolerated_problems.note(f"skipped {deleted_range_text}: the source deleted them")
        self.advance_position(start)

    async def map_offset(self, offset: int) -> int:
        """Return the destination offset for a consumer group that is at this source offset.

        The result never skips a record that the consumer group has not read. It is 0 if the offset
        is older than all remaining checkpoints.
        """
        state = self._state
        checkpoint = (
            state
            if offset >= state.maps_from
            else await self.checkpoint_log.find_at_source_offset(offset)
        )
        if checkpoint is None or offset < checkpoint.maps_from:
            self._tolerated_problems.note(
                f"the oldest checkpoints of {self._partition_label} are gone: a consumer group that is this far behind"
                " reads it from its start"
            )
            return 0
        mapped_offset = checkpoint.last_end - count_offsets_from(checkpoint.last_runs, offset)
        return (
            mapped_offset if state.foreign_from is None else min(mapped_offset, state.foreign_from)
        )

    async def _append(self, batch: list[_FetchedRecord]) -> None:
        while True:
            position = self.position
            batch = [record for record in batch if record.offset >= position]
            if not batch:
                return
            content = b"".join(record.encoded for record in batch)
            intent = AppendIntent(
                consecutive_offset_ranges(record.offset for record in batch),
                sha256(content).hexdigest(),
            )
            other_intents = tuple(
                other_intent for other_intent in self._state.intents if other_intent != intent
            )
            self._state = replace(self._state, intents=(*other_intents, intent)[-INTENTS_MAX:])
            await self.save_checkpoint()
            try:
                record_metadata = await self._destination.producer.append_batch(
                    *self._topic_partition,
                    [record.parts for record in batch],
                    expected_end_offset=self._state.end,
                )
            except ConditionFailed as error:
                await self.checkpoint_log.check_fence()
                if not await self._recover_uncertain_append():
                    self._skip_foreign_records(int(error.metadata["end_offset"]))
            except RecordRejected as error:
                rejected_index = error.metadata.get("record_index")
                if rejected_index is None and (len(batch) > 1 or "TOO_LARGE" not in error.reason):
                    raise
                self._state = replace(self._state, intents=other_intents)
                if valid_records := batch[: int(rejected_index or 0)]:
                    await self._append(valid_records)
                else:
                    self._skip_invalid_record(batch[0].offset, error)
            else:
                self._mark_copied(intent, record_metadata.offset + len(batch))
                self.records += len(batch)
                self.size_bytes += len(content)

    async def _recover_uncertain_append(self) -> bool:
        """Check whether an append with an unknown outcome was stored, and if so mark it as copied.

        The checkpoint has the SHA-256 of each such batch. Return whether one of them is in the log.
        """
        intents_by_digest = {intent.digest: intent for intent in self._state.intents}
        if not intents_by_digest:
            return False
        remaining_count = max(
            count_offsets_from(intent.runs, 0) for intent in intents_by_digest.values()
        )
        digest = sha256()
        intent_and_end = None
        end = await self._destination.offset(self._topic_partition, "latest")
        async with aclosing(
            self._destination.read(self._topic_partition, self._state.end, end)
        ) as records:
            while remaining_count and (record := await anext(records, None)):
                remaining_count -= 1
                digest.update(
                    _encode_record(record.key, record.value, record.timestamp_ms, record.headers)
                )
                # One intent may be the beginning of another, so the longest match counts.
                if intent := intents_by_digest.get(digest.hexdigest()):
                    intent_and_end = intent, record.offset + 1
        if intent_and_end:
            self._mark_copied(*intent_and_end)
        return intent_and_end is not None

    def _mark_copied(self, intent: AppendIntent, destination_end_offset: int) -> None:
        previous_offset_ranges = self._state.last_runs
        self._state = replace(
            self._state,
            end=destination_end_offset,
            intents=(),
            last_runs=intent.runs,
            last_end=destination_end_offset,
            maps_from=previous_offset_ranges[-1][1] if previous_offset_ranges else 0,
        )
        self.advance_position(intent.runs[-1][1])

    def _skip_foreign_records(self, destination_end_offset: int) -> None:
        """Continue the import after records that another producer wrote to the destination partition.

        Raises CommandFailed unless the user gave `--allow-mixed`.
        """
        state = self._state
        if destination_end_offset < state.end:
            raise CommandFailed(
                f"{self._partition_label} ends at {destination_end_offset} here, but was copied up to {state.end}: it lost records,"
                " as by a forced recovery. Delete the topic here, and import it again"
            )
        if not self._tolerated_problems.allow_mixed:
            raise CommandFailed(
                f"somebody else wrote to {self._partition_label} here, from offset {state.end} on, and the"
                " source has more. --allow-mixed appends it after those records, out of order"
            )
        first_foreign_offset = state.end if state.foreign_from is None else state.foreign_from
        self._tolerated_problems.note(
            f"{self._partition_label} is mixed with others' records from offset {first_foreign_offset} on; no group is moved"
            " beyond that"
        )
        self._state = replace(
            state, end=destination_end_offset, intents=(), foreign_from=first_foreign_offset
        )

    def _skip_invalid_record(self, offset: int, error: BaseException) -> None:
        record_label = f"offset {offset} of {self._partition_label}"
        if not self._tolerated_problems.skip_invalid:
            raise CommandFailed(
                f"the record at {record_label} cannot be stored here ({error}); --skip-invalid leaves"
                " out such records, and names each"
            )
        self._tolerated_problems.note(f"skipped {record_label}: {error}")
        self.advance_position(offset + 1)
