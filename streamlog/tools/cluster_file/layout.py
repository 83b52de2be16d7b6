"""Defines a layout, which is a cluster's topics, queues, ACLs and quotas, and reads the actual one."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Final

from streamlog.client import Admin, Binding, QueueUnknown, TopicUnknown
from streamlog.client.queues.admin import DEAD_LETTER_TOPIC_SETTING
from streamlog.model.access.entries import Acl, Quota, User
from streamlog.model.internal_topics import is_internal
from streamlog.model.messaging.names import STORED_PREFIX
from streamlog.model.redaction import REDACTED, is_secret_name, redact_urls
from streamlog.model.settings.queue import QUEUE_SETTINGS
from streamlog.model.settings.topic import PURPOSE, RESTORE_SETTINGS, TOPIC_SETTINGS
from streamlog.tools.concurrency import map_concurrently

SECTIONS: Final = ("topics", "queues", "acls", "quotas")
MANAGERS_BY_PREFIX: Final = {
    "sqs.": "the SQS gateway",
    "sns.": "the SQS gateway",
    STORED_PREFIX: "the AMQP broker",
}
"""The name prefixes of topics and queues that another component manages, each with that component.

The component keeps changing state in them, which applying a file would overwrite.
"""
MANAGED_PREFIXES: Final = tuple(MANAGERS_BY_PREFIX)
DECLARABLE_TOPIC_SETTINGS: Final = {
    key: each for key, each in TOPIC_SETTINGS.items() if key not in (*RESTORE_SETTINGS, PURPOSE)
}
"""The topic settings that may appear in a cluster file for `streamlog apply`."""
CALLS_AT_ONCE: Final = 4
"""The limit on concurrent calls. It is low, so that calls do not time out under a small quota."""


@dataclass(frozen=True, slots=True)
class TopicLayout:
    """A topic's partition count, replication factor and settings, in a cluster file or in a cluster.

    A count is 0 if the file leaves it to the cluster's default.
    """

    partitions: int = 0
    replication_factor: int = 0
    settings: Mapping[str, str] = field(default_factory=dict)
    """The settings that differ from their defaults, as the cluster stores them."""
    line: int = 0


@dataclass(frozen=True, slots=True)
class QueueLayout:
    """A queue's bindings, settings and labels, in a cluster file or in a cluster."""

    bindings: tuple[Binding, ...]
    settings: Mapping[str, str]
    """The settings that differ from their defaults, as the cluster stores them."""
    labels: Mapping[str, str]
    from_end: bool = False
    line: int = 0

    @property
    def topics(self) -> list[str]:
        """The topics that the queue reads, and its dead-letter topic."""
        names = [
            *(binding.topic for binding in self.bindings),
            self.settings.get(DEAD_LETTER_TOPIC_SETTING),
        ]
        return list(dict.fromkeys(filter(None, names)))


@dataclass(slots=True)
class ClusterLayout:
    """The topics, queues, ACLs and quotas that a cluster file describes, or that a cluster has.

    Each has the number of its line in the file, which is 0 if it was read from a cluster.
    """

    sections: Collection[str]
    topics: dict[str, TopicLayout] = field(default_factory=dict)
    queues: dict[str, QueueLayout] = field(default_factory=dict)
    access: dict[Acl | Quota, int] = field(default_factory=dict)
    """Maps each ACL and quota to its line number in the cluster file, or to 0 if read from a cluster."""
    users: set[str] = field(default_factory=set)
    """The users of a cluster, which ACLs and quotas may name."""


def section_of(entry: Acl | Quota) -> str:
    """Return "acls" or "quotas", the section of a cluster file in which the entry belongs."""
    return "acls" if isinstance(entry, Acl) else "quotas"


def redacted_label(name: str, value: str) -> tuple[str, str]:
    """Return a queue label with its secrets hidden, as shown to users who may not alter the queue."""
    return redact_urls(name), REDACTED if is_secret_name(name) else redact_urls(value)


async def read_layout(
    admin: Admin, sections: Collection[str], settings_of: Collection[str] | None = None
) -> ClusterLayout:
    """Read the topics, queues, ACLs and quotas that the user may see from a cluster. Raises ClientError.

    `sections` chooses among these four. `settings_of` limits the topics whose settings are read, because
    each takes a call. Settings that only a newer release knows are left out, so that `apply` never resets
    them.
    """
    layout = ClusterLayout(sections)

    async def read_topic(name: str) -> None:
        try:
            topic = await admin.describe_topic(name)
        except TopicUnknown:  # It was deleted after it was listed.
            del layout.topics[name]
            return
        declarable_settings = (
            setting for setting in topic.config if setting.key in DECLARABLE_TOPIC_SETTINGS
        )
        settings = {
            setting.key: setting.value for setting in declarable_settings if setting.overridden
        }
        replica_count = len(topic.partitions[0].replica_node_ids)
        layout.topics[name] = TopicLayout(len(topic.partitions), replica_count, settings)

    async def read_queue(name: str) -> None:
        try:
            queue = await admin.describe_queue(name)
        except QueueUnknown:
            return
        settings = {key: text for key, text in queue.settings.items() if key in QUEUE_SETTINGS}
        layout.queues[name] = QueueLayout(queue.bindings, settings, queue.labels)

    if "topics" in sections:
        for topic in await admin.list_topics():
            if not is_internal(topic.name):
                layout.topics[topic.name] = TopicLayout(
                    topic.partition_count, topic.replication_factor
                )
        names = [name for name in layout.topics if settings_of is None or name in settings_of]
        await map_concurrently(names, read_topic, CALLS_AT_ONCE)
    if "queues" in sections:
        await map_concurrently(
            [queue.name for queue in await admin.list_queues()], read_queue, CALLS_AT_ONCE
        )
    if "acls" in sections or "quotas" in sections:
        for entry in await admin.describe_access():
            if isinstance(entry, User):
                layout.users.add(entry.name)
            elif isinstance(entry, Acl | Quota):
                layout.access[entry] = 0
    return layout
