"""The ASGI application, which passes each request to its route, and writes RabbitMQ's responses."""

from __future__ import annotations

import json
from http import HTTPStatus
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from streamlog.client import ClientError
from streamlog.gateways.rabbitmq.call import ManagementCall, Reply
from streamlog.gateways.rabbitmq.listing import select
from streamlog.gateways.rabbitmq.routes import ROUTES
from streamlog.gateways.rest.application import RestApplication
from streamlog.gateways.rest.errors import HttpRefusal, explain_client_error
from streamlog.gateways.rest.router import Router
from streamlog.model import errors

BODY_BYTES_MAX: Final = 24 << 20
"""The largest request body. It has room for the largest message in Base64."""
_ROUTER: Final = Router(ROUTES, "streamlog does not serve this path of RabbitMQ's management API.")
_STATUS_BY_GRPC_CODE: Final = {
    errors.INVALID_ARGUMENT: HTTPStatus.BAD_REQUEST,
    errors.ALREADY_EXISTS: HTTPStatus.BAD_REQUEST,
    errors.FAILED_PRECONDITION: HTTPStatus.BAD_REQUEST,
    errors.NOT_FOUND: HTTPStatus.NOT_FOUND,
    errors.PERMISSION_DENIED: HTTPStatus.UNAUTHORIZED,
    errors.RESOURCE_EXHAUSTED: HTTPStatus.TOO_MANY_REQUESTS,
}
_ERROR_NAMES: Final = {
    HTTPStatus.UNAUTHORIZED: "not_authorised",
    HTTPStatus.NOT_FOUND: "Object Not Found",
}
"""RabbitMQ's name for an error, where that is not the name of its status in lower case."""


class ManagementApplication(RestApplication):
    """The ASGI application that serves RabbitMQ's management API."""

    body_bytes_max = BODY_BYTES_MAX

    async def respond(self, request: Request) -> Response:
        method = "GET" if request.method == "HEAD" else request.method
        handler, path = _ROUTER.match(method, request.scope["raw_path"])
        async with self.admit(request) as (login, body):
            result = await handler(ManagementCall(login.client, path, request.query_params, body))
        reply = (
            result
            if isinstance(result, Reply)
            else Reply(content=select(result, request.query_params))
        )
        return _json_response(reply)

    def error_response(self, request: Request, error: HttpRefusal | ClientError) -> Response:
        del request
        if isinstance(error, ClientError):
            status = None if error.indefinite else _STATUS_BY_GRPC_CODE.get(error.code)
            error = HttpRefusal(
                status or HTTPStatus.SERVICE_UNAVAILABLE, explain_client_error(error)
            )
        name = _ERROR_NAMES.get(error.status, error.status.name.lower())
        return _json_response(Reply(error.status, {"error": name, "reason": error.message}))


def _json_response(reply: Reply) -> Response:
    headers = {"Cache-Control": "no-cache"} | (
        {"Location": reply.location} if reply.location else {}
    )
    if reply.content is None:
        return Response(None, reply.status, headers)
    try:
        text = json.dumps(reply.content, separators=(",", ":"), allow_nan=False)
    except (
        ValueError
    ):  # A header or an argument is NaN or infinite, which JSON can hold only as text.
        text = json.dumps(json.loads(json.dumps(reply.content), parse_constant=str))
    return Response(text, reply.status, headers, "application/json")
