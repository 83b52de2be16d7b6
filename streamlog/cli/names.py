"""Lists the names of topics, consumer groups and queues, and suggests names for typos."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from streamlog.model.internal_topics import is_internal
from streamlog.model.messaging.names import STORED_PREFIX
from streamlog.model.text import similar_names

if TYPE_CHECKING:
    from streamlog.cli.target import TargetCluster

NO_TOPICS_HINT: Final = "there are no topics; create it with 'streamlog topic create {}'"
NO_GROUPS_HINT: Final = "there are no groups: one is made by its first member or its first commit"
NO_QUEUES_HINT: Final = (
    "there are no queues; make one with 'streamlog queue create {} --topic TOPIC'"
)


async def fetch_topic_names(target: TargetCluster) -> list[str]:
    """Return the names of all topics. Raises ClientError."""
    from streamlog.client import Admin

    async with Admin(**target.client_arguments()) as admin:
        return [topic.name for topic in await admin.list_topics()]


async def fetch_group_names(target: TargetCluster) -> list[str]:
    """Return the names of all consumer groups. Raises ClientError."""
    from streamlog.client import Admin

    async with Admin(**target.client_arguments()) as admin:
        return [group.name for group in await admin.list_groups()]


async def fetch_queue_names(target: TargetCluster) -> list[str]:
    """Return the names of all queues. Raises ClientError."""
    from streamlog.client import Admin

    async with Admin(**target.client_arguments()) as admin:
        return [queue.name for queue in await admin.list_queues()]


def unknown_name_hint(resource_kind: str, name: str, existing_names: Sequence[str]) -> str:
    """Return advice for a topic, group or other name that does not exist.

    The advice suggests similar names from `existing_names`, or else a command to run next.
    """
    if close_matches := similar_names(name, existing_names):
        suggestion = f"did you mean {' or '.join(map(repr, close_matches))}?"
        if name.startswith(STORED_PREFIX):
            return f"it may be created only with its queue's first message; otherwise, {suggestion}"
        return suggestion
    if resource_kind == "topic" and is_internal(name):
        return "the cluster creates an internal topic when it first needs it"
    empty_hints_by_kind = {
        "topic": NO_TOPICS_HINT,
        "group": NO_GROUPS_HINT,
        "queue": NO_QUEUES_HINT,
    }
    if existing_names or resource_kind not in empty_hints_by_kind:
        return f"'streamlog {resource_kind} list' shows the existing ones"
    return empty_hints_by_kind[resource_kind].format(name)
