"""Copies a consumer group's committed offsets from Kafka, until its consumers switch to streamlog.

The metadata of each imported commit names both the source offset and the destination offset. A
commit without that metadata was made by the consumer group itself.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from streamlog.client import ClientError, GroupUnknown, OffsetAndMetadata, TopicPartition
from streamlog.client.operate.group_views import CommittedOffset
from streamlog.model.errors import Reason
from streamlog.tools.kafka_import.checkpoints import ImportDestination
from streamlog.tools.kafka_import.partition_copy import PartitionImport

RECOMMIT_AFTER_MS: Final = 3_600_000
"""The age at which an imported offset is committed again, so that it does not expire meanwhile.

The offset must last until the group's consumers switch from Kafka to streamlog.
"""
COMMIT_OFFSETS_MAX: Final = 2_000
"""The most offsets per commit. Their metadata must fit into one request."""


class GroupImportState(StrEnum):
    """The outcome of importing one consumer group's offsets. Each value is the text shown to the user."""

    MAPPED = "mapped"
    AHEAD = "ahead of the copy"
    SWITCHED = "in use here, left alone"
    INVALID_NAME = "left out: its name is not allowed here"


_STATE_BY_ERROR_REASON: Final = {
    Reason.GROUP_NOT_EMPTY.name: GroupImportState.SWITCHED,
    Reason.INVALID_GROUP_NAME.name: GroupImportState.INVALID_NAME,
}


def _import_marker_metadata(offset: int, source_offset: int | str = "") -> str:
    """Return the metadata string that marks a committed offset as written by the import.

    Besides the Kafka offset, it names the destination offset. Some consumers copy the metadata that
    they found into their own commits, and such a commit must not look imported.
    """
    return f"{offset} imported from Kafka's {source_offset}"


async def import_group_offsets(
    destination: ImportDestination,
    group: str,
    source_offsets: Mapping[TopicPartition, int],
    partition_imports: Mapping[TopicPartition, PartitionImport],
) -> GroupImportState:
    """Translate a consumer group's Kafka offsets to the destination's offsets, and commit them there.

    Raises ClientError.
    """
    capped_offsets = {
        partition: min(offset, partition_imports[partition].position)
        for partition, offset in source_offsets.items()
    }
    try:
        imported_offsets = await _imported_offsets(destination, group, partition_imports)
        if imported_offsets is None:
            return GroupImportState.SWITCHED
        partitions_to_commit = [
            partition
            for partition in capped_offsets
            if not _is_commit_current(imported_offsets.get(partition), capped_offsets[partition])
        ]
        for start_index in range(0, len(partitions_to_commit), COMMIT_OFFSETS_MAX):
            commit_partitions = partitions_to_commit[start_index : start_index + COMMIT_OFFSETS_MAX]
            commits: dict[tuple[str, int], OffsetAndMetadata] = {}
            for partition, earliest in (
                await destination.admin.list_offsets(commit_partitions, "earliest")
            ).items():
                # Below the start, a consumer's reset policy might take it to the end.
                offset = max(
                    earliest.offset,
                    await partition_imports[partition].map_offset(capped_offsets[partition]),
                )
                commits[partition] = OffsetAndMetadata(
                    offset, _import_marker_metadata(offset, capped_offsets[partition])
                )
            async with destination.client.consumer(group=group, auto_commit_ms=None) as consumer:
                if (
                    await _imported_offsets(destination, group, partition_imports) is None
                ):  # Mapping can take long.
                    return GroupImportState.SWITCHED
                await consumer.commit(commits)
    except ClientError as error:
        if error.reason not in _STATE_BY_ERROR_REASON:
            raise
        return _STATE_BY_ERROR_REASON[error.reason]
    return GroupImportState.MAPPED if capped_offsets == source_offsets else GroupImportState.AHEAD


async def _imported_offsets(
    destination: ImportDestination, group: str, partitions: Mapping[TopicPartition, object]
) -> dict[TopicPartition, CommittedOffset] | None:
    """Return the offsets that the import has committed for a consumer group at the destination.

    Return None if the group's own consumers have committed in any of these partitions.
    """
    try:
        committed_offsets = await destination.admin.group_offsets(group)
    except GroupUnknown:
        return {}
    import_marker_flags = (
        commit.metadata.startswith(_import_marker_metadata(commit.offset))
        for partition, commit in committed_offsets.items()
        if partition in partitions
    )
    return committed_offsets if all(import_marker_flags) else None


def _is_commit_current(commit: CommittedOffset | None, source_offset: int) -> bool:
    return (
        commit is not None
        and commit.metadata == _import_marker_metadata(commit.offset, source_offset)
        and time.time() * 1_000 - commit.committed_at_ms < RECOMMIT_AFTER_MS
    )
