"""Plans the offsets that each micro-batch of a streaming engine such as Spark reads, without I/O.

A "position" here is the progress of a streaming query: one split (offset range) per partition, from
where the query began to how far it has read. The engine stores the position before it runs a
micro-batch. The position includes the beginning, because "latest" and "earliest" mean other offsets
if the first micro-batch is run again.

Invariant: the records between two positions depend only on those two positions.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from streamlog.client.splits import Split


def plan_next_micro_batch(
    position: Sequence[Split], logs: Sequence[Split], limit: int
) -> list[Split]:
    """Return how far each partition will have been read after the next micro-batch.

    `position` says how far each has been read so far, and `logs` has the offset ranges that exist. The
    micro-batch gets at most `limit` offsets, shared evenly among the partitions that have unread ones.
    A new partition is read from its start.
    """
    previous_splits = _splits_by_partition(position)
    lags_and_splits = []
    for partition_key, available_split in _splits_by_partition(logs).items():
        read_split = previous_splits.get(
            partition_key, replace(available_split, end=available_split.start)
        )
        read_split = replace(read_split, end=max(read_split.end, available_split.start))
        lags_and_splits.append((max(available_split.end - read_split.end, 0), read_split))
    next_splits = []
    for index, (lag, read_split) in enumerate(sorted(lags_and_splits)):
        offset_count = min(lag, limit // (len(lags_and_splits) - index))
        limit -= offset_count
        next_splits.append(replace(read_split, end=read_split.end + offset_count))
    return sorted(next_splits)


def splits_between(start: Sequence[Split], end: Sequence[Split]) -> list[Split]:
    """Return the offset ranges that one micro-batch of a streaming query reads.

    `start` and `end` have the range of each partition that has been read before and after the
    micro-batch.
    """
    previous_splits = _splits_by_partition(start)
    return [
        replace(split, start=previous_splits[partition_key].end)
        if partition_key in previous_splits
        else split
        for partition_key, split in _splits_by_partition(end).items()
    ]


def describe_data_loss(position: Sequence[Split], logs: Sequence[Split]) -> list[str]:
    """Return a sentence for each partition that a streaming read cannot resume where it stopped.

    `position` says how far each partition has been read, and `logs` has the offset ranges that exist.
    """
    previous_splits = _splits_by_partition(position)
    available_splits_by_partition = _splits_by_partition(logs)
    previously_read_topics = {
        (read_split.cluster_id, read_split.topic_id) for read_split in previous_splits.values()
    }
    loss_messages = [
        f"{read_split.topic}/{read_split.partition} was deleted, is in another cluster, or is not selected now"
        for partition_key, read_split in previous_splits.items()
        if partition_key not in available_splits_by_partition
    ]
    for key, available_split in available_splits_by_partition.items():
        partition_name = f"{available_split.topic}/{available_split.partition}"
        offset = previous_splits[key].end if key in previous_splits else 0
        if (
            offset < available_split.start
            and (available_split.cluster_id, available_split.topic_id) in previously_read_topics
        ):
            loss_messages.append(
                f"offsets {offset} to {available_split.start} of {partition_name} were deleted unread"
            )
        elif offset > available_split.end:
            loss_messages.append(
                f"{partition_name} was read to offset {offset}, and ends at {available_split.end} now"
            )
    return loss_messages


def _splits_by_partition(splits: Iterable[Split]) -> dict[tuple[str, int, int], Split]:
    return {(split.cluster_id, split.topic_id, split.partition): split for split in splits}
