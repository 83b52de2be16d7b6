"""Serves the gRPC handlers of a gateway, with the limits that a node's listeners have.

With TLS, every caller must log in. That happens before any message of the call is read, so all
methods are registered as taking streams, as in `streamlog.adapters.grpc.server`.
"""

from __future__ import annotations

import errno
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from functools import partial
from inspect import isasyncgen
from pathlib import Path
from typing import Any, Final

import grpc
import grpc.aio

from replication.background import start_background
from replication.ports import CallFailed
from replication.tasks import cancel_and_wait
from streamlog.adapters.grpc.accepted_sockets import AcceptedSocketFinder
from streamlog.adapters.grpc.connection_limits import CALLS_WITH_LOGINS_MAX, GrpcConnectionLimiter
from streamlog.adapters.grpc.options import CALLS_MAX, server_options
from streamlog.adapters.grpc.server import probe_bind_address, server_credentials, split_address
from streamlog.adapters.http.certificate import HttpsCertificate

CONNECTIONS_MAX: Final = 5_000
REQUEST_BYTES_MAX: Final = 16 << 20
"""gRPC's limit on the size of a request.

It is above the handlers' own limits, so that most oversized requests get a handler's clearer error.
"""
HANDSHAKE_TIMEOUT_MS: Final = 10_000
STOP_GRACE_S: Final = 2.0
"""How long open calls may continue after a stop. It is short because streams never end."""

_Context = grpc.aio.ServicerContext[Any, Any]
CallAuthenticator = Callable[[_Context], Awaitable[str]]
"""A function that authenticates a call. It returns the caller's principal, or aborts the call."""


@asynccontextmanager
async def serving_grpc_gateway(
    handlers: Sequence[grpc.GenericRpcHandler],
    address: str,
    cert_and_key_paths: tuple[Path, Path] | None,
    authenticate: CallAuthenticator,
    connections_max: int,
) -> AsyncIterator[int]:
    """Run a gRPC server with a gateway's handlers while the block runs, and yield its port.

    `cert_and_key_paths` holds the paths of a certificate and its key, or is None for clear text.

    Raises:
        OSError: The address cannot be bound.
        CommandFailed: The certificate cannot be used.
    """
    hosts = await probe_bind_address(address, *split_address(address))
    certificate = (
        HttpsCertificate(*cert_and_key_paths, for_grpc=True) if cert_and_key_paths else None
    )
    options = dict(server_options(REQUEST_BYTES_MAX, connections_max, HANDSHAKE_TIMEOUT_MS))
    # Other brokers' clients may compress their requests, and the handlers bound their responses.
    del options["grpc.compression_enabled_algorithms_bitset"]
    del options["grpc.max_send_message_length"]
    connection_limiter = GrpcConnectionLimiter(
        "gateway",
        logins=bool(cert_and_key_paths),
        connections_max=connections_max,
        per_address=0,
        spared_ms=HANDSHAKE_TIMEOUT_MS,
    )
    server = grpc.aio.server(
        handlers=[
            _AuthenticatingHandler(handler, authenticate, connection_limiter)
            if cert_and_key_paths
            else handler
            for handler in handlers
        ],
        options=list(options.items()),
        maximum_concurrent_rpcs=CALLS_WITH_LOGINS_MAX if cert_and_key_paths else CALLS_MAX,
    )
    try:
        if certificate is None:
            port = server.add_insecure_port(address)
        else:
            port = server.add_secure_port(address, server_credentials(lambda: certificate.key_pair))
    except RuntimeError as error:
        raise OSError(errno.EADDRINUSE, "the address cannot be bound", address) from error
    async with AsyncExitStack() as stack:
        await server.start()
        stack.push_async_callback(server.stop, STOP_GRACE_S)
        if certificate is not None:
            for work, name in (
                (certificate.reload_forever(), "reload of the certificate"),
                (
                    connection_limiter.enforce(AcceptedSocketFinder(hosts, port)),
                    "watch of connections",
                ),
            ):
                stack.push_async_callback(cancel_and_wait, start_background(work, name))
        yield port


class _AuthenticatingHandler(grpc.GenericRpcHandler):
    """Wraps a gRPC handler to authenticate each call, and to limit each user's concurrent calls."""

    def __init__(
        self, inner: grpc.GenericRpcHandler, admit: CallAuthenticator, limits: GrpcConnectionLimiter
    ) -> None:
        self._inner = inner
        self._authenticate = admit
        self._limits = limits

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> Any:
        if (method_handler := self._inner.service(handler_call_details)) is None:
            return None
        authenticated_handler = partial(self._authenticate_and_run, method_handler)
        codecs = method_handler.request_deserializer, method_handler.response_serializer
        if method_handler.response_streaming:
            return grpc.stream_stream_rpc_method_handler(authenticated_handler, *codecs)
        return grpc.stream_unary_rpc_method_handler(authenticated_handler, *codecs)

    async def _authenticate_and_run(
        self, method_handler: Any, requests: object, context: _Context
    ) -> object:
        login_state = self._limits.record_call_start(context.peer())
        if login_state.is_authenticated:
            user = await self._authenticate(context)
        else:
            with self._limits.count_anonymous_call(login_state):
                user = await self._authenticate(context)
            login_state.is_authenticated = True
            login_state.user = user
        try:
            call_slot = self._limits.count_user_call(user)
        except CallFailed as refusal:
            await context.abort(grpc.StatusCode.RESOURCE_EXHAUSTED, refusal.message)
        with call_slot:
            return await _run_method(method_handler, requests, context)


async def _run_method(method_handler: Any, requests: object, context: _Context) -> object:
    """Run a unary or streaming gRPC handler on a call that was accepted as a stream of requests."""
    if method_handler.request_streaming:
        result = (method_handler.stream_stream or method_handler.stream_unary)(requests, context)
    elif (request := await context.read()) is grpc.aio.EOF:
        await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "The call ended without its request.")
    else:
        result = (method_handler.unary_unary or method_handler.unary_stream)(request, context)
    if not isasyncgen(result):
        return await result
    async with aclosing(result):
        async for response in result:
            await context.write(response)
    return None
