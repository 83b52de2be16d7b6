"""Reports failed handshakes at the gRPC listeners in the node's log.

gRPC's core reports them only on standard error, at its INFO level, with no rate limit and without
the peer. So this module replaces descriptor 2 with a pipe that a thread reads, and points
`sys.stderr` at the original output. Other lines in the pipe may contain a client's text, so they
are not passed on unchanged. gRPC's own lines are dropped, and the rest are logged at a limited
rate.

A client may also speak the wrong protocol, such as TLS at a clear-text listener. gRPC reports that
only in a trace of every frame, so this module detects it as a connection on which no call follows.
`stray_kafka_clients` recognizes Kafka's clients, and this module notifies it of new connections.
"""

from __future__ import annotations

import asyncio
import faulthandler
import logging
import os
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, redirect_stderr, suppress
from functools import partial
from typing import Final
from urllib.parse import unquote

from streamlog.adapters.grpc.accepted_sockets import parse_grpc_peer
from streamlog.model.log_limit import LogRateLimiter

VERBOSITY_VARIABLE: Final = "GRPC_VERBOSITY"
STDERR_DESCRIPTOR: Final = 2
LINE_CHARACTERS_MAX: Final = 1 << 16
STOP_TIMEOUT_S: Final = 1.0
FIRST_CALL_PERIOD_S: Final = 2.0
_GRPC_LOG_LINE = re.compile(r"[IWE]\d{4} |WARNING: All log messages before absl")
_TRACE_MARKER: Final = "=== Source Location Trace: ==="
_SOURCE_LOCATION = re.compile(r"\S+:\d+$")
_HANDSHAKE_FAILED_LINE = re.compile(
    r"\] Handshake failed with .*OPENSSL_internal:(\w+)(?:: (.{1,100}))?"
)
_HANDSHAKE_ABANDONED_LINE = re.compile(
    r"Handshake read failed.*endpoint_peer_address=ipv[46]:([^,} ]+):\d+"
)
"""Matches the log line for a client that disconnects during the handshake without an alert.

That is the only sign of a gRPC client that does not trust the CA.
"""
_HANDSHAKE_DONE_LINE = re.compile(
    r"error=OK .*auth_context=.*local_address=[^,]+:(\d+), .*peer_address=([^,]+), .*server_credentials="
)
_NEW_CONNECTION_LINE = re.compile(r"adding handshaker .* at index 0")
_OPENSSL_ERROR_TEXTS: Final = {
    "WRONG_VERSION_NUMBER": "the other side speaks clear text",
    "HTTP_REQUEST": "the other side speaks clear text",
    "BAD_PACKET_LENGTH": "the client broke off; it may not trust the CA of tls.cert.file",
}

_LOG = logging.getLogger(__name__)


class SilentConnectionDetector:
    """Finds gRPC connections that make no call after their handshake, as with a wrong protocol.

    It records handshakes and calls in periods of FIRST_CALL_PERIOD_S. Three threads use it. A peer is
    identified by gRPC's string for its address.
    """

    def __init__(self) -> None:
        self._handshakes_by_period: deque[dict[str, int]] = deque([{}, {}], maxlen=2)
        # Keep an extra period on each side, as a call can arrive before its connection's log line.
        self._callers_by_period: deque[set[str]] = deque(maxlen=4)

    def on_handshake_done(self, peer: str, port: int) -> None:
        """Record that a connection has finished its handshake, so a call should follow."""
        self._handshakes_by_period[-1][peer] = port

    def on_call(self, peer: str) -> None:
        """Record that a client has made a call, so that its connection is not reported as silent.

        This does nothing until `collect_silent_connections` has run once.
        """
        if self._callers_by_period:
            self._callers_by_period[-1].add(peer)

    def collect_silent_connections(self) -> list[tuple[str, int]]:
        """Start a new observation period, and return the connections that made no call for a whole one.

        Each is given as the client's host and the listener's port. CLI commands probe a port before they
        connect, so a silent connection is ignored if the next one from the same host makes a call.
        """
        self._callers_by_period.append(set())
        due_handshakes, newer_handshakes = (
            handshakes.copy() for handshakes in self._handshakes_by_period
        )
        self._handshakes_by_period.append({})
        silent_connections = []
        next_has_called_by_host = dict[str, bool]()
        for peer, port in reversed((due_handshakes | newer_handshakes).items()):
            host = parse_grpc_peer(peer)[0]
            has_called = any(peer in callers for callers in self._callers_by_period)
            if peer in due_handshakes and not (has_called or next_has_called_by_host.get(host)):
                silent_connections.append((host, port))
            next_has_called_by_host[host] = has_called
        return silent_connections


SILENT_CONNECTIONS: Final = SilentConnectionDetector()
"""The process's only detector of gRPC connections that finish a handshake but never make a call.

It is global because it learns of handshakes from standard error, which is global.
"""


class NewConnectionNotifier:
    """Notifies tasks on the event loop when gRPC accepts a new connection."""

    def __init__(self) -> None:
        self.is_active = False
        """Whether new connections are being reported, which is the case while gRPC's log is read."""
        self._subscriber_callbacks: list[Callable[[], object]] = []

    @contextmanager
    def subscribe(self) -> Iterator[asyncio.Event]:
        """Yield an `asyncio.Event` that is set whenever gRPC accepts a connection during the block."""
        connection_event = asyncio.Event()
        wake = partial(asyncio.get_running_loop().call_soon_threadsafe, connection_event.set)
        self._subscriber_callbacks.append(wake)
        try:
            yield connection_event
        finally:
            self._subscriber_callbacks.remove(wake)

    def notify_subscribers(self) -> None:
        """Wake every subscriber, because gRPC has accepted a connection.

        The thread that reads gRPC's log calls this.
        """
        for wake in self._subscriber_callbacks.copy():
            with suppress(RuntimeError):  # The loop was closed a moment ago.
                wake()


NEW_CONNECTIONS: Final = NewConnectionNotifier()


@contextmanager
def logging_handshake_failures() -> Iterator[None]:
    """Log failed handshakes within the block, which must begin before gRPC is first used.

    If the user has set GRPC_VERBOSITY, this does nothing, and gRPC's own lines appear instead.
    """
    if os.environ.get(VERBOSITY_VARIABLE, "NONE") != "NONE":
        yield
        return
    os.environ[VERBOSITY_VARIABLE] = "INFO"
    os.environ["GRPC_TRACE"] = "handshaker"
    pipe_read_descriptor, pipe_write_descriptor = os.pipe()
    os.set_blocking(
        pipe_write_descriptor, False
    )  # Losing a line is better than blocking a gRPC thread.
    # This stays open for crash reports, because output in the pipe is lost in a crash.
    original_stderr = os.fdopen(
        os.dup(STDERR_DESCRIPTOR), "w", 1, errors="backslashreplace", closefd=False
    )
    faulthandler.enable(original_stderr)
    os.dup2(pipe_write_descriptor, STDERR_DESCRIPTOR)
    os.close(pipe_write_descriptor)
    reader = threading.Thread(
        target=_read_grpc_log, args=(pipe_read_descriptor,), name="grpc-log", daemon=True
    )
    stop_event = threading.Event()
    with redirect_stderr(original_stderr):
        reader.start()
        threading.Thread(
            target=_log_silent_connections, args=(stop_event,), name="grpc-calls", daemon=True
        ).start()
        NEW_CONNECTIONS.is_active = True
        try:
            yield
        finally:
            NEW_CONNECTIONS.is_active = False
            stop_event.set()
            os.dup2(original_stderr.fileno(), STDERR_DESCRIPTOR)
            reader.join(STOP_TIMEOUT_S)


def _read_grpc_log(pipe_read_descriptor: int) -> None:
    log_limit = LogRateLimiter(time.monotonic)
    abandoned_log_limit = LogRateLimiter(time.monotonic)
    with os.fdopen(pipe_read_descriptor, errors="replace") as lines:
        for line in _strip_source_traces(iter(partial(lines.readline, LINE_CHARACTERS_MAX), "")):
            if not _GRPC_LOG_LINE.match(line):
                if log_limit.allows("", ""):
                    _LOG.warning("native_output", extra={"line": line.strip()[:300]})
            elif (failure_match := _HANDSHAKE_FAILED_LINE.search(line)) and log_limit.allows(
                "", _handshake_failure_text(failure_match)
            ):
                _LOG.warning(
                    "tls_handshake_failed", extra={"reason": _handshake_failure_text(failure_match)}
                )
            elif (
                abandoned_match := _HANDSHAKE_ABANDONED_LINE.search(line)
            ) and abandoned_log_limit.allows(abandoned_match[1], ""):
                _LOG.info("tls_handshake_abandoned", extra={"peer": unquote(abandoned_match[1])})
            elif success_match := _HANDSHAKE_DONE_LINE.search(line):
                SILENT_CONNECTIONS.on_handshake_done(success_match[2], int(success_match[1]))
            elif _NEW_CONNECTION_LINE.search(line):
                NEW_CONNECTIONS.notify_subscribers()


def _strip_source_traces(lines: Iterable[str]) -> Iterator[str]:
    """Yield gRPC's log lines without the source location traces that recent releases put into errors.

    Such a trace splits a log line in two. The first half is yielded at once, because a trace may or may
    not follow. If a second half follows the trace, the rejoined line is yielded as well.
    """
    line_before_trace = ""
    is_in_trace = False
    for line in lines:
        if line.startswith(_TRACE_MARKER):
            is_in_trace = True
        elif not is_in_trace or _GRPC_LOG_LINE.match(line):
            line_before_trace = line
            is_in_trace = False
            yield line
        elif not _SOURCE_LOCATION.match(line):
            is_in_trace = False
            if line.strip():
                yield line_before_trace.rstrip() + line


def _log_silent_connections(stop_event: threading.Event) -> None:
    log_limit = LogRateLimiter(time.monotonic)
    while not stop_event.is_set():
        for host, port in SILENT_CONNECTIONS.collect_silent_connections():
            if log_limit.allows(host, str(port)):
                hint = "TLS at a clear-text listener, another protocol, or a probe of the port"
                _LOG.info(
                    "connection_without_call", extra={"peer": host, "port": port, "hint": hint}
                )
        stop_event.wait(FIRST_CALL_PERIOD_S)


def _handshake_failure_text(failure_match: re.Match[str]) -> str:
    code, detail = failure_match.groups()
    reason = _OPENSSL_ERROR_TEXTS.get(code, code.lower().replace("_", " "))
    return f"{reason}: {detail}" if detail and code == "CERTIFICATE_VERIFY_FAILED" else reason
