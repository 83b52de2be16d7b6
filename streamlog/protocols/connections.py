"""Tracks the connections of a protocol whose clients log in once for each connection.

It bounds the connections that have not logged in, closes those whose login was revoked, and checks
the time limits of all connections in one periodic sweep, so that none needs a timer of its own.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from replication.intervals import run_periodically
from replication.ports import Clock, IncomingCall
from streamlog.access.audit import caller_host
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogRateLimiter
from streamlog.model.settings.live import LiveSettings
from streamlog.serving.turns import oldest_client_of_busiest_address

CONNECTIONS_BEFORE_LOGIN_MAX: Final = 1_000
"""The most connections of one protocol that may be open on a node without having logged in.

At the limit, a new connection replaces the oldest such connection from the client address that has
the most of them.
"""
QUEUED_LOGINS_MAX: Final = 16_384
"""The most connections that may wait for the node to check their credentials.

They are in addition to CONNECTIONS_BEFORE_LOGIN_MAX. Their wait does not count toward
handshake.timeout.ms.
"""
CHECKS_PER_TURN: Final = 500
"""The most connections whose timeouts are checked before yielding to the event loop."""


class TrackedConnection(Protocol):
    """The interface that a connection implements so that `ConnectionTracker` can track it."""

    call: IncomingCall

    @property
    def must_log_in(self) -> bool:
        """Whether a login is required and the client has not completed it yet."""
        ...

    def verify_login(self) -> None:
        """Raise StreamlogError if the login has expired or been revoked."""
        ...

    def check_timeouts(self, now_ms: float) -> None:
        """Enforce the protocol's own time limits, and send its heartbeats."""
        ...

    def close(self, why: StreamlogError) -> None:
        """Begin to close the connection. It is safe to call this again while it is closing."""
        ...


class ConnectionTracker:
    """Tracks one protocol's open connections on a node, and enforces their login limits and timeouts."""

    def __init__(
        self, settings: LiveSettings, clock: Clock, is_queued: Callable[[IncomingCall], bool]
    ) -> None:
        """Create the tracker.

        `is_queued` returns whether a connection is waiting for the node to check its credentials.
        """
        self._settings = settings
        self._clock = clock
        self._is_login_queued = is_queued
        self._login_wait_since_ms: dict[TrackedConnection, float] = {}
        """All tracked connections, each with the monotonic time from which its login timeout counts.

        That is when it was opened, or when it was last seen waiting for a check of its credentials.
        """
        self._queued_logins: dict[TrackedConnection, None] = {}
        self._unauthenticated_connections: dict[TrackedConnection, str] = {}
        """The client address of each connection that had not logged in when last checked, oldest first."""
        self._log_rate_limiter = LogRateLimiter(lambda: clock.monotonic_ms() / 1_000)
        self._is_stopping = False

    @contextmanager
    def tracking(self, connection: TrackedConnection) -> Iterator[None]:
        """Track a connection, with its timeouts and login limits, for the duration of a `with` block."""
        self._login_wait_since_ms[connection] = self._clock.monotonic_ms()
        if connection.must_log_in:
            self._evict_if_at_limit()
            self._unauthenticated_connections[connection] = caller_host(connection.call)
        try:
            yield
        finally:
            del self._login_wait_since_ms[connection]
            self._queued_logins.pop(connection, None)
            self._unauthenticated_connections.pop(connection, None)

    async def check_timeouts_periodically(self, interval_ms: int) -> None:
        """Check the time limits of all connections at this interval, until cancelled."""
        await run_periodically(self._check_all_timeouts, lambda: interval_ms)

    def close_revoked_connections(self) -> None:
        """Close the connections whose login is no longer valid. Call this when users change."""
        for connection in self._login_wait_since_ms:
            try:
                connection.verify_login()
            except StreamlogError as error:
                connection.close(error)

    def close_all(self, error: StreamlogError) -> None:
        """Begin to close all connections, because the node is stopping."""
        self._is_stopping = True
        for connection in self._login_wait_since_ms:
            connection.close(error)

    def may_log(self, call: IncomingCall, reason: str) -> bool:
        """Return whether to log a client's error. A rate limit keeps retries from flooding the log."""
        return not self._is_stopping and self._log_rate_limiter.allows(caller_host(call), reason)

    def _update_login_stage(self, connection: TrackedConnection) -> None:
        """Stop counting a connection toward the limit on connections without a login, if possible.

        That is possible once the client has logged in, or waits for the node to check its credentials.
        """
        if not connection.must_log_in:
            self._unauthenticated_connections.pop(connection, None)
            self._queued_logins.pop(connection, None)
        elif self._is_login_queued(connection.call) and (
            connection in self._queued_logins or len(self._queued_logins) < QUEUED_LOGINS_MAX
        ):
            self._unauthenticated_connections.pop(connection, None)
            self._queued_logins[connection] = None
            self._login_wait_since_ms[connection] = self._clock.monotonic_ms()

    def _evict_if_at_limit(self) -> None:
        """Close one connection without a login, if there are CONNECTIONS_BEFORE_LOGIN_MAX of them."""
        if len(self._unauthenticated_connections) >= CONNECTIONS_BEFORE_LOGIN_MAX:
            for connection in list(self._unauthenticated_connections):
                self._update_login_stage(connection)
        if len(self._unauthenticated_connections) >= CONNECTIONS_BEFORE_LOGIN_MAX:
            oldest_connection = oldest_client_of_busiest_address(self._unauthenticated_connections)
            del self._unauthenticated_connections[oldest_connection]
            error_message = f"{CONNECTIONS_BEFORE_LOGIN_MAX} connections have not logged in"
            oldest_connection.close(StreamlogError(Reason.OVERLOADED, error_message))

    async def _check_all_timeouts(self) -> None:
        connections = list(self._login_wait_since_ms)
        for start_index in range(0, len(connections), CHECKS_PER_TURN):
            if start_index:
                await asyncio.sleep(0)
            now_ms = self._clock.monotonic_ms()
            for connection in connections[start_index : start_index + CHECKS_PER_TURN]:
                if (
                    connection in self._unauthenticated_connections
                    or connection in self._queued_logins
                ):
                    self._check_login_timeout(connection, now_ms)
                if connection in self._login_wait_since_ms:
                    connection.check_timeouts(now_ms)

    def _check_login_timeout(self, connection: TrackedConnection, now_ms: float) -> None:
        self._update_login_stage(connection)
        login_timeout_ms = self._settings.current.handshake_timeout_ms
        if (
            connection.must_log_in
            and now_ms - self._login_wait_since_ms[connection] > login_timeout_ms
        ):
            error_message = f"no login within {login_timeout_ms} ms (handshake.timeout.ms)"
            connection.close(StreamlogError(Reason.AUTHENTICATION_REQUIRED, error_message))
