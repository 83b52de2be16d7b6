"""A consumer that follows all partitions of one topic, and can wait until it has reached their ends.

Fetching runs in the background, and survives failovers and outages as any consumer does. It cannot
tell an idle topic from a dead cluster, so `read_to_end` asks the leaders, which confirm their ends with
a majority.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final

from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import (
    ClientError,
    OffsetOutOfRange,
    TopicUnknown,
    WrongUse,
    client_defect_error,
    copy_error,
    is_access_error,
    local_error,
)
from streamlog.client.records import ConsumerRecord, TopicPartition
from streamlog.client.tasks import Tasks
from streamlog.model.errors import Reason
from streamlog.v1.admin_service_pb2 import DescribeTopicRequest, DescribeTopicResponse

RECORDS_PER_YIELD: Final = 2_000
"""The number of records that are applied before other tasks run."""
LEADER_PROBE_MS: Final = 1_000
"""How often a reader that has not reached the ends asks whether the leaders are still there."""
RETRY_PAUSE_MS: Final = 100
"""The pause before a table retries a failed read, offset lookup or catch-up."""

OnRecords = Callable[[Sequence[ConsumerRecord], int], None]
"""Receives consecutive records of one partition, and the number of the topic's partitions."""


@dataclass(frozen=True, slots=True)
class TableTopicBounds:
    """The start and end offsets of each partition of a table's topic, from one lookup.

    The ends are exclusive.
    """

    lookup_started_ms: float
    """A time just before the lookup. Every record acknowledged by then is below its partition's end."""
    starts: dict[int, int]
    ends: dict[int, int]
    erasures: dict[int, int]
    """For each partition, a number that rises whenever its leader has finished erasing keys.

    It is 0 if there was no erasure, or while the newest one is not carried out. This is the field
    `finished_erasure` of log_service.proto.
    """


def is_temporary(error: ClientError) -> bool:
    """Return whether a table keeps retrying after this error. Permissions and logins can be restored."""
    return error.retriable or is_access_error(error)


class TopicReader(Consumer):
    """A consumer that follows a table's topic from its start, and passes raw records to a callback."""

    def __init__(
        self,
        topic: str,
        on_records: OnRecords,
        on_error: Callable[[], None],
        *,
        require_compaction: bool = False,
        topic_id: int | None = None,
        **settings: Any,
    ) -> None:
        """Prepare to pass a topic's records to `on_records`.

        `on_error` is called when reading fails in the background. `read_to_end` then raises that error.
        """
        super().__init__(below_start="earliest", **settings)
        self._source.skips_deserialization = (
            True  # The deserializers only say which schemas to wait for.
        )
        # The leader of an added partition may not know it yet. `_check_topic` notices a deletion.
        self._fetcher.is_assigned_by_group = True
        self._topic = topic
        self._on_records = on_records
        self._on_error = on_error
        self._require_compaction = require_compaction
        self._tasks = Tasks(lambda error: self._fail(client_defect_error("table", error)))
        self._stop_task: asyncio.Future[None] | None = None
        self._error: ClientError | None = None
        self._progress_made = asyncio.Event()
        self._next_offsets: dict[int, int] = {}
        """The offset of each partition's next record, unless a gap comes first."""
        self.now_ms = self._metadata.environment.session_clock.monotonic_ms
        self.topic_id = topic_id
        self.gap_count = 0
        """The number of times that the reader has stepped over offsets without a record."""
        self.erasures: dict[int, int] = {}
        """For each partition, the number of the newest erasure of keys that the table already reflects.

        If a leader reports a higher number, the table must read the topic again to drop the erased keys.
        """
        self.tombstone_retention_ms = math.inf
        """The topic's `delete.retention.ms` at the last lookup."""

    def start(self) -> None:
        """Begin to read in the background."""
        self._check_and_end_iteration()
        self._fetcher.start()
        self._tasks.start(self._follow_topic())

    async def stop(self) -> None:
        """Stop reading, and disconnect. The shutdown continues even if this call is cancelled."""
        self._stop_task = self._stop_task or asyncio.ensure_future(self._stop())
        await asyncio.shield(self._stop_task)

    async def _stop(self) -> None:
        await self._tasks.close()
        await self.close()

    async def read_to_end(self) -> TableTopicBounds:
        """Look up the partitions' end offsets, and wait until the callback has every earlier record.

        Raises ClientError, also if a leader is silent or refuses for the policy's total timeout.
        """
        bounds = await self._look_up_bounds()
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(LEADER_PROBE_MS / 1_000):
                    for partition, end_offset in bounds.ends.items():
                        while not self._has_read_to_offset(partition, end_offset):
                            self._progress_made.clear()
                            await self._progress_made.wait()
                return bounds
            await self._look_up_bounds()
            self._raise_if_fetches_keep_failing(bounds)

    def _raise_if_fetches_keep_failing(self, bounds: TableTopicBounds) -> None:
        now_ms = self._metadata.environment.clock.monotonic_ms()
        for partition, end_offset in bounds.ends.items():
            fetch_state = self._fetcher.state_of(TopicPartition(self._topic, partition))
            if (
                fetch_state is None
                or fetch_state.refusal is None
                or fetch_state.fetch_offset >= end_offset
            ):
                continue
            refused_since_ms, error = fetch_state.refusal
            if (
                error.retriable
                and now_ms - refused_since_ms >= self._metadata.policy.total_timeout_ms
            ):
                raise copy_error(error)

    def _has_read_to_offset(self, partition: int, end_offset: int) -> bool:
        self._raise_pending_error()
        position = self._source.position_of(TopicPartition(self._topic, partition))
        if position is None or position < end_offset:
            return False
        if position > self._next_offsets[partition]:
            self._next_offsets[partition] = position
            self.gap_count += 1
        return True

    async def _follow_topic(self) -> None:
        while True:
            try:
                await self._prepare_to_read()
                batch = self._source.take_batch(RECORDS_PER_YIELD)
                if batch is not None:
                    batch_end_offset = batch.records[-1].offset + 1
                    self.gap_count += batch_end_offset - self._next_offsets[batch.partition] > len(
                        batch.records
                    )
                    self._next_offsets[batch.partition] = batch_end_offset
                    self._on_records(batch.records, len(self._next_offsets))
            except ClientError as error:
                self._fail(error)
                if not is_temporary(error):
                    return
                await asyncio.sleep(RETRY_PAUSE_MS / 1_000)
            else:
                self._progress_made.set()  # Empty batches move a position too.
                await (self._fetcher.wait_for_arrival() if batch is None else asyncio.sleep(0))

    def _fail(self, error: ClientError) -> None:
        self._error = error
        self._progress_made.set()
        self._on_error()

    def _raise_pending_error(self) -> None:
        error = self._error
        self._error = None
        if error is not None:
            raise error

    # Offset lookups.

    async def _look_up_bounds(self) -> TableTopicBounds:
        """Look up each partition's start and end offsets.

        TopicUnknown is retried briefly, because a node may not know a new topic or partition yet.
        """
        deadline_ms = self.now_ms() + self._metadata.policy.unknown_topic_wait_ms
        attempt_count = 0
        while True:
            self._raise_pending_error()
            try:
                return await self._fetch_bounds()
            except TopicUnknown:
                attempt_count += 1
                if self.now_ms() >= deadline_ms and attempt_count > 1:
                    if not self._next_offsets:
                        raise
                    raise self._topic_deleted_error() from None
            await asyncio.sleep(RETRY_PAUSE_MS / 1_000)

    async def _fetch_bounds(self) -> TableTopicBounds:
        lookup_started_ms = self.now_ms()
        next_offsets = dict(self._next_offsets)
        partition_count = max(await self._check_topic(), len(next_offsets))
        partitions = [
            TopicPartition(self._topic, partition) for partition in range(partition_count)
        ]
        start_offsets = {
            topic_partition.partition: offset
            for topic_partition, offset in (await self.beginning_offsets(partitions)).items()
        }
        partition_ids = await self._metadata.partition_ids(partitions)
        latest_answers = await self._offset_lookup.list_offsets(
            list(partition_ids.values()), "latest"
        )
        end_offsets = {answer.partition: answer.offset for answer in latest_answers}
        erasure_numbers = {answer.partition: answer.finished_erasure for answer in latest_answers}
        if (await self._metadata.topic(self._topic)).topic_id != self.topic_id:
            raise self._topic_deleted_error()
        for partition, offset in next_offsets.items():
            if offset > end_offsets[partition]:
                raise self._records_lost_error(partition, offset, end_offsets[partition])
        if partition_count > len(next_offsets):
            self._next_offsets = start_offsets | self._next_offsets
            self.erasures = erasure_numbers | self.erasures
            self.assign(partitions, start="earliest")
        self._fetcher.wake()
        return TableTopicBounds(lookup_started_ms, start_offsets, end_offsets, erasure_numbers)

    async def _check_topic(self) -> int:
        """Return the topic's number of partitions. Raise if the topic was recreated.

        The first call also raises WrongUse if the topic must be compacted and is not.
        """
        if self.topic_id is None:
            self.topic_id = (await self._metadata.topic(self._topic)).topic_id
        answer = await self._metadata.call_any_node(
            DescribeTopicRequest(name=self._topic), DescribeTopicResponse, idempotent=True
        )
        if answer.topic.topic_id != self.topic_id:
            raise self._topic_deleted_error()
        config = {entry.key: entry.value for entry in answer.config}
        cleanup_policy = config.get("cleanup.policy", "delete")
        if self._require_compaction and "compact" not in cleanup_policy:
            raise WrongUse(
                f"topic {self._topic} is not compacted (cleanup.policy is {cleanup_policy}), so retention"
                " would delete keys from its table; set cleanup.policy=compact, or pass"
                " require_compaction=False"
            )
        self._require_compaction = False  # A later change of the policy does not end the table.
        self.tombstone_retention_ms = float(config.get("delete.retention.ms", math.inf))
        return len(answer.topic.partitions)

    def _topic_deleted_error(self) -> ClientError:
        return local_error(
            Reason.UNKNOWN_TOPIC,
            f"topic {self._topic} was deleted; if it has been created again, open a new table",
            {"topic": self._topic},
        )

    def _records_lost_error(self, partition: int, offset: int, end_offset: int) -> OffsetOutOfRange:
        return OffsetOutOfRange(
            f"the table has read {self._topic}/{partition} up to offset {offset}, but the partition"
            f" ends at {end_offset}, as after a forced recovery; open a new table",
            reason=Reason.OFFSET_OUT_OF_RANGE.name,
            code=Reason.OFFSET_OUT_OF_RANGE.info.code,
            metadata={
                "topic": self._topic,
                "partition": str(partition),
                "high_watermark": str(end_offset),
            },
        )
