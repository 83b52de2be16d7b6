"""The real transport, on gRPC's asyncio stack. Clients and nodes make their gRPC calls with it.

- Messages are bytes without serializers, so a payload is not copied through a protobuf object.
- Size limits are explicit, and keepalive detects a dead peer.
- Reconnecting backs off to one second at most, because a leader may return at any moment.
- gRPC's own retries are off, because only the client knows which calls are safe to retry.
- Tokens are sent as plain metadata, because call credentials would cost a thread per call.
"""

from __future__ import annotations

import asyncio
import math
import os
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, TypeVar
from urllib.parse import quote
from weakref import WeakSet

import grpc
import grpc.aio

from streamlog.client.connections.process import ForkGuard
from streamlog.client.connections.tls import PemContents, TlsFiles, diagnose
from streamlog.client.transport import (
    LOGIN_METHOD,
    AuthorizingChannel,
    TlsError,
    TransportError,
    TransportStream,
)
from streamlog.model.errors import FAILED_PRECONDITION
from streamlog.model.hosts import is_loopback
from streamlog.model.key_types import ENDPOINT_KEY_TYPES_TEXT

MESSAGE_BYTES_MAX: Final = 80 * 1024 * 1024
"""The largest message in either direction. A batch of 64 MiB fits with its headers."""

BACKOFF_FIRST_MS: Final = 100
BACKOFF_MAX_MS: Final = 1_000
Options = tuple[tuple[str, int | str], ...]
CHANNEL_OPTIONS: Final[Options] = (
    ("grpc.max_send_message_length", MESSAGE_BYTES_MAX),
    ("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.initial_reconnect_backoff_ms", BACKOFF_FIRST_MS),
    ("grpc.max_reconnect_backoff_ms", BACKOFF_MAX_MS),
    # Despite its name, this is the timeout of one attempt to connect.
    ("grpc.min_reconnect_backoff_ms", 1_000),
    # A moved node has a new address under its name. By default gRPC would re-resolve after 30 s.
    ("grpc.dns_min_time_between_resolutions_ms", 2_000),
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.use_local_subchannel_pool", 1),
)
RECREATE_AFTER_S: Final = 5.0
"""A channel is recreated after this long without an answer. gRPC itself retries a name that did not
resolve, as while a pod restarts, less and less often, up to two minutes apart.
"""
_DETAILS_TRAILER: Final = "grpc-status-details-bin"
_CANCELLED: Final[int] = grpc.StatusCode.CANCELLED.value[0]
_UNAVAILABLE: Final[int] = grpc.StatusCode.UNAVAILABLE.value[0]
_CHANNEL_CLOSED_TEXT: Final = "the channel is closed"
_INTERRUPTED_WRITE_TEXT: Final = "Internal error from Core"
"""The text that gRPC reports instead of the status when a node refuses a stream during a write."""
_CONNECT_FAILED_PREFIX: Final = "failed to connect"
_HUNG_UP_HINT: Final = (
    "it hung up at once, like a node that has reached its connection limit (open.connections,"
    " ulimit -n)"
)
_HUNG_UP_TLS_HINT: Final = f"{_HUNG_UP_HINT}, or one whose certificate has a key other than {ENDPOINT_KEY_TYPES_TEXT}; its log says which"
"""The advice added to a connection error when the server closes a TLS connection at once.

A server with a recent gRPC does that if it cannot use the key of its own certificate.
"""
_KAFKA_PORT_HINT: Final = (
    "this may be a port for Kafka's clients, and this client needs the native port"
)
_LIKELY_CAUSES: Final = {
    "Socket closed": f"{_HUNG_UP_HINT}. Or {_KAFKA_PORT_HINT}",
    "Connection reset": f"{_HUNG_UP_HINT}. Or {_KAFKA_PORT_HINT}",
    "missing selected ALPN": _KAFKA_PORT_HINT,
    "Too many open files": "this process is at its limit: raise ulimit -n, or share a Client",
}
"""The likely cause behind each phrase in gRPC's connection errors."""
_POSSIBLE_TLS_ERROR: Final = re.compile(
    "socket closed|reset|broken pipe|handshake|ssl|verif|peer name", re.IGNORECASE
)
DIAGNOSIS_CACHE_S: Final = 2.0

AnswerT = TypeVar("AnswerT")


def _transport_error(code: grpc.StatusCode, message: str | None, trailers: Any) -> TransportError:
    details = b""
    for key, value in trailers or ():
        if key == _DETAILS_TRAILER and isinstance(value, bytes):
            details = value
    message = message or ""
    if message == _INTERRUPTED_WRITE_TEXT:
        return TransportError(_UNAVAILABLE, "the call ended while a message was sent")
    if message.startswith(_CONNECT_FAILED_PREFIX):
        message += "".join(
            f" ({likely_cause})"
            for error_phrase, likely_cause in _LIKELY_CAUSES.items()
            if error_phrase in message
        )
    return TransportError(code.value[0], message, details)


def _from_rpc_error(error: grpc.aio.AioRpcError) -> TransportError:
    return _transport_error(error.code(), error.details(), error.trailing_metadata())


async def _result_or_error(operation: Awaitable[AnswerT]) -> AnswerT | TransportError:
    """Await a gRPC operation, and return its result or its error.

    The error is returned, for the caller to raise. A raised error would keep gRPC's frames alive,
    and with them the channel and gRPC's threads, long after the channel was closed.
    """
    try:
        return await operation
    except grpc.aio.AioRpcError as error:
        return _from_rpc_error(error)
    except grpc.aio.UsageError as error:
        return TransportError(_CANCELLED, str(error))
    except asyncio.CancelledError as cancellation:
        # gRPC also raises this for a call that was cancelled locally. Unless our task is being
        # cancelled, it must not propagate, because it would end the caller's loop.
        task = asyncio.current_task()
        if task is None or task.cancelling():
            del operation
            raise cancellation.with_traceback(None) from None
        return TransportError(_CANCELLED, "the client cancelled the call")


class _GrpcStream:
    """Wraps one bidirectional gRPC call as a `TransportStream`.

    `_call` is None if the call could not begin, or if its channel has been closed.
    """

    def __init__(
        self, call: Any | None, diagnose: Callable[[TransportError], Awaitable[TransportError]]
    ) -> None:
        self._call = call
        self._explain_error = diagnose
        self._has_begun = False

    async def send(self, message: bytes) -> None:
        if (error := await _result_or_error(self._write(message))) is not None:
            raise await self._explain_error(error)

    async def receive(self) -> bytes | None:
        message = await _result_or_error(self._require_call().read())
        if isinstance(message, TransportError):
            raise await self._explain_error(message)
        if message is grpc.aio.EOF:
            return None
        assert isinstance(message, bytes)
        return message

    async def done_sending(self) -> None:
        await self._require_call().done_writing()

    def cancel(self) -> None:
        if self._call is not None:
            self._call.cancel()

    @property
    def is_running(self) -> bool:
        """Whether the call is still running."""
        return self._call is not None and not self._call.done()

    def release(self) -> None:
        """Cancel the call, and drop all references to gRPC's objects."""
        self.cancel()
        self._call = None

    def _require_call(self) -> Any:
        if self._call is None:
            raise TransportError(_CANCELLED, _CHANNEL_CLOSED_TEXT)
        return self._call

    async def _write(self, message: bytes) -> TransportError | None:
        call = self._require_call()
        if not self._has_begun:
            await _wait_until_call_begins(call)
            self._has_begun = True
        try:
            await call.write(message)
        except asyncio.InvalidStateError:
            # The call had already ended, so report its status.
            code = await call.code()
            if code is grpc.StatusCode.OK:
                return TransportError(_UNAVAILABLE, "the server ended the call")
            details, trailers = await call.details(), await call.trailing_metadata()
            return _transport_error(code, details, trailers)
        return None


async def _wait_until_call_begins(call: Any) -> None:
    """Wait until a call has begun or ended.

    If a call is cancelled before it begins, gRPC blocks a write forever and keeps the channel
    alive.
    """

    async def begin() -> None:
        await _result_or_error(call.wait_for_connection())

    # A done callback would form a reference cycle with the call, which keeps the socket open.
    wait_tasks = asyncio.ensure_future(begin()), asyncio.ensure_future(call.code())
    try:
        await asyncio.wait(wait_tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in wait_tasks:
            task.cancel()


class _GrpcChannel:
    """A gRPC channel that connects on first use, and again after a loss or a fork."""

    def __init__(self, address: str, options: Options, tls: TlsFiles | None) -> None:
        self._address = address
        self._options = options
        self._tls = tls
        self._may_send_credentials = tls is not None or is_loopback(
            address.rpartition(":")[0].strip("[]")
        )
        self._certificates_in_use = PemContents()
        """The certificates with which the channel was created."""
        self._tls_diagnosis = ""
        self._tls_diagnosed_at_s = -math.inf
        self._tls_diagnosis_lock = asyncio.Lock()
        self._channel: grpc.aio.Channel | None = None
        self._unary_methods: dict[str, Any] = {}
        self._streams: WeakSet[_GrpcStream] = WeakSet()
        self._unary_calls_in_flight = 0
        """The number of unary calls in progress."""
        self._unary_calls_done = asyncio.Event()
        self._unreachable_since_s: float | None = None
        """The event loop's time at which calls to the node began to fail as unavailable, or None.

        An answer from the node resets it.
        """
        self._resumed_after_fork: asyncio.Event | None = None
        """An event that exists only while the process forks, and is set when calls may continue."""
        self._closed = False
        self.loop = asyncio.get_running_loop()
        _FORK_GUARD.add(self)

    def _ensure_open(self) -> grpc.aio.Channel:
        if self._channel is not None:
            return self._channel
        if self._tls is None:
            self._channel = grpc.aio.insecure_channel(self._address, options=self._options)
        else:
            pem = self._certificates_in_use = self._tls.pem
            credentials = grpc.ssl_channel_credentials(pem.ca, pem.key, pem.cert)
            self._channel = grpc.aio.secure_channel(self._address, credentials, self._options)
        return self._channel

    def _metadata(self, method: str, authorization: str) -> tuple[tuple[str, str]] | None:
        if not self._may_send_credentials and (authorization or method == LOGIN_METHOD):
            raise TlsError(
                FAILED_PRECONDITION,
                "without TLS, credentials are sent only to loopback addresses;"
                " give the cluster's CA as ca_file, and the address of a TLS listener",
            )
        return (("authorization", authorization),) if authorization else None

    async def unary(
        self, method: str, request: bytes, timeout_ms: float, *, authorization: str = ""
    ) -> bytes:
        metadata = self._metadata(method, authorization)
        await self._drop_channel_if_stale()
        if self._resumed_after_fork is not None:
            await self._resumed_after_fork.wait()
        if self._closed:
            raise TransportError(_CANCELLED, _CHANNEL_CLOSED_TEXT)
        self._unary_calls_in_flight += 1
        try:
            outcome = await _result_or_error(
                self._unary_method(method)(request, timeout=timeout_ms / 1000, metadata=metadata)
            )
        finally:
            self._unary_calls_in_flight -= 1
            if not self._unary_calls_in_flight:
                self._unary_calls_done.set()
        if not isinstance(outcome, TransportError) or outcome.details:
            self._unreachable_since_s = None
        elif outcome.code == _UNAVAILABLE and self._unreachable_since_s is None:
            self._unreachable_since_s = self.loop.time()
        if isinstance(outcome, TransportError):
            raise await self._with_tls_diagnosis(outcome)
        assert isinstance(outcome, bytes)
        return outcome

    async def _with_tls_diagnosis(self, error: TransportError) -> TransportError:
        """Return a connection error, rewritten to explain the TLS problem behind it if there is one."""
        if not (
            error.message.startswith(_CONNECT_FAILED_PREFIX)
            and _POSSIBLE_TLS_ERROR.search(error.message)
        ):
            return error
        async with self._tls_diagnosis_lock:  # Calls that fail together all get the result.
            if self.loop.time() - self._tls_diagnosed_at_s >= DIAGNOSIS_CACHE_S:
                self._tls_diagnosis = await diagnose(self._address, self._tls)
                self._tls_diagnosed_at_s = self.loop.time()
        if self._tls_diagnosis:
            return TlsError(error.code, self._tls_diagnosis)
        if self._tls is not None and _HUNG_UP_HINT in error.message:
            return TransportError(
                error.code, error.message.replace(_HUNG_UP_HINT, _HUNG_UP_TLS_HINT)
            )
        return error

    async def _on_login_failed(self, error: TransportError) -> TransportError:
        """Handle a failed login stream, and return its error with an explanation of any TLS problem.

        If the node has long been unreachable, also close the gRPC channel, so that the next call opens a
        new one. Unary calls normally do that, but none is made before a login succeeds.
        """
        if error.code == _UNAVAILABLE and not error.details:
            self._unreachable_since_s = self._unreachable_since_s or self.loop.time()
            await self._drop_channel_if_stale()
        return await self._with_tls_diagnosis(error)

    async def _drop_channel_if_stale(self) -> None:
        """Close the gRPC channel if it is stale, so that the next call opens a new one.

        A channel is stale if the node has long been unreachable and no call is running. It is also
        stale if the certificate files have changed and no unary call is running. Open streams then end
        as they do after a lost connection.
        """
        if self._tls is not None:
            await self._tls.refresh()
            if self._tls.pem is not self._certificates_in_use and not self._unary_calls_in_flight:
                self._tls_diagnosis = ""
                await self._close_grpc_channel()
        if (
            self._unreachable_since_s is None
            or self.loop.time() - self._unreachable_since_s < RECREATE_AFTER_S
            or self._unary_calls_in_flight
        ):
            return
        if not any(stream.is_running for stream in self._streams):
            self._unreachable_since_s = None
            await self._close_grpc_channel()

    def _unary_method(self, name: str) -> Any:
        method = self._unary_methods.get(name)
        if method is None:
            method = self._unary_methods[name] = self._ensure_open().unary_unary(name)
        return method

    def stream(self, method: str, *, authorization: str = "") -> TransportStream:
        metadata = self._metadata(method, authorization)
        explain_error = (
            self._on_login_failed if method == LOGIN_METHOD else self._with_tls_diagnosis
        )
        if self._closed:
            raise TransportError(_CANCELLED, _CHANNEL_CLOSED_TEXT)
        if self._resumed_after_fork is not None:
            return _GrpcStream(None, explain_error)
        stream = _GrpcStream(
            self._ensure_open().stream_stream(method)(metadata=metadata), explain_error
        )
        self._streams.add(stream)
        return stream

    async def close(self) -> None:
        self._closed = True
        await self._close_grpc_channel()

    async def _close_grpc_channel(self) -> None:
        channel = self._channel
        self._channel = None
        self._unary_methods.clear()
        for stream in list(self._streams):
            stream.release()
        if channel is not None:
            await channel.close()

    # Around a fork.

    @property
    def is_open(self) -> bool:
        return self._channel is not None

    def hold(self) -> None:
        self._resumed_after_fork = asyncio.Event()

    async def suspend(self, within_s: float) -> None:
        """Close the gRPC channel before a fork, after waiting up to `within_s` for running unary calls.

        New calls wait until `resume`.
        """
        self.hold()
        self._unary_calls_done.clear()
        if self._unary_calls_in_flight:
            with suppress(TimeoutError):
                async with asyncio.timeout(within_s):
                    await self._unary_calls_done.wait()
        await self._close_grpc_channel()

    def resume(self) -> None:
        if self._resumed_after_fork is not None:
            self._resumed_after_fork.set()
            self._resumed_after_fork = None


class GrpcConnector:
    """Creates gRPC channels to nodes.

    The constructor raises WrongUse if a fork, gevent or eventlet has made gRPC unusable in this process.
    """

    def __init__(self, client_id: str = "", tls: TlsFiles | None = None) -> None:
        """Prepare gRPC's channel options. `client_id` is sent to the nodes in the user agent."""
        _FORK_GUARD.check()
        self._options = CHANNEL_OPTIONS
        self._tls = tls
        if client_id:
            self._options += (("grpc.primary_user_agent", quote(client_id, safe=" ")),)

    def connect(self, address: str) -> AuthorizingChannel:
        """Return a channel to "host:port" without connecting yet."""
        return _GrpcChannel(address, self._options, self._tls)


_FORK_GUARD: Final = ForkGuard()
os.register_at_fork(
    before=_FORK_GUARD.before,
    after_in_parent=_FORK_GUARD.after_fork_in_parent,
    after_in_child=_FORK_GUARD.after_fork_in_child,
)
