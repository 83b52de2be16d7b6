"""Finds topics by their ids in Kafka's form, which `streamlog.model.kafka_ids` defines."""

from __future__ import annotations

from typing import Final

from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView
from streamlog.model.kafka_ids import topic_uuid

NO_UUID: Final = bytes(16)


def kafka_topic_uuid(view: ClusterView, topic_id: int) -> bytes:
    """Return the 16-byte UUID by which Kafka clients know a topic. The topic need not exist any more."""
    return topic_uuid(view.cluster_id, topic_id)


def native_topic_id(view: ClusterView, uuid: bytes) -> int | None:
    """Convert a Kafka topic UUID to streamlog's numeric topic id. Return None for another cluster's."""
    topic_id = int.from_bytes(uuid[8:])
    return topic_id if uuid == kafka_topic_uuid(view, topic_id) else None


def topic_by_uuid(view: ClusterView, uuid: bytes) -> Topic | None:
    """Return the topic with this UUID, or None if this node does not know it."""
    topic_id = native_topic_id(view, uuid)
    return None if topic_id is None else view.topic_by_id(topic_id)
