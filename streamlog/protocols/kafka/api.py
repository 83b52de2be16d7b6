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
from replication.ports import CallFailed, ComputeWorker, IncomingCall, Network, Random, UnaryHandler
from streamlog.cluster.calls import decode_remote_error
from streamlog.cluster.cluster import Cluster
from streamlog.groups.groups import GroupCoordinators
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.counters import TrafficCounters
from streamlog.partitions.data_plane import DataPlane
from streamlog.partitions.racks import ReaderRedirects
from streamlog.protocols.kafka.codec import Message, MessageT
from streamlog.protocols.kafka.groups.reset_audit import OffsetResetAudit
from streamlog.protocols.kafka.share.state import ShareConsumer
from streamlog.protocols.native.api import NativeApi
from streamlog.queues.queues import QueueSubsystem
from streamlog.transactions.transactions import TransactionCoordinators

ProtobufT = TypeVar("ProtobufT", bound=Protobuf)


class CloseConnection(Exception):
    """Raised to close a Kafka connection when no error response is possible. Its text is logged."""


@dataclass(frozen=True, slots=True)
class KafkaNodeServices:
    """The node's components that Kafka request handlers use, such as its metadata and its partitions.

    All of them are running whenever a request is handled.
    """

    settings: LiveSettings
    cluster: Cluster
    raft: GroupHost
    consumer_groups: GroupCoordinators
    data: DataPlane
    queues: QueueSubsystem
    transactions: TransactionCoordinators
    native: NativeApi
    clock: ClusterClock
    random: Random
    network: Network
    worker: ComputeWorker
    counters: TrafficCounters


@dataclass(slots=True)
class KafkaRequest(Generic[MessageT]):
    """A decoded Kafka request as its handler gets it, with the caller and the connection's state."""

    body: MessageT
    version: int
    call: IncomingCall
    """The request's caller: the connection's user, and a permit that checks that user's permissions.

    The permit applies the access rule of this request's API.
    """
    client_software: str
    """The name that the client library reported, or an empty string."""
    redirects: ReaderRedirects
    """The connection's record of the Fetch requests that were redirected to followers."""
    share_consumer: ShareConsumer
    """Identifies the share group consumer (KIP-932) on this connection, for the APIs of share groups."""
    reset_audit: OffsetResetAudit
    """Writes offset resets that arrive in this connection's OffsetCommit requests to the audit log."""
    _native_methods: Mapping[str, tuple[str, UnaryHandler]]
    quota_error: StreamlogError | None = None
    """For a Produce request that exceeds the user's quota, the error that refuses all of its batches.

    It is None otherwise.
    """
    record_bytes_max: int | None = None
    """For Fetch and ShareFetch: the most record bytes that the quota allows. With 0, send no records."""
    connected_ms: float = 0.0
    """The monotonic time at which the connection was opened."""
    pause_ms: int = 0
    """How long the client should pause, because a quota refused a `call_native` for this request.

    It is reported in the response's `throttle_time_ms`.
    """

    async def call_native(
        self, method: str, request: Protobuf, response_type: type[ProtobufT]
    ) -> ProtobufT:
        """Call a method of this node's own gRPC API in process, on behalf of the connection's user.

        That method's permission checks apply. Raises StreamlogError.
        """
        path, handler = self._native_methods[method]
        try:
            serialized_response = await handler(
                replace(self.call, method=path), request.SerializeToString()
            )
        except CallFailed as failure:
            refusal = decode_remote_error(failure)
            if refusal is not None and refusal.reason is Reason.QUOTA_EXCEEDED:
                self.pause_ms = refusal.retry_after_ms or 0
            raise refusal or failure from None
        return response_type.FromString(serialized_response)


class DeferredResponse(ABC):
    """A Produce response that is completed later, when the request's batches have committed.

    The handler returns it at once, so that the connection can start the next request.
    """

    __slots__ = ("is_complete", "on_complete", "timeout_ms")

    def __init__(self, timeout_ms: float = math.inf) -> None:
        self.timeout_ms = timeout_ms
        """How long after the handler's return the response is sent, even if it is incomplete."""
        self.is_complete = False
        self.on_complete: Callable[[], None] | None = None

    def mark_complete(self) -> None:
        """Tell the connection that the response is final."""
        self.is_complete = True
        if self.on_complete is not None:
            self.on_complete()

    @abstractmethod
    def response(self) -> Message | None:
        """Return the response with the results so far, or None if the client expects no response.

        Raises CloseConnection.
        """


@dataclass(frozen=True)
class KafkaApi(Generic[MessageT]):
    """One Kafka API with its handler.

    The `request_type` class defines its key and versions, and `KAFKA_RULES` has its access rule.
    """

    request_type: type[MessageT]
    handler: Callable[[KafkaRequest[MessageT]], Awaitable[Message | DeferredResponse | None]]
    """Returns the response, or None if none is expected. It is cancelled when the connection closes."""
    error_response: Callable[[KafkaRequest[MessageT], StreamlogError], Message] | None = None
    """Builds the error response if the access check or the handler raises. None closes the connection."""

    @cached_property
    def name(self) -> str:
        """The API's name in Kafka's protocol, such as "Produce" or "JoinGroup"."""
        return self.request_type.__name__.removesuffix("Request")


AnyApi = KafkaApi[Any]
