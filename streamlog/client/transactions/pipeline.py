"""Consumes, transforms and produces records exactly once.

Each batch's results and offsets are one transaction. The pipeline keeps no other state. After any
failure it joins its consumer group again, whose coordinator hands out a partition only when no open
transaction can change its offset. So it never needs to know the outcome of a transaction.

Invariant: before a pipeline advises skipping a record, it has committed all records before that one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from inspect import isasyncgen, isawaitable
from typing import Any, Final, Protocol

from streamlog.client.arguments import (
    Milliseconds,
    as_ms,
    check_functions,
    check_text,
    checked_int,
    topic_name,
)
from streamlog.client.connections.backoff import Backoff
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import (
    ClientError,
    PermissionDenied,
    RecordUndecodable,
    TransactionAborted,
    TransactionOutcomeUnknown,
    WrongUse,
)
from streamlog.client.groups.options import GroupOptions, checked_subscription
from streamlog.client.log import LOG
from streamlog.client.produce.producer import TRANSACTION_TIMEOUT_RANGE_MS, Producer
from streamlog.client.records import ConsumerRecord
from streamlog.client.tracing_option import tracing_of
from streamlog.client.transactions.results import PipelineResults, TracedResults
from streamlog.model.errors import Reason

POLL_MS: Final = 200
"""How long a pipeline waits for records in one poll, and so how soon an idle one notices `stop`."""
BATCH_TARGET_MS: Final = 1_000
"""The target processing time of a batch, so that a slow function misses no consumer group deadline."""
BATCH_GROWTH_MAX: Final = 10
"""The largest factor by which a batch may grow over the previous one."""
YIELD_INTERVAL_MS: Final = 20
"""How often a pipeline yields to the event loop between records, so that heartbeats are sent.

This matters if the application's function never awaits.
"""
RETRY_MS_FIRST: Final = 50.0
RETRY_MS_MAX: Final = 5_000.0
SKIP_RECORD_HINT: Final = (
    "A pipeline cannot seek. Skip the record with 'streamlog group reset', or deserialize in the"
    " pipeline's function, which can return None for such a record."
)
_BAD_RECORD_REASONS: Final = frozenset(
    reason.name
    for reason in (
        Reason.BATCH_TOO_LARGE,
        Reason.INVALID_BATCH,
        Reason.INVALID_TIMESTAMP,
        Reason.MESSAGE_TOO_LARGE,
        Reason.SCHEMA_VIOLATION,
    )
)
"""The error reasons that a single invalid output record can cause."""

Transform = Callable[[PipelineResults], Awaitable[Exception | None]]
"""A callable that runs a pipeline's function on each input record of a batch.

It stops at the first exception and returns it. It returns None if all records succeeded.
"""


class PipelineClient(Protocol):
    """The part of `Client` that a pipeline uses."""

    settings: dict[str, Any]

    def producer(self, **options: Any) -> Producer: ...

    def consumer(self, **options: Any) -> Consumer: ...


class Pipeline:
    """Applies a function to the records of some topics, and writes the results exactly once.

    Get one from `Client.pipeline`. It runs once.

    Example:
        ```python
        pipeline = client.pipeline("orders", "order-copies", lambda r: r.value, group="copying")
        await pipeline.run()
        ```
    """

    def __init__(
        self,
        client: PipelineClient,
        source: str | Sequence[str],
        target: str,
        function: Callable[[ConsumerRecord], Any],
        *,
        group: str,
        instance_id: str,
        max_records: int,
        transaction_timeout_ms: Milliseconds,
        consumer_options: Mapping[str, Any] | None,
        producer_options: Mapping[str, Any] | None,
    ) -> None:
        check_text(group=group, instance_id=instance_id)
        check_functions(coroutines=True, function=function)
        if function is None:
            raise TypeError("function is None; give a function that takes a record")
        topics = checked_subscription([source] if isinstance(source, str) else source, "")
        if not topics:
            raise ValueError("source is empty; name at least one topic")
        if not group:
            raise ValueError("group is empty; name the consumer group that keeps the offsets")
        GroupOptions(group, topics, instance_id)  # This checks the arguments.
        self._client = client
        self._target_topic = topic_name(target)
        self._function = function
        if self._target_topic in topics.topics:
            raise ValueError(
                f"the target {target!r} is also a source, so the pipeline would process its own"
                " results; choose another topic, or write such a loop with tx.commit_offsets"
            )
        self._max_records = checked_int("max_records", max_records, 1, 1_000_000)
        timeout_ms = checked_int(
            "transaction_timeout_ms", as_ms(transaction_timeout_ms), *TRANSACTION_TIMEOUT_RANGE_MS
        )
        environment = client.settings["environment"]
        # A group's name has no colon, so the pipelines of different groups never fence each other.
        self._transactional_id = f"{group}:{instance_id or environment.random_bytes(12).hex()}"
        self._consumer_options = _merge_options(
            "consumer_options",
            consumer_options,
            group=group,
            topics=topics.topics,
            instance_id=instance_id,
            auto_commit_ms=None,
            tracing=False,
        )
        self._consumer_options.setdefault("session_timeout_ms", 10_000)
        self._producer_options = _merge_options(
            "producer_options",
            producer_options,
            transactional_id=self._transactional_id,
            transaction_timeout_ms=timeout_ms,
            tracing=False,  # A batch mixes many traces, so each result gets its context earlier.
        )
        self._key_serializer = self._producer_options.pop("key_serializer", None)
        self._value_serializer = self._producer_options.pop("value_serializer", None)
        check_functions(
            key_serializer=self._key_serializer, value_serializer=self._value_serializer
        )
        self._group = group
        self._tracing = tracing_of(environment)
        self._backoff = Backoff(RETRY_MS_FIRST, RETRY_MS_MAX, environment.random)
        self._clock = environment.clock
        self._next_batch_size = 1
        self._stopping = asyncio.Event()
        self._has_run = False

    async def run(self) -> None:
        """Process records until `stop` is called.

        Once it has reached the cluster, the pipeline outlasts timeouts, rebalances and outages. It
        logs each of them, and continues from the committed offsets.

        Raises:
            Exception: The function or a serializer raised it. Its notes name the source record, and
                say how to skip that one.
            ProducerFenced: Another instance with the same `instance_id` has started. The pipeline
                notices that when it next writes.
            TransactionAborted: The results cannot be written, for example because the target does
                not exist or a record is too large.
            ClientError: The cluster was unreachable at the start, or the source cannot be read.
            WrongUse: The pipeline has run before.
        """
        await self._run(self._apply_function)

    async def _run(self, transform: Transform) -> None:
        if self._has_run:
            raise WrongUse("a pipeline runs once; make another one")
        self._has_run = True
        async with self._client.producer(**self._producer_options) as producer:
            try:
                async with producer.transaction():
                    pass  # This aborts what an earlier run of this instance has left open.
            except PermissionDenied as error:
                prefix = f"{self._group}:"
                error.add_note(f"A pipeline needs WRITE on the transactional id prefix {prefix!r}.")
                raise
            while not self._stopping.is_set():
                async with self._client.consumer(**self._consumer_options) as consumer:
                    failure = await self._process_batches(consumer, producer, transform)
                if failure is not None:
                    await self._log_and_pause_before_restart(failure)

    def stop(self) -> None:
        """End `run` when the current batch is finished."""
        self._stopping.set()

    async def _process_batches(
        self, consumer: Consumer, producer: Producer, transform: Transform
    ) -> ClientError | None:
        """Read, transform and commit batches until `stop` is called, and then return None.

        After a temporary error, return that error, so that the caller restarts with a new consumer.
        """
        while not self._stopping.is_set():
            try:
                records_by_partition = await consumer.getmany(
                    max_records=self._next_batch_size, timeout_ms=POLL_MS
                )
            except RecordUndecodable as error:
                error.add_note(SKIP_RECORD_HINT)
                raise
            except ClientError as error:
                return _raise_unless_transient(error)
            if not records_by_partition:
                continue
            # The function runs before the transaction begins, so that it holds no reader up.
            records = [
                record
                for partition_records in records_by_partition.values()
                for record in partition_records
            ]
            results = self._new_results_for(records)
            began_ms = self._clock.monotonic_ms()
            failure = await transform(results)
            self._adjust_batch_size(len(records), self._clock.monotonic_ms() - began_ms)
            transient_error = None
            try:
                await self._commit(consumer, producer, results, range(results.finished_input_count))
            except ClientError as error:
                transient_error = _raise_unless_transient(error)
            if failure is not None:
                if isinstance(failure, StopIteration):  # A coroutine cannot raise that.
                    cause = failure
                    failure = RuntimeError("the function raised StopIteration")
                    failure.__cause__ = cause
                self._add_failed_record_notes(
                    failure, records[results.finished_input_count], may_skip=transient_error is None
                )
                raise failure
            if transient_error is not None:
                return transient_error
            self._backoff.reset()
        return None

    def _new_results_for(self, records: list[ConsumerRecord]) -> PipelineResults:
        results_arguments = records, self._key_serializer, self._value_serializer
        if self._tracing is None:
            return PipelineResults(*results_arguments)
        return TracedResults(*results_arguments, self._tracing, self._group, self._target_topic)

    async def _commit(
        self, consumer: Consumer, producer: Producer, results: PipelineResults, input_indexes: range
    ) -> None:
        """Commit some input records' outputs and offsets in a transaction. `input_indexes` has their indexes.

        If an output is refused as invalid, commit the inputs before the one that produced it, and raise.
        """
        if not input_indexes:
            return
        try:
            async with producer.transaction() as transaction:
                await transaction.send_many(self._target_topic, results.outputs(input_indexes))
                await transaction.commit_offsets(consumer, results.offsets(input_indexes))
        except (TransactionAborted, TypeError, ValueError) as error:
            if isinstance(error, ClientError) and error.reason not in _BAD_RECORD_REASONS:
                raise
            if len(input_indexes) == 1:
                self._add_failed_record_notes(
                    error, results.inputs[input_indexes.start], may_skip=True
                )
                raise
        else:
            return
        # A node refuses a whole batch, so halving is the way to find the input that is to blame.
        for half in (
            input_indexes[: len(input_indexes) // 2],
            input_indexes[len(input_indexes) // 2 :],
        ):
            await self._commit(consumer, producer, results, half)

    def _add_failed_record_notes(
        self, error: Exception, record: ConsumerRecord, *, may_skip: bool
    ) -> None:
        """Add notes to an exception that name the source record, and say whether and how to skip it."""
        topic = record.topic
        partition = record.partition
        offset = record.offset
        error.add_note(
            f"The pipeline was processing the record of {topic}/{partition} at offset {offset}."
        )
        if may_skip:
            error.add_note(
                "All records before it are committed. To skip it, run: streamlog group reset"
                f" {self._group} --topic {topic}:{partition} --to {offset + 1}"
            )
        else:
            error.add_note("Some records before it may not be committed, so do not skip it yet.")

    def _adjust_batch_size(self, record_count: int, elapsed_ms: float) -> None:
        """Size the next batch so that the function takes about `BATCH_TARGET_MS` to process it.

        The last batch had `record_count` records, and took `elapsed_ms`.
        """
        batch_size_max = min(
            self._max_records, max(self._next_batch_size, BATCH_GROWTH_MAX * record_count)
        )
        self._next_batch_size = max(
            1, min(batch_size_max, int(record_count * BATCH_TARGET_MS / max(elapsed_ms, 0.001)))
        )

    async def _apply_function(self, results: PipelineResults) -> Exception | None:
        now_ms = self._clock.monotonic_ms
        next_yield_ms = now_ms() + YIELD_INTERVAL_MS
        try:
            with results.processing() as inputs:
                for record in inputs:
                    if now_ms() > next_yield_ms:
                        await asyncio.sleep(0)
                        next_yield_ms = now_ms() + YIELD_INTERVAL_MS
                    result = self._function(record)
                    if isawaitable(result):
                        result = await result
                    if isasyncgen(result):
                        async for output in result:
                            results.add(record, output)
                        result = None
                    results.finish_input(record, result)
        except Exception as error:
            return error
        return None

    async def _log_and_pause_before_restart(self, failure: ClientError) -> None:
        LOG.warning(
            "pipeline_restarted",
            extra={
                "transactional_id": self._transactional_id,
                "reason": failure.reason,
                "error": failure.message,
            },
        )
        with suppress(TimeoutError):
            async with asyncio.timeout(self._backoff.next_delay_ms() / 1_000):
                await self._stopping.wait()


def _raise_unless_transient(error: ClientError) -> ClientError:
    """Return the error if the pipeline can restart after it, and raise it otherwise."""
    if error.retriable or isinstance(error, TransactionOutcomeUnknown):
        return error
    raise error


def _merge_options(
    argument_name: str, options: Mapping[str, Any] | None, **pipeline_options: object
) -> dict[str, Any]:
    if options is not None and not isinstance(options, Mapping):
        raise TypeError(f"{argument_name} is {options!r}; give a dict of keyword arguments")
    if conflicting_names := sorted(pipeline_options.keys() & (options or {}).keys()):
        raise ValueError(
            f"{argument_name} has {', '.join(conflicting_names)}, which the pipeline sets itself"
        )
    return {**(options or {}), **pipeline_options}
