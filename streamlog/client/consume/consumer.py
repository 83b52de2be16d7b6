"""The consumer, which reads partitions that the application or a consumer group assigns to it.

`fetcher` receives stored batches in order. `record_source` decodes them on demand. `placement`
decides where each partition starts. The `groups` package adds membership and commits. The methods
for positions are in `position_calls`, and those for consumer groups are in `groups.calls`.

Invariant: `position` is the offset after the last record that was returned to the application.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, NamedTuple, Self, TypeVar

from streamlog.client.arguments import (
    OFFSET_MAX,
    Milliseconds,
    as_ms,
    check_functions,
    check_range,
    check_text,
    checked_int,
)
from streamlog.client.connections.cluster_metadata import (
    CallPolicy,
    ClusterMetadata,
    parse_bootstrap,
)
from streamlog.client.connections.leader_calls import LeaderRouter
from streamlog.client.connections.offset_lookup import OffsetLookup
from streamlog.client.consume.fetch_stream import FetchPolicy
from streamlog.client.consume.fetcher import Fetcher
from streamlog.client.consume.held_watch import BlockedReadLogger
from streamlog.client.consume.placement import StartOffsetResolver
from streamlog.client.consume.record_source import Deserializer, RecordSource
from streamlog.client.consume.starting import PositionPolicies, PositionReset, ResetPolicy
from streamlog.client.errors import ClientError, RecordUndecodable, WrongUse
from streamlog.client.groups.calls import ConsumerGroupMethods
from streamlog.client.groups.options import GroupOptions, OnPartitions, checked_subscription
from streamlog.client.loop_guard import LoopGuard
from streamlog.client.produce.producer import Producer
from streamlog.client.records import ConsumerBatch, ConsumerRecord, TopicPartition
from streamlog.client.security import Security
from streamlog.client.tracing_option import environment_with_tracing, tracing_of
from streamlog.client.transport import Environment
from streamlog.v1.batch_pb2 import RecordBatch

if TYPE_CHECKING:
    from opentelemetry.trace import TracerProvider

TakenT = TypeVar("TakenT")

_NUMBER_TYPES: Final = (int, float)


class StoredBatch(NamedTuple):
    """An undecoded batch of a partition. It may be a control batch, which has no records."""

    topic: str
    partition: int
    from_offset: int
    """The consumer's position. Records of the batch below this offset were not requested."""
    batch: RecordBatch

    @property
    def end_offset(self) -> int:
        """The offset after the batch's last record."""
        return self.batch.base_offset + self.batch.last_offset_delta + 1


class Consumer(ConsumerGroupMethods):
    """Reads records from partitions, alone or as a member of a consumer group.

    With `group` and `topics`, the members of the consumer group share the partitions, and each
    resumes from the committed offsets. Otherwise, choose the partitions with `assign`. A record
    counts as processed when you ask for the next one, and automatic commits cover only processed
    records. After a crash, records may therefore be delivered again.

    Use the consumer as an asynchronous context manager, and iterate over it to get records. It
    belongs to the event loop that first uses it. For threads and scripts, use
    `streamlog.client.sync.Consumer`.

    Args:
        bootstrap: The addresses of one or more nodes, as "host:port,host:port" or as a list. The
            client discovers the other nodes through them.
        group: The name of the consumer group. Without `topics` and `pattern`, the consumer does not
            join it and only commits offsets to it, which works while it has no members.
        topics: The topics to subscribe to. This needs a `group`.
        pattern: A regular expression. The consumer also subscribes to topics whose whole name
            matches it. This needs a `group`.
        wait_for_topics: If True, a topic that does not exist yet is read from its start once it is
            created. By default the consumer fails with TopicUnknown.
        instance_id: A stable id that makes this consumer a static member. It keeps its partitions
            across a restart within the session timeout.
        assignor: The preferred way to divide the partitions, "sticky" or "range". By default the
            consumer has no preference.
        session_timeout_ms: The time without a heartbeat after which other members get the
            partitions, 1,000 to 1,800,000 ms. The default, 0, means 45,000.
        rebalance_timeout_ms: How long the member may take to give up partitions, 1,000 to 3,600,000
            ms. The default, 0, means 60,000.
        auto_commit_ms: The interval between automatic commits, 1 to 3,600,000 ms (default 5,000).
            None turns them off.
        on_assigned: A callback that receives a list of partitions before they are first read. The
            three group callbacks run one at a time. If one raises, the next call that reads raises
            that exception.
        on_revoked: A callback that receives partitions before they are given up. It can still
            commit their offsets.
        on_lost: A callback that receives partitions that another member may already own.
        prefetch_bytes: The most data that each leader may send ahead, 64 KiB to 1 GiB (default 16
            MiB).
        response_bytes: The most data per partition in one response, 1 byte to 16 MiB (default 1
            MiB).
        min_bytes: The amount of data that a node waits for before it responds, 0 (the default) to
            64 MiB.
        max_wait_ms: The longest that a node waits for `min_bytes`, 0 to 60,000 ms (default 500).
        rack: Read from replicas in this rack, including followers, while they are in sync. By
            default the consumer reads from leaders.
        no_position: Where to start a partition that has neither a committed offset nor a `start`.
            Give "earliest" (the default), "latest", "error", a datetime with a time zone, or a
            timedelta that means this long ago.
        below_start: Where to continue if retention or a trim has deleted the records at the
            position. It takes the same values. The default, "error", raises OffsetOutOfRange.
        above_end: Where to continue if the position is after the end of the partition. It takes the
            same values. The default, "error", raises OffsetOutOfRange.
        on_reset: A function that receives a `PositionReset` whenever `below_start` or `above_end`
            moves a position. The reset is also logged.
        key_deserializer: A function that converts a key from bytes. It is not called for None.
        value_deserializer: The same for values.
        client_id: A name for this client in the nodes' logs.
        policy: The timeouts for calls to the cluster. The default is `CallPolicy()`.
        security: The TLS and login settings. By default they are read from environment variables
            such as `STREAMLOG_CA_FILE`.
        tracing: True or a `TracerProvider` to create OpenTelemetry spans, and to pass their context
            in record headers. It needs the extra `tracing`. It is off by default, unless the
            object comes from a `Client` that has it.
        environment: A replacement for the network, the clock and the random numbers, for tests and
            simulations. Applications leave it out.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: An argument is out of range, or `topics` or `pattern` is given without `group`.

    Example:
        ```python
        from streamlog.client import Consumer

        async with Consumer("127.0.0.1:9092", group="billing", topics=["orders"]) as consumer:
            async for record in consumer:
                print(record.partition, record.offset, record.value)
        ```
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        group: str | None = None,
        topics: Sequence[str] = (),
        pattern: str = "",
        wait_for_topics: bool = False,
        instance_id: str = "",
        assignor: str = "",
        session_timeout_ms: Milliseconds = 0,
        rebalance_timeout_ms: Milliseconds = 0,
        auto_commit_ms: Milliseconds | None = 5_000,
        on_assigned: OnPartitions | None = None,
        on_revoked: OnPartitions | None = None,
        on_lost: OnPartitions | None = None,
        prefetch_bytes: int = 16 * 1024 * 1024,
        response_bytes: int = 1024 * 1024,
        min_bytes: int = 0,
        max_wait_ms: Milliseconds = 500,
        rack: str = "",
        no_position: ResetPolicy = "earliest",
        below_start: ResetPolicy = "error",
        above_end: ResetPolicy = "error",
        on_reset: Callable[[PositionReset], None] | None = None,
        key_deserializer: Deserializer | None = None,
        value_deserializer: Deserializer | None = None,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        tracing: bool | TracerProvider | None = None,
        environment: Environment | None = None,
    ) -> None:
        check_text(rack=rack)
        check_range("the length of rack", len(rack), 0, 255)
        fetch_policy = FetchPolicy(
            response_bytes=checked_int("response_bytes", response_bytes, 1, 16 * 1024 * 1024),
            credit_bytes=checked_int("prefetch_bytes", prefetch_bytes, 64 * 1024, 1024**3),
            min_bytes=checked_int("min_bytes", min_bytes, 0, 64 * 1024 * 1024),
            max_wait_ms=checked_int("max_wait_ms", as_ms(max_wait_ms), 0, 60_000),
            rack=rack,
        )
        check_functions(
            on_reset=on_reset,
            key_deserializer=key_deserializer,
            value_deserializer=value_deserializer,
        )
        position_policies = PositionPolicies(no_position, below_start, above_end)
        group_options = None
        if group is not None:
            group_options = GroupOptions(
                group,
                checked_subscription(topics, pattern),
                instance_id,
                assignor,
                as_ms(session_timeout_ms),  # type: ignore[arg-type]  # It refuses a fraction.
                as_ms(rebalance_timeout_ms),  # type: ignore[arg-type]
                as_ms(auto_commit_ms),  # type: ignore[arg-type]
                on_assigned,
                on_revoked,
                on_lost,
                client_id,
                wait_for_topics,
            )
        elif topics or pattern:
            raise ValueError("topics and pattern need a group; without one, assign partitions")
        bootstrap = parse_bootstrap(bootstrap)
        self._metadata = ClusterMetadata(
            bootstrap,
            client_id=client_id,
            policy=policy,
            environment=environment_with_tracing(
                tracing, bootstrap, client_id, security, environment
            ),
        )
        environment = self._metadata.environment
        self._make_producer = partial(
            Producer, bootstrap, client_id=client_id, policy=policy, environment=environment
        )
        self._tracing = tracing_of(environment)
        self._group_name = group or ""
        self._loop_guard = LoopGuard("consumer")
        offset_lookup = self._offset_lookup = OffsetLookup(LeaderRouter(self._metadata))
        self._start_resolver = StartOffsetResolver(
            self._metadata, offset_lookup, environment.clock, position_policies, on_reset
        )
        self._fetcher = Fetcher(
            self._metadata,
            fetch_policy,
            self._start_resolver.on_out_of_range,
        )
        self._start_resolver.fetcher = self._fetcher
        self._source = RecordSource(self._fetcher, key_deserializer, value_deserializer)
        self._group = None
        if group_options is not None:
            # This import is late because only consumer groups need it.
            from streamlog.client.groups.consumer_group import ConsumerGroup

            self._group = ConsumerGroup(
                group_options,
                self._metadata,
                self._fetcher,
                self._start_resolver,
                self._source,
            )
        self._closed = self._closing = False
        self._transaction_watch = BlockedReadLogger(self._start_resolver, environment.clock)
        self._poll_ends_at_offset_gaps = False
        """Whether a poll returns early, without records, after it has skipped offsets that have none.

        `prepare_bounded_read` sets this.
        """

    async def __aenter__(self) -> Self:
        self._check_and_end_iteration()
        self._fetcher.start()
        if self._group is not None:
            self._group.start()
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self.end(leave=True, finished=error is None)

    async def close(self, *, leave: bool = True) -> None:
        """Stop reading, leave the consumer group, and disconnect.

        A member calls `on_revoked` and, with automatic commits, commits its progress. The records
        that were returned last count as processed, unless an exception is being handled.

        Args:
            leave: If True (the default), other members get the partitions at once. If False, the
                partitions stay reserved until the session expires, which suits a static member that
                is about to restart.
        """
        await self.end(leave=leave, finished=sys.exc_info()[1] is None)

    async def end(self, *, leave: bool, finished: bool) -> None:
        """Close the consumer, and state explicitly whether the last records were processed.

        Args:
            leave: Whether to leave the consumer group, as in `close`.
            finished: Whether the records that were returned last count as processed.
        """
        if self._closed or self._closing:
            return
        self._loop_guard.check()
        self._closing = True
        try:
            if self._group is not None:
                await self._group.close(leave=leave, finished=finished)
        finally:
            self._closed = True
            await self._source.close()
            await self._fetcher.close()
            await self._metadata.connections.close()

    # Records.

    async def getone(self, *, timeout_ms: Milliseconds | None = None) -> ConsumerRecord | None:
        """Return the next record, waiting for one if necessary.

        Args:
            timeout_ms: How long to wait, as milliseconds or a timedelta. The default is forever.

        Returns:
            The record, or None if none arrived in time.

        Raises:
            OffsetOutOfRange: A position is outside its partition, and the policy is "error".
            RecordUndecodable: A deserializer failed.
            WrongUse: The call would wait forever, because nothing is assigned or subscribed.
            ClientError: Reading failed for another reason, such as TopicUnknown or DataCorrupt.

        Example:
            ```python
            consumer.assign([("orders", 0)], start="earliest")
            record = await consumer.getone(timeout_ms=1_000)
            ```
        """
        membership_lease = self.lease
        if membership_lease is not None:
            # Within a decoded batch, do what `async for` does. The record in hand is the last one
            # taken, so nothing else needs to be recorded.
            self._check_usable()
            if asyncio.get_running_loop().time() < membership_lease.until_s:
                record = self._source.next_in_iteration()
                if record is not None:
                    return record
            else:
                self._source.end_iteration()
        return await self._wait_for_records(timeout_ms, self._source.one)

    async def getmany(
        self, *, max_records: int = 10_000, timeout_ms: Milliseconds = 0
    ) -> dict[TopicPartition, list[ConsumerRecord]]:
        """Return the records that have arrived, grouped by partition.

        Args:
            max_records: The most records to return, at least 1 (default 10,000).
            timeout_ms: How long to wait if no record has arrived, as milliseconds or a timedelta.
                The default, 0, does not wait.

        Returns:
            The records of each partition in offset order, or an empty dict if none arrived in time.

        Raises:
            ClientError: Reading failed for one of the reasons listed at `getone`.
            ValueError: `max_records` is less than 1.

        Example:
            ```python
            consumer.assign([("orders", 0)], start="earliest")
            arrived = await consumer.getmany(max_records=500, timeout_ms=1_000)
            for partition, records in arrived.items():
                print(partition, len(records))
            ```
        """
        records_by_partition: dict[TopicPartition, list[ConsumerRecord]] = {}
        remaining_count = checked_int("max_records", max_records, 1, OFFSET_MAX)
        batch = await self._next_batch(timeout_ms, remaining_count)
        while batch is not None:
            topic_partition = TopicPartition(batch.topic, batch.partition)
            earlier_records = records_by_partition.get(topic_partition)
            if earlier_records is None:
                records_by_partition[topic_partition] = batch.records
            else:
                earlier_records += batch.records
            remaining_count -= len(batch.records)
            if remaining_count <= 0:
                break
            try:
                batch = self._source.take_batch(remaining_count)
            except RecordUndecodable:
                break  # The next call raises it.
            except ClientError as error:
                self._fetcher.report_error(error)
                break
        return records_by_partition

    async def next_records(
        self, *, timeout_ms: Milliseconds | None = None
    ) -> Iterator[ConsumerRecord] | None:
        """Return an iterator over the next records of one partition.

        Records that you have not taken from the iterator before the next call are returned again.

        Args:
            timeout_ms: How long to wait, as milliseconds or a timedelta. The default is forever.

        Returns:
            The iterator, or None if no record arrived in time.

        Raises:
            ClientError: Reading failed for one of the reasons listed at `getone`.
        """
        return await self._wait_for_records(timeout_ms, self._source.iterate)

    async def batches(self) -> AsyncIterator[ConsumerBatch]:
        """Yield records in batches as they arrive, forever.

        Yields:
            Consecutive records of one partition.

        Raises:
            ClientError: Reading failed for one of the reasons listed at `getone`.
        """
        while True:
            batch = await self._next_batch(None, None)
            if batch is not None:
                yield batch

    async def __aiter__(self) -> AsyncIterator[ConsumerRecord]:
        """Yield records one by one, forever.

        If you leave the loop, any later read continues with the next record.
        """
        while True:
            records = await self.next_records()
            assert records is not None
            membership_lease = self.lease
            if membership_lease is None:
                for record in records:
                    yield record
                continue
            read_clock_s = asyncio.get_running_loop().time
            for record in records:
                if read_clock_s() >= membership_lease.until_s:
                    # The session has lapsed, so another member may own the partition.
                    self.take_back(record)
                    break
                yield record

    def traced(self, record: ConsumerRecord) -> AbstractContextManager[None]:
        """Continue a record's OpenTelemetry trace inside a `with` block. `Worker` does this itself.

        Args:
            record: The record that the block processes.

        Returns:
            A context manager, which does nothing unless the consumer has `tracing`.
        """
        if not isinstance(record, ConsumerRecord):
            raise TypeError(f"record is {record!r:.200}; give one ConsumerRecord")
        if self._tracing is None:
            return nullcontext()
        return self._tracing.process_span(record, self._group_name, nested=True)

    async def stored_batches(self) -> AsyncIterator[StoredBatch]:
        """Yield undecoded batches forever, for programs that only forward them.

        Do not mix this with the other ways of reading.

        Yields:
            Each batch as it is stored, including control batches.

        Raises:
            ClientError: Reading failed.
        """
        while True:
            await self._prepare_to_read()
            delivery_gate = self._source.gate
            state_and_batch = (
                self._fetcher.peek_batch()
                if delivery_gate is None or delivery_gate.is_open()
                else None
            )
            if state_and_batch is None:
                self._check_assigned()
                await self._fetcher.wait_for_arrival()
                continue
            fetch_state, batch = state_and_batch
            assert fetch_state.position is not None
            stored_batch = StoredBatch(
                fetch_state.topic, fetch_state.partition, fetch_state.position, batch
            )
            self._fetcher.advance_past_batch()
            if delivery_gate is not None:
                delivery_gate.on_records_returned(
                    TopicPartition(fetch_state.topic, fetch_state.partition)
                )
            yield stored_batch

    async def _next_batch(
        self, timeout_ms: Milliseconds | None, max_records: int | None
    ) -> ConsumerBatch | None:
        """Return the next batch, or None if none arrived within the timeout."""
        return await self._wait_for_records(
            timeout_ms, partial(self._source.take_batch, max_records)
        )

    async def _wait_for_records(
        self, timeout_ms: Milliseconds | None, take_records: Callable[[], TakenT | None]
    ) -> TakenT | None:
        """Call `take_records` now and whenever data arrives, until it returns records. Return None on timeout."""
        timeout_ms = as_ms(timeout_ms)
        if timeout_ms is not None and not isinstance(timeout_ms, _NUMBER_TYPES):
            check_range("timeout_ms", timeout_ms, -inf, inf, none=True)
        await self._prepare_to_read()
        records = take_records()
        if records is not None or timeout_ms == 0:
            return records
        if timeout_ms is None:
            self._check_assigned()
        try:
            if self._group is not None:
                self._group.progress.add_waiting_readers(1)
            async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1_000):
                while records is None:
                    if self._poll_ends_at_offset_gaps and self._fetcher.has_skipped_offsets:
                        self._fetcher.has_skipped_offsets = False
                        break
                    await self._fetcher.wait_for_arrival()
                    await self._prepare_to_read()
                    records = take_records()
        except TimeoutError:
            pass  # No record arrived.
        finally:
            if self._group is not None:
                self._group.progress.add_waiting_readers(-1)
        return records

    def _check_assigned(self) -> None:
        """Raise WrongUse if a read would wait forever, because nothing is assigned or subscribed."""
        if (self._group is None or not self._group.is_member) and self._start_resolver.is_empty:
            raise WrongUse(
                "the consumer would wait forever: nothing is assigned to it; call assign, or"
                " name a group and topics when you make it"
            )

    async def _prepare_to_read(self) -> None:
        """Before a read, mark the records returned so far as processed, and find start offsets."""
        self._check_usable()
        if self._group is not None:
            self._group.before_read()
            if self._group.is_member:
                return
        await self._start_resolver.resolve_permitted_starts()


def prepare_bounded_read(consumer: Consumer) -> BlockedReadLogger:
    """Set a consumer up for reading only up to fixed end offsets. Applications do not call this.

    From now on, a poll also returns when it has skipped offsets that have no records, because an end
    offset may be among them. After each poll, the caller must report its unfinished partitions to the
    returned object, which logs those that an open transaction blocks.
    """
    consumer._poll_ends_at_offset_gaps = True  # noqa: SLF001 - a method would be part of the public API
    return consumer._transaction_watch  # noqa: SLF001
