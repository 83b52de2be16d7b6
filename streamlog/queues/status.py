"""Describes a running queue: where its messages are, and why it cannot deliver them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import Operation
from streamlog.model.partitioning import PartitionId
from streamlog.queues.allowance import missing_topic_permission
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher
from streamlog.queues.core.state import DELAYED, LEASED, READY, MessageRange, oldest_by_partition
from streamlog.queues.dead_letters import DeadLetterSender
from streamlog.queues.intake import TopicIntake
from streamlog.v1 import queue_service_pb2 as pb

PROBLEMS_MAX: Final = 5
ATTEMPTS_TO_REPORT_STUCK_KEY: Final = 3
RETENTION_USED_PERCENT_MAX: Final = 1_000_000
"""The cap on a queue's reported `retention_used_percent`, which says how close messages are to expiry.

Producers' timestamps can make that percentage arbitrarily high.
"""


class QueueStatusReporter:
    """Builds the description of a running queue, with its counts and problems, without changing it."""

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        intake: TopicIntake,
        dead_letters: DeadLetterSender,
        view: ClusterView,
    ) -> None:
        self._dispatcher = dispatcher
        self._intake = intake
        self._dead_letters = dead_letters
        self._view = view
        self._oldest_by_partition: dict[PartitionId, MessageRange] = {}
        self._oldest_cache_key = (0, 0, 0)
        """The queue's revision, next message id and unfinished count when `_oldest_by_partition` was computed.
        """

    def description(self, now: ClockReading, waiting_receivers: int) -> pb.QueueDescription:
        """Describe the queue as it is in memory."""
        queue = self._dispatcher
        oldest_message = queue.open_messages.messages.get(
            min(queue.open_messages.messages, default=0)
        )
        status = pb.QueueStatus(
            ready=queue.open_messages.counts[READY],
            leased=queue.open_messages.counts[LEASED],
            delayed=queue.open_messages.counts[DELAYED],
            dead=self._dead_letters.waiting_count,
            unread=self._intake.unread_count(),
            oldest_age_ms=max(0, now.wall_ms - oldest_message.timestamp_ms)
            if oldest_message
            else 0,
            waiting_receivers=waiting_receivers,
            paused=queue.throttle.why_paused(now.monotonic_ms),
            totals=queue.totals(),
            retention_used_percent=min(
                self._retention_used_percent(now), RETENTION_USED_PERCENT_MAX
            ),
            holds_retention=queue.config.hold_retention and not self._why_no_retention_hold(),
        )
        status.unread_is_upper_bound = status.unread > 0 and self._may_skip_offsets()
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

    def _may_skip_offsets(self) -> bool:
        filter_sizes = (
            binding.filter.ByteSize() for binding in self._dispatcher.definition.bindings
        )
        return any(filter_sizes) or self._is_compacted() or self._intake.has_holes()

    def _is_compacted(self) -> bool:
        topics = filter(None, map(self._view.topic, self._dispatcher.topics))
        return any(topic.config.is_compacted for topic in topics)

    def _problems(self, status: pb.QueueStatus) -> Iterator[str]:
        queue = self._dispatcher
        if queue.held_reason:
            yield f"nothing is delivered, because {queue.held_reason}"
        yield self._dead_letters.problem
        if queue.config.hold_retention and not status.holds_retention:
            yield f"hold.retention has no effect, because {self._why_no_retention_hold()}"
        for name in queue.topics:
            if self._view.topic(name) is None:
                yield f"topic {name} does not exist"
        if status.unread and queue.open_messages.is_blocked():
            yield self._why_full(status)
        elif (
            status.unread
            and queue.open_messages.on_phase_change
            and not queue.open_messages.room(0)
        ):
            yield (
                f"receivers can find message sessions only among the oldest {queue.open_messages.limit:,}"
                f" messages, so the later ones ({status.unread:,}) wait until some of those are settled"
            )
        if queue.postponed:
            yield self._describe_stuck_key()
        yield from self._intake.problems.values()

    def _describe_stuck_key(self) -> str:
        """Describe a message that keeps failing while later messages of its key are postponed, if any."""
        open_messages = self._dispatcher.open_messages
        for id_ in (*open_messages.by_phase[DELAYED], *open_messages.by_phase[LEASED]):
            message = open_messages.messages[id_]
            attempts = open_messages.delivery_of(id_).attempts
            key = message.partition_id, message.key_hash
            has_postponed_messages = (
                self._dispatcher.postponed.first_postponed_offset(key) is not None
            )
            topic = self._view.topic_by_id(message.topic_id)
            if attempts >= ATTEMPTS_TO_REPORT_STUCK_KEY and has_postponed_messages and topic:
                return (
                    f"the message at offset {message.offset} in partition {message.partition} of"
                    f" topic {topic.name} has been delivered {attempts:,} times, and many later"
                    " messages of its key wait for it; correct the workers, or lower max.deliveries"
                    " so that it becomes a dead letter"
                )
        return ""

    def _why_no_retention_hold(self) -> str:
        return missing_topic_permission(self._view, self._dispatcher, Operation.ALTER_CONFIGS)

    def _why_full(self, status: pb.QueueStatus) -> str:
        queue = self._dispatcher
        limit_text = f"max.open ({self._dispatcher.config.max_open:,})"
        if queue.open_messages.limit < queue.config.max_open:
            limit_text = (
                f"its share of the node's memory ({queue.open_messages.limit:,} open messages)"
            )
        ready_phrase = (
            "behind an earlier message of their key" if queue.config.order == "key" else "ready"
        )
        unread_text = f"{'up to ' if status.unread_is_upper_bound else ''}{status.unread:,}"
        return (
            f"the queue has reached {limit_text}, so {unread_text} unread messages wait:"
            f" {status.leased:,} are leased, {status.delayed:,} wait for a retry,"
            f" {status.ready:,} are {ready_phrase}, and {status.dead:,} are to become dead letters"
        )

    def _retention_used_percent(self, now: ClockReading) -> int:
        """Return how close retention is to deleting an unfinished message, in the worst partition.

        The records of a partition are assumed to be of equal size.
        """
        queue = self._dispatcher
        intake = self._intake
        percent = 0
        cache_key = queue.head.revision, queue.head.next_message_id, queue.open_messages.count
        if self._oldest_cache_key != cache_key:
            self._oldest_by_partition = oldest_by_partition(queue.open_messages.messages.values())
            self._oldest_cache_key = cache_key
        for partition_id in queue.cursors:
            unfinished_positions = intake.next_unread_positions(partition_id)
            if message := self._oldest_by_partition.get(partition_id):
                unfinished_positions.append((message.offset, message.timestamp_ms))
            if (
                not unfinished_positions
                or (topic := self._view.topic_by_id(partition_id[0])) is None
            ):
                continue
            offset, timestamp_ms = map(min, zip(*unfinished_positions, strict=True))
            if topic.config.effective_retention_ms > 0:
                age_ms = now.wall_ms - timestamp_ms
                percent = max(percent, 100 * age_ms // topic.config.effective_retention_ms)
            if topic.config.effective_retention_bytes > 0:
                size_bytes = intake.estimate_bytes_from(partition_id, offset)
                percent = max(percent, 100 * size_bytes // topic.config.effective_retention_bytes)
        return percent
