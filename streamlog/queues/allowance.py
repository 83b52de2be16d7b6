"""Limits a queue to the permissions of its owner, and to that user's share of the node's resources.

A queue works on its owner's behalf (docs/adr/0043-owners-of-background-work.md). It is suspended
("held") while the owner may not read one of its topics, or while the node has no room for the tasks
that read its partitions. A suspended queue reads and delivers nothing. It keeps its messages, and
workers can still settle theirs.

Invariant: the node's limits count exactly what the running queues have taken.
"""

from __future__ import annotations

import logging
from typing import Final

from streamlog.access.owners import why_owner_denied
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.shares import SharedLimit
from streamlog.queues.core.dispatcher import QueueDispatcher

OPEN_MESSAGES_MAX: Final = 2_000_000
"""The most messages that all queues on a node may have read and not finished with.

Each takes a few hundred bytes of memory.
"""
OPEN_MESSAGES_GUARANTEED: Final = 100
"""How many unfinished messages a queue may keep in memory even if its owner's share is used up."""
READERS_MAX: Final = 100_000
"""The limit for the readers of all queues on a node. A queue has one per partition and priority level."""

_LOG = logging.getLogger(__name__)


class NodeQueueLimits:
    """A node's limits on the unfinished messages and the partition readers of all its queues.

    Each user who owns queues gets a share of both limits.
    """

    def __init__(self) -> None:
        self.open_messages = SharedLimit(OPEN_MESSAGES_MAX)
        self.readers = SharedLimit(READERS_MAX)


class QueueAllowance:
    """Enforces the permissions and resource limits of a queue's owner on that queue.

    It suspends the queue by setting the dispatcher's `held_reason`, and limits how many unfinished
    messages the queue keeps in memory.
    """

    def __init__(
        self, dispatcher: QueueDispatcher, view: ClusterView, limits: NodeQueueLimits
    ) -> None:
        self._dispatcher = dispatcher
        self._view = view
        self._limits = limits
        self._user = dispatcher.owner.user
        self._charged_message_count = self._charged_reader_count = 0

    def update_suspension(self) -> None:
        """Decide whether to suspend the queue, after its definition or the metadata has changed."""
        queue = self._dispatcher
        reader_limit = self._limits.readers
        self.release()
        self._user = queue.owner.user
        topics = list(filter(None, map(self._view.topic, queue.topics)))
        needed_reader_count = queue.config.priority_levels * sum(
            len(topic.partitions) for topic in topics
        )
        suspension_reason = missing_topic_permission(self._view, queue, Operation.READ)
        if not suspension_reason and not reader_limit.may_take(self._user, needed_reader_count):
            suspension_reason = (
                f"it needs {needed_reader_count:,} readers, one for each partition and priority level, and its"
                f" node has room for {reader_limit.available_to(self._user):,}{reader_limit.describe_user_share(self._user)}"
            )
        if not suspension_reason:
            reader_limit.take(self._user, needed_reader_count)
            self._charged_reader_count = needed_reader_count
        elif not queue.held_reason:
            _LOG.warning(
                "queue_held", extra={"queue": queue.head.name, "reason": suspension_reason}
            )
        queue.held_reason = suspension_reason
        self.charge_open_messages()

    def charge_open_messages(self) -> None:
        """Count the queue's unfinished messages against its owner's share of the node's limit.

        Then set the queue's own limit to what that share still allows.
        """
        shared_limit = self._limits.open_messages
        open_message_count = self._dispatcher.open_messages.count
        shared_limit.take(self._user, open_message_count - self._charged_message_count)
        self._charged_message_count = open_message_count
        self._dispatcher.open_messages.set_limit(
            max(
                OPEN_MESSAGES_GUARANTEED, open_message_count + shared_limit.available_to(self._user)
            )
        )

    def release(self) -> None:
        """Stop counting the queue's readers and unfinished messages against the node's limits."""
        self._limits.open_messages.release(self._user, self._charged_message_count)
        self._limits.readers.release(self._user, self._charged_reader_count)
        self._charged_message_count = self._charged_reader_count = 0


def missing_topic_permission(
    view: ClusterView, queue: QueueDispatcher, operation: Operation
) -> str:
    """Return why the queue's owner may not perform an operation on all its topics, or "" if it may."""
    reasons = (
        why_owner_denied(view, queue.owner, operation, ResourceType.TOPIC, topic_name)
        for topic_name in queue.topics
    )
    return next(filter(None, reasons), "")
