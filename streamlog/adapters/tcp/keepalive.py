"""Turns on TCP keepalive, so that the kernel detects a peer that vanished without closing."""

from __future__ import annotations

import socket
from typing import Final

PROBES: Final = 3


def enable_keepalive(connection: socket.socket, idle_s: int) -> None:
    """Probe the connection after `idle_s` of silence, and drop it after another `idle_s` unanswered."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, max(1, idle_s // PROBES))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, PROBES)
