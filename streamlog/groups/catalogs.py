"""Presents the cluster's topics to the coordinators as a `TopicCatalog`.

Internal topics are omitted, because no consumer group reads them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from consumer_groups.types import PartitionSerial, TopicCatalog, TopicId, TopicView
from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.internal_topics import is_internal


def have_same_topics(catalog: TopicCatalog, other_catalog: TopicCatalog) -> bool:
    """Return whether the catalogs have the same topics, whatever their versions."""
    return catalog.by_name is other_catalog.by_name


def _to_topic_view(topic: Topic | None) -> TopicView | None:
    if topic is None or is_internal(topic.name):
        return None
    return TopicView(TopicId(topic.topic_id), topic.name, len(topic.partitions))


def _partition_creation_serials(topic: Topic) -> Sequence[PartitionSerial]:
    """Return a serial number for each partition of the topic, which shows the order of creation.

    Raft group ids serve for that, because they increase, are unique and survive moves.
    """
    return tuple(PartitionSerial(partition.group_id) for partition in topic.partitions)


class TopicCatalogCache:
    """Gives group coordinators the cluster's topics as a `TopicCatalog`, rebuilt only on a change."""

    def __init__(self, view: ClusterView) -> None:
        self._view = view
        self._seen_change_count = 0
        self._catalog = TopicCatalog.of(0, ())

    def current(self) -> TopicCatalog:
        """Return the cluster's current topics. The catalog's version is the applied metadata offset."""
        state = self._view.state
        version = int(self._view.metadata_offset)
        if state is None:
            return self._catalog
        next_partition_serial = PartitionSerial(state.next_group_id)
        if self._seen_change_count != (topic_changes := self._view.topic_changes).change_count:
            changed_topic_ids = topic_changes.changed_since(self._seen_change_count)
            self._seen_change_count = topic_changes.change_count
            topic_ids = (
                {*self._catalog.by_id, *state.topics}
                if changed_topic_ids is None
                else changed_topic_ids
            )
            self._catalog = self._with_topics_updated(state.topics, map(TopicId, sorted(topic_ids)))
        if (self._catalog.version, self._catalog.next_serial) != (version, next_partition_serial):
            self._catalog = replace(
                self._catalog, version=version, next_serial=next_partition_serial
            )
        return self._catalog

    def _with_topics_updated(
        self, topics: Mapping[int, Topic], topic_ids: Iterable[TopicId]
    ) -> TopicCatalog:
        """Return the catalog with the entries for `topic_ids` refreshed from the metadata's `topics`.

        If nothing differs, the same object is returned. The ids must ascend, so that a deleted topic
        gives up its name before a newer topic takes it.
        """
        catalog = self._catalog
        topic_views = {topic_id: _to_topic_view(topics.get(topic_id)) for topic_id in topic_ids}
        changed_views = {
            topic_id: view
            for topic_id, view in topic_views.items()
            if view != catalog.by_id.get(topic_id)
        }
        if not changed_views:
            return catalog
        views_by_name = dict(catalog.by_name)
        views_by_id = dict(catalog.by_id)
        partition_serials_by_topic = dict(catalog.serials)
        for topic_id, view in changed_views.items():
            if view is None:
                del (
                    views_by_name[views_by_id.pop(topic_id).name],
                    partition_serials_by_topic[topic_id],
                )
            else:
                views_by_name[view.name] = views_by_id[topic_id] = view
                partition_serials_by_topic[topic_id] = _partition_creation_serials(topics[topic_id])
        return TopicCatalog(0, views_by_name, views_by_id, partition_serials_by_topic)

    async def wait_for_change(self, old_catalog: TopicCatalog) -> TopicCatalog:
        """Wait until the topics differ from those of `old_catalog`, and return the new catalog."""
        while have_same_topics(catalog := self.current(), old_catalog):
            await self._view.wait_for_change()
        return catalog
