"""The worker, which handles a consumer group's records concurrently but in order per key.

`worker_lanes` decides which records may start. `worker_progress` decides what may be committed.
`worker_dead_letters` stores the records that failed. This module runs the handlers on the
consumer's event loop and reacts to rebalances.

A revoked partition is drained. Records that no handler has seen are left to the next owner, running
handlers are awaited, and finished records are committed before the consumer releases the partition.
For a lost partition nothing is committed, even if its handlers still finish.

Invariants:
- An offset is committed only when every record below it was handled or deliberately skipped.
- At most `max_in_flight` records are read but unfinished.
- No handler starts while the consumer's session is unconfirmed.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, Literal, Protocol, get_args, runtime_checkable

from streamlog.client.arguments import (
    Milliseconds,
    as_ms,
    check_functions,
    check_range,
    checked_int,
    topic_name,
)
from streamlog.client.callbacks import as_application_error
from streamlog.client.errors import ClientClosed, ClientError, WrongUse
from streamlog.client.groups.member import SessionLease
from streamlog.client.groups.rebalance import RebalanceListener
from streamlog.client.groups.worker_dead_letters import WorkerDeadLetterWriter
from streamlog.client.groups.worker_lanes import KeyOrderedQueue
from streamlog.client.groups.worker_progress import PartitionProgress, TrackedRecord
from streamlog.client.log import LOG
from streamlog.client.produce.producer import Producer
from streamlog.client.records import ConsumerRecord, TopicPartition
from streamlog.client.signals import stop_on_signals
from streamlog.client.tasks import Tasks

CONCURRENCY_MAX: Final = 10_000
IN_FLIGHT_MAX: Final = 1_000_000
COMMIT_MS_MIN: Final = 10
COMMIT_MS_MAX: Final = 60_000
RETRY_MS_FIRST: Final = 50
RETRY_MS_MAX: Final = 5_000
"""The longest pause before a retry. The pause starts at RETRY_MS_FIRST and doubles."""
POLL_TIMEOUT_MS: Final = 60_000.0
"""The timeout of one wait for records. The worker then simply waits again."""
SESSION_RECHECK_INTERVAL_MS: Final = 20.0
"""How often a worker checks whether a heartbeat has renewed its consumer group session.

No handler starts while the session may have expired.
"""
FINAL_COMMIT_TIMEOUT_S: Final = 3.0
"""How long a cancelled run waits for its last commit."""
ATTEMPTS_MAX: Final = 1_000
DEAD_LETTER_ATTEMPTS: Final = 5
"""The default number of attempts before a record becomes a dead letter."""
REFILL_DIVISOR: Final = 4
"""The worker fetches more records once 1/`REFILL_DIVISOR` of its `max_in_flight` limit is free.

Cutting a batch into small pieces costs more than waiting for a few records to finish.
"""

Handler = Callable[[ConsumerRecord], Awaitable[object] | None]
ErrorAction = Literal["retry", "skip", "dead_letter", "stop"]
ERROR_ACTIONS: Final = get_args(ErrorAction)
OnError = Callable[[ConsumerRecord, Exception], ErrorAction | Awaitable[ErrorAction]]
KeyFunction = Callable[[ConsumerRecord], Hashable | None]


@runtime_checkable
class WorkerConsumer(Protocol):
    """The methods of a group consumer that a worker uses."""

    async def getmany(
        self, *, max_records: int = ..., timeout_ms: float = ...
    ) -> dict[TopicPartition, list[ConsumerRecord]]: ...

    async def commit(self, offsets: Mapping[tuple[str, int], Any] | None = ...) -> None: ...

    def commit_nowait(
        self,
        offsets: Mapping[tuple[str, int], Any] | None = ...,
        on_commit: Callable[[ClientError | None, Any], None] | None = ...,
    ) -> None: ...

    def pause(self, *partitions: tuple[str, int]) -> None: ...

    def resume(self, *partitions: tuple[str, int]) -> None: ...

    async def seek(self, partition: tuple[str, int], offset: int) -> None: ...

    def listen(self, listener: RebalanceListener | None) -> None: ...

    def hand_out_as_stored(self, as_stored: bool) -> None: ...

    def deserialize(self, record: ConsumerRecord) -> ConsumerRecord: ...

    def new_producer(self, **options: Any) -> Producer: ...

    @property
    def lease(self) -> SessionLease | None: ...


@dataclass(slots=True, eq=False)
class _WorkerPartition:
    """The worker's state for one partition, for as long as the member owns it."""

    topic_partition: TopicPartition
    progress: PartitionProgress = field(default_factory=PartitionProgress)
    running: int = 0
    """The number of the partition's records that handlers are working on."""
    leaving: asyncio.Event = field(default_factory=asyncio.Event)
    """An event that is set when no further record of the partition may start."""
    committed: int | None = None
    """The highest offset that is known to be committed."""
    is_paused: bool = False


@dataclass(slots=True, eq=False)
class _RecordJob:
    """A record that a `Worker` has read, and that waits for the handler or is being handled."""

    partition: _WorkerPartition
    record: ConsumerRecord
    tracked: TrackedRecord
    stored: ConsumerRecord | None = None
    """The record before deserialization. It is kept only if there is a dead-letter topic."""
    failure: Exception | None = None
    """The error of the deserializer or the key function. No handler sees such a record."""


class Worker:
    """Runs a handler on the records of a consumer group, concurrently but in order per key.

    The worker commits an offset only when all records before it are done. A handler may see a
    record again after a crash, or if its partition moved to another member before the commit.

    Args:
        consumer: An entered consumer with a `group` and `auto_commit_ms=None`. Nothing else may
            read from it while the worker runs.
        handler: A coroutine function that takes a `ConsumerRecord`. A plain function also works,
            but runs on the event loop.
        concurrency: The number of handlers that run at a time, 1 to 10,000 (default 64).
        key: A function that returns a record's ordering key. Records of one partition with the same
            key are handled one at a time, in order. Records whose key is None are handled in any
            order. The default is the record's own key.
        max_in_flight: The most records that may be read but unfinished, 1 to 1,000,000 (default
            1,000). A partition is paused while this many of its records wait behind an unfinished
            one.
        on_error: What to do when the handler raises. "stop" (the default) ends `run` once the
            record has had its attempts. A function receives the record and the exception, and
            returns "retry", "skip" (the record counts as done), "dead_letter" or "stop". The pause
            before a retry grows from 50 ms to 5 s, and records with the same key wait.
        commit_ms: The interval between commits, 10 to 60,000 ms (default 1,000) or a timedelta.
        max_attempts: The most attempts per record, 1 to 1,000. After the last one the record
            becomes a dead letter, or `run` ends if there is no `dead_letter_topic`. The default is
            5 with a `dead_letter_topic`. Without one, only `on_error` decides by default.
        dead_letter_topic: The topic for records that have used up their attempts or cannot be
            deserialized. They are copied unchanged, with `streamlog.dlq.*` headers that give their
            origin and the error. A record counts as done when its copy is acknowledged.
        producer: The producer for dead letters. By default the worker creates one.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: An argument is out of range, or `producer` is given without `dead_letter_topic`.

    Example:
        ```python
        from streamlog.client import Consumer, Worker

        async def handle(record):
            print(record.key, record.value)

        async with Consumer(
            "127.0.0.1:9092", group="shipping", topics=["orders"], auto_commit_ms=None
        ) as consumer:
            await Worker(consumer, handle, concurrency=32).run()
        ```
    """

    def __init__(
        self,
        consumer: WorkerConsumer,
        handler: Handler,
        *,
        concurrency: int = 64,
        key: KeyFunction | None = None,
        max_in_flight: int = 1_000,
        on_error: Literal["stop"] | OnError = "stop",
        commit_ms: Milliseconds = 1_000,
        max_attempts: int | None = None,
        dead_letter_topic: str | None = None,
        producer: Producer | None = None,
    ) -> None:
        concurrency = checked_int("concurrency", concurrency, 1, CONCURRENCY_MAX)
        max_in_flight = checked_int("max_in_flight", max_in_flight, 1, IN_FLIGHT_MAX)
        commit_ms = as_ms(commit_ms)
        check_range("commit_ms", commit_ms, COMMIT_MS_MIN, COMMIT_MS_MAX)
        check_functions(key=key)
        if max_attempts is not None:
            max_attempts = checked_int("max_attempts", max_attempts, 1, ATTEMPTS_MAX)
        if producer is not None and dead_letter_topic is None:
            raise ValueError("producer is for dead letters; name a dead_letter_topic, too")
        if not isinstance(consumer, WorkerConsumer):
            raise TypeError(f"consumer is {consumer!r}; give a streamlog.client.Consumer")
        if not isinstance(producer, Producer | None):
            raise TypeError(f"producer is {producer!r}; give a streamlog.client.Producer")
        if not callable(handler):
            raise TypeError(f"handler is {handler!r}; give a function")
        if on_error != "stop" and not callable(on_error):
            raise ValueError(f'on_error is {on_error!r}; allowed are "stop" and a function')
        self._consumer = consumer
        self._handler = handler
        if getattr(consumer, "_tracing", None) is not None:
            self._handler = partial(_call_handler_in_span, consumer, handler)
        self._concurrency = concurrency
        self._max_in_flight = max_in_flight
        self._key_function = key
        self._on_error = None if on_error == "stop" else on_error
        self._commit_interval_ms = commit_ms
        self._dead_letter_writer: WorkerDeadLetterWriter | None = None
        if dead_letter_topic is not None:
            topic = topic_name(dead_letter_topic)
            self._dead_letter_writer = WorkerDeadLetterWriter(
                topic, producer, consumer.new_producer
            )
            max_attempts = max_attempts or DEAD_LETTER_ATTEMPTS
        self._max_attempts = max_attempts
        self._records_by_key: KeyOrderedQueue[_RecordJob] = KeyOrderedQueue()
        self._partitions: dict[TopicPartition, _WorkerPartition] = {}
        self._partitions_to_commit: dict[TopicPartition, _WorkerPartition] = {}
        """The partitions whose new offset has not been sent in a commit yet."""
        self._unfinished_count = 0
        """The number of records that are waiting or being handled."""
        self._active_task_count = 0
        """The number of tasks that are handling records."""
        self._tasks = Tasks(self._fail)
        self._changed = asyncio.Event()
        self._started = self._is_stopping = False
        self._failure: BaseException | None = None

    @property
    def in_flight(self) -> int:
        """The number of records that have been read but are not finished."""
        return self._unfinished_count

    async def run(self) -> None:
        """Handle records until `stop` is called, the consumer is closed, or a record fails finally.

        Before it returns, the worker waits for running handlers and commits the finished records.
        Records that were read but not handled go to the next reader, which may be this consumer.
        Ctrl-C, SIGTERM and an exit inside a handler end the work in the same way. Cancelling `run`
        cancels the handlers and commits what had been finished.

        Raises:
            Exception: The handler's exception, if it stopped the worker.
            ClientError: Reading failed, or the final commit did.
            WrongUse: The worker has run before, or the consumer commits automatically.
        """
        if self._started:
            raise WrongUse("a worker runs once; make another one")
        self._started = True
        async with stop_on_signals(self.stop):
            await self._run_with_dead_letters()

    async def _run_with_dead_letters(self) -> None:
        if self._dead_letter_writer is None:
            await self._run()
            return
        async with self._dead_letter_writer:
            self._consumer.hand_out_as_stored(True)
            try:
                await self._run()
            finally:
                self._consumer.hand_out_as_stored(False)

    async def _run(self) -> None:
        self._consumer.listen(self)
        background_tasks = Tasks(self._fail)
        background_tasks.start(self._read_loop())
        background_tasks.start(self._commit_regularly())
        try:
            await self._wait_until(lambda: self._is_stopping)
            await background_tasks.close()
            await self._wait_until(lambda: self._active_task_count == 0)
            await self._commit_and_rewind()
        except asyncio.CancelledError:
            self.stop()
            await background_tasks.close()
            await self._tasks.close()
            with suppress(TimeoutError):
                async with asyncio.timeout(FINAL_COMMIT_TIMEOUT_S):
                    await self._commit_and_rewind()
            raise
        finally:
            self._is_stopping = True
            await background_tasks.close()
            await self._tasks.close()
            self._consumer.listen(None)
        if self._failure is not None:
            raise self._failure

    def stop(self) -> None:
        """Start no more handlers, and end `run` when the running ones have finished."""
        self._is_stopping = True
        self._stop_partitions(self._partitions.values())

    # Listener.

    async def revoked(self, partitions: Sequence[TopicPartition]) -> None:
        """Wait for the handlers of revoked partitions, and commit. The consumer calls this.

        Args:
            partitions: The partitions that the member must give up.
        """
        worker_partitions = [
            self._partitions[topic_partition]
            for topic_partition in partitions
            if topic_partition in self._partitions
        ]
        try:
            self._stop_partitions(worker_partitions)
            await self._wait_until(
                lambda: not any(worker_partition.running for worker_partition in worker_partitions)
            )
            offsets = _uncommitted_offsets(worker_partitions)
            if offsets:
                await self._consumer.commit(offsets)
        except ClientError as error:
            # The next owner starts at the previous commit, and handles these records again.
            _log_commit_failure(error)
        finally:
            self.lost(partitions)

    def lost(self, partitions: Sequence[TopicPartition]) -> None:
        """Forget lost partitions, and ignore their handlers' results. The consumer calls this.

        Args:
            partitions: The partitions that another member may already own.
        """
        worker_partitions = [
            self._partitions.pop(topic_partition)
            for topic_partition in partitions
            if topic_partition in self._partitions
        ]
        for worker_partition in worker_partitions:
            self._partitions_to_commit.pop(worker_partition.topic_partition, None)
        self._stop_partitions(worker_partitions)

    def unfinished(self) -> dict[TopicPartition, range]:
        """Return the records that hold back commits. The consumer reports them in heartbeats.

        Returns:
            A range with the offset of the oldest unfinished record, for each partition in which a
                handler has started on that record.
        """
        oldest_offsets = (
            (topic_partition, worker_partition.progress.held)
            for topic_partition, worker_partition in self._partitions.items()
        )
        return {
            topic_partition: range(oldest_offset, oldest_offset + 1)
            for topic_partition, oldest_offset in oldest_offsets
            if oldest_offset is not None
        }

    def _stop_partitions(self, worker_partitions: Iterable[_WorkerPartition]) -> None:
        """Start no more handlers for these partitions, and drop their queued records."""
        for worker_partition in worker_partitions:
            worker_partition.leaving.set()
        self._unfinished_count -= self._records_by_key.drop_matching(
            lambda job: job.partition.leaving.is_set()
        )
        self._changed.set()

    # Reading.

    async def _read_loop(self) -> None:
        refill_count_min = max(1, self._max_in_flight // REFILL_DIVISOR)
        try:
            while True:
                await self._wait_until(
                    lambda: self._max_in_flight - self._unfinished_count >= refill_count_min
                )
                free_slot_count = self._max_in_flight - self._unfinished_count
                records_by_partition = await self._consumer.getmany(
                    max_records=free_slot_count, timeout_ms=POLL_TIMEOUT_MS
                )
                # Register all records before a `key` function can raise.
                jobs = [
                    job
                    for topic_partition, records in records_by_partition.items()
                    for job in self._create_jobs(topic_partition, records)
                ]
                ordering_key_of = (
                    self._ordering_key_of
                    if self._dead_letter_writer is None
                    else self._deserialize_and_get_ordering_key
                )
                self._enqueue_jobs([(ordering_key_of(job), job) for job in jobs])
        except ClientClosed:
            self.stop()
        except BaseException as raised_error:
            self._fail_unless_cancelled(raised_error)

    def _create_jobs(
        self, topic_partition: TopicPartition, records: Sequence[ConsumerRecord]
    ) -> list[_RecordJob]:
        worker_partition = self._partitions.get(topic_partition)
        if worker_partition is None or records[0].offset < worker_partition.progress.next_offset:
            # The partition is newly assigned, or its position was moved back.
            if worker_partition is not None:
                self.lost([topic_partition])
            worker_partition = self._partitions[topic_partition] = _WorkerPartition(topic_partition)
        jobs = [
            _RecordJob(worker_partition, record, worker_partition.progress.track(record.offset))
            for record in records
        ]
        if self._is_stopping or worker_partition.leaving.is_set():
            return []  # The next reader starts at these records.
        if (
            worker_partition.progress.tracked_record_count >= self._max_in_flight
            and not worker_partition.is_paused
        ):
            worker_partition.is_paused = True
            self._consumer.pause(topic_partition)
        return jobs

    def _enqueue_jobs(self, keys_and_jobs: Sequence[tuple[Hashable | None, _RecordJob]]) -> None:
        for ordering_key, job in keys_and_jobs:
            self._records_by_key.add(ordering_key, job)
        self._unfinished_count += len(keys_and_jobs)
        for _ in range(
            min(self._concurrency - self._active_task_count, self._records_by_key.ready)
        ):
            self._active_task_count += 1
            self._tasks.start(self._handle_ready_records())

    def _deserialize_and_get_ordering_key(self, job: _RecordJob) -> Hashable | None:
        """Deserialize a job's record, and return the key that orders it among the other records.

        If the deserializer or the key function fails, keep the error in the job and return None. The
        record then becomes a dead letter.
        """
        job.stored = job.record
        try:
            job.record = self._consumer.deserialize(job.record)
            return self._ordering_key_of(job)
        except WrongUse:
            raise
        except Exception as error:
            job.failure = error
            return None

    def _ordering_key_of(self, job: _RecordJob) -> Hashable | None:
        record = job.record
        key = record.key if self._key_function is None else self._key_function(record)
        if key is None:
            return None
        try:
            hash(key)
        except TypeError:
            raise WrongUse(
                f"the key of {record.topic}/{record.partition} at offset {record.offset} is a"
                f" {type(key).__name__}, which is not hashable; give the worker a `key` function"
            ) from None
        return record.topic, record.partition, key

    # Handling.

    async def _handle_ready_records(self) -> None:
        """Run the handler on one queued record after another, until no record is free to start."""
        try:
            while (key_and_job := self._records_by_key.next()) is not None:
                ordering_key, job = key_and_job
                worker_partition = job.partition
                worker_partition.running += 1
                try:
                    is_done = await self._wait_for_valid_session(
                        worker_partition
                    ) and await self._handle(job)
                finally:
                    worker_partition.running -= 1
                    self._unfinished_count -= 1
                    self._records_by_key.release(ordering_key)
                    self._changed.set()
                if is_done:
                    self._on_record_done(worker_partition, job.tracked)
                # A handler that never awaits must not starve the event loop.
                await asyncio.sleep(0)
        except BaseException as raised_error:
            self._fail_unless_cancelled(raised_error)
        finally:
            self._active_task_count -= 1
            self._changed.set()

    async def _wait_for_valid_session(self, worker_partition: _WorkerPartition) -> bool:
        """Wait until the member's session is confirmed, before a handler starts on a record.

        Return False if the partition is given up first. The wait matters after this process was
        suspended, because another member may own the partition by then.
        """
        read_clock_s = asyncio.get_running_loop().time
        while (
            session_lease := self._consumer.lease
        ) is not None and read_clock_s() >= session_lease.until_s:
            if await _wait_for_event(worker_partition.leaving, SESSION_RECHECK_INTERVAL_MS):
                return False
        return True

    async def _handle(self, job: _RecordJob) -> bool:
        """Run the handler with retries. Return whether the record is done.

        A record is done when it was handled, skipped, or stored as a dead letter.
        """
        if job.failure is not None:
            return await self._store_dead_letter(job, 1, job.failure)
        job.tracked.is_begun = True
        retry_delay_ms = RETRY_MS_FIRST
        attempt_count = 0
        while True:
            attempt_count += 1
            try:
                awaitable = self._handler(job.record)
                if awaitable is not None:  # A plain function has already finished.
                    await awaitable
                return True
            except BaseException as raised_error:
                error = as_application_error(raised_error)
                if error is None:
                    raise
                action = await self._choose_error_action(job.record, error, attempt_count)
                if action == "skip":
                    return True
                if action == "dead_letter":
                    return await self._store_dead_letter(job, attempt_count, error)
                if action == "stop":
                    record = job.record
                    record_location = f"{record.topic}/{record.partition} at offset {record.offset}"
                    error.add_note(f"raised by the handler of {record_location}")
                    self._fail(error)
                    return False
            if await _wait_for_event(job.partition.leaving, retry_delay_ms):
                return False  # Its next owner will try again.
            retry_delay_ms = min(2 * retry_delay_ms, RETRY_MS_MAX)

    async def _choose_error_action(
        self, record: ConsumerRecord, error: Exception, attempt_count: int
    ) -> ErrorAction:
        action: ErrorAction = "stop" if self._max_attempts is None else "retry"
        if self._on_error is not None:
            action_or_awaitable = self._on_error(record, error)
            action = (
                await action_or_awaitable
                if inspect.isawaitable(action_or_awaitable)
                else action_or_awaitable
            )
        if action not in ERROR_ACTIONS:
            raise ValueError(f"on_error returned {action!r}; allowed are {ERROR_ACTIONS}")
        if (
            action == "retry"
            and self._max_attempts is not None
            and attempt_count >= self._max_attempts
        ):
            return "stop" if self._dead_letter_writer is None else "dead_letter"
        if action == "dead_letter" and self._dead_letter_writer is None:
            raise ValueError("on_error returned 'dead_letter'; give the worker a dead_letter_topic")
        return action

    async def _store_dead_letter(
        self, job: _RecordJob, attempt_count: int, error: Exception
    ) -> bool:
        """Store the record as a dead letter, and return whether that succeeded."""
        assert self._dead_letter_writer is not None
        wait_or_give_up = partial(_wait_for_event, job.partition.leaving)
        return await self._dead_letter_writer.store(
            job.stored or job.record, attempt_count, error, wait_or_give_up
        )

    def _on_record_done(
        self, worker_partition: _WorkerPartition, tracked_record: TrackedRecord
    ) -> None:
        if (
            worker_partition.progress.mark_done(tracked_record)
            and self._partitions.get(worker_partition.topic_partition) is worker_partition
        ):
            self._partitions_to_commit[worker_partition.topic_partition] = worker_partition
        if (
            worker_partition.is_paused
            and not worker_partition.leaving.is_set()
            and 2 * worker_partition.progress.tracked_record_count <= self._max_in_flight
        ):
            worker_partition.is_paused = False
            self._consumer.resume(worker_partition.topic_partition)

    # Committing.

    async def _commit_regularly(self) -> None:
        while True:
            await asyncio.sleep(self._commit_interval_ms / 1_000)
            advanced_partitions = self._partitions_to_commit
            self._partitions_to_commit = {}
            offsets = _uncommitted_offsets(advanced_partitions.values())
            if not offsets:
                continue
            try:
                self._consumer.commit_nowait(
                    offsets, self._commit_callback(advanced_partitions, offsets)
                )
            except ClientClosed:
                self.stop()
                return
            except ClientError as error:  # Too many commits are pending, so retry with the next.
                _log_commit_failure(error)
                self._partitions_to_commit = advanced_partitions | self._partitions_to_commit

    def _commit_callback(
        self,
        worker_partitions: Mapping[TopicPartition, _WorkerPartition],
        offsets: Mapping[tuple[str, int], int],
    ) -> Callable[[ClientError | None, Any], None]:
        """Return a callback that records the outcome of committing these offsets.

        After a failure, the partitions that the worker still owns are included in the next commit.
        """

        def committed(error: ClientError | None, _: object) -> None:
            if error is not None:
                _log_commit_failure(error)
            for topic_partition, offset in offsets.items():
                worker_partition = worker_partitions[TopicPartition(*topic_partition)]
                if error is None:
                    worker_partition.committed = max(worker_partition.committed or 0, offset)
                elif self._partitions.get(worker_partition.topic_partition) is worker_partition:
                    self._partitions_to_commit[worker_partition.topic_partition] = worker_partition

        return committed

    async def _commit_and_rewind(self) -> None:
        """Commit the finished records, and seek each partition back to its first unfinished record."""
        worker_partitions = list(self._partitions.values())
        try:
            for worker_partition in worker_partitions:
                resume_offset = worker_partition.progress.resume_offset
                if (
                    resume_offset is not None
                    and self._partitions.get(worker_partition.topic_partition) is worker_partition
                ):
                    await self._consumer.seek(worker_partition.topic_partition, resume_offset)
            offsets = _uncommitted_offsets(self._partitions.values())
            if offsets:
                await self._consumer.commit(offsets)
            for worker_partition in self._partitions.values():
                if worker_partition.is_paused:
                    self._consumer.resume(worker_partition.topic_partition)
        except ClientClosed:
            pass  # The consumer has already called `revoked`.
        except ClientError as error:
            if self._failure is None:
                self._failure = error

    # Waiting.

    def _fail(self, error: BaseException) -> None:
        """Stop the worker, and keep the first error for `run` to raise."""
        if self._failure is None:
            self._failure = error
        self.stop()

    def _fail_unless_cancelled(self, raised_error: BaseException) -> None:
        """Stop the worker so that `run` raises a task's exception. Re-raise a cancellation instead.

        SystemExit also stops the worker, because it would otherwise end the event loop with all handlers.
        """
        error = as_application_error(raised_error)
        if error is None and isinstance(raised_error, asyncio.CancelledError | GeneratorExit):
            raise raised_error
        self._fail(error or raised_error)

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            self._changed.clear()
            await self._changed.wait()


async def _call_handler_in_span(consumer: Any, handler: Handler, record: ConsumerRecord) -> None:
    with consumer.traced(record):
        if (awaitable := handler(record)) is not None:
            await awaitable


def _uncommitted_offsets(
    worker_partitions: Iterable[_WorkerPartition],
) -> dict[tuple[str, int], int]:
    """Return how far each partition is processed, unless that offset is known to be committed."""
    return {
        worker_partition.topic_partition: processed_offset
        for worker_partition in worker_partitions
        if (processed_offset := worker_partition.progress.position) is not None
        and processed_offset != worker_partition.committed
    }


def _log_commit_failure(error: ClientError) -> None:
    """Log a failed commit. Its records are committed later or handled again."""
    LOG.warning(
        "group_worker_commit_failed", extra={"reason": error.reason, "error": error.message}
    )


async def _wait_for_event(event: asyncio.Event, timeout_ms: float) -> bool:
    """Wait for an event, and return whether it was set in time."""
    try:
        async with asyncio.timeout(timeout_ms / 1_000):
            await event.wait()
    except TimeoutError:
        return False
    return True
