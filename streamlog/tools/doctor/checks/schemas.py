"""Checks of the topics that validate their records against the schema registry."""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom


def subject_missing(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the topics that validate keys or values against a subject without versions."""
    for topic, part in cluster_facts.missing_subjects:
        subject = f"{topic}-{part}"
        yield Symptom(
            f"topic {topic} validates its {part}s, but the subject {subject} has no versions",
            f"Register a schema in the subject {subject}, or set the topic's"
            f" {part}.schema.validation to none.",
        )
