"""In a visit, a guest uses one credential at one node to write, read and make unary calls.

The calls use generated messages and are never retried, so the history shows which node gave each
response. Only the login comes from the client library. A guest continues after a refusal.
"""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Final

from jepsen_like.access.policy import TOPIC, Credential
from jepsen_like.checkers.history import Operation
from jepsen_like.checkers.recording import Recording
from jepsen_like.task_group import OrderedTaskGroup
from replication.errors import invariant
from streamlog.client.errors import ClientError, error_from_proto, error_from_transport
from streamlog.client.transport import TransportChannel, TransportError, TransportStream
from streamlog.model.batch import CODEC_NONE, CODEC_SHIFT, FORMAT_VERSION, payload_crc32c
from streamlog.model.errors import INVALID_ARGUMENT, UNAVAILABLE, Reason
from streamlog.v1 import log_service_pb2 as log_pb
from streamlog.v1 import record_service_pb2 as record_pb
from streamlog.v1.admin_service_pb2 import DescribeTopicRequest
from streamlog.v1.batch_pb2 import RecordBatch
from streamlog.v1.record_pb2 import Record, RecordSet

PACKAGE: Final = "/streamlog.v1."
CALL_MS: Final = 2_000
PAUSE_S_MAX: Final = 0.3
REFUSALS: Final = (
    Reason.AUTHENTICATION_REQUIRED.name,
    Reason.AUTHENTICATION_FAILED.name,
    Reason.PERMISSION_DENIED.name,
)
QUESTIONS: Final = {
    "LOGIN": ("AccessService/WhoAmI", b""),
    "DESCRIBE": (
        "AdminService/DescribeTopic",
        DescribeTopicRequest(name=TOPIC).SerializeToString(),
    ),
    "CLUSTER": ("AccessService/DescribeAccess", b""),
}
"""Unary calls by the permission that they need. No guest ever has the last one."""


@dataclass(slots=True)
class Partition:
    """This holds facts about the topic's only partition, for guests who may not be allowed to ask."""

    topic_id: int = 0
    leader: int = 1
    offset: int = 0
    """The offset of a recent record."""


@dataclass(slots=True)
class Visit:
    """A visit runs until it is cancelled. Calls in flight then have no completion in the history."""

    name: str
    node: int
    credential: Credential
    channel: TransportChannel
    partition: Partition
    recording: Recording
    rng: random.Random

    async def run(self) -> None:
        """Use Produce and Fetch at the leader, or PublishStream and Subscribe at any node."""
        if not await self._ask("LOGIN") and self.credential.security.password:
            return  # The library makes no call without a session.
        direct = self.node == self.partition.leader and self.rng.random() < 0.8
        async with OrderedTaskGroup() as tasks:
            tasks.create_task(self._write(direct=direct))
            tasks.create_task(self._fetch() if direct else self._subscribe())
            while True:
                await asyncio.sleep(2 * PAUSE_S_MAX * self.rng.random())
                await self._ask(self.rng.choice(list(QUESTIONS)))

    async def _ask(self, right: str) -> bool:
        method, request = QUESTIONS[right]
        with suppress(ClientError), self._use(right):
            await self.channel.unary(PACKAGE + method, request, CALL_MS)
            return True
        return False

    async def _write(self, *, direct: bool) -> None:
        method = "LogService/Produce" if direct else "RecordService/PublishStream"
        with self._stream(method) as stream:
            for number in itertools.count(1):
                sent = self.recording.invoke(self.name, "send", 0, value=f"{self.name}-{number}")
                try:
                    with self._use("WRITE"):
                        send = self._produce if direct else self._publish
                        offset = await send(stream, number, sent.value.encode())
                except ClientError as error:
                    if isinstance(error.__cause__, TransportError):
                        raise
                    ended = self.recording.info if error.indefinite else self.recording.fail
                    ended(sent, str(error))
                else:
                    self.recording.ok(sent, offset=offset)
                await asyncio.sleep(PAUSE_S_MAX * self.rng.random())

    async def _produce(self, stream: TransportStream, number: int, value: bytes) -> int:
        payload = RecordSet(records=[Record(value=value)]).SerializeToString()
        batch = RecordBatch(
            format_and_flags=FORMAT_VERSION | CODEC_NONE << CODEC_SHIFT,
            record_count=1,
            uncompressed_bytes=len(payload),
            payload=payload,
        )
        batch.payload_crc32c = payload_crc32c(batch, payload)
        entry = log_pb.ProduceEntry(
            request_id=number, topic_id=self.partition.topic_id, batch=batch
        )
        await stream.send(log_pb.ProduceRequest(entries=[entry]).SerializeToString())
        (result,) = log_pb.ProduceResponse.FromString(await _next(stream)).results
        if result.HasField("error"):
            raise error_from_proto(result.error)
        return result.base_offset

    async def _publish(self, stream: TransportStream, number: int, value: bytes) -> int:
        record = record_pb.PublishRecord(id=number, value=value)
        await stream.send(
            record_pb.PublishRequest(topic=TOPIC, records=[record]).SerializeToString()
        )
        (result,) = record_pb.PublishResponse.FromString(await _next(stream)).results
        if result.HasField("error"):
            raise error_from_proto(result.error)
        return result.offset

    async def _fetch(self) -> None:
        wanted = log_pb.FetchPartition(
            topic_id=self.partition.topic_id, offset=self.partition.offset
        )
        request = log_pb.FetchRequest(partitions=[wanted], credit_bytes=1 << 20)
        await self._read("LogService/Fetch", request.SerializeToString(), _fetched)

    async def _subscribe(self) -> None:
        start = record_pb.PartitionStart(offset=self.partition.offset)
        request = record_pb.SubscribeRequest(topic=TOPIC, offsets=[start])
        await self._read("RecordService/Subscribe", request.SerializeToString(), _pushed)

    async def _read(
        self, method: str, request: bytes, offsets_of: Callable[[bytes], list[int]]
    ) -> None:
        """Read from a stream, and record its deliveries.

        The first response is one use of the permission. The whole stream is another, because the
        node may end it later.
        """
        right = f"{self.credential.name}:READ"
        with self._stream(method) as stream, self._use("READ"):
            with self._use("READ"):
                await stream.send(request)
                offsets = offsets_of(await _next(stream))
            while True:
                for offset in offsets:
                    self.recording.happened(
                        self.name, "deliver", 0, node=self.node, value=right, offset=offset
                    )
                offsets = offsets_of(await _next(stream))

    @contextmanager
    def _stream(self, method: str) -> Iterator[TransportStream]:
        stream = self.channel.stream(PACKAGE + method)
        try:
            with suppress(ClientError):
                yield stream
        finally:
            stream.cancel()

    @contextmanager
    def _use(self, right: str) -> Iterator[None]:
        """Record whether the node admits a call. Raises ClientError, also for a TransportError."""
        use = self.recording.invoke(
            self.name, "use", 0, node=self.node, value=f"{self.credential.name}:{right}"
        )
        try:
            yield
        except TransportError as failure:
            error = error_from_transport(failure, f"node {self.node}")
            self._failed(use, error)
            raise error from failure
        except ClientError as error:
            self._failed(use, error)
            raise
        self.recording.ok(use)

    def _failed(self, use: Operation, error: ClientError) -> None:
        invariant(error.code != INVALID_ARGUMENT, "a malformed call tries nothing", error=error)
        (self.recording.fail if error.reason in REFUSALS else self.recording.info)(use, str(error))
        if leader := int(error.metadata.get("leader_node_id", 0)):
            self.partition.leader = leader


async def _next(stream: TransportStream) -> bytes:
    message = await stream.receive()
    if message is None:
        raise TransportError(UNAVAILABLE, "the node ended the stream")
    return message


def _fetched(message: bytes) -> list[int]:
    response = log_pb.FetchResponse.FromString(message)
    if response.HasField("error"):
        raise error_from_proto(response.error)
    return [batch.base_offset + batch.last_offset_delta for batch in response.batches]


def _pushed(message: bytes) -> list[int]:
    response = record_pb.SubscribeResponse.FromString(message)
    return [response.base_offset + record.offset_delta for record in response.records]
