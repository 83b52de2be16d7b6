"""Holds records, in order, for a topic whose metadata has not been loaded yet.

It accepts records as the topic's writer would, waits for the metadata, and passes them on. If the
topic stays unknown or the cluster does not answer, only this topic's records fail.

Invariant: each held record is sent or fails exactly once, in order, and no record overtakes it.
Invariant: held records count towards `buffer_bytes`.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Final

from streamlog.client.arguments import check_functions, checked_partition_number
from streamlog.client.callbacks import call_and_log_errors
from streamlog.client.connections.cluster_metadata import CachedTopic, ClusterMetadata
from streamlog.client.errors import ClientError, as_client_error, copy_error
from streamlog.client.produce.accumulator import BatchAccumulator
from streamlog.client.produce.marked_record import RecordWithIdOrExpiry
from streamlog.client.produce.partition_queue import DeliveryCallback
from streamlog.client.produce.record_encoder import (
    Headers,
    check_timestamp,
    copied_headers,
    encode_headers,
    encode_record,
    to_bytes,
    wrong_type_error,
)
from streamlog.client.produce.topic_writer import TopicWriter
from streamlog.client.transport import ClientClock
from streamlog.model.errors import Reason

RECORD_OVERHEAD_BYTES: Final = 256
"""The memory counted for a record that waits for its topic's metadata, in addition to its bytes."""
YIELD_EVERY_RECORDS: Final = 1_024


@dataclass(slots=True)
class _EntryAwaitingMetadata:
    """A record, or a call of `wait_for_writer`, that waits for its topic's metadata."""

    since_ms: float
    records: int
    size_bytes: int
    send: Callable[[TopicWriter], None]
    fail: Callable[[ClientError], None]
    ended: asyncio.Future[None] | None = None


class UnloadedTopicBuffer:
    """Buffers a producer's records for one topic, until the topic's metadata has been loaded."""

    def __init__(
        self,
        name: str,
        *,
        metadata: ClusterMetadata,
        accumulator: BatchAccumulator,
        clock: ClientClock,
        metadata_timeout_ms: float,
        make_writer: Callable[[CachedTopic], TopicWriter],
        lose: Callable[[int, ClientError], None],
        place_of: Callable[[str], TopicWriter | UnloadedTopicBuffer],
    ) -> None:
        """Create an empty buffer for the records of a topic whose metadata is not loaded yet.

        Args:
            name: The name of the topic.
            metadata: The producer's cache of the cluster's metadata.
            accumulator: The producer's accumulator, which manages its batches and their memory.
            clock: The producer's clock.
            metadata_timeout_ms: How long a record waits for a cluster that does not answer.
            make_writer: Creates the topic's writer once its metadata is loaded.
            lose: Counts failed records that have no callback.
            place_of: Returns the writer or the new buffer that takes the topic's records once this
                buffer accepts no more.
        """
        self.name = name
        self.writer: TopicWriter | None = None
        """The topic's writer, or None until its metadata is loaded. It gets the buffered records first."""
        self._has_ended = False
        """Whether loading has ended, so that this buffer accepts no more records."""
        self._make_writer = make_writer
        self._count_lost_records = lose
        self._writer_or_buffer_for = place_of
        self._metadata = metadata
        self._accumulator = accumulator
        self._clock = clock
        self._metadata_timeout_ms = metadata_timeout_ms
        self._waiting: deque[_EntryAwaitingMetadata] = deque()
        self._needed_partition_count = 1
        """The partition count that the held records need. Some nodes may not know new partitions yet."""

    @property
    def records(self) -> int:
        """The number of records that wait for the topic's metadata."""
        return sum(entry.records for entry in self._waiting)

    def send_nowait(
        self,
        value: bytes | None,
        key: bytes | None = None,
        *,
        timestamp_ms: int | datetime | None = None,
        headers: Headers | None = None,
        partition: int | None = None,
        on_delivery: DeliveryCallback | None = None,
    ) -> None:
        """Buffer a record until the topic's metadata arrives, for `TopicWriter.send_nowait`.

        Errors that depend on the metadata are reported later, as failed deliveries.
        """
        if not callable(on_delivery):
            check_functions(on_delivery=on_delivery)
        if headers is not None:
            headers = copied_headers(headers)
        now_ms = self._clock.wall_ms()
        timestamp_ms = now_ms if timestamp_ms is None else check_timestamp(timestamp_ms)
        if partition is not None:
            partition = checked_partition_number(partition)
            self._needed_partition_count = max(self._needed_partition_count, partition + 1)
        header_part = b"" if headers is None else encode_headers(headers)
        try:
            size_bytes = len(encode_record(key, value, b"", header_part))
        except TypeError:
            raise wrong_type_error(key, value) from None
        send = partial(
            TopicWriter.send_nowait,
            value=None if value is None else to_bytes(value),  # the caller may reuse its buffer
            key=None if key is None else to_bytes(key),
            timestamp_ms=timestamp_ms,
            headers=headers,
            partition=partition,
            on_delivery=on_delivery,
        )
        if self._has_ended:  # Loading ended while the caller waited for room.
            self._writer_or_buffer_for(self.name).send_nowait(**send.keywords)
            return
        self._buffer_record(size_bytes, send, on_delivery)

    def send_with_id_or_expiry(self, record: RecordWithIdOrExpiry) -> None:
        """Buffer a record with a deduplication id or an expiry until the topic's metadata arrives."""
        if self._has_ended:
            self._writer_or_buffer_for(self.name).send_with_id_or_expiry(record)
            return
        self._needed_partition_count = max(
            self._needed_partition_count, (record.partition or 0) + 1
        )
        self._buffer_record(
            record.size_bytes,
            lambda writer: writer.send_with_id_or_expiry(record),
            record.on_delivery,
        )

    def _buffer_record(
        self,
        size_bytes: int,
        send: Callable[[TopicWriter], None],
        on_delivery: DeliveryCallback | None,
    ) -> None:
        if size_bytes + RECORD_OVERHEAD_BYTES < self._accumulator.buffer_bytes:
            size_bytes += RECORD_OVERHEAD_BYTES
        self._accumulator.reserve_bytes(size_bytes)
        self._add_entry(1, size_bytes, send, partial(self._report_failure, on_delivery))

    async def wait_for_writer(self) -> TopicWriter:
        """Wait until the topic's writer has received all earlier records, and return the writer.

        Raises the errors of `ClusterMetadata.topic`.
        """
        future: asyncio.Future[TopicWriter] = asyncio.get_running_loop().create_future()
        self._add_entry(
            0, 0, partial(_set_result_if_pending, future), partial(_set_error_if_pending, future)
        )
        return await future

    async def wait_for_buffered_records(self) -> None:
        """Wait until each record that is buffered now has reached the topic's writer or has failed."""
        if self._waiting:
            last_entry = self._waiting[-1]
            if last_entry.ended is None:
                last_entry.ended = asyncio.get_running_loop().create_future()
            await asyncio.shield(last_entry.ended)

    def fail_all(self, error: ClientError) -> None:
        """Fail all records that wait for the topic's metadata, and buffer no more."""
        self._has_ended = True
        while self._waiting:
            self._fail_oldest_entry(error)

    async def load(self) -> TopicWriter | None:
        """Fetch the topic's metadata, create its writer, and pass the buffered records to the writer.

        The fetch is retried while any record or caller still waits. Return the writer, or None if they
        have all failed.
        """
        while self._waiting:
            try:
                cached_topic = await self._metadata.topic(
                    self.name,
                    partitions=self._needed_partition_count,
                    since_ms=self._waiting[0].since_ms,
                    timeout_ms=self._metadata_timeout_ms,
                )
                self.writer = self._make_writer(cached_topic)
            except ClientError as error:
                self._fail_timed_out(error)
            else:
                await self._hand_over(self.writer)
                self._has_ended = True
                return self.writer
        self._has_ended = True
        return None

    def _fail_timed_out(self, error: ClientError) -> None:
        """After a failed metadata request, fail the oldest record and any others that timed out."""
        allowed_wait_ms = self._metadata_timeout_ms if error.retriable else 0.0
        if error.reason == Reason.UNKNOWN_TOPIC.name:
            allowed_wait_ms = self._metadata.policy.unknown_topic_wait_ms
        accepted_cutoff_ms = max(
            self._waiting[0].since_ms, self._clock.monotonic_ms() - allowed_wait_ms
        )
        while self._waiting and self._waiting[0].since_ms <= accepted_cutoff_ms:
            self._fail_oldest_entry(error)

    async def _hand_over(self, writer: TopicWriter) -> None:
        handed_over_count = 0
        while self._waiting:
            entry = self._pop_entry()
            self._accumulator.give(entry.size_bytes)
            self._accumulator.replayed_record_accepted_ms = entry.since_ms
            try:
                entry.send(writer)
            except Exception as error:  # The partitioner failed, or an argument is invalid.
                entry.fail(as_client_error(error))
            finally:
                self._accumulator.replayed_record_accepted_ms = None
            handed_over_count += 1
            if not handed_over_count % YIELD_EVERY_RECORDS:
                await asyncio.sleep(0)

    def _add_entry(
        self,
        record_count: int,
        size_bytes: int,
        send: Callable[[TopicWriter], None],
        fail: Callable[[ClientError], None],
    ) -> None:
        now_ms = self._clock.monotonic_ms()
        self._waiting.append(_EntryAwaitingMetadata(now_ms, record_count, size_bytes, send, fail))

    def _fail_oldest_entry(self, error: ClientError) -> None:
        entry = self._pop_entry()
        self._accumulator.give(entry.size_bytes)
        entry.fail(error)

    def _pop_entry(self) -> _EntryAwaitingMetadata:
        entry = self._waiting.popleft()
        if entry.ended is not None and not entry.ended.done():
            entry.ended.set_result(None)
        return entry

    def _report_failure(self, on_delivery: DeliveryCallback | None, error: ClientError) -> None:
        if on_delivery is None:
            self._count_lost_records(1, error)
        else:
            call_and_log_errors(on_delivery, None, error)


def _set_result_if_pending(future: asyncio.Future[TopicWriter], writer: TopicWriter) -> None:
    if not future.done():
        future.set_result(writer)


def _set_error_if_pending(future: asyncio.Future[TopicWriter], error: ClientError) -> None:
    if not future.done():
        future.set_exception(copy_error(error))
