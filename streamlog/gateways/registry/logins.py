"""Turns the header `Authorization` into a client of the cluster that has the caller's login."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

from streamlog.client import Admin, Security
from streamlog.gateways.logins import KeptLogins, Login, TooManyLogins
from streamlog.gateways.registry.errors import Code, RestError
from streamlog.model.access.entries import API_KEY
from streamlog.model.shares import ANONYMOUS


class Logins:
    """The clients of all callers.

    Only the CA and the TLS switch of `trust` are used, because a login or a client certificate would
    apply to every caller.
    """

    def __init__(self, trust: Security, connect: Callable[[Security], Admin]) -> None:
        self._trust = Security(ca_file=trust.ca_file, tls=trust.uses_tls)
        self._connect = connect
        self._anonymous = Login(connect(self._trust), ANONYMOUS)
        self._kept = KeptLogins(self._client_of)

    @asynccontextmanager
    async def of(self, authorization: str, address: str) -> AsyncIterator[Login[Admin]]:
        """Yield the caller's login for one request. Raises RestError or ClientError."""
        if _is_empty(authorization):
            yield self._anonymous
            return
        try:
            async with self._kept.of(authorization, address) as login:
                yield login
        except TooManyLogins as error:
            raise RestError(Code.TOO_MANY_REQUESTS, str(error)) from None

    async def aclose(self) -> None:
        """Close all connections."""
        await self._anonymous.close()
        await self._kept.aclose()

    def _client_of(self, authorization: str) -> Admin:
        try:
            return self._connect(_security(self._trust, authorization))
        except ValueError as error:
            raise RestError(Code.UNAUTHORIZED, f"The login cannot be used: {error}.") from None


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
