"""Request and reply on top of topics and queues.

A request is a record of a topic, and the servers share the requests through a queue. Replies go to
partition 0 of TOPIC.replies, where the requester finds them by their correlation id. A request
cannot name another topic for its reply, because it would then write there with the server's
permissions.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, Final, Protocol, Self

from streamlog.client.arguments import check_text, checked_int, topic_name
from streamlog.client.callbacks import ON_EXIT, log_callback_failure
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import (
    ClientError,
    QueueUnknown,
    RecordRejected,
    RequestFailed,
    TopicExists,
    TopicUnknown,
    WrongUse,
    closed_error,
    copy_error,
)
from streamlog.client.handler_threads import check_handler
from streamlog.client.operate.admin import Admin
from streamlog.client.produce.producer import Producer
from streamlog.client.produce.record_encoder import BYTES_LIKE, Headers
from streamlog.client.queues.handlers import CONCURRENCY_MAX
from streamlog.client.queues.message import (
    Duration,
    Message,
    duration_ms,
    error_text,
    message_log_fields,
)
from streamlog.client.queues.message_sender import headers_without
from streamlog.client.queues.queue import Queue
from streamlog.client.records import ConsumerRecord
from streamlog.client.transport import Environment

CORRELATION_ID_HEADER: Final = "streamlog.correlation_id"
ERROR_HEADER: Final = "streamlog.error"
REPLIES_MAX: Final = 1_000
TOPIC_CONFIG: Final = {"retention.ms": "1d", "segment.ms": "1h"}
QUEUE_SETTINGS: Final = {"dead.letter.topic": "", "lease.ms": "3s"}
"""The settings of the queue from which the servers of `Client.serve` take their requests.

The lease is short, so that if a server dies, another one gets its request while the requester is
still waiting.
"""


class _Client(Protocol):
    """The methods of `Client` that requests and servers use."""

    def producer(self, **options: Any) -> Producer: ...
    def consumer(self, **options: Any) -> Consumer: ...
    def queue(self, name: str, **options: Any) -> Queue: ...
    def admin(self) -> Admin: ...


class _PendingRequest:
    """A request that waits for `count` replies."""

    def __init__(self, count: int) -> None:
        self.count = count
        self.replies: dict[bytes, ConsumerRecord] = {}
        """The replies so far, by the name of the queue whose server sent each.

        Only the first reply of each queue is kept, because a request may be served twice.
        """
        self.complete: asyncio.Future[None] = asyncio.get_running_loop().create_future()


class RequestReplyClient:
    """Sends the requests of `Client.request`, and matches the replies to them by correlation id.

    After a topic's first request, it keeps reading that topic's replies until it is closed.
    """

    def __init__(self, client: _Client, environment: Environment) -> None:
        self._client = client
        self._environment = environment
        self._producer: Producer | None = None
        self._reply_readers: dict[str, tuple[asyncio.Task[ClientError], asyncio.Future[None]]] = {}
        self._pending_requests: dict[bytes | None, _PendingRequest] = {}

    async def request_many(
        self,
        topic: str,
        value: bytes,
        key: bytes | None,
        headers: Headers | None,
        count: int,
        timeout: Duration,
    ) -> list[ConsumerRecord]:
        """Send a request, and return the replies that arrive in time.

        Raises ClientError, or TimeoutError if the request itself was not acknowledged in time.
        """
        for name, key_or_value in (("value", value), ("key", key)):
            if key_or_value is not None and not isinstance(key_or_value, BYTES_LIKE):
                raise TypeError(f"the {name} is of type {type(key_or_value).__name__}; give bytes")
        # A server may pass on the headers of the request that it handles, with that one's id.
        application_headers = headers_without(headers, without={CORRELATION_ID_HEADER})
        pending_request = _PendingRequest(checked_int("replies", count, 1, REPLIES_MAX))
        if not (timeout_ms := duration_ms("timeout", timeout)):
            raise ValueError(f"timeout is {timeout!r}; give seconds above 0, or a timedelta")
        self._producer = self._producer or self._client.producer(linger_ms=0)
        reader_task, reader_ready_future = self._ensure_reply_reader(topic_name(topic))
        correlation_id = self._environment.random_bytes(16).hex().encode()
        expires_at_ms = self._environment.clock.wall_ms() + timeout_ms
        self._pending_requests[correlation_id] = pending_request
        record_metadata = None
        try:
            async with asyncio.timeout(timeout_ms / 1_000):
                await _wait_unless_reader_ends(reader_task, reader_ready_future)
                record_metadata = await self._producer.send(
                    topic,
                    value,
                    key=key,
                    headers=[*application_headers, (CORRELATION_ID_HEADER, correlation_id)],
                    expires_at_ms=expires_at_ms,
                )
                await _wait_unless_reader_ends(reader_task, pending_request.complete)
        except TimeoutError:
            if record_metadata is None:
                error_message = (
                    f"the cluster did not confirm the request to {topic} in {timeout_ms} ms"
                )
                raise TimeoutError(error_message) from None
        finally:
            del self._pending_requests[correlation_id]
        return list(pending_request.replies.values())

    async def one(
        self,
        topic: str,
        value: bytes,
        key: bytes | None,
        headers: Headers | None,
        timeout: Duration,
    ) -> ConsumerRecord:
        """Send a request, and return the first reply. Raises RequestFailed and the errors of `request_many`."""
        for reply in await self.request_many(topic, value, key, headers, 1, timeout):
            if error := dict(reply.headers).get(ERROR_HEADER):
                raise RequestFailed(
                    f"the server of {topic} raised {error.decode(errors='replace')}"
                )
            return reply
        raise TimeoutError(
            f"no reply to the request to {topic} came in time; does a server run,"
            " and is this machine's clock right?"
        )

    async def close(self) -> None:
        """Stop reading replies. Waiting requests raise ClientClosed."""
        for reader_task, _ in list(self._reply_readers.values()):
            reader_task.cancel()
            await asyncio.wait([reader_task])

    def _ensure_reply_reader(
        self, topic: str
    ) -> tuple[asyncio.Task[ClientError], asyncio.Future[None]]:
        if topic not in self._reply_readers:
            reader_ready_future = asyncio.get_running_loop().create_future()
            self._reply_readers[topic] = (
                asyncio.ensure_future(self._read_replies(topic, reader_ready_future)),
                reader_ready_future,
            )
        return self._reply_readers[topic]

    async def _read_replies(
        self, topic: str, reader_ready_future: asyncio.Future[None]
    ) -> ClientError:
        reply_partition = f"{topic}.replies", 0
        try:
            async with self._client.consumer() as consumer:
                (end_offset,) = (await consumer.end_offsets([reply_partition])).values()
                consumer.assign([reply_partition], start=end_offset)
                reader_ready_future.set_result(None)
                async for reply in consumer:
                    pending_request = self._pending_requests.get(
                        dict(reply.headers).get(CORRELATION_ID_HEADER)
                    )
                    if pending_request is not None and not pending_request.complete.done():
                        pending_request.replies.setdefault(reply.key, reply)
                        if len(pending_request.replies) == pending_request.count:
                            pending_request.complete.set_result(None)
        except TopicUnknown as error:
            error_message = f"nobody has served {topic} yet: there is no topic {reply_partition[0]}"
            return TopicUnknown(error_message, reason=error.reason, code=error.code)
        except ClientError as error:
            return error
        finally:
            del self._reply_readers[topic]
        return closed_error("client")


async def _wait_unless_reader_ends(
    reader_task: asyncio.Task[ClientError], awaited_future: asyncio.Future[Any]
) -> None:
    await asyncio.wait([reader_task, awaited_future], return_when=asyncio.FIRST_COMPLETED)
    if not awaited_future.done():
        raise (
            closed_error("client") if reader_task.cancelled() else copy_error(reader_task.result())
        )


class Server:
    """Answers requests while it is entered with `async with`. `Client.serve` creates it."""

    def __init__(
        self,
        client: _Client,
        topic: str,
        handler: Callable[[Message[Any]], Any],
        queue: str,
        concurrency: int,
    ) -> None:
        check_text(queue=queue)
        check_handler(handler)
        self._client = client
        self._topic = topic_name(topic)
        self._handler = handler
        self._queue_name = queue or f"{topic}.servers"
        self._concurrency = checked_int("concurrency", concurrency, 1, CONCURRENCY_MAX)
        self._serve_task: asyncio.Task[None] | None = None
        self._pending_exit_error: BaseException | None = None
        self._stack = AsyncExitStack()

    async def __aenter__(self) -> Self:
        await self._create_topics_and_queue()
        self._producer = await self._stack.enter_async_context(self._client.producer(linger_ms=0))
        self._queue = await self._stack.enter_async_context(self._client.queue(self._queue_name))
        self._serve_task = asyncio.ensure_future(self._serve(asyncio.current_task()))
        await asyncio.sleep(0)  # Now closing the client stops it.
        return self

    async def _serve(self, entering_task: asyncio.Task[Any] | None) -> None:
        try:
            await self._queue.run(self._handle_request, concurrency=self._concurrency)
        except (SystemExit, KeyboardInterrupt) as error:
            if (on_exit := ON_EXIT.get()) is not None:
                on_exit(error)  # A blocking client raises it in the thread that waits.
            elif entering_task is None or entering_task.done():
                raise
            else:  # Raising it in this task would end the event loop before the owner cleans up.
                self._pending_exit_error = error
                entering_task.cancel()

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        """Stop the server after it has answered the running requests.

        If the `async with` block was cancelled, their handlers are cancelled instead.
        """
        assert self._serve_task is not None
        async with self._stack:
            self._queue.stop()
            if isinstance(error, asyncio.CancelledError):
                self._serve_task.cancel()
            try:
                if error is None:
                    await self._serve_task
                else:
                    await asyncio.gather(self._serve_task, return_exceptions=True)
            finally:
                if self._pending_exit_error is not None:
                    raise self._pending_exit_error from None

    async def wait(self) -> None:
        """Wait until the server ends.

        Raises:
            ClientError: The error that ended the server, such as a revoked permission.
            WrongUse: The server has not been entered.
        """
        if self._serve_task is None:
            raise WrongUse("the server does not run; enter it first, by `with` or `async with`")
        await asyncio.shield(self._serve_task)

    async def _create_topics_and_queue(self) -> None:
        async with self._client.admin() as admin:
            for name in (self._topic, f"{self._topic}.replies"):
                try:
                    await admin.describe_topic(name)
                except TopicUnknown:
                    with suppress(TopicExists):
                        await admin.create_topic(name, partitions=1, config=TOPIC_CONFIG)
            try:
                bindings = (await admin.describe_queue(self._queue_name)).bindings
            except QueueUnknown:
                await admin.create_queue(
                    self._queue_name, topic=self._topic, settings=QUEUE_SETTINGS
                )
            else:
                if {binding.topic for binding in bindings} != {self._topic}:
                    raise ValueError(
                        f"queue {self._queue_name} reads other topics than {self._topic}"
                    )

    async def _handle_request(self, request: Message[Awaitable[bool]]) -> None:
        try:
            value = self._handler(request)
            value = await value if inspect.isawaitable(value) else value
            if value is not None and not isinstance(value, BYTES_LIKE):
                raise TypeError(f"the handler returned {type(value).__name__}; a reply is bytes")
        except Exception as error:
            log_callback_failure(self._handler, **message_log_fields(request))
            if tracer := self._queue._tracing:  # noqa: SLF001 - the queue is the server's own
                tracer.fail_current_span(error)
            await self._reply(request, None, error)
            return
        try:
            await self._reply(request, value)
        except RecordRejected as error:
            await self._reply(request, None, error)

    async def _reply(
        self, request: Message[Any], value: Any, error: Exception | None = None
    ) -> None:
        headers = [(CORRELATION_ID_HEADER, dict(request.headers).get(CORRELATION_ID_HEADER))]
        headers += [] if error is None else [(ERROR_HEADER, error_text(error).encode())]
        topic = f"{self._topic}.replies"
        key = self._queue_name.encode()
        await self._producer.send(topic, value, key=key, headers=headers, partition=0)
