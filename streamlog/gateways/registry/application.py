"""The ASGI application, which passes each request to its route, and writes the response."""

from __future__ import annotations

import json
from typing import Final

from starlette.requests import Request
from starlette.responses import Response

from streamlog.client import ClientError
from streamlog.gateways.registry.errors import as_rest_error
from streamlog.gateways.registry.routes import ROUTES, RegistryCall
from streamlog.gateways.rest.application import RestApplication
from streamlog.gateways.rest.errors import HttpRefusal
from streamlog.gateways.rest.router import Router

MEDIA_TYPE: Final = "application/vnd.schemaregistry.v1+json"
BODY_BYTES_MAX: Final = 4 << 20
"""The largest request body. It has room for a schema of 1 MiB, which grows when it is quoted in JSON."""
_ROUTER: Final = Router(ROUTES, "streamlog's schema registry does not serve this path.")


class RegistryApplication(RestApplication):
    """The ASGI application that serves the schema registry's REST API."""

    body_bytes_max = BODY_BYTES_MAX

    async def respond(self, request: Request) -> Response:
        handler, path_variables = _ROUTER.match(request.method, request.scope["raw_path"])
        async with self.admit(request) as (login, body):
            call = RegistryCall(login.client, path_variables, request.query_params, body)
            return _json_response(request, await handler(call))

    def error_response(self, request: Request, error: HttpRefusal | ClientError) -> Response:
        refusal = as_rest_error(error)
        content = {"error_code": refusal.code.value, "message": refusal.message}
        return _json_response(request, content, refusal.status)


def _json_response(request: Request, content: object, status: int = 200) -> Response:
    text = content if isinstance(content, str) else json.dumps(content, separators=(",", ":"))
    accepts_plain_json = request.headers.get("accept", "").startswith("application/json")
    return Response(
        text, status, media_type="application/json" if accepts_plain_json else MEDIA_TYPE
    )
