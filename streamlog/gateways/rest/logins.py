"""Turns the header `Authorization` into a client of the cluster that has the caller's login."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from http import HTTPStatus

from streamlog.client import Admin, AuthenticationFailed, Security
from streamlog.gateways.logins import GatewayLogin, LoginCache, TooManyLogins
from streamlog.gateways.rest.errors import HttpRefusal
from streamlog.model.access.entries import API_KEY_PREFIX
from streamlog.model.shares import ANONYMOUS


class RestLogins:
    """Provides a cluster client for each caller of a REST API, by its Authorization header.

    From `trust`, only the CA file and the TLS flag are used, because a login or a client certificate in
    it would apply to every caller.
    """

    def __init__(self, trust: Security, connect: Callable[[Security], Admin]) -> None:
        self._tls_settings = Security(ca_file=trust.ca_file, tls=trust.uses_tls)
        self._connect = connect
        self._anonymous_login = GatewayLogin(connect(self._tls_settings), ANONYMOUS)
        self._login_cache = LoginCache(self._connect_with_header)

    @asynccontextmanager
    async def use_login(
        self, authorization: str, address: str
    ) -> AsyncIterator[GatewayLogin[Admin]]:
        """Yield the caller's login for one request. Raises HttpRefusal or ClientError."""
        if _has_no_credentials(authorization) or await self._is_cluster_unsecured():
            yield self._anonymous_login
            return
        try:
            async with self._login_cache.use_login(authorization, address) as login:
                yield login
        except TooManyLogins as error:
            raise HttpRefusal(HTTPStatus.TOO_MANY_REQUESTS, str(error)) from None

    async def _is_cluster_unsecured(self) -> bool:
        """Return whether the cluster has neither TLS nor logins. Tools then send made-up credentials."""
        if not self._tls_settings.uses_tls:
            with suppress(AuthenticationFailed):
                return (await self._anonymous_login.client.who_am_i()).authentication == "off"
        return False

    async def aclose(self) -> None:
        """Close all connections."""
        await self._anonymous_login.close()
        await self._login_cache.aclose()

    def _connect_with_header(self, authorization: str) -> Admin:
        try:
            return self._connect(_security_from_header(self._tls_settings, authorization))
        except ValueError as error:
            raise HttpRefusal(
                HTTPStatus.UNAUTHORIZED, f"The login cannot be used: {error}."
            ) from None


def _has_no_credentials(authorization: str) -> bool:
    """Return whether a header has no credentials. Some clients send Basic with only a colon."""
    scheme, _, credentials = authorization.partition(" ")
    empty_credentials = (("", ""), ("basic", ""), ("basic", "Og=="), ("bearer", ""))
    return (scheme.lower(), credentials.strip()) in empty_credentials


def _security_from_header(tls_settings: Security, authorization: str) -> Security:
    """Return a client's security settings, with the credentials of an Authorization header.

    Raises ValueError, whose text never quotes a secret.
    """
    scheme, _, credentials = authorization.partition(" ")
    if scheme.lower() == "bearer":
        return replace(tls_settings, token=credentials)
    if scheme.lower() != "basic":
        raise ValueError("the header Authorization must begin with Basic or Bearer")
    try:
        user, _, password = b64decode(credentials.strip(), validate=True).decode().partition(":")
    except ValueError:
        raise ValueError("Basic must be followed by user:password in UTF-8 and base64") from None
    if password.startswith(API_KEY_PREFIX):
        return replace(tls_settings, token=password)
    if not (user and password):
        raise ValueError("Basic needs a user and a password, or an API key as the password")
    return replace(tls_settings, user=user, password=password)
