"""Finds the queues that are affected by a change of the cluster's metadata, without asking each one.

Only the topics that have changed are looked at. Queues that read the same topic share one comparison
of its old and new description.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

from streamlog.queues.topic_access import TopicAccess


class Watched(Enum):
    """The subjects that can be watched besides topics: the ACLs, or any change at all."""

    POLICY = auto()
    EVERYTHING = auto()


Subject = str | int | Watched
"""Something to watch. A name stands for that topic's description, and an id for its deletion."""
Follower = Callable[[], None]

_STALE: Final = object()


@dataclass(slots=True)
class _Entry:
    seen: object
    """The value that all followers have seen, or _STALE if they may have seen different ones."""
    followers: dict[Follower, None] = field(default_factory=dict)


class MetadataWatch:
    """Notifies the queues of one coordinator when metadata that they depend on has changed."""

    def __init__(self, topic_access: TopicAccess) -> None:
        self._topic_access, self._view = topic_access, topic_access.view
        self._entries: dict[Subject, _Entry] = {}
        self._subjects: dict[Follower, dict[Subject, None]] = {}
        self._mark = self._view.topic_changes.mark

    def watch(self, follower: Follower, subjects: Iterable[Subject]) -> None:
        """Replace the subjects that a callback watches. Its owner has just read their current values."""
        self.forget(follower)
        self._subjects[follower] = dict.fromkeys(subjects)
        for subject in self._subjects[follower]:
            value = self._value_of(subject)
            entry = self._entries.setdefault(subject, _Entry(value))
            entry.followers[follower] = None
            if entry.seen is not value:
                entry.seen = _STALE

    def forget(self, follower: Follower) -> None:
        """Stop calling a callback."""
        for subject in self._subjects.pop(follower, ()):
            del (followers := self._entries[subject].followers)[follower]
            if not followers:
                del self._entries[subject]

    def notify(self) -> None:
        """Call each callback that watches a subject that has changed."""
        concerned: dict[Follower, None] = {}
        changes = self._view.topic_changes
        changed, self._mark = changes.since(self._mark), changes.mark
        subjects: Iterable[Subject] = self._entries
        if changed is not None:
            subjects = (*changed.values(), *changed, Watched.POLICY, Watched.EVERYTHING)
        for subject in filter(self._entries.__contains__, subjects):
            entry = self._entries[subject]
            seen, entry.seen = entry.seen, self._value_of(subject)
            if seen is not entry.seen and seen != entry.seen:
                concerned |= entry.followers
        for follower in concerned:
            follower()

    def _value_of(self, subject: Subject) -> object:
        if isinstance(subject, str):
            return self._view.topic(subject)
        if isinstance(subject, int):
            return self._topic_access.is_deleted(subject)
        return self._view.policy if subject is Watched.POLICY else object()
