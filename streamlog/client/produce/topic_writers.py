"""The topics that a producer sends to: the writers of those that are known, and where records wait
for the others.

Invariant: a topic is in one of the two at most, so that what waits goes first.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from streamlog.client.arguments import topic_name
from streamlog.client.connections.cluster_metadata import ClusterMetadata, TopicView
from streamlog.client.errors import ClientError
from streamlog.client.produce.accumulator import Accumulator
from streamlog.client.produce.partition_queue import PartitionQueue
from streamlog.client.produce.topic_writer import TopicWriter
from streamlog.client.produce.unloaded_topic import UnloadedTopic
from streamlog.client.tasks import Tasks
from streamlog.client.transport import Clock

_LOG = logging.getLogger("streamlog.client")

SECONDS_BELOW: Final = 1_000_000_000_000
"""As milliseconds this is in 2001, as seconds far in the future: a topic with retention deletes at
once what was given seconds, or 0."""


class TopicWriters:
    """One of a producer."""

    def __init__(
        self,
        *,
        metadata: ClusterMetadata,
        accumulator: Accumulator,
        clock: Clock,
        patience_ms: float,
        make_writer: Callable[[TopicView], TopicWriter],
        lose: Callable[[int, ClientError], None],
        on_defect: Callable[[BaseException], None],
    ) -> None:
        """Args:
        patience_ms: How long a record waits for the metadata of its topic.
        make_writer: Of a topic that became known.
        lose: Told of records that failed and have no callback.
        on_defect: Told of what nobody foresaw.
        """
        self.known: dict[str, TopicWriter] = {}
        """By name."""
        self._unloaded: dict[str, UnloadedTopic] = {}
        self._metadata = metadata
        self._accumulator = accumulator
        self._clock = clock
        self._patience_ms = patience_ms
        self._make_writer, self._lose = make_writer, lose
        self._tasks = Tasks(on_defect)
        self._warned: dict[str, None] = {}
        """Topics whose records have timestamps that can hardly be meant."""
        self._closed_error: ClientError | None = None

    def unloaded(self, topic: str) -> UnloadedTopic:
        """Where records of a topic wait that is not known yet. Raises TypeError, ValueError."""
        unloaded = self._unloaded.get(topic_name(topic))
        if unloaded is None:
            unloaded = self._unloaded[topic] = UnloadedTopic(
                topic,
                metadata=self._metadata,
                accumulator=self._accumulator,
                clock=self._clock,
                patience_ms=self._patience_ms,
                make_writer=self._make_writer,
                lose=self._lose,
                place_of=self._place_of,
            )
            self._tasks.start(self._load(unloaded))
        return unloaded

    @property
    def waiting_records(self) -> int:
        """Records whose topics are not known yet."""
        return sum(unloaded.records for unloaded in self._unloaded.values())

    async def settled(self) -> None:
        """Until what waits now was handed to its writer, or has failed."""
        for unloaded in list(self._unloaded.values()):
            await unloaded.settled()

    def refuse(self, error: ClientError) -> None:
        """Take no more records of known topics."""
        self._closed_error = error
        for writer in self.known.values():
            writer.closed_error = error

    def fail(self, error: ClientError) -> None:
        """Take no more records, and fail those that wait."""
        for unloaded in self._unloaded.values():
            if unloaded.writer is not None:
                unloaded.writer.closed_error = error
            unloaded.fail_all(error)
        self.refuse(error)

    async def close(self, error: ClientError) -> None:
        """End, failing what waits."""
        await self._tasks.close()
        self.fail(error)

    def on_metadata(self) -> list[PartitionQueue]:
        """Topics may have got more partitions, or be other ones of the same name; returns the queues
        of those that are gone."""
        abandoned: list[PartitionQueue] = []
        for writer in self._writers():
            view = self._metadata.known_topic(writer.topic)
            if view is not None and view.partitions:
                abandoned += writer.bind(view)
        return abandoned

    def batch_sealed(self, queue: PartitionQueue) -> None:
        """A batch is complete."""
        writer = self.known.get(queue.topic)
        if writer is None and queue.topic in self._unloaded:
            writer = self._unloaded[queue.topic].writer
        if writer is None:
            return
        batch = queue.waiting[-1]
        writer.batch_sealed(queue, len(batch.content), self._clock.monotonic_ms())
        if queue.topic in self._warned:
            return
        stamp_ms = batch.max_timestamp_ms
        if 0 <= stamp_ms < SECONDS_BELOW:
            self._warned[queue.topic] = None
            _LOG.warning(
                "timestamps_look_like_seconds",
                extra={"topic": queue.topic, "timestamp_ms": stamp_ms},
            )
        elif 0 < writer.retention_ms < self._clock.wall_ms() - stamp_ms:
            self._warned[queue.topic] = None
            _LOG.warning(
                "records_expired_already",
                extra={
                    "topic": queue.topic,
                    "timestamp_ms": stamp_ms,
                    "retention_ms": writer.retention_ms,
                },
            )

    def _writers(self) -> list[TopicWriter]:
        handed = (unloaded.writer for unloaded in self._unloaded.values())
        return [*self.known.values(), *(writer for writer in handed if writer is not None)]

    def _place_of(self, topic: str) -> TopicWriter | UnloadedTopic:
        """Where its next record goes. Raises ClientError when it takes none any more."""
        if self._closed_error is not None:
            raise self._closed_error
        return self.known.get(topic) or self.unloaded(topic)

    async def _load(self, topic: UnloadedTopic) -> None:
        """Until nothing waits for it any more; if it is not known then, the next record asks anew."""
        writer = await topic.load()
        del self._unloaded[topic.name]
        if writer is not None:
            writer.closed_error = self._closed_error
            self.known[writer.topic] = writer
