"""The base of an ASGI application that calls the cluster with the login of each request."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from http import HTTPStatus
from typing import ClassVar, Final

from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response
from starlette.types import Receive, Scope, Send

from streamlog.client import Admin, ClientError
from streamlog.client.tasks import Tasks
from streamlog.gateways.log import GatewayLog
from streamlog.gateways.logins import GatewayLogin, is_refused_login
from streamlog.gateways.rest.errors import HttpRefusal, explain_client_error
from streamlog.gateways.rest.logins import RestLogins
from streamlog.model.hosts import is_allowed_host_header
from streamlog.model.shares import SharedLimit

CONNECTIONS_MAX: Final = 1_000
BUFFERED_BYTES_MAX: Final = 64 << 20
"""The limit for the bodies of all requests in progress, which users share."""


class RestApplication(ABC):
    """An ASGI application that serves a REST API. A subclass answers requests, and words refusals.

    Args:
        logins: Provides each caller's cluster client. `aclose` closes it too.
        anonymous: Who may call without being a user of the cluster, if the cluster allows that.
            It is "nobody", "local" for callers that address localhost or an IP address, or "anybody".
    """

    body_bytes_max: ClassVar[int]

    def __init__(self, logins: RestLogins, anonymous: str) -> None:
        report_exception = asyncio.get_running_loop().call_exception_handler
        self._logins = logins
        self._anonymous_access = anonymous
        self._tasks = Tasks(
            lambda error: report_exception({"message": "a task failed", "exception": error})
        )
        self._log = GatewayLog()
        self._body_memory_limit = SharedLimit(BUFFERED_BYTES_MAX)
        self._tasks.start(self._log.flush_forever())

    @abstractmethod
    async def respond(self, request: Request) -> Response:
        """Answer a request, with the help of `admit`. Raises HttpRefusal or ClientError."""

    @abstractmethod
    def error_response(self, request: Request, error: HttpRefusal | ClientError) -> Response:
        """Return the response for a request that has failed."""

    async def aclose(self) -> None:
        """Flush the log, and close the connections to the cluster."""
        await self._tasks.close()
        await self._logins.aclose()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        try:
            response = await self._check_and_respond(request)
        except (HttpRefusal, ClientError) as error:
            response = self._refuse(request, error)
        except ClientDisconnect:
            return
        except Exception:
            error_message = "The gateway failed. See its log for details."
            defect = HttpRefusal(HTTPStatus.INTERNAL_SERVER_ERROR, error_message)
            await self._refuse(request, defect)(scope, receive, send)
            raise
        response.headers["X-Content-Type-Options"] = "nosniff"
        await response(scope, receive, send)

    async def _check_and_respond(self, request: Request) -> Response:
        if request.scope["path"] == "/health":
            return PlainTextResponse("ok\n")
        # Otherwise any web page could change the cluster on its visitor's machine or in their name.
        if "origin" in request.headers:
            raise HttpRefusal(HTTPStatus.FORBIDDEN, "This API accepts no requests from web pages.")
        return await self.respond(request)

    def _refuse(self, request: Request, error: HttpRefusal | ClientError) -> Response:
        if isinstance(error, ClientError) and is_refused_login(error) and not error.indefinite:
            error = HttpRefusal(HTTPStatus.UNAUTHORIZED, explain_client_error(error))
        response = self.error_response(request, error)
        if isinstance(error, HttpRefusal) and error.status is HTTPStatus.UNAUTHORIZED:
            response.headers["WWW-Authenticate"] = 'Basic realm="streamlog", charset="UTF-8"'
            # Clients often send their credentials only after this challenge.
            if "authorization" in request.headers:
                self._log_refused_login(request)
        return response

    @asynccontextmanager
    async def admit(self, request: Request) -> AsyncIterator[tuple[GatewayLogin[Admin], bytes]]:
        """Yield a request's login and its body, which counts against a memory limit meanwhile."""
        address = _client_address(request)
        authorization = request.headers.get("authorization", "")
        async with self._logins.use_login(authorization, address) as login:
            if not login.user:
                self._check_anonymous_access(request)
            body = bytearray()
            try:
                async for chunk in request.stream():
                    self._reserve_body_memory(login.user or address, len(body), len(chunk))
                    body += chunk
                yield login, bytes(body)
            finally:
                self._body_memory_limit.release(login.user or address, len(body))

    def _check_anonymous_access(self, request: Request) -> None:
        if self._anonymous_access == "nobody":
            error_message = (
                "This API serves only users of the cluster. Log in with Basic or Bearer."
            )
            raise HttpRefusal(HTTPStatus.UNAUTHORIZED, error_message)
        # A web page can point its own host name at loopback, and then read the responses.
        if self._anonymous_access == "local" and not is_allowed_host_header(
            request.headers.get("host", "")
        ):
            error_message = "Without a login, address this API as localhost or by its IP address."
            raise HttpRefusal(HTTPStatus.FORBIDDEN, error_message)

    def _reserve_body_memory(self, caller: str, received_bytes: int, added_bytes: int) -> None:
        if received_bytes + added_bytes > self.body_bytes_max:
            error_message = f"A request may have at most {self.body_bytes_max:,} bytes."
            raise HttpRefusal(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, error_message)
        if not self._body_memory_limit.may_take(caller, added_bytes):
            error_message = "The gateway holds too many requests. Try again."
            raise HttpRefusal(HTTPStatus.TOO_MANY_REQUESTS, error_message)
        self._body_memory_limit.take(caller, added_bytes)

    def _log_refused_login(self, request: Request) -> None:
        """Log a refused login with the caller's address, which the cluster's audit log does not have."""
        address = _client_address(request)
        forwarded_for = request.headers.get("x-forwarded-for", "")
        self._log.warn("login_refused", address, address=address, forwarded_for=forwarded_for)


def _client_address(request: Request) -> str:
    return request.client.host if request.client else ""
