"""Finds the client of the cluster with which a call is served.

With TLS, a caller presents an API key or a JWT, and gets a client with exactly that credential.
Google's libraries send no real credentials without TLS, so all callers then share one client.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any, Final, NoReturn

from grpc import StatusCode
from grpc.aio import ServicerContext

from streamlog.client import Client, ClientError
from streamlog.client.errors import message_without_grpc_prefix
from streamlog.gateways.log import GatewayLog
from streamlog.gateways.logins import GatewayLogin, LoginCache, TooManyLogins, is_refused_login
from streamlog.model.hosts import ip_address_of_peer
from streamlog.model.shares import ANONYMOUS

_Context = ServicerContext[Any, Any]
_LOGIN_HINT: Final = "Send a streamlog API key or a JWT, as the bearer token or as x-goog-api-key."


class PubSubClients:
    """Authenticates each Pub/Sub call, and provides the cluster client with which to serve it.

    Args:
        connect: Returns a new client for a token. It gets None for the shared client.
        logins: Whether every caller must log in. Otherwise their credentials are ignored.
    """

    def __init__(self, connect: Callable[[str | None], Client], *, logins: bool = False) -> None:
        self.log = GatewayLog()
        self._needs_logins = logins
        self._shared_login = GatewayLogin(connect(None), ANONYMOUS)
        self._login_cache = LoginCache(connect)

    @asynccontextmanager
    async def use_client(self, context: _Context) -> AsyncIterator[Client]:
        """Yield the caller's client, which stays open during the block, or abort the call."""
        async with AsyncExitStack() as exit_stack:
            yield (await self._authenticate(context, exit_stack)).client

    async def user_of(self, context: _Context) -> str:
        """Authenticate the call and return the caller's principal, or abort the call if the login fails."""
        async with AsyncExitStack() as exit_stack:
            return (await self._authenticate(context, exit_stack)).user

    async def aclose(self) -> None:
        """Close all connections."""
        await self._shared_login.close()
        await self._login_cache.aclose()

    async def _authenticate(
        self, context: _Context, exit_stack: AsyncExitStack
    ) -> GatewayLogin[Client]:
        if not self._needs_logins:
            return self._shared_login
        if not (token := _token_of(context)):
            await self._refuse_login(context, "the call has no token")
        try:
            login = await exit_stack.enter_async_context(
                self._login_cache.use_login(token, ip_address_of_peer(context.peer()))
            )
        except ValueError as error:
            await self._refuse_login(context, str(error))
        except TooManyLogins as error:
            await context.abort(StatusCode.UNAVAILABLE, str(error))
        except ClientError as error:
            if is_refused_login(error):
                await self._refuse_login(context, message_without_grpc_prefix(error))
            error_message = f"The gateway cannot check the login with the cluster: {message_without_grpc_prefix(error)}"
            await context.abort(StatusCode.UNAVAILABLE, error_message)
        if login.user == ANONYMOUS:  # Such a cluster would accept any token.
            await self._refuse_login(context, "the cluster does not have authentication turned on")
        return login

    async def _refuse_login(self, context: _Context, reason: str) -> NoReturn:
        # The cluster's audit log has only the gateway's address.
        address = ip_address_of_peer(context.peer())
        self.log.warn("login_refused", source=address, address=address)  # noqa: G010 - not logging
        await context.abort(
            StatusCode.UNAUTHENTICATED, f"The login failed: {reason}. {_LOGIN_HINT}"
        )


def _token_of(context: _Context) -> str:
    metadata = {key: str(value) for key, value in context.invocation_metadata() or ()}
    scheme, _, token = metadata.get("authorization", "").partition(" ")
    return (token if scheme.lower() == "bearer" else metadata.get("x-goog-api-key", "")).strip()
