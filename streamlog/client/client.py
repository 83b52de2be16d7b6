"""`Client`, which creates producers, consumers, queues and admins that share its connections."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Self, TypeVar
from weakref import WeakSet, proxy

from streamlog.client.arguments import Milliseconds, as_ms, check_range, check_text
from streamlog.client.connections.cluster_metadata import (
    CallPolicy,
    ClusterMetadata,
    checked_call_policy,
    parse_bootstrap,
)
from streamlog.client.connections.shared_channels import SharedChannels
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import ClientError, closed_error
from streamlog.client.loop_guard import LoopGuard
from streamlog.client.open_transactions import OpenTransactions
from streamlog.client.operate.admin import Admin
from streamlog.client.produce.producer import CLOSE_AFTER_ERROR_MS, Producer
from streamlog.client.produce.record_encoder import Headers
from streamlog.client.queues.handlers import close_in_background
from streamlog.client.queues.message import Duration, Message
from streamlog.client.queues.message_sender import QueueMessageSender
from streamlog.client.queues.queue import Queue, is_called_by_handler, stop_queue_workers
from streamlog.client.queues.request_reply import RequestReplyClient, Server
from streamlog.client.queues.schedule import ScheduledMessageMethods
from streamlog.client.reading import ReadBound, Reading, ReadSelection, checked_read_selection
from streamlog.client.records import ConsumerRecord
from streamlog.client.security import Security
from streamlog.client.splits import Split, checked_splits
from streamlog.client.tables.table import Table
from streamlog.client.tracing_option import environment_with_tracing
from streamlog.client.transactions.pipeline import Pipeline
from streamlog.client.transport import Environment

if TYPE_CHECKING:
    from opentelemetry.trace import TracerProvider

    from streamlog.client.schemas.cache import SchemaCache
    from streamlog.client.schemas.deserializer import SchemaDeserializer
    from streamlog.client.schemas.serializer import SchemaSerializer

ChildT = TypeVar("ChildT", Producer, Consumer, Admin, Queue, Table)


class Client(ScheduledMessageMethods):
    """The entry point to a cluster, with one set of connections and settings.

    A client creates producers, consumers, tables, queues, admins and readings. It also schedules
    records and sends requests. Use it as an asynchronous context manager: leaving the block closes
    everything that it created. You can also construct those classes directly, and then each has its
    own connections.

    Args:
        bootstrap: The addresses of one or more nodes, as "host:port,host:port" or as a list. The
            client discovers the other nodes through them.
        client_id: A name for this client in the nodes' logs.
        policy: The timeouts for calls to the cluster. The default is `CallPolicy()`.
        security: The TLS and login settings. By default they are read from environment variables
            such as `STREAMLOG_CA_FILE`.
        tracing: True or a `TracerProvider` to create OpenTelemetry spans, and to pass their context
            in record headers. It needs the extra `tracing`. It is off by default.
        environment: A replacement for the network, the clock and the random numbers, for tests and
            simulations. Applications leave it out.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: `bootstrap` is empty, or an address is not "host:port".

    Example:
        ```python
        from streamlog.client import Client

        async with Client("127.0.0.1:9092") as client:
            await client.producer().send("orders", b"first order")
            async for record in client.read("orders"):
                print(record.offset, record.value)
        ```
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        tracing: bool | TracerProvider | None = None,
        environment: Environment | None = None,
    ) -> None:
        bootstrap = parse_bootstrap(bootstrap)
        environment = environment_with_tracing(tracing, bootstrap, client_id, security, environment)
        check_text(client_id=client_id)
        self._channels = SharedChannels(environment.connector)
        self.settings: dict[str, Any] = {
            "bootstrap": bootstrap,
            "client_id": client_id,
            "policy": checked_call_policy(policy),
            "environment": replace(
                environment, connector=self._channels, open_transactions=OpenTransactions()
            ),
        }
        """The keyword arguments that this client passes to every object that it creates."""
        self._clock = environment.clock
        self._children: WeakSet[Producer | Consumer | Admin | Queue | Table] = WeakSet()
        self._request_reply = RequestReplyClient(proxy(self), environment)
        self._queue_sender = QueueMessageSender(self.settings)
        self._metadata: ClusterMetadata | None = None
        self._schema_cache: SchemaCache | None = None
        self._schema_loop_guard = LoopGuard("deserializer")
        self._close_lock = asyncio.Lock()
        self._closed = False

    def producer(self, **options: Any) -> Producer:
        """Create a producer that uses this client's connections.

        Args:
            **options: Keyword arguments of `Producer`, such as `linger_ms`.

        Returns:
            A new producer. Closing the client closes it.
        """
        return self._create_child(Producer, options)

    def consumer(self, **options: Any) -> Consumer:
        """Create a consumer that uses this client's connections.

        Args:
            **options: Keyword arguments of `Consumer`, such as `group` and `topics`.

        Returns:
            A new consumer. Enter it as a context manager before you read from it.
        """
        return self._create_child(Consumer, options)

    def pipeline(
        self,
        source: str | Sequence[str],
        target: str,
        function: Callable[[ConsumerRecord], Any],
        *,
        group: str,
        instance_id: str = "",
        max_records: int = 1_000,
        transaction_timeout_ms: Milliseconds = 10_000,
        consumer_options: Mapping[str, Any] | None = None,
        producer_options: Mapping[str, Any] | None = None,
    ) -> Pipeline:
        """Create a pipeline that transforms records from one topic into another, exactly once.

        The results of each record reach the target once, whichever processes crash. The function
        itself may see a record again, so it should have no other effects.

        Args:
            source: The name of the topic to read, or several names.
            target: The name of the topic to write. It must not be a source.
            function: A function that takes a `ConsumerRecord`. It returns None to write nothing, a
                value to write under the record's key, or a tuple as in `Producer.send_many`. It can
                also return a list of values and tuples, or yield them. With asyncio, it may be a
                coroutine function or an asynchronous generator.
            group: The consumer group. Pipelines with the same group share the source's partitions.
            instance_id: A name for this instance that stays the same across restarts. An instance
                whose process has ended then resumes without waiting for timeouts. The transactional
                id is GROUP:INSTANCE_ID, and by default has a random ending.
            max_records: The most source records in one transaction, 1 to 1,000,000 (default 1,000).
                Batches start with one record, and grow while the function needs less than a second.
            transaction_timeout_ms: How long writing a batch may take (default 10,000 ms). An
                instance that dies holds the target's readers up for at most this long.
            consumer_options: Keyword arguments of `Consumer`, such as `value_deserializer`. Here
                `session_timeout_ms` is 10,000 by default.
            producer_options: Keyword arguments of `Producer`, such as `value_serializer`.

        Returns:
            The pipeline. Call its `run` method.

        Raises:
            TypeError: An argument has the wrong type.
            ValueError: An argument is out of range, or an option is one that the pipeline sets.

        Example:
            ```python
            def shout(record):
                return record.value.upper()

            pipeline = client.pipeline("orders", "loud-orders", shout, group="shouting")
            await pipeline.run()
            ```
        """
        return Pipeline(
            self,
            source,
            target,
            function,
            group=group,
            instance_id=instance_id,
            max_records=max_records,
            transaction_timeout_ms=transaction_timeout_ms,
            consumer_options=consumer_options,
            producer_options=producer_options,
        )

    def table(self, topic: str, **options: Any) -> Table:
        """Create a local, read-only view of a compacted topic that follows its changes.

        Args:
            topic: The name of the topic.
            **options: Keyword arguments of `Table`, such as `value_deserializer`.

        Returns:
            A new `Table`. Use it as a context manager. Closing the client closes it.

        Example:
            ```python
            async with client.table("accounts") as accounts:
                print(accounts.get(b"alice"))
            ```
        """
        return self._create_child(Table, {"topic": topic, **options})

    def queue(self, name: str, **options: Any) -> Queue:
        """Create an object that sends to and receives from an existing queue.

        Args:
            name: The name of the queue.
            **options: Keyword arguments of `Queue`, such as `prefetch`.

        Returns:
            A new `Queue` object. Closing the client closes it.
        """
        queue = self._create_child(Queue, {"name": name, **options})
        self._share_sender_with(queue, options)
        return queue

    def _share_sender_with(self, queue: Queue, options: dict[str, Any]) -> None:
        """Make a new queue share this client's `QueueMessageSender`.

        A queue keeps its own sender if its `options` override the client's connection or tracing
        settings.
        """
        if not options.keys() & {*self.settings, "tracing"}:
            queue._sender = self._queue_sender  # noqa: SLF001 - this is a part of the client

    async def request(
        self,
        topic: str,
        value: bytes,
        *,
        key: bytes | None = None,
        headers: Headers | None = None,
        timeout: Duration = 10,
    ) -> ConsumerRecord:
        """Send a request to the servers of a topic, and wait for the first reply.

        Args:
            topic: The topic that was passed to `serve`.
            value: The content of the request.
            key: The key of the request.
            headers: Headers for the handler, as a dict or as (name, value) pairs.
            timeout: How long to wait, as seconds (default 10) or a timedelta. The request expires
                after this time.

        Returns:
            The reply. Its `value` is what the handler returned.

        Raises:
            RequestFailed: The handler raised an exception.
            TimeoutError: No reply arrived in time.
            TopicUnknown: No server has ever been started for the topic.

        Example:
            ```python
            def quote(request):
                return b"price of " + request.value

            async with client.serve("prices", quote):
                reply = await client.request("prices", b"tea", timeout=5)
                print(reply.value)
            ```
        """
        return await self._request_reply.one(topic, value, key, headers, timeout)

    async def request_many(
        self,
        topic: str,
        value: bytes,
        *,
        key: bytes | None = None,
        headers: Headers | None = None,
        replies: int = 1_000,
        timeout: Duration = 10,
    ) -> list[ConsumerRecord]:
        """Send a request, and collect one reply from each queue that serves the topic.

        The call returns as soon as it has the requested number of replies, or when the timeout
        ends.

        Args:
            topic: The topic that was passed to `serve`.
            value: The content of the request.
            key: The key of the request.
            headers: Headers for the handlers, as a dict or as (name, value) pairs.
            replies: The number of replies to wait for, 1 to 1,000 (the default).
            timeout: How long to wait, as seconds (default 10) or a timedelta.

        Returns:
            The replies that arrived in time, which may be none. The key of a reply is the name of
                its queue. If a handler raised, its reply has the header "streamlog.error".

        Raises:
            TimeoutError: The cluster did not acknowledge the request itself in time.
            TopicUnknown: No server has ever been started for the topic.
        """
        return await self._request_reply.request_many(topic, value, key, headers, replies, timeout)

    def serve(
        self,
        topic: str,
        handler: Callable[[Message[Any]], Any],
        *,
        queue: str = "",
        concurrency: int = 16,
    ) -> Server:
        """Create a server that answers the requests sent to a topic.

        The server runs while it is entered as a context manager. On entry it creates the topic, the
        topic TOPIC.replies and the queue, if they are missing. `request` has an example.

        Args:
            topic: The topic that receives the requests.
            handler: A function or coroutine function that takes the request as a `Message` and
                returns the reply as bytes or None. If it raises, the requester gets RequestFailed.
            queue: The queue that distributes the requests. Servers that use the same queue share
                the work. The default is TOPIC.servers.
            concurrency: The number of requests handled at a time, 1 to 10,000 (default 16).

        Returns:
            The server. Its `wait` method waits until it ends.
        """
        return Server(self, topic, handler, queue, concurrency)

    def admin(self) -> Admin:
        """Create an `Admin` that uses this client's connections.

        Returns:
            A new admin. Closing the client closes it.
        """
        return self._create_child(Admin, {})

    async def serializer(
        self,
        subject: str,
        schema: Any = None,
        *,
        schema_type: str | None = None,
        register: bool = True,
        version: int | str | None = None,
        message: str | None = None,
    ) -> SchemaSerializer:
        """Register or look up a schema, and return a function that converts objects to bytes.

        This needs the extra `schemas`.

        Args:
            subject: The name of the subject. Use "TOPIC-value" for a topic's values, and
                "TOPIC-key" for its keys.
            schema: A dataclass, a Pydantic model or a type such as `str`, from which a schema is
                derived. It can also be a generated Protobuf class or a `SchemaDefinition`. By
                default, the schema of `version` is used, and nothing is registered.
            schema_type: The format of a derived schema, "AVRO" (the default) or "JSON".
            register: If True (the default), add `schema` to the subject unless it is there. If
                False, it must be there.
            version: Without `schema`, the number of the version to write, or "latest" (the
                default). The latest version is looked up once, by this call.
            message: The name of the Protobuf message that dicts and dataclasses are written as. The
                default is the generated class, or else the schema's first message.

        Returns:
            The serializer. It makes no further calls to the cluster.

        Raises:
            SchemaRejected: The schema is invalid, or incompatible with the subject.
            SchemaUnknown: The subject or the version does not exist, or `register` is False and the
                subject lacks the schema.
            TypeError: No schema can be derived from the class.

        Example:
            ```python
            from dataclasses import dataclass

            @dataclass
            class Sale:
                item: str
                count: int = 1

            serializer = await client.serializer("orders-value", Sale)
            await client.producer(value_serializer=serializer).send("orders", Sale("tea"))
            ```
        """
        from streamlog.client.schemas.serializer import make_serializer

        async with self.admin() as admin:
            return await make_serializer(
                admin,
                subject,
                schema,
                schema_type=schema_type,
                register=register,
                version=version,
                message=message,
            )

    def deserializer(self, into: Any = None) -> SchemaDeserializer:
        """Create a deserializer for keys or values that carry the id of a registered schema.

        It reads Avro, Protobuf and JSON Schema, in any version. This needs the extra `schemas`.

        Args:
            into: The class of the results: a dataclass, a Pydantic model, a generated Protobuf
                class, or a type such as `str`. Fields that the class lacks are ignored, and fields
                that a record lacks get the class's defaults. By default, the results are dicts.

        Returns:
            The deserializer. It works until this client is closed.

        Raises:
            TypeError: `into` is not one of these classes.

        Example:
            ```python
            consumer = client.consumer(value_deserializer=client.deserializer())
            ```
        """
        from streamlog.client.schemas.cache import SchemaCache
        from streamlog.client.schemas.deserializer import SchemaDeserializer

        self._schema_cache = self._schema_cache or SchemaCache(self.admin(), expects_schemas=True)
        with suppress(RuntimeError):  # Without a running loop, the first use binds it.
            asyncio.get_running_loop()
            self._check_may_fetch_schemas()
        return SchemaDeserializer(self._schema_cache, self._check_may_fetch_schemas, into)

    def _check_may_fetch_schemas(self) -> None:
        """Check that this client's deserializers can fetch schemas from the registry.

        Raise if the client is closed, or if its deserializers belong to another event loop.
        """
        if self._closed:
            raise closed_error("client")
        self._schema_loop_guard.check()

    def read(
        self,
        topics: str | Iterable[str] = (),
        *,
        pattern: str = "",
        partitions: Iterable[int] | None = None,
        start: ReadBound = "earliest",
        end: ReadBound = "now",
        **options: Any,
    ) -> Reading:
        """Return an iterator over existing records. It does not wait for new ones.

        No consumer group is involved, and nothing is committed. The cluster is first contacted when
        the iteration begins.

        Args:
            topics: The name of a topic, or several names.
            pattern: A regular expression. Topics whose whole name matches it are read too, except
                for internal topics.
            partitions: The partition numbers to read in each topic. By default all are read.
            start: Where to start. Give "earliest" (the default), an offset, a datetime with a time
                zone, or a timedelta that means this long ago.
            end: Where to stop, exclusively, in the same forms. The default, "now", is the end of
                each partition when the iteration begins.
            **options: Keyword arguments of `Consumer`, such as `value_deserializer`. `group` is not
                allowed.

        Returns:
            A `Reading`, which yields records or converts them to Apache Arrow.

        Raises:
            TypeError: An argument has the wrong type.
            ValueError: Neither topics nor a pattern are given, or an argument is invalid.

        Example:
            ```python
            from datetime import timedelta

            async for record in client.read("orders", start=timedelta(hours=1)):
                print(record.key, record.value)
            ```
        """
        selection = checked_read_selection(topics, pattern, partitions, start, end)
        return self._create_reading(selection, {"below_start": "earliest", **options})

    def read_splits(self, splits: Split | Iterable[Split], **options: Any) -> Reading:
        """Return an iterator over the records of splits, which may come from another process.

        The iteration raises OffsetOutOfRange if records of a split have been deleted since it was
        made, and TopicUnknown if its topic has.

        Args:
            splits: One or more of the splits that `Reading.splits` returned.
            **options: Keyword arguments of `Consumer`. `group` is not allowed.

        Returns:
            A `Reading` of exactly these offset ranges.

        Raises:
            TypeError: An element of `splits` is not a `Split`.
        """
        return self._create_reading(checked_splits(splits), options)

    def _create_reading(
        self, selection: ReadSelection | list[Split], options: dict[str, Any]
    ) -> Reading:
        if "group" in options:
            raise ValueError("read() takes no group and commits nothing; use a consumer instead")
        return Reading(
            selection,
            lambda: self.consumer(**options),
            self.admin,
            self._clock,
            deserializes=any(options.get(f"{part}_deserializer") for part in ("key", "value")),
        )

    def _cluster_metadata(self) -> ClusterMetadata:
        if self._closed:
            raise closed_error("client")
        self._metadata = self._metadata or ClusterMetadata(**self.settings)
        return self._metadata

    def _create_child(self, child_class: type[ChildT], options: dict[str, Any]) -> ChildT:
        if self._closed:
            raise closed_error("client")
        child = child_class(**{**self.settings, **options})
        self._children.add(child)
        return child

    def _queues(self) -> list[Queue]:
        """Return the `Queue` objects that this client has created and that are not garbage collected."""
        return [child for child in self._children if isinstance(child, Queue)]

    async def close(self, timeout_ms: Milliseconds | None = None) -> None:
        """Close everything that this client has created, and then its connections.

        Queue workers and servers shut down first, so that their running handlers can still use the
        client. Producers are closed last. If a handler calls this method, the call returns at once
        and the client closes in the background.

        Args:
            timeout_ms: How long to wait for running handlers, and then for each producer, as
                milliseconds or a timedelta. By default, handlers take as long as they need.

        Raises:
            ClientError: The first error that occurred, such as RecordsLost. It is raised after
                everything is closed.
        """
        timeout_ms = as_ms(timeout_ms)
        check_range("timeout_ms", timeout_ms, 0, 86_400_000, none=True)
        if is_called_by_handler(self._queues()):
            for queue in self._queues():
                queue.stop()
            close_in_background(self.close(timeout_ms))
            return
        await self._close(timeout_ms, timeout_ms)

    async def _close(
        self, handler_timeout_ms: float | None, producer_timeout_ms: float | None
    ) -> None:
        """Stop the queue workers, and then close everything that this client has created.

        Running queue handlers get up to `handler_timeout_ms` to finish, and each producer gets up to
        `producer_timeout_ms` to send its remaining records.
        """
        try:
            await stop_queue_workers(self._queues(), handler_timeout_ms)
        finally:
            async with self._close_lock:
                await self._close_children(producer_timeout_ms)

    async def _close_children(self, timeout_ms: float | None) -> None:
        self._closed = True
        await self._request_reply.close()
        errors: list[ClientError] = []
        for child in sorted(self._children, key=lambda child: isinstance(child, Producer)):
            try:
                await (child.close(timeout_ms) if isinstance(child, Producer) else child.close())
            except ClientError as error:
                errors.append(error)
        await self._queue_sender.close()
        if self._metadata is not None:
            await self._metadata.connections.close()
        await self._channels.close()
        if errors:
            raise errors[0]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            await self._close(None, None if error is None else CLOSE_AFTER_ERROR_MS)
        except ClientError as close_error:
            if error is None:
                raise
            error.add_note(str(close_error))
