"""Serves a node's health and metrics over HTTP, on threads that keep working if the event loop
hangs.

A thread reads a request, asks the event loop for the answer, and waits for a limited time. If the
loop does not answer, the thread responds with 503 and the reason, so a liveness probe fails.

The server handles CONNECTIONS_MAX connections at once, and closes further ones immediately. A
request may have REQUEST_BYTES_MAX bytes. The client has REQUEST_TIMEOUT_SECONDS to send it, the loop
has LOOP_TIMEOUT_SECONDS to answer, and the client has RESPONSE_TIMEOUT_SECONDS to read the response.
Each connection carries one request, so a client holds a thread for at most these times plus a TLS
handshake.

A server on the event loop could not report a hung loop, and would need its own HTTP parser. The
server of `prometheus_client` has none of these limits.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import logging
import socket
import socketserver
import ssl
import threading
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import CancelledError
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any, Final, Protocol

from streamlog.adapters.process import OUT_OF_DESCRIPTORS_ERRNOS
from streamlog.adapters.tls.certificates import ListenerTls, tls_error_text
from streamlog.model.log_limit import LogRateLimiter

CONNECTIONS_MAX: Final = 16
REQUEST_BYTES_MAX: Final = 8 * 1024
REQUEST_TIMEOUT_SECONDS: Final = 5.0
LOOP_TIMEOUT_SECONDS: Final = 5.0
RESPONSE_TIMEOUT_SECONDS: Final = 10.0
POLL_SECONDS: Final = 0.05
"""How often the listening thread checks whether it should stop."""
ALLOWED_METHODS: Final = ("GET", "HEAD")

_LOG = logging.getLogger(__name__)


class RenderableResponse(Protocol):
    """The response to an HTTP request."""

    @property
    def status(self) -> int: ...

    @property
    def content_type(self) -> str: ...

    @property
    def body(self) -> Callable[[], bytes]:
        """A function that renders the body. It is called once, on a server thread."""
        ...


PathHandler = Callable[[str], Awaitable[RenderableResponse | None]]
"""A function that returns the response for a path, or None if the path is unknown.

It runs on the event loop.
"""


class OperationsServer:
    """The HTTP server for a node's metrics and health checks, at the address `operations.bind`.

    Start and stop it from the node's event loop.
    """

    def __init__(
        self,
        address: tuple[str, int],
        handle_path: PathHandler,
        *,
        tls: Callable[[], ListenerTls] | None = None,
        handshake_timeout_ms: float = 1_000 * REQUEST_TIMEOUT_SECONDS,
    ) -> None:
        """Bind the address. Raises OSError with the errno of the bind.

        Args:
            address: The host and port. For port 0, the system chooses one.
            handle_path: Called on the current event loop for each request.
            tls: Called for each connection to get the current certificates. None means clear text.
            handshake_timeout_ms: The time limit for a whole TLS handshake.
        """
        self._server = _BoundedHttpServer(address, handle_path, tls, handshake_timeout_ms)
        self._thread = threading.Thread(
            target=self._server.serve_forever, args=(POLL_SECONDS,), name="operations", daemon=True
        )

    @property
    def port(self) -> int:
        """The port that the server is bound to."""
        return int(self._server.server_address[1])

    def start(self) -> None:
        """Start accepting requests."""
        self._thread.start()

    async def stop(self) -> None:
        """Stop accepting requests. Those in progress finish within their time limits."""
        if self._thread.is_alive():
            await asyncio.to_thread(self._server.shutdown)
        self._server.server_close()


class _BoundedHttpServer(socketserver.ThreadingMixIn, HTTPServer):
    """A threaded HTTP server that runs at most CONNECTIONS_MAX handlers at once."""

    daemon_threads = True
    block_on_close = False
    request_queue_size = CONNECTIONS_MAX

    def __init__(
        self,
        address: tuple[str, int],
        handle_path: PathHandler,
        tls: Callable[[], ListenerTls] | None,
        handshake_timeout_ms: float,
    ) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        self.handle_path = handle_path
        self.loop = asyncio.get_running_loop()
        self._tls = tls
        self._handshake_timeout_ms = handshake_timeout_ms
        self._log_limit = LogRateLimiter(time.monotonic)
        self._connection_slots = threading.BoundedSemaphore(CONNECTIONS_MAX)
        super().__init__(address, _RequestHandler)

    def server_bind(self) -> None:
        # HTTPServer.server_bind would look up the host's name, which can be slow.
        socketserver.TCPServer.server_bind(self)
        self.server_name, self.server_port = str(self.server_address[0]), self.server_address[1]

    def get_request(self) -> tuple[socket.socket, Any]:
        try:
            return super().get_request()
        except OSError as error:
            if error.errno in OUT_OF_DESCRIPTORS_ERRNOS:
                time.sleep(POLL_SECONDS)  # The client stays queued, so retrying would spin.
            raise

    def process_request(self, request: Any, client_address: Any) -> None:
        if not self._connection_slots.acquire(blocking=False):
            self.shutdown_request(request)
            return
        try:
            super().process_request(request, client_address)
        except BaseException:
            self._connection_slots.release()
            raise

    def process_request_thread(self, request: Any, client_address: Any) -> None:
        try:
            super().process_request_thread(request, client_address)
        finally:
            self._connection_slots.release()

    def finish_request(self, request: Any, client_address: Any) -> None:
        if self._tls is not None:
            request.settimeout(self._handshake_timeout_ms / 1_000)
            try:
                request = self._tls().context.wrap_socket(request, server_side=True)
            except ssl.SSLEOFError:
                return  # A probe that only connects.
            except (ssl.SSLError, TimeoutError) as error:
                if self._log_limit.allows(
                    peer := client_address[0], reason := tls_error_text(error)
                ):
                    _LOG.warning(
                        "operations_handshake_failed", extra={"peer": peer, "reason": reason}
                    )
                return
        try:
            super().finish_request(request, client_address)
        finally:
            self.shutdown_request(request)  # The caller knows only the socket below TLS.

    def handle_error(self, request: Any, client_address: Any) -> None:
        del request
        # A client that disconnects during a request is not a problem of the node.
        _LOG.debug("operations_client_lost", exc_info=True, extra={"peer": client_address[0]})

    def get_response(self, path: str) -> tuple[int, str, bytes] | None:
        """Have the node's event loop handle the request, and wait at most LOOP_TIMEOUT_SECONDS for it."""
        abandoned_event = threading.Event()
        handler_coroutine = _handle_unless_abandoned(self.handle_path, path, abandoned_event)
        try:
            future = asyncio.run_coroutine_threadsafe(handler_coroutine, self.loop)
        except RuntimeError:
            handler_coroutine.close()
            return _unavailable_response("the node has ended")
        try:
            response = future.result(LOOP_TIMEOUT_SECONDS)
        except TimeoutError:
            abandoned_event.set()
            future.cancel()
            return _unavailable_response(
                f"the event loop did not answer within {LOOP_TIMEOUT_SECONDS:g} s"
            )
        except CancelledError:
            return _unavailable_response("the node has ended")
        except Exception:
            _LOG.exception("operations_request_failed", extra={"path": path})
            return _unavailable_response("a defect of the node; see its log")
        return (
            None if response is None else (response.status, response.content_type, response.body())
        )


async def _handle_unless_abandoned(
    handle_path: PathHandler, path: str, abandoned_event: threading.Event
) -> RenderableResponse | None:
    """Handle the HTTP request, unless the thread that waits for the response has given up.

    An event loop that was blocked therefore does not work through the health probes that it missed.
    """
    return None if abandoned_event.is_set() else await handle_path(path)


class _RequestHandler(BaseHTTPRequestHandler):
    """Handles one HTTP connection to the metrics and health server. It carries only one request."""

    server: _BoundedHttpServer
    protocol_version = "HTTP/1.0"

    def setup(self) -> None:
        super().setup()
        self.rfile.close()
        bounded_reader = _BoundedSocketReader(
            self.connection, time.monotonic() + REQUEST_TIMEOUT_SECONDS
        )
        self.rfile = io.BufferedReader(bounded_reader, REQUEST_BYTES_MAX)

    def finish(self) -> None:
        super().finish()
        # An unread body would make the kernel reset the connection and lose the response.
        self.connection.setblocking(False)
        with contextlib.suppress(OSError):
            self.connection.recv(REQUEST_BYTES_MAX)

    def parse_request(self) -> bool:
        """Parse the request, and respond with 405 to any method other than GET and HEAD."""
        if not super().parse_request():
            return False
        if self.command not in ALLOWED_METHODS:
            self._send_response(
                HTTPStatus.METHOD_NOT_ALLOWED,
                "text/plain; charset=utf-8",
                f"{self.command[:20]} is not allowed: {', '.join(ALLOWED_METHODS)}\n".encode(),
                allow=True,
            )
            return False
        return True

    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        response = self.server.get_response(path)
        if response is None:
            self._send_response(
                HTTPStatus.NOT_FOUND, "text/plain; charset=utf-8", b"there is no such path\n"
            )
        else:
            self._send_response(*response)

    do_HEAD = do_GET  # noqa: N815 - the name that http.server calls

    def _send_response(
        self, status: int, content_type: str, body: bytes, *, allow: bool = False
    ) -> None:
        self.connection.settimeout(RESPONSE_TIMEOUT_SECONDS)
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Cache-Control", "no-store")
        if allow:
            self.send_header("Allow", ", ".join(ALLOWED_METHODS))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def version_string(self) -> str:
        """Name the server without revealing any version."""
        return "streamlog"

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - as it is inherited
        """Log nothing, because probes arrive every second."""


class _BoundedSocketReader(io.RawIOBase):
    """Reads from a socket until a deadline, and at most REQUEST_BYTES_MAX bytes."""

    def __init__(self, connection: socket.socket, deadline: float) -> None:
        self._connection = connection
        self._deadline = deadline
        self._remaining_bytes = REQUEST_BYTES_MAX

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        remaining_s = self._deadline - time.monotonic()
        if remaining_s <= 0 or not self._remaining_bytes:
            raise TimeoutError("the request is too slow, or too large")
        self._connection.settimeout(remaining_s)
        with memoryview(buffer) as view:
            received_bytes = self._connection.recv_into(view[: self._remaining_bytes])
        self._remaining_bytes -= received_bytes
        return received_bytes


def _unavailable_response(reason: str) -> tuple[int, str, bytes]:
    body = json.dumps({"healthy": False, "ready": False, "reasons": [reason]}) + "\n"
    return HTTPStatus.SERVICE_UNAVAILABLE, "application/json; charset=utf-8", body.encode()
