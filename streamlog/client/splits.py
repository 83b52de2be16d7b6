"""Splits: the parts of a reading, as plain values that other processes and machines can be sent.

A split holds no address and no connection: whoever reads it brings a client.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from streamlog.client.arguments import OFFSET_MAX, check_range, several
from streamlog.client.errors import rejected
from streamlog.model.errors import Reason


@dataclass(frozen=True, slots=True, order=True)
class Split:
    """Offsets of one partition from `start` to `end`, which is exclusive. It can be pickled.

    `topic_id` and `cluster_id` tell the topic from another one of the same name.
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


def divided(split: Split, max_records: int) -> list[Split]:
    """The same offsets in splits of at most so many; an empty split stays as it is."""
    return [
        replace(split, start=start, end=min(start + max_records, split.end))
        for start in range(split.start, split.end, max_records)
    ] or [split]


def check_same_topic(split: Split, topic_id: int, cluster_id: str) -> None:
    """Raises TopicUnknown unless the split is of the topic that has these ids."""
    if split.cluster_id != cluster_id:
        why = f"are of cluster {split.cluster_id}, and this is cluster {cluster_id}"
    elif split.topic_id != topic_id:
        why = "are of a topic that was deleted, and this is a new one of its name"
    else:
        return
    raise rejected(Reason.UNKNOWN_TOPIC, f"the offsets to read of {split.topic} {why}")


def checked_splits(splits: object) -> list[Split]:
    """From the argument of `Client.read_splits`, in the order of offsets. Raises TypeError."""
    given = [splits] if isinstance(splits, Split) else several("splits", splits)
    for split in given:
        if not isinstance(split, Split):
            raise TypeError(f"a split is {split!r}; give what client.read(…).splits() returns")
    return sorted(given)
