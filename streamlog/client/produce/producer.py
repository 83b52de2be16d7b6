"""The producer: records in, batches out, acknowledged when a majority has them on disk.

    async with Producer("127.0.0.1:9092") as producer:
        place = await producer.send("events", b"value", key=b"key")   # waits for the ack
        await producer.send_many("events", values)                    # waits for room only
        await producer.flush()                                        # everything acked

Idempotent by default: a record is stored once and in order per partition, whatever is retried.
What the application must know is in the errors: `indefinite` says that a record that failed may
have been stored all the same.

Invariant: what `flush` returned for without raising is acknowledged.

Neighbours: `topic_writer` (the hot path), `accumulator` (memory, linger), `sender` (routing,
retries), `partition_queue` (order and sequences).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any, Final, Self

from streamlog.client import compiled
from streamlog.client.arguments import (
    OFFSET_MAX,
    Milliseconds,
    as_ms,
    check_functions,
    check_range,
    several,
    whole_number,
)
from streamlog.client.connections.backoff import Backoff
from streamlog.client.connections.cluster_metadata import CallPolicy, ClusterMetadata, TopicView
from streamlog.client.errors import ClientError, NotReady, RecordRejected, RecordsLost, closed
from streamlog.client.home import Home
from streamlog.client.produce.accumulator import Accumulator
from streamlog.client.produce.batch_builder import (
    BatchBuilder,
    Compressor,
    ZstdCompressor,
    add_record,
)
from streamlog.client.produce.marked_record import MarkedRecord
from streamlog.client.produce.partition_queue import (
    Batch,
    Delivery,
    PartitionQueue,
    RecordMetadata,
)
from streamlog.client.produce.record_encoder import (
    BATCH_CONTENT_BYTES_MAX,
    BYTES_LIKE,
    RECORDS_MAX,
    Headers,
    header_pairs,
    reusable,
)
from streamlog.client.produce.record_forms import RecordParts, Sendable, name_record, parts_of
from streamlog.client.produce.sender import Losses, Sender, SendPolicy
from streamlog.client.produce.topic_writer import (
    Partitioner,
    TopicWriter,
    default_partitioner,
    too_large,
)
from streamlog.client.produce.topic_writers import TopicWriters
from streamlog.client.produce.unloaded_topic import YIELD_EVERY_RECORDS, UnloadedTopic
from streamlog.client.security import Security
from streamlog.client.transport import Environment
from streamlog.model.time_units import USUAL_FROM_MS, USUAL_UNTIL_MS, check_timestamp

IN_FLIGHT_MAX: Final = 5
"""Batches of a partition that a leader remembers of a producer."""
CLOSE_AFTER_ERROR_MS: Final = 5_000
SINGLE_RECORDS: Final = 8
"""Sent one by one after the compiled codec took nothing of a run."""

Serializer = Callable[[Any], bytes]


class Producer:
    """Sends records to topics; an asynchronous context manager.

    Args:
        bootstrap: "host:port,host:port" of some nodes; the others are found through them.
        linger_ms: How long a batch waits for more records, 0 to 60,000; 0: until the event
            loop comes round.
        batch_bytes: Uncompressed bytes at which a batch is full, 1 to 64 MiB; a topic's
            max.batch.bytes (less 138 for the batch's header), where that is less.
        compression: "zstd" or "none".
        level: Of zstd, 1 to 19.
        max_in_flight: Unacknowledged batches of a partition, 1 to 5.
        delivery_timeout_ms: From the opening of a batch to its acknowledgement.
        request_timeout_ms: A leader that owes an answer this long is given up.
        retry_backoff_ms: First wait before a batch is sent again; doubles up to 1 s.
        buffer_bytes: Uncompressed bytes of unacknowledged records.
        max_block_ms: How long `send` and `send_many` wait while the buffer is full before they
            raise BufferFull; 0: at once. Default: as long as it takes.
        idempotence: Store each record once. Without it retries may store it twice.
        partitioner: Hash of a serialized key; default CRC-32, as every client has it.
        key_serializer, value_serializer: Make bytes of keys and values; null keys and values are
            not handed to them. What they raise, the call that was given the record raises.
        compressor: Instead of `compression`: a `batch_builder.Compressor`, on a thread perhaps.
        client_id: For the nodes' logs.
        policy: How long the cluster is asked for topics: a record whose topic is not known yet
            fails after its `total_timeout_ms`, or `delivery_timeout_ms` if that is less.
        security: TLS and login; default: what STREAMLOG_CA_FILE and the like say.
        environment: Transport, clock and randomness; default: the real ones.

    It belongs to the event loop of its first use; see `streamlog.client.sync` for threads and
    scripts. Raises ValueError when an argument is out of its range.
    """

    _loop: asyncio.AbstractEventLoop | None = None
    """Where it was started."""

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
        key_serializer: Serializer | None = None,
        value_serializer: Serializer | None = None,
        partitioner: Partitioner | None = default_partitioner,
        compressor: Compressor | None = None,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        environment: Environment | None = None,
    ) -> None:
        linger_ms, retry_backoff_ms = as_ms(linger_ms), as_ms(retry_backoff_ms)
        delivery_timeout_ms, max_block_ms = as_ms(delivery_timeout_ms), as_ms(max_block_ms)
        request_timeout_ms = as_ms(request_timeout_ms)
        check_range("linger_ms", linger_ms, 0, 60_000)
        check_range("batch_bytes", batch_bytes, 1, 64 * 1024 * 1024)
        check_range("max_in_flight", max_in_flight, 1, IN_FLIGHT_MAX)
        check_range("delivery_timeout_ms", delivery_timeout_ms, 1, 86_400_000)
        check_range("request_timeout_ms", request_timeout_ms, 1, 86_400_000)
        check_range("retry_backoff_ms", retry_backoff_ms, 1, 60_000)
        check_range("buffer_bytes", buffer_bytes, 32 * 1024, 2**40)
        check_range("max_block_ms", max_block_ms, 0, 86_400_000, none=True)
        level = whole_number("level", level, 1, 19)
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
        self._metadata = ClusterMetadata(
            bootstrap,
            client_id=client_id,
            policy=policy,
            security=security,
            environment=environment,
        )
        self._environment = environment = self._metadata.environment
        self._home = Home("producer")
        self._max_block_ms = max_block_ms
        self._key_serializer, self._value_serializer = key_serializer, value_serializer
        self._serializes = key_serializer is not None or value_serializer is not None
        self._max_in_flight = max_in_flight
        self._retry_backoff_ms = retry_backoff_ms
        self._idempotent = idempotence
        self._partitioner = partitioner or default_partitioner
        self._sender = Sender(
            metadata=self._metadata,
            builder=BatchBuilder(compressor),
            policy=SendPolicy(delivery_timeout_ms, request_timeout_ms, idempotence),
            offload=compressor is not None and compressor.offloads,
            on_broken=self._on_broken,
        )
        self._accumulator = Accumulator(
            clock=environment.clock,
            linger_ms=linger_ms,
            batch_bytes=batch_bytes,
            buffer_bytes=buffer_bytes,
            on_sealed=self._on_sealed,
            on_overdue=self._sender.pump,
        )
        self._sender.accumulator = self._accumulator
        self._topics = TopicWriters(
            metadata=self._metadata,
            accumulator=self._accumulator,
            clock=environment.clock,
            patience_ms=min(delivery_timeout_ms, self._metadata.policy.total_timeout_ms),
            make_writer=self._make_writer,
            lose=self._sender.lose,
            on_defect=self._sender.on_defect,
        )
        self._writers = self._topics.known
        self._started = False
        self._closed = False
        self._broken: ClientError | None = None

    async def start(self) -> None:
        """Begin; entering the context does it, and the first record. Sends nothing yet."""
        self._start()

    def _start(self) -> None:
        self._check_open()
        if not self._started:
            self._started = True
            self._loop = asyncio.get_running_loop()
            self._metadata.on_change(self._on_metadata)
            self._sender.start()

    async def close(self, timeout_ms: Milliseconds | None = None) -> None:
        """Send what is left, wait for the acknowledgements, and end.

        Args:
            timeout_ms: What is not acknowledged by then fails as closed; default: the
                delivery timeout decides.

        Raises RecordsLost when records failed that no callback was told about.
        """
        timeout_ms = as_ms(timeout_ms)
        check_range("timeout_ms", timeout_ms, 0, 86_400_000, none=True)
        if self._closed:
            return
        self._home.check()
        self._closed = True
        self._topics.refuse(closed("producer"))
        try:
            if self._started:
                async with asyncio.timeout(None if timeout_ms is None else timeout_ms / 1000):
                    await self._acknowledged()
        except TimeoutError:
            pass  # those fail as closed
        finally:
            self._accumulator.close()
            await self._topics.close(closed("producer"))
            await self._sender.close()
            await self._metadata.connections.close()
        self._raise_losses()

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is None:
            await self.close()
            return
        try:
            await self.close(CLOSE_AFTER_ERROR_MS)
        except RecordsLost as lost:
            error.add_note(str(lost))

    def __del__(self) -> None:
        """Nobody can close it any more: say so, as asyncio says of errors that nobody saw."""
        if self._loop is None or self._closed:
            return
        lost = self.unacknowledged_records + self._sender.losses.records
        if lost:
            message = (
                f"a Producer was not closed, and {lost} of its records were not acknowledged;"
                " await producer.flush(), or leave its `async with` block"
            )
            self._loop.call_exception_handler({"message": message})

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
        """Send a record and wait until it is acknowledged.

        Args:
            topic: Its name.
            value: Bytes, or what the `value_serializer` takes; None is a tombstone.
            key: Bytes, or what the `key_serializer` takes: records of one key go to one partition.
                None: batches are spread over the partitions.
            headers: Names and values (bytes or None), at most 255: pairs, or a dict.
            timestamp_ms: Unix milliseconds, or a datetime with a time zone; default: now.
            partition: Instead of the key's.
            record_id: 1 to 64 bytes. If the partition has stored this id within the topic's
                deduplication.window.ms, that offset is returned and nothing is stored. Chooses the
                partition when there is no key. Not together with `timestamp_ms`.
            expires_at_ms: From then on queues do not deliver it; given as `timestamp_ms` is.

        Cancelling the wait does not take the record back. Raises ClientError; BufferFull when
        there was no room within `max_block_ms`.
        """
        if type(timestamp_ms) is int and not USUAL_FROM_MS <= timestamp_ms < USUAL_UNTIL_MS:
            check_timestamp(timestamp_ms, self._accumulator.clock.wall_ms())
        future: asyncio.Future[RecordMetadata] = asyncio.get_running_loop().create_future()
        writer = self._known(topic) or self._unloaded_topic(topic)
        if self._serializes:
            key, value = self._serialized(key, value)
        if record_id is not None or expires_at_ms is not None:
            deliver = partial(_deliver, future)
            record = MarkedRecord(
                value, key, headers, timestamp_ms, partition, record_id, expires_at_ms, deliver
            )
            await self._when_room(partial(writer.send_marked, record))
            return await future
        await self._when_room(
            partial(
                writer.send_nowait,
                value,
                key,
                timestamp_ms=timestamp_ms,
                headers=reusable(headers),
                partition=partition,
                on_delivery=partial(_deliver, future),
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
        on_delivery: Delivery | None = None,
    ) -> None:
        """Put a record into its batch without waiting.

        `topic`, `value`, `key`, `headers`, `timestamp_ms`, `partition`, `record_id` and
        `expires_at_ms` are as at `send`;
        `on_delivery` is called once, with the place of the record or with its error. The first records of a topic
        wait until its partitions are known; if they do not become known, or the record's is not
        among them, `on_delivery` is told, or without one `flush` and `close`.

        Raises BufferFull, a NotReady: nothing was taken; `await producer.room()` and send again.
        """
        if type(timestamp_ms) is int and not USUAL_FROM_MS <= timestamp_ms < USUAL_UNTIL_MS:
            check_timestamp(timestamp_ms, self._accumulator.clock.wall_ms())
        writer: TopicWriter | UnloadedTopic | None
        try:
            writer = self._writers.get(topic)
        except TypeError:
            writer = None
        if writer is None:
            writer = self._unloaded_topic(topic)
        if self._serializes:
            key, value = self._serialized(key, value)
        if record_id is not None or expires_at_ms is not None:
            record = MarkedRecord(
                value, key, headers, timestamp_ms, partition, record_id, expires_at_ms, on_delivery
            )
            writer.send_marked(record)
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
        """Send many `records` to a `topic`; returns their number once all are buffered, not
        acknowledged.

        Each is a value, or a tuple (key, value), (key, value, timestamp_ms) or (key, value,
        timestamp_ms, headers); each part as `send` takes it. Waits while the buffer is full.
        Failures show in `flush` and `close`; a record that can not be sent as it is ends the call
        with an error that says which it was: those before it were taken.

        Raises TopicUnknown, ConnectionLost; BufferFull as `send`.
        """
        return await self._send_many(topic, records, 0)

    async def _send_many(
        self, topic: str, records: Iterable[Sendable] | AsyncIterator[Sendable], count: int
    ) -> int:
        """After `count` others of the same call."""
        is_one = isinstance(records, str | BYTES_LIKE) and not self._serializes
        if is_one or not isinstance(records, Iterable | AsyncIterable):
            raise TypeError(f"records are {type(records).__name__}; give a list, or use send")
        writer = self._known(topic) or await self._writer_in_time(topic)
        send = writer.send_nowait

        def between_runs(writer: TopicWriter, records: Sequence[Sendable]) -> Iterator[Sendable]:
            """Sends runs, and yields the records that end them: one that the compiled codec
            declines, or the last before the event loop gets its turn."""
            nonlocal count
            index = 0
            while index < len(records):
                stop = index + YIELD_EVERY_RECORDS - 1 - count % YIELD_EVERY_RECORDS
                end = writer.send_run(records, index, stop)
                count += end - index
                # Where no run begins, the next records are likely to be of the same kind.
                index = end + (1 if end > index else SINGLE_RECORDS)
                yield from records[end:index]

        if (
            compiled.codec is not None
            and not self._serializes
            and isinstance(writer, TopicWriter)
            and (type(records) is list or type(records) is tuple)
        ):
            records = between_runs(writer, records)
        try:
            if not isinstance(records, Iterable):
                async for record in records:
                    await self._send_one(writer, record)
                    count += 1
                return count
            for record in records:
                try:
                    if self._serializes:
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
                count += 1
                if not count % YIELD_EVERY_RECORDS:
                    await asyncio.sleep(0)
        except Exception as error:
            where = f"record {count}; those before it were taken"
            raise name_record(error, where) from error.__cause__
        return count

    async def _send_one(self, writer: TopicWriter | UnloadedTopic, record: Sendable) -> None:
        value, key, timestamp_ms, headers = self._parts(record)
        headers = reusable(headers)
        send = partial(writer.send_nowait, value, key, timestamp_ms=timestamp_ms, headers=headers)
        await self._when_room(send)

    async def _when_room(self, send: Callable[[], None]) -> None:
        """Send as soon as there is room. Raises BufferFull after `max_block_ms`."""
        now_ms = self._environment.clock.monotonic_ms
        deadline_ms = None if self._max_block_ms is None else now_ms() + self._max_block_ms
        while True:
            try:
                send()
                return
            except NotReady:
                if deadline_ms is None:
                    await self.room()
                    continue
                left_ms = deadline_ms - now_ms()
                if left_ms <= 0:
                    raise
            with suppress(TimeoutError):
                async with asyncio.timeout(left_ms / 1_000):
                    await self.room()

    def _parts(self, record: Sendable) -> RecordParts:
        """Key and value serialized."""
        parts = parts_of(record, lists=not self._serializes)
        if not self._serializes:
            return parts
        key, value = self._serialized(parts.key, parts.value)
        return parts._replace(key=key, value=value)

    def _serialized(self, key: Any, value: Any) -> tuple[bytes | None, bytes | None]:
        if key is not None and self._key_serializer is not None:
            key = self._key_serializer(key)
        if value is not None and self._value_serializer is not None:
            value = self._value_serializer(value)
        return key, value

    async def append_batch(
        self,
        topic: str,
        partition: int,
        records: Sequence[Sendable],
        *,
        headers: Headers | None = None,
        expected_end_offset: int | None = None,
    ) -> RecordMetadata:
        """Store records together or not at all, as one batch; returns the first one's place.

        Args:
            topic: Topic.
            partition: Partition number.
            records: 1 to 16,384, as `send_many` takes them.
            headers: Of every record, before its own.
            expected_end_offset: Store only if the offset after the partition's last data record
                is this; else ConditionFailed with metadata `end_offset`.

        Raises ClientError.
        """
        records = several("records", records)
        if not 1 <= len(records) <= RECORDS_MAX:
            raise ValueError(f"{len(records)} records; a batch has 1 to {RECORDS_MAX}")
        common = [] if headers is None else header_pairs(headers)
        writer = await self.writer(topic)
        clock = self._environment.clock
        batch = Batch(writer.queue_of(partition), clock.monotonic_ms(), clock.wall_ms())
        if expected_end_offset is not None:
            batch.expected_end_offset = whole_number(
                "expected_end_offset", expected_end_offset, 0, OFFSET_MAX
            )
        for index, record in enumerate(records):
            try:
                add_record(batch, self._parts(record), common)
            except Exception as error:
                raise name_record(error, f"record {index}; none was taken") from error.__cause__
        future: asyncio.Future[RecordMetadata] = asyncio.get_running_loop().create_future()
        deliver = partial(_deliver, future)
        batch.deliveries = [(0, batch.first_timestamp_ms, deliver)]
        batch.all_told = True
        size_bytes = len(batch.content)
        if size_bytes > BATCH_CONTENT_BYTES_MAX:
            raise too_large(len(records), size_bytes)

        def adopt() -> None:
            self._check_open()
            self._accumulator.adopt(batch, size_bytes)

        await self._when_room(adopt)
        return await future

    # Waiting ---------------------------------------------------------------------------------

    async def writer(self, topic: str) -> TopicWriter:
        """The writer of a `topic`, for many `send_nowait`; loads its metadata.

        Raises TopicUnknown, ConnectionLost.
        """
        self._check_open()
        return self._known(topic) or await self._unloaded_topic(topic).loaded()

    def _known(self, topic: str) -> TopicWriter | None:
        """The writer of a topic whose partitions are known."""
        try:
            return self._writers.get(topic)
        except TypeError:  # a list, say: where unknown topics wait it is named
            return None

    async def _writer_in_time(self, topic: str) -> TopicWriter | UnloadedTopic:
        """The topic's writer; after `max_block_ms` where its records wait instead."""
        if self._max_block_ms is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._max_block_ms / 1_000):
                    return await self.writer(topic)
            return self._unloaded_topic(topic)
        return await self.writer(topic)

    def _unloaded_topic(self, topic: str) -> UnloadedTopic:
        """Where records of a topic wait that is not known yet."""
        self._start()
        return self._topics.unloaded(topic)

    async def room(self) -> None:
        """Wait until `send_nowait` can take a record; lets the event loop run in any case."""
        self._check_open()
        await asyncio.sleep(0)
        await self._accumulator.room()

    def refresh_soon(self) -> None:
        """Topics may have changed: ask for them again, in the background."""
        self._metadata.request_refresh()

    @property
    def sent_bytes(self) -> int:
        """Bytes of batches sent so far, compressed; those that were sent again count again."""
        return self._sender.sent_bytes

    @property
    def unacknowledged_records(self) -> int:
        """Records that were taken and neither acknowledged nor given up; costs a little for each
        batch."""
        batches = self._accumulator.unresolved()
        in_batches = sum(batch.count for batch in batches)
        return in_batches + self._topics.waiting_records

    @property
    def last_error(self) -> ClientError | None:
        """Why records wait, when the cluster does not take them now: it is tried again, until they
        are stored or `delivery_timeout_ms` is over. None: nothing is known to stand in the way."""
        errors = (batch.last_error for batch in self._accumulator.unresolved())
        return next((error for error in errors if error is not None), None)

    async def flush(self) -> None:
        """Send everything now and wait until what was sent before is acknowledged.

        Raises RecordsLost when records failed that no callback was told about.
        """
        self._check_open()
        await self._acknowledged()
        self._raise_losses()

    async def _acknowledged(self) -> None:
        self._accumulator.seal_all()
        await self._topics.settled()
        self._accumulator.seal_all()
        batches = self._accumulator.unresolved()
        if not batches:
            return
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        left = len(batches)

        def resolved() -> None:
            nonlocal left
            left -= 1
            if left == 0 and not future.done():
                future.set_result(None)

        for batch in batches:
            batch.waiters = [*(batch.waiters or ()), resolved]
        await future

    def _raise_losses(self) -> None:
        losses, self._sender.losses = self._sender.losses, Losses()
        if losses.first_error is not None:
            raise RecordsLost(losses.records, losses.first_error)

    # Inside ----------------------------------------------------------------------------------

    def _check_open(self) -> None:
        self._home.check()
        if self._broken is not None:
            raise self._broken
        if self._closed:
            raise closed("producer")

    def _on_broken(self, error: ClientError) -> None:
        self._broken = error
        self._topics.fail(error)

    def _on_sealed(self, queue: PartitionQueue) -> None:
        self._topics.batch_sealed(queue)
        self._sender.on_sealed(queue)

    def _make_writer(self, view: TopicView) -> TopicWriter:
        first = int(self._environment.random.random() * max(1, len(view.partitions)))
        return TopicWriter(
            view, self._accumulator, self._make_queue, self._partitioner, first, self._home
        )

    def _make_queue(self, view: TopicView, partition: int) -> PartitionQueue:
        return PartitionQueue(
            view.name,
            view.topic_id,
            partition,
            idempotent=self._idempotent,
            max_in_flight=self._max_in_flight,
            backoff=Backoff(self._retry_backoff_ms, 1_000, self._environment.random),
        )

    def _on_metadata(self) -> None:
        """Topics may have got more partitions, or be other ones of the same name."""
        for queue in self._topics.on_metadata():
            self._sender.abandon(queue)


def _deliver(
    future: asyncio.Future[RecordMetadata],
    metadata: RecordMetadata | None,
    error: ClientError | None,
) -> None:
    if future.done():
        return  # the caller was cancelled
    if error is not None:
        refused = error.__cause__ if isinstance(error, RecordRejected) else None
        future.set_exception(refused or error)  # as the call would have raised it
    else:
        assert metadata is not None
        future.set_result(metadata)
