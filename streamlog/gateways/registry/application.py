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
from streamlog.gateways.log import Log
from streamlog.gateways.registry.errors import Code, RestError, as_rest_error
from streamlog.gateways.registry.logins import Logins
from streamlog.gateways.registry.routes import Call, route
from streamlog.model.hosts import is_known_host
from streamlog.model.shares import Shares

MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
CONNECTIONS_MAX: Final = 1_000
BODY_BYTES_MAX: Final = 4 << 20
"""The largest request body. It has room for a schema of 1 MiB, which grows when it is quoted in JSON."""
HELD_BYTES_MAX: Final = 64 << 20
"""The limit for the bodies of all requests in progress, which users share."""


class Application:
    """The ASGI application of one gateway. It owns `logins`, and `aclose` ends both.

    Args:
        logins: The clients of the callers.
        anonymous: Who may call without being a user of the cluster, if the cluster allows that.
            It is "nobody", "local" for callers that address localhost or an IP address, or "anybody".
    """

    def __init__(self, logins: Logins, anonymous: str) -> None:
        report = asyncio.get_running_loop().call_exception_handler
        self._logins, self._anonymous = logins, anonymous
        self._tasks = Tasks(lambda error: report({"message": "a task failed", "exception": error}))
        self._log, self._memory = Log(), Shares(HELD_BYTES_MAX)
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
                response = _response(request, await self._answer(request))
        except (RestError, ClientError) as error:
            refusal = error if isinstance(error, RestError) else as_rest_error(error)
            # Clients often send their credentials only after a challenge.
            if refusal.code is Code.UNAUTHORIZED and "authorization" in request.headers:
                self._log_refusal(request)
            response = _refusal(request, refusal)
        except ClientDisconnect:
            return
        except Exception:
            defect = RestError(Code.DEFECT, "The gateway failed. See its log for details.")
            await _refusal(request, defect)(scope, receive, send)
            raise
        await response(scope, receive, send)

    async def _answer(self, request: Request) -> object:
        # Otherwise any web page could change the registry on its visitor's machine or in their name.
        if "origin" in request.headers:
            raise RestError(Code.FORBIDDEN, "The registry accepts no requests from web pages.")
        handler, path = route(request.method, request.scope["raw_path"])
        address = _address(request)
        async with self._logins.of(request.headers.get("authorization", ""), address) as login:
            if not login.user:
                self._check_anonymous(request)
            with ExitStack() as held:
                body = await self._read(request, login.user or address, held)
                return await handler(Call(login.client, path, request.query_params, body))

    def _check_anonymous(self, request: Request) -> None:
        if self._anonymous == "nobody":
            why = "This registry serves only users of the cluster. Log in with Basic or Bearer."
            raise RestError(Code.UNAUTHORIZED, why)
        # A web page can point its own host name at loopback, and then read the responses.
        if self._anonymous == "local" and not is_known_host(request.headers.get("host", "")):
            why = "Without a login, address this registry as localhost or by its IP address."
            raise RestError(Code.FORBIDDEN, why)

    async def _read(self, request: Request, account: str, held: ExitStack) -> bytes:
        """Return the body, which counts against the account's share until `held` closes."""
        body = bytearray()
        held.callback(lambda: self._memory.give(account, len(body)))
        async for chunk in request.stream():
            if len(body) + len(chunk) > BODY_BYTES_MAX:
                why = f"A request may have at most {BODY_BYTES_MAX:,} bytes. Shorten the schema."
                raise RestError(Code.BODY_TOO_LARGE, why)
            if not self._memory.fits(account, len(chunk)):
                why = "The gateway holds too many requests. Try again."
                raise RestError(Code.TOO_MANY_REQUESTS, why)
            self._memory.take(account, len(chunk))
            body += chunk
        return bytes(body)

    def _log_refusal(self, request: Request) -> None:
        """Log a refused login, for which the cluster's audit log has only the gateway's address."""
        address, forwarded_for = _address(request), request.headers.get("x-forwarded-for", "")
        self._log.warn("login_refused", address, address=address, forwarded_for=forwarded_for)


def _address(request: Request) -> str:
    return request.client.host if request.client else ""


def _response(request: Request, content: object, status: int = 200) -> Response:
    text = content if isinstance(content, str) else json.dumps(content, separators=(",", ":"))
    is_plain = request.headers.get("accept", "").startswith("application/json")
    headers = {"X-Content-Type-Options": "nosniff"}
    if status == Code.UNAUTHORIZED.status:
        headers["WWW-Authenticate"] = 'Basic realm="streamlog", charset="UTF-8"'
    return Response(text, status, headers, "application/json" if is_plain else MEDIA_TYPE)


def _refusal(request: Request, error: RestError) -> Response:
    content = {"error_code": error.code.value, "message": error.message}
    return _response(request, content, error.code.status)
