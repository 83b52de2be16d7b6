"""Stores each of a queue's dead messages in its dead-letter topic exactly once.

Each batch is a fenced append: the queue commits it to its own log, with a new producer epoch,
before sending it. A later coordinator that finds the batch there sends it again, and the topic
recognizes the duplicate by that epoch.

Each attempt needs the owner's permission to read the queue's topics and to write the dead-letter
topic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from replication.ports import Clock
from replication.tasks import TaskOwner
from streamlog.access.owners import lacking
from streamlog.coordinators.internal_topic import partition_of
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.dead_letter import QUEUE_HEADER, TIMESTAMP_HEADER, dead_letter_headers
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.keys import missing_key
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.allowance import lacking_on_topics
from streamlog.queues.core.dispatcher import Dispatcher, Now
from streamlog.queues.core.state import DEAD, SENDING
from streamlog.queues.redrive import as_delivered
from streamlog.queues.topic_access import TopicAccess
from streamlog.v1.record_pb2 import Record

BATCH_RECORDS: Final = 250
BATCH_BYTES: Final = 512 << 10
RETRY_S: Final = 0.25


class DeadLetters:
    """Moves the dead messages of one queue to its dead-letter topic, one batch at a time."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        topic_access: TopicAccess,
        clock: Clock,
        tasks: TaskOwner,
        commit: Callable[[], Awaitable[None]],
    ) -> None:
        self._queue, self._topic_access, self._clock, self._commit = (
            dispatcher,
            topic_access,
            clock,
            commit,
        )
        self._tasks, self._is_running = tasks, False
        self.problem = ""

    @property
    def waiting(self) -> int:
        """The number of dead messages that are not stored yet."""
        return self._queue.open.counts[DEAD] + self._queue.open.counts[SENDING]

    def look_for_work(self) -> None:
        """Start to store the dead messages, if any are waiting."""
        if self.waiting and not self._is_running:
            self._is_running = True
            self._tasks.start(self._run(), "dead letters")

    async def _run(self) -> None:
        while True:
            try:
                if self._queue.open.by_phase[SENDING]:
                    await self._send()
                elif self.waiting and self._queue.config.dead_letter_topic:
                    await self._begin_batch()
                elif self.waiting:
                    self._queue.revive(Now(self._clock.monotonic_ms(), self._clock.wall_ms()))
                else:
                    self.problem, self._is_running = "", False
                    return
                await self._commit()
                self.problem = ""
            except StreamlogError as error:
                self.problem = f"dead letters wait: {error.message}"
                await asyncio.sleep(RETRY_S)

    async def _begin_batch(self) -> None:
        """Choose the next dead messages and a new producer epoch.

        The caller commits both before sending.
        """
        queue, name = self._queue, self._queue.config.dead_letter_topic
        if (topic := self._topic_access.view.topic(name)) is None:
            why = f"dead.letter.topic {name!r} does not exist; create it, or change the setting"
            raise StreamlogError(Reason.UNKNOWN_TOPIC, why)
        self._check_permissions(name)
        to = topic.topic_id, partition_of(queue.head.name, len(topic.partitions))
        fenced_append = await self._topic_access.next_fenced_append(queue.head.outbox, to)
        queue.head.outbox.CopyFrom(fenced_append)
        room, id_, dead = BATCH_BYTES, -1, queue.open.by_phase[DEAD]
        for number in range(min(BATCH_RECORDS, queue.open.counts[DEAD])):
            id_ = id_ + 1 if number and id_ + 1 in dead else next(iter(dead))
            if (room := room - queue.open.messages[id_].size_bytes) < 0 and number:
                break
            queue.open.split(id_, 1)
            queue.open.put(id_, queue.open.delivery(id_)._replace(phase=SENDING))

    async def _send(self) -> None:
        """Append the committed batch to the dead-letter topic, and close its messages."""
        queue, ids = self._queue, sorted(self._queue.open.by_phase[SENDING])
        topic = self._topic_access.view.topic_by_id(queue.head.outbox.topic_id)
        # A batch for a former dead-letter topic must not wait for a permission that may never return,
        # or for keys and schemas that its messages lack.
        is_former = topic is not None and topic.name != queue.config.dead_letter_topic
        is_strict = topic is not None and (topic.config.compacts or topic.config.validates_schemas)
        if self._topic_access.is_deleted(queue.head.outbox.topic_id) or (
            topic and is_former and (is_strict or self._lacking(topic.name))
        ):
            for id_ in ids:
                queue.open.put(id_, queue.open.delivery(id_)._replace(phase=DEAD))
            return
        if topic is None:
            raise unavailable("this node does not know the dead-letter topic yet")
        found = await self._topic_access.records([queue.open.messages[id_] for id_ in ids])
        self._check_permissions(topic.name)
        letters = [
            self._letter(id_, parts[0].records[0], parts[0].timestamps_ms[0])
            for id_, parts in zip(ids, found, strict=True)
            if parts
        ]
        if topic.config.compacts and not all(each.HasField("key") for each in letters):
            raise missing_key(topic.name, "a dead message")
        if letters:
            await self._topic_access.check_schemas(topic, letters, "a dead message")
            await self._topic_access.append(queue.head.outbox, letters)
        for id_ in list(queue.open.by_phase[SENDING]):  # A forced recovery may have closed some.
            queue.open.close(id_)
        queue.counted.update(dead_letters=len(letters), deleted=len(ids) - len(letters))

    def _lacking(self, topic: str) -> str:
        view, owner = self._topic_access.view, self._queue.owner
        return lacking(view, owner, Operation.WRITE, ResourceType.TOPIC, topic)

    def _check_permissions(self, topic: str) -> None:
        why = lacking_on_topics(self._topic_access.view, self._queue, Operation.READ)
        if why := why or self._lacking(topic):
            raise StreamlogError(Reason.PERMISSION_DENIED, why)

    def _letter(self, id_: int, record: Record, timestamp_ms: int) -> Record:
        """Build a dead letter. It omits the record's id, expiry and timestamp, which would
        otherwise take effect again.
        """
        message, delivery = self._queue.open.messages[id_], self._queue.open.delivery(id_)
        topic = self._topic_access.view.topic_by_id(message.topic_id)
        name = topic.name if topic else ""
        name, partition, offset, _ = as_delivered(self._queue, name, message, record)
        headers = dead_letter_headers(
            (
                (each.name, each.value if each.HasField("value") else None)
                for each in record.headers
            ),
            topic=name,
            partition=partition,
            offset=offset,
            attempts=delivery.attempts,
            error=delivery.error,
            time_ms=self._clock.wall_ms(),
        )
        headers += (
            (QUEUE_HEADER, self._queue.head.name.encode()),
            (TIMESTAMP_HEADER, b"%d" % timestamp_ms),
        )
        return Record(
            key=record.key if record.HasField("key") else None,
            value=record.value if record.HasField("value") else None,
            headers=[{"name": name, "value": value} for name, value in headers],
            timestamp_delta_ms=self._clock.wall_ms(),
        )
