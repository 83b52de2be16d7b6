"""Plans the offsets that each micro-batch of a streaming engine reads. It does no I/O.

A stream's position has one split per partition, from where the stream began to how far it has read.
The engine stores the position before it runs a micro-batch. The position includes the beginning,
because "latest" and "earliest" mean other offsets if the first micro-batch is run again.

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
    for key, log in _splits_by_partition(logs).items():
        read_split = previous_splits.get(key, replace(log, end=log.start))
        read_split = replace(read_split, end=max(read_split.end, log.start))
        lags_and_splits.append((max(log.end - read_split.end, 0), read_split))
    next_splits = []
    for index, (lag, read_split) in enumerate(sorted(lags_and_splits)):
        offset_count = min(lag, limit // (len(lags_and_splits) - index))
        limit -= offset_count
        next_splits.append(replace(read_split, end=read_split.end + offset_count))
    return sorted(next_splits)


def splits_between(start: Sequence[Split], end: Sequence[Split]) -> list[Split]:
    """Return the offset ranges that a micro-batch reads to get from position `start` to `end`."""
    previous_splits = _splits_by_partition(start)
    return [
        replace(split, start=previous_splits[key].end) if key in previous_splits else split
        for key, split in _splits_by_partition(end).items()
    ]


def describe_data_loss(position: Sequence[Split], logs: Sequence[Split]) -> list[str]:
    """Return a sentence for each partition that a streaming read cannot resume where it stopped.

    `position` says how far each partition has been read, and `logs` has the offset ranges that exist.
    """
    previous_splits = _splits_by_partition(position)
    existing_logs = _splits_by_partition(logs)
    topics = {
        (read_split.cluster_id, read_split.topic_id) for read_split in previous_splits.values()
    }
    loss_messages = [
        f"{read_split.topic}/{read_split.partition} was deleted, is in another cluster, or is not selected now"
        for key, read_split in previous_splits.items()
        if key not in existing_logs
    ]
    for key, log in existing_logs.items():
        name = f"{log.topic}/{log.partition}"
        offset = previous_splits[key].end if key in previous_splits else 0
        if offset < log.start and (log.cluster_id, log.topic_id) in topics:
            loss_messages.append(f"offsets {offset} to {log.start} of {name} were deleted unread")
        elif offset > log.end:
            loss_messages.append(f"{name} was read to offset {offset}, and ends at {log.end} now")
    return loss_messages


def _splits_by_partition(splits: Iterable[Split]) -> dict[tuple[str, int, int], Split]:
    return {(split.cluster_id, split.topic_id, split.partition): split for split in splits}
