"""Turns the header `Authorization` into a client of the cluster that has the caller's login.

The gateway verifies nothing itself. It keeps each accepted login's client, so that a request does
not pay for new connections. The nodes check the login at every call, so a revocation applies at once.
"""

from __future__ import annotations

import hashlib
from base64 import b64decode
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Final

from streamlog.client import Admin, ClientError, Security
from streamlog.gateways.registry.errors import Code, RestError, is_refused_login
from streamlog.model.access.entries import API_KEY, USER
from streamlog.model.shares import ANONYMOUS, Shares

CLIENTS_MAX: Final = 200
"""The clients that are kept. One more login closes the one that was used least recently."""
NEW_LOGINS_MAX: Final = 50
"""The logins that are being tried at a time, which the callers' addresses share."""


@dataclass(slots=True)
class Login:
    """The client of one value of `Authorization`."""

    admin: Admin
    user: str
    """The principal, or ANONYMOUS if the cluster does not know the caller as a user."""
    requests: int = 0
    """The requests that are using the client. It is closed only when there are none."""


class Logins:
    """The clients of all callers.

    Only the CA and the TLS switch of `trust` are used, because a login or a client certificate would
    apply to every caller.
    """

    def __init__(self, trust: Security, connect: Callable[[Security], Admin]) -> None:
        self._trust = Security(ca_file=trust.ca_file, tls=trust.uses_tls)
        self._connect = connect
        self._anonymous = Login(connect(self._trust), ANONYMOUS)
        self._kept: dict[bytes, Login] = {}
        """By the hash of the header. The least recently used login comes first."""
        self._trying = Shares(NEW_LOGINS_MAX)

    @asynccontextmanager
    async def of(self, authorization: str, address: str) -> AsyncIterator[Login]:
        """Yield the caller's login for one request. Raises RestError or ClientError."""
        if _is_empty(authorization):
            yield self._anonymous
            return
        key = hashlib.sha256(authorization.encode()).digest()
        login = self._kept.pop(key, None) or await self._log_in(authorization, address)
        login.requests += 1
        try:
            self._kept.setdefault(key, login)  # Another request may have logged in meanwhile.
            if len(self._kept) > CLIENTS_MAX:
                oldest = self._kept.pop(next(iter(self._kept)))
                if not oldest.requests:
                    await oldest.admin.close()
            yield login
        except ClientError as error:
            if is_refused_login(error) and self._kept.get(key) is login:
                del self._kept[key]
            raise
        finally:
            login.requests -= 1
            if not login.requests and self._kept.get(key) is not login:
                await login.admin.close()

    async def aclose(self) -> None:
        """Close all connections."""
        for login in (self._anonymous, *self._kept.values()):
            await login.admin.close()
        self._kept.clear()

    async def _log_in(self, authorization: str, address: str) -> Login:
        if not self._trying.fits(address):
            raise RestError(Code.TOO_MANY_REQUESTS, "Too many logins are in progress. Try again.")
        try:
            admin = self._connect(_security(self._trust, authorization))
        except ValueError as error:
            raise RestError(Code.UNAUTHORIZED, f"The login cannot be used: {error}.") from None
        try:
            with self._trying.holding(address):
                principal = (await admin.who_am_i()).principal
        except BaseException as error:
            await admin.close()
            if isinstance(error, ClientError):
                error.indefinite = False  # The request itself has not been sent.
            raise
        return Login(admin, principal if principal.startswith(USER) else ANONYMOUS)


def _is_empty(authorization: str) -> bool:
    """Return whether a header has no credentials. Some clients send Basic with only a colon."""
    scheme, _, value = authorization.partition(" ")
    empty = (("", ""), ("basic", ""), ("basic", "Og=="), ("bearer", ""))
    return (scheme.lower(), value.strip()) in empty


def _security(trust: Security, authorization: str) -> Security:
    """Return the settings for a header. Raises ValueError, whose text never quotes a secret."""
    scheme, _, value = authorization.partition(" ")
    if scheme.lower() == "bearer":
        return replace(trust, token=value)
    if scheme.lower() != "basic":
        raise ValueError("the header Authorization must begin with Basic or Bearer")
    try:
        user, _, password = b64decode(value.strip(), validate=True).decode().partition(":")
    except ValueError:
        raise ValueError("Basic must be followed by user:password in UTF-8 and base64") from None
    if password.startswith(API_KEY):
        return replace(trust, token=password)
    if not (user and password):
        raise ValueError("Basic needs a user and a password, or an API key as the password")
    return replace(trust, user=user, password=password)
