"""Lets unary calls follow each other on one connection, which saves a TLS handshake for each.

The connection carries one stream of the method `UNARY_CALLS_METHOD`. Each call is this series of
messages:

| from | message |
|---|---|
| client | the method |
| server | an empty message, which accepts the call |
| client | the request |
| server | the status, encoded as in an END frame |
| server | the response, if the status is OK |

Invariant: a request is sent only after the server has accepted its call. A connection that broke
while it was idle therefore never leaves a call's outcome unknown, and the call can use another one.
"""

from __future__ import annotations

import asyncio
from typing import Final

from replication.ports import CallFailed, StatusCode
from streamlog.adapters.peers.client_connection import ClientConnection
from streamlog.adapters.peers.frames import MalformedStream, parse_end_payload

UNARY_CALLS_METHOD: Final = "/streamlog.peers/UnaryCalls"
IDLE_CONNECTIONS_MAX: Final = 4
"""The most idle connections to one other node that are kept open for reuse."""
REUSE_LIFETIME_MS: Final = 60_000
"""How long after it was opened a connection to another node may be reused for further calls.

The time is limited because only a new connection resolves the host name again.
"""
ACCEPT_TIMEOUT_MS: Final = 500
"""How long a caller waits for the other node to accept a call on a reused connection.

After this time the connection counts as broken.
"""


async def begin_call(connection: ClientConnection, method: str) -> None:
    """Announce a unary call by sending its method name, and wait until the other node accepts it.

    Raises CallFailed, in which case the call has certainly not been executed.
    """
    await connection.send(method.encode("ascii"))
    await _next_message(connection)


async def finish_call(connection: ClientConnection, request: bytes) -> bytes | CallFailed:
    """Send the request of a call that `begin_call` has announced, and return the response or the error.

    Raises CallFailed if the connection itself fails. The connection cannot be reused then.
    """
    await connection.send(request)
    try:
        failure = parse_end_payload(await _next_message(connection))
    except MalformedStream as error:
        raise CallFailed(StatusCode.UNAVAILABLE, f"{connection.peer}: {error}") from error
    return await _next_message(connection) if failure is None else failure


async def _next_message(connection: ClientConnection) -> bytes:
    message = await connection.receive()
    if message is None:
        raise CallFailed(StatusCode.UNAVAILABLE, f"{connection.peer} has ended the connection")
    return message


class IdleConnectionPool:
    """The idle connections to one other node, which are kept for reuse by later unary calls."""

    def __init__(self) -> None:
        self._expiry_timers: dict[ClientConnection, asyncio.TimerHandle] = {}

    def keep(self, connection: ClientConnection) -> None:
        """Keep a connection for reuse after its call, or close it if it is too old or the pool is full.

        Too old means open for REUSE_LIFETIME_MS or longer.
        """
        loop = asyncio.get_running_loop()
        expires_at_s = connection.opened_at_s + REUSE_LIFETIME_MS / 1_000
        if len(self._expiry_timers) < IDLE_CONNECTIONS_MAX and loop.time() < expires_at_s:
            self._expiry_timers[connection] = loop.call_at(
                expires_at_s, self._close_connection, connection
            )
        else:
            connection.close_idle()

    def take(self) -> ClientConnection | None:
        """Remove and return the connection that was used last, or return None if there is none."""
        if not self._expiry_timers:
            return None
        connection, timer = self._expiry_timers.popitem()
        timer.cancel()
        return connection

    def clear(self) -> None:
        """Close all idle connections."""
        for connection in list(self._expiry_timers):
            self._close_connection(connection)

    def _close_connection(self, connection: ClientConnection) -> None:
        self._expiry_timers.pop(connection).cancel()
        connection.close_idle()
