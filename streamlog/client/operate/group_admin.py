"""The methods of `Admin` that describe consumer groups and change their committed offsets.

Members, owners and committed offsets come from the consumer group's coordinator. The bounds of each
log and the age of its oldest unread record come from the partition's leader, a moment later. If a
leader does not answer soon, the lag of its partitions is unknown and the rest is still reported.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from streamlog.client.arguments import (
    OFFSET_MAX,
    check_text,
    checked_int,
    checked_partition_mapping,
    topic_partitions,
)
from streamlog.client.connections.backoff import RetryBudget
from streamlog.client.connections.cluster_metadata import CachedTopic, ClusterMetadata
from streamlog.client.connections.connection import fetch_all_pages
from streamlog.client.connections.offset_lookup import OffsetLookup, RecordAtOffset
from streamlog.client.errors import ClientError, PermissionDenied, TopicUnknown, local_error
from streamlog.client.groups.coordinator_calls import CoordinatorRouter
from streamlog.client.operate.group_views import (
    CommittedOffset,
    GroupDescription,
    GroupListing,
    GroupPartitionLag,
    GroupRebalance,
    TopicNamesById,
    finding_from_proto,
    group_listing_from_proto,
    group_phase_from_proto,
    member_from_proto,
)
from streamlog.client.operate.operations import fetch_live_nodes
from streamlog.client.operate.views import dataclass_from_proto
from streamlog.client.records import TopicPartition
from streamlog.model.errors import Reason
from streamlog.v1 import group_service_pb2 as pb

LAG_TIMEOUT_MS: Final = 3_000.0
"""How long `describe_group` waits for the partitions' leaders to report the lag."""
PAGE_SIZE: Final = 1_000
"""The number of consumer groups or offsets per page. A page must fit into one message, even with 4
KiB of metadata per offset.
"""


class GroupAdminMethods:
    """The methods of `Admin` that list, describe and delete consumer groups, and reset their offsets."""

    _metadata: ClusterMetadata
    _offset_lookup: OffsetLookup
    _coordinator_router: CoordinatorRouter

    # Descriptions.

    async def list_groups(self) -> list[GroupListing]:
        """List the consumer groups.

        Each node reports the consumer groups that it coordinates, and a node that does not answer
        is asked again. A consumer group whose coordinator is being elected is left out.

        Returns:
            A summary of each consumer group, sorted by name.
        """
        retry_budget = RetryBudget(
            self._metadata.environment, self._metadata.policy.total_timeout_ms
        )
        while True:
            live_nodes = await fetch_live_nodes(self._metadata)
            listings_or_errors = await asyncio.gather(
                *(self._list_groups_at_node(*node) for node in live_nodes.items()),
                return_exceptions=True,
            )
            failures = [
                node_listing
                for node_listing in listings_or_errors
                if isinstance(node_listing, BaseException)
            ]
            if not failures:
                break
            pause_ms = 0
            for failure in failures:
                if not isinstance(failure, ClientError) or not failure.retriable:
                    raise failure
                pause_ms = max(pause_ms, failure.retry_after_ms)
            if not await retry_budget.pause(pause_ms):
                raise failures[0]
        groups_by_name: dict[str, GroupListing] = {}
        for answer in listings_or_errors:
            assert isinstance(answer, list)
            for group in answer:
                previous_group = groups_by_name.get(group.name)
                # While a coordinator moves, two nodes may report the group. Prefer the newer epoch.
                if previous_group is None or group.epoch >= previous_group.epoch:
                    groups_by_name[group.name] = group
        return [groups_by_name[name] for name in sorted(groups_by_name)]

    async def describe_group(self, name: str, *, lag: bool = True) -> GroupDescription:
        """Describe a consumer group.

        At most 20,000 committed offsets are reported, and at most 1 MiB of their metadata.

        Args:
            name: The name of the consumer group.
            lag: If True (the default), also ask the partitions' leaders in order to compute the
                lag.

        Returns:
            Its members, committed offsets, lag, recent rebalances and problems.

        Raises:
            GroupUnknown: The consumer group does not exist.

        Example:
            ```python
            group = await admin.describe_group("billing")
            print(group.phase, len(group.members), group.lag_records)
            ```
        """
        check_text(name=name)
        response = await self._describe_at_coordinator(name)
        topic_names = TopicNamesById(response.topics)
        owners_by_partition: dict[TopicPartition, str] = {}
        for member in response.members:
            for partition in (*member.assigned, *member.revoking):
                owners_by_partition[topic_names.topic_partition(partition)] = member.member_id
        target_partitions = [
            topic_names.topic_partition(partition)
            for member in response.members
            for partition in member.target
        ]
        committed_offsets = {
            topic_names.topic_partition(group_offset): dataclass_from_proto(
                CommittedOffset, group_offset
            )
            for group_offset in response.offsets
        }
        unowned_partitions = topic_names.topic_partitions(response.unowned)
        all_partitions = sorted(
            {
                **dict.fromkeys([*owners_by_partition, *target_partitions, *unowned_partitions]),
                **committed_offsets,
            }
        )
        look_up = partial(self._oldest_unread_records, all_partitions, committed_offsets)
        oldest_unread_records = (
            await self._metadata.retry_if_topic_recreated(look_up) if lag else {}
        )
        now_unix_ms = self._metadata.environment.clock.wall_ms()
        return GroupDescription(
            response.summary.group,
            group_phase_from_proto(response.summary.phase),
            response.summary.group_epoch,
            response.summary.assignor,
            response.coordinator_node_id,
            response.coordinator_term,
            tuple(member_from_proto(member, topic_names) for member in response.members),
            tuple(
                _partition_lag(
                    topic_partition,
                    owners_by_partition.get(topic_partition, ""),
                    committed_offsets.get(topic_partition),
                    oldest_unread_records.get(topic_partition),
                    now_unix_ms,
                    self._metadata.known_topic(topic_partition.topic),
                )
                for topic_partition in all_partitions
            ),
            unowned_partitions,
            tuple(
                dataclass_from_proto(GroupRebalance, rebalance, epoch=rebalance.group_epoch)
                for rebalance in response.rebalances
            ),
            tuple(finding_from_proto(finding, topic_names) for finding in response.findings),
            response.empty_since_ms,
            response.summary.protocol_type,
        )

    async def group_offsets(self, name: str) -> dict[TopicPartition, CommittedOffset]:
        """Return all committed offsets of a consumer group.

        Args:
            name: The name of the consumer group.

        Returns:
            The committed offset of each partition, sorted by topic and number.

        Raises:
            GroupUnknown: The consumer group does not exist.
        """
        check_text(name=name)
        response = await self._describe_at_coordinator(name)
        topic_names = TopicNamesById(response.topics)
        offsets = await self._fetch_all_offsets(name)
        committed_offsets = {
            topic_names.topic_partition(group_offset): dataclass_from_proto(
                CommittedOffset, group_offset
            )
            for group_offset in offsets
        }
        return {
            topic_partition: committed_offsets[topic_partition]
            for topic_partition in sorted(committed_offsets)
        }

    # Changes.

    async def reset_group_offsets(
        self, name: str, offsets: Mapping[tuple[str, int], int], *, create: bool = False
    ) -> int:
        """Set the committed offsets of a consumer group, even while it has members.

        A member that owns one of the partitions loses it, and gets it again at the new offset. Its
        commits in between are refused. The call is not retried after an indefinite error, because
        others may have moved the offsets in the meantime.

        Args:
            name: The name of the consumer group.
            offsets: The offset of the next record to read, for each (topic, number) pair. It must
                be between the start and the end of the partition.
            create: If True, create the consumer group if it does not exist.

        Returns:
            The consumer group's epoch, or 0 if this call created it.

        Raises:
            GroupUnknown: The consumer group does not exist, and `create` is False.
            GroupInUse: It has members that use Kafka's classic protocol.
            OffsetOutOfRange: An offset is outside its partition.
            TopicUnknown: A topic does not exist.
            ValueError: A partition does not exist, or `offsets` is empty.

        Example:
            ```python
            starts = await admin.list_offsets([("orders", 0)], "earliest")
            offsets = {partition: start.offset for partition, start in starts.items()}
            await admin.reset_group_offsets("billing", offsets)
            ```
        """
        check_text(name=name)
        checked_offsets = {
            topic_partition: checked_int("offset", offset, -OFFSET_MAX, OFFSET_MAX)
            for topic_partition, offset in checked_partition_mapping("offsets", offsets).items()
        }
        partition_ids = await self._metadata.partition_ids(checked_offsets)
        if not partition_ids:
            raise ValueError("offsets is empty; give an offset for at least one partition")
        await self._check_offsets_in_range(partition_ids, checked_offsets)
        group_offsets = [
            pb.GroupOffset(
                topic_id=partition_ids[topic_partition][0],
                partition=topic_partition.partition,
                offset=offset,
            )
            for topic_partition, offset in checked_offsets.items()
        ]
        try:
            response = await self._coordinator_router.call(
                name,
                pb.ResetOffsetsRequest(group=name, offsets=group_offsets),
                pb.ResetOffsetsResponse,
                idempotent=False,
            )
        except ClientError as error:
            if not create or error.reason != Reason.UNKNOWN_GROUP.name:
                raise
            await self._coordinator_router.call(
                name,
                pb.CommitOffsetsRequest(group=name, offsets=group_offsets),
                pb.CommitOffsetsResponse,
                idempotent=False,
            )
            return 0
        return response.group_epoch

    async def delete_group_offsets(self, name: str, partitions: Sequence[tuple[str, int]]) -> int:
        """Delete some committed offsets of a consumer group.

        Args:
            name: The name of the consumer group.
            partitions: The partitions, as (topic, number) pairs.

        Returns:
            The number of offsets that were deleted.

        Raises:
            GroupUnknown: The consumer group does not exist.
            GroupInUse: A member subscribes to one of the topics.
            TopicUnknown: A topic does not exist.
            ValueError: A partition does not exist.
        """
        check_text(name=name)
        partition_ids = await self._metadata.partition_ids(topic_partitions(partitions))
        response = await self._coordinator_router.call(
            name,
            pb.DeleteOffsetsRequest(
                group=name,
                partitions=[
                    pb.GroupPartition(topic_id=topic_id, partition=partition)
                    for topic_id, partition in partition_ids.values()
                ],
            ),
            pb.DeleteOffsetsResponse,
            idempotent=False,
        )
        return response.deleted_count

    async def delete_group(self, name: str) -> int:
        """Delete a consumer group that has no members, with its committed offsets.

        Args:
            name: The name of the consumer group.

        Returns:
            The number of offsets that were deleted.

        Raises:
            GroupUnknown: The consumer group does not exist.
            GroupInUse: It has members.
        """
        check_text(name=name)
        response = await self._coordinator_router.call(
            name, pb.DeleteGroupRequest(group=name), pb.DeleteGroupResponse, idempotent=False
        )
        return response.deleted_count

    # Calls to the nodes.

    async def _list_groups_at_node(self, address: str, node_id: int) -> list[GroupListing]:
        request = pb.ListGroupsRequest(page_size=PAGE_SIZE)
        connection = self._metadata.connections.to(address)
        timeout_ms = self._metadata.policy.request_timeout_ms
        fetch_page = partial(connection.unary, request, pb.ListGroupsResponse, timeout_ms)
        pages = await fetch_all_pages(request, fetch_page)
        return [
            group_listing_from_proto(summary, node_id) for page in pages for summary in page.groups
        ]

    async def _describe_at_coordinator(self, name: str) -> pb.DescribeGroupResponse:
        return await self._coordinator_router.call(
            name, pb.DescribeGroupRequest(group=name), pb.DescribeGroupResponse, idempotent=True
        )

    async def _fetch_all_offsets(self, name: str) -> list[pb.GroupOffset]:
        request = pb.FetchOffsetsRequest(group=name, page_size=PAGE_SIZE)
        fetch_page = partial(self._coordinator_router.call, name, request, pb.FetchOffsetsResponse)
        return [
            offset for page in await fetch_all_pages(request, fetch_page) for offset in page.offsets
        ]

    async def _oldest_unread_records(
        self,
        partitions: Sequence[TopicPartition],
        committed_offsets: Mapping[TopicPartition, CommittedOffset],
    ) -> dict[TopicPartition, RecordAtOffset]:
        """Look up the record at the group's committed offset in each partition, to compute the lag.

        A partition whose leader does not answer in time is left out.
        """
        partitions_by_topic: dict[str, list[TopicPartition]] = {}
        for topic_partition in partitions:
            partitions_by_topic.setdefault(topic_partition.topic, []).append(topic_partition)
        partition_ids: dict[TopicPartition, tuple[int, int]] = {}
        for partitions_of_topic in partitions_by_topic.values():
            try:
                partition_ids |= await self._metadata.partition_ids(partitions_of_topic)
            except (TopicUnknown, PermissionDenied, ValueError):
                continue  # The topic is deleted, too new for this node, or denied to this user.
            except ClientError as error:
                if not error.retriable:
                    raise
        offsets = {
            topic_partition: committed_offsets[topic_partition].offset
            if topic_partition in committed_offsets
            else 0
            for topic_partition in partition_ids
        }
        return await self._offset_lookup.records_at(partition_ids, offsets, LAG_TIMEOUT_MS)

    async def _check_offsets_in_range(
        self,
        partition_ids: Mapping[TopicPartition, tuple[int, int]],
        offsets: Mapping[TopicPartition, int],
    ) -> None:
        starts = await self._offset_lookup.find_offsets(list(partition_ids.values()), "earliest")
        ends = await self._offset_lookup.find_offsets(list(partition_ids.values()), "latest")
        for topic_partition, offset, start, end in zip(
            partition_ids, offsets.values(), starts, ends, strict=True
        ):
            if not start.offset <= offset <= end.offset:
                raise local_error(
                    Reason.OFFSET_OUT_OF_RANGE,
                    f"offset {offset} of {topic_partition.topic}/{topic_partition.partition} is out of range:"
                    f" {start.offset} to {end.offset}",
                    metadata={
                        "topic": topic_partition.topic,
                        "partition": str(topic_partition.partition),
                        "log_start_offset": str(start.offset),
                        "high_watermark": str(end.offset),
                    },
                )


def _partition_lag(
    topic_partition: TopicPartition,
    member_id: str,
    committed_offset: CommittedOffset | None,
    oldest_unread_record: RecordAtOffset | None,
    wall_ms: int,
    topic: CachedTopic | None,
) -> GroupPartitionLag:
    lag_records: int | None = None
    lag_seconds: float | None = None
    if oldest_unread_record is not None and committed_offset is not None:
        lag_records = max(0, oldest_unread_record.end_offset - oldest_unread_record.offset)
        if oldest_unread_record.timestamp_ms is None:
            lag_records = 0
            lag_seconds = 0.0
        else:
            lag_seconds = max(0, wall_ms - oldest_unread_record.timestamp_ms) / 1_000
    return GroupPartitionLag(
        topic_partition.topic,
        topic_partition.partition,
        member_id,
        committed_offset,
        oldest_unread_record.start_offset if oldest_unread_record is not None else None,
        oldest_unread_record.end_offset if oldest_unread_record is not None else None,
        lag_records,
        lag_seconds,
        compacted=topic is not None and topic.compacted,
        has_holes=oldest_unread_record is not None and oldest_unread_record.has_holes,
        held_by_transaction=oldest_unread_record is not None
        and bool(lag_records)
        and oldest_unread_record.held_by_transaction,
    )
