"""One connection and one configuration for everything that a program does with a cluster.

    async with Client("127.0.0.1:9092") as client:
        producer = client.producer()
        await producer.send("orders", b"value")
        async for record in client.read("orders"):
            print(record.value)

The classes that it makes may be made by themselves as well; then each has connections of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, Self, TypeVar
from weakref import WeakSet, proxy

from streamlog.client.arguments import Milliseconds, as_ms, check_range, check_text
from streamlog.client.connections.cluster_metadata import (
    CallPolicy,
    ClusterMetadata,
    call_policy,
    parse_bootstrap,
)
from streamlog.client.connections.real_environment import environment_of
from streamlog.client.connections.shared_channels import SharedChannels
from streamlog.client.consume.consumer import Consumer
from streamlog.client.errors import ClientError, closed
from streamlog.client.operate.admin import Admin
from streamlog.client.produce.producer import CLOSE_AFTER_ERROR_MS, Producer
from streamlog.client.produce.record_encoder import Headers
from streamlog.client.queues.handlers import close_in_background
from streamlog.client.queues.jobs import Jobs
from streamlog.client.queues.message import Duration, Message
from streamlog.client.queues.queue import Queue, finish_runs, is_called_by_handler
from streamlog.client.queues.request_reply import Requests, Server
from streamlog.client.queues.schedule import ScheduleOperations
from streamlog.client.reading import Place, Range, Reading, what_to_read
from streamlog.client.records import ConsumerRecord
from streamlog.client.security import Security
from streamlog.client.splits import Split, checked_splits
from streamlog.client.transport import Environment

MadeT = TypeVar("MadeT", Producer, Consumer, Admin, Queue)


class Client(ScheduleOperations):
    """Where producers, consumers, administration and readings come from; an asynchronous context
    manager, whose end closes all of them.

    Args:
        bootstrap: "host:port,host:port" of some nodes; the others are found through them.
        client_id: For the nodes' logs.
        policy: How long calls are tried.
        security: TLS and login; default: what STREAMLOG_CA_FILE and the like say.
        environment: Transport, clock and randomness; default: the real ones.

    Raises ValueError for a bootstrap that names no node.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        client_id: str = "",
        policy: CallPolicy | None = None,
        security: Security | None = None,
        environment: Environment | None = None,
    ) -> None:
        environment = environment_of(client_id, security, environment)
        check_text(client_id=client_id)
        self._channels = SharedChannels(environment.connector)
        self.settings: dict[str, Any] = {
            "bootstrap": parse_bootstrap(bootstrap),
            "client_id": client_id,
            "policy": call_policy(policy),
            "environment": replace(environment, connector=self._channels),
        }
        """What all that it makes have in common."""
        self._clock = environment.clock
        self._made: WeakSet[Producer | Consumer | Admin | Queue] = WeakSet()
        self._requests = Requests(proxy(self), environment)
        self._jobs = Jobs(self.settings)
        self._metadata: ClusterMetadata | None = None
        self._closing = asyncio.Lock()
        self._closed = False

    def producer(self, **options: Any) -> Producer:
        """A producer; `options` as of `Producer`."""
        return self._make(Producer, options)

    def consumer(self, **options: Any) -> Consumer:
        """A consumer, to be entered (`async with`); `options` as of `Consumer`."""
        return self._make(Consumer, options)

    def queue(self, name: str, **options: Any) -> Queue:
        """Return the queue with this `name`, to send or receive. `options` are those of `Queue`."""
        queue = self._make(Queue, {"name": name, **options})
        self._share_sending(queue, options)
        return queue

    def _share_sending(self, queue: Queue, options: dict[str, Any]) -> None:
        """Let a `queue` send through this client, unless its `options` change how it connects."""
        if not options.keys() & self.settings.keys():
            queue._jobs = self._jobs  # noqa: SLF001 - this is a part of the client

    async def request(
        self,
        topic: str,
        value: bytes,
        *,
        key: bytes | None = None,
        headers: Headers | None = None,
        timeout: Duration = 10,
    ) -> ConsumerRecord:
        """Send a request to the servers of a topic, and return the first reply.

        Args:
            topic: The topic that the servers were started on.
            value: The content of the request.
            key: The key of the request.
            headers: Names and values (bytes or None) for the handler, as pairs or a dict.
            timeout: Seconds or a timedelta. The request expires after this time.

        Raises RequestFailed if the handler raised, TimeoutError if no reply came, and ClientError.
        """
        return await self._requests.one(topic, value, key, headers, timeout)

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
        """Send a request, and return one reply from each queue that serves the topic.

        `topic`, `value`, `key` and `headers` are those of `request`. The call returns when it has
        the number of `replies`, or when the `timeout` is over. A reply's key names its queue. If the
        handler raised, the reply has the header "streamlog.error".
        """
        return await self._requests.gather(topic, value, key, headers, replies, timeout)

    def serve(
        self,
        topic: str,
        handler: Callable[[Message[Any]], Any],
        *,
        queue: str = "",
        concurrency: int = 16,
    ) -> Server:
        """A server to be entered. It answers requests to a `topic` with the bytes that the `handler`
        returns, `concurrency` at a time. Servers of one `queue` (default: TOPIC.servers) share the
        requests. Topics and queue are made where they are missing."""
        return Server(self, topic, handler, queue, concurrency)

    def admin(self) -> Admin:
        """Administration."""
        return self._make(Admin, {})

    def read(
        self,
        topics: str | Iterable[str] = (),
        *,
        pattern: str = "",
        partitions: Iterable[int] | None = None,
        start: Place = "earliest",
        end: Place = "now",
        **options: Any,
    ) -> Reading:
        """Read what there is, and stop: iterate over the result.

        Args:
            topics: One name, or several.
            pattern: Besides, the topics whose whole names match this regular expression.
            partitions: Numbers, of each topic; None: all.
            start: "earliest", an offset, a datetime with a time zone, or a timedelta (so long ago).
            end: The same, or "now": what is there when the reading begins. It is exclusive.
            options: As of `Consumer`: `value_deserializer`, `prefetch_bytes` …

        Raises TypeError, ValueError; the iteration raises ClientError.
        """
        wanted = what_to_read(topics, pattern, partitions, start, end)
        return self._reading(wanted, {"below_start": "earliest", **options})

    def read_splits(self, splits: Split | Iterable[Split], **options: Any) -> Reading:
        """Read one or several `splits` that `Reading.splits` made, in any process; `options` as of
        `read`.

        Raises TypeError, ValueError. The iteration raises ClientError: OffsetOutOfRange when
        records of a split were deleted since, TopicUnknown when its topic was.
        """
        return self._reading(checked_splits(splits), options)

    def _reading(self, wanted: Range | list[Split], options: dict[str, Any]) -> Reading:
        if "group" in options:
            raise ValueError("a reading has no group, and commits nothing; make a consumer instead")
        return Reading(
            wanted,
            lambda: self.consumer(**options),
            self.admin,
            self._clock,
            deserializes=any(options.get(f"{part}_deserializer") for part in ("key", "value")),
        )

    def _cluster(self) -> ClusterMetadata:
        if self._closed:
            raise closed("client")
        self._metadata = self._metadata or ClusterMetadata(**self.settings)
        return self._metadata

    def _make(self, kind: type[MadeT], options: dict[str, Any]) -> MadeT:
        if self._closed:
            raise closed("client")
        made = kind(**{**self.settings, **options})
        self._made.add(made)
        return made

    def _queues(self) -> list[Queue]:
        """Return the queues that this client has made and that are still in use."""
        return [each for each in self._made if isinstance(each, Queue)]

    async def close(self, timeout_ms: Milliseconds | None = None) -> None:
        """Close everything that this client has made, and then the connections.

        Queue workers and servers shut down first, so that their running handlers can still use the
        client. Producers are closed last. A handler that calls this does not wait for it.

        Args:
            timeout_ms: How long to wait for running handlers, and then for each producer, as
                milliseconds or a timedelta. By default, handlers take as long as they need.

        Raises the first error, such as RecordsLost, after everything is closed.
        """
        timeout_ms = as_ms(timeout_ms)
        check_range("timeout_ms", timeout_ms, 0, 86_400_000, none=True)
        if is_called_by_handler(self._queues()):
            for each in self._queues():
                each.stop()
            close_in_background(self.close(timeout_ms))
            return
        await self._close(timeout_ms, timeout_ms)

    async def _close(self, handlers_ms: float | None, producers_ms: float | None) -> None:
        try:
            await finish_runs(self._queues(), handlers_ms)
        finally:
            async with self._closing:
                await self._close_made(producers_ms)

    async def _close_made(self, timeout_ms: float | None) -> None:
        self._closed = True
        await self._requests.close()
        errors: list[ClientError] = []
        for each in sorted(self._made, key=lambda made: isinstance(made, Producer)):
            try:
                await (each.close(timeout_ms) if isinstance(each, Producer) else each.close())
            except ClientError as error:
                errors.append(error)
        await self._jobs.close()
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
        except ClientError as lost:
            if error is None:
                raise
            error.add_note(str(lost))
