"""Stores each of a queue's dead messages in its dead-letter topic exactly once.

A dead message is one that was rejected, ran out of attempts, or expired. Before the queue sends a
batch of them, it commits the batch's messages and a new producer epoch to its own log. A later
coordinator that finds the batch there sends it again, and the topic recognizes the duplicate by
that epoch.

Each attempt needs the owner's permission to read the queue's topics and to write the dead-letter
topic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.access.owners import why_owner_denied
from streamlog.coordinators.internal_topic import partition_of
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.dead_letter import QUEUE_HEADER, TIMESTAMP_HEADER, dead_letter_headers
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.keys import missing_key_error
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.allowance import missing_topic_permission
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher
from streamlog.queues.core.state import DEAD, SENDING
from streamlog.queues.redrive import original_record_of
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1.record_pb2 import Record

BATCH_RECORDS: Final = 250
BATCH_BYTES: Final = 512 << 10
RETRY_S: Final = 0.25


class DeadLetterSender:
    """Moves the dead messages of one queue to its dead-letter topic, one batch at a time."""

    def __init__(
        self,
        dispatcher: QueueDispatcher,
        topic_access: TopicAccess,
        clock: Clock,
        tasks: TaskOwner,
        commit: Callable[[], Awaitable[None]],
    ) -> None:
        self._dispatcher = dispatcher
        self._topic_access = topic_access
        self._clock = clock
        self._commit = commit
        self._tasks = tasks
        self._is_running = False
        self.problem = ""

    @property
    def waiting_count(self) -> int:
        """The number of dead messages that are not stored yet."""
        return (
            self._dispatcher.open_messages.counts[DEAD]
            + self._dispatcher.open_messages.counts[SENDING]
        )

    def start_if_needed(self) -> None:
        """Start to store the dead messages, if any are waiting."""
        if self.waiting_count and not self._is_running:
            self._is_running = True
            self._tasks.start(self._run(), "dead letters")

    async def _run(self) -> None:
        while True:
            try:
                if self._dispatcher.open_messages.by_phase[SENDING]:
                    await self._send_batch()
                elif self.waiting_count and self._dispatcher.config.dead_letter_topic:
                    await self._begin_batch()
                elif self.waiting_count:
                    self._dispatcher.revive_dead_messages(
                        ClockReading(self._clock.monotonic_ms(), self._clock.wall_ms())
                    )
                else:
                    self.problem = ""
                    self._is_running = False
                    return
                await self._commit()
                self.problem = ""
            except StreamlogError as error:
                self.problem = f"dead letters wait: {error.message}"
                await asyncio.sleep(RETRY_S)

    async def _begin_batch(self) -> None:
        """Choose the next messages to dead-letter, and the producer epoch with which to send them.

        The caller commits both choices before sending, so that a retry after a failover is recognized.
        """
        queue = self._dispatcher
        topic_name = self._dispatcher.config.dead_letter_topic
        if (topic := self._topic_access.view.topic(topic_name)) is None:
            error_message = (
                f"dead.letter.topic {topic_name!r} does not exist; create it, or change the setting"
            )
            raise StreamlogError(Reason.UNKNOWN_TOPIC, error_message)
        self._check_permissions(topic_name)
        target_partition = topic.topic_id, partition_of(queue.head.name, len(topic.partitions))
        fenced_append = await self._topic_access.next_fenced_append(
            queue.head.outbox, target_partition
        )
        queue.head.outbox.CopyFrom(fenced_append)
        remaining_bytes = BATCH_BYTES
        message_id = -1
        dead_ids = queue.open_messages.by_phase[DEAD]
        for index in range(min(BATCH_RECORDS, queue.open_messages.counts[DEAD])):
            message_id = (
                message_id + 1 if index and message_id + 1 in dead_ids else next(iter(dead_ids))
            )
            if (
                remaining_bytes := remaining_bytes
                - queue.open_messages.messages[message_id].size_bytes
            ) < 0 and index:
                break
            queue.open_messages.split(message_id, 1)
            queue.open_messages.set_delivery(
                message_id, queue.open_messages.delivery_of(message_id)._replace(phase=SENDING)
            )

    async def _send_batch(self) -> None:
        """Append the chosen messages to the dead-letter topic, and remove them from the queue."""
        queue = self._dispatcher
        ids = sorted(self._dispatcher.open_messages.by_phase[SENDING])
        topic = self._topic_access.view.topic_by_id(queue.head.outbox.topic_id)
        # A batch for a former dead-letter topic must not wait for a permission that may never return,
        # or for keys and schemas that its messages lack.
        is_former_dead_letter_topic = (
            topic is not None and topic.name != queue.config.dead_letter_topic
        )
        needs_keys_or_schemas = topic is not None and (
            topic.config.is_compacted or topic.config.validates_schemas
        )
        if self._topic_access.is_deleted(queue.head.outbox.topic_id) or (
            topic
            and is_former_dead_letter_topic
            and (needs_keys_or_schemas or self._missing_write_permission(topic.name))
        ):
            for id_ in ids:
                queue.open_messages.set_delivery(
                    id_, queue.open_messages.delivery_of(id_)._replace(phase=DEAD)
                )
            return
        if topic is None:
            raise leader_unavailable_error("this node does not know the dead-letter topic yet")
        records_per_message = await self._topic_access.read_records(
            [queue.open_messages.messages[id_] for id_ in ids]
        )
        self._check_permissions(topic.name)
        dead_letters = [
            self._build_dead_letter(id_, record_runs[0].records[0], record_runs[0].timestamps_ms[0])
            for id_, record_runs in zip(ids, records_per_message, strict=True)
            if record_runs
        ]
        if topic.config.is_compacted and not all(
            dead_letter.HasField("key") for dead_letter in dead_letters
        ):
            raise missing_key_error(topic.name, "a dead message")
        if dead_letters:
            await self._topic_access.check_schemas(topic, dead_letters, "a dead message")
            await self._topic_access.append(queue.head.outbox, dead_letters)
        for id_ in list(
            queue.open_messages.by_phase[SENDING]
        ):  # A forced recovery may have closed some.
            queue.open_messages.remove_finished_range(id_)
        queue.uncommitted_counter_deltas.update(
            dead_letters=len(dead_letters), deleted=len(ids) - len(dead_letters)
        )

    def _missing_write_permission(self, topic: str) -> str:
        view = self._topic_access.view
        owner = self._dispatcher.owner
        return why_owner_denied(view, owner, Operation.WRITE, ResourceType.TOPIC, topic)

    def _check_permissions(self, topic: str) -> None:
        denial_reason = missing_topic_permission(
            self._topic_access.view, self._dispatcher, Operation.READ
        )
        if denial_reason := denial_reason or self._missing_write_permission(topic):
            raise StreamlogError(Reason.PERMISSION_DENIED, denial_reason)

    def _build_dead_letter(self, id_: int, record: Record, timestamp_ms: int) -> Record:
        """Build the record that stores a failed message in the dead-letter topic, with diagnostic headers.

        It omits the original record's id, expiry and timestamp, which would otherwise take effect again.
        """
        message = self._dispatcher.open_messages.messages[id_]
        delivery = self._dispatcher.open_messages.delivery_of(id_)
        topic = self._topic_access.view.topic_by_id(message.topic_id)
        name = topic.name if topic else ""
        name, partition, offset, _ = original_record_of(self._dispatcher, name, message, record)
        headers = dead_letter_headers(
            (
                (header.name, header.value if header.HasField("value") else None)
                for header in record.headers
            ),
            topic=name,
            partition=partition,
            offset=offset,
            attempts=delivery.attempts,
            error=delivery.error,
            time_ms=self._clock.wall_ms(),
        )
        headers += (
            (QUEUE_HEADER, self._dispatcher.head.name.encode()),
            (TIMESTAMP_HEADER, b"%d" % timestamp_ms),
        )
        return Record(
            key=record.key if record.HasField("key") else None,
            value=record.value if record.HasField("value") else None,
            headers=[{"name": name, "value": value} for name, value in headers],
            timestamp_delta_ms=self._clock.wall_ms(),
        )
