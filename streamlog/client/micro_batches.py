"""Which offsets each micro-batch of a streaming engine reads; no I/O.

A stream's position is a split for each partition: from where the stream began there to where it has
got. The engine stores it before it runs a micro-batch. It holds the beginning because "latest" and
"earliest" are other offsets by the time that a first micro-batch is run again.

Invariant: what lies between two positions depends on these two alone.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from streamlog.client.splits import Split


def advance(position: Sequence[Split], logs: Sequence[Split], limit: int) -> list[Split]:
    """The next position: at most `limit` offsets further, shared evenly among the partitions that
    have some. `logs` is what there is to read; a new partition is read from its start."""
    known = _by_partition(position)
    behind = []
    for key, log in _by_partition(logs).items():
        read = known.get(key, replace(log, end=log.start))
        read = replace(read, end=max(read.end, log.start))
        behind.append((max(log.end - read.end, 0), read))
    following = []
    for index, (lag, read) in enumerate(sorted(behind)):
        step = min(lag, limit // (len(behind) - index))
        limit -= step
        following.append(replace(read, end=read.end + step))
    return sorted(following)


def between(start: Sequence[Split], end: Sequence[Split]) -> list[Split]:
    """What is read from one position to a later one."""
    known = _by_partition(start)
    return [
        replace(split, start=known[key].end) if key in known else split
        for key, split in _by_partition(end).items()
    ]


def losses(position: Sequence[Split], logs: Sequence[Split]) -> list[str]:
    """Why the stream can not go on from its position without a gap; empty when it can."""
    known, there = _by_partition(position), _by_partition(logs)
    topics = {key[:2] for key in known}
    found = [
        f"{read.topic}/{read.partition} was deleted, is of another cluster, or is named no more"
        for key, read in known.items()
        if key not in there
    ]
    for key, log in there.items():
        name, offset = f"{log.topic}/{log.partition}", known[key].end if key in known else 0
        if offset < log.start and key[:2] in topics:
            found.append(f"offsets {offset} to {log.start} of {name} were deleted unread")
        elif offset > log.end:
            found.append(f"{name} was read to offset {offset}, and ends at {log.end} now")
    return found


def _by_partition(splits: Iterable[Split]) -> dict[tuple[str, int, int], Split]:
    return {(split.cluster_id, split.topic_id, split.partition): split for split in splits}
