"""Finds the client of the cluster with which a call is served.

With TLS, a caller presents an API key or a JWT, and gets a client with exactly that credential.
Google's libraries send no real credentials without TLS, so all callers then share one client.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Final, NoReturn
from urllib.parse import unquote

from grpc import StatusCode
from grpc.aio import ServicerContext

from streamlog.client import Client, ClientError
from streamlog.client.errors import plain_message
from streamlog.gateways.log import Log
from streamlog.gateways.logins import KeptLogins, Login, TooManyLogins, is_refused_login
from streamlog.model.shares import ANONYMOUS

_Context = ServicerContext[Any, Any]
_HOW: Final = "Send a streamlog API key or a JWT, as the bearer token or as x-goog-api-key."


class Clients:
    """Provides the cluster client for each Pub/Sub call.

    Args:
        connect: Returns a new client for a token. It gets None for the shared client.
        logins: Whether every caller must log in. Otherwise their credentials are ignored.
    """

    def __init__(self, connect: Callable[[str | None], Client], *, logins: bool = False) -> None:
        self.log = Log()
        self._needs_logins = logins
        self._shared = Login(connect(None), ANONYMOUS)
        self._kept = KeptLogins(connect)

    @asynccontextmanager
    async def of(self, context: _Context) -> AsyncIterator[Client]:
        """Yield the caller's client, which stays open during the block, or abort the call."""
        async with AsyncExitStack() as held:
            yield (await self._login(context, held)).client

    async def user_of(self, context: _Context) -> str:
        """Return the caller's principal, or abort the call."""
        async with AsyncExitStack() as held:
            return (await self._login(context, held)).user

    async def aclose(self) -> None:
        """Close all connections."""
        await self._shared.close()
        await self._kept.aclose()

    async def _login(self, context: _Context, held: AsyncExitStack) -> Login[Client]:
        if not self._needs_logins:
            return self._shared
        if not (token := _token_of(context)):
            await self._refuse(context, "the call has no token")
        try:
            login = await held.enter_async_context(self._kept.of(token, _address_of(context)))
        except ValueError as error:
            await self._refuse(context, str(error))
        except TooManyLogins as error:
            await context.abort(StatusCode.UNAVAILABLE, str(error))
        except ClientError as error:
            if is_refused_login(error):
                await self._refuse(context, plain_message(error))
            why = f"The gateway cannot check the login with the cluster: {plain_message(error)}"
            await context.abort(StatusCode.UNAVAILABLE, why)
        if login.user == ANONYMOUS:  # Such a cluster would accept any token.
            await self._refuse(context, "the cluster does not have authentication turned on")
        return login

    async def _refuse(self, context: _Context, why: str) -> NoReturn:
        # The cluster's audit log has only the gateway's address.
        address = _address_of(context)
        self.log.warn("login_refused", source=address, address=address)  # noqa: G010 - not logging
        await context.abort(StatusCode.UNAUTHENTICATED, f"The login failed: {why}. {_HOW}")


def _token_of(context: _Context) -> str:
    metadata = {key: str(value) for key, value in context.invocation_metadata() or ()}
    scheme, _, token = metadata.get("authorization", "").partition(" ")
    return (token if scheme.lower() == "bearer" else metadata.get("x-goog-api-key", "")).strip()


def _address_of(context: _Context) -> str:
    """Return the host in gRPC's name of a peer, such as "ipv4:127.0.0.1:80"."""
    return unquote(context.peer()).partition(":")[2].rpartition(":")[0].strip("[]")
