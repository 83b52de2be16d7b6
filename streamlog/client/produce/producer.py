"""The producer, which batches records and sends them to the leaders of their partitions.

`topic_writer` is the hot path that adds a record to a batch. `accumulator` limits memory and
applies the linger time. `sender` routes and retries batches. `partition_queue` keeps their order
and sequence numbers.

Invariant: if `flush` returns without raising, every earlier record was acknowledged or had its
error reported to its callback.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Self

from streamlog.client import compiled
from streamlog.client.arguments import (
    OFFSET_MAX,
    Milliseconds,
    as_ms,
    check_functions,
    check_range,
    check_text,
    checked_int,
    checked_list,
    topic_name,
)
from streamlog.client.connections.backoff import Backoff
from streamlog.client.connections.cluster_metadata import (
    CachedTopic,
    CallPolicy,
    ClusterMetadata,
    parse_bootstrap,
)
from streamlog.client.errors import (
    ClientError,
    NotReady,
    RecordRejected,
    RecordsLost,
    WrongUse,
    closed_error,
)
from streamlog.client.loop_guard import LoopGuard
from streamlog.client.produce.accumulator import BatchAccumulator
from streamlog.client.produce.batch_builder import (
    BatchPayloadBuilder,
    Compressor,
    ZstdCompressor,
    add_record,
)
from streamlog.client.produce.marked_record import RecordWithIdOrExpiry
from streamlog.client.produce.partition_queue import (
    DeliveryCallback,
    OutgoingRecordBatch,
    PartitionQueue,
    RecordMetadata,
)
from streamlog.client.produce.record_encoder import (
    BATCH_CONTENT_BYTES_MAX,
    BYTES_LIKE,
    RECORDS_MAX,
    Headers,
    copy_if_buffer,
    header_pairs,
    reusable_headers,
)
from streamlog.client.produce.record_forms import (
    RecordParts,
    Sendable,
    unpack_record,
    with_failed_record_note,
)
from streamlog.client.produce.sender import LostRecordCount, ProducerSender, SendPolicy
from streamlog.client.produce.topic_writer import Partitioner, TopicWriter, batch_too_large_error
from streamlog.client.produce.topic_writers import TopicWriters
from streamlog.client.produce.unloaded_topic import YIELD_EVERY_RECORDS, UnloadedTopicBuffer
from streamlog.client.security import Security
from streamlog.client.tracing_option import environment_with_tracing, tracing_of
from streamlog.client.transport import Environment
from streamlog.client.unclosed import report_at_exit
from streamlog.model.partitioning import default_partitioner
from streamlog.model.time_units import PLAUSIBLE_FROM_MS, PLAUSIBLE_UNTIL_MS, check_timestamp_unit

if TYPE_CHECKING:
    from opentelemetry.trace import TracerProvider

    from streamlog.client.transactions.session import TransactionalIdSession
    from streamlog.client.transactions.transaction import Transaction

IN_FLIGHT_MAX: Final = 5
"""The most unacknowledged batches per partition.

It equals the number of batches that a leader remembers per producer and partition to detect
duplicates.
"""
CLOSE_AFTER_ERROR_MS: Final = 5_000
TRANSACTION_TIMEOUT_RANGE_MS: Final = 100, 86_400_000
"""The allowed range of `transaction_timeout_ms`. A smaller number was probably meant as seconds."""
RECORDS_SENT_WITHOUT_CODEC: Final = 8
"""How many records `send_many` sends in Python before it tries the C codec again.

This applies after the codec could not take even the first of the records that it was offered.
"""

Serializer = Callable[[Any], bytes]


class _SerializedKeyAndValue(NamedTuple):
    """An already serialized key and value, passed as a record's value so that serializers skip it."""

    key: bytes | None
    value: bytes | None


class Producer:
    """Sends records to topics in batches.

    A record is acknowledged when a majority of its partition's replicas have it on disk. By default
    the producer is idempotent: retries neither duplicate nor reorder the records of a partition. If
    an error has `indefinite` set, the record may have been stored anyway.

    Use the producer as an asynchronous context manager, so that buffered records are sent at the
    end. It belongs to the event loop that first uses it. For threads and scripts, use
    `streamlog.client.sync.Producer`.

    Args:
        bootstrap: The addresses of one or more nodes, as "host:port,host:port" or as a list. The
            client discovers the other nodes through them.
        linger_ms: How long a batch waits for more records, 0 to 60,000 ms (default 5). With 0, it
            waits for one turn of the event loop.
        batch_bytes: The uncompressed size at which a batch is full, 1 byte to 64 MiB (default 256
            KiB). The topic's `max.batch.bytes`, less 138 bytes for the header, also limits it.
        compression: "zstd" (the default) or "none".
        level: The zstd compression level, 1 (the default) to 19.
        max_in_flight: The most unacknowledged batches per partition, 1 to 5 (the default).
        delivery_timeout_ms: The time from the start of a batch until it must be acknowledged,
            including retries, 1 ms to one day (default 120,000).
        request_timeout_ms: How long to wait for a leader's answer before retrying, 1 ms to one day
            (default 10,000).
        retry_backoff_ms: The pause before the first retry of a batch, 1 to 60,000 ms (default 20).
            It doubles with each retry, up to 1 s.
        buffer_bytes: The limit on the uncompressed size of all unacknowledged records, 32 KiB to 1
            TiB (default 64 MiB).
        max_block_ms: How long a call waits for room in a full buffer before it raises BufferFull, 0
            ms to one day. By default it waits as long as necessary.
        idempotence: If False, a retry may store a record twice. The default is True.
        transactional_id: A name of 1 to 249 printable characters that makes this producer write in
            transactions, and only in them. Starting the producer fences any earlier one with the
            same id, and aborts its open transaction. See `transaction`.
        transaction_timeout_ms: How long a transaction may stay open after its first write, from
            100 ms to the nodes' `transaction.max.timeout.ms` (default 60,000).
        key_serializer: A function that converts a key to bytes. It is not called for None. Its
            exceptions propagate from the call that sent the record.
        value_serializer: The same for values.
        partitioner: A function that hashes a serialized key to an integer. The partition is the
            hash modulo the number of partitions. The default is CRC-32.
        compressor: A custom compressor that overrides `compression`. It is an object with a
            `compress` method, and an `offloads` attribute that says whether that method uses a
            thread. The producer then calls it earlier.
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
        ValueError: An argument is out of range.

    Example:
        ```python
        from streamlog.client import Producer

        async with Producer("127.0.0.1:9092") as producer:
            stored = await producer.send("orders", b"2 x tea", key=b"alice")
            print(stored.partition, stored.offset)
        ```
    """

    _loop: asyncio.AbstractEventLoop | None = None
    """The event loop in which the producer was started."""

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        linger_ms: Milliseconds = 5,
        batch_bytes: int = 256 * 1024,
        compression: str = "zstd",
        level: int = 1,
        max_in_flight: int = IN_FLIGHT_MAX,
        delivery_timeout_ms: Milliseconds = 120_000,
        request_timeout_ms: Milliseconds = 10_000,
        retry_backoff_ms: Milliseconds = 20,
        buffer_bytes: int = 64 * 1024 * 1024,
        max_block_ms: Milliseconds | None = None,
        idempotence: bool = True,
        transactional_id: str | None = None,
        transaction_timeout_ms: Milliseconds = 60_000,
        key_serializer: Serializer | None = None,
        value_serializer: Serializer | None = None,
        partitioner: Partitioner | None = default_partitioner,
        compressor: Compressor | None = None,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        tracing: bool | TracerProvider | None = None,
        environment: Environment | None = None,
    ) -> None:
        linger_ms = as_ms(linger_ms)
        retry_backoff_ms = as_ms(retry_backoff_ms)
        delivery_timeout_ms = as_ms(delivery_timeout_ms)
        max_block_ms = as_ms(max_block_ms)
        request_timeout_ms = as_ms(request_timeout_ms)
        check_range("linger_ms", linger_ms, 0, 60_000)
        check_range("batch_bytes", batch_bytes, 1, 64 * 1024 * 1024)
        check_range("max_in_flight", max_in_flight, 1, IN_FLIGHT_MAX)
        check_range("delivery_timeout_ms", delivery_timeout_ms, 1, 86_400_000)
        check_range("request_timeout_ms", request_timeout_ms, 1, 86_400_000)
        check_range("retry_backoff_ms", retry_backoff_ms, 1, 60_000)
        check_range("buffer_bytes", buffer_bytes, 32 * 1024, 2**40)
        check_range("max_block_ms", max_block_ms, 0, 86_400_000, none=True)
        level = checked_int("level", level, 1, 19)
        transaction_timeout_ms = checked_int(
            "transaction_timeout_ms", as_ms(transaction_timeout_ms), *TRANSACTION_TIMEOUT_RANGE_MS
        )
        if transactional_id is not None:
            _check_transactional_id(transactional_id, idempotence=idempotence)
        check_functions(
            key_serializer=key_serializer,
            value_serializer=value_serializer,
            partitioner=partitioner,
        )
        if compression not in ("zstd", "none"):
            raise ValueError(f"compression is {compression!r}; allowed are 'zstd' and 'none'")
        if compressor is None and compression == "zstd":
            compressor = ZstdCompressor(level)
        if compressor is not None and not isinstance(compressor, Compressor):
            raise TypeError(f"compressor is {compressor!r}; give an object with compress, offloads")
        bootstrap = parse_bootstrap(bootstrap)
        self._metadata = ClusterMetadata(
            bootstrap,
            client_id=client_id,
            policy=policy,
            environment=environment_with_tracing(
                tracing, bootstrap, client_id, security, environment
            ),
        )
        self._environment = environment = self._metadata.environment
        self._tracing = tracing_of(environment)
        self._loop_guard = LoopGuard("producer")
        self._max_block_ms = max_block_ms
        self._key_serializer = key_serializer
        self._value_serializer = value_serializer
        self._serializer_lock = threading.RLock()
        """A lock around the serializers, so that they need not be thread-safe in a blocking producer."""
        self._has_serializer = key_serializer is not None or value_serializer is not None
        self._max_in_flight = max_in_flight
        self._retry_backoff_ms = retry_backoff_ms
        self._idempotent = idempotence
        self._partitioner = partitioner or default_partitioner
        self._sender = ProducerSender(
            metadata=self._metadata,
            builder=BatchPayloadBuilder(compressor),
            policy=SendPolicy(delivery_timeout_ms, request_timeout_ms, idempotence),
            offload=compressor is not None and compressor.offloads,
            on_broken=self._on_fatal_error,
        )
        self._accumulator = BatchAccumulator(
            clock=environment.clock,
            linger_ms=linger_ms,
            batch_bytes=batch_bytes,
            buffer_bytes=buffer_bytes,
            on_sealed=self._on_batch_sealed,
            on_overdue=self._sender.submit_if_ready,
        )
        self._sender.accumulator = self._accumulator
        self._topics = TopicWriters(
            metadata=self._metadata,
            accumulator=self._accumulator,
            clock=environment.clock,
            metadata_timeout_ms=min(delivery_timeout_ms, self._metadata.policy.total_timeout_ms),
            make_writer=self._make_writer,
            lose=self._sender.count_lost_records,
            on_defect=self._sender.on_defect,
        )
        self._writers_by_topic = self._topics.known
        self._started = False
        self._closed = False
        self._fatal_error: ClientError | None = None
        self._session: TransactionalIdSession | None = None
        if transactional_id is not None:
            # This import is late because only transactions need it.
            from streamlog.client.transactions import session

            # Another producer holds the records, so that an abort can discard all of them with it.
            make_transaction_producer = partial(
                Producer,
                bootstrap,
                linger_ms=linger_ms,
                batch_bytes=batch_bytes,
                compression="none",
                compressor=compressor,
                max_in_flight=max_in_flight,
                delivery_timeout_ms=min(delivery_timeout_ms, transaction_timeout_ms),
                request_timeout_ms=request_timeout_ms,
                retry_backoff_ms=retry_backoff_ms,
                buffer_bytes=buffer_bytes,
                max_block_ms=max_block_ms,
                key_serializer=key_serializer,
                value_serializer=value_serializer,
                partitioner=partitioner,
                client_id=client_id,
                policy=policy,
                environment=environment,
            )
            self._session = session.TransactionalIdSession(
                transactional_id, transaction_timeout_ms, self._metadata, make_transaction_producer
            )

    async def start(self) -> None:
        """Start the background tasks. Entering the context or sending a record also does this."""
        self._start()

    def _start(self) -> None:
        self._check_open()
        if not self._started:
            self._started = True
            self._loop = asyncio.get_running_loop()
            report_at_exit(self, self._loop)
            self._metadata.add_refresh_listener(self._on_metadata_refreshed)
            self._sender.start()
            if self._session is not None:
                self._session.start_coordinator_calls()

    async def close(self, timeout_ms: Milliseconds | None = None) -> None:
        """Send the buffered records, wait for their acknowledgements, and disconnect.

        An open transaction is aborted. Closing a closed producer does nothing.

        Args:
            timeout_ms: How long to wait, as milliseconds or a timedelta. Records that are still
                unacknowledged then fail. By default only `delivery_timeout_ms` limits the wait.

        Raises:
            RecordsLost: Records without an `on_delivery` callback have failed.
        """
        timeout_ms = as_ms(timeout_ms)
        check_range("timeout_ms", timeout_ms, 0, 86_400_000, none=True)
        if self._closed:
            return
        self._loop_guard.check()
        self._closed = True
        self._topics.refuse_new_records(closed_error("producer"))
        try:
            if self._session is not None:
                await self._session.close()
            elif self._started:
                async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
                    await self._wait_for_acknowledgements()
        except TimeoutError:
            pass  # The remaining records fail with ClientClosed.
        finally:
            self._accumulator.close()
            await self._topics.close(closed_error("producer"))
            await self._sender.close()
            await self._metadata.connections.close()
        self._raise_if_records_lost()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None:
            await self.close()
            return
        try:
            await self.close(CLOSE_AFTER_ERROR_MS)
        except RecordsLost as close_error:
            error.add_note(str(close_error))

    def __del__(self) -> None:
        """Report unacknowledged records to the event loop if the producer was never closed."""
        loop = self._loop
        self._loop = None
        if loop is None or self._closed:
            return
        lost_record_count = self.unacknowledged_records + self._sender.lost_records.records
        if lost_record_count:
            message = (
                f"a Producer was not closed, and {lost_record_count} of its records were not acknowledged;"
                " await producer.flush(), or leave its `async with` block"
            )
            loop.call_exception_handler({"message": message})

    def transaction(self) -> Transaction:
        """Return a transaction, which commits at the end of its `with` block.

        A producer has one open transaction at a time. A block in another task or thread waits for
        its turn. An exception in the block aborts the transaction and propagates, except that a
        ClientError of the transaction's own calls becomes one of the errors below.

        Returns:
            The transaction. The errors below are raised when its block is entered or left.

        Raises:
            TransactionAborted: Nothing of the transaction counts.
            TransactionOutcomeUnknown: The commit was not confirmed, and may have taken effect.
            ProducerFenced: A newer producer has the same `transactional_id`.
            WrongUse: The producer has no `transactional_id`, or the block is inside another one.
            ClientError: The transaction could not begin, and the block did not run.

        Example:
            ```python
            payments = client.producer(transactional_id="payments-1")
            async with payments.transaction() as tx:
                await tx.send("orders", b"-5", key=b"alice")
                await tx.send("orders", b"+5", key=b"bob")
            ```
        """
        from streamlog.client.transactions.transaction import Transaction

        if self._session is None:
            raise WrongUse("transactions need a producer with a transactional_id")
        self._start()
        return Transaction(self._session, self._loop_guard)

    # Sending ---------------------------------------------------------------------------------

    async def send(
        self,
        topic: str,
        value: Any,
        *,
        key: Any = None,
        headers: Headers | None = None,
        timestamp_ms: int | datetime | None = None,
        partition: int | None = None,
        record_id: bytes | str | None = None,
        expires_at_ms: int | datetime | None = None,
    ) -> RecordMetadata:
        """Send a record, and wait until it is acknowledged.

        Each call waits for a round trip, so use `send_many` or `send_nowait` for throughput.
        Interrupting the wait does not withdraw the record.

        Args:
            topic: The name of the topic.
            value: The value, as bytes or as an object for the `value_serializer`. None is a
                tombstone.
            key: The key, as bytes or as an object for the `key_serializer`. Records with the same
                key go to the same partition. Records without a key are spread over the partitions,
                batch by batch.
            headers: Up to 255 headers, as a dict or as (name, value) pairs. Each value is bytes or
                None.
            timestamp_ms: The record's timestamp, as Unix milliseconds or a datetime with a time
                zone. The default is the current time.
            partition: The partition to use. By default the key chooses it.
            record_id: An id of 1 to 64 bytes for deduplication. If the partition has stored this id
                within the topic's `deduplication.window.ms`, nothing is stored and the earlier
                offset is reported. The id chooses the partition if there is no key. It cannot be
                combined with `timestamp_ms`.
            expires_at_ms: The time from which queues no longer deliver the record, as Unix
                milliseconds or a datetime with a time zone. By default the record does not expire.

        Returns:
            The partition, offset and timestamp of the stored record.

        Raises:
            TopicUnknown: The topic does not exist.
            RecordRejected: The record is too large or otherwise invalid.
            BufferFull: The buffer had no room within `max_block_ms`.
            DeliveryTimedOut: The record was not acknowledged within `delivery_timeout_ms`.
            ClientError: The record failed for another reason. A topic's metadata must arrive within
                the policy's `total_timeout_ms`, or within `delivery_timeout_ms` if that is less.
            TypeError: The key, the value or a header is not bytes.
            ValueError: The partition does not exist, or another argument is out of range.

        Example:
            ```python
            stored = await producer.send("orders", b"2 x tea", headers={"source": b"web"})
            print(stored.offset)
            ```
        """
        if self._tracing is not None and self._tracing.is_untraced(headers):
            with self._tracing.send_span(topic, headers) as span:
                record_metadata = await Producer.send(
                    self,
                    topic,
                    value,
                    key=key,
                    headers=span.headers,
                    timestamp_ms=timestamp_ms,
                    partition=partition,
                    record_id=record_id,
                    expires_at_ms=expires_at_ms,
                )
                return span.stored(record_metadata)
        if type(timestamp_ms) is int and not PLAUSIBLE_FROM_MS <= timestamp_ms < PLAUSIBLE_UNTIL_MS:
            check_timestamp_unit(timestamp_ms, self._accumulator.clock.wall_ms())
        future: asyncio.Future[RecordMetadata] = asyncio.get_running_loop().create_future()
        writer = self._loaded_writer(topic) or self._buffer_for_unloaded_topic(topic)
        if self._has_serializer:
            key, value = self._serialize(key, value)
        if record_id is not None or expires_at_ms is not None:
            on_delivery = partial(_complete_future, future)
            record = RecordWithIdOrExpiry(
                value, key, headers, timestamp_ms, partition, record_id, expires_at_ms, on_delivery
            )
            await self._send_when_room(partial(writer.send_with_id_or_expiry, record))
            return await future
        await self._send_when_room(
            partial(
                writer.send_nowait,
                value,
                key,
                timestamp_ms=timestamp_ms,
                headers=reusable_headers(headers),
                partition=partition,
                on_delivery=partial(_complete_future, future),
            )
        )
        return await future

    def send_nowait(
        self,
        topic: str,
        value: Any,
        *,
        key: Any = None,
        headers: Headers | None = None,
        timestamp_ms: int | datetime | None = None,
        partition: int | None = None,
        record_id: bytes | str | None = None,
        expires_at_ms: int | datetime | None = None,
        on_delivery: DeliveryCallback | None = None,
    ) -> None:
        """Add a record to its batch, and return without waiting.

        The first records for a topic are held until its metadata has arrived. If the topic or the
        partition turns out not to exist, that is reported like any other failed delivery.

        Args:
            topic: The name of the topic.
            value: The value, as bytes or as an object for the `value_serializer`. None is a
                tombstone.
            key: The key, as bytes or as an object for the `key_serializer`. Records with the same
                key go to the same partition. Records without a key are spread over the partitions,
                batch by batch.
            headers: Up to 255 headers, as a dict or as (name, value) pairs. Each value is bytes or
                None.
            timestamp_ms: The record's timestamp, as Unix milliseconds or a datetime with a time
                zone. The default is the current time.
            partition: The partition to use. By default the key chooses it.
            record_id: An id of 1 to 64 bytes for deduplication. If the partition has stored this id
                within the topic's `deduplication.window.ms`, nothing is stored and the earlier
                offset is reported. The id chooses the partition if there is no key. It cannot be
                combined with `timestamp_ms`.
            expires_at_ms: The time from which queues no longer deliver the record, as Unix
                milliseconds or a datetime with a time zone. By default the record does not expire.
            on_delivery: A function that is called once, with `(metadata, None)` if the record was
                stored or with `(None, error)` if it failed. Without it, `flush` or `close` reports
                a failure.

        Raises:
            BufferFull: The record was not accepted. Await `room`, and send it again.
            RecordRejected: The record is larger than any batch may be.
            TypeError: The key, the value or a header is not bytes.
            ValueError: An argument is out of range.

        Example:
            ```python
            for number in range(100):
                producer.send_nowait("orders", b"order %d" % number)
            await producer.flush()
            ```
        """
        if self._tracing is not None and self._tracing.is_untraced(headers):
            with self._tracing.create_span(topic, headers) as traced_headers:
                Producer.send_nowait(
                    self,
                    topic,
                    value,
                    key=key,
                    headers=traced_headers,
                    timestamp_ms=timestamp_ms,
                    partition=partition,
                    record_id=record_id,
                    expires_at_ms=expires_at_ms,
                    on_delivery=on_delivery,
                )
            return
        if type(timestamp_ms) is int and not PLAUSIBLE_FROM_MS <= timestamp_ms < PLAUSIBLE_UNTIL_MS:
            check_timestamp_unit(timestamp_ms, self._accumulator.clock.wall_ms())
        writer: TopicWriter | UnloadedTopicBuffer | None
        try:
            writer = self._writers_by_topic.get(topic)
        except TypeError:
            writer = None
        if writer is None:
            writer = self._buffer_for_unloaded_topic(topic)
        if self._has_serializer:
            key, value = self._serialize(key, value)
        if record_id is not None or expires_at_ms is not None:
            record = RecordWithIdOrExpiry(
                value, key, headers, timestamp_ms, partition, record_id, expires_at_ms, on_delivery
            )
            writer.send_with_id_or_expiry(record)
            return
        writer.send_nowait(
            value,
            key,
            timestamp_ms=timestamp_ms,
            headers=headers,
            partition=partition,
            on_delivery=on_delivery,
        )

    async def send_many(
        self, topic: str, records: Iterable[Sendable] | AsyncIterator[Sendable]
    ) -> int:
        """Add many records to the buffer, waiting whenever it is full.

        The call does not wait for acknowledgements. `flush` and `close` do, and they report failed
        deliveries. An invalid record ends the call with an error that gives its index. The records
        before it have been accepted.

        Args:
            topic: The name of the topic.
            records: An iterable or an asynchronous iterator. Each element is a value, or a tuple
                `(key, value)`, `(key, value, timestamp_ms)` or `(key, value, timestamp_ms,
                headers)`. The parts are as in `send`.

        Returns:
            The number of records that were buffered.

        Raises:
            TopicUnknown: The topic does not exist.
            ConnectionLost: No node answered the request for the topic's metadata.
            BufferFull: The buffer had no room within `max_block_ms`.

        Example:
            ```python
            await producer.send_many("orders", [(b"alice", b"tea"), (b"bob", b"coffee")])
            await producer.flush()
            ```
        """
        return await self._send_many(topic, records, 0)

    async def _send_many(
        self, topic: str, records: Iterable[Sendable] | AsyncIterator[Sendable], buffered_count: int
    ) -> int:
        """Do the work of `send_many`, and return the total number of records buffered.

        `buffered_count` is how many records the application's call has already buffered. Errors number the records
        from there.
        """
        is_single_value = isinstance(records, str | BYTES_LIKE) and not self._has_serializer
        if is_single_value or not isinstance(records, Iterable | AsyncIterable):
            raise TypeError(f"records are {type(records).__name__}; give a list, or use send")
        if self._tracing is None:
            return await self._buffer_many(topic, records, buffered_count)
        with self._tracing.send_span(topic) as span:
            traced_records = span.records(records, lists=not self._has_serializer)
            total_record_count = await self._buffer_many(topic, traced_records, buffered_count)
            span.counted(total_record_count - buffered_count)
            return total_record_count

    async def _buffer_many(
        self, topic: str, records: Iterable[Sendable] | AsyncIterator[Sendable], buffered_count: int
    ) -> int:
        writer = self._loaded_writer(topic) or await self._wait_for_writer_or_buffer(topic)
        send = writer.send_nowait

        def send_with_codec_and_yield_rest(
            writer: TopicWriter, records: Sequence[Sendable]
        ) -> Iterator[Sendable]:
            """Add records to their batches with the C codec, and yield those that Python must send instead.

            The codec stops at a record that it cannot handle, or when it is time to yield to the event loop.
            """
            nonlocal buffered_count
            index = 0
            while index < len(records):
                stop_index = index + YIELD_EVERY_RECORDS - 1 - buffered_count % YIELD_EVERY_RECORDS
                first_unsent_index = writer.send_many_with_c_codec(records, index, stop_index)
                buffered_count += first_unsent_index - index
                # After the codec declines a record, it will probably decline the next ones too.
                index = first_unsent_index + (
                    1 if first_unsent_index > index else RECORDS_SENT_WITHOUT_CODEC
                )
                yield from records[first_unsent_index:index]

        if (
            compiled.codec is not None
            and not self._has_serializer
            and isinstance(writer, TopicWriter)
            and (type(records) is list or type(records) is tuple)
        ):
            records = send_with_codec_and_yield_rest(writer, records)
        try:
            if not isinstance(records, Iterable):
                async for record in records:
                    await self._send_one(writer, record)
                    buffered_count += 1
                return buffered_count
            for record in records:
                try:
                    if self._has_serializer:
                        await self._send_one(writer, record)
                    elif isinstance(record, bytes):
                        send(record)
                    elif type(record) is tuple and len(record) == 2:
                        send(record[1], record[0])
                    elif type(record) is tuple and len(record) == 3:
                        send(record[1], record[0], timestamp_ms=record[2])
                    else:
                        await self._send_one(writer, record)
                except NotReady:
                    await self._send_one(writer, record)
                buffered_count += 1
                if not buffered_count % YIELD_EVERY_RECORDS:
                    await asyncio.sleep(0)
        except Exception as error:
            record_description = f"record {buffered_count}"
            if not self._sender.is_transactional:
                record_description += "; those before it were taken"
            raise with_failed_record_note(error, record_description) from error.__cause__
        return buffered_count

    async def _send_one(self, writer: TopicWriter | UnloadedTopicBuffer, record: Sendable) -> None:
        value, key, timestamp_ms, headers = self._serialized_parts(record)
        headers = reusable_headers(headers)
        send = partial(writer.send_nowait, value, key, timestamp_ms=timestamp_ms, headers=headers)
        await self._send_when_room(send)

    async def _send_when_room(self, send: Callable[[], None]) -> None:
        """Call `send`, retrying while the buffer is full. Raises BufferFull after `max_block_ms`."""
        read_clock_ms = self._environment.clock.monotonic_ms
        deadline_ms = None if self._max_block_ms is None else read_clock_ms() + self._max_block_ms
        while True:
            try:
                send()
                return
            except NotReady:
                if deadline_ms is None:
                    await self.room()
                    continue
                remaining_ms = deadline_ms - read_clock_ms()
                if remaining_ms <= 0:
                    raise
            with suppress(TimeoutError):
                async with asyncio.timeout(remaining_ms / 1_000):
                    await self.room()

    def _serialized_parts(self, record: Sendable) -> RecordParts:
        """Split a record from `send_many` into key, value, timestamp and headers, and serialize it."""
        parts = unpack_record(record, lists=not self._has_serializer)
        if not self._has_serializer:
            return parts
        key, value = self._serialize(parts.key, parts.value)
        return parts._replace(key=key, value=value)

    def _serialize(self, key: Any, value: Any) -> tuple[bytes | None, bytes | None]:
        if type(value) is _SerializedKeyAndValue:
            return value
        with self._serializer_lock:
            if key is not None and self._key_serializer is not None:
                key = self._key_serializer(key)
            if value is not None and self._value_serializer is not None:
                value = self._value_serializer(value)
        return key, value

    def _snapshot_key_and_value(self, key: Any, value: Any) -> tuple[Any, Any]:
        """Serialize or copy a key and a value, so that the caller may change its objects before the send.

        Any thread may call this.
        """
        if not self._has_serializer:
            return copy_if_buffer(key), copy_if_buffer(value)
        return None, _SerializedKeyAndValue(*map(copy_if_buffer, self._serialize(key, value)))

    async def append_batch(
        self,
        topic: str,
        partition: int,
        records: Sequence[Sendable],
        *,
        headers: Headers | None = None,
        expected_end_offset: int | None = None,
    ) -> RecordMetadata:
        """Store records atomically in one partition, and wait for the acknowledgement.

        Args:
            topic: The name of the topic.
            partition: The number of the partition.
            records: 1 to 16,384 records, in the forms that `send_many` takes.
            headers: Headers that every record gets, before its own.
            expected_end_offset: If given, store the records only if this is the offset after the
                partition's last data record. Use it for optimistic concurrency control.

        Returns:
            The partition, offset and timestamp of the first record.

        Raises:
            ConditionFailed: The partition ends elsewhere. `metadata["end_offset"]` says where.
            RecordRejected: The records do not fit into one batch.
            ClientError: The batch failed for one of the reasons listed at `send`.
            ValueError: The partition does not exist, or the number of records is out of range.

        Example:
            ```python
            first = await producer.append_batch("orders", 0, [b"opened", b"paid"])
            await producer.append_batch(
                "orders", 0, [b"shipped"], expected_end_offset=first.offset + 2
            )
            ```
        """
        records = checked_list("records", records)
        if not 1 <= len(records) <= RECORDS_MAX:
            raise ValueError(f"{len(records)} records; a batch has 1 to {RECORDS_MAX}")
        common_headers = [] if headers is None else header_pairs(headers)
        append = partial(self._append_batch, topic, partition, expected_end_offset)
        if self._tracing is None:
            return await append(records, common_headers)
        with self._tracing.send_span(topic, common_headers) as span:
            span.counted(len(records))
            should_unpack_lists = not self._has_serializer
            traced_records = (
                span.record(record, lists=should_unpack_lists, common=common_headers)
                for record in records
            )
            return span.stored(await append(traced_records, []))

    async def _append_batch(
        self,
        topic: str,
        partition: int,
        expected_end_offset: int | None,
        records: Iterable[Sendable],
        common_headers: list[tuple[str, bytes | None]],
    ) -> RecordMetadata:
        writer = await self.writer(topic)
        clock = self._environment.clock
        batch = OutgoingRecordBatch(
            writer.queue_of(partition), clock.monotonic_ms(), clock.wall_ms()
        )
        if expected_end_offset is not None:
            batch.expected_end_offset = checked_int(
                "expected_end_offset", expected_end_offset, 0, OFFSET_MAX
            )
        record_count = 0
        try:
            for record in records:
                add_record(batch, self._serialized_parts(record), common_headers)
                record_count += 1
        except Exception as error:
            raise with_failed_record_note(
                error, f"record {record_count}; none was taken"
            ) from error.__cause__
        future: asyncio.Future[RecordMetadata] = asyncio.get_running_loop().create_future()
        on_delivery = partial(_complete_future, future)
        batch.deliveries = [(0, batch.first_timestamp_ms, on_delivery)]
        batch.callbacks_cover_batch = True
        size_bytes = len(batch.content)
        if size_bytes > BATCH_CONTENT_BYTES_MAX:
            raise batch_too_large_error(record_count, size_bytes)

        def adopt() -> None:
            self._check_open()
            self._accumulator.add_complete_batch(batch, size_bytes)

        await self._send_when_room(adopt)
        return await future

    # Waiting ---------------------------------------------------------------------------------

    async def writer(self, topic: str) -> TopicWriter:
        """Load a topic's metadata, and return a writer that is bound to the topic.

        The writer's `send_nowait(value, key)` is the cheapest way to send single records. It takes
        bytes, does not apply the serializers, and is not traced.

        Args:
            topic: The name of the topic.

        Returns:
            The topic's writer. It shares this producer's buffer.

        Raises:
            TopicUnknown: The topic does not exist.
            ConnectionLost: No node answered.
        """
        self._check_open()
        return (
            self._loaded_writer(topic)
            or await self._buffer_for_unloaded_topic(topic).wait_for_writer()
        )

    def _loaded_writer(self, topic: str) -> TopicWriter | None:
        """Return the writer of a topic, or None if its metadata is not loaded."""
        try:
            return self._writers_by_topic.get(topic)
        except (
            TypeError
        ):  # The name is unhashable. `_buffer_for_unloaded_topic` reports that clearly.
            return None

    async def _wait_for_writer_or_buffer(self, topic: str) -> TopicWriter | UnloadedTopicBuffer:
        """Wait up to `max_block_ms` for a topic's metadata, and return the topic's writer.

        After the timeout, return the `UnloadedTopicBuffer` that buffers records until the metadata arrives.
        """
        if self._max_block_ms is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._max_block_ms / 1_000):
                    return await self.writer(topic)
            return self._buffer_for_unloaded_topic(topic)
        return await self.writer(topic)

    def _buffer_for_unloaded_topic(self, topic: str) -> UnloadedTopicBuffer:
        """Return the buffer for the records of a topic whose metadata is not loaded yet."""
        if self._session is not None:
            raise WrongUse(
                "a producer with a transactional_id sends only in transactions; call tx.send"
                " inside `with producer.transaction() as tx`"
            )
        self._start()
        return self._topics.get_or_start_loading(topic)

    async def room(self) -> None:
        """Wait until `send_nowait` can accept a record. This always yields to the event loop."""
        self._check_open()
        await asyncio.sleep(0)
        await self._accumulator.wait_for_room()

    def refresh_soon(self, topic: str | None = None) -> None:
        """Refresh the topics' metadata in the background, for example to find new partitions.

        Args:
            topic: The topic that has changed. If it is given and the producer has never used it,
                nothing is refreshed.
        """
        if topic is None or self._metadata.is_topic_tracked(topic_name(topic)):
            self._metadata.request_refresh()

    @property
    def sent_bytes(self) -> int:
        """The compressed size of all batches sent so far. A retried batch counts again."""
        return self._sender.sent_bytes

    @property
    def unacknowledged_records(self) -> int:
        """The number of accepted records that have neither been acknowledged nor failed.

        Computing it takes time in proportion to the number of pending batches.
        """
        batches = self._accumulator.unacknowledged_batches()
        batched_record_count = sum(batch.count for batch in batches)
        return batched_record_count + self._topics.records_awaiting_metadata

    @property
    def last_error(self) -> ClientError | None:
        """The error that currently delays buffered records, or None if none is known.

        The producer keeps retrying until the records are stored or `delivery_timeout_ms` ends.
        """
        errors = (batch.last_error for batch in self._accumulator.unacknowledged_batches())
        return next((error for error in errors if error is not None), None)

    async def flush(self) -> None:
        """Send all buffered records now, and wait until each is acknowledged or has failed.

        Raises:
            RecordsLost: Records without an `on_delivery` callback have failed since the last flush.
        """
        self._check_open()
        await self._wait_for_acknowledgements()
        self._raise_if_records_lost()

    async def _wait_for_acknowledgements(self) -> None:
        self._accumulator.seal_all()
        await self._topics.wait_for_buffered_records()
        self._accumulator.seal_all()
        batches = self._accumulator.unacknowledged_batches()
        if not batches:
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        unresolved_count = len(batches)

        def resolved() -> None:
            nonlocal unresolved_count
            unresolved_count -= 1
            if unresolved_count == 0 and not future.done():
                future.set_result(None)

        for batch in batches:
            batch.waiters = [*(batch.waiters or ()), resolved]
        await future

    def _raise_if_records_lost(self) -> None:
        lost_records = self._sender.lost_records
        self._sender.lost_records = LostRecordCount()
        if lost_records.first_error is not None:
            raise RecordsLost(lost_records.records, lost_records.first_error)

    # Internals -------------------------------------------------------------------------------

    def _check_open(self) -> None:
        self._loop_guard.check()
        if self._fatal_error is not None:
            raise self._fatal_error
        if self._closed:
            raise closed_error("producer")

    def _on_fatal_error(self, error: ClientError) -> None:
        self._fatal_error = error
        self._topics.fail(error)

    def _on_batch_sealed(self, partition_queue: PartitionQueue) -> None:
        self._topics.on_batch_sealed(partition_queue)
        self._sender.on_batch_sealed(partition_queue)

    def _make_writer(self, cached_topic: CachedTopic) -> TopicWriter:
        first_sticky_partition = int(
            self._environment.random.random() * max(1, len(cached_topic.partitions))
        )
        return TopicWriter(
            cached_topic,
            self._accumulator,
            self._make_partition_queue,
            self._partitioner,
            first_sticky_partition,
            self._loop_guard,
        )

    def _make_partition_queue(self, cached_topic: CachedTopic, partition: int) -> PartitionQueue:
        return PartitionQueue(
            cached_topic.name,
            cached_topic.topic_id,
            partition,
            idempotent=self._idempotent,
            max_in_flight=self._max_in_flight,
            backoff=Backoff(self._retry_backoff_ms, 1_000, self._environment.random),
        )

    def _on_metadata_refreshed(self) -> None:
        """Adapt to topics that have gained partitions or have been recreated."""
        for partition_queue in self._topics.apply_new_metadata():
            self._sender.on_topic_recreated(partition_queue)


def _check_transactional_id(transactional_id: str, *, idempotence: bool) -> None:
    check_text(transactional_id=transactional_id)
    if not (1 <= len(transactional_id) <= 249 and transactional_id.isprintable()):
        raise ValueError(
            f"transactional_id is {transactional_id[:60]!r}, with {len(transactional_id)} characters; give 1 to 249"
            " printable characters"
        )
    if not idempotence:
        raise ValueError("a transactional_id needs idempotence=True")


def _complete_future(
    future: asyncio.Future[RecordMetadata],
    metadata: RecordMetadata | None,
    error: ClientError | None,
) -> None:
    if future.done():
        return  # the caller was cancelled
    if error is not None:
        rejection_cause = error.__cause__ if isinstance(error, RecordRejected) else None
        future.set_exception(rejection_cause or error)  # Raise an argument's original error.
    else:
        assert metadata is not None
        future.set_result(metadata)
