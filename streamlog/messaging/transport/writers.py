"""Stores routed messages in one destination, in batches that all publishers of a node share.

A writer has one batch in flight, and repeats it until it gets a definite answer. Each batch has a new
epoch of the node's producer id, by which the destination recognizes a repetition. So a failover
neither loses, duplicates nor reorders messages.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence, Sized
from contextlib import suppress
from copy import deepcopy
from functools import partial
from itertools import pairwise
from typing import Any, Final, Generic, NamedTuple, TypeVar

from replication.ports import Clock, Random
from replication.tasks import TaskOwner
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.state import Topic
from streamlog.messaging.catalog.router import requested_delay_ms
from streamlog.messaging.waiting import is_temporary_error, retrying
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.partitioning import default_partitioner
from streamlog.partitions.append import Appender
from streamlog.partitions.keys import missing_key_error
from streamlog.queues.queues import QueueSubsystem
from streamlog.queues.topics import require_topics
from streamlog.queues.v1.leader_service_pb2 import AppendRequest
from streamlog.serving.budget import ByteBudget
from streamlog.storage.validation import SEQUENCE_MAX
from streamlog.transactions.v1.transactions_pb2 import Writer
from streamlog.v1.record_pb2 import Record
from streamlog.v1.schedule_service_pb2 import DueTime, ScheduleRequest

BATCH_RECORDS: Final = 1_000
BATCH_BYTES: Final = 512 << 10
"""A batch takes no further messages once it has this many bytes, or BATCH_RECORDS records.

The same limits apply to the batches of a single publisher.
"""
MESSAGE_OVERHEAD_BYTES: Final = 200
"""The memory that is charged for a message that is not stored yet, in addition to its record."""
SENDING_BYTES_MAX: Final = 64 << 20
SMALL_BATCH_BYTES: Final = 16 << 10
"""The largest batch that does not count against SENDING_BYTES_MAX.

Each writer copies its batch, so a node limits the total size of the larger batches in flight.
"""
WRITER_STARTS_PER_LOOP_TURN_MAX: Final = 64

Refusals = Mapping[int, StreamlogError]
"""The reason for each record that was not stored, by its index."""
SizedT = TypeVar("SizedT", bound=Sized)
_TRANSIENT_REASONS: Final = (Reason.UNKNOWN_TOPIC, Reason.RESTORE_IN_PROGRESS, Reason.SCHEDULE_FULL)


class BatchStamp(NamedTuple):
    """The producer id, epoch and partition count with which a batch is sent.

    A retry with the same values goes to the same partitions, and is recognized as a duplicate there. A
    hub stores the values as a list in this order (`ForwardRow.stamp`).
    """

    producer_id: int
    epoch: int
    partition_count: int


def is_transient_refusal(refusal: StreamlogError) -> bool:
    """Return whether a destination that has refused a message may accept it later."""
    return bool(refusal.retry_after_ms) or refusal.reason in _TRANSIENT_REASONS


async def collect_refusals(pending_store: Awaitable[Refusals], record_count: int) -> Refusals:
    """Wait until a batch is stored, and return its refusals. A StreamlogError refuses every record."""
    try:
        return await pending_store
    except StreamlogError as error:
        return dict.fromkeys(range(record_count), error)


def split_into_batches(records: Sequence[SizedT]) -> list[tuple[int, Sequence[SizedT]]]:
    """Divide records into batches, and return each with the index of its first record."""
    start_indexes = list[int]()
    remaining_bytes = 0
    for index, record in enumerate(records):
        if remaining_bytes <= 0 or index - start_indexes[-1] == BATCH_RECORDS:
            start_indexes.append(index)
            remaining_bytes = BATCH_BYTES
        remaining_bytes -= len(record)
    return [(start, records[start:end]) for start, end in pairwise([*start_indexes, len(records)])]


def transactional_append_request(
    writer: Writer, first_sequence: int, records: Sequence[Record]
) -> AppendRequest:
    """Return the request that adds a batch to a transaction."""
    return AppendRequest(
        transactional_id=writer.transactional_id,
        producer_id=writer.producer.producer_id,
        epoch=writer.producer.epoch,
        sequence=first_sequence,
        records={"records": records},
    )


class AtomicBatch(list[bytes]):
    """A list of records of which a queue stores either all or none."""


class ProducerEpochs:
    """Gives each batch of a node a new producer epoch, by which its destination recognizes a retry."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._renewal_lock = asyncio.Lock()
        self._producer_id = 0
        self._epoch = SEQUENCE_MAX

    async def allocate(self) -> tuple[int, int]:
        """Return a producer id and an epoch that no batch has had."""
        if self._epoch >= SEQUENCE_MAX:
            async with self._renewal_lock:
                if self._epoch >= SEQUENCE_MAX:
                    self._producer_id = await retrying(self.cluster.allocate_producer_id, None)
                    self._epoch = 0
        self._epoch += 1
        return self._producer_id, self._epoch


class WriterStartLimiter:
    """Limits how many idle `BatchWriter`s start sending in one turn of the event loop."""

    def __init__(self, tasks: TaskOwner) -> None:
        self._tasks = tasks
        self._starting_count = 0
        self._waiting: deque[Callable[[], Coroutine[Any, Any, None]]] = deque()

    def start(self, send: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Start a writer's sending task, now or in a later turn of the event loop if too many are starting.

        The coroutine that `send` returns must call `on_started` before it does anything else.
        """
        if self._starting_count < WRITER_STARTS_PER_LOOP_TURN_MAX:
            self._starting_count += 1
            self._tasks.start(send(), "store messages")
        else:
            self._waiting.append(send)

    def on_started(self) -> None:
        """Report that a writer's task is running, so that the next waiting writer may be started."""
        self._starting_count -= 1
        if self._waiting:
            self.start(self._waiting.popleft())


class WriterResources(NamedTuple):
    """The task owner, memory budget and start limiter that all writers of a node share."""

    tasks: TaskOwner
    memory: ByteBudget
    start_limiter: WriterStartLimiter


class BatchWriter(ABC, Generic[SizedT]):
    """The base class of a writer, which sends one node's messages to one destination in batches.

    The records are serialized, except in the writer of a Redis stream.
    """

    def __init__(self, sending: WriterResources) -> None:
        (self._tasks, self._memory_budget, self._start_limiter), self._is_sending = sending, False
        self._waiting_batches: list[tuple[Sequence[SizedT], Callable[[Refusals], None]]] = []
        self._unsplittable_indexes: list[int] = []
        """The indexes of the records in the current batch that must be stored together with the previous one.

        They are the records of each `AtomicBatch`, except its first.
        """
        self.later_records_stored = 0
        """How many records the queue has stored after those of the caller whose `done` callback is running.

        Only the records of the same shared batch count. The value is valid only during that callback.
        """

    @property
    def is_idle(self) -> bool:
        """Whether the writer has no work, and so may be discarded."""
        return not self._is_sending

    def put(self, records: Sequence[SizedT], done: Callable[[Refusals], None]) -> None:
        """Store records after all earlier ones, and then call `done` with any refusals."""
        self._waiting_batches.append((records, done))
        if not self._is_sending:
            self._is_sending = True
            self._start_limiter.start(self._send_batches)

    async def store_stamped(self, records: list[SizedT], stamp: BatchStamp | None) -> Refusals:
        """Store a batch, and return any refusals. `stamp` lets the destination recognize a retry.

        The retry may come from another node. This default ignores the stamp, and is for destinations
        that cannot recognize retries.
        """
        del stamp
        answers: asyncio.Queue[Refusals] = asyncio.Queue()
        self.put(records, answers.put_nowait)
        return await answers.get()

    @abstractmethod
    async def _store_batch(self, records: list[SizedT]) -> Refusals:
        """Store a batch, or raise the StreamlogError that applies to all its records."""

    async def _send_batches(self) -> None:
        self._start_limiter.on_started()
        while self._waiting_batches:
            batch = list[SizedT]()
            pending_callbacks = []
            size_bytes = 0
            self._unsplittable_indexes = []
            for records, on_stored in self._waiting_batches:
                if len(batch) >= BATCH_RECORDS or size_bytes >= BATCH_BYTES:
                    break
                indexes = range(len(batch), len(batch) + len(records))
                pending_callbacks.append((indexes, on_stored))
                if isinstance(records, AtomicBatch):
                    self._unsplittable_indexes += indexes[1:]
                batch += records
                size_bytes += sum(map(len, records))
            del self._waiting_batches[: len(pending_callbacks)]
            if is_large := size_bytes > SMALL_BATCH_BYTES:
                await self._memory_budget.take(size_bytes)
            refusals = await collect_refusals(self._store_batch(batch), len(batch))
            if is_large:
                self._memory_budget.give_back(size_bytes)
            for record_indexes, on_stored in pending_callbacks:
                self.later_records_stored = max(0, len(batch) - len(refusals) - record_indexes.stop)
                on_stored(
                    refusals
                    and {
                        index - record_indexes.start: refusals[index]
                        for index in record_indexes
                        if index in refusals
                    }
                )
        self._is_sending = False


class TopicBatchWriter(BatchWriter[bytes]):
    """Appends messages to a topic, whose partitions are chosen by key as a producer would."""

    def __init__(
        self,
        name: str,
        sending: WriterResources,
        queues: QueueSubsystem,
        appender: Appender,
        epochs: ProducerEpochs,
        clock: Clock,
    ) -> None:
        super().__init__(sending)
        self._topic_name = name
        self._topic_access = queues.topic_access
        self._appender = appender
        self._producer_epochs = epochs
        self._clock = clock
        self._batch_count = 0

    async def partition_count(self) -> int:
        """Return the topic's number of partitions for a `BatchStamp`, or 1 if it does not exist."""
        with suppress(StreamlogError):
            return len((await self._require_topic()).partitions)
        return 1

    async def store_stamped(self, records: list[bytes], stamp: BatchStamp | None) -> Refusals:
        return await collect_refusals(self._store_batch(records, stamp), len(records))

    async def _require_topic(self) -> Topic:
        await require_topics(self._topic_access.view, [self._topic_name])
        topic = self._topic_access.view.topic(self._topic_name)
        assert topic is not None
        return topic

    async def _store_batch(self, records: list[bytes], stamp: BatchStamp | None = None) -> Refusals:
        topic = await self._require_topic()
        producer_id, epoch, partition_count = stamp or (
            *await self._producer_epochs.allocate(),
            len(topic.partitions),
        )
        if partition_count > len(
            topic.partitions
        ):  # This node's metadata lags, or the topic was recreated.
            topic = (
                await retrying(
                    self._producer_epochs.cluster.operations.fetch_current_metadata, None
                )
            ).topics.get(topic.topic_id, topic)
            partition_count = min(partition_count, len(topic.partitions))
        parsed_records = list(map(Record.FromString, records))
        self._batch_count += 1
        indexes_by_partition, refusals = await self._assign_partitions(
            topic, parsed_records, partition_count, epoch if stamp else 0
        )

        async def append(number: int) -> None:
            batch = {"records": [parsed_records[index] for index in indexes_by_partition[number]]}
            try:
                request = AppendRequest(producer_id=producer_id, epoch=epoch, records=batch)
                await self._append_until_done(topic, number, request)
            except StreamlogError as error:
                refusals.update(dict.fromkeys(indexes_by_partition[number], error))

        await asyncio.gather(*map(append, indexes_by_partition))
        return refusals

    async def store_in_transaction(self, writer: Writer, records: Sequence[bytes]) -> None:
        """Add records to a transaction. Raises the first refusal."""
        topic = await self._require_topic()
        sent_counts_by_partition = Counter[int]()
        for _, batch in split_into_batches(records):
            parsed_records = list(map(Record.FromString, batch))
            keyless_selector = writer.producer.epoch + 1
            indexes_by_partition, refusals = await self._assign_partitions(
                topic, parsed_records, len(topic.partitions), keyless_selector
            )
            if refusals:
                raise refusals[min(refusals)]
            appends = [
                self._append_until_done(
                    topic,
                    partition_number,
                    transactional_append_request(
                        writer,
                        sent_counts_by_partition[partition_number],
                        [parsed_records[index] for index in indexes],
                    ),
                )
                for partition_number, indexes in indexes_by_partition.items()
            ]
            sent_counts_by_partition.update(
                {
                    partition_number: len(indexes)
                    for partition_number, indexes in indexes_by_partition.items()
                }
            )
            for failure in filter(None, await asyncio.gather(*appends, return_exceptions=True)):
                raise failure

    async def _assign_partitions(
        self, topic: Topic, records: list[Record], partition_count: int, keyless_selector: int
    ) -> tuple[dict[int, list[int]], dict[int, StreamlogError]]:
        """Validate records, and choose the partition of each valid one.

        Return the indexes of the records by partition, and the errors of the invalid records by index.
        Records without a key go to the partition that `keyless_selector` selects, or to the next one in round-robin
        order if `keyless_selector` is 0.
        """

        async def validate() -> dict[int, StreamlogError]:
            errors_by_index = await self._appender.schemas.find_invalid_records(
                topic, records, "the message"
            )
            for error in filter(is_temporary_error, errors_by_index.values()):
                raise error
            return errors_by_index

        config = topic.config
        indexes_by_partition = dict[int, list[int]]()
        refusals = await retrying(validate, None) if config.validates_schemas else {}
        now_ms = self._clock.wall_ms()
        for index, record in enumerate(records):
            if (size_bytes := record.ByteSize()) > config.max_batch_bytes:
                error_message = f"the message has {size_bytes:,} bytes, which exceeds max.batch.bytes of {topic.name}"
                refusals[index] = StreamlogError(Reason.BATCH_TOO_LARGE, error_message)
            elif config.is_compacted and not record.key:
                refusals[index] = missing_key_error(topic.name, "a message without a routing key")
            elif index not in refusals:
                record.timestamp_delta_ms = now_ms
                partition_selector = (
                    default_partitioner(record.key)
                    if record.key
                    else keyless_selector or self._batch_count
                )
                indexes_by_partition.setdefault(partition_selector % partition_count, []).append(
                    index
                )
        return indexes_by_partition, refusals

    async def _append_until_done(
        self, topic: Topic, partition_number: int, request: AppendRequest
    ) -> None:
        async def attempt() -> None:
            if self._topic_access.is_deleted(topic.topic_id):
                raise StreamlogError(Reason.UNKNOWN_TOPIC, f"topic {topic.name} was deleted")
            await self._topic_access.send_append(
                (topic.topic_id, partition_number), deepcopy(request)
            )

        await retrying(attempt, None)


class DelayWriter(BatchWriter[bytes]):
    """Schedules delayed messages, which enter the topic of an internal forwarding queue when due.

    That queue then publishes them to their exchange. If a record has an id, the message can be
    cancelled by that id.
    """

    def __init__(
        self, topic: str, sending: WriterResources, queues: QueueSubsystem, random: Random
    ) -> None:
        super().__init__(sending)
        self._topic = topic
        self._schedule = queues.schedule_service.schedule
        self._random = random

    async def _store_batch(self, records: list[bytes]) -> Refusals:
        refusals: dict[int, StreamlogError] = {}

        async def schedule(index: int) -> None:
            record = Record.FromString(records[index])
            message = Envelope.from_record(record)
            delay_ms = message.properties.get("delay_ms") or requested_delay_ms(
                message.headers or {}
            )
            request = ScheduleRequest(
                topic=self._topic,
                id=record.record_id.decode() or f"{self._random.getrandbits(96):x}",
                due=DueTime(delay_ms=min(delay_ms, 1 << 62)),
                key=record.key or None,
                value=record.value,
                headers=record.headers,
            )
            try:
                await retrying(partial(self._schedule, request), None)
            except StreamlogError as error:
                refusals[index] = error

        await asyncio.gather(*map(schedule, range(len(records))))
        return refusals
