"""Remembers which topics have changed lately, so that nobody has to compare all of them."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from itertools import islice
from typing import Final

from streamlog.cluster.metadata.records import Record, topics_changed_by
from streamlog.cluster.metadata.state import MetadataState

CHANGES_MAX: Final = 1_024
"""The number of topic changes that are remembered.

A caller of `changed_since` that has missed more must examine all topics.
"""


class TopicChanges:
    """A bounded list of the topics that recently changed in this node's metadata.

    A reader remembers `change_count`, and later passes it to `changed_since`.
    """

    def __init__(self) -> None:
        self._recent_changes: deque[tuple[int, str]] = deque(maxlen=CHANGES_MAX)
        self.change_count = 0
        """The number of changes so far."""

    def changed_since(self, seen_count: int) -> dict[int, str] | None:
        """Return {id: name} of the topics that changed since `change_count` was `seen_count`.

        Creations and deletions count as changes. Return None if the list no longer goes back that far, so
        that any topic may have changed. A name is empty if the topic was deleted before anyone on this
        node could see it.
        """
        if self.change_count - seen_count > len(self._recent_changes):
            return None
        return dict(islice(self._recent_changes, self.change_count - seen_count))

    def record_changes(
        self, records: Iterable[Record], old_state: MetadataState, new_state: MetadataState
    ) -> None:
        """Remember the topics that these metadata records changed.

        `old_state` and `new_state` are the metadata before and after the records, and supply the topics' names.
        """
        for topic_id in dict.fromkeys(
            topic_id for record in records for topic_id in topics_changed_by(record)
        ):
            topic = new_state.topics.get(topic_id) or old_state.topics.get(topic_id)
            self._recent_changes.appendleft((topic_id, topic.name if topic else ""))
            self.change_count += 1

    def mark_all_changed(self) -> None:
        """Record that any topic may have changed, for example because a snapshot was loaded."""
        self._recent_changes.clear()
        self.change_count += 1
