"""Topic ids in Kafka's form: eight bytes of the cluster's id, then the topic's. Nothing is stored.

The first bits are 01: no id is one that Kafka reserves, or begins with "-" in base64, which its tools
would take for an option.
"""

from __future__ import annotations

from typing import Final

from streamlog.cluster.metadata.state import Topic
from streamlog.cluster.view import ClusterView

NO_UUID: Final = bytes(16)


def uuid_of(view: ClusterView, topic_id: int) -> bytes:
    """Also of a topic that was deleted."""
    return (2**62 + view.cluster_id % 2**62).to_bytes(8) + topic_id.to_bytes(8)


def topic_id_of(view: ClusterView, uuid: bytes) -> int | None:
    """None: it is not of this cluster."""
    topic_id = int.from_bytes(uuid[8:])
    return topic_id if uuid == uuid_of(view, topic_id) else None


def topic_of(view: ClusterView, uuid: bytes) -> Topic | None:
    """None: this node knows no such topic."""
    topic_id = topic_id_of(view, uuid)
    return None if topic_id is None else view.topic_by_id(topic_id)
