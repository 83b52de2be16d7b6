"""Fetches a consumer group's committed offsets, and stores those of a non-member."""

from __future__ import annotations

from collections.abc import Sequence

from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.consume.starting import GroupStart
from streamlog.client.groups.commits import PendingCommit
from streamlog.client.groups.coordinator_calls import CoordinatorRouter
from streamlog.client.groups.options import OffsetAndMetadata
from streamlog.client.records import TopicPartition
from streamlog.v1 import group_service_pb2 as pb


class CommittedOffsetsClient:
    """Calls FetchOffsets and CommitOffsets for one consumer group."""

    def __init__(self, group: str, calls: CoordinatorRouter, metadata: ClusterMetadata) -> None:
        self._group = group
        self._calls = calls
        self._metadata = metadata

    async def of(
        self, partitions: Sequence[TopicPartition]
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Fetch the consumer group's committed offsets, leaving out the partitions that have none.

        Raises ClientError or ValueError.
        """
        return (await self._fetch_pages(partitions))[0]

    async def fetch_start_positions(
        self, partitions: Sequence[TopicPartition]
    ) -> dict[TopicPartition, GroupStart]:
        """Fetch where the consumer group resumes each partition: at its committed offset, or "earliest".

        "earliest" is for a partition that is younger than the group. Other partitions without a committed
        offset are left out.
        """
        committed_offsets, from_start_partitions = await self._fetch_pages(partitions)
        return {
            **dict.fromkeys(from_start_partitions, "earliest"),
            **{
                topic_partition: offset_and_metadata.offset
                for topic_partition, offset_and_metadata in committed_offsets.items()
            },
        }

    async def _fetch_pages(
        self, partitions: Sequence[TopicPartition]
    ) -> tuple[dict[TopicPartition, OffsetAndMetadata], list[TopicPartition]]:
        """Fetch the consumer group's committed offsets of these partitions, page by page.

        Also return the partitions that have no committed offset and are newer than the group, which must be
        read from their start.
        """
        partition_ids = await self._metadata.partition_ids(partitions)
        partitions_by_id = {
            partition_id: topic_partition for topic_partition, partition_id in partition_ids.items()
        }
        request = pb.FetchOffsetsRequest(
            group=self._group,
            partitions=[
                pb.GroupPartition(topic_id=topic_id, partition=partition)
                for topic_id, partition in partitions_by_id
            ],
            require_stable=True,
        )
        committed_offsets: dict[TopicPartition, OffsetAndMetadata] = {}
        from_start_partitions: list[TopicPartition] = []
        while partitions_by_id:
            page = await self._calls.call(self._group, request, pb.FetchOffsetsResponse)
            for group_offset in page.offsets:
                topic_partition = partitions_by_id[group_offset.topic_id, group_offset.partition]
                committed_offsets[topic_partition] = OffsetAndMetadata(
                    group_offset.offset, group_offset.metadata
                )
            from_start_partitions += [
                partitions_by_id[group_partition.topic_id, group_partition.partition]
                for group_partition in page.from_start
            ]
            if not page.next_page_token:
                break
            request.page_token = page.next_page_token
        return committed_offsets, from_start_partitions

    async def store(self, commit: PendingCommit) -> None:
        """Commit offsets without being a member of the consumer group. Raises ClientError.

        The coordinator accepts this only while the group has no members.
        """
        await self._calls.call(
            self._group,
            pb.CommitOffsetsRequest(group=self._group, offsets=commit.message()),
            pb.CommitOffsetsResponse,
        )
