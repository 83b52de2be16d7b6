"""The form of an API: what its handler is made of, gets and gives."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar

from google.protobuf.message import Message as Protobuf

from replication.cluster_clock import ClusterClock
from replication.group import GroupHost
from replication.ports import Call, CallFailed, Network, Random, UnaryHandler, Worker
from streamlog.cluster.calls import refusal_of
from streamlog.cluster.cluster import Cluster
from streamlog.groups.groups import Groups
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.counters import TrafficCounters
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.racks import Redirects
from streamlog.protocols.kafka.codec import Message, MessageT
from streamlog.protocols.kafka.groups.reset_audit import ResetAudit
from streamlog.protocols.kafka.share.state import ShareConsumer
from streamlog.protocols.native.api import NativeApi
from streamlog.queues.queues import Queues

ProtobufT = TypeVar("ProtobufT", bound=Protobuf)


class CloseConnection(Exception):
    """The protocol has no other way to refuse this. The text is for the node's log."""


@dataclass(frozen=True, slots=True)
class Parts:
    """Of the node; all run before the first request, and until after the last."""

    settings: LiveSettings
    cluster: Cluster
    raft: GroupHost
    consumer_groups: Groups
    data: DataPlane
    queues: Queues
    native: NativeApi
    clock: ClusterClock
    random: Random
    network: Network
    worker: Worker
    counters: TrafficCounters


@dataclass(slots=True)
class Request(Generic[MessageT]):
    """One request of a connection."""

    body: MessageT
    version: int
    call: Call
    """With the connection's user, and the permit of the API's rule."""
    software: str
    """What the client library calls itself, if it does."""
    let_next_begin: Callable[[], None]
    """For Produce: the connection's next Produce need not wait until this handler has ended."""
    redirects: Redirects
    """For Fetch: of the connection."""
    share_consumer: ShareConsumer
    """For share groups: of the connection."""
    reset_audit: ResetAudit
    """For OffsetCommit: of the connection."""
    _methods: Mapping[str, tuple[str, UnaryHandler]]
    over_quota: StreamlogError | None = None
    """For Produce: the reason why none of its batches may be stored."""
    record_bytes_max: int | None = None
    """For Fetch and ShareFetch: a quota's limit. With 0 the answer must have no records."""
    pause_ms: int = 0
    """How long the client should pause, because a quota refused one of the native calls."""

    async def native(self, method: str, request: Protobuf, answer: type[ProtobufT]) -> ProtobufT:
        """Call a unary method of this node as the connection's user, under that method's rule.

        Raises StreamlogError.
        """
        path, handler = self._methods[method]
        try:
            data = await handler(replace(self.call, method=path), request.SerializeToString())
        except CallFailed as failed:
            refusal = refusal_of(failed)
            if refusal is not None and refusal.reason is Reason.QUOTA_EXCEEDED:
                self.pause_ms = refusal.retry_after_ms or 0
            raise refusal or failed from None
        return answer.FromString(data)


@dataclass(frozen=True, slots=True)
class Api(Generic[MessageT]):
    """Key and versions are those of `request`; the rule is in `KAFKA_RULES`."""

    request: type[MessageT]
    handler: Callable[[Request[MessageT]], Awaitable[Message | None]]
    """None: the client expects no answer. It is cancelled when the connection ends."""
    refused: Callable[[Request[MessageT], StreamlogError], Message] | None = None
    """The answer when the rule or the handler raises; without it the connection is closed."""

    @property
    def name(self) -> str:
        """As Kafka has it."""
        return self.request.__name__.removesuffix("Request")


AnyApi = Api[Any]
