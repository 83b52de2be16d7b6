"""Keeps one client per login, and one client without credentials for all anonymous visitors.

Sessions exist only in memory. The browser holds a random cookie. The password stays in the
session's client, which needs it to log in at each node.
"""

from __future__ import annotations

import secrets
import time
from dataclasses import replace
from typing import Final, Generic, TypeVar

from streamlog.client import CallPolicy, Client, Security
from streamlog.client.schemas.cache import SchemaCache
from streamlog.model.access.entries import USER_PREFIX
from streamlog.tools.console.fairness import NOBODY, Requester, key_to_evict
from streamlog.tools.console.search import RemainingOffsets
from streamlog.tools.console.surveys import BackgroundQueryCache

T = TypeVar("T")

POLICY: Final = CallPolicy(request_timeout_ms=4_000, total_timeout_ms=4_000)
"""The timeouts of the console's calls to the cluster. They are short, because a person is waiting."""
SESSIONS_MAX: Final = 200
"""The maximum number of login sessions in the console.

A login beyond it ends the oldest session of the user who has the most sessions.
"""
USER_SESSIONS_MAX: Final = 10
"""The limit on one user's sessions. A login beyond it ends that user's oldest session."""
LIFETIME_S: Final = 12 * 3_600
STORED_VALUES_MAX: Final = 64


def new_cookie() -> str:
    """Return an unguessable random value for a session cookie."""
    return secrets.token_urlsafe(32)


class UrlValueStore(Generic[T]):
    """Keeps values, such as search cursors, under random names, so that a URL can refer to them.

    Beyond STORED_VALUES_MAX values, the oldest value of the visitor who has the most is evicted.
    """

    def __init__(self) -> None:
        self._values: dict[str, T] = {}
        self._owners: dict[str, Requester] = {}

    def put(self, value: T, owner: Requester = NOBODY) -> str:
        """Store the value, and return the random name under which it can be looked up."""
        name = secrets.token_urlsafe(9)
        self._values[name] = value
        self._owners[name] = owner
        if len(self._values) > STORED_VALUES_MAX:
            self.take(key_to_evict(self._owners))
        return name

    def get(self, name: str) -> T | None:
        """Return the value with this name, or None if it is unknown or was evicted."""
        return self._values.get(name)

    def take(self, name: str) -> T | None:
        """Remove and return the value with this name, or return None."""
        self._owners.pop(name, None)
        return self._values.pop(name, None)


class ConsoleSession:
    """One login to the console: its client, cached queries, search cursors and confirmation messages."""

    def __init__(self, bootstrap: str, security: Security) -> None:
        self.client = Client(bootstrap, client_id="console", policy=POLICY, security=security)
        self.admin = self.client.admin()
        self.schemas = SchemaCache(self.admin)
        """The session's own schema cache, because users may read different subjects."""
        self.account = ""
        """The user or address whose limits apply to the session, or "" for the anonymous session."""
        self.surveys = BackgroundQueryCache()
        self.cursors = UrlValueStore[RemainingOffsets]()
        self.confirmations = UrlValueStore[str]()
        self.expires_at_s = time.monotonic() + LIFETIME_S

    async def close(self) -> None:
        """Cancel the session's calls, and close its connections."""
        await self.surveys.close()
        await self.client.close()


class ConsoleSessions:
    """The login sessions of all visitors, by cookie.

    From `security`, only `ca_file` and `tls` are used, because a login or a client certificate in it
    would apply to every visitor. An invalid `ca_file` raises ValueError.
    """

    def __init__(self, bootstrap: str, security: Security) -> None:
        self._bootstrap = bootstrap
        self._tls_settings = Security(ca_file=security.ca_file, tls=security.uses_tls)
        self._login_sessions_by_cookie: dict[str, ConsoleSession] = {}
        self.anonymous = ConsoleSession(bootstrap, self._tls_settings)

    async def of(self, cookie: str) -> ConsoleSession:
        """Return the cookie's session, or the anonymous one if the cookie is unknown or expired."""
        while self._login_sessions_by_cookie:
            oldest_cookie, session = next(iter(self._login_sessions_by_cookie.items()))
            if session.expires_at_s > time.monotonic():
                break
            await self.log_out(oldest_cookie)
        return self._login_sessions_by_cookie.get(cookie, self.anonymous)

    async def log_in(self, user: str, password: str, token: str, address: str = "") -> str:
        """Log in by password, API key or JWT, and return the cookie of the new session.

        A cluster without authentication accepts anybody. The limit on sessions per user then applies to
        the visitor's IP `address`. Raises ClientError and ValueError.
        """
        if token:
            security = replace(self._tls_settings, token=token)
        elif user and password:
            security = replace(self._tls_settings, user=user, password=password)
        else:
            raise ValueError("give a user and its password, or an API key")
        session = ConsoleSession(self._bootstrap, security)
        try:
            principal = (await session.admin.who_am_i()).principal
        except BaseException:
            await session.close()
            raise
        cookie = new_cookie()
        session.account = principal if principal.startswith(USER_PREFIX) else address
        self._login_sessions_by_cookie[cookie] = session
        owners = {
            session_cookie: Requester(open_session.account)
            for session_cookie, open_session in self._login_sessions_by_cookie.items()
        }
        account_cookies = [key for key, owner in owners.items() if owner.account == session.account]
        if len(account_cookies) > USER_SESSIONS_MAX:
            await self.log_out(account_cookies[0])
        elif len(owners) > SESSIONS_MAX:
            await self.log_out(key_to_evict(owners))
        return cookie

    async def log_out(self, cookie: str) -> None:
        """End the cookie's session, if it has one."""
        if (session := self._login_sessions_by_cookie.pop(cookie, None)) is not None:
            await session.close()

    async def close(self) -> None:
        """End all sessions."""
        for cookie in list(self._login_sessions_by_cookie):
            await self.log_out(cookie)
        await self.anonymous.close()
