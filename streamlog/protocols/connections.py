"""Tracks the connections of a protocol whose clients log in once for each connection.

It bounds the connections that have not logged in, closes those whose login was revoked, and checks
the time limits of all connections in one periodic sweep, so that none needs a timer of its own.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from replication.intervals import run_rounds
from replication.ports import Call, Clock
from streamlog.access.audit import address_of
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.log_limit import LogLimit
from streamlog.model.settings.live import LiveSettings

BEFORE_LOGIN_MAX: Final = 1_000
"""The limit on connections that have not logged in.

At the limit, a new connection replaces the oldest one of the address that has the most.
"""


class Tracked(Protocol):
    """The interface that a connection implements so that `Connections` can track it."""

    call: Call

    @property
    def must_log_in(self) -> bool:
        """Whether the client has yet to complete a login that it needs."""
        ...

    def verify(self) -> None:
        """Raise StreamlogError if the login has expired or been revoked."""
        ...

    def check_time(self, now_ms: float) -> None:
        """Enforce the protocol's own time limits, and send its heartbeats."""
        ...

    def close(self, why: StreamlogError) -> None:
        """Begin to close the connection. This may be called again before it has ended."""
        ...


class Connections:
    """The open connections of one protocol on one node."""

    def __init__(self, settings: LiveSettings, clock: Clock) -> None:
        self._settings, self._clock = settings, clock
        self._opened_ms: dict[Tracked, float] = {}
        self._before_login: dict[Tracked, str] = {}
        """Connections and their addresses, oldest first. Some may have logged in since."""
        self._log_limit = LogLimit(lambda: clock.monotonic_ms() / 1_000)

    @contextmanager
    def tracking(self, connection: Tracked) -> Iterator[None]:
        """Apply the limits to a connection until the block ends."""
        self._opened_ms[connection] = self._clock.monotonic_ms()
        if connection.must_log_in:
            self._make_room()
            self._before_login[connection] = address_of(connection.call)
        try:
            yield
        finally:
            del self._opened_ms[connection]
            self._before_login.pop(connection, None)

    async def watch(self, interval_ms: int) -> None:
        """Check the time limits of all connections at this interval, until cancelled."""
        await run_rounds(self._sweep, lambda: interval_ms)

    def close_revoked(self) -> None:
        """Close the connections whose login is no longer valid. Call this when users change."""
        for connection in self._opened_ms:
            try:
                connection.verify()
            except StreamlogError as error:
                connection.close(error)

    def may_log(self, call: Call, reason: str) -> bool:
        """Return whether to log a client's fault, so that a client that retries fills no log."""
        return self._log_limit.allows(address_of(call), reason)

    def _forget_logged_in(self) -> None:
        self._before_login = {one: at for one, at in self._before_login.items() if one.must_log_in}

    def _make_room(self) -> None:
        if len(self._before_login) >= BEFORE_LOGIN_MAX:
            self._forget_logged_in()
        if len(waiting := self._before_login) >= BEFORE_LOGIN_MAX:
            ((address, _),) = Counter(waiting.values()).most_common(1)
            oldest = next(each for each, at in waiting.items() if at == address)
            del waiting[oldest]
            why = f"{BEFORE_LOGIN_MAX} connections have not logged in"
            oldest.close(StreamlogError(Reason.OVERLOADED, why))

    async def _sweep(self) -> None:
        now_ms, login_ms = self._clock.monotonic_ms(), self._settings.now.handshake_timeout_ms
        self._forget_logged_in()
        for connection in self._before_login:
            if now_ms - self._opened_ms[connection] > login_ms:
                why = f"no login within {login_ms} ms (handshake.timeout.ms)"
                connection.close(StreamlogError(Reason.AUTHENTICATION_REQUIRED, why))
        for connection in self._opened_ms:
            connection.check_time(now_ms)
