"""The blocking client for scripts and threads. Every call waits for its result.

The classes have the same names, arguments, results and errors as their asyncio counterparts in
`streamlog.client`. Import records, errors and the other value types from there.

All objects run their counterparts on one event loop in a shared background thread, so several
threads may use the same object. The callbacks `on_delivery`, `on_reset`, `on_commit` and
`partitioner` run in that thread. They must return quickly, and cannot call a blocking client. The
consumer group callbacks `on_assigned`, `on_revoked` and `on_lost` run one at a time in a separate
thread of their consumer, even while the application processes a record. They may block, and may
call the consumer. If a callback calls `sys.exit`, that ends the thread that is waiting for a call
of its object, or that calls it next.

After a fork, the child must create its own clients, because those of the parent refuse to work
there. Clients that are still open when the program exits are closed automatically.

Example:
    ```python
    from streamlog.client.sync import Client

    with Client("127.0.0.1:9092") as client:
        client.producer().send("orders", b"2 x tea", key=b"alice")
        for record in client.read("orders"):
            print(record.offset, record.value)
    ```
"""

# This module holds only the code that differs from the asyncio client. The methods that just pass a
# call on are inherited from `blocking_wrappers`, which `make blocking-client` generates.

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Hashable,
    Iterable,
    Iterator,
    Mapping,
)
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import Context, copy_context
from datetime import datetime
from functools import partial, wraps
from itertools import islice
from typing import TYPE_CHECKING, Any, Concatenate, Final, Literal, ParamSpec, Self, TypeVar
from weakref import WeakSet

from streamlog.client import blocking_wrappers as wrappers
from streamlog.client import client as aio_client
from streamlog.client import reading as aio_reading
from streamlog.client.arguments import Milliseconds, as_ms, check_functions
from streamlog.client.blocking_docs import blocking_class_docstring, documented_as
from streamlog.client.callbacks import call_non_async
from streamlog.client.consume import consumer as aio_consumer
from streamlog.client.errors import ClientClosed, ClientError, WrongUse
from streamlog.client.groups import worker as aio_worker
from streamlog.client.groups.calls import OffsetsToCommit
from streamlog.client.groups.worker import ErrorAction, KeyFunction
from streamlog.client.handler_threads import HandlerThreads, checked_thread_count
from streamlog.client.operate import admin as aio_admin
from streamlog.client.produce import handover
from streamlog.client.produce import producer as aio_producer
from streamlog.client.produce.partition_queue import DeliveryCallback
from streamlog.client.produce.record_encoder import BYTES_LIKE, Headers, copied_headers
from streamlog.client.queues import queue as aio_queue
from streamlog.client.queues import request_reply
from streamlog.client.queues.blocking_handlers import threaded_handler
from streamlog.client.queues.handlers import FinalErrors, RunAlone, RunOptions
from streamlog.client.queues.message import Duration, Message
from streamlog.client.records import ConsumerBatch, ConsumerRecord, TopicPartition
from streamlog.client.shared_loop import EXIT_TIMEOUT_S, LoopCalls
from streamlog.client.signals import exit_on_sigterm
from streamlog.client.tables import table as aio_table
from streamlog.client.tables import watch as aio_watch
from streamlog.client.tables.contents import EVERY_KEY
from streamlog.client.tables.watch import TableChange
from streamlog.client.transactions import pipeline as aio_pipeline
from streamlog.client.transactions import transaction as aio_transaction
from streamlog.client.transactions.results import PipelineResults
from streamlog.client.transactions.session import TransactionOutcome

if TYPE_CHECKING:
    import pyarrow as pa

    from streamlog.client.schemas import deserializer as aio_deserializer

__all__ = [
    "Admin",
    "Client",
    "Consumer",
    "Pipeline",
    "Producer",
    "Queue",
    "Reading",
    "SchemaDeserializer",
    "Table",
    "TableWatch",
    "Transaction",
    "Worker",
]

_IMMUTABLE_KEY_TYPES: Final = (bytes, type(None))
CHUNK_RECORDS: Final = 1_000
"""The number of records that `send_many` passes to the event loop at a time."""
HANDOVER_RECORDS_MAX: Final = handover.HANDOVER_RECORDS_MAX
EXIT_FLUSH_MS: Final = (EXIT_TIMEOUT_S - 0.5) * 1_000
"""How long an unclosed producer keeps sending when the program exits."""
GROUP_CALLBACKS: Final = ("on_assigned", "on_revoked", "on_lost")

ParamsT = ParamSpec("ParamsT")
ResultT = TypeVar("ResultT")
Handler = Callable[[ConsumerRecord], object]
OnError = Callable[[ConsumerRecord, Exception], ErrorAction]
MadeT = TypeVar("MadeT", bound="_Blocking")


def _with_constructor_of(
    asyncio_class: Callable[ParamsT, object],
) -> Callable[[Callable[..., None]], Callable[Concatenate[Any, ParamsT], None]]:
    """Return a decorator that gives a blocking class's `__init__` the asyncio class's signature.

    `help` and type checkers then show the real arguments.
    """
    return wraps(asyncio_class.__init__)


def _with_parameters_of(
    method: Callable[Concatenate[Any, ParamsT], object],
) -> Callable[[Callable[..., ResultT]], Callable[Concatenate[Any, ParamsT], ResultT]]:
    """Return a decorator that copies an asyncio method's parameters and docstring to a blocking one.

    The blocking method keeps its own return type.
    """
    return lambda blocking_method: documented_as(method)(wraps(method)(blocking_method))


class _Blocking:
    """The base class of the blocking objects. Each wraps an asyncio object on the shared event loop."""

    def __init_subclass__(cls, aio: type | None = None) -> None:
        """Extend the subclass's docstring with the arguments and example of the asyncio class `aio`.

        An application's own subclass passes no `aio`, and is left alone.
        """
        if aio is not None:
            cls.__doc__ = blocking_class_docstring(cls.__doc__, aio.__doc__)

    _name_in_errors = ""
    _aio: Any
    _client: Client | None = None
    """The client whose connections this object uses. The reference keeps them alive."""

    def __init__(self) -> None:
        self._loop_calls = LoopCalls(self._name_in_errors)
        self._close_lock = threading.RLock()
        """A lock that keeps `close` and the end of the `with` block from closing the object concurrently.

        They often coincide for a worker.
        """

    def __enter__(self) -> Self:
        self._loop_calls.check()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            self._close(None if error is None else aio_producer.CLOSE_AFTER_ERROR_MS)
        except ClientError as close_error:
            if error is None:
                raise
            error.add_note(str(close_error))

    def close(self) -> None:
        """Close the object and its connections. Running queue handlers finish first.

        A client also closes everything that it has created.

        Raises:
            RecordsLost: Records failed in a producer that a client had created.
        """
        if aio_queue.is_called_by_handler(self._queues()):
            for queue in self._queues():
                self._loop_calls.call_soon_unless_ended(queue.stop)
            # Closing waits for the handlers, so this handler cannot wait for it.
            threading.Thread(target=Context().run, args=(self.close,), daemon=False).start()
        else:
            self._close(None)

    def _queues(self) -> list[aio_queue.Queue]:
        """Return the queues whose workers must end before this object closes."""
        return []

    def _close(self, timeout_ms: float | None) -> None:
        with self._close_lock:
            if not self._loop_calls.is_closed:
                try:
                    self._loop_calls.run(self._aio.close())
                finally:
                    self._loop_calls.close()

    def _create_asyncio_object(self, make: Callable[[], ResultT]) -> ResultT:
        """Create the wrapped asyncio object by calling `make` on the shared event loop.

        If that raises, release the loop, so that its thread does not keep running.
        """
        try:
            return self._loop_calls.call(make)
        except BaseException:
            self._loop_calls.close()
            raise


class Admin(_Blocking, wrappers.AdminWrappers, aio=aio_admin.Admin):
    """Manages topics, consumer groups, queues, schemas, access and nodes, with blocking calls.

    Use it as a context manager. Every method can raise a ClientError, whose `reason` says why the
    node refused. An invalid argument raises TypeError or ValueError before anything is sent.
    """

    _name_in_errors = "admin"

    @_with_constructor_of(aio_admin.Admin)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__()
        self._aio = self._create_asyncio_object(partial(aio_admin.Admin, *args, **kwargs))
        self._loop_calls.register_finalizer(self, self._aio.close)


class Consumer(_Blocking, wrappers.ConsumerWrappers, aio=aio_consumer.Consumer):
    """Reads records from partitions with blocking calls, alone or in a consumer group.

    With `group` and `topics`, the members of the consumer group share the partitions, and each
    resumes from the committed offsets. Otherwise, choose the partitions with `assign`. A record
    counts as processed when you ask for the next one, and automatic commits cover only processed
    records. After a crash, records may therefore be delivered again.

    Use the consumer as a context manager, and iterate over it to get records. Heartbeats are sent
    in the background. The group callbacks are plain functions, which run in a separate thread and
    may call the consumer.
    """

    _name_in_errors = "consumer"
    _aio: aio_consumer.Consumer

    @_with_constructor_of(aio_consumer.Consumer)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        check_functions(coroutines=False, **{name: kwargs.get(name) for name in GROUP_CALLBACKS})
        super().__init__()
        self._callback_executor = ThreadPoolExecutor(1, "streamlog callbacks of a consumer")
        self._callback_thread_id = 0
        """The id of the thread in which a callback is running, or 0."""
        for name in GROUP_CALLBACKS:
            if kwargs.get(name) is not None:
                kwargs[name] = self._wrap_in_callback_thread(kwargs[name])
        self._aio = self._create_asyncio_object(partial(aio_consumer.Consumer, *args, **kwargs))
        leave = not kwargs.get("instance_id")  # a static member will be back
        self._loop_calls.register_finalizer(
            self, partial(self._aio.end, leave=leave, finished=False)
        )
        self._loop_calls.run(self._aio.__aenter__())

    def _wrap_in_callback_thread(
        self, callback: Callable[[list[TopicPartition]], None]
    ) -> Callable[[list[TopicPartition]], Awaitable[None]]:
        def run_callback_in_thread(partitions: list[TopicPartition]) -> None:
            self._callback_thread_id = threading.get_ident()
            try:
                call_non_async(callback, partitions)
            except (SystemExit, KeyboardInterrupt) as error:
                self._loop_calls.forward_exit(error)
            finally:
                self._callback_thread_id = 0

        async def call(partitions: list[TopicPartition]) -> None:
            loop = asyncio.get_running_loop()
            await loop.run_in_executor(self._callback_executor, run_callback_in_thread, partitions)

        return call

    @property
    def assignment(self) -> list[TopicPartition]:
        """The partitions that are currently assigned to this consumer."""
        self._loop_calls.check()
        return self._aio.assignment

    def __iter__(self) -> Iterator[ConsumerRecord]:
        """Yield records one by one, forever."""
        while True:
            records = self._loop_calls.run(self._aio.next_records())
            assert records is not None
            lease = self._aio.lease
            if lease is None:
                yield from records
                continue
            for record in records:
                if self._loop_calls.now_s() >= lease.until_s:
                    # The session has lapsed, so another member may own the partition.
                    self._loop_calls.call(partial(self._aio.take_back, record))
                    break
                yield record

    @documented_as(aio_consumer.Consumer.close)
    def close(self, *, leave: bool = True) -> None:
        self._close_consumer(leave=leave, finished=sys.exc_info()[1] is None)

    def _close(self, timeout_ms: float | None) -> None:
        """Close the consumer and leave its consumer group, at the end of a `with` block.

        `timeout_ms` is set only if an exception ended the block. The records that were returned last then
        do not count as processed.
        """
        self._close_consumer(leave=True, finished=timeout_ms is None)

    def _close_consumer(self, *, leave: bool, finished: bool) -> None:
        if self._callback_thread_id == threading.get_ident():
            raise WrongUse("a consumer cannot be closed from one of its own callbacks")
        if not self._loop_calls.is_closed:
            try:
                self._loop_calls.run(self._aio.end(leave=leave, finished=finished))
            finally:
                self._loop_calls.close()
                self._callback_executor.shutdown(wait=False)


class Producer(_Blocking, wrappers.ProducerWrappers, aio=aio_producer.Producer):
    """Sends records to topics in batches, with blocking calls.

    A record is acknowledged when a majority of its partition's replicas have it on disk. By default
    the producer is idempotent: retries neither duplicate nor reorder the records of a partition. If
    an error has `indefinite` set, the record may have been stored anyway.

    Use the producer as a context manager, so that buffered records are sent at the end. Several
    threads may share it.
    """

    _name_in_errors = "producer"
    _aio: aio_producer.Producer

    @_with_constructor_of(aio_producer.Producer)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__()
        self._aio = self._create_asyncio_object(partial(aio_producer.Producer, *args, **kwargs))
        self._cross_thread_queue = handover.CrossThreadSendQueue(
            self._aio, self._loop_calls.call_soon, as_ms(kwargs.get("max_block_ms"))
        )
        self._loop_calls.register_finalizer(
            self, partial(self._cross_thread_queue.close, EXIT_FLUSH_MS)
        )
        self._loop_calls.run(self._aio.start())

    @documented_as(aio_producer.Producer.transaction)
    def transaction(self) -> Transaction:
        return Transaction(self._loop_calls.call(self._aio.transaction), self)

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
        """Queue a record for sending, without waiting for its acknowledgement.

        The call blocks only if the buffer is full and many more records are already waiting for it.
        An invalid record is reported like a failed delivery, and not by this call. The record is
        serialized and copied before the call returns, so you may then change or reuse its objects.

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
                stored or with `(None, error)` if it failed. It runs in the background thread and
                must not block. Without it, `flush` or `close` reports a failure.

        Raises:
            BufferFull: There was no room within `max_block_ms`.

        Example:
            ```python
            for number in range(100):
                producer.send_nowait("orders", b"order %d" % number)
            producer.flush()
            ```
        """
        self._loop_calls.check()
        try:
            if (
                self._aio._has_serializer  # noqa: SLF001
                or type(value) is not bytes
                or type(key) not in _IMMUTABLE_KEY_TYPES
            ):
                key, value = self._aio._snapshot_key_and_value(key, value)  # noqa: SLF001
            if headers is not None:
                headers = copied_headers(headers)
        except Exception as error:
            self._cross_thread_queue.put_serialization_error(error, on_delivery)
            return
        send = partial(
            self._aio.send_nowait,
            topic,
            value,
            key=key,
            headers=headers,
            timestamp_ms=timestamp_ms,
            partition=partition,
            on_delivery=on_delivery,
        )
        if record_id is not None or expires_at_ms is not None:
            send = partial(send, record_id=record_id, expires_at_ms=expires_at_ms)
        if self._aio._tracing is not None:  # noqa: SLF001
            send = partial(copy_context().run, send)  # One task sends the records of all callers.
        self._cross_thread_queue.put(send, on_delivery)

    def send_many(self, topic: str, records: Iterable[Any]) -> int:
        """Add many records to the buffer, waiting whenever it is full.

        The call does not wait for acknowledgements. `flush` and `close` do, and they report failed
        deliveries. An invalid record ends the call with an error that gives its index. The records
        before it have been accepted. The call reads ahead, so a generator must not change an object
        that it has yielded.

        Args:
            topic: The name of the topic.
            records: An iterable. Each element is a value, or a tuple `(key, value)`, `(key, value,
                timestamp_ms)` or `(key, value, timestamp_ms, headers)`. The parts are as in `send`.

        Returns:
            The number of records that were buffered.

        Raises:
            TopicUnknown: The topic does not exist.
            ConnectionLost: No node answered the request for the topic's metadata.
            BufferFull: The buffer had no room within `max_block_ms`.

        Example:
            ```python
            producer.send_many("orders", [(b"alice", b"tea"), (b"bob", b"coffee")])
            producer.flush()
            ```
        """
        if isinstance(records, str | BYTES_LIKE) or not isinstance(records, Iterable):
            return self._loop_calls.run(self._aio.send_many(topic, records))
        if type(records) in (list, tuple) and records:
            # Iterating over these runs none of the caller's code, so the event loop may do it.
            return self._loop_calls.run(self._aio.send_many(topic, records))
        buffered_count = 0
        iterator = iter(records)
        while chunk := list(islice(iterator, CHUNK_RECORDS)):
            send_coroutine = self._aio._send_many(topic, chunk, buffered_count)  # noqa: SLF001
            buffered_count = self._loop_calls.run(send_coroutine)
        return buffered_count

    @documented_as(aio_producer.Producer.flush)
    def flush(self) -> None:
        self._loop_calls.run(self._cross_thread_queue.flush())

    @documented_as(aio_producer.Producer.close)
    def close(self, timeout_ms: Milliseconds | None = None) -> None:
        self._close(as_ms(timeout_ms))

    def _close(self, timeout_ms: float | None) -> None:
        if not self._loop_calls.is_closed:
            try:
                self._loop_calls.run(self._cross_thread_queue.close(timeout_ms))
            finally:
                self._loop_calls.close()


class Transaction(wrappers.TransactionWrappers):
    """Records and consumer group offsets that count together or not at all.

    Get one from `Producer.transaction`, and use it once as a context manager. Leaving the block
    commits the transaction, and an exception or Ctrl-C aborts it. If a call of the transaction fails
    or is interrupted, the transaction is aborted even if you catch that error.

    Example:
        ```python
        payments = client.producer(transactional_id="payments-1")
        with payments.transaction() as tx:
            tx.send("orders", b"-5", key=b"alice")
            tx.send("orders", b"+5", key=b"bob")
        print(tx.outcome)
        ```
    """

    def __init__(self, aio: aio_transaction.Transaction, producer: Producer) -> None:
        self._aio = aio
        self._producer = producer
        self._loop_calls = producer._loop_calls  # noqa: SLF001  # of this module

    @property
    def outcome(self) -> TransactionOutcome:
        """The state of the transaction: "open", "committed", "aborted" or "unknown".

        It is "unknown" from the request to commit until the coordinator's answer.
        """
        if self._loop_calls.is_closed:
            return self._aio.outcome
        return self._loop_calls.call(lambda: self._aio.outcome)  # This follows an interrupted call.

    def __enter__(self) -> Self:
        try:
            self._loop_calls.run(self._aio._enter(threading.get_ident()))  # noqa: SLF001
        except WrongUse:
            raise  # It may be entered twice, and then its first block goes on.
        except BaseException:
            self._end_and_allow_next()
            raise
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            if error is None or not self._loop_calls.is_closed:
                self._loop_calls.run(self._aio.__aexit__(kind, error, None))
        finally:
            self._end_and_allow_next()

    def _end_and_allow_next(self) -> None:
        """Let the producer's next transaction start, and abort this one unless its commit has begun.

        This is needed even if Ctrl-C stopped `__enter__` or `__exit__` before it reached the event loop.
        """
        self._loop_calls.call_soon_unless_ended(self._aio._end_and_allow_next)  # noqa: SLF001

    @contextmanager
    def _fail_transaction_on_error(self) -> Iterator[None]:
        """Mark the transaction as failed if the enclosed block raises, so that it cannot commit.

        The asyncio transaction cannot see an error in the caller's thread by itself.
        """
        try:
            yield
        except BaseException as error:
            self._loop_calls.call_soon_unless_ended(partial(self._aio._fail, error))  # noqa: SLF001
            raise

    @_with_parameters_of(aio_transaction.Transaction.send)
    def send(self, *args: Any, **kwargs: Any) -> None:
        with self._fail_transaction_on_error():
            self._loop_calls.run(self._aio.send(*args, **kwargs))

    @documented_as(aio_transaction.Transaction.send_many)
    def send_many(self, topic: str, records: Iterable[Any]) -> int:
        with self._fail_transaction_on_error():
            if not isinstance(records, Iterable) or isinstance(records, str | BYTES_LIKE):
                return self._loop_calls.run(self._aio.send_many(topic, records))
            buffered_count = 0
            iterator = iter(records)
            while chunk := list(islice(iterator, CHUNK_RECORDS)):
                send_coroutine = self._aio._send_many(topic, chunk, buffered_count)  # noqa: SLF001
                buffered_count = self._loop_calls.run(send_coroutine)
            return buffered_count

    @documented_as(aio_transaction.Transaction.commit_offsets)
    def commit_offsets(self, consumer: Consumer, offsets: OffsetsToCommit | None = None) -> None:
        with self._fail_transaction_on_error():
            self._loop_calls.run(
                self._aio.commit_offsets(_unwrap_blocking_object("consumer", consumer)[1], offsets)
            )


class Pipeline:
    """Applies a function to the records of some topics, and writes the results exactly once.

    Get one from `Client.pipeline`. It runs once. The function runs in a thread
    of its own, so it may block and may use blocking clients. Ctrl-C and SIGTERM end `run` when the
    current batch is finished.

    Example:
        ```python
        client.pipeline("orders", "order-copies", lambda r: r.value, group="copying").run()
        ```
    """

    def __init__(self, aio: aio_pipeline.Pipeline, client: Client) -> None:
        self._aio = aio
        self._client = client
        self._loop_calls = client._loop_calls  # noqa: SLF001  # of this module
        self._function = aio._function  # noqa: SLF001
        check_functions(coroutines=False, function=self._function)

    @documented_as(aio_pipeline.Pipeline.run)
    def run(self) -> None:
        with HandlerThreads("streamlog pipeline") as threads:
            transform = partial(threads.call, self._apply_function)
            self._loop_calls.run_worker(self._aio._run(transform), self._aio.stop)  # noqa: SLF001

    def stop(self) -> None:
        """End `run` when the current batch is finished. Any thread may call this."""
        self._loop_calls.call_soon_unless_ended(self._aio.stop)

    def _apply_function(self, results: PipelineResults) -> Exception | None:
        try:
            with results.processing() as inputs:
                for record in inputs:
                    results.finish_input(record, call_non_async(self._function, record))
        except Exception as error:
            return error
        return None


class Queue(_Blocking, wrappers.QueueWrappers, aio=aio_queue.Queue):
    """Sends messages to a queue, and receives and settles them, with blocking calls.

    A received message is leased: it stays hidden from other workers until it is settled or its
    lease ends. The simplest worker passes a handler to `run`, which settles messages and extends
    leases for you. You can also call `receive`, or iterate over the queue.

    Create the queue first with `Admin.create_queue`. Use this object as a context manager. Every
    call to the cluster can raise a ClientError, such as QueueUnknown.
    """

    _name_in_errors = "queue"
    _aio: aio_queue.Queue

    @_with_constructor_of(aio_queue.Queue)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__()
        self._aio = self._create_asyncio_object(partial(aio_queue.Queue, *args, **kwargs))
        self._loop_calls.register_finalizer(self, self._aio.close)
        self.name = self._aio.name

    @_with_parameters_of(aio_queue.Queue.receive)
    def receive(self, *args: Any, **kwargs: Any) -> list[Message[bool]]:
        messages: list[Message[Any]] = self._loop_calls.run(self._aio.receive(*args, **kwargs))
        for message in messages:
            message.queue = self
        return messages

    def __iter__(self) -> Iterator[Message[bool]]:
        """Yield messages one by one, forever."""
        while True:
            yield from self.receive()

    def run(
        self,
        handler: Callable[[Message[bool]], object],
        *,
        concurrency: int = 16,
        extend_ms: Milliseconds = 3_600_000,
        time_limit: Duration | None = None,
        final: FinalErrors = (),
        on_stuck: Callable[[Message[bool]], object] | None = None,
        run_alone: RunAlone | None = None,
    ) -> None:
        """Pass each message to a handler in a thread until the worker is stopped.

        A message is acknowledged when the handler returns, and retried when the handler raises,
        unless the handler has settled it. Its lease is extended while the handler runs.

        `stop`, `close`, Ctrl-C, SIGTERM and an exit inside a handler all let the running handlers
        finish, and release the other messages. A second Ctrl-C does not wait for the handlers, and
        their messages are delivered again when their leases end.

        Args:
            handler: A plain function that takes a `Message`.
            concurrency: The number of handlers that run at a time, 1 to 1,000 (default 16).
            extend_ms: The longest time for which a lease is extended, as milliseconds or a
                timedelta (default one hour). A longer `time_limit` overrides it.
            time_limit: Seconds or a timedelta after which TimeLimitExceeded is raised inside the
                handler, and its delivery counts as failed. A handler that is blocked outside Python
                code gets the exception only when that call returns. By default there is no limit.
            final: Exception classes that make a message a dead letter at once. FinalError always
                does. A queue without a dead-letter topic retries the message instead.
            on_stuck: A function that is called with the message if its handler still runs one
                second after the time limit. It must not block, but may call `stop` so that the
                process can be replaced.
            run_alone: A function that is called with each message when it arrives, and must not
                block. If it returns True, the message is handled while this worker holds no other
                message.

        Raises:
            ClientError: The queue cannot be read, or 100 handlers are stuck.
            KeyboardInterrupt: The process got Ctrl-C.
            SystemExit: A handler exited, or the process got SIGTERM (code 143).

        Example:
            ```python
            def send_email(message):
                print("sending", message.value)

            queue.run(send_email, concurrency=8, time_limit=60)
            ```
        """
        check_functions(on_stuck=on_stuck)
        options = RunOptions.checked(
            checked_thread_count(handler, concurrency), extend_ms, time_limit, final, run_alone
        )
        with HandlerThreads("streamlog queue") as threads:
            async_handler = threaded_handler(
                threads, handler, queue=self, time_limit_s=options.time_limit_s, on_stuck=on_stuck
            )
            run_coroutine = self._aio._run_with_options(async_handler, options, times_itself=True)  # noqa: SLF001
            self._loop_calls.run_worker(run_coroutine, self._aio.stop)

    def stop(self) -> None:
        """Take no more messages, and end `run` when the running handlers have finished.

        Any thread may call this, and so may a signal handler.
        """
        self._loop_calls.call_soon_unless_ended(self._aio.stop)

    def _queues(self) -> list[aio_queue.Queue]:
        return [self._aio]


class Reading(wrappers.ReadingWrappers):
    """A bounded range of records, which you can iterate over or convert to Apache Arrow.

    Get one from `Client.read` or `Client.read_splits`, and iterate over it once. The records of
    each partition come in order. The methods for Arrow need the `arrow` extra.

    Example:
        ```python
        reading = client.read("orders")
        for record in reading:
            print(record.value)
        print(reading.progress.records, "records")
        ```
    """

    def __init__(self, aio: aio_reading.Reading, client: Client) -> None:
        self._aio = aio
        self._client = client
        self._loop_calls = client._loop_calls  # noqa: SLF001  # of this module

    def __iter__(self) -> Iterator[ConsumerRecord]:
        """Yield the records one by one. This raises the same errors as `batches`."""
        for batch in self.batches():
            yield from batch.records

    @documented_as(aio_reading.Reading.batches)
    def batches(self) -> Iterator[ConsumerBatch]:
        return self._iterate_blocking(self._aio.batches())

    @_with_parameters_of(aio_reading.Reading.iter_arrow)
    def iter_arrow(self, *args: Any, **kwargs: Any) -> Iterator[pa.RecordBatch]:
        return self._iterate_blocking(self._aio.iter_arrow(*args, **kwargs))

    def _iterate_blocking(self, batches: AsyncGenerator[ResultT, None]) -> Iterator[ResultT]:
        iteration_lock = asyncio.Lock()  # after Ctrl-C, `end` waits until `following` is cancelled

        async def following() -> ResultT | None:
            async with iteration_lock:
                return await anext(batches, None)

        async def end() -> None:
            async with iteration_lock:
                await batches.aclose()

        try:
            while (batch := self._loop_calls.run(following())) is not None:
                yield batch
        finally:
            if not self._loop_calls.is_closed:
                self._loop_calls.run(end())


class Table(_Blocking, wrappers.TableWrappers, Mapping[Any, Any], aio=aio_table.Table):
    """A read-only mapping with the latest value of each key of a compacted topic.

    The table keeps all keys and values in memory, and follows the topic in the background. A record
    with a null value deletes its key. Reads never wait for the cluster, so they can be slightly
    behind it. Call `catch_up` first if a read must see an earlier write.

    Creating the table waits until the topic is loaded, and raises the same errors as `catch_up`.
    Use it as a context manager. Any thread may read it. The deserializers run in the shared
    background thread and must not block.
    """

    _name_in_errors = "table"
    _aio: aio_table.Table
    __hash__ = object.__hash__  # A client keeps the objects that it has created in a set.

    @_with_constructor_of(aio_table.Table)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__()
        self._aio = self._create_asyncio_object(partial(aio_table.Table, *args, **kwargs))
        self._loop_calls.register_finalizer(self, self._aio.close)
        try:
            self.catch_up()
        except BaseException:
            self._close(None)
            raise

    @property
    def _local_table(self) -> aio_table.Table:
        """The wrapped asyncio table, which the caller's thread reads directly.

        Raises WrongUse in a forked process, where the copy of the table would never change.
        """
        self._loop_calls.check_process()
        return self._aio

    def __getitem__(self, key: Any) -> Any:
        return self._local_table[key]

    def __contains__(self, key: object) -> bool:
        return key in self._local_table

    def __len__(self) -> int:
        return len(self._local_table)

    def __iter__(self) -> Iterator[Any]:
        """Return an iterator over the keys that the table has now."""
        return iter(self._local_table)

    def __repr__(self) -> str:
        return repr(self._aio)

    @documented_as(aio_table.Table.watch)
    def watch(self, key: Hashable = EVERY_KEY) -> TableWatch:
        return TableWatch(self._loop_calls.call(partial(self._aio.watch, key)), self)


class TableWatch:
    """An iterator over the changes of a table, from the moment when `Table.watch` returned it.

    The iteration ends when any thread closes the watch or its table. If more than 1,000 changes
    wait, the further changes of each key are merged into one, so a slow watcher still ends up with
    the latest values. A watch that the application drops closes itself.

    Example:
        ```python
        for change in table.watch():
            print(change.key, "was deleted" if change.deleted else change.value)
        ```
    """

    def __init__(self, aio: aio_watch.TableWatch, table: Table) -> None:
        self._aio = aio
        self._table = table
        self._loop_calls = table._loop_calls  # noqa: SLF001  # of this module

    @documented_as(aio_watch.TableWatch.get)
    def get(self, *, timeout_ms: Milliseconds | None = None) -> TableChange | None:
        try:
            return self._loop_calls.run(self._aio.get(timeout_ms=timeout_ms))
        except ClientClosed:
            return None

    @documented_as(aio_watch.TableWatch.close)
    def close(self) -> None:
        with suppress(ClientClosed):
            self._loop_calls.call(self._aio.close)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> TableChange:
        change = self.get()
        if change is None:
            raise StopIteration
        return change


class SchemaDeserializer:
    """Converts bytes in Confluent's wire format to objects, and fetches the schemas that they name.

    `Client.deserializer` creates it. Pass it to a consumer, a table or a reading as the
    `key_deserializer` or `value_deserializer`. For other bytes, such as a queue's message, use
    `decode`. It works for as long as its client is open, and threads may share it.

    Example:
        ```python
        deserializer = client.deserializer()
        for message in queue.receive(timeout_ms=1_000):
            print(deserializer.decode(message.value))
        ```
    """

    def __init__(self, aio: aio_deserializer.SchemaDeserializer, client: Client) -> None:
        self._schema_deserializer = aio
        self._client = client
        self._loop_calls = client._loop_calls  # noqa: SLF001 - of this module

    def decode(self, data: bytes | None) -> Any:
        """Convert one key or value, after fetching its schema if necessary.

        Args:
            data: The stored bytes, or None.

        Returns:
            The object, or None if `data` is None.

        Raises:
            SchemaMismatch: The bytes do not match their schema, or do not fit the class.
            SchemaUnknown: The registry has no schema with the id that the bytes name.
            ClientError: The schema could not be fetched.
        """
        return self._loop_calls.run(self._schema_deserializer.decode(data))

    def __call__(self, data: bytes) -> Any:
        """Convert bytes whose schema has been fetched. Consumers and tables call this."""
        return self._schema_deserializer(data)


class Server(wrappers.ServerWrappers):
    """A running server, which the context manager of `Client.serve` returns."""

    def __init__(self, aio: request_reply.Server, loop_calls: LoopCalls) -> None:
        self._aio = aio
        self._loop_calls = loop_calls


class Client(_Blocking, wrappers.ClientWrappers, aio=aio_client.Client):
    """The blocking entry point to a cluster, with one set of connections and settings.

    A client creates producers, consumers, tables, queues, admins and readings. It also schedules
    records and sends requests. Use it as a context manager: leaving the block closes everything
    that it created. Several threads may share it.
    """

    _name_in_errors = "client"
    _aio: aio_client.Client

    @_with_constructor_of(aio_client.Client)
    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__()
        self._aio = self._create_asyncio_object(partial(aio_client.Client, *args, **kwargs))
        self._children: WeakSet[_Blocking] = WeakSet()
        self._child_loop_handles: WeakSet[LoopCalls] = WeakSet()
        """The `LoopCalls` of every object that this client has created.

        With them, the client can wait for a garbage-collected object to finish closing in the background.
        """
        self._close_asyncio_client = partial(_close_client, self._aio, self._child_loop_handles)
        self._loop_calls.register_finalizer(self, self._close_asyncio_client)

    @documented_as(aio_client.Client.producer)
    def producer(self, **options: Any) -> Producer:
        return self._create_child(Producer, options)

    @documented_as(aio_client.Client.consumer)
    def consumer(self, **options: Any) -> Consumer:
        return self._create_child(Consumer, options)

    @_with_parameters_of(aio_client.Client.pipeline)
    def pipeline(self, *args: Any, **kwargs: Any) -> Pipeline:
        self._loop_calls.check()
        return Pipeline(self._aio.pipeline(*args, **kwargs), self)

    @documented_as(aio_client.Client.table)
    def table(self, topic: str, **options: Any) -> Table:
        return self._create_child(Table, {"topic": topic, **options})

    @documented_as(aio_client.Client.queue)
    def queue(self, name: str, **options: Any) -> Queue:
        queue = self._create_child(Queue, {"name": name, **options})
        self._aio._share_sender_with(queue._aio, options)  # noqa: SLF001
        return queue

    @contextmanager
    def serve(
        self,
        topic: str,
        handler: Callable[[Message[Any]], Any],
        *,
        queue: str = "",
        concurrency: int = 16,
    ) -> Iterator[Server]:
        """Answer the requests sent to a topic, for the duration of a `with` block.

        On entry this creates the topic, the topic TOPIC.replies and the queue, if they are missing.
        `request` has an example.

        Args:
            topic: The topic that receives the requests.
            handler: A plain function that takes the request as a `Message` and returns the reply as
                bytes or None. If it raises, the requester gets RequestFailed.
            queue: The queue that distributes the requests. Servers that use the same queue share
                the work. The default is TOPIC.servers.
            concurrency: The number of threads that run the handler, 1 to 1,000 (default 16).

        Yields:
            The running server. Its `wait` method blocks until it ends.
        """
        concurrency = checked_thread_count(handler, concurrency)
        with HandlerThreads("streamlog server") as threads, exit_on_sigterm():
            async_handler = threaded_handler(threads, handler)
            asyncio_server = self._aio.serve(
                topic, async_handler, queue=queue, concurrency=concurrency
            )
            self._loop_calls.run(asyncio_server.__aenter__())
            try:
                yield Server(asyncio_server, self._loop_calls)
            except BaseException as error:
                if not self._loop_calls.is_closed:
                    self._loop_calls.run(asyncio_server.__aexit__(type(error), error, None))
                raise
            if not self._loop_calls.is_closed:
                self._loop_calls.run(asyncio_server.__aexit__(None, None, None))

    @documented_as(aio_client.Client.admin)
    def admin(self) -> Admin:
        return self._create_child(Admin, {})

    @documented_as(aio_client.Client.deserializer)
    def deserializer(self, into: Any = None) -> SchemaDeserializer:
        return SchemaDeserializer(
            self._loop_calls.call(partial(self._aio.deserializer, into)), self
        )

    @_with_parameters_of(aio_client.Client.read)  # type: ignore[arg-type]  # `self` may be in **options
    def read(self, *args: Any, **kwargs: Any) -> Reading:
        self._loop_calls.check()
        return Reading(self._aio.read(*args, **kwargs), self)

    @_with_parameters_of(aio_client.Client.read_splits)  # type: ignore[arg-type]  # as above
    def read_splits(self, *args: Any, **kwargs: Any) -> Reading:
        self._loop_calls.check()
        return Reading(self._aio.read_splits(*args, **kwargs), self)

    def _create_child(self, child_class: type[MadeT], options: dict[str, Any]) -> MadeT:
        self._loop_calls.check()
        child = child_class(**{**self._aio.settings, **options})
        child._client = self  # noqa: SLF001  # its own base class
        self._children.add(child)
        self._child_loop_handles.add(child._loop_calls)  # noqa: SLF001
        return child

    def _queues(self) -> list[aio_queue.Queue]:
        child_queues = [child._aio for child in list(self._children) if isinstance(child, Queue)]  # noqa: SLF001
        return child_queues + self._aio._queues()  # noqa: SLF001 - this adds the servers

    def _close(self, timeout_ms: float | None) -> None:
        with self._close_lock:
            if self._loop_calls.is_closed:
                return
            try:
                # Running handlers may still need whatever else the client has made.
                if queues := self._queues():
                    self._loop_calls.run(aio_queue.stop_queue_workers(queues))
            finally:
                self._close_children(timeout_ms)

    def _close_children(self, timeout_ms: float | None) -> None:
        errors: list[ClientError] = []
        for child in sorted(self._children, key=lambda child: isinstance(child, Producer)):
            try:
                child._close(timeout_ms)  # noqa: SLF001
            except ClientError as error:
                errors.append(error)
        try:
            self._loop_calls.run(self._close_asyncio_client())
        finally:
            self._loop_calls.close()
        if errors:
            raise errors[0]


async def _close_client(
    asyncio_client: aio_client.Client, child_loop_handles: Iterable[LoopCalls]
) -> None:
    """Close the objects that a client has created, and then the connections that they use."""
    close_futures = [
        loop_handle.close_in_background()
        for loop_handle in list(child_loop_handles)
        if not loop_handle.is_closed
    ]
    await asyncio.gather(*map(asyncio.wrap_future, close_futures), return_exceptions=True)
    await asyncio_client.close()


def _unwrap_blocking_object(argument_name: str, blocking_object: object) -> tuple[LoopCalls, Any]:
    """Return a blocking object's `LoopCalls` and the asyncio object that it wraps.

    Raises TypeError if the argument called `argument_name` is not from `streamlog.client.sync`.
    """
    loop_calls = getattr(blocking_object, "_loop_calls", None)
    if not isinstance(loop_calls, LoopCalls):
        raise TypeError(
            f"{argument_name} is {blocking_object!r}; give a {argument_name.title()} from streamlog.client.sync"
        )
    return loop_calls, blocking_object._aio  # type: ignore[attr-defined]  # noqa: SLF001


class Worker:
    """Runs a handler on the records of a consumer group in threads, in order per key.

    The worker commits an offset only when all records before it are done. A handler may see a
    record again after a crash, or if its partition moved to another member before the commit.
    `handler` and `on_error` run in the worker's threads. `key` runs in the shared background thread
    and must not block.

    Args:
        consumer: A blocking consumer with a `group` and `auto_commit_ms=None`. Nothing else may
            read from it while the worker runs.
        handler: A plain function that takes a `ConsumerRecord`. It may block, and may use blocking
            clients.
        concurrency: The number of threads, 1 to 1,000 (default 16).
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
        producer: A blocking producer for dead letters. By default the worker creates one.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: An argument is out of range, or `producer` is given without `dead_letter_topic`.

    Example:
        ```python
        from streamlog.client.sync import Consumer, Worker

        def handle(record):
            print(record.key, record.value)

        with Consumer(
            "127.0.0.1:9092", group="shipping", topics=["orders"], auto_commit_ms=None
        ) as consumer:
            Worker(consumer, handle, concurrency=8).run()
        ```
    """

    def __init__(
        self,
        consumer: Consumer,
        handler: Handler,
        *,
        concurrency: int = 16,
        key: KeyFunction | None = None,
        max_in_flight: int = 1_000,
        on_error: Literal["stop"] | OnError = "stop",
        commit_ms: Milliseconds = 1_000,
        max_attempts: int | None = None,
        dead_letter_topic: str | None = None,
        producer: Producer | None = None,
    ) -> None:
        concurrency = checked_thread_count(handler, concurrency)
        check_functions(on_error=on_error if callable(on_error) else None)
        self._loop_calls, asyncio_consumer = _unwrap_blocking_object("consumer", consumer)
        self._threads: HandlerThreads | None = None
        self._handler = handler
        self._on_error = on_error
        self._aio = aio_worker.Worker(
            asyncio_consumer,
            self._handle,
            concurrency=concurrency,
            key=key,
            max_in_flight=max_in_flight,
            on_error=self._call_on_error if callable(on_error) else on_error,
            commit_ms=commit_ms,
            max_attempts=max_attempts,
            dead_letter_topic=dead_letter_topic,
            producer=None if producer is None else _unwrap_blocking_object("producer", producer)[1],
        )

    def run(self) -> None:
        """Handle records until `stop` is called, the consumer is closed, or a record fails finally.

        Ctrl-C, SIGTERM and an exit inside a handler also end the work. In every case the running
        handlers finish, and the finished records are committed. A second Ctrl-C does not wait for
        them.

        Raises:
            Exception: The handler's exception, if it stopped the worker.
            ClientError: Reading failed, or the final commit did.
            WrongUse: The worker has run before, or the consumer commits automatically.
        """
        if self._threads is not None:
            raise WrongUse("a worker runs once; make another one")
        with HandlerThreads("streamlog worker") as self._threads:
            self._loop_calls.run_worker(self._aio.run(), self._aio.stop)

    def stop(self) -> None:
        """End `run` when the running handlers have finished. Any thread may call this."""
        self._loop_calls.call_soon_unless_ended(self._aio.stop)

    async def _handle(self, record: ConsumerRecord) -> None:
        assert self._threads is not None
        await self._threads.call(self._handler, record)

    async def _call_on_error(self, record: ConsumerRecord, error: Exception) -> ErrorAction:
        assert self._threads is not None
        assert callable(self._on_error)
        return await self._threads.call(self._on_error, record, error)
