"""Handles the web console's HTTP requests: cross-site checks, logins, routing and error pages."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final
from urllib.parse import parse_qsl

from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.routing import Route
from starlette.staticfiles import StaticFiles

from streamlog.client import (
    AuthenticationFailed,
    ClientError,
    GroupUnknown,
    PermissionDenied,
    QueueUnknown,
    SchemaUnknown,
    Security,
    TopicUnknown,
)
from streamlog.model.access.entries import USER_PREFIX
from streamlog.tools.console.fairness import ConcurrencyLimit, FairLimiter, Requester, TooBusy
from streamlog.tools.console.guard import SECURITY_HEADERS, CrossSiteGuard
from streamlog.tools.console.pages import (
    access,
    groups,
    messaging,
    mqtt,
    overview,
    queues,
    records,
    schemas,
    topics,
)
from streamlog.tools.console.proxy import ProxySettings, without_prefix
from streamlog.tools.console.rendering import TEMPLATES
from streamlog.tools.console.sessions import ConsoleSessions, new_cookie
from streamlog.tools.console.visit import PageHandlers, PageVisit, RequestFields

PAGES: Final = {
    path: page
    for module in (overview, topics, records, groups, queues, messaging, mqtt, schemas, access)
    for path, page in module.PAGES.items()
}
_NOT_FOUND_REASONS: Final = ("UNKNOWN_EXCHANGE", "UNKNOWN_VIRTUAL_HOST")
FORM_BYTES_MAX: Final = 4 << 20
LOGIN = "/login"
LOGOUT = "/logout"
STATIC = "/static"
_STATIC_FILE: Final = re.compile(rf"{STATIC}/([a-z]+\.[a-z]+)")


class RequestRefused(Exception):
    """The console, not the cluster, refuses an HTTP request. `status` is the HTTP status to send."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


EXPECTED_ERRORS: Final = (RequestRefused, TooBusy, ClientError, ValueError, TimeoutError)
"""The errors that are shown to the visitor. Any other exception is a bug."""
ERROR_TITLES: Final = {
    400: "That did not work",
    403: "Not allowed",
    404: "Not found",
    413: "Too large",
    429: "Too many requests",
    503: "The cluster does not answer",
}


class Console:
    """The web console. Its attribute `application` is the ASGI application to serve.

    Args:
        bootstrap: The addresses of some nodes, as "host:port,host:port". They need not be running
            yet.
        security: The CA to trust. A login in it is ignored. An invalid CA file raises ValueError.
        port: The console's port, which becomes part of its cookie's name. Browsers send a host's
            cookies to all its ports, so each console needs its own name.
        host_names: The names under which the console is reached, besides localhost and IP
            addresses.
        read_only: Whether to refuse all forms except those that log in and out.
        users_only: Whether to require a login even if the cluster serves anonymous clients.
        public_url, trusted_proxies: See `ProxySettings`. An invalid value raises ValueError.
    """

    def __init__(
        self,
        bootstrap: str,
        security: Security,
        port: int,
        *,
        host_names: Iterable[str] = (),
        read_only: bool = False,
        users_only: bool = False,
        public_url: str = "",
        trusted_proxies: Iterable[str] = (),
    ) -> None:
        self.proxy = ProxySettings(public_url, trusted_proxies, [*PAGES, LOGIN, LOGOUT, STATIC])
        self._cross_site_guard = CrossSiteGuard(
            filter(None, [*host_names, self.proxy.host_name]), self.proxy.host
        )
        self._sessions = ConsoleSessions(bootstrap, security)
        self._port = port
        self._static_files = StaticFiles(packages=[("streamlog.tools.console", "static")])
        self._request_limiter = FairLimiter(
            "requests", browser=ConcurrencyLimit(6, 24), account=ConcurrencyLimit(16, 64)
        )
        self._record_read_limiter = FairLimiter(
            "reads of records", browser=ConcurrencyLimit(2, 6), account=ConcurrencyLimit(4, 16)
        )
        # A node takes 20 logins at a time from one address, and all of ours come from one address.
        self._login_limiter = FairLimiter(
            "logins",
            browser=ConcurrencyLimit(1, 2),
            account=ConcurrencyLimit(4, 16),
            everybody=ConcurrencyLimit(12, 200),
        )
        self._read_only = read_only
        self._requires_login = users_only
        for template in TEMPLATES.list_templates():  # No visitor waits for the compiler.
            TEMPLATES.get_template(template)
        self.application = Starlette(
            routes=[Route("/{path:path}", self._handle_request, methods=["GET", "POST"])]
        )

    async def aclose(self) -> None:
        """End all sessions."""
        await self._sessions.close()

    async def _handle_request(self, request: Request) -> Response:
        if not self._cross_site_guard.is_own_host(request.headers):
            advice = "unknown host name; start the console with --allow-host NAME\n"
            return PlainTextResponse(advice, 421, SECURITY_HEADERS)
        try:
            path_prefix = self.proxy.prefix_of(request)
        except ValueError as error:
            return PlainTextResponse(f"{error}\n", 400, SECURITY_HEADERS)
        path = without_prefix(f"/{request.path_params['path']}", path_prefix)
        if static_file_match := _STATIC_FILE.fullmatch(path):
            return await self._static_files.get_response(static_file_match[1], request.scope)
        return await self._handle_page_request(request, path_prefix, path)

    async def _handle_page_request(self, request: Request, path_prefix: str, path: str) -> Response:
        request_cookie = request.cookies.get(self._cookie_name(path_prefix), "")
        cookie = request_cookie or new_cookie()
        session = await self._sessions.of(cookie)
        query = RequestFields(request.query_params)
        template_context = {
            "token": self._cross_site_guard.csrf_token_for(cookie),
            "read_only": self._read_only,
            "is_logged_in": session is not self._sessions.anonymous,
            "notice": session.confirmations.take(query["done"]),
        }
        caller = Requester(session.account or self.proxy.visitor_address(request), request_cookie)
        page_request = PageVisit(
            path, query, session, template_context, caller, self._record_read_limiter, path_prefix
        )
        try:
            async with self._request_limiter.acquire(caller):
                response = await self._route_request(request, page_request, cookie)
        except AuthenticationFailed:
            await self._sessions.log_out(cookie)
            response = RedirectResponse(page_request.url(LOGIN, next=page_request.here()), 303)
        except EXPECTED_ERRORS as error:
            status = _http_status_of(error)
            response = page_request.page(
                "error.html", title=ERROR_TITLES[status], failure=error, status=status
            )
            response.status_code = status
        if not request_cookie:
            self._set_cookie(request, response, path_prefix, cookie)
        response.headers.update(SECURITY_HEADERS)
        return response

    async def _route_request(
        self, request: Request, page_request: PageVisit, cookie: str
    ) -> Response:
        is_post = request.method == "POST"
        if is_post:
            page_request.form = await _read_form(request)
            if not self._cross_site_guard.is_own_form(
                request.headers, cookie, page_request.form["token"]
            ):
                raise RequestRefused(
                    403,
                    "this form came from another site, or was opened before the console started, so"
                    " nothing was done. Reload the page. If this persists behind a proxy, start the"
                    " console with --public-url.",
                )
        if page_request.path == LOGIN:
            return (
                await self._log_in(request, page_request, cookie)
                if is_post
                else page_request.page("login.html")
            )
        if page_request.path == LOGOUT and is_post:
            await self._sessions.log_out(cookie)
            return RedirectResponse(page_request.url(LOGIN), 303)
        if is_post and self._read_only:
            raise RequestRefused(403, "this console is read-only; nothing was done")
        if (page := PAGES.get(page_request.path)) is None:
            raise RequestRefused(404, f"there is no page {page_request.path}")
        # Check the login on every request, so that a revoked user cannot see cached surveys.
        page_request.shown["identity"] = identity = await page_request.admin.who_am_i()
        if self._requires_login and not identity.principal.startswith(USER_PREFIX):
            if identity.authentication != "off":
                return RedirectResponse(page_request.url(LOGIN, next=page_request.here()), 303)
            raise RequestRefused(
                403,
                "the cluster has no logins, so any visitor of this console could do anything."
                " Secure the cluster, or start the console on loopback or with --insecure.",
            )
        return (
            await _run_form_action(page, page_request) if is_post else await page.show(page_request)
        )

    async def _log_in(self, request: Request, page_request: PageVisit, cookie: str) -> Response:
        form = page_request.form
        address = self.proxy.visitor_address(request)
        try:
            async with self._login_limiter.acquire(Requester(address, cookie)):
                session_cookie = await self._sessions.log_in(
                    form["user"], form["password"], form["key"], address
                )
        except (ClientError, TooBusy, ValueError) as error:
            response = page_request.page("login.html", refusal=error)
            response.status_code = _http_status_of(error)
            return response
        await self._sessions.log_out(cookie)
        next_path, separator, query_string = page_request.query["next"].partition("?")
        path = without_prefix(next_path, page_request.prefix)
        target = (
            page_request.url(path) + separator + query_string
            if path in PAGES
            else page_request.url("/")
        )
        response = RedirectResponse(target, 303)
        self._set_cookie(request, response, page_request.prefix, session_cookie)
        return response

    def _cookie_name(self, prefix: str) -> str:
        """Return the session cookie's name, which includes the console's port and path prefix.

        The prefix is needed because consoles behind a proxy may share a port.
        """
        return f"streamlog-{self._port}{prefix.replace('/', '.')}"

    def _set_cookie(self, request: Request, response: Response, prefix: str, cookie: str) -> None:
        response.set_cookie(
            self._cookie_name(prefix),
            cookie,
            path=prefix or "/",  # Other applications behind the same proxy must not receive it.
            httponly=True,
            samesite="lax",  # A link in an alert must open its page. No GET changes anything.
            secure=self.proxy.uses_https(request),
        )


async def _run_form_action(page: PageHandlers, page_request: PageVisit) -> Response:
    """Run the action that a posted form names. If it fails, show the page again with the error."""
    if (action := page.actions.get(page_request.form["action"])) is None:
        raise RequestRefused(400, f"this page has no action {page_request.form['action']!r}")
    try:
        return await action(page_request)
    except EXPECTED_ERRORS as error:
        page_request.shown["error"] = error
        response = await page.show(page_request)
        response.status_code = _http_status_of(error)
        return response
    finally:
        page_request.session.surveys.invalidate(page_request.caller)


async def _read_form(request: Request) -> RequestFields:
    body = bytearray()
    try:
        async for body_chunk in request.stream():
            body += body_chunk
            if len(body) > FORM_BYTES_MAX:
                raise RequestRefused(413, f"a form may have at most {FORM_BYTES_MAX >> 20} MiB")
    except ClientDisconnect:
        raise RequestRefused(400, "the form was cut off") from None
    fields = parse_qsl(body.decode(), keep_blank_values=True, max_num_fields=200)
    return RequestFields((name, text.replace("\r\n", "\n")) for name, text in fields)


def _http_status_of(error: Exception) -> int:
    if isinstance(error, ClientError) and error.reason in _NOT_FOUND_REASONS:
        return 404
    match error:
        case RequestRefused():
            return error.status
        case TooBusy():
            return 429
        case PermissionDenied() | AuthenticationFailed():
            return 403
        case TopicUnknown() | GroupUnknown() | QueueUnknown() | SchemaUnknown():
            return 404
        case TimeoutError() | ClientError(retriable=True):
            return 503
        case _:
            return 400
