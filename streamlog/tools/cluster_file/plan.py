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


async def make_plan(admin: Admin, wanted: ClusterLayout, prune: Collection[str]) -> LayoutPlan:
    """Compare the cluster with the file's layout, and return the steps that make the cluster match.

    Anything that the file does not list is deleted only if its section, such as "topics", is in `prune`.
    """
    sections = set(wanted.sections)
    if wanted.queues or "topics" in prune:
        sections |= {"topics", "queues"}
    present = await read_layout(admin, sections, settings_of=wanted.topics)
    steps = _topic_and_queue_steps(admin, present, wanted)

    queues = _names_not_in_file(present.queues, wanted.queues)
    remaining = present.queues | wanted.queues
    for name in queues if "queues" in prune else ():
        del remaining[name]
        change = LayoutChange(
            "delete", "queue", name, losses=["its unfinished messages will be dropped"]
        )
        steps.append(PlanStep([change], partial(admin.delete_queue, name)))

    in_use = {topic for queue in remaining.values() for topic in queue.topics}
    topics = _names_not_in_file(present.topics, {*wanted.topics, *in_use})
    for name in topics if "topics" in prune else ():
        change = LayoutChange("delete", "topic", name, losses=["all its records will be deleted"])
        steps.append(PlanStep([change], partial(admin.delete_topic, name)))

    keys = {each.key for each in wanted.access}
    entries = [each for each in present.access if each.key not in keys]
    removed = [each for each in entries if section_of(each) in prune]
    steps += access_steps(admin, present, wanted, removed)

    unlisted = {"topics": topics, "queues": queues, "acls": [], "quotas": []}
    for entry in entries:
        unlisted[section_of(entry)].append(entry.key)
    kept = (name for name in wanted.sections if name not in prune)
    return LayoutPlan(steps, {name: unlisted[name] for name in kept if unlisted[name]})


def _topic_and_queue_steps(
    admin: Admin, present: ClusterLayout, wanted: ClusterLayout
) -> list[PlanStep]:
    """Return the steps that create and alter topics and queues."""
    topics = dict(wanted.topics)
    for name, queue in wanted.queues.items():
        # A topic that was deleted under its queue is not brought back unless the file lists it.
        old = present.queues[name].topics if name in present.queues else []
        for own, topic in implied_topics(name, queue).items():
            if own not in present.topics and own not in old:
                topics.setdefault(own, topic)
    steps: list[PlanStep] = []
    for name, topic in topics.items():
        steps += topic_steps(admin, name, present.topics.get(name), topic)
    known = present.topics | topics
    for name, queue in wanted.queues.items():
        if step := queue_step(admin, name, present.queues.get(name), queue, known):
            steps.append(step)
    return steps


def _names_not_in_file(present: Collection[str], listed: Collection[str]) -> list[str]:
    names = (name for name in present if not name.startswith(MANAGED_PREFIXES))
    return sorted(name for name in names if name not in listed)
