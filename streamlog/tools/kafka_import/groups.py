"""Keeps a consumer group's committed offsets in step with the source, until its consumers switch
over.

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
from streamlog.tools.kafka_import.checkpoints import Destination
from streamlog.tools.kafka_import.partition_copy import PartitionCopy

RENEW_MS: Final = 3_600_000
"""The age at which a commit is repeated, so that it does not expire before the switch."""
COMMIT_OFFSETS_MAX: Final = 2_000
"""The most offsets per commit. Their metadata must fit into one request."""


class GroupState(StrEnum):
    """The state of the import of one consumer group. Each value is the text that the user reads."""

    MAPPED = "mapped"
    AHEAD = "ahead of the copy"
    SWITCHED = "in use here, left alone"
    INVALID_NAME = "left out: its name is not allowed here"


_BY_REASON: Final = {
    Reason.GROUP_NOT_EMPTY.name: GroupState.SWITCHED,
    Reason.INVALID_GROUP_NAME.name: GroupState.INVALID_NAME,
}


def _mark(offset: int, source_offset: int | str = "") -> str:
    """Return the metadata of an imported commit.

    It also names the destination offset, because some consumers commit the metadata that they
    found.
    """
    return f"{offset} imported from Kafka's {source_offset}"


async def map_group(
    here: Destination,
    group: str,
    committed: Mapping[TopicPartition, int],
    copies: Mapping[TopicPartition, PartitionCopy],
) -> GroupState:
    """Map the offsets that a consumer group committed at the source, and commit them. Raises
    ClientError.
    """
    wanted = {pair: min(offset, copies[pair].position) for pair, offset in committed.items()}
    try:
        known = await _imported(here, group, copies)
        if known is None:
            return GroupState.SWITCHED
        due = [pair for pair in wanted if not _is_current(known.get(pair), wanted[pair])]
        for first in range(0, len(due), COMMIT_OFFSETS_MAX):
            pairs = due[first : first + COMMIT_OFFSETS_MAX]
            commits: dict[tuple[str, int], OffsetAndMetadata] = {}
            for pair, start in (await here.admin.list_offsets(pairs, "earliest")).items():
                # Below the start, a consumer's reset policy might take it to the end.
                offset = max(start.offset, await copies[pair].mapped(wanted[pair]))
                commits[pair] = OffsetAndMetadata(offset, _mark(offset, wanted[pair]))
            async with here.client.consumer(group=group, auto_commit_ms=None) as consumer:
                if await _imported(here, group, copies) is None:  # Mapping can take long.
                    return GroupState.SWITCHED
                await consumer.commit(commits)
    except ClientError as error:
        if error.reason not in _BY_REASON:
            raise
        return _BY_REASON[error.reason]
    return GroupState.MAPPED if wanted == committed else GroupState.AHEAD


async def _imported(
    here: Destination, group: str, pairs: Mapping[TopicPartition, object]
) -> dict[TopicPartition, CommittedOffset] | None:
    """Return the consumer group's offsets at the destination, or None if it committed in `pairs`
    itself.
    """
    try:
        known = await here.admin.group_offsets(group)
    except GroupUnknown:
        return {}
    ours = (at.metadata.startswith(_mark(at.offset)) for pair, at in known.items() if pair in pairs)
    return known if all(ours) else None


def _is_current(at: CommittedOffset | None, source_offset: int) -> bool:
    return (
        at is not None
        and at.metadata == _mark(at.offset, source_offset)
        and time.time() * 1_000 - at.committed_at_ms < RENEW_MS
    )
