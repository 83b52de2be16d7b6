"""Keeps a producer's state per topic: a writer, or a buffer until the topic's metadata is loaded.

Invariant: a topic never has both, so buffered records are sent before later ones.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from streamlog.client.arguments import topic_name
from streamlog.client.connections.cluster_metadata import CachedTopic, ClusterMetadata
from streamlog.client.errors import ClientError
from streamlog.client.log import LOG
from streamlog.client.produce.accumulator import BatchAccumulator
from streamlog.client.produce.partition_queue import PartitionQueue
from streamlog.client.produce.topic_writer import TopicWriter
from streamlog.client.produce.unloaded_topic import UnloadedTopicBuffer
from streamlog.client.tasks import Tasks
from streamlog.client.transport import ClientClock

PLAUSIBLE_TIMESTAMP_MS_MIN: Final = 1_000_000_000_000
"""A timestamp below this (the year 2001) is probably in seconds, or 0. A topic with retention would
delete such a record at once.
"""


class TopicWriters:
    """Keeps a producer's `TopicWriter` for each topic, and loads the metadata of new topics."""

    def __init__(
        self,
        *,
        metadata: ClusterMetadata,
        accumulator: BatchAccumulator,
        clock: ClientClock,
        metadata_timeout_ms: float,
        make_writer: Callable[[CachedTopic], TopicWriter],
        lose: Callable[[int, ClientError], None],
        on_defect: Callable[[BaseException], None],
    ) -> None:
        """Create an empty set of topic writers for a producer.

        Args:
            metadata: The producer's cache of the cluster's metadata.
            accumulator: The producer's accumulator, which manages its batches and their memory.
            clock: The producer's clock.
            metadata_timeout_ms: How long a record waits for its topic's metadata.
            make_writer: Creates the writer of a topic whose metadata has been loaded.
            lose: Counts failed records that have no callback.
            on_defect: Receives an unexpected exception of a task that loads metadata.
        """
        self.known: dict[str, TopicWriter] = {}
        """The writers of the loaded topics, by name."""
        self._unloaded_topics: dict[str, UnloadedTopicBuffer] = {}
        self._metadata = metadata
        self._accumulator = accumulator
        self._clock = clock
        self._metadata_timeout_ms = metadata_timeout_ms
        self._make_writer = make_writer
        self._count_lost_records = lose
        self._tasks = Tasks(on_defect)
        self._warned_topics: dict[str, None] = {}
        """The topics for which a warning about implausible timestamps has been logged."""
        self._closed_error: ClientError | None = None

    def get_or_start_loading(self, topic: str) -> UnloadedTopicBuffer:
        """Return the buffer for a topic whose metadata is missing, and start to fetch that metadata.

        Raises TypeError or ValueError for an invalid name.
        """
        topic_buffer = self._unloaded_topics.get(topic_name(topic))
        if topic_buffer is None:
            topic_buffer = self._unloaded_topics[topic] = UnloadedTopicBuffer(
                topic,
                metadata=self._metadata,
                accumulator=self._accumulator,
                clock=self._clock,
                metadata_timeout_ms=self._metadata_timeout_ms,
                make_writer=self._make_writer,
                lose=self._count_lost_records,
                place_of=self._writer_or_buffer_for,
            )
            self._tasks.start(self._load_topic(topic_buffer))
        return topic_buffer

    @property
    def records_awaiting_metadata(self) -> int:
        """The number of records that are buffered until their topics' metadata arrives."""
        return sum(topic_buffer.records for topic_buffer in self._unloaded_topics.values())

    async def wait_for_buffered_records(self) -> None:
        """Wait until each record that now waits for its topic's metadata is in a batch or has failed."""
        for topic_buffer in list(self._unloaded_topics.values()):
            await topic_buffer.wait_for_buffered_records()

    def refuse_new_records(self, error: ClientError) -> None:
        """Make the writers of loaded topics refuse new records with this error."""
        self._closed_error = error
        for writer in self.known.values():
            writer.closed_error = error

    def fail(self, error: ClientError) -> None:
        """Refuse new records with `error`, and fail those that wait for their topic's metadata."""
        for topic_buffer in self._unloaded_topics.values():
            if topic_buffer.writer is not None:
                topic_buffer.writer.closed_error = error
            topic_buffer.fail_all(error)
        self.refuse_new_records(error)

    async def close(self, error: ClientError) -> None:
        """Stop fetching topics' metadata, and fail the records that wait for it with `error`."""
        await self._tasks.close()
        self.fail(error)

    def apply_new_metadata(self) -> list[PartitionQueue]:
        """Apply refreshed metadata to all topic writers.

        Return the `PartitionQueue`s of topics that were deleted and recreated. Their waiting batches must
        move to the new topic.
        """
        abandoned_queues: list[PartitionQueue] = []
        for writer in self._all_writers():
            cached_topic = self._metadata.known_topic(writer.topic)
            if cached_topic is not None and cached_topic.partitions:
                abandoned_queues += writer.bind(cached_topic)
        return abandoned_queues

    def on_batch_sealed(self, queue: PartitionQueue) -> None:
        """Notify the topic's writer of a completed batch, and check the batch's newest timestamp.

        Once per topic, warn if the timestamp seems to be in seconds, or is older than the retention.
        """
        writer = self.known.get(queue.topic)
        if writer is None and queue.topic in self._unloaded_topics:
            writer = self._unloaded_topics[queue.topic].writer
        if writer is None:
            return
        batch = queue.waiting[-1]
        writer.on_batch_sealed(queue, len(batch.content), self._clock.monotonic_ms())
        if queue.topic in self._warned_topics:
            return
        max_timestamp_ms = batch.max_timestamp_ms
        if 0 <= max_timestamp_ms < PLAUSIBLE_TIMESTAMP_MS_MIN:
            self._warned_topics[queue.topic] = None
            LOG.warning(
                "timestamps_look_like_seconds",
                extra={"topic": queue.topic, "timestamp_ms": max_timestamp_ms},
            )
        elif 0 < writer.retention_ms < self._clock.wall_ms() - max_timestamp_ms:
            self._warned_topics[queue.topic] = None
            LOG.warning(
                "records_expired_already",
                extra={
                    "topic": queue.topic,
                    "timestamp_ms": max_timestamp_ms,
                    "retention_ms": writer.retention_ms,
                },
            )

    def _all_writers(self) -> list[TopicWriter]:
        buffer_writers = (topic_buffer.writer for topic_buffer in self._unloaded_topics.values())
        return [*self.known.values(), *(writer for writer in buffer_writers if writer is not None)]

    def _writer_or_buffer_for(self, topic: str) -> TopicWriter | UnloadedTopicBuffer:
        """Return the topic's writer, or the buffer that takes its records until its metadata arrives.

        Raises ClientError if the producer is closed or has failed.
        """
        if self._closed_error is not None:
            raise self._closed_error
        return self.known.get(topic) or self.get_or_start_loading(topic)

    async def _load_topic(self, topic_buffer: UnloadedTopicBuffer) -> None:
        """Fetch a topic's metadata, and register its writer.

        If that fails, the topic is forgotten, so that its next record starts another attempt.
        """
        writer = await topic_buffer.load()
        del self._unloaded_topics[topic_buffer.name]
        if writer is not None:
            writer.closed_error = self._closed_error
            self.known[writer.topic] = writer
