"""Splits, which are offset ranges of single partitions that other processes can read in parallel.

A split is a plain value with no address and no connection, so its reader needs a client of its own.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from streamlog.client.arguments import OFFSET_MAX, check_range, checked_list
from streamlog.client.errors import local_error
from streamlog.model.errors import Reason


@dataclass(frozen=True, slots=True, order=True)
class Split:
    """A range of offsets in one partition. It can be pickled.

    `Reading.splits` creates splits, and `Client.read_splits` reads them.

    Attributes:
        topic: The name of the topic.
        partition: The number of the partition.
        start: The first offset of the range.
        end: The offset after the last one.
        topic_id: The id of the topic, which distinguishes it from a recreated one of the same name.
        cluster_id: The id of the cluster that has the topic.
    """

    topic: str
    partition: int
    start: int
    end: int
    topic_id: int
    cluster_id: str

    def __post_init__(self) -> None:
        check_range("start", self.start, 0, OFFSET_MAX)
        check_range("end", self.end, self.start, OFFSET_MAX)


def divide_split(split: Split, max_records: int) -> list[Split]:
    """Cut an offset range into ranges of at most `max_records` offsets. An empty one is kept."""
    return [
        replace(split, start=start, end=min(start + max_records, split.end))
        for start in range(split.start, split.end, max_records)
    ] or [split]


def check_same_topic(split: Split, topic_id: int, cluster_id: str) -> None:
    """Raise TopicUnknown unless the split belongs to the topic with these ids."""
    if split.cluster_id != cluster_id:
        problem = f"belong to cluster {split.cluster_id}, but this is cluster {cluster_id}"
    elif split.topic_id != topic_id:
        problem = "belong to a deleted topic that had the same name"
    else:
        return
    raise local_error(Reason.UNKNOWN_TOPIC, f"the requested offsets of {split.topic} {problem}")


def checked_splits(splits: object) -> list[Split]:
    """Validate the argument of `Client.read_splits`, and sort it. Raises TypeError."""
    split_list = [splits] if isinstance(splits, Split) else checked_list("splits", splits)
    for split in split_list:
        if not isinstance(split, Split):
            raise TypeError(f"a split is {split!r}; give what client.read(…).splits() returns")
    return sorted(split_list)
