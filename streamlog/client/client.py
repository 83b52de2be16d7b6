"""One connection and one configuration for everything that a program does with a cluster.

    async with Client("127.0.0.1:9092") as client:
        producer = client.producer()
        await producer.send("orders", b"value")
        async for record in client.read("orders"):
            print(record.value)

The classes that it makes may be made by themselves as well; then each has connections of its own.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any, Self, TypeVar
from weakref import WeakSet, proxy

from streamlog.client.arguments import check_range, check_text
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
from streamlog.client.queues.message import Duration, Message
from streamlog.client.queues.queue import Queue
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
        self._metadata: ClusterMetadata | None = None
        self._closed = False

    def producer(self, **options: Any) -> Producer:
        """A producer; `options` as of `Producer`."""
        return self._make(Producer, options)

    def consumer(self, **options: Any) -> Consumer:
        """A consumer, to be entered (`async with`); `options` as of `Consumer`."""
        return self._make(Consumer, options)

    def queue(self, name: str, **options: Any) -> Queue:
        """A worker's end of the queue with this `name`; `options` as of `Queue`."""
        return self._make(Queue, {"name": name, **options})

    async def request(
        self, topic: str, value: bytes, *, key: bytes | None = None, timeout: Duration = 10
    ) -> ConsumerRecord:
        """Send a `value` with a `key` to the servers of a `topic`, and return the first reply.

        Raises RequestFailed when the handler raised, TimeoutError after `timeout` seconds, ClientError.
        """
        return await self._requests.one(topic, value, key, timeout)

    async def request_many(
        self,
        topic: str,
        value: bytes,
        *,
        key: bytes | None = None,
        replies: int = 1_000,
        timeout: Duration = 10,
    ) -> list[ConsumerRecord]:
        """Scatter-gather: as `request` with `topic`, `value` and `key`, but a reply of each queue that is
        served, until there are so many `replies` or the `timeout` is over. A reply's key names its queue;
        one whose handler raised has the header "streamlog.error"."""
        return await self._requests.gather(topic, value, key, replies, timeout)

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

    async def close(self, timeout_ms: float | None = None) -> None:
        """Close all that it made, producers last, and the connections.

        Args:
            timeout_ms: As of `Producer.close`.

        Raises the first error, RecordsLost say, when everything is closed.
        """
        check_range("timeout_ms", timeout_ms, 0, 86_400_000, none=True)
        self._closed = True
        await self._requests.close()
        errors: list[ClientError] = []
        for each in sorted(self._made, key=lambda made: isinstance(made, Producer)):
            try:
                await (each.close(timeout_ms) if isinstance(each, Producer) else each.close())
            except ClientError as error:
                errors.append(error)
        if self._metadata is not None:
            await self._metadata.connections.close()
        await self._channels.close()
        if errors:
            raise errors[0]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            await self.close(None if error is None else CLOSE_AFTER_ERROR_MS)
        except ClientError as lost:
            if error is None:
                raise
            error.add_note(str(lost))
