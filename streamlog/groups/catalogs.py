"""Presents the cluster's topics to the coordinators as a `TopicCatalog`.

Internal topics are omitted, because no consumer group reads them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from consumer_groups.types import PartitionSerial, TopicCatalog, TopicId, TopicView
from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.internal_topics import is_internal


def same_topics(one: TopicCatalog, other: TopicCatalog) -> bool:
    """Return whether the catalogs have the same topics, whatever their versions."""
    return one.by_name is other.by_name


class Catalogs:
    """Builds catalogs from the applied metadata, and reuses their contents until topics change."""

    def __init__(self, view: ClusterView) -> None:
        self._view = view
        self._topics: Mapping[int, Topic] = {}
        self._catalog = TopicCatalog.of(0, ())

    def current(self) -> TopicCatalog:
        """Return the current catalog. Its version is the applied offset of the metadata."""
        state = self._view.state
        version = int(self._view.metadata_offset)
        if state is None:
            return self._catalog
        next_serial = PartitionSerial(state.next_group_id)
        if state.topics is not self._topics:
            made = self._updated(state.topics)
            self._topics = state.topics
            if made.by_name != self._catalog.by_name:
                self._catalog = made
        if (self._catalog.version, self._catalog.next_serial) != (version, next_serial):
            self._catalog = replace(self._catalog, version=version, next_serial=next_serial)
        return self._catalog

    def _updated(self, topics: Mapping[int, Topic]) -> TopicCatalog:
        """Return a catalog of these topics, which reuses the entries of those that are unchanged."""
        before = self._topics
        views, serials = dict(self._catalog.by_id), dict(self._catalog.serials)
        for topic_id in [each for each in views if each not in topics]:
            del views[topic_id], serials[topic_id]
        for topic in [each for id_, each in topics.items() if before.get(id_) is not each]:
            if not is_internal(topic.name):
                topic_id = TopicId(topic.topic_id)
                views[topic_id] = TopicView(topic_id, topic.name, len(topic.partitions))
                serials[topic_id] = self._serials(topic)
        return TopicCatalog.of(0, views.values(), serials)

    def _serials(self, topic: Topic) -> Sequence[PartitionSerial]:
        """Return the partitions' Raft group ids, which increase, are unique and survive moves."""
        known = self._catalog.serials.get(TopicId(topic.topic_id), ())
        if len(known) == len(topic.partitions):
            return known
        return tuple(PartitionSerial(partition.group_id) for partition in topic.partitions)

    async def changed(self, since: TopicCatalog) -> TopicCatalog:
        """Wait until the topics differ from those of `since`, and return the new catalog."""
        while same_topics(catalog := self.current(), since):
            await self._view.changed()
        return catalog
