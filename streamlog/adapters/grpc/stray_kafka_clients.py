"""Warns when a Kafka client connects to a gRPC listener, and names the port that it should use.

Tutorials point Kafka's clients at port 9092, which is the gRPC port here. gRPC closes such a connection
without a word, and Python never sees its bytes. So the listening socket gets a packet filter (classic
BPF, which needs no privileges), and accepted sockets inherit it. The filter drops a packet that begins
with one of Kafka's opening requests. A new connection that has dropped a packet and received nothing is
therefore a Kafka client. It is logged and closed. Every other connection loses the filter again.

A client that speaks TLS is not recognized, and neither is one that hangs up within milliseconds.
"""

from __future__ import annotations

import asyncio
import ctypes
import logging
import socket
import struct
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from streamlog.adapters.grpc.accepted_sockets import (
    AcceptedSocket,
    AcceptedSocketFinder,
    iterate_in_time_slices,
)
from streamlog.adapters.grpc.handshake_log import NEW_CONNECTIONS
from streamlog.model.log_limit import LogRateLimiter

SCAN_DELAYS_S: Final = (0.01, 0.1, 0.4, 1.5)
"""The pauses before each scan of the sockets after a new connection has arrived."""
SCAN_TIME_SHARE: Final = 0.01
"""The largest fraction of the event loop's time that scanning the sockets may take."""
SILENT_CONNECTION_WATCH_S: Final = 1.5
"""How long a connection that has sent nothing is watched before its packet filter is removed."""
API_VERSIONS = 18
METADATA = 3
SASL_HANDSHAKE = 17
_SO_ATTACH_FILTER = 26
_SO_DETACH_FILTER = 27
_SO_MEMINFO = 55
_MEMINFO_DROPS: Final = struct.Struct("32xI")
"""The layout that extracts a socket's count of dropped packets from the result of SO_MEMINFO.

Linux calls this field `SK_MEMINFO_DROPS`.
"""

# Operation, instructions to skip if true, instructions to skip if false, operand. The packet begins
# with its TCP header. A load beyond its end would drop it, so the length is checked first.
_BPF_PROGRAM: Final = (
    (0x30, 0, 0, 12),  # A = the byte with the header's length
    (0x54, 0, 0, 0xF0),  # A &= 0xF0
    (0x74, 0, 0, 2),  # A >>= 2
    (0x07, 0, 0, 0),  # X = A, where the payload begins
    (0x80, 0, 0, 0),  # A = the packet's length
    (0x1C, 0, 0, 0),  # A -= X
    (0x35, 0, 12, 14),  # Keep it if it is shorter than a request.
    (0x40, 0, 0, 0),  # A = the request's size
    (0x35, 0, 10, 10),  # Keep it if that is less than a header,
    (0x35, 9, 0, 1_024),  # or more than an opening request.
    (0x48, 0, 0, 6),  # A = the version
    (0x35, 7, 0, 32),  # Keep it if no API has that.
    (0x48, 0, 0, 4),  # A = the API key
    (0x15, 4, 0, API_VERSIONS),  # Drop it.
    (0x15, 3, 0, SASL_HANDSHAKE),  # Drop it.
    (0x15, 0, 3, METADATA),  # Keep any other.
    (0x50, 0, 0, 8),  # A = the first byte of the correlation id
    (0x15, 0, 1, 0),  # Keep it if that is text: PostgreSQL's greeting looks like Metadata.
    (0x06, 0, 0, 0),  # Drop.
    (0x06, 0, 0, 0xFFFF_FFFF),  # Keep.
)

_LOG = logging.getLogger(__name__)


class StrayKafkaClientDetector:
    """Detects, logs and disconnects Kafka clients that connect to one gRPC listener."""

    def __init__(
        self,
        listener: str,
        sockets: AcceptedSocketFinder,
        kafka_addresses: Callable[[], Iterable[str]],
    ) -> None:
        self._listener_name = listener
        self._sockets = sockets
        self._kafka_addresses = kafka_addresses
        self._checked_sockets: set[AcceptedSocket] = set()
        self._log_limit = LogRateLimiter(time.monotonic)

    async def watch(self) -> None:
        """Scan new connections for Kafka clients until cancelled.

        Return at once if detection is impossible. It needs gRPC's log, which announces new connections,
        and a packet filter on the listening socket.
        """
        if not NEW_CONNECTIONS.is_active:
            return
        with NEW_CONNECTIONS.subscribe() as connection_event:
            try:
                for listening_socket in self._sockets.listening_sockets():
                    _attach_kafka_packet_filter(listening_socket)
            except OSError:
                return
            while True:
                await connection_event.wait()
                connection_event.clear()
                for pause_s in SCAN_DELAYS_S:
                    await asyncio.sleep(pause_s)
                    start_cpu_time_s = time.thread_time()
                    with suppress(OSError):  # The process is out of descriptors.
                        await self._scan_sockets()
                    await asyncio.sleep((time.thread_time() - start_cpu_time_s) / SCAN_TIME_SHARE)
                    if connection_event.is_set():
                        break

    async def _scan_sockets(self) -> None:
        connections = await self._sockets.find_connections()
        self._checked_sockets.intersection_update(connections)
        async for connection in iterate_in_time_slices(connections):
            if connection not in self._checked_sockets:
                with suppress(OSError, struct.error), connection.duplicate() as duplicate_socket:
                    self._close_if_kafka_client(connection, duplicate_socket)

    def _close_if_kafka_client(
        self, connection: AcceptedSocket, duplicate_socket: socket.socket
    ) -> None:
        """Close the connection if its packet filter has caught a Kafka request.

        If the client has sent something else, or has stayed silent for SILENT_CONNECTION_WATCH_S, remove the filter.
        """
        (drop_count,) = _MEMINFO_DROPS.unpack(
            duplicate_socket.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO_DROPS.size)
        )
        has_received = connection.received_bytes() > 0
        if drop_count and not has_received:
            self._checked_sockets.add(connection)
            self._log_stray_client(connection.peer[0], duplicate_socket.getsockname()[1])
            connection.shut_down()
        elif (
            has_received
            or time.monotonic() - connection.first_seen_at_s > SILENT_CONNECTION_WATCH_S
        ):
            self._checked_sockets.add(connection)
            duplicate_socket.setsockopt(socket.SOL_SOCKET, _SO_DETACH_FILTER, 0)

    def _log_stray_client(self, host: str, port: int) -> None:
        if self._log_limit.allows(host, ""):
            hint = "this node has no listener for Kafka's clients: add one to the setting listeners"
            if addresses := ",".join(self._kafka_addresses()):
                hint = f"this port speaks gRPC: set bootstrap.servers={addresses}"
            _LOG.warning(
                "kafka_client_at_grpc_port",
                extra={"listener": self._listener_name, "peer": host, "port": port, "hint": hint},
            )


def _attach_kafka_packet_filter(listening_socket: socket.socket) -> None:
    bpf_instructions = ctypes.create_string_buffer(
        b"".join(struct.pack("HBBI", *instruction) for instruction in _BPF_PROGRAM)
    )
    bpf_program_struct = struct.pack("HP", len(_BPF_PROGRAM), ctypes.addressof(bpf_instructions))
    listening_socket.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, bpf_program_struct)
