"""Creates an internal topic, whose partitions are the logs of coordinators.

The first node that needs the topic creates it. If several try at once, one succeeds and the others
use its result. A topic with keys never gets more partitions, because that would separate them from
their state. Only snapshots delete segments, so the segment size follows the snapshot interval, and
retention by age or size is off.
"""

from __future__ import annotations

import asyncio
import zlib

from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.state import Topic
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.live import LiveSettings

UNLIMITED = "-1"
SEGMENT_BYTES_MIN = 16 << 10


def partition_of(key: str, partition_count: int) -> int:
    """Return the number of the partition that the key belongs to."""
    return zlib.crc32(key.encode()) % partition_count


class InternalTopic:
    """Finds an internal topic, and creates it on first use.

    The numbers of replicas and of partitions come from the creating node's settings for consumer
    groups. `partition_count` overrides the number of partitions. There are never more replicas than
    nodes.
    """

    def __init__(
        self, name: str, settings: LiveSettings, cluster: Cluster, partition_count: int = 0
    ) -> None:
        self.name = name
        self._partition_count = partition_count
        self._settings = settings
        self._cluster = cluster
        self._creation_lock = asyncio.Lock()

    @property
    def known_topic(self) -> Topic | None:
        """The topic, or None if this node's metadata does not have it."""
        return self._cluster.view.topic(self.name)

    async def get_or_create(self) -> Topic:
        """Return the topic, creating it if necessary.

        Raises StreamlogError with METADATA_OUTCOME_UNKNOWN or METADATA_UNAVAILABLE. The latter also
        means that there are too few nodes.
        """
        topic = self.known_topic
        if topic is not None:
            return topic
        async with self._creation_lock:
            return self.known_topic or await self._create_topic()

    async def partition_for(self, key: str) -> PartitionId:
        """Return the partition whose leader coordinates a key. Raises as `get_or_create`."""
        topic = await self.get_or_create()
        return topic.topic_id, partition_of(key, len(topic.partitions))

    async def grow_to(self, partition_count: int) -> Topic:
        """Add partitions until the topic has this many, and return it. Raises StreamlogError.

        Use this only for a topic whose partitions are not chosen by key.
        """
        if len((topic := await self.get_or_create()).partitions) >= partition_count:
            return topic
        operations = self._cluster.operations
        return await operations.add_partitions(self.name, partition_count=partition_count)

    async def find_existing(self) -> Topic | None:
        """Return the topic, or None if it did not exist when the call began. Raises as `get_or_create`."""
        if (topic := self.known_topic) is not None:
            return topic
        try:
            # This node's metadata may lag, and a trial creation makes the controllers decide.
            await self._cluster.create_topic(
                self.name, partition_count=1, replication_factor=1, validate_only=True
            )
        except StreamlogError as error:
            if error.reason is Reason.TOPIC_EXISTS:
                timeout_ms = self._settings.current.request_timeout_ms
                return await self._cluster.wait_for_topic(self.name, timeout_ms)
            if error.reason is not Reason.INVALID_REPLICATION_FACTOR:
                raise
        return None

    async def _create_topic(self) -> Topic:
        current_settings = self._settings.current
        host_count = self._cluster.view.host_count()
        try:
            await self._cluster.create_topic(
                self.name,
                partition_count=self._partition_count or current_settings.groups_partitions,
                replication_factor=min(current_settings.groups_replication_factor, host_count),
                overrides={
                    "retention.ms": UNLIMITED,
                    "retention.bytes": UNLIMITED,
                    "segment.bytes": str(max(current_settings.snapshot_bytes, SEGMENT_BYTES_MIN)),
                },
            )
        except StreamlogError as error:
            if error.reason is Reason.INVALID_REPLICATION_FACTOR:
                raise StreamlogError(
                    Reason.METADATA_UNAVAILABLE,
                    f"{self.name} cannot be created yet: {error.message}",
                    retry_after_ms=1_000,
                ) from error
            if error.reason is not Reason.TOPIC_EXISTS:
                raise
        return await self._cluster.wait_for_topic(self.name, current_settings.request_timeout_ms)
