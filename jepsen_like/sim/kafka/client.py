"""This module gives all simulated Kafka clients their connections, login and topic metadata."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Any, Final

from jepsen_like.access.policy import with_key
from jepsen_like.kafka_wire import STREAM, login_requests, request_frame, response_of
from jepsen_like.sim.clients.group_member import TOPIC
from jepsen_like.sim.cluster import KAFKA_PORT
from jepsen_like.sim.options import SimOptions
from jepsen_like.sim.ports.network import SimNetwork
from replication.ports import CallFailed, ClientStream
from streamlog.protocols.kafka.codec import Message
from streamlog.protocols.kafka.errors import ErrorCode
from streamlog.protocols.kafka.messages.metadata import MetadataRequest, MetadataRequestTopic

BACKOFF_S: Final = 0.1
"""The default of `retry.backoff.ms`."""
METADATA_AGE_S: Final = 2.0
NO_NODE: Final = -1
MOVED: Final = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
    ErrorCode.KAFKA_STORAGE_ERROR,
)
"""The errors after which producers and consumers refresh their metadata and retry."""


class Fatal(Exception):
    """A real client would give up here, raise to its application, or continue at a wrong offset."""


def expect(code: int, what: str, tolerated: Collection[int] = ()) -> bool:
    """Return whether `code` means success. Raises Fatal for an error that is not tolerated."""
    if code and code not in tolerated:
        raise Fatal(f"{what} was answered {ErrorCode(code).name}")
    return not code


class Connection:
    """A connection sends Kafka requests to one node in order.

    If it breaks or a request times out, all pending requests complete with None.
    """

    def __init__(self, network: SimNetwork, address: str, token: str) -> None:
        self.closed = False
        self.open: deque[tuple[int, Message, int, asyncio.Future[Any]]] = deque()
        """The correlation id, body, version and response future of each pending request."""
        self._loop, self._count = network.loop, 0
        self._unsent: asyncio.Queue[bytes] = asyncio.Queue()
        self._channel = network.connect(address)
        self._task = self._loop.create_task(self._run(token))

    def send(self, body: Message, timeout_s: float, version: int = -1) -> asyncio.Future[Any]:
        """Queue a request, by default in its newest version, and return its response future."""
        version = body.VERSIONS[-1] if version < 0 else version
        answer: asyncio.Future[Any] = self._loop.create_future()
        timer = self._loop.call_later(timeout_s, self._task.cancel)
        answer.add_done_callback(lambda _: timer.cancel())
        self._count += 1
        self.open.append((self._count, body, version, answer))
        self._unsent.put_nowait(request_frame(body, version, self._count, b"simulated"))
        return answer

    async def _run(self, token: str) -> None:
        stream, failure = self._channel.stream(STREAM), None
        try:
            for body in login_requests(token) if token else ():
                await stream.send(request_frame(body, body.VERSIONS[-1], 0, b"simulated"))
                if (frame := await stream.receive()) is None:
                    return
                expect(response_of(body, body.VERSIONS[-1], frame).error_code, "a login")
            writer = self._loop.create_task(self._write(stream))
            self._task.add_done_callback(lambda _: writer.cancel())
            while (frame := await stream.receive()) is not None:
                self._take(frame)
        except Exception as error:
            failure = None if isinstance(error, CallFailed) else error
        finally:
            self.closed = True
            for *_, answer in self.open:
                if not answer.done():
                    answer.set_exception(failure) if failure else answer.set_result(None)
            self._closing = self._loop.create_task(self._channel.close())

    async def _write(self, stream: ClientStream) -> None:
        with suppress(CallFailed):  # The reader gets the same failure.
            while True:
                await stream.send(await self._unsent.get())

    def _take(self, frame: bytes) -> None:
        number, body, version, answer = self.open[0]
        if (answered := int.from_bytes(frame[:4])) != number:
            raise Fatal(f"request {answered} was answered before request {number}")
        if not answer.done():
            answer.set_result(response_of(body, version, frame))
        self.open.popleft()


class KafkaClient:
    """A Kafka client holds one process's connections and its view of the metadata."""

    def __init__(
        self,
        network: SimNetwork,
        options: SimOptions,
        user: str,
        rng: random.Random,
        topic: str = TOPIC,
    ) -> None:
        self.topic = topic
        self.name, self.loop, self.options, self.rng = network.host, network.loop, options, rng
        self.is_java = rng.random() < 0.5
        """Whether the client acts as the Java client. Otherwise it acts as librdkafka."""
        self.timeout_s = rng.choice([1.0, 3.0])
        self.addresses = {n: f"node{n}:{KAFKA_PORT}" for n in range(1, options.nodes + 1)}
        self.leaders: dict[int, int] = {}
        """The leader's node id, by partition."""
        self.topic_id = bytes(16)
        self.stale = asyncio.Event()
        """Set this event to request a refresh of the metadata."""
        self._network = network
        self._token = str(with_key(user)[1].security.token) if options.closed else ""
        self._connections: dict[tuple[int, str], Connection] = {}

    def connection(self, node: int, purpose: str = "") -> Connection:
        """Return the connection for a node and purpose, and reopen it if it is closed."""
        found = self._connections.get((node, purpose))
        if found is None or found.closed:
            found = Connection(self._network, self.addresses[node], self._token)
            self._connections[node, purpose] = found
        return found

    def abandon(self, connection: Connection) -> None:
        """Stop using a connection without closing it, as if the network had lost the close."""
        self._connections = {k: v for k, v in self._connections.items() if v is not connection}

    async def ask_any(self, body: Message) -> Any:
        """Send a request to random nodes until one responds, and return the response."""
        while True:
            connection = self.connection(self.rng.choice(list(self.addresses)), "any")
            if answer := await connection.send(body, self.timeout_s):
                return answer
            await asyncio.sleep(BACKOFF_S)

    async def watch_metadata(self, changed: Callable[[], None] = lambda: None) -> None:
        """Refresh the metadata until cancelled. A response may be older than the previous one."""
        tolerated = [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
        if "add partitions" in self.options.faults:
            # A whole topic may have this error only while a new partition elects its first leader.
            tolerated.append(ErrorCode.LEADER_NOT_AVAILABLE)
        while True:
            answer = await self.ask_any(MetadataRequest([MetadataRequestTopic(name=self.topic)]))
            self.stale.clear()
            (topic,) = answer.topics
            brokers = {each.node_id: f"{each.host}:{each.port}" for each in answer.brokers}
            self.addresses |= brokers
            if expect(topic.error_code, "Metadata", tolerated):
                self.topic_id = topic.topic_id
                self.leaders = {each.partition_index: each.leader_id for each in topic.partitions}
                if not {*self.leaders.values()} <= {*brokers, NO_NODE}:
                    raise Fatal(f"the leaders {self.leaders} are not among the brokers {brokers}")
                changed()
            await asyncio.sleep(BACKOFF_S)
            if not topic.error_code and NO_NODE not in self.leaders.values():
                with suppress(TimeoutError):
                    async with asyncio.timeout(METADATA_AGE_S):
                        await self.stale.wait()
