"""The ASGI application, which finds each request's login and route, and writes the response."""

from __future__ import annotations

import asyncio
import json
from contextlib import ExitStack
from typing import Final

from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response
from starlette.types import Receive, Scope, Send

from streamlog.client import ClientError
from streamlog.client.tasks import Tasks
from streamlog.gateways.log import GatewayLog
from streamlog.gateways.registry.errors import ConfluentErrorCode, RestError, as_rest_error
from streamlog.gateways.registry.logins import RegistryLogins
from streamlog.gateways.registry.routes import RegistryCall, match_route
from streamlog.model.hosts import is_allowed_host_header
from streamlog.model.shares import SharedLimit

MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
CONNECTIONS_MAX: Final = 1_000
BODY_BYTES_MAX: Final = 4 << 20
"""The largest request body. It has room for a schema of 1 MiB, which grows when it is quoted in JSON."""
BUFFERED_BYTES_MAX: Final = 64 << 20
"""The limit for the bodies of all requests in progress, which users share."""


class RegistryApplication:
    """The ASGI application that serves the schema registry's REST API.

    Args:
        logins: Provides each caller's cluster client. `aclose` closes it too.
        anonymous: Who may call without being a user of the cluster, if the cluster allows that.
            It is "nobody", "local" for callers that address localhost or an IP address, or "anybody".
    """

    def __init__(self, logins: RegistryLogins, anonymous: str) -> None:
        report_exception = asyncio.get_running_loop().call_exception_handler
        self._logins = logins
        self._anonymous_access = anonymous
        self._tasks = Tasks(
            lambda error: report_exception({"message": "a task failed", "exception": error})
        )
        self._log = GatewayLog()
        self._body_memory_limit = SharedLimit(BUFFERED_BYTES_MAX)
        self._tasks.start(self._log.flush_forever())

    async def aclose(self) -> None:
        """Flush the log, and close the connections to the cluster."""
        await self._tasks.close()
        await self._logins.aclose()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        try:
            if scope["path"] == "/health":
                response: Response = PlainTextResponse("ok\n")
            else:
                response = _json_response(request, await self._handle_request(request))
        except (RestError, ClientError) as error:
            refusal = error if isinstance(error, RestError) else as_rest_error(error)
            # Clients often send their credentials only after a challenge.
            if (
                refusal.code is ConfluentErrorCode.UNAUTHORIZED
                and "authorization" in request.headers
            ):
                self._log_refused_login(request)
            response = _error_response(request, refusal)
        except ClientDisconnect:
            return
        except Exception:
            internal_error = RestError(
                ConfluentErrorCode.DEFECT, "The gateway failed. See its log for details."
            )
            await _error_response(request, internal_error)(scope, receive, send)
            raise
        await response(scope, receive, send)

    async def _handle_request(self, request: Request) -> object:
        # Otherwise any web page could change the registry on its visitor's machine or in their name.
        if "origin" in request.headers:
            raise RestError(
                ConfluentErrorCode.FORBIDDEN, "The registry accepts no requests from web pages."
            )
        handler, path_variables = match_route(request.method, request.scope["raw_path"])
        address = _client_address(request)
        async with self._logins.use_login(
            request.headers.get("authorization", ""), address
        ) as login:
            if not login.user:
                self._check_anonymous_access(request)
            with ExitStack() as exit_stack:
                body = await self._read_body(request, login.user or address, exit_stack)
                return await handler(
                    RegistryCall(login.client, path_variables, request.query_params, body)
                )

    def _check_anonymous_access(self, request: Request) -> None:
        if self._anonymous_access == "nobody":
            error_message = (
                "This registry serves only users of the cluster. Log in with Basic or Bearer."
            )
            raise RestError(ConfluentErrorCode.UNAUTHORIZED, error_message)
        # A web page can point its own host name at loopback, and then read the responses.
        if self._anonymous_access == "local" and not is_allowed_host_header(
            request.headers.get("host", "")
        ):
            error_message = (
                "Without a login, address this registry as localhost or by its IP address."
            )
            raise RestError(ConfluentErrorCode.FORBIDDEN, error_message)

    async def _read_body(
        self, request: Request, user_or_address: str, exit_stack: ExitStack
    ) -> bytes:
        """Read a request's body, and charge it to the caller's memory limit until `exit_stack` closes."""
        body = bytearray()
        exit_stack.callback(lambda: self._body_memory_limit.release(user_or_address, len(body)))
        async for chunk in request.stream():
            if len(body) + len(chunk) > BODY_BYTES_MAX:
                error_message = (
                    f"A request may have at most {BODY_BYTES_MAX:,} bytes. Shorten the schema."
                )
                raise RestError(ConfluentErrorCode.BODY_TOO_LARGE, error_message)
            if not self._body_memory_limit.may_take(user_or_address, len(chunk)):
                error_message = "The gateway holds too many requests. Try again."
                raise RestError(ConfluentErrorCode.TOO_MANY_REQUESTS, error_message)
            self._body_memory_limit.take(user_or_address, len(chunk))
            body += chunk
        return bytes(body)

    def _log_refused_login(self, request: Request) -> None:
        """Log a refused login with the caller's address, which the cluster's audit log does not have."""
        address = _client_address(request)
        forwarded_for = request.headers.get("x-forwarded-for", "")
        self._log.warn("login_refused", address, address=address, forwarded_for=forwarded_for)


def _client_address(request: Request) -> str:
    return request.client.host if request.client else ""


def _json_response(request: Request, content: object, status: int = 200) -> Response:
    text = content if isinstance(content, str) else json.dumps(content, separators=(",", ":"))
    accepts_plain_json = request.headers.get("accept", "").startswith("application/json")
    headers = {"X-Content-Type-Options": "nosniff"}
    if status == ConfluentErrorCode.UNAUTHORIZED.http_status:
        headers["WWW-Authenticate"] = 'Basic realm="streamlog", charset="UTF-8"'
    return Response(text, status, headers, "application/json" if accepts_plain_json else MEDIA_TYPE)


def _error_response(request: Request, error: RestError) -> Response:
    content = {"error_code": error.code.value, "message": error.message}
    return _json_response(request, content, error.code.http_status)
