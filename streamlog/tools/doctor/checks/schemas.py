"""Checks of the topics that validate their records against the schema registry."""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom


def subject_missing(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the topics that validate keys or values against a subject without versions."""
    for topic, key_or_value in cluster_facts.missing_subjects:
        subject = f"{topic}-{key_or_value}"
        yield Symptom(
            f"topic {topic} validates its {key_or_value}s, but the subject {subject} has no versions",
            f"Register a schema in the subject {subject}, or set the topic's"
            f" {key_or_value}.schema.validation to none.",
        )
