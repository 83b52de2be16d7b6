"""Describes a running queue: where its messages are, and why it cannot deliver them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import Operation
from streamlog.model.partitioning import PartitionId
from streamlog.queues.allowance import lacking_on_topics
from streamlog.queues.core.dispatcher import Dispatcher, Now
from streamlog.queues.core.state import DELAYED, LEASED, READY, Message, oldest_by_partition
from streamlog.queues.dead_letters import DeadLetters
from streamlog.queues.intake import Intake
from streamlog.v1 import queue_service_pb2 as pb

PROBLEMS_MAX: Final = 5
STUCK_ATTEMPTS: Final = 3
PERCENT_MAX: Final = 1_000_000
"""The highest retention percentage that is reported.

Producers' timestamps can make it arbitrarily high.
"""


class Status:
    """Builds the description of one queue from its parts, without changing them."""

    def __init__(
        self, dispatcher: Dispatcher, intake: Intake, dead_letters: DeadLetters, view: ClusterView
    ) -> None:
        self._queue, self._intake = dispatcher, intake
        self._dead_letters, self._view = dead_letters, view
        self._oldest: dict[PartitionId, Message] = {}
        self._oldest_as_of = (0, 0, 0)
        """The revision, the next message id and the number of open messages when `_oldest` was computed."""

    def description(self, now: Now, waiting_receivers: int) -> pb.QueueDescription:
        """Describe the queue as it is in memory."""
        queue = self._queue
        first = queue.open.messages.get(min(queue.open.messages, default=0))
        status = pb.QueueStatus(
            ready=queue.open.counts[READY],
            leased=queue.open.counts[LEASED],
            delayed=queue.open.counts[DELAYED],
            dead=self._dead_letters.waiting,
            unread=self._intake.unread(),
            oldest_age_ms=max(0, now.wall_ms - first.timestamp_ms) if first else 0,
            waiting_receivers=waiting_receivers,
            paused=queue.throttle.why_paused(now.monotonic_ms),
            totals=queue.totals(),
            retention_used_percent=min(self._retention_used_percent(now), PERCENT_MAX),
            holds_retention=queue.config.hold_retention and not self._why_no_hold(),
        )
        status.unread_is_upper_bound = status.unread > 0 and self._leaves_out_offsets()
        status.ready_is_upper_bound = status.ready + status.delayed > 0 and self._is_compacted()
        status.backlog = status.ready + status.leased + status.delayed + status.unread
        status.problems.extend(list(filter(None, self._problems(status)))[:PROBLEMS_MAX])
        return pb.QueueDescription(
            name=queue.head.name,
            definition=queue.definition,
            status=status,
            created_at_ms=queue.head.created_at_ms,
            owner=queue.owner.user,
        )

    def _leaves_out_offsets(self) -> bool:
        filters = (each.filter.ByteSize() for each in self._queue.definition.bindings)
        return any(filters) or self._is_compacted() or self._intake.has_holes()

    def _is_compacted(self) -> bool:
        topics = filter(None, map(self._view.topic, self._queue.topics))
        return any(topic.config.compacts for topic in topics)

    def _problems(self, status: pb.QueueStatus) -> Iterator[str]:
        queue = self._queue
        if queue.held:
            yield f"nothing is delivered, because {queue.held}"
        yield self._dead_letters.problem
        if queue.config.hold_retention and not status.holds_retention:
            yield f"hold.retention has no effect, because {self._why_no_hold()}"
        for name in queue.topics:
            if self._view.topic(name) is None:
                yield f"topic {name} does not exist"
        if status.unread and queue.open.is_blocked():
            yield self._why_full(status)
        elif status.unread and queue.open.on_moved and not queue.open.room(0):
            yield (
                f"receivers can find message sessions only among the oldest {queue.open.limit:,}"
                f" messages, so the later ones ({status.unread:,}) wait until some of those are settled"
            )
        if queue.postponed:
            yield self._stuck_key()
        yield from self._intake.problems.values()

    def _stuck_key(self) -> str:
        """Describe a message that keeps failing while later messages of its key are postponed, if any."""
        held = self._queue.open
        for id_ in (*held.by_phase[DELAYED], *held.by_phase[LEASED]):
            message, attempts = held.messages[id_], held.delivery(id_).attempts
            key = message.partition_id, message.key_hash
            is_crowded = self._queue.postponed.start_of(key) is not None
            topic = self._view.topic_by_id(message.topic_id)
            if attempts >= STUCK_ATTEMPTS and is_crowded and topic:
                return (
                    f"the message at offset {message.offset} in partition {message.partition} of"
                    f" topic {topic.name} has been delivered {attempts:,} times, and many later"
                    " messages of its key wait for it; correct the workers, or lower max.deliveries"
                    " so that it becomes a dead letter"
                )
        return ""

    def _why_no_hold(self) -> str:
        return lacking_on_topics(self._view, self._queue, Operation.ALTER_CONFIGS)

    def _why_full(self, status: pb.QueueStatus) -> str:
        queue, limit = self._queue, f"max.open ({self._queue.config.max_open:,})"
        if queue.open.limit < queue.config.max_open:
            limit = f"its share of the node's memory ({queue.open.limit:,} open messages)"
        waiting = (
            "behind an earlier message of their key" if queue.config.order == "key" else "ready"
        )
        unread = f"{'up to ' if status.unread_is_upper_bound else ''}{status.unread:,}"
        return (
            f"the queue has reached {limit}, so {unread} unread messages wait:"
            f" {status.leased:,} are leased, {status.delayed:,} wait for a retry,"
            f" {status.ready:,} are {waiting}, and {status.dead:,} are to become dead letters"
        )

    def _retention_used_percent(self, now: Now) -> int:
        """Return how close retention is to deleting an unfinished message, in the worst partition.

        The records of a partition are assumed to be of equal size.
        """
        queue, intake, percent = self._queue, self._intake, 0
        as_of = queue.head.revision, queue.head.next_message_id, queue.open.count
        if self._oldest_as_of != as_of:
            self._oldest, self._oldest_as_of = (
                oldest_by_partition(queue.open.messages.values()),
                as_of,
            )
        for at in queue.cursors:
            waiting = intake.next_unread(at)
            if message := self._oldest.get(at):
                waiting.append((message.offset, message.timestamp_ms))
            if not waiting or (topic := self._view.topic_by_id(at[0])) is None:
                continue
            offset, timestamp_ms = map(min, zip(*waiting, strict=True))
            if topic.config.effective_retention_ms > 0:
                age_ms = now.wall_ms - timestamp_ms
                percent = max(percent, 100 * age_ms // topic.config.effective_retention_ms)
            if topic.config.effective_retention_bytes > 0:
                size_bytes = intake.bytes_from(at, offset)
                percent = max(percent, 100 * size_bytes // topic.config.effective_retention_bytes)
        return percent
