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

    async def of(self, pairs: Sequence[TopicPartition]) -> dict[TopicPartition, OffsetAndMetadata]:
        """Fetch the consumer group's committed offsets, leaving out the partitions that have none.

        Raises ClientError or ValueError.
        """
        return (await self._fetch_pages(pairs))[0]

    async def fetch_start_positions(
        self, pairs: Sequence[TopicPartition]
    ) -> dict[TopicPartition, GroupStart]:
        """Fetch where the consumer group resumes each partition: at its committed offset, or "earliest".

        "earliest" is for a partition that is younger than the group. Other partitions without a committed
        offset are left out.
        """
        found, from_start = await self._fetch_pages(pairs)
        return {
            **dict.fromkeys(from_start, "earliest"),
            **{pair: at.offset for pair, at in found.items()},
        }

    async def _fetch_pages(
        self, pairs: Sequence[TopicPartition]
    ) -> tuple[dict[TopicPartition, OffsetAndMetadata], list[TopicPartition]]:
        """Return the committed offsets, and the partitions that must be read from their start."""
        ids = await self._metadata.partition_ids(pairs)
        names = {partition_id: pair for pair, partition_id in ids.items()}
        request = pb.FetchOffsetsRequest(
            group=self._group,
            partitions=[
                pb.GroupPartition(topic_id=topic_id, partition=number) for topic_id, number in names
            ],
            require_stable=True,
        )
        found: dict[TopicPartition, OffsetAndMetadata] = {}
        from_start: list[TopicPartition] = []
        while names:
            page = await self._calls.call(self._group, request, pb.FetchOffsetsResponse)
            for at in page.offsets:
                pair = names[at.topic_id, at.partition]
                found[pair] = OffsetAndMetadata(at.offset, at.metadata)
            from_start += [names[at.topic_id, at.partition] for at in page.from_start]
            if not page.next_page_token:
                break
            request.page_token = page.next_page_token
        return found, from_start

    async def store(self, commit: PendingCommit) -> None:
        """Commit offsets without being a member of the consumer group. Raises ClientError.

        The coordinator accepts this only while the group has no members.
        """
        await self._calls.call(
            self._group,
            pb.CommitOffsetsRequest(group=self._group, offsets=commit.message()),
            pb.CommitOffsetsResponse,
        )
