"""Remembers which topics have changed lately, so that nobody has to compare all of them."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import islice
from typing import Final

from streamlog.cluster.metadata.records import Record, topics_changed_by
from streamlog.cluster.metadata.state import MetadataState

CHANGES_MAX: Final = 1_024
"""The number of changes that are remembered. A reader that has missed more looks at all topics."""


class TopicChanges:
    """The latest changes of topics on one node.

    A reader remembers `TopicChanges.mark`, and later passes it to `TopicChanges.since`.
    """

    def __init__(self) -> None:
        self._newest_first: deque[tuple[int, str]] = deque(maxlen=CHANGES_MAX)
        self.mark = 0
        """The number of changes so far."""

    def since(self, mark: int) -> dict[int, str] | None:
        """Return the names, by id, of the topics created, changed or deleted after the given count.

        Return None if that is not known, in which case any topic may have changed. The name is empty
        if the topic was deleted before anyone on this node could see it.
        """
        if self.mark - mark > len(self._newest_first):
            return None
        return dict(islice(self._newest_first, self.mark - mark))

    def add(self, records: Iterable[Record], before: MetadataState, after: MetadataState) -> None:
        """Remember which topics the records changed. They led from the state `before` to `after`."""
        for topic_id in dict.fromkeys(each for one in records for each in topics_changed_by(one)):
            topic = after.topics.get(topic_id) or before.topics.get(topic_id)
            self._newest_first.appendleft((topic_id, topic.name if topic else ""))
            self.mark += 1

    def add_unknown(self) -> None:
        """Record that any topic may have changed, for example because a snapshot was loaded."""
        self._newest_first.clear()
        self.mark += 1
