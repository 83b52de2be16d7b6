"""Converts the ids of a cluster and its topics to Kafka's `Uuid`. The results are never stored."""

from __future__ import annotations

import re
from base64 import urlsafe_b64decode, urlsafe_b64encode


def cluster_id_text(cluster_id: int) -> str:
    """Return a cluster id as Kafka shows it, in URL-safe base64. Native clients see it in hexadecimal."""
    return urlsafe_b64encode(cluster_id.to_bytes(16)).decode().rstrip("=")


def topic_uuid(cluster_id: int, topic_id: int) -> bytes:
    """Return a topic's Kafka UUID: eight bytes of the cluster's id, followed by the topic's id.

    The first bits are 01, so that no id is one that Kafka reserves, or begins with "-" in base64,
    which Kafka's tools would take for an option.
    """
    return (2**62 + cluster_id % 2**62).to_bytes(8) + topic_id.to_bytes(8)


def native_cluster_id(kafka_cluster_id: str, kafka_topic_uuid: bytes) -> str | None:
    """Convert a Kafka cluster id to streamlog's hexadecimal form, or return None for another system.

    `kafka_topic_uuid` is the id of any topic of the cluster. It reveals whether the cluster runs streamlog, whose
    topic UUIDs are derived from the cluster id.
    """
    if not re.fullmatch(r"[A-Za-z0-9_-]{22}", kafka_cluster_id):
        return None
    cluster_id_bytes = urlsafe_b64decode(kafka_cluster_id + "==")
    return (
        cluster_id_bytes.hex()
        if kafka_topic_uuid[:8] == topic_uuid(int.from_bytes(cluster_id_bytes), 0)[:8]
        else None
    )
