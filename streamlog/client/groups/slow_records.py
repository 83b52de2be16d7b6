"""Reports in each heartbeat which records the application is slow to finish.

Operators use this to learn which record a consumer hangs on. Only records that were still being
processed at two heartbeats in a row are reported, so a consumer that keeps up sends nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import islice
from typing import Final, Protocol, runtime_checkable

from streamlog.client.groups.member import OwnedPartition
from streamlog.client.records import TopicPartition
from streamlog.v1 import group_service_pb2 as pb

REPORTED_SLOW_PARTITIONS_MAX: Final = 32
"""The most partitions with slow records in one heartbeat. A coordinator keeps no more."""


@runtime_checkable
class UnfinishedRecordsSource(Protocol):
    """A part of the client that knows which records the application is working on."""

    def unfinished(self) -> Mapping[TopicPartition, range]:
        """Return each partition's first range of offsets that the application is still processing."""
        ...


class SlowRecordTracker:
    """Finds the records that the application was still processing at two heartbeats in a row."""

    def __init__(self) -> None:
        self._previous_unfinished: Mapping[TopicPartition, range] = {}

    def next(
        self, holder: object, owned: Mapping[TopicPartition, OwnedPartition]
    ) -> list[pb.HeldRecords]:
        """Return the offset ranges to report as slow in a heartbeat: those unfinished since the last one.

        `holder` is asked for its unfinished records. If it is no `UnfinishedRecordsSource`, the list is
        empty.
        """
        current_ranges = holder.unfinished() if isinstance(holder, UnfinishedRecordsSource) else {}
        previous_ranges = self._previous_unfinished
        self._previous_unfinished = current_ranges
        slow_ranges = (
            pb.HeldRecords(
                topic_id=owned[topic_partition].partition[0],
                partition=topic_partition.partition,
                start_offset=offsets.start,
                end_offset=offsets.stop,
            )
            for topic_partition, offsets in current_ranges.items()
            if previous_ranges.get(topic_partition) == offsets and topic_partition in owned
        )
        return list(islice(slow_ranges, REPORTED_SLOW_PARTITIONS_MAX))
