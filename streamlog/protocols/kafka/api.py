"""Defines a Kafka API, the node's components that its handler uses, and its request and response."""

from __future__ import annotations

import math
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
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
from streamlog.transactions.transactions import Transactions

ProtobufT = TypeVar("ProtobufT", bound=Protobuf)


class CloseConnection(Exception):
    """Closes the connection where Kafka's protocol has no way to refuse. The error's text is logged."""


@dataclass(frozen=True, slots=True)
class Parts:
    """The components of a node that handlers use. All of them run while requests are served."""

    settings: LiveSettings
    cluster: Cluster
    raft: GroupHost
    consumer_groups: Groups
    data: DataPlane
    queues: Queues
    transactions: Transactions
    native: NativeApi
    clock: ClusterClock
    random: Random
    network: Network
    worker: Worker
    counters: TrafficCounters


@dataclass(slots=True)
class Request(Generic[MessageT]):
    """A decoded request, with the state of its connection."""

    body: MessageT
    version: int
    call: Call
    """The call, with the connection's user and the permit for this API's rule."""
    software: str
    """The name that the client library reported, or an empty string."""
    redirects: Redirects
    """The connection's record of the Fetch requests that were redirected to followers."""
    share_consumer: ShareConsumer
    """The connection's share consumer, for the APIs of share groups."""
    reset_audit: ResetAudit
    """The connection's audit of offset resets, for OffsetCommit."""
    _methods: Mapping[str, tuple[str, UnaryHandler]]
    over_quota: StreamlogError | None = None
    """For Produce: the reason why none of its batches may be stored."""
    record_bytes_max: int | None = None
    """For Fetch and ShareFetch: the most record bytes that the quota allows. With 0, send no records."""
    connected_ms: float = 0.0
    """The monotonic time at which the connection was opened."""
    pause_ms: int = 0
    """How long the client should pause, because a quota refused one of the native calls."""

    async def native(self, method: str, request: Protobuf, answer: type[ProtobufT]) -> ProtobufT:
        """Call a unary method of this node's native API as the connection's user, with its access rule.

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


class Deferred(ABC):
    """A response that is not known yet when its handler returns, so the next request may start.

    Only Produce has such responses.
    """

    __slots__ = ("is_complete", "on_complete", "timeout_ms")

    def __init__(self, timeout_ms: float = math.inf) -> None:
        self.timeout_ms = timeout_ms
        """How long after the handler's return the response is sent, even if it is incomplete."""
        self.is_complete = False
        self.on_complete: Callable[[], None] | None = None

    def complete(self) -> None:
        """Tell the connection that the response is final."""
        self.is_complete = True
        if self.on_complete is not None:
            self.on_complete()

    @abstractmethod
    def response(self) -> Message | None:
        """Return the response as it stands, or None if none is expected. Raises CloseConnection."""


@dataclass(frozen=True)
class Api(Generic[MessageT]):
    """One Kafka API with its handler.

    The `request` class defines its key and versions, and `KAFKA_RULES` has its access rule.
    """

    request: type[MessageT]
    handler: Callable[[Request[MessageT]], Awaitable[Message | Deferred | None]]
    """Returns the response, or None if none is expected. It is cancelled when the connection closes."""
    refused: Callable[[Request[MessageT], StreamlogError], Message] | None = None
    """Builds the error response if the access check or the handler raises. None closes the connection."""

    @cached_property
    def name(self) -> str:
        """The API's name in Kafka's protocol."""
        return self.request.__name__.removesuffix("Request")


AnyApi = Api[Any]
