"""Serves TrimPartitions, which deletes the records below an offset at an operator's request.

As with retention, the leader moves the log's start with a control entry that every replica applies.
The response is sent when that entry is committed. Below cluster version 9, the batch that contains
the offset stays whole.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial

from replication.types import Offset
from streamlog.cluster.view import ClusterView
from streamlog.model.cluster_version import VERSION_WITH_COMPACTION
from streamlog.model.errors import StreamlogError
from streamlog.model.internal_topics import check_not_internal
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.partitions import LocalPartitions
from streamlog.partitions.per_partition import answer_each_in_order, answer_from_local_leader
from streamlog.serving.error_mapping import to_proto
from streamlog.v1 import log_service_pb2

Trim = log_service_pb2.PartitionTrim
Trimmed = log_service_pb2.PartitionTrimmed

_LOG = logging.getLogger(__name__)


async def trim_partitions(
    partitions: LocalPartitions,
    view: ClusterView,
    request: log_service_pb2.TrimPartitionsRequest,
    timeout_ms: int,
) -> log_service_pb2.TrimPartitionsResponse:
    """Delete each listed partition's records before an offset. Partitions fail independently.

    Raises INVALID_REQUEST if the request lists no partitions or too many.
    """

    async def trim_if_leader(trim: Trim) -> Trimmed:
        empty_result = Trimmed(topic_id=trim.topic_id, partition=trim.partition)
        topic = view.topic_by_id(trim.topic_id)
        try:
            if topic is not None:
                check_not_internal(topic.name)
        except StreamlogError as error:
            empty_result.error.CopyFrom(to_proto(error))
            return empty_result
        is_exact = view.has_cluster_version(VERSION_WITH_COMPACTION)
        return await answer_from_local_leader(
            partitions,
            empty_result,
            partial(_trim_partition, trim.before_offset, is_exact, timeout_ms / 1_000),
        )

    results = await answer_each_in_order("trims", request.trims, trim_if_leader)
    return log_service_pb2.TrimPartitionsResponse(results=results)


async def _trim_partition(
    before_offset: int, is_exact: bool, timeout_s: float, partition: LocalPartition, result: Trimmed
) -> None:
    old_start_offset = partition.start
    async with asyncio.timeout(timeout_s):
        result.start_offset = new_start_offset = await partition.trim(
            Offset(before_offset), is_exact=is_exact
        )
    if new_start_offset > old_start_offset:
        _LOG.info(
            "log_trimmed",
            extra={
                "group": partition.group.creation.group_id,
                "partition": partition.number,
                "from": old_start_offset,
                "to": new_start_offset,
            },
        )
