"""Checks of the topics that come from a backup."""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom


def restore_unfinished(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the topics that a restore has begun and not finished."""
    for topic in cluster_facts.topics:
        if topic.restore_in_progress:
            yield Symptom(
                f"topic {topic.name} is not completely restored",
                "If the restore is no longer running, repeat its command to continue it, or delete the topic."
                " Until then, retention frees none of its space.",
            )
