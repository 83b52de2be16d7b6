"""Compares a file's layout with a cluster, and orders the steps that make the cluster match.

Topics come before the queues that use them, and are deleted after them. ACLs and quotas come last,
so that all other steps run with the permissions under which they were validated.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from functools import partial

from streamlog.client import Admin
from streamlog.tools.cluster_file.access import access_steps
from streamlog.tools.cluster_file.changes import LayoutChange, PlanStep
from streamlog.tools.cluster_file.layout import (
    MANAGED_PREFIXES,
    ClusterLayout,
    read_layout,
    section_of,
)
from streamlog.tools.cluster_file.queues import implied_topics, queue_step
from streamlog.tools.cluster_file.topics import topic_steps


@dataclass(frozen=True, slots=True)
class LayoutPlan:
    """The steps that make a cluster match a file."""

    steps: list[PlanStep]
    kept: dict[str, list[str]]
    """For each section of the file, the names that only the cluster has and that will not be deleted."""

    @property
    def changes(self) -> list[LayoutChange]:
        """The changes of all steps, in order."""
        return [change for step in self.steps for change in step.changes]


async def make_plan(
    admin: Admin, desired_layout: ClusterLayout, sections_to_prune: Collection[str]
) -> LayoutPlan:
    """Compare the cluster with the file's layout, and return the steps that make the cluster match.

    Anything that the file does not list is deleted only if its section, such as "topics", is in `sections_to_prune`.
    """
    sections = set(desired_layout.sections)
    if desired_layout.queues or "topics" in sections_to_prune:
        sections |= {"topics", "queues"}
    current_layout = await read_layout(admin, sections, settings_of=desired_layout.topics)
    steps = _topic_and_queue_steps(admin, current_layout, desired_layout)

    unlisted_queues = _names_not_in_file(current_layout.queues, desired_layout.queues)
    remaining_queues = current_layout.queues | desired_layout.queues
    for name in unlisted_queues if "queues" in sections_to_prune else ():
        del remaining_queues[name]
        change = LayoutChange(
            "delete", "queue", name, losses=["its unfinished messages will be dropped"]
        )
        steps.append(PlanStep([change], partial(admin.delete_queue, name)))

    topics_in_use = {topic for queue in remaining_queues.values() for topic in queue.topics}
    unlisted_topics = _names_not_in_file(
        current_layout.topics, {*desired_layout.topics, *topics_in_use}
    )
    for name in unlisted_topics if "topics" in sections_to_prune else ():
        change = LayoutChange("delete", "topic", name, losses=["all its records will be deleted"])
        steps.append(PlanStep([change], partial(admin.delete_topic, name)))

    desired_keys = {entry.key for entry in desired_layout.access}
    unlisted_entries = [entry for entry in current_layout.access if entry.key not in desired_keys]
    removed_entries = [
        entry for entry in unlisted_entries if section_of(entry) in sections_to_prune
    ]
    steps += access_steps(admin, current_layout, desired_layout, removed_entries)

    unlisted_by_section = {
        "topics": unlisted_topics,
        "queues": unlisted_queues,
        "acls": [],
        "quotas": [],
    }
    for entry in unlisted_entries:
        unlisted_by_section[section_of(entry)].append(entry.key)
    unpruned_sections = (name for name in desired_layout.sections if name not in sections_to_prune)
    return LayoutPlan(
        steps,
        {
            name: unlisted_by_section[name]
            for name in unpruned_sections
            if unlisted_by_section[name]
        },
    )


def _topic_and_queue_steps(
    admin: Admin, current_layout: ClusterLayout, desired_layout: ClusterLayout
) -> list[PlanStep]:
    """Return the steps that create and alter topics and queues."""
    topics = dict(desired_layout.topics)
    for name, queue in desired_layout.queues.items():
        # A topic that was deleted under its queue is not brought back unless the file lists it.
        current_queue_topics = (
            current_layout.queues[name].topics if name in current_layout.queues else []
        )
        for implied_name, topic in implied_topics(name, queue).items():
            if (
                implied_name not in current_layout.topics
                and implied_name not in current_queue_topics
            ):
                topics.setdefault(implied_name, topic)
    steps: list[PlanStep] = []
    for name, topic in topics.items():
        steps += topic_steps(admin, name, current_layout.topics.get(name), topic)
    available_topics = current_layout.topics | topics
    for name, queue in desired_layout.queues.items():
        if step := queue_step(
            admin, name, current_layout.queues.get(name), queue, available_topics
        ):
            steps.append(step)
    return steps


def _names_not_in_file(cluster_names: Collection[str], listed_names: Collection[str]) -> list[str]:
    names = (name for name in cluster_names if not name.startswith(MANAGED_PREFIXES))
    return sorted(name for name in names if name not in listed_names)
