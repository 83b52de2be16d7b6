"""Serves a node's handlers, which take and return bytes, with a gRPC server.

If a handler raises CallFailed, the client gets that status with its details. Any other exception is
a bug. It is logged, and the client gets INTERNAL without any part of the traceback.

If callers must log in, `Service.admit` runs before any message of the call is read. Unary methods
are then registered with gRPC as streams, because gRPC would otherwise buffer their request first.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import re
import socket
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn
from urllib.parse import quote, unquote

import grpc
import grpc.aio

from replication.background import start_background
from replication.ports import (
    ANONYMOUS,
    CallFailed,
    IncomingCall,
    Principal,
    PrincipalKind,
    ServerStream,
    Service,
    StatusCode,
    UnaryHandler,
)
from streamlog.adapters.grpc.accepted_sockets import AcceptedSocketFinder
from streamlog.adapters.grpc.connection_limits import CALLS_WITH_LOGINS_MAX, GrpcConnectionLimiter
from streamlog.adapters.grpc.handshake_log import SILENT_CONNECTIONS
from streamlog.adapters.grpc.options import (
    CALLS_MAX,
    CONNECTIONS_MAX,
    HANDSHAKE_TIMEOUT_MS,
    server_options,
)
from streamlog.adapters.grpc.stray_kafka_clients import StrayKafkaClientDetector
from streamlog.adapters.tls.certificates import KeyPair, ListenerTls
from streamlog.model import hosts
from streamlog.model.settings.address import CLIENTS_LISTENER, GRPC, GRPC_MTLS

DETAILS_KEY = "grpc-status-details-bin"
STATUS_MESSAGE_BYTES_MAX = 2_000
"""The size at which the error message in a gRPC status is truncated.

It is measured after percent-encoding, where each non-ASCII byte takes three bytes.
"""
DETAILS_BYTES_MAX = 4_200
"""The size above which status details are omitted. Base64 adds a third, and with more than 8 KiB of
trailers gRPC clients report the trailers' size instead of the error.
"""

TRUNCATION_MARK = "…"
"""The mark at the end of a truncated message."""
_UNESCAPED_CHARACTERS = "".join(map(chr, range(0x20, 0x7F))).replace("%", "")
_LOG = logging.getLogger(__name__)
USER_AGENT_KEY = "user-agent"
AUTHORIZATION_KEY = "authorization"
_GRPC_AGENT_PREFIX = "grpc-"
_GRPC_STATUS_CODES = {code.value[0]: code for code in grpc.StatusCode}
_Context = grpc.aio.ServicerContext[bytes, bytes]
_Handler = Callable[[ServerStream], Awaitable[bytes | None]]
"""A handler that returns the response of a unary method, or None for a streaming method."""


class GrpcListener:
    """Implements `replication.ports.NetworkListener` for a running gRPC server."""

    def __init__(self, server: grpc.aio.Server, address: str, limiting: asyncio.Task[None]) -> None:
        self._server = server
        self._limiter_task = limiting
        self._address = address

    @property
    def address(self) -> str:
        return self._address

    async def close(self, grace_ms: float) -> None:
        self._limiter_task.cancel()
        await self._server.stop(grace_ms / 1000)
        await asyncio.wait([self._limiter_task])


class _ServerStream:
    """Implements `replication.ports.ServerStream` on a gRPC call."""

    def __init__(self, call: IncomingCall, context: _Context) -> None:
        self.call = call
        self._context = context
        self._headers_task: asyncio.Task[None] | None = None

    async def _send_headers(self) -> None:
        with suppress(grpc.aio.BaseError, asyncio.InvalidStateError):  # The write will fail too.
            await self._context.send_initial_metadata(())

    async def wait_for_headers(self) -> None:
        """Wait until the background task that sends the response's headers has finished, if there is one.

        The headers have their own task, which nothing cancels, because gRPC would otherwise send them with
        the first message. If that write were cancelled, gRPC would send them again with the call's status,
        which fails.
        """
        if self._headers_task is not None and not self._headers_task.done():
            await asyncio.shield(self._headers_task)

    async def send(self, message: bytes) -> None:
        if self._headers_task is None:
            self._headers_task = asyncio.create_task(self._send_headers())
        await self.wait_for_headers()
        try:
            await self._context.write(message)
        except (grpc.aio.BaseError, asyncio.InvalidStateError) as error:
            raise CallFailed(StatusCode.CANCELLED, "the client is gone") from error

    async def receive(self) -> bytes | None:
        try:
            message = await self._context.read()
        except (grpc.aio.BaseError, asyncio.InvalidStateError) as error:
            raise CallFailed(StatusCode.CANCELLED, "the client is gone") from error
        return message if isinstance(message, bytes) else None


async def listen(
    address: str,
    services: Sequence[Service],
    message_bytes_max: int,
    connections_max: int = CONNECTIONS_MAX,
    name: str = CLIENTS_LISTENER,
    *,
    protocol: str = GRPC,
    tls: Callable[[], ListenerTls] | None = None,
    handshake_timeout_ms: int = HANDSHAKE_TIMEOUT_MS,
    connections_per_address: int = 0,
    kafka_addresses: Callable[[], Iterable[str]] = tuple,
) -> GrpcListener:
    """Bind the address and start serving, as the listener with this `name` and `protocol`.

    `tls` is called at each handshake, on one of gRPC's threads. A `connections_per_address` of 0 is
    no limit. `kafka_addresses` returns the addresses that stray Kafka clients should use instead.

    Raises:
        OSError: The address cannot be bound. The errno is EADDRINUSE if the port is taken.
    """
    is_mutual_tls = protocol == GRPC_MTLS
    credentials = None if protocol == GRPC else server_credentials(tls, mutual=is_mutual_tls)
    host, port = split_address(address)
    bound_ip_addresses = await probe_bind_address(address, host, port)
    requires_login = any(service.admit for service in services)
    server = grpc.aio.server(
        options=server_options(message_bytes_max, connections_max, handshake_timeout_ms),
        maximum_concurrent_rpcs=CALLS_WITH_LOGINS_MAX if requires_login else CALLS_MAX,
    )
    connection_limiter = GrpcConnectionLimiter(
        name,
        logins=requires_login,
        connections_max=connections_max,
        per_address=connections_per_address,
        spared_ms=handshake_timeout_ms,
    )
    server.add_generic_rpc_handlers(
        [
            _build_service_handler(
                service, name, is_mutual_tls, connection_limiter if requires_login else None
            )
            for service in services
        ]
    )
    try:
        if credentials is None:
            bound_port = server.add_insecure_port(address)
        else:
            bound_port = server.add_secure_port(address, credentials)
    except RuntimeError as error:
        raise OSError(errno.EADDRINUSE, "the address cannot be bound", address) from error
    await server.start()
    stray_client_detector = StrayKafkaClientDetector(
        name, AcceptedSocketFinder(bound_ip_addresses, bound_port), kafka_addresses
    )

    async def watch_connections() -> None:
        await asyncio.gather(
            connection_limiter.enforce(AcceptedSocketFinder(bound_ip_addresses, bound_port)),
            stray_client_detector.watch(),
        )

    watch_task = start_background(watch_connections(), "watch of connections")
    return GrpcListener(server, f"{address.rpartition(':')[0]}:{bound_port}", watch_task)


def server_credentials(
    get_key_pair: Callable[[], KeyPair] | None, *, mutual: bool = False
) -> grpc.ServerCredentials:
    """Return TLS credentials that give each new connection the current certificates.

    Open connections are not affected by a renewal.
    """
    if get_key_pair is None:
        raise ValueError("a listener with TLS needs certificates")
    key_pair = get_key_pair()

    def configuration() -> grpc.ServerCertificateConfiguration:
        client_ca = key_pair.client_ca if mutual and isinstance(key_pair, ListenerTls) else None
        return grpc.ssl_server_certificate_configuration(
            [(key_pair.key, key_pair.chain)], client_ca
        )

    def renewed() -> Any:
        nonlocal key_pair
        previous_key_pair = key_pair
        key_pair = get_key_pair()
        return None if key_pair is previous_key_pair else configuration()

    return grpc.dynamic_ssl_server_credentials(configuration(), renewed, mutual)


def split_address(address: str) -> tuple[str, int]:
    """Return the host, without IPv6 brackets, and the port. Raises OSError(EINVAL)."""
    parts = hosts.split_address(address)
    if parts is None:
        raise OSError(errno.EINVAL, "not a host:port", address)
    return parts


async def probe_bind_address(address: str, host: str, port: int) -> list[str]:
    """Test that the address can be bound, and return its IP addresses.

    On failure this raises an OSError with the cause, which gRPC itself would not report.
    """
    try:
        address_infos = await asyncio.get_running_loop().getaddrinfo(
            host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        for family, socket_type, protocol, _, socket_address in address_infos:
            with socket.socket(family, socket_type, protocol) as probe_socket:
                probe_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                probe_socket.bind(socket_address)
    except socket.gaierror as error:
        raise OSError(errno.EADDRNOTAVAIL, str(error.strerror), address) from error
    except OSError as error:
        raise OSError(error.errno, error.strerror, address) from error
    # gRPC also binds ::1 for localhost, regardless of the system's resolver.
    return [str(target[0]) for *_, target in address_infos] + (
        ["::1"] if host == "localhost" else []
    )


def _build_service_handler(
    service: Service,
    listener: str,
    is_mutual_tls: bool,
    connection_limiter: GrpcConnectionLimiter | None,
) -> grpc.GenericRpcHandler:
    """Return gRPC's handlers for a service. `connection_limiter` is None unless callers must log in."""

    def admitted(handler: _Handler) -> _Handler:
        return (
            handler
            if connection_limiter is None
            else partial(_authenticate_and_run, service, connection_limiter, handler)
        )

    handlers_by_method: dict[str, Any] = {}
    for name in (*service.unary, *service.streams):
        build_incoming_call = partial(
            _call_from_context, f"/{service.name}/{name}", listener, is_mutual_tls
        )
        if name in service.streams:
            stream_handler = _wrap_stream_handler(
                build_incoming_call, admitted(service.streams[name])
            )
            handlers_by_method[name] = grpc.stream_stream_rpc_method_handler(stream_handler)
        elif connection_limiter is not None:
            stream_handler = _wrap_stream_handler(
                build_incoming_call, admitted(partial(run_unary_on_stream, service.unary[name]))
            )
            handlers_by_method[name] = grpc.stream_unary_rpc_method_handler(stream_handler)
        else:
            unary_handler = _wrap_unary_handler(build_incoming_call, service.unary[name])
            handlers_by_method[name] = grpc.unary_unary_rpc_method_handler(unary_handler)
    return grpc.method_handlers_generic_handler(service.name, handlers_by_method)


async def _authenticate_and_run(
    service: Service,
    connection_limiter: GrpcConnectionLimiter,
    handler: _Handler,
    stream: ServerStream,
) -> bytes | None:
    """Authenticate the call, and run its handler within the connection limits.

    If the service has no `admit` function to authenticate callers, anybody may call it.
    """
    login_state = connection_limiter.record_call_start(stream.call.peer)
    if not login_state.is_authenticated:
        with connection_limiter.count_anonymous_call(login_state):
            if service.admit is None or not (user := await service.admit(stream.call)):
                return await handler(stream)
        login_state.is_authenticated = True
        login_state.user = user
    else:
        user = (await service.admit(stream.call) if service.admit else "") or login_state.user
    with connection_limiter.count_user_call(user):
        return await handler(stream)


async def run_unary_on_stream(handler: UnaryHandler, stream: ServerStream) -> bytes:
    """Run a unary handler on the first message of a stream, and return its response."""
    request = await stream.receive()
    if request is None:
        raise CallFailed(StatusCode.INVALID_ARGUMENT, "the call ended without its request")
    return await handler(stream.call, request)


def _wrap_unary_handler(
    build_incoming_call: Callable[[_Context], IncomingCall], handler: UnaryHandler
) -> Callable[[bytes, _Context], Awaitable[bytes]]:
    async def call(request: bytes, context: _Context) -> bytes:
        incoming_call = build_incoming_call(context)
        try:
            return await handler(incoming_call, request)
        except CallFailed as failure:
            call_failure = failure
        except Exception as error:
            call_failure = _log_internal_error(incoming_call, error)
        return await _abort_call(context, call_failure)

    return call


def _wrap_stream_handler(
    build_incoming_call: Callable[[_Context], IncomingCall], handler: _Handler
) -> Callable[[Any, _Context], Awaitable[bytes | None]]:
    async def call(_requests: object, context: _Context) -> bytes | None:
        stream = _ServerStream(build_incoming_call(context), context)
        try:
            return await handler(stream)
        except CallFailed as failure:
            # Copy it: gRPC keeps this frame in a cycle, and the traceback would retain the requests.
            call_failure = CallFailed(failure.code, failure.message, failure.details)
        except Exception as error:
            call_failure = _log_internal_error(stream.call, error)
        finally:
            await stream.wait_for_headers()
        return await _abort_call(context, call_failure)

    return call


def _call_from_context(
    method: str, listener: str, is_mutual_tls: bool, context: _Context
) -> IncomingCall:
    remaining_s = context.time_remaining()
    deadline_ms = None
    if remaining_s is not None:
        deadline_ms = (asyncio.get_running_loop().time() + remaining_s) * 1_000
    user_agent = authorization = ""
    for key, value in context.invocation_metadata() or ():
        if key == USER_AGENT_KEY:
            user_agent = str(value)
        elif key == AUTHORIZATION_KEY:
            authorization = str(value)
    # In the user agent, the application's name precedes that of its gRPC library.
    client_id = (
        ""
        if user_agent.startswith(_GRPC_AGENT_PREFIX)
        else unquote(user_agent.partition(f" {_GRPC_AGENT_PREFIX}")[0])
    )
    principal = _certificate_principal(context) if is_mutual_tls else ANONYMOUS
    SILENT_CONNECTIONS.on_call(peer := context.peer())
    return IncomingCall(method, principal, listener, peer, client_id, deadline_ms, authorization)


def _certificate_principal(context: _Context) -> Principal:
    """Return the user that the client's certificate names."""
    name = b"".join(context.auth_context().get("x509_common_name", ())).decode(errors="replace")
    return Principal(PrincipalKind.USER, name) if name else ANONYMOUS


def _log_internal_error(call: IncomingCall, error: Exception) -> CallFailed:
    _LOG.error(
        "call_failed_unexpectedly",
        exc_info=error,
        extra={"method": call.method, "peer": call.peer},
    )
    return CallFailed(StatusCode.INTERNAL, "a defect of the node; see its log")


async def _abort_call(context: _Context, call_failure: CallFailed) -> NoReturn:
    """End the call with a status. This raises the exception with which gRPC unwinds a handler."""
    trailers: tuple[tuple[str, bytes], ...] = ()
    if call_failure.details and len(call_failure.details) <= DETAILS_BYTES_MAX:
        trailers = ((DETAILS_KEY, call_failure.details),)
    await context.abort(
        _GRPC_STATUS_CODES[call_failure.code],
        _truncate_status_message(call_failure.message),
        trailing_metadata=trailers,
    )


def _truncate_status_message(message: str) -> str:
    """Truncate an error message so that it fits into the HTTP/2 trailers of a gRPC response."""
    quoted_message = quote(message, safe=_UNESCAPED_CHARACTERS)
    if len(quoted_message) <= STATUS_MESSAGE_BYTES_MAX:
        return message
    quoted_prefix = re.sub(
        "%.?$", "", quoted_message[: STATUS_MESSAGE_BYTES_MAX - len(quote(TRUNCATION_MARK))]
    )
    return unquote(quoted_prefix, errors="ignore") + TRUNCATION_MARK
