"""Keeps a client of the cluster for each credential that the callers of a gateway present.

A gateway verifies nothing itself. It keeps each accepted login's client, so that a request does not
pay for new connections. The nodes check the login at every call, so a revocation applies at once.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final, Generic, TypeVar

from streamlog.client import Admin, AuthenticationFailed, Client, ClientError
from streamlog.model.access.entries import USER_PREFIX
from streamlog.model.errors import Reason
from streamlog.model.shares import ANONYMOUS, SharedLimit

CLIENTS_MAX: Final = 200
"""The most clients that are cached. One more login closes the least recently used client."""
NEW_LOGINS_MAX: Final = 50
"""The most login attempts in progress. The callers' addresses share this limit."""

ClientT = TypeVar("ClientT", bound=Admin | Client)


class TooManyLogins(Exception):
    """Too many login attempts are in progress for the gateway to accept another from this IP address."""


@dataclass(slots=True)
class GatewayLogin(Generic[ClientT]):
    """The cluster client that is logged in with one caller's credential."""

    client: ClientT
    user: str
    """The principal, or ANONYMOUS if the cluster does not know the caller as a user."""
    active_requests: int = 0
    """The number of requests that are using the client. It is closed only when there are none."""

    async def close(self) -> None:
        """Close the client, ignoring errors, which the affected requests have already received."""
        with suppress(ClientError):
            await self.client.close()


class LoginCache(Generic[ClientT]):
    """Caches a cluster client for each credential. `connect` returns a new client for a credential."""

    def __init__(self, connect: Callable[[str], ClientT]) -> None:
        self._connect = connect
        self._logins_by_credential_hash: dict[bytes, GatewayLogin[ClientT]] = {}
        """The logins by the hash of their credential, with the least recently used first."""
        self._login_attempt_limit = SharedLimit(NEW_LOGINS_MAX)

    @asynccontextmanager
    async def use_login(
        self, credential: str, address: str
    ) -> AsyncIterator[GatewayLogin[ClientT]]:
        """Yield the cluster client for a credential during one request, and log in if it is not cached.

        Raises TooManyLogins or ClientError.
        """
        credential_hash = hashlib.sha256(credential.encode()).digest()
        login = self._logins_by_credential_hash.pop(credential_hash, None) or await self._log_in(
            credential, address
        )
        login.active_requests += 1
        try:
            self._logins_by_credential_hash.setdefault(
                credential_hash, login
            )  # Another request may have logged in meanwhile.
            if len(self._logins_by_credential_hash) > CLIENTS_MAX:
                evicted_login = self._logins_by_credential_hash.pop(
                    next(iter(self._logins_by_credential_hash))
                )
                if not evicted_login.active_requests:
                    await evicted_login.close()
            yield login
        except ClientError as error:
            if (
                is_refused_login(error)
                and self._logins_by_credential_hash.get(credential_hash) is login
            ):
                del self._logins_by_credential_hash[credential_hash]
            raise
        finally:
            login.active_requests -= 1
            if (
                not login.active_requests
                and self._logins_by_credential_hash.get(credential_hash) is not login
            ):
                await login.close()

    async def aclose(self) -> None:
        """Close all connections."""
        while self._logins_by_credential_hash:
            await self._logins_by_credential_hash.popitem()[1].close()

    async def _log_in(self, credential: str, address: str) -> GatewayLogin[ClientT]:
        if not self._login_attempt_limit.may_take(address):
            raise TooManyLogins("Too many logins are in progress. Try again.")
        client = self._connect(credential)
        try:
            with self._login_attempt_limit.holding(address):
                principal = await _principal_of(client)
        except BaseException as error:
            await client.close()
            if isinstance(error, ClientError):
                error.indefinite = False  # The request itself has not been sent.
            raise
        return GatewayLogin(client, principal if principal.startswith(USER_PREFIX) else ANONYMOUS)


async def _principal_of(client: Admin | Client) -> str:
    if isinstance(client, Admin):
        return (await client.who_am_i()).principal
    async with client.admin() as admin:
        return await _principal_of(admin)


def is_refused_login(error: ClientError) -> bool:
    """Return whether the caller's credentials are missing, wrong or expired."""
    return isinstance(error, AuthenticationFailed) or error.reason == Reason.SESSION_EXPIRED.name
