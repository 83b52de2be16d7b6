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


class WatchedSubject(Enum):
    """The cluster metadata that a queue can watch besides its topics: the ACLs, or everything."""

    POLICY = auto()
    EVERYTHING = auto()


Subject = str | int | WatchedSubject
"""A piece of cluster metadata that a queue can watch for changes.

A topic name stands for that topic's description, a topic id for whether the topic is deleted, and
a `WatchedSubject` for the ACLs or for everything.
"""
MetadataCallback = Callable[[], None]

_STALE: Final = object()


@dataclass(slots=True)
class _WatchedValue:
    """One watched piece of metadata, with its last seen value and the callbacks that watch it."""

    last_value: object
    """The value that all callbacks have seen, or _STALE if they may have seen different ones."""
    callbacks: dict[MetadataCallback, None] = field(default_factory=dict)


class MetadataWatch:
    """Notifies the queues of one coordinator when metadata that they depend on has changed."""

    def __init__(self, topic_access: TopicAccess) -> None:
        self._topic_access = topic_access
        self._view = topic_access.view
        self._watched_values: dict[Subject, _WatchedValue] = {}
        self._subjects_by_callback: dict[MetadataCallback, dict[Subject, None]] = {}
        self._seen_topic_change_count = self._view.topic_changes.change_count

    def watch(self, callback: MetadataCallback, subjects: Iterable[Subject]) -> None:
        """Set the topics and other metadata on whose change a callback is called.

        This replaces the callback's earlier subjects. The caller must just have read their current
        values.
        """
        self.unwatch(callback)
        self._subjects_by_callback[callback] = dict.fromkeys(subjects)
        for subject in self._subjects_by_callback[callback]:
            value = self._read_current_value(subject)
            watched_value = self._watched_values.setdefault(subject, _WatchedValue(value))
            watched_value.callbacks[callback] = None
            if watched_value.last_value is not value:
                watched_value.last_value = _STALE

    def unwatch(self, callback: MetadataCallback) -> None:
        """Stop notifying a callback of any change of the metadata."""
        for subject in self._subjects_by_callback.pop(callback, ()):
            del (callbacks := self._watched_values[subject].callbacks)[callback]
            if not callbacks:
                del self._watched_values[subject]

    def notify(self) -> None:
        """Call each callback that watches a subject that has changed."""
        due_callbacks: dict[MetadataCallback, None] = {}
        changes = self._view.topic_changes
        changed_topics = changes.changed_since(self._seen_topic_change_count)
        self._seen_topic_change_count = changes.change_count
        subjects: Iterable[Subject] = self._watched_values
        if changed_topics is not None:
            subjects = (
                *changed_topics.values(),
                *changed_topics,
                WatchedSubject.POLICY,
                WatchedSubject.EVERYTHING,
            )
        for subject in filter(self._watched_values.__contains__, subjects):
            watched_value = self._watched_values[subject]
            previous_value = watched_value.last_value
            watched_value.last_value = self._read_current_value(subject)
            if (
                previous_value is not watched_value.last_value
                and previous_value != watched_value.last_value
            ):
                due_callbacks |= watched_value.callbacks
        for callback in due_callbacks:
            callback()

    def _read_current_value(self, subject: Subject) -> object:
        if isinstance(subject, str):
            return self._view.topic(subject)
        if isinstance(subject, int):
            return self._topic_access.is_deleted(subject)
        return self._view.policy if subject is WatchedSubject.POLICY else object()
