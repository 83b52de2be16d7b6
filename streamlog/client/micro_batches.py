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
    known = _splits_by_partition(position)
    behind = []
    for key, log in _splits_by_partition(logs).items():
        read = known.get(key, replace(log, end=log.start))
        read = replace(read, end=max(read.end, log.start))
        behind.append((max(log.end - read.end, 0), read))
    following = []
    for index, (lag, read) in enumerate(sorted(behind)):
        step = min(lag, limit // (len(behind) - index))
        limit -= step
        following.append(replace(read, end=read.end + step))
    return sorted(following)


def splits_between(start: Sequence[Split], end: Sequence[Split]) -> list[Split]:
    """Return the offset ranges that a micro-batch reads to get from position `start` to `end`."""
    known = _splits_by_partition(start)
    return [
        replace(split, start=known[key].end) if key in known else split
        for key, split in _splits_by_partition(end).items()
    ]


def describe_data_loss(position: Sequence[Split], logs: Sequence[Split]) -> list[str]:
    """Return a sentence for each partition that a streaming read cannot resume where it stopped.

    `position` says how far each partition has been read, and `logs` has the offset ranges that exist.
    """
    known = _splits_by_partition(position)
    there = _splits_by_partition(logs)
    topics = {(read.cluster_id, read.topic_id) for read in known.values()}
    found = [
        f"{read.topic}/{read.partition} was deleted, is in another cluster, or is not selected now"
        for key, read in known.items()
        if key not in there
    ]
    for key, log in there.items():
        name = f"{log.topic}/{log.partition}"
        offset = known[key].end if key in known else 0
        if offset < log.start and (log.cluster_id, log.topic_id) in topics:
            found.append(f"offsets {offset} to {log.start} of {name} were deleted unread")
        elif offset > log.end:
            found.append(f"{name} was read to offset {offset}, and ends at {log.end} now")
    return found


def _splits_by_partition(splits: Iterable[Split]) -> dict[tuple[str, int, int], Split]:
    return {(split.cluster_id, split.topic_id, split.partition): split for split in splits}
